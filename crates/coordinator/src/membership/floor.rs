//! The read floor, and its comparison with a counter.
//!
//! A comparison checks one state of a counter against the read floor, page by page. It does no I/O.
//!
//! Invariant: after the last page, each epoch of the floor and each epoch of the counter was
//! compared once. Memory depends on the differences, not on the number of epochs.

use std::sync::OnceLock;

use headcount_replication::{Epoch, EpochsDigest, Requirement, Sequences};
use headcount_rpc::{ColdPages, Coverage, Revision};

/// How a state of a counter differs from the floor.
#[derive(Clone)]
pub(crate) struct Difference {
    /// The revision of the counter that was compared.
    pub revision: Revision,
    /// The epochs in which the counter has more than the floor.
    pub beyond: Requirement,
    /// The epochs in which the counter has less than the floor, up to a limit.
    pub lacking: Requirement,
    /// Whether `lacking` was truncated at the limit.
    pub lacks_more: bool,
}

/// A resumable comparison of a counter's position with the floor. It is cached per counter, so that
/// a read can resume the work of a read that timed out, and later reads reuse the result.
pub(crate) struct Comparison {
    /// The digest of the floor being compared.
    pub(crate) floor: EpochsDigest,
    pub(crate) found: Difference,
    /// The cold epochs that are still to be compared.
    pub(crate) pages: Option<ColdPages>,
    live: Requirement,
    /// The last epoch of the last page.
    after: Option<Epoch>,
    lacking_max: usize,
}

impl Comparison {
    /// Starts a comparison from an answer that contains the counter's whole position.
    pub(crate) fn new(whole: Coverage, floor: &Floor, lacking_max: usize) -> Self {
        let cold = whole.cold.as_deref().copied().unwrap_or_default();
        let differs = floor.digest_without(&whole.covered) != cold;
        let mut found = Difference {
            revision: whole.revision(),
            beyond: whole.covered.beyond(&floor.batches),
            lacking: Requirement::default(),
            lacks_more: false,
        };
        let required = whole
            .covered
            .iter()
            .filter_map(|(epoch, _)| Some((epoch, floor.batches.get(epoch)?)));
        found.add_lacking(required, &whole.covered, lacking_max);
        Self {
            floor: floor.digest(),
            found,
            pages: differs.then(|| ColdPages::new(cold)),
            live: whole.covered,
            after: None,
            lacking_max,
        }
    }

    /// Compares the next page of cold epochs with the matching range of the floor. `None` ends the
    /// comparison: the counter has no cold epochs in the remaining range.
    pub(crate) fn add(&mut self, page: Option<Requirement>, floor: &Floor) {
        let page = page.unwrap_or_default();
        let last = page.last_epoch();
        let required = floor
            .batches
            .iter_after(self.after)
            .take_while(|&(epoch, _)| last.is_none_or(|last| epoch <= last))
            .filter(|&(epoch, _)| self.live.get(epoch).is_none());
        self.found.add_lacking(required, &page, self.lacking_max);
        self.found.beyond.union_with(&page.beyond(&floor.batches));
        self.after = last;
        if last.is_none() {
            (self.pages, self.live) = (None, Requirement::default());
        }
    }
}

impl Difference {
    fn add_lacking<'f>(
        &mut self,
        required: impl Iterator<Item = (Epoch, &'f Sequences)>,
        held: &Requirement,
        lacking_max: usize,
    ) {
        let mut lacking = required.filter(|&(epoch, required)| {
            !held.get(epoch).is_some_and(|held| held.includes(required))
        });
        let room = lacking_max - self.lacking.len();
        self.lacking
            .union_with(&lacking.by_ref().take(room).collect());
        self.lacks_more |= lacking.next().is_some();
    }
}

/// The batches that every exact answer must cover, in addition to batches shown to clients since
/// the last raise.
///
/// The floor has an entry for every incarnation of every coordinator, too many to send with each
/// read. A counter that has covered the floor once covers it for the rest of its incarnation.
#[derive(Default)]
pub(crate) struct Floor {
    /// How many times the floor was raised.
    pub number: u64,
    /// The batches found by the startup read or added by raises.
    pub batches: Requirement,
    /// The batches added by the last raise.
    pub raised: Requirement,
    /// The digest of `batches`, computed lazily.
    pub digest: OnceLock<EpochsDigest>,
}

impl Floor {
    /// The digest of all epochs of the floor.
    pub(crate) fn digest(&self) -> EpochsDigest {
        *self.digest.get_or_init(|| EpochsDigest::of(&self.batches))
    }

    /// The digest of the floor's epochs that are not in `named`.
    pub(crate) fn digest_without(&self, named: &Requirement) -> EpochsDigest {
        let mut digest = self.digest();
        for (epoch, _) in named.iter() {
            if let Some(sequences) = self.batches.get(epoch) {
                digest.remove(epoch, sequences);
            }
        }
        digest
    }
}
