//! The domain types as plain values: items, tenants, readings, and questions about them.
//!
//! Invariant: nothing in this crate does I/O, reads a clock or depends on another crate of the
//! workspace. Every value that exists is valid.

mod encoding;
mod items;
#[doc(hidden)]
pub mod plural;
mod query;
mod reading;
mod removal;
mod rows;

pub use encoding::fields::*;
pub use encoding::json::{from_hex, from_json_string};
pub use encoding::json_writer::JsonWriter;
pub use encoding::text::*;
pub use encoding::varint::*;
pub use items::group_name::*;
pub use items::grouped_items::*;
pub use items::grouper::*;
pub use items::item::*;
pub use items::look_up::*;
pub use items::partition::*;
pub use items::post_kind::*;
pub use items::quarter::*;
pub use query::growth::*;
pub use query::tenant_range::*;
pub use query::usage::*;
pub use reading::decimal::*;
pub use reading::digest::*;
pub use reading::distinct::*;
pub use reading::draft::*;
pub use reading::group_cells::*;
pub use reading::list::*;
pub use reading::lists::*;
pub use reading::marks::*;
pub use reading::meters::*;
pub use reading::misses::*;
pub use reading::page::*;
pub use reading::question::*;
pub use reading::reservation::*;
pub use reading::subset::*;
pub use reading::totals::*;
pub use reading::versions::*;
pub use reading::*;
pub use removal::erased::*;
pub use removal::horizon::*;
pub use removal::purge::*;
pub use rows::amounts;
pub use rows::batch::*;
pub use rows::builder::*;
pub use rows::chunk::*;
pub use rows::names::*;
pub use rows::row::*;

/// The file with the API keys of a service, in its data directory.
pub const KEYS_FILE: &str = "KEYS";

/// An empty file in a copy of a data directory: the service had API keys, which the copy lacks.
pub const KEYS_MISSING_FILE: &str = "KEYS.missing";

/// The file with the backup secret, used by a node that has no cluster secret.
pub const SECRET_FILE: &str = "BACKUP-SECRET";
