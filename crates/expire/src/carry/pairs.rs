//! Decides which readings carry a balance. Does no I/O.
//!
//! A *pair* takes a wallet's sum `out` just before an instant, and puts it `in` at that instant.
//!
//! Invariant: if changes are stored in the order of their steps, no pair ever adds up to less than
//! 0, and in the end every pair adds up to 0. Ids and tags are a stored format.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use headcount_client::Reading;
use headcount_model::{CARRY_DIMENSION, CarryTag, Decimal, ItemHash};
use jiff::Timestamp;

pub(super) type Tag = CarryTag<Timestamp>;

/// A tenant, with a value for each dimension that is read. A missing value is empty. Wallets sort
/// as the service lists them.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Wallet {
    pub tenant: String,
    pub values: Vec<String>,
}

impl Wallet {
    pub(super) fn dimensions(&self, names: &[String]) -> BTreeMap<String, String> {
        let all = names.iter().cloned().zip(self.values.iter().cloned());
        all.filter(|(_, value)| !value.is_empty()).collect()
    }

    /// The id of one of the wallet's halves.
    pub(super) fn id_of(&self, tag: Tag, names: &[String]) -> String {
        let dimensions = self.dimensions(names);
        if dimensions.is_empty() {
            return format!("carry-{tag}");
        }
        // Neither a name nor a value can contain U+0000.
        let texts = dimensions
            .iter()
            .flat_map(|(name, value)| [&**name, &**value]);
        let hash = ItemHash::of_id(&texts.collect::<Vec<_>>().join("\0"));
        format!("carry-{tag}-{hash:?}")
    }

    /// The wallet that has only the first `kept` values.
    fn merged(&self, kept: usize) -> Self {
        let mut wallet = self.clone();
        wallet.values.iter_mut().skip(kept).for_each(String::clear);
        wallet
    }
}

/// The stored halves of a pair.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pair {
    pub out: Option<Decimal>,
    pub into: Option<Decimal>,
    /// Whether an `in` without an `out` counts earlier readings a second time.
    pub repeats_readings: bool,
}

impl Pair {
    fn opening_balance(self) -> Option<Decimal> {
        let is_half = self.out.is_some() || self.repeats_readings;
        self.into.filter(|_| !is_half)
    }
}

/// What the service has of a wallet.
#[derive(Debug, Default)]
pub(super) struct Statement {
    pub wallet: Wallet,
    /// The expiring sum, without `pairs`.
    pub sum: Decimal,
    /// The pairs above the current horizon.
    pub pairs: BTreeMap<Timestamp, Pair>,
}

impl Statement {
    /// Adds a total that expires or has a tag. `start` is the current horizon.
    pub(super) fn add(&mut self, tag: Option<Tag>, total: Decimal, start: Timestamp) {
        let half = match tag {
            Some(Tag::Out(at)) if at > start => &mut self.pairs.entry(at).or_default().out,
            Some(Tag::In(at)) if at > start => &mut self.pairs.entry(at).or_default().into,
            _ => {
                self.sum = self.sum + total;
                return;
            }
        };
        *half = Some(half.unwrap_or_default() + total);
    }
}

/// A post is not atomic across partitions, so each step must count before the next begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CarryStep {
    RaiseOut,
    RaiseIn,
    Lower,
}

/// The new amount of one half of a pair.
#[derive(Debug)]
pub(super) struct HalfChange {
    pub step: CarryStep,
    pub wallet: Wallet,
    pub tag: Tag,
    pub amount: Decimal,
    /// The pair that the statement had.
    pub stored: Pair,
}

impl HalfChange {
    /// The reading, without its revision. `names` are the dimensions of the wallet's values.
    pub(super) fn reading(&self, meter: &str, names: &[String]) -> Reading {
        let id = self.wallet.id_of(self.tag, names);
        let ms = match self.tag {
            Tag::Out(at) => at.as_millisecond() - 1,
            Tag::In(at) => at.as_millisecond(),
        };
        let time = SystemTime::UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs());
        let mut reading = Reading::new(&self.wallet.tenant, id).at(time);
        reading.dimensions = self.wallet.dimensions(names);
        reading
            .dimension(CARRY_DIMENSION, self.tag)
            .value(meter, self.amount)
    }
}

