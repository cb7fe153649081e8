//! The ledger: what a store derives from its keys, so that `measure=new` reads totals instead of
//! history (docs/adr/0027-the-ledger.md).
//!
//! Invariant: a total is the number of a tenant's ids whose earliest quarter-hour is its own. Both
//! are functions of the keys alone, so replicas agree on them in whichever order keys came, and
//! never send them to each other.
//!
//! A commit changes the ledger of its memtable (`memtable::ledger`), after a look-up of what older
//! memtables and runs know of its ids (`lookup`), unless it can only be an earlier time (`dated`).
//! A flush writes that ledger as the rows of its run (`run::row`). Unlike a key, a row may be in
//! several runs: compactions and reads take the least of an id's, and add up totals. Keys that come
//! in bulk, by an ingest or from an earlier release, are sorted by id and get their rows in one
//! pass (`derive`). `totals` answers reads.

pub(crate) mod dated;
pub(crate) mod derive;
pub(crate) mod lookup;
pub(crate) mod totals;
