//! Scans of sightings: how many distinct ids a tenant has in each bucket of a period.
//!
//! Invariant: an id is in one slice, so the results of slices add up. Memory depends on neither the
//! number of sightings nor that of ids.
//!
//! A scan takes one slice of the hash space at a time (`plan`), with so few ids that their table
//! (`table`) stays near the processor. It reads the slice's sightings bucket by bucket, from the
//! runs (`cursor`) and the memtables (`in_memory`). Groups are sorted by hash, so a slice of a
//! large group is a few adjacent blocks. The table knows the first and the last bucket of each id,
//! so one pass gives all buckets, windows or cohorts, and the total (`tally`). Cohorts leave out
//! the ids that the ledger knows from before the period (`older`). Slices run on several threads
//! (`worker`).
//!
//! Each slice reads a block of each group. With many ids in many quarter-hours, that would be most
//! of the work, and grow with their product. Such a scan has a few large slices, and sorts their
//! sightings on disk (`ids`); without space for that, it halves them until they fit a table.

pub(crate) mod cache;
mod cursor;
mod ids;
mod in_memory;
mod older;
pub(crate) mod plan;
mod slice;
mod table;
mod tally;
pub(crate) mod worker;
