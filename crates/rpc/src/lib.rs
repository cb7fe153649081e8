//! RPC between nodes: the contract of queries, and their messages over HTTP ([`messages`]).
//!
//! Invariant: the value and the coverage of an answer come from the same commit.
//!
//! [`Replica`] is what coordinators require of a counter, local or remote. Its contract: a query
//! waits, at most `wait`, until the counter is complete and covers the requirement; it then
//! answers with what it has, and states whether that covers the requirement. A query that requires
//! barriers waits for those, and for nothing else. A query that does not have to wait is answered
//! however many others wait. A query that would have to wait while the limit of waiting queries is
//! reached is rejected as [`QueryError::Busy`]. Dropping the future of a query ends its wait.

mod backup;
mod erasure;
mod error;
mod long_position;
mod message;
pub mod messages;
mod queries;
mod query;
mod replica;
mod requirement;
pub mod sizes;
mod status;

pub use backup::{BackupObstacle, BackupRefused, BackupSource};
pub use erasure::{
    ERASED_PAGE_MAX, ERASURE_TIMEOUT, ErasureNotice, ErasureNotifier, ErasureReply, ErasureRequest,
    TakenBack,
};
pub use error::QueryError;
pub use long_position::{LISTING_TIME_MAX, comes_to_hold, listing_time};
pub use messages::spend::{ForwardError, SpendForwarder};
pub use queries::*;
pub use query::{Counted, Grouping, Query, SCAN_TIME_MAX, Share, Subject};
pub use replica::{GROWTH_TENANTS, Peer, Replica, SnapshotStream, erased_tenants};
pub use requirement::{AllEpochs, Answer, Coverage, ReadRequirement, Revision};
pub use status::{RecentConflicts, Status};

pub use headcount_model::TenantRange;
