//! The domain types as plain values: items, tenants, batches, positions.
//!
//! Invariant: nothing in this crate does I/O, reads a clock or depends on another crate of the
//! workspace. Every value that exists is valid.

mod acceptance;
mod barrier_epochs;
mod batch;
mod counter_name;
mod decimal;
mod erased;
mod fields;
mod generation;
mod group_name;
mod grouped_items;
mod grouper;
mod growth;
mod horizon;
mod id_hasher;
mod item;
mod json;
mod json_writer;
mod name_order;
mod origin;
mod partition;
mod placement;
#[doc(hidden)]
pub mod plural;
mod position;
mod purge;
mod quarter;
mod reading;
mod tenant_range;
mod text;
mod token;
mod usage;

pub use acceptance::*;
pub use barrier_epochs::*;
pub use batch::*;
pub use counter_name::*;
pub use decimal::*;
pub use erased::*;
pub use fields::*;
pub use generation::*;
pub use group_name::*;
pub use grouped_items::*;
pub use grouper::*;
pub use growth::*;
pub use horizon::*;
pub use item::*;
pub use json_writer::JsonWriter;
pub use origin::*;
pub use partition::*;
pub use placement::counter_history::*;
pub use placement::division::*;
pub use placement::*;
pub use position::epochs_digest::*;
pub use position::lineage::*;
pub use position::requirement::*;
pub use position::sequences::*;
pub use position::*;
pub use purge::*;
pub use quarter::*;
pub use reading::digest::*;
pub use reading::distinct::*;
pub use reading::list::*;
pub use reading::meters::*;
pub use reading::page::*;
pub use reading::question::*;
pub use reading::totals::*;
pub use reading::versions::*;
pub use reading::*;
pub use tenant_range::*;
pub use text::*;
pub use token::*;
pub use usage::*;

/// The file with the API keys of a service, in its data directory.
pub const KEYS_FILE: &str = "KEYS";

/// The file with the backup secret, used by a node that has no cluster secret.
pub const SECRET_FILE: &str = "BACKUP-SECRET";
