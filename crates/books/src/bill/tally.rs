//! Computes what a closing bills for one period of one tenant.
//!
//! Invariant: everything is computed from entries, in this closing or an earlier one, and never
//! taken from the service's totals.
//! Memory grows with the period's groups, hours and distinct values, but not with its entries.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use headcount_model::{Decimal, Digest, EntryHasher, ItemHash};

use super::accounts::Booked;
use super::diff::EntryEffect;
use super::memos::{self, Billable};
use super::stretch::hour_of;
use crate::format::charge::ChargeMeasure;
use crate::format::index::{Digests, StretchRecord};
use crate::format::line::LineFields;
use crate::format::manifest::Period;
use crate::format::totals::{BilledTotal, GroupDimensions};

/// Ends each dimension in the key of a group. No dimension has this character.
const END: char = '\0';

/// The amounts of a row.
#[derive(Default, Clone, Copy)]
struct Amounts {
    value: Decimal,
    count: i64,
    period_total: Decimal,
}

/// The state of one charge.
enum State<'a> {
    /// The amounts of each group.
    Sum(BTreeMap<String, Amounts>),
    Max(Option<Decimal>),
    Latest(Option<(u64, Decimal)>),
    Distinct {
        dimension: &'a str,
        seen: HashSet<ItemHash>,
        /// The signed number of this closing's entries that lack the dimension, except
        /// cancellations.
        uncounted: i64,
    },
}

#[derive(Default)]
struct Meter<'a> {
    /// The digests of the listed entries that are kept, by the start of their hour.
    digests: BTreeMap<u64, Digest>,
    /// The signed number of this closing's entries.
    count: i64,
    charges: BTreeMap<&'a str, State<'a>>,
}

pub(crate) struct Tally<'a> {
    period: &'a Period,
    billable: Billable,
    meters: BTreeMap<&'a str, Meter<'a>>,
    hasher: EntryHasher,
    group: String,
}

impl Amounts {
    fn add(&mut self, value: Decimal, EntryEffect { sign, is_kept, .. }: EntryEffect) {
        self.count += i64::from(sign);
        if sign != 0 {
            self.value = self.value + if sign < 0 { -value } else { value };
        }
        if is_kept {
            self.period_total = self.period_total + value;
        }
    }
}

impl<'a> Tally<'a> {
    pub(crate) fn new(period: &'a Period, billable: Billable) -> Self {
        let mut meters = BTreeMap::<_, Meter<'_>>::new();
        for charge in period.charges() {
            let state = match charge.measure {
                ChargeMeasure::Sum => State::Sum(BTreeMap::new()),
                ChargeMeasure::Max => State::Max(None),
                ChargeMeasure::Latest => State::Latest(None),
                ChargeMeasure::Distinct(dimension) => State::Distinct {
                    dimension,
                    seen: HashSet::new(),
                    uncounted: 0,
                },
            };
            meters
                .entry(charge.meter)
                .or_default()
                .charges
                .insert(charge.text, state);
        }
        Self {
            period,
            billable,
            meters,
            hasher: EntryHasher::default(),
            group: String::new(),
        }
    }

    /// Whether the entry adds to the digests, but to no measure.
    pub(crate) fn is_memo(&self, entry: &LineFields<'_>) -> bool {
        self.billable.is_memo(entry)
    }

    /// Adds an entry of a stretch that was listed.
    pub(crate) fn add(&mut self, entry: &LineFields<'_>, effect: EntryEffect) {
        if effect.is_kept {
            let id = entry.id.as_deref().unwrap_or_default();
            self.hasher
                .start(id, (entry.revision, entry.time_ms), entry.dimensions());
            for (name, value) in &entry.values {
                if let Some(meter) = self.meters.get_mut(&**name) {
                    let digest = meter.digests.entry(hour_of(entry.time_ms)).or_default();
                    *digest += self.hasher.digest(*value);
                }
            }
        }
        self.measure(entry, effect);
    }

    /// Adds an entry that the books bill in a stretch that has not changed.
    pub(crate) fn add_unchanged(&mut self, entry: &LineFields<'_>) {
        self.measure(entry, EntryEffect::KEPT);
    }

    fn measure(&mut self, entry: &LineFields<'_>, effect: EntryEffect) {
        self.group.clear();
        for name in &self.period.by {
            self.group += entry.dimension(name);
            self.group.push(END);
        }
        for &(ref name, value) in &entry.values {
            let is_billable = self.billable.has_value(entry, name, value);
            let Some(meter) = self.meters.get_mut(&**name).filter(|_| is_billable) else {
                continue;
            };
            meter.count += i64::from(effect.sign);
            for state in meter.charges.values_mut() {
                match state {
                    State::Sum(groups) => match known_group(groups, &self.group) {
                        Some(amounts) => amounts.add(value, effect),
                        None => groups
                            .entry(self.group.clone())
                            .or_default()
                            .add(value, effect),
                    },
                    State::Distinct {
                        dimension,
                        seen,
                        uncounted,
                    } => match entry.dimension(dimension) {
                        "" if memos::is_cancelled(entry) => {}
                        "" => *uncounted += i64::from(effect.sign),
                        text => seen.extend(effect.is_kept.then(|| ItemHash::of_id(text))),
                    },
                    _ if !effect.is_kept => {}
                    State::Max(max) => *max = Some(value).max(*max),
                    State::Latest(_)
                        if self.period.skips_cancellations && !memos::is_report(entry) => {}
                    State::Latest(latest) => *latest = Some((entry.time_ms, value)).max(*latest),
                }
            }
        }
    }

