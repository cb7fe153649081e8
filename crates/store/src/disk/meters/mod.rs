//! Readings, and the meters that are derived from them (docs/adr/0028-readings.md).
//!
//! Invariant: the tallies of all places add up to the shares of the versions that count. Records
//! and tallies change in one commit, and only records leave the store.
//!
//! An id of a reading is a key like any other. Its versions are a record, and like tallies that is
//! a row (`run::meter_row`), which several places may have. `staged` finds what a reading changes,
//! `spill` collects many such changes, `records` reads all versions, and `answer` reads tallies.

pub(crate) mod answer;
pub(crate) mod records;
pub(crate) mod spill;
pub(crate) mod staged;
