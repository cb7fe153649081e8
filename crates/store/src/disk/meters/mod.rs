//! Readings (versions of an id, with a time, values and dimensions), and the meters that are
//! derived from them (docs/adr/0028-readings.md).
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
//! | summary | tenant, time | aggregates of a time range of lines | rebuilt from the lines |
//! | shape | tenant, meter, names of dimensions | a signed count | addition |
//!
//! Records, lines and summaries are rows of [chunks](super::chunk). A commit sorts its readings
//! (`facts`), finds their records (`lookup`), and applies the changes (`staged`) to the memtable;
//! an ingest uses temporary runs (`spill`). Flushes and compactions use `merge` and `write`. A
//! query (`answer`) either merges lines into a page (`list`), or scans the columns that it needs
//! without merging (`query`, `scanner`, `live`) and computes a measure (`aggregate`, `distinct`)
//! for each tenant of a `page`. With a [running total](super::totals), a query scans only its
//! `edges`, and answers from a `view`.

mod aggregate;
pub(crate) mod answer;
pub(crate) mod chunk_writer;
mod distinct;
mod edges;
mod expired_shapes;
pub(crate) mod facts;
mod groups;
mod list;
mod live;
pub(crate) mod lookup;
pub(crate) mod merge;
pub(crate) mod page;
mod query;
pub(crate) mod records;
mod scanner;
pub(crate) mod spill;
pub(crate) mod staged;
mod view;
pub(crate) mod work;
pub(crate) mod write;
