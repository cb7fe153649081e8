//! Crashes and failing disks: the store on simulated files that lose unsynced data.
//!
//! Invariant: whichever operation fails, and at any time, a reopened store contains the last commit
//! that returned, or the complete commit that was in flight. It stays at that commit through later
//! crashes.

mod checkpoint;
mod crash;
mod events;
mod examine;
mod garbage;
mod invariants;
mod journal;
mod limits;
mod memory;
mod migrate;
mod obsolete;
mod salvage;
mod taking_back;
mod usage;
