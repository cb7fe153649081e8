//! Readings (versions of an id, with a time, values and dimensions), and the meters that are
//! derived from them (docs/internals/readings.md).
//!
//! Invariant: summed over all memtables and runs, the signed lines and the shape counts match the
//! records' list entries. Records, lines and shapes change in the same commit, and only records are
//! exported from the store. Before the horizon, lines no longer follow their records, but the
//! shapes still count them until a purge drops both (`expired_shapes`).
//!
//! | what | sorted by | content | combined by |
//! |---|---|---|---|
//! | key | tenant, hash | nothing: the id exists | it is in one memtable or run |
//! | record | tenant, hash | the id and its whole versions | union |
//! | line | tenant, time, hash | an entry of the list, with a sign | opposite signs cancel |
//! | pointer | tenant, hash | the time of a first version's line | rebuilt from the lines |
//! | summary | tenant, time | aggregates of a time range of lines | rebuilt from the lines |
//! | shape | tenant, meter, names of dimensions | a signed count | addition |
//!
//! An id's first version is stored once, as a line that is also a row of its record. The id's first
//! change also stores the version as a record, if it still counts. Readers by id find such
//! lines through `first_versions` and `record_merge`.
//!
//! Records, lines and summaries are rows of [chunks](super::chunk). A commit sorts the readings of
//! known ids (`facts`), finds their records (`lookup`), and applies the changes (`staged`) to the
//! memtable; an ingest uses temporary runs (`spill`). Flushes and compactions use `merge` and
//! `write`. A query (`answer`) either merges lines into a page (`list`), or scans the columns that
//! it needs without merging (`query`, `scanner`, `live`) and computes a measure (`aggregate`,
//! `distinct`) or a `ranking` for each tenant of a `page`. With a [running total](super::totals), a
//! query scans only its `edges`, and answers from a `view`. A large scan shares its `backlog` among
//! threads, and the later pages of a tenant's groups come from what one scan has `read_ahead`. A
//! page gets its tenants from a `tenant_list`, and adds up `small_tenants` without a scan. Shapes
//! and summaries lead to the open `estimates` of reservations.

mod aggregate;
pub(crate) mod answer;
mod backlog;
mod by_id;
mod chunk_writer;
mod distinct;
mod edges;
mod estimates;
mod expired_shapes;
pub(crate) mod facts;
mod first_versions;
mod groups;
mod list;
mod live;
pub(crate) mod lookup;
pub(crate) mod merge;
pub(crate) mod page;
pub(crate) mod pointer_writer;
mod query;
mod ranking;
mod read_ahead;
mod record_merge;
pub(crate) mod records;
mod scanner;
mod segments;
mod small_tenants;
pub(crate) mod spill;
pub(crate) mod staged;
mod tenant_list;
mod view;
pub(crate) mod work;
pub(crate) mod write;
