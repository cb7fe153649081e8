//! The confirmed batches that a counter knows of, but does not hold.
//!
//! Invariant: an epoch is forgotten only when the store holds its batches. The counter announces
//! the others, so a coordinator that starts later requires them although their own coordinator is
//! gone.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use super::announcement::Confirmed;
use headcount_replication::{Epoch, Requirement, Sequence};

/// Maximum epochs to keep. Any one of them that a counter lacks prevents exact answers.
const EPOCHS_MAX: usize = 64;

type Holds = dyn Fn(Epoch, Sequence) -> bool + Send + Sync;

/// Shared by clones.
#[derive(Clone)]
pub struct ExpectedBatches {
    holds: Arc<Holds>,
    lasts: Arc<Mutex<BTreeMap<Epoch, Sequence>>>,
}

impl Default for ExpectedBatches {
    /// For a node without a store, which expects nothing.
    fn default() -> Self {
        Self::new(|_, _| true)
    }
}

impl fmt::Debug for ExpectedBatches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lasts.lock().fmt(f)
    }
}

impl ExpectedBatches {
    /// `holds` returns whether the store has all batches of an epoch up to a sequence.
    pub fn new(holds: impl Fn(Epoch, Sequence) -> bool + Send + Sync + 'static) -> Self {
        Self {
            holds: Arc::new(holds),
            lasts: Arc::default(),
        }
    }

    pub(crate) fn lacks(&self, epoch: Epoch, sequence: Sequence) -> bool {
        !(self.holds)(epoch, sequence)
    }

    /// Notes that an epoch's batches up to `sequence` are confirmed.
    pub fn note(&self, epoch: Epoch, sequence: Sequence) {
        let mut lasts = self.lasts.lock();
        let has_room = lasts.len() < EPOCHS_MAX || lasts.contains_key(&epoch);
        if has_room && lasts.get(&epoch) < Some(&sequence) && self.lacks(epoch, sequence) {
            lasts.insert(epoch, sequence);
        }
    }

    /// The confirmed batches of each epoch in which the store may lack some.
    pub fn requirement(&self) -> Requirement {
        let mut requirement = Requirement::default();
        for (&epoch, &sequence) in self.lasts.lock().iter() {
            requirement.add(epoch, sequence);
        }
        requirement
    }

    /// The last batch of each epoch that the store still lacks.
    pub fn lacking(&self) -> Vec<Confirmed> {
        let mut lasts = self.lasts.lock();
        lasts.retain(|epoch, sequence| self.lacks(*epoch, *sequence));
        let confirmed = |(&epoch, &sequence)| Confirmed {
            epoch: Some(epoch),
            sequence,
        };
        lasts.iter().map(confirmed).collect()
    }
}
