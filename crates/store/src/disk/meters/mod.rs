//! Readings, and the meters that are derived from them (docs/adr/0028-readings.md).
//!
//! Invariant: the signed lines of all memtables and runs add up to the entries of the records, and
//! so do their shapes. All three change in one commit, and only records leave the store.
//!
//! | what | sorted by | content | combined by |
//! |---|---|---|---|
//! | key | tenant, hash | nothing: the id exists | it is in one memtable or run |
//! | record | tenant, hash | the id and its whole versions | union |
//! | line | tenant, time, hash | an entry of the list, with a sign | opposite signs cancel |
//! | summary | tenant, time | counts and sums of a stretch of lines | made anew |
//! | shape | tenant, meter, names of dimensions | a signed count | addition |
//!
//! Records, lines and summaries are rows of [chunks](super::chunk). A commit sorts its `facts`,
//! finds their records (`lookup`), and applies the `staged` changes to the memtable; an ingest
//! uses a `spill`. Flushes and compactions `merge` and `write`. An `answer` either adds up `sums`
//! without merging, or merges a `list`.

pub(crate) mod answer;
pub(crate) mod chunk_writer;
pub(crate) mod facts;
mod groups;
mod list;
pub(crate) mod lookup;
pub(crate) mod merge;
pub(crate) mod records;
pub(crate) mod spill;
pub(crate) mod staged;
mod sums;
pub(crate) mod work;
pub(crate) mod write;
