//! Finds rows of totals that have a time, and so would count twice.
//!
//! Invariant: such a row is never left out, because it may be usage: its file is refused. Memory is
//! bounded, because only the first groups of each kind are examined.

use std::hash::BuildHasher;

use hashbrown::HashMap;
use headcount_import::{ImportedReading, is_near, says_total};
use headcount_model::Decimal;

/// A sum of fewer different amounts is common by chance, as in 1 + 2 = 3.
const AMOUNTS_MIN: usize = 6;
/// Subtotals with ids are at most one row in this many. A plan called `Total` may be in more.
const ROWS_PER_SUBTOTAL_MIN: u64 = 4;
/// The most times, tenants, and pairs of both, whose rows are examined.
const GROUPS_MAX: usize = 1_000;

/// A row, by its line and its amount.
type Row = (u64, Decimal);

/// The amounts of some rows in one meter, except zeros.
#[derive(Clone, Default)]
struct Group {
    sum: Decimal,
    /// The row with the greatest magnitude.
    largest: Row,
    /// Whether two rows have that amount.
    is_tied: bool,
    /// At most [`AMOUNTS_MIN`].
    different: Vec<Decimal>,
}

fn magnitude(amount: Decimal) -> Decimal {
    amount.max(-amount)
}

fn note(different: &mut Vec<Decimal>, amount: Decimal) {
    if different.len() < AMOUNTS_MIN && !different.contains(&amount) {
        different.push(amount);
    }
}

impl Group {
    fn add(&mut self, row @ (_, amount): Row) {
        self.sum = self.sum + amount;
        if magnitude(amount) > magnitude(self.largest.1) {
            (self.largest, self.is_tied) = (row, false);
        } else {
            self.is_tied |= amount == self.largest.1;
        }
        note(&mut self.different, amount);
    }

    fn has_total(&self) -> bool {
        !self.is_tied && is_near(self.largest.1, self.sum + -self.largest.1)
    }
}

/// The first total, if most of `groups` have one.
fn total_of_most<'g>(groups: impl ExactSizeIterator<Item = &'g Group>) -> Option<Row> {
    let all = groups.len();
    let mut different = Vec::new();
    let with_total = Vec::from_iter(groups.filter(|group| group.has_total()));
    for amount in with_total.iter().flat_map(|group| &group.different) {
        note(&mut different, *amount);
    }
    let first = with_total.iter().map(|group| group.largest).min();
    first.filter(|_| with_total.len() * 2 > all && different.len() == AMOUNTS_MIN)
}

#[derive(Clone, Copy)]
struct Labelled {
    first: Row,
    sum: Decimal,
    rows: u64,
    /// Whether one of them has an id like any other row.
    has_id: bool,
}

/// The amounts of a file in one meter.
#[derive(Clone, Default)]
struct Meter {
    all: Group,
    /// The number of rows in `all`.
    rows: u64,
    /// The rows that say `Total`.
    labelled: Option<Labelled>,
    /// The groups by time, by tenant, and by both.
    groupings: [HashMap<(Option<i64>, u64), Group>; 3],
}

impl Meter {
    fn total(&self) -> Option<Row> {
        let labelled = self.labelled.filter(|labelled| {
            let sum = labelled.sum;
            let others = self.all.sum + -labelled.sum;
            let is_no_chance = self.all.different.len() == AMOUNTS_MIN
                && labelled.rows * ROWS_PER_SUBTOTAL_MIN <= self.rows;
            // Subtotals and a grand total have every amount twice.
            (is_near(sum, others) || labelled.rows > 1 && is_near(sum, others + others))
                && (is_no_chance || !labelled.has_id)
        });
        let mut groupings = self.groupings.iter();
        (labelled.map(|labelled| labelled.first))
            .or_else(|| total_of_most([&self.all].into_iter()))
            .or_else(|| groupings.find_map(|groups| total_of_most(groups.values())))
    }
}

/// The amounts of one file.
#[derive(Default)]
pub(super) struct DatedTotals {
    meters: Vec<Meter>,
    hasher: hashbrown::DefaultHashBuilder,
}

impl DatedTotals {
    /// Adds a reading whose meters are those of the flags.
    pub(super) fn add(&mut self, line: u64, reading: &ImportedReading<'_>) {
        let time = reading.time_ms;
        let tenant = self.hasher.hash_one(reading.tenant);
        self.meters
            .resize_with(reading.values.len(), Meter::default);
        for (meter, amount) in self.meters.iter_mut().zip(reading.values) {
            let Some(amount) = amount.filter(|amount| *amount != Decimal::ZERO) else {
                continue;
            };
            let row = (line, amount);
            meter.all.add(row);
            meter.rows += 1;
            if reading.says_total {
                let labelled = meter.labelled.get_or_insert(Labelled {
                    first: row,
                    sum: Decimal::ZERO,
                    rows: 0,
                    has_id: false,
                });
                labelled.sum = labelled.sum + amount;
                labelled.rows += 1;
                labelled.has_id |=
                    !reading.columns.id_from_row && !says_total(reading.id.as_bytes());
            }
            let keys = [(time, 0), (None, tenant), (time, tenant)];
            for (groups, key) in meter.groupings.iter_mut().zip(keys) {
                if groups.len() < GROUPS_MAX {
                    groups.entry(key).or_default().add(row);
                } else if let Some(group) = groups.get_mut(&key) {
                    group.add(row);
                }
            }
        }
    }

    /// The line of a row of totals, and the error for it.
    pub(super) fn refusal(&self) -> Option<(u64, String)> {
        let (line, amount) = self.meters.iter().find_map(Meter::total)?;
        let why = format!(
            "the amount {amount} is the sum of other rows, so this seems to be a total that would \
             count twice. Remove the rows of totals; if the row is usage, add --literal Total"
        );
        Some((line, why))
    }
}
