//! The domain types as plain values: items, tenants, batches, positions.
//!
//! Invariant: nothing in this crate does I/O, reads a clock or depends on another crate of the
//! workspace. Every value that exists is valid.

mod encoding;
mod items;
mod placement;
#[doc(hidden)]
pub mod plural;
mod position;
mod query;
mod reading;
mod removal;
mod replication;

pub use encoding::fields::*;
pub use encoding::json_writer::JsonWriter;
pub use encoding::text::*;
pub use items::group_name::*;
/// The name of [`NewBits`] in earlier releases.
pub use items::grouped_items::NewBits as Marks;
pub use items::grouped_items::*;
pub use items::grouper::*;
pub use items::item::*;
pub use items::look_up::*;
pub use items::quarter::*;
pub use placement::counter_history::*;
pub use placement::counter_name::*;
pub use placement::division::*;
pub use placement::partition::*;
pub use placement::*;
pub use position::epochs_digest::*;
pub use position::lineage::*;
pub use position::requirement::*;
pub use position::sequences::*;
pub use position::*;
pub use query::growth::*;
pub use query::tenant_range::*;
pub use query::usage::*;
pub use reading::decimal::*;
pub use reading::digest::*;
pub use reading::distinct::*;
pub use reading::list::*;
pub use reading::meters::*;
pub use reading::misses::*;
pub use reading::page::*;
pub use reading::question::*;
pub use reading::totals::*;
pub use reading::versions::*;
pub use reading::*;
pub use removal::erased::*;
pub use removal::horizon::*;
pub use removal::purge::*;
pub use replication::acceptance::*;
pub use replication::barrier_epochs::*;
pub use replication::batch::*;
pub use replication::generation::*;
pub use replication::origin::*;
pub use replication::token::*;

/// The file with the API keys of a service, in its data directory.
pub const KEYS_FILE: &str = "KEYS";

/// An empty file in a copy of a data directory: the service had API keys, which the copy lacks.
pub const KEYS_MISSING_FILE: &str = "KEYS.missing";

/// The file with the backup secret, used by a node that has no cluster secret.
pub const SECRET_FILE: &str = "BACKUP-SECRET";
