//! What nodes announce about themselves, and what a node concludes from that.
//!
//! Invariant: nothing here uses the broker; `discovery` carries the announcements.

pub(crate) mod announcement;
pub(crate) mod conflicts;
mod expected;
mod seniority;
pub(crate) mod service;
mod witnesses;

pub use announcement::{
    Announcement, Confirmed, HeardNode, Nodes, Role, ServiceClaim, confirmed, not_reached,
};
pub use conflicts::ConflictDetector;
pub use expected::ExpectedBatches;
pub use seniority::{cannot_complete, may_be_bypassed};
pub use service::{AcrossPartitions, oldest_service, running_service};
pub use witnesses::Witnesses;
