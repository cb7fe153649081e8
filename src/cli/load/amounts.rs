//! Sums a load's readings by meter, and the amounts dropped because of repeated ids.
//!
//! Invariant: once repeats are taken out, the totals match the service's for tenants that have no
//! other readings.

use std::collections::BTreeMap;

use headcount_import::{ImportedReading, ReadingOptions};
use headcount_model::Decimal;
use headcount_model::plural::{agree, counted, counted_as};
use indicatif::HumanCount;
use serde::Serialize;

/// Maximum number of meters that get a total. Only rows with meters of their own can have more.
const METERS_MAX: usize = 1_000;

/// Sums by meter, as decimal strings.
type Sums = BTreeMap<String, String>;

/// The part of the summary that is about readings.
#[derive(Serialize)]
pub(super) struct AmountsSummary {
    /// The sums of the valid rows, deduplicated by id.
    totals: Sums,
    /// Rows that an earlier argument had too.
    shared: u64,
    /// Other rows whose id, meter and revision an earlier row had.
    repeated: u64,
    /// The sums dropped because of those repeats.
    left_out_by_repeats: Sums,
    /// The sums of the rows that `--null` has left out for their id or tenant.
    left_out_totals: Sums,
    /// Whether all ids were compared with each other.
    all_compared: bool,
    /// Whether some meters have no total.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more_meters: bool,
}

impl AmountsSummary {
    pub(super) fn text(&self) -> String {
        let mut text = format!("Totals: {}", listed(&self.totals));
        if self.more_meters {
            text += ", and more meters";
        }
        if !self.all_compared {
            text += " (not all rows were compared, so repeated ids may count twice here)";
        }
        if !self.left_out_totals.is_empty() {
            text += &format!(
                "\nLeft out with their rows: {}",
                listed(&self.left_out_totals)
            );
        }
        match self.shared {
            0 => text + "\n",
            shared => {
                let rows = counted_as(HumanCount(shared), "row is", "rows are");
                let count = agree(shared, "counts", "count");
                format!("{text}\n{rows} also in an earlier argument, and {count} once\n")
            }
        }
    }
}

fn listed(sums: &Sums) -> String {
    Vec::from_iter(sums.iter().map(|(meter, sum)| format!("{meter} {sum}"))).join(", ")
}

#[derive(Clone, Default)]
struct Meter {
    total: Decimal,
    left_out: Decimal,
    /// The sum of the rows without an id or a tenant, if any.
    of_nulls: Option<Decimal>,
}

/// The amounts of a load. The counts of rows are those of [`AmountsSummary`].
#[derive(Clone, Default)]
pub(super) struct LoadAmounts {
    meters: BTreeMap<String, Meter>,
    more_meters: bool,
    /// `None` if no ids were compared, as ids that are made of their rows need not be.
    pub all_compared: Option<bool>,
    pub shared: u64,
    pub repeated: u64,
    /// The number of rows with an id seen before, and whether any was no exact copy.
    pub met_again: u64,
    pub has_rivals: bool,
}

impl LoadAmounts {
    pub(super) fn new(options: Option<&ReadingOptions>) -> Self {
        let meters = options.iter().flat_map(|options| &options.values);
        Self {
            meters: (meters.map(|column| (column.name.clone(), Meter::default()))).collect(),
            ..Self::default()
        }
    }

    /// Adds an amount of a row that is left out.
    pub(super) fn leave_out(&mut self, meter: &str, value: Decimal) {
        if let Some(Meter { of_nulls, .. }) = self.meters.get_mut(meter) {
            *of_nulls = Some(of_nulls.unwrap_or_default() + value);
        }
    }

    pub(super) fn add(&mut self, reading: &ImportedReading<'_>) {
        for (name, total) in values(reading) {
            if let Some(meter) = self.meters.get_mut(name) {
                meter.total = meter.total + total;
            } else if self.meters.len() < METERS_MAX {
                self.meters.insert(
                    name.to_owned(),
                    Meter {
                        total,
                        ..Meter::default()
                    },
                );
            } else {
                self.more_meters = true;
            }
        }
    }

    /// Takes out a value that another row replaces, by a revision or else as its repeat.
    pub(super) fn take_out(&mut self, meter: &str, value: Decimal, is_repeat: bool) {
        if let Some(meter) = self.meters.get_mut(meter) {
            meter.total = meter.total + -value;
            if is_repeat {
                meter.left_out = meter.left_out + value;
            }
        }
    }

    fn sums(&self, sum: impl Fn(&Meter) -> Decimal) -> Sums {
        let meters = self.meters.iter();
        Sums::from_iter(meters.map(|(name, meter)| (name.clone(), sum(meter).to_string())))
    }

    /// The rows and the amounts that repeats leave out.
    pub(super) fn left_out_text(&self) -> String {
        let rows = counted(HumanCount(self.repeated), "row");
        format!("{rows} with {}", listed(&self.sums(|meter| meter.left_out)))
    }

    /// An upper bound on the rows that conflict with, or are outranked by, this load's other rows.
    pub(super) fn rivals(&self) -> u64 {
        u64::from(self.has_rivals) * self.met_again
    }

    pub(super) fn has_left_out(&self) -> bool {
        self.meters.values().any(|meter| meter.of_nulls.is_some())
    }

    /// The readings' part of the summary; `None` if the load reads no values.
    pub(super) fn told(&self) -> Option<AmountsSummary> {
        (!self.meters.is_empty()).then(|| AmountsSummary {
            totals: self.sums(|meter| meter.total),
            shared: self.shared,
            repeated: self.repeated,
            left_out_by_repeats: self.sums(|meter| meter.left_out),
            left_out_totals: (self.meters.iter())
                .filter_map(|(name, meter)| Some((name.clone(), meter.of_nulls?.to_string())))
                .collect(),
            all_compared: self.all_compared != Some(false),
            more_meters: self.more_meters,
        })
    }
}

/// The amounts that a reading has, with their meters.
pub(super) fn values<'r>(
    reading: &ImportedReading<'r>,
) -> impl Iterator<Item = (&'r str, Decimal)> {
    let values = reading.columns.values.iter().zip(reading.values);
    values.filter_map(|(meter, value)| Some((meter.name.as_str(), (*value)?)))
}
