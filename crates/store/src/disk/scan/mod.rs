//! Scans of sightings (event keys: tenant, quarter-hour and id hash), which count a tenant's
//! distinct ids in each bucket of a period.
//!
//! Invariant: each id is in exactly one slice (hash range), so the results of slices add up. Memory
//! is independent of the number of sightings and ids.
//!
//! A scan takes one slice at a time (`plan`), with so few ids that their hash table (`table`) fits
//! in the CPU cache. It reads the slice's sightings bucket by bucket, from the runs (`cursor`) and
//! the memtables (`in_memory`). A group (a tenant's sightings in one quarter-hour) is sorted by
//! hash, so a slice of a large group is a few adjacent blocks. The table holds each id's first and
//! last bucket, so one pass gives all buckets, windows or cohorts, and the total (`tally`). Cohorts
//! exclude ids first seen before the period, according to the ledger (`older`). Slices run on
//! several threads (`worker`).
//!
//! Each slice reads at least one block per group. With many ids in many quarter-hours, these reads
//! would dominate, and grow as ids times quarter-hours. Such a scan uses a few large slices and an
//! external sort (`ids`); without disk space, it halves the slices until they fit a table.

pub(crate) mod cache;
mod cursor;
mod ids;
mod in_memory;
pub(crate) mod look_up;
mod older;
pub(crate) mod plan;
mod slice;
mod table;
mod tally;
pub(crate) mod worker;
