//! What an expiry would do, and the objections to it. Does no I/O.
//!
//! Invariant: no objection depends on a clock, and a horizon that does not rise meets none.

use headcount_model::{Decimal, shell_word};
use jiff::Timestamp;

use crate::carry::{NAMED_BALANCES_MAX, Wallets};
use crate::hidden::Hidden;

/// A meter's amounts in a period, over all tenants.
#[derive(Default)]
pub struct ExpiringAmounts {
    /// How many there are.
    pub count: Decimal,
    /// What they add up to.
    pub sum: Decimal,
}

/// A meter on both sides of the new horizon.
#[derive(Default)]
pub struct MeterSplit {
    /// The meter's name.
    pub meter: String,
    /// The amounts before the new horizon.
    pub expiring: ExpiringAmounts,
    /// The amounts from the new horizon on.
    pub staying: ExpiringAmounts,
    /// The first tenants whose expiring or whole sum is negative, with that sum.
    pub balances: Vec<(String, Decimal)>,
    /// The number of further such tenants.
    pub unnamed_balances: u64,
    pub(crate) wallets: Option<Wallets>,
    /// The losses that the sums of tenants do not show.
    pub hidden: Hidden,
}

impl MeterSplit {
    /// The wallets, if they are to be carried.
    pub fn carried(&self) -> Option<&Wallets> {
        self.wallets.as_ref().filter(|wallets| wallets.is_requested)
    }

    pub(crate) fn note_expiring_sum(&mut self, tenant: &str, sum: Decimal) {
        if sum >= Decimal::ZERO || self.carried().is_some() {
            return;
        }
        if self.balances.len() < NAMED_BALANCES_MAX {
            self.balances.push((tenant.to_owned(), sum));
        } else {
            self.unnamed_balances += 1;
        }
    }
}

/// What an expiry would do.
pub struct ExpiryPlan {
    /// The horizon after the expiry.
    pub horizon: Timestamp,
    /// The horizon now, if there is one and the key may read it.
    pub current: Option<Timestamp>,
    pub(crate) allows_most: bool,
    /// How many requests had been retried before the amounts were read.
    pub(crate) waits_before: usize,
    /// All meters, or why they can't be read. Empty unless the horizon rises.
    pub meters: Result<Vec<MeterSplit>, &'static str>,
    /// Names the tenants that may have meters besides those, too many to read.
    pub unchecked: Option<String>,
}

impl ExpiryPlan {
    /// Whether any more readings expire.
    pub fn rises(&self) -> bool {
        Some(self.horizon) > self.current
    }

    /// The wallets of all meters that are to be carried.
    pub fn carried(&self) -> Vec<&Wallets> {
        self.meters
            .iter()
            .flatten()
            .filter_map(MeterSplit::carried)
            .collect()
    }

    /// The reasons why the expiry needs `--force`.
    pub fn objections(&self) -> Vec<String> {
        let meters = match &self.meters {
            _ if !self.rises() => return Vec::new(),
            Err(why) => return vec![format!("the amounts can't be checked, because {why}")],
            Ok(meters) => meters,
        };
        let mut objections = Vec::new();
        let [mut expiring, mut staying] = amount_counts(meters);
        // The readings of an interrupted carry must not make its repeat fail.
        for wallets in self.carried() {
            expiring = expiring + Decimal::from(-wallets.tally.halves[0]);
            staying = staying + Decimal::from(-wallets.tally.halves[1]);
        }
        if meters.is_empty() && self.unchecked.is_none() {
            objections.push("the service has no readings, so check --url");
        } else if !meters.is_empty() && staying <= expiring && !self.allows_most {
            objections.push(
                "half of all amounts or more would expire, so check the date (--allow-most lifts \
                 only this guard)",
            );
        }
        if meters.iter().any(|split| !split.balances.is_empty()) {
            objections.push(
                "negative sums would expire, so carry prepaid balances forward first (--carry \
                 METER), or name the meters in which they are refunds (--allow-negative METER)",
            );
        }
        let of_carries = meters
            .iter()
            .filter_map(|split| carry_objection(split.wallets.as_ref()?));
        let of_hidden = meters.iter().flat_map(|split| {
            let flag = split.carried().map(|wallets| &wallets.flag);
            split.hidden.objections(&split.meter, flag)
        });
        objections
            .into_iter()
            .map(str::to_owned)
            .chain(of_carries)
            .chain(of_hidden)
            .chain(self.unchecked.iter().map(|tenants| {
                format!(
                    "there are too many meters and dimensions to check all amounts of {tenants}, \
                     so look for balances in those readings (`headcount readings`)"
                )
            }))
            .collect()
    }
}

fn carry_objection(wallets: &Wallets) -> Option<String> {
    let flag = &wallets.flag;
    if !wallets.dropped.is_empty() {
        let dropped = shell_word(&wallets.dropped.join(","));
        Some(format!(
            "{flag} would merge the wallets of the previous carry, so add {dropped}"
        ))
    } else if !wallets.is_requested && wallets.tally.was_unsettled {
        Some(format!(
            "balances that were carried before would be wrong, so add {flag}"
        ))
    } else {
        None
    }
}

/// How many amounts expire and stay, over all meters.
pub fn amount_counts(meters: &[MeterSplit]) -> [Decimal; 2] {
    meters
        .iter()
        .fold([Decimal::ZERO; 2], |[expiring, staying], split| {
            [
                expiring + split.expiring.count,
                staying + split.staying.count,
            ]
        })
}
