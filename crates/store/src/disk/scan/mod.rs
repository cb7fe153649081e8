//! Scans of sightings: how many ids a tenant has in each bucket of a period.
//!
//! Invariant: an id is in one slice, so the results of slices add up. Memory depends on neither the
//! number of sightings nor that of ids.
//!
//! A scan takes one slice of the hash space at a time (`plan`), with so few ids that their table
//! (`table`) stays near the processor. It reads the slice's sightings bucket by bucket, from the
//! runs (`cursor`) and the memtables (`in_memory`). Groups are sorted by hash, so a slice of a
//! large group is a few adjacent blocks. The table knows the last bucket of each id, and one pass
//! gives every bucket and the total, by either measure. Slices run on several threads (`worker`).

pub(crate) mod cache;
mod cursor;
mod in_memory;
pub(crate) mod plan;
mod slice;
mod table;
pub(crate) mod worker;
