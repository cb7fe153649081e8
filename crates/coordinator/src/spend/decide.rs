//! Decides spends. Does no I/O.
//!
//! Invariant: after each decision, the state equals what a new read would find if all admitted
//! readings were stored. So a turn of many spends decides as that many turns of one spend would.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::limit::{Spend, SpendLimit};
use headcount_model::{
    Decimal, ExpiredRevisions, Horizon, ItemHash, Scope, Version, VersionParts, Versions,
};
use headcount_rpc::messages::{LimitMeasure, SpendVerdict};

/// The state of a limit just after a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    /// The total.
    pub total: Decimal,
    /// The limit less the total; can be negative.
    pub remaining: Decimal,
    /// Whether this limit refused the spend.
    pub exceeded: bool,
}

/// The decision about a spend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// What became of the spend.
    pub verdict: SpendVerdict,
    /// The limits, in the spend's order.
    pub limits: Vec<Standing>,
}

/// The totals that deciding `spends` needs.
pub(super) fn scopes_of(spends: &[&Spend]) -> BTreeSet<Arc<Scope>> {
    let limits = spends.iter().flat_map(|spend| &spend.limits);
    let limited: BTreeSet<_> = limits.map(|limit| &limit.scope).collect();
    // A reading also changes the distinct counts that only other spends are limited by.
    let occurrences = spends.iter().flat_map(|spend| {
        let reading = spend.version.parts();
        limited
            .iter()
            .filter_map(move |scope| scope.occurrences(reading))
    });
    occurrences
        .map(Arc::new)
        .chain(limited.iter().copied().cloned())
        .collect()
}

/// What a turn knows of its tenant.
#[derive(Default)]
pub(super) struct TurnState {
    /// Has all [`scopes_of`] the turn's spends.
    pub(super) totals: BTreeMap<Arc<Scope>, Decimal>,
    /// The horizon of the commit that was read.
    pub(super) horizon: Horizon,
    /// By id and meter, the version that counts, or a void.
    counting: BTreeMap<(ItemHash, String), Version>,
}

impl TurnState {
    /// Keeps what the stored `versions` of a spend's id say about the spend's meters.
    pub(super) fn learn(&mut self, spend: &Spend, versions: &Versions) {
        for meter in spend.version.meters() {
            let void = versions.is_void().then(Version::void);
            if let Some(version) = versions.in_meter(meter).cloned().or(void) {
                self.counting
                    .insert((spend.hash, meter.to_owned()), version);
            }
        }
    }

    /// Treats the expired meters of a spend's id as voided. The spend's reading would never count
    /// there, and without the stored amount a repeat cannot be recognized.
    pub(super) fn learn_expired(&mut self, spend: &Spend, expired: &ExpiredRevisions) {
        for meter in spend.version.meters() {
            if expired.contains_key(meter) {
                self.counting
                    .insert((spend.hash, meter.to_owned()), Version::void());
            }
        }
    }

    /// How many meters of the spends' ids are stored or voided. A later read never finds fewer.
    pub(super) fn known(&self, spends: &[&Spend]) -> usize {
        spends.iter().flat_map(|spend| self.counting(spend)).count()
    }

    /// The spend's meters that its id has, each with the version that counts.
    pub(super) fn counting<'s>(
        &'s self,
        spend: &'s Spend,
    ) -> impl Iterator<Item = (&'s str, &'s Version)> {
        let meters = spend.version.meters();
        meters
            .filter_map(|meter| Some((meter, self.counting.get(&(spend.hash, meter.to_owned()))?)))
    }

    fn is_repeat(&self, spend: &Spend) -> bool {
        let sent = spend.version.parts();
        let same = self.counting(spend).filter(|(meter, stored)| {
            let stored = stored.parts();
            stored.precedence() == sent.precedence()
                && stored.value(meter) == sent.value(meter)
                && stored.dimensions_as_sent().eq(sent.dimensions_as_sent())
        });
        same.count() == spend.version.meters().count()
    }

    /// What a new reading adds to a total.
    fn increase(&self, scope: &Scope, reading: VersionParts<'_>) -> Decimal {
        let is_known = |occurrences: Scope| self.totals[&occurrences] > Decimal::ZERO;
        if scope.check(reading).is_err() || scope.occurrences(reading).is_some_and(is_known) {
            Decimal::ZERO
        } else if scope.measure == LimitMeasure::Sum {
            reading.value(&scope.meter).unwrap_or_default()
        } else {
            1.into()
        }
    }

    fn exceeds(&self, limit: &SpendLimit, reading: VersionParts<'_>) -> bool {
        let increase = self.increase(&limit.scope, reading);
        increase > Decimal::ZERO && self.totals[&limit.scope] + increase > limit.max
    }

    fn admit(&mut self, spend: &Spend) {
        let reading = spend.version.parts();
        let increases: Vec<_> = self
            .totals
            .keys()
            .map(|scope| self.increase(scope, reading))
            .collect();
        for (total, increase) in self.totals.values_mut().zip(increases) {
            *total = *total + increase;
        }
        for meter in spend.version.meters() {
            self.counting
                .insert((spend.hash, meter.to_owned()), spend.version.clone());
        }
    }

    /// Decides the next spend, and counts its reading if it is admitted.
    pub(super) fn decide(&mut self, spend: &Spend) -> Decision {
        let reading = spend.version.parts();
        let verdict = if self.is_repeat(spend) {
            SpendVerdict::Repeat
        } else if self.counting(spend).next().is_some() {
            SpendVerdict::IdUsed
        } else if spend
            .limits
            .iter()
            .any(|limit| self.exceeds(limit, reading))
        {
            SpendVerdict::Refused
        } else {
            self.admit(spend);
            SpendVerdict::Admitted
        };
        let standing = |limit: &SpendLimit| {
            let total = self.totals[&limit.scope];
            Standing {
                total,
                remaining: limit.max + -total,
                exceeded: verdict == SpendVerdict::Refused && self.exceeds(limit, reading),
            }
        };
        let limits = spend.limits.iter().map(standing).collect();
        Decision { verdict, limits }
    }
}
