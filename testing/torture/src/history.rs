//! The history of a run: one JSON document a line, with its time.
//!
//! Invariant: lines are in the order in which the ledger got the events, so a replay of the file
//! finds what the run found.

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use headcount_checker::history::Event;
use headcount_checker::spends::SpendEvent;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::faults::Kind;

/// The cluster, its versions, and how it was started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Start {
    pub command: String,
    pub commit: String,
    pub headcount: String,
    pub rabbitmq: String,
    pub erlang: String,
    pub broker_nodes: usize,
    pub coordinators: usize,
    pub counters: usize,
    pub cores: usize,
    /// Kinds of faults that are not possible here, with the reasons.
    pub left_out: Vec<(Kind, String)>,
}

/// What happened.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Entry<'a> {
    Start(Start),
    /// What the clients did and saw.
    Client(Event<'a>),
    /// The same for the clients that spend.
    Spend(SpendEvent),
    FaultBegins {
        kind: Kind,
        /// The part of the cluster that it befalls.
        whom: String,
    },
    FaultEnds,
    /// All faults have ended, and clients post again what was not acknowledged.
    FaultsAreOver,
    /// A process ended although nobody had ended it.
    Ended {
        who: String,
        status: String,
    },
    /// A node differs from the ledger at the end.
    Difference {
        who: String,
        lost: u64,
        doubled: u64,
    },
    /// The closings add up to the sums of the meters.
    Billed {
        closings: u32,
    },
    /// A check that failed, or a part of the run that did not reach its end.
    Failure(String),
    /// All nodes have exactly the posted items.
    Verified {
        items: u64,
    },
}

/// A line of the file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Line<'a> {
    /// Milliseconds since the start of the load.
    pub ms: u64,
    pub entry: Entry<'a>,
}

/// The file of a run. Clones write to the same one.
#[derive(Clone)]
pub(crate) struct History {
    file: Arc<Mutex<BufWriter<File>>>,
    begun: Instant,
}

impl History {
    pub(crate) fn create(path: &Path) -> Self {
        let file = File::create(path).expect("a file for the history");
        Self {
            file: Arc::new(Mutex::new(BufWriter::new(file))),
            begun: Instant::now(),
        }
    }

    pub(crate) fn note(&self, entry: Entry<'_>) {
        let mut file = self.file.lock();
        let ms = self.begun.elapsed().as_millis() as u64;
        serde_json::to_writer(&mut *file, &Line { ms, entry }).expect("written");
        file.write_all(b"\n").expect("written");
    }

    pub(crate) fn flush(&self) {
        self.file.lock().flush().expect("written");
    }
}

/// Passes each line of a history to `tell`.
pub(crate) fn read(path: &Path, mut tell: impl FnMut(Line<'_>)) {
    let file = File::open(path).unwrap_or_else(|why| panic!("{}: {why}", path.display()));
    for line in BufReader::new(file).lines() {
        let line = line.expect("read");
        tell(serde_json::from_str(&line).unwrap_or_else(|why| panic!("{why}: {line}")));
    }
}