/// Of one wallet's changes, those that no later step replaces. An atomic post needs no others.
pub(super) fn final_changes(changes: &[HalfChange]) -> impl Iterator<Item = &HalfChange> {
    changes.iter().filter(|change| {
        let replaces = |other: &HalfChange| other.tag == change.tag && other.step > change.step;
        !changes.iter().any(replaces)
    })
}

/// A wallet's sum at the new horizon.
#[derive(Debug)]
pub(super) struct WalletBalance {
    pub wallet: Wallet,
    pub sum: Decimal,
    /// The wallet's pair at the new horizon.
    stored: Pair,
}

impl WalletBalance {
    /// Why no pair can carry the sum.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        if !self.sum.is_value() {
            Some("has a sum that is too large for one reading; correct the tenant's readings")
        } else if self.sum != Decimal::ZERO && self.stored.opening_balance().is_some() {
            Some(
                "has an opening balance at this date, but also earlier readings; check that they \
                 do not count twice, then choose a later date",
            )
        } else {
            None
        }
    }
}

/// Turns statements, in the order of their wallets, into changes.
pub(super) struct Planner {
    horizon: Timestamp,
    /// How many of a wallet's values are carried. Wallets that differ only in others are merged.
    kept: usize,
    open: Option<WalletBalance>,
    /// The caller may post and remove these after any statement.
    pub changes: Vec<HalfChange>,
    /// How many stored halves expire, and how many stay.
    pub halves: [i64; 2],
}

impl Planner {
    pub(super) fn new(horizon: Timestamp, kept: usize) -> Self {
        Self {
            horizon,
            kept,
            open: None,
            changes: Vec::new(),
            halves: [0; 2],
        }
    }

    /// Returns the previous balance, if `statement` begins another.
    pub(super) fn add(&mut self, statement: &Statement) -> Option<WalletBalance> {
        let wallet = statement.wallet.merged(self.kept);
        let continued = self.open.take_if(|open| open.wallet == wallet);
        let finished = self.finish();
        let mut balance = continued.unwrap_or(WalletBalance {
            wallet,
            sum: Decimal::ZERO,
            stored: Pair::default(),
        });
        balance.sum = balance.sum + statement.sum;
        for (&at, &pair) in &statement.pairs {
            let is_own = at == self.horizon && statement.wallet == balance.wallet;
            if is_own {
                balance.stored = pair;
            }
            if let Some(opening) = pair.opening_balance() {
                if at < self.horizon {
                    balance.sum = balance.sum + opening;
                }
                continue;
            }
            self.halves[usize::from(at > self.horizon)] += i64::from(pair.out.is_some());
            self.halves[usize::from(at >= self.horizon)] += i64::from(pair.into.is_some());
            if at != self.horizon {
                // Both halves are on one side of the horizon, so they need only cancel out.
                self.set(&statement.wallet, at, pair, pair.into.unwrap_or_default());
            } else if !is_own {
                self.set(&statement.wallet, at, pair, Decimal::ZERO);
            }
        }
        self.open = Some(balance);
        finished
    }

    /// Plans the pair of the last balance, and returns that balance.
    pub(super) fn finish(&mut self) -> Option<WalletBalance> {
        let balance = self.open.take()?;
        if balance.stored.opening_balance().is_none() {
            self.set(&balance.wallet, self.horizon, balance.stored, balance.sum);
        }
        Some(balance)
    }

    /// Plans the changes after which the pair at `at` carries `sum`.
    fn set(&mut self, wallet: &Wallet, at: Timestamp, stored: Pair, sum: Decimal) {
        let mut push = |step, tag, amount| {
            let wallet = wallet.clone();
            self.changes.push(HalfChange {
                step,
                wallet,
                tag,
                amount,
                stored,
            });
        };
        // An `in` without any `out` would become an opening balance if its readings were voided.
        if stored.out.is_none() && sum > Decimal::ZERO {
            push(CarryStep::RaiseOut, Tag::Out(at), Decimal::ZERO);
        }
        for (raise, tag, old, new) in [
            (CarryStep::RaiseOut, Tag::Out(at), stored.out, -sum),
            (CarryStep::RaiseIn, Tag::In(at), stored.into, sum),
        ] {
            if new != old.unwrap_or_default() {
                let step = if new > old.unwrap_or_default() {
                    raise
                } else {
                    CarryStep::Lower
                };
                push(step, tag, new);
            }
        }
    }
}