    /// Sets the period total of each sum to this closing's value plus the rows of earlier closings,
    /// which add up to what their entries bill. `each_row` must pass each such row to its argument.
    pub(crate) fn total_sums_from_rows<E>(
        &mut self,
        each_row: impl FnOnce(&mut dyn FnMut(&BilledTotal)) -> Result<(), E>,
    ) -> Result<(), E> {
        // The rows include the entries that the listed stretches keep.
        let meters = self.meters.values_mut();
        for state in meters.flat_map(|meter| meter.charges.values_mut()) {
            if let State::Sum(groups) = state {
                for amounts in groups.values_mut() {
                    amounts.period_total = amounts.value;
                }
            }
        }
        each_row(&mut |row| {
            let key = key_of(&self.period.by, &row.dimensions);
            let mut meters = self.meters.values_mut();
            let state = meters.find_map(|meter| meter.charges.get_mut(&*row.meter));
            if let Some(State::Sum(groups)) = state
                && let Some(amounts) = groups.get_mut(&key)
            {
                amounts.period_total = amounts.period_total + row.value;
            }
        })
    }

    /// The digests of the entries that a listed stretch keeps.
    pub(crate) fn digests(&self, stretch: &Range<u64>) -> Digests {
        let mut digests = Digests::default();
        for (name, meter) in &self.meters {
            for (_, digest) in meter.digests.range(hour_of(stretch.start)..stretch.end) {
                digests.add(name, *digest);
            }
        }
        digests
    }

    /// The `distinct` charges that gain readings without their dimension, and how many.
    pub(crate) fn uncounted(&self) -> impl Iterator<Item = (String, i64)> {
        let charges = self.meters.values().flat_map(|meter| &meter.charges);
        charges.filter_map(|(&charge, state)| match *state {
            State::Distinct { uncounted, .. } if uncounted > 0 => {
                Some((charge.to_owned(), uncounted))
            }
            _ => None,
        })
    }

    /// The `latest` charges that have a reading.
    pub(crate) fn reported(&self) -> impl Iterator<Item = String> {
        let charges = self.meters.values().flat_map(|meter| &meter.charges);
        let reported = charges.filter(|(_, state)| matches!(state, State::Latest(Some(_))));
        reported.map(|(&charge, _)| charge.to_owned())
    }

    /// Returns the period's rows, and adds the changes in measures to `record`.
    pub(crate) fn finish(
        self,
        booked: &Booked,
        record: &mut StretchRecord,
    ) -> impl Iterator<Item = BilledTotal> + use<'a> {
        let mut rows = BTreeMap::new();
        for meter in self.meters.into_values() {
            for (charge, state) in meter.charges {
                let period_total = match state {
                    State::Sum(groups) => {
                        rows.insert(charge, groups);
                        continue;
                    }
                    State::Max(max) => max.unwrap_or_default(),
                    State::Latest(latest) => latest.unwrap_or_default().1,
                    State::Distinct { seen, .. } => (seen.len() as i64).into(),
                };
                let billed = booked.measures.get(charge).copied().unwrap_or_default();
                let row = Amounts {
                    value: period_total + -billed,
                    count: meter.count,
                    period_total,
                };
                if row.value != Decimal::ZERO {
                    record.measures.insert(charge.to_owned(), row.value);
                }
                rows.insert(charge, [(String::new(), row)].into());
            }
        }
        let tenant = record.tenant.clone();
        let period = self.period;
        let adjustment = record.period < record.closing;
        let rows = rows
            .into_iter()
            .flat_map(|(charge, groups)| std::iter::repeat(charge).zip(groups));
        rows.filter(|(_, (_, row))| (row.value, row.count) != (Decimal::ZERO, 0))
            .map(move |(charge, (key, row))| BilledTotal {
                tenant: tenant.clone(),
                meter: charge.to_owned(),
                dimensions: group_of(&period.by, &key),
                from: period.from.clone(),
                to: period.to.clone(),
                value: row.value,
                count: row.count,
                adjustment,
                period_total: Some(row.period_total),
            })
    }
}

/// Without dimensions there is one group. Comparing two empty keys is slow: glibc's `memcmp` reads
/// their dangling pointers with a masked load, which took a twelfth of a closing's time.
fn known_group<'g>(
    groups: &'g mut BTreeMap<String, Amounts>,
    key: &str,
) -> Option<&'g mut Amounts> {
    if key.is_empty() {
        groups.values_mut().next()
    } else {
        groups.get_mut(key)
    }
}

fn group_of(names: &[String], key: &str) -> GroupDimensions {
    let texts = key
        .split_terminator(END)
        .map(|text| (!text.is_empty()).then(|| text.to_owned()));
    names.iter().cloned().zip(texts).collect()
}

fn key_of(names: &[String], group: &GroupDimensions) -> String {
    let text = |name| {
        group
            .get(name)
            .and_then(Option::as_deref)
            .unwrap_or_default()
    };
    names
        .iter()
        .flat_map(|name| text(name).chars().chain([END]))
        .collect()
}
