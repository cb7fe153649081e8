//! Compares the stored halves with what a carry's plan assumes. Does no I/O.
//!
//! Invariant: both halves of every pair that the plan changes are compared, because a new amount is
//! right only beside the other half that the plan saw.

use std::collections::BTreeMap;

use headcount_model::Decimal;

use super::pairs::{HalfChange, Tag, Wallet};

/// What a lookup has found under the id of a half.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FoundHalf {
    Nothing,
    Voided,
    Amount(Decimal),
}

/// What the plan assumes about a half.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpectedHalf {
    amount: Option<Decimal>,
    /// The amount of a post that is not acknowledged, and so may be stored or not.
    in_flight: Option<Decimal>,
    /// Whether the plan posts this half, and not only the other half of its pair.
    is_changed: bool,
}

impl ExpectedHalf {
    /// Why the plan must not be posted any further.
    pub(super) fn conflict(self, found: FoundHalf) -> Option<&'static str> {
        match (found, self.amount) {
            (FoundHalf::Amount(now), _) if [self.amount, self.in_flight].contains(&Some(now)) => {
                None
            }
            (FoundHalf::Voided, _) if self.is_changed => Some("is voided, so choose another date"),
            // Posting this id would add to the stored half, instead of replacing that half.
            (FoundHalf::Nothing, Some(_)) if self.is_changed => {
                Some("is missing; if your own job posts pairs with other ids, let that job finish")
            }
            // A half that stays as it is may have any id.
            (FoundHalf::Nothing, _) | (FoundHalf::Voided, None) => None,
            (FoundHalf::Amount(_) | FoundHalf::Voided, _) => Some(
                "has changed since this run read it; if another program is carrying the same \
                 balances, let it finish, then run the command again",
            ),
        }
    }
}

/// The halves of the pairs that some changes belong to, in the order of their wallets.
pub(super) struct ExpectedHalves<'a>(BTreeMap<(&'a Wallet, Tag), ExpectedHalf>);

impl<'a> ExpectedHalves<'a> {
    pub(super) fn before(changes: impl Iterator<Item = &'a HalfChange>) -> Self {
        let mut halves = BTreeMap::new();
        for change in changes {
            let at = change.tag.at();
            let stored = change.stored;
            for (tag, amount) in [(Tag::Out(at), stored.out), (Tag::In(at), stored.into)] {
                let half = halves.entry((&change.wallet, tag)).or_insert(ExpectedHalf {
                    amount,
                    in_flight: None,
                    is_changed: false,
                });
                half.is_changed |= tag == change.tag;
            }
        }
        Self(halves)
    }

    pub(super) fn halves(&self) -> impl Iterator<Item = (&(&'a Wallet, Tag), &ExpectedHalf)> {
        self.0.iter()
    }

    pub(super) fn note_sent(&mut self, changes: &[&'a HalfChange]) {
        for change in changes {
            let half = self.0.entry((&change.wallet, change.tag));
            half.and_modify(|half| half.in_flight = Some(change.amount));
        }
    }

    pub(super) fn note_acknowledged(&mut self, changes: &[&'a HalfChange]) {
        for change in changes {
            let half = self.0.entry((&change.wallet, change.tag));
            half.and_modify(|half| (half.amount, half.in_flight) = (Some(change.amount), None));
        }
    }
}
