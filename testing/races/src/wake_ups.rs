//! Queries that wait for commits, against the task that commits.
//!
//! Invariant: a query that lacks a batch is woken when that batch is committed.

use std::sync::Arc;

use headcount_replication::{BatchId, Epoch};
use parking_lot::RwLock;
use shuttle::future::block_on;
use shuttle::thread;

use super::waiting::{Lack, TaskEnded, Waiters};

/// Batches of the only epoch.
const BATCHES: u64 = 4;

fn id(sequence: u64) -> BatchId {
    BatchId {
        epoch: Epoch(1),
        sequence,
    }
}

/// Waits for each batch in turn, as a counter's queries do: they register before they look again.
fn query(waiters: &Waiters, committed: &RwLock<u64>) -> Result<(), TaskEnded> {
    for lacked in 1..=BATCHES {
        while *committed.read() < lacked {
            let mut registered = waiters.register(Lack::Batch(id(lacked)));
            if *committed.read() < lacked {
                block_on(registered.woken())?;
            }
        }
    }
    Ok(())
}

/// Every query gets the batch that it lacks, and none waits for ever.
pub fn commits_wake_the_queries_that_lack_them() {
    let waiters = Arc::new(Waiters::new());
    let committed = Arc::new(RwLock::new(0));
    let queries = [(); 3].map(|()| {
        let waiters = Arc::clone(&waiters);
        let committed = Arc::clone(&committed);
        thread::spawn(move || query(&waiters, &committed))
    });
    for sequence in 1..=BATCHES {
        *committed.write() = sequence;
        waiters.wake_for_batches(&[id(sequence)]);
    }
    for query in queries {
        assert_eq!(query.join().expect("a query ends"), Ok(()));
    }
}

/// A task that ends tells all queries, including those that come later.
pub fn an_end_reaches_every_query() {
    let waiters = Arc::new(Waiters::new());
    let queries = [(); 3].map(|()| {
        let waiters = Arc::clone(&waiters);
        thread::spawn(move || query(&waiters, &RwLock::new(0)))
    });
    waiters.end();
    for query in queries {
        assert_eq!(query.join().expect("a query ends"), Err(TaskEnded));
    }
}
