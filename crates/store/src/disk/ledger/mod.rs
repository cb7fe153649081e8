//! The ledger: an index of each id's earliest quarter-hour, with totals of new ids, so that
//! `measure=new` reads totals instead of scanning history (docs/internals/storage.md#the-ledger).
//!
//! Invariant: a quarter-hour's total is the number of the tenant's ids first seen in it. Earliest
//! times and totals are functions of the keys alone, so replicas agree on them whatever the order
//! of arrival, and never exchange them.
//!
//! A commit looks up its ids in older memtables and runs (`lookup`), unless the stored time is
//! provably no later (`dated`), and then updates its memtable's ledger (`memtable::ledger`). A
//! flush writes that ledger as the rows of its run (`run::row`). Unlike a key, a row may be in
//! several runs: compactions and reads take the minimum of an id's rows, and add up totals. Keys
//! that come in bulk, by an ingest or from an earlier release, are sorted by id and get their rows
//! in one pass (`derive`). `totals` answers reads.

pub(crate) mod dated;
pub(crate) mod derive;
pub(crate) mod lookup;
pub(crate) mod totals;
