//! The quotas of a run: which spends the clients send, and what the checker knows about them.
//!
//! Invariant: an id always has the same tenant, quota and amount. A tenant moves on to a new quota
//! after a few refusals, so that limits are reached throughout a run.

use std::collections::{BTreeMap, HashSet};
use std::fmt;

use serde_json::{Value, json};

use super::Tally;
use headcount_checker::spends::{Attempt, Exception, Outcome, Quota, SPENDING, SpendViolation};
use headcount_checker::{Dice, ORIGIN_S};
use headcount_model::ItemHash;
use headcount_store::StoreReader;
use headcount_store::disk::DiskReader;

pub(super) const METER: &str = "tokens";
/// The limit of every quota.
pub(super) const LIMIT: u64 = 20;
const AMOUNT_MAX: u64 = 6;
const REFUSALS_PER_QUOTA: u64 = 2;
/// One attempt in this number resends a recent spend, which may still be in flight elsewhere.
const RETRIES: u64 = 4;
const RECENT_SPENDS: usize = 8;

/// A spend against one quota.
#[derive(Debug, Clone, Copy)]
pub(super) struct Spend {
    number: usize,
    tenant: usize,
    quota: usize,
    amount: u64,
}

impl Spend {
    fn id(self) -> String {
        format!("spend-{}", self.number)
    }

    /// Some spends are reservations. Only a jump of the clock could bring their release into a run,
    /// so they count like spends.
    pub(super) fn route(self) -> &'static str {
        if self.number % 3 == 2 && !crate::world::clock_jumps() {
            "/reserve"
        } else {
            "/spend"
        }
    }

    pub(super) fn body(self) -> Value {
        json!({
            "tenant": SPENDING[self.tenant],
            "id": self.id(),
            "time": ORIGIN_S,
            "values": {METER: self.amount},
            "dimensions": {"quota": self.quota.to_string()},
            "limits": [{"meter": METER, "max": LIMIT, "where": [format!("quota:{}", self.quota)]}],
        })
    }
}

impl fmt::Display for Spend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { amount, quota, .. } = self;
        write!(f, "{} of {amount} in quota {quota}", self.id())
    }
}

/// The quota from which a tenant spends now.
#[derive(Clone, Copy)]
struct Current {
    quota: usize,
    refusals: u64,
}

/// All spends of a run.
#[derive(Default)]
pub(crate) struct Quotas {
    quotas: Vec<Quota>,
    current: [Option<Current>; SPENDING.len()],
    spends: Vec<Spend>,
    acknowledged: HashSet<ItemHash>,
    /// The process that held the lock at the last decision.
    holder: Option<String>,
    pub tally: Tally,
}

impl Quotas {
    fn add_quota(&mut self) -> usize {
        self.quotas.push(Quota::new(LIMIT));
        self.quotas.len() - 1
    }

    fn add_spend(&mut self, tenant: usize, quota: usize, amount: u64) -> Spend {
        let spend = Spend {
            number: self.spends.len(),
            tenant,
            quota,
            amount,
        };
        self.spends.push(spend);
        spend
    }

    /// Draws a new spend or a retry.
    pub(super) fn draw(&mut self, dice: &mut Dice) -> Spend {
        let recent = &self.spends[self.spends.len().saturating_sub(RECENT_SPENDS)..];
        if !recent.is_empty() && dice.below(RETRIES) == 0 {
            return dice.of(recent);
        }
        let tenant = dice.below(SPENDING.len() as u64) as usize;
        let current = self.current[tenant].filter(|current| current.refusals < REFUSALS_PER_QUOTA);
        let current = current.unwrap_or_else(|| Current {
            quota: self.add_quota(),
            refusals: 0,
        });
        self.current[tenant] = Some(current);
        self.add_spend(tenant, current.quota, 1 + dice.below(AMOUNT_MAX))
    }

    /// Spends of these amounts, against a quota that nobody else uses.
    pub(super) fn of_new_quota(&mut self, tenant: usize, amounts: [u64; 2]) -> [Spend; 2] {
        let quota = self.add_quota();
        amounts.map(|amount| self.add_spend(tenant, quota, amount))
    }

    pub(super) fn allow(&mut self, spend: Spend, exception: Exception) {
        self.quotas[spend.quota].allow(exception);
    }

    pub(super) fn attempt(&mut self, spend: Spend) -> Attempt {
        self.quotas[spend.quota].attempt(&spend.id(), spend.amount)
    }

    pub(super) fn judge(
        &mut self,
        spend: Spend,
        attempt: Attempt,
        outcome: Outcome,
    ) -> Result<(), SpendViolation> {
        match (outcome, &mut self.current[spend.tenant]) {
            (Outcome::New(_) | Outcome::Repeat(_), _) => {
                self.acknowledged.insert(ItemHash::of_id(&spend.id()));
            }
            (Outcome::Refused(_), Some(current)) if current.quota == spend.quota => {
                current.refusals += 1;
            }
            (Outcome::Refused(_) | Outcome::Unknown, _) => {}
        }
        self.quotas[spend.quota].judge(attempt, outcome)
    }

    /// Adds an outcome to the tally. A change of holder counts only between two decisions.
    pub(super) fn count(&mut self, outcome: Outcome, holder: Option<String>) {
        match outcome {
            Outcome::New(_) => self.tally.admissions += 1,
            Outcome::Repeat(_) => self.tally.repeats += 1,
            Outcome::Refused(_) => self.tally.refusals += 1,
            Outcome::Unknown => self.tally.unknown += 1,
        }
        if outcome != Outcome::Unknown && holder.is_some() && holder != self.holder {
            self.tally.holder_changes += u64::from(self.holder.is_some());
            self.holder = holder;
        }
    }

    /// Whether a store has the reading of every spend that got 200.
    pub(crate) fn are_stored(&self, store: &DiskReader) -> bool {
        let stored = || {
            let mut hashes = HashSet::new();
            for batch in store.snapshot().ok()?.readings {
                hashes.extend(batch.ok()?.iter().map(|(_, row)| row.hash));
            }
            Some(hashes)
        };
        self.acknowledged.is_empty()
            || stored().is_some_and(|stored| self.acknowledged.is_subset(&stored))
    }

    /// Checks the listed readings of all tenants, after the last answer.
    pub(super) fn verify(&mut self, readings: &[Value]) -> Result<(), String> {
        let mut stored = vec![BTreeMap::new(); self.quotas.len()];
        let mut insert = |reading: &Value| {
            let quota: usize = reading["dimensions"]["quota"].as_str()?.parse().ok()?;
            let amount: u64 = reading["values"][METER].as_str()?.parse().ok()?;
            let id = reading["id"].as_str()?.to_owned();
            Some(stored.get_mut(quota)?.insert(id, amount).is_none())
        };
        if let Some(wrong) = readings.iter().find(|one| insert(one) != Some(true)) {
            return Err(format!("{wrong} is listed twice, or was never spent"));
        }
        self.tally.exceeded_quotas = 0;
        for (number, (quota, stored)) in self.quotas.iter().zip(&stored).enumerate() {
            let excess = quota.verify(stored);
            let excess = excess.map_err(|violation| format!("quota {number}: {violation}"))?;
            self.tally.exceeded_quotas += u64::from(excess > 0);
        }
        Ok(())
    }
}
