//! Sums a load's readings by meter, and the amounts dropped because of repeated ids.
//!
//! Invariant: the first [`COMPARED_MAX`] values are deduplicated by the service's own rule, so the
//! totals match the service's for tenants that have no other readings.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};

use headcount_import::{Reading, ReadingOptions};
use headcount_model::plural::{agree, counted_as};
use headcount_model::{Decimal, Version};
use indicatif::HumanCount;
use serde::Serialize;

/// Maximum number of values that are kept to notice repeated ids. Each takes about 100 bytes.
const COMPARED_MAX: usize = 900_000;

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
            let most = HumanCount(COMPARED_MAX as u64);
            text += &format!(" (only the ids of the first {most} values are checked for repeats)");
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

#[derive(Default)]
struct Meter {
    total: Decimal,
    left_out: Decimal,
    /// The sum of the rows without an id or a tenant, if any.
    of_nulls: Option<Decimal>,
}

/// The winning version of a value. Dimensions only break ties, so their hash is enough.
struct Kept {
    version: Version,
    dimensions: u32,
    /// The last argument that had the id.
    argument: u32,
}

/// The amounts of a load.
#[derive(Default)]
pub(super) struct Amounts {
    meters: BTreeMap<String, Meter>,
    more_meters: bool,
    as_posted: bool,
    /// The winning versions, keyed by the hash of tenant, id and meter.
    counting: HashMap<u64, Kept>,
    hasher: RandomState,
    argument: u32,
    is_full: bool,
    shared: u64,
    repeated: u64,
    /// The number of rows with an id seen before, and whether any had a different revision.
    met_again: u64,
    has_revised: bool,
    /// Whether a repeat differs from the row that it repeats.
    has_differing: bool,
    /// Location and id of the first differing repeat, or else of the first repeat.
    first_repeat: Option<(String, String)>,
}

impl Amounts {
    pub(super) fn new(options: Option<&ReadingOptions>) -> Self {
        let meters = options.iter().flat_map(|options| &options.values);
        Self {
            meters: (meters.map(|column| (column.name.clone(), Meter::default()))).collect(),
            as_posted: options.is_some_and(|options| options.as_posted),
            ..Self::default()
        }
    }

    pub(super) fn end_argument(&mut self) {
        self.argument += 1;
    }

    /// Adds a reading whose id is made of its row, and so can't repeat within an argument.
    pub(super) fn add_row(&mut self, reading: &Reading<'_>, is_shared: bool) {
        self.shared += u64::from(is_shared);
        for (name, value) in values(reading).filter(|_| !is_shared) {
            if let Some(meter) = self.meters.get_mut(name) {
                meter.total = meter.total + value;
            }
        }
    }

    /// Adds an amount of a row that is left out.
    pub(super) fn leave_out(&mut self, meter: &str, value: Decimal) {
        if let Some(Meter { of_nulls, .. }) = self.meters.get_mut(meter) {
            *of_nulls = Some(of_nulls.unwrap_or_default() + value);
        }
    }

    /// Adds a reading with an id of its own.
    pub(super) fn add(&mut self, reading: &Reading<'_>, file: &str, line: u64) {
        let Some(version) = version(reading) else {
            return;
        };
        let (mut is_shared, mut is_repeat, mut differs) = (false, false, false);
        let mut is_revised = false;
        let (dimensions, argument) = (
            self.hasher.hash_one(reading.dimensions) as u32,
            self.argument,
        );
        for (name, value) in values(reading) {
            if self.meters.len() < METERS_MAX && !self.meters.contains_key(name) {
                self.meters.insert(name.to_owned(), Meter::default());
            }
            let Some(meter) = self.meters.get_mut(name) else {
                self.more_meters = true;
                continue;
            };
            let key = (self.hasher).hash_one((reading.tenant, reading.id, name));
            let new = || Kept {
                version: version.clone(),
                dimensions,
                argument,
            };
            let Some(kept) = self.counting.get_mut(&key) else {
                meter.total = meter.total + value;
                self.is_full = self.counting.len() >= COMPARED_MAX;
                self.counting.extend((!self.is_full).then(|| (key, new())));
                continue;
            };
            let is_same = kept.version == version;
            if std::mem::replace(&mut kept.argument, argument) != argument && is_same {
                is_shared = true;
                continue;
            }
            // A revision is meant to replace the others.
            let is_meant = kept.version.parts().revision != reading.revision;
            is_revised |= is_meant;
            differs |= !(is_meant || is_same && kept.dimensions == dimensions);
            let mut lost = value;
            if version < kept.version {
                lost = kept.version.parts().value(name).unwrap_or_default();
                *kept = new();
            }
            meter.total = meter.total + value + -lost;
            if !is_meant {
                (meter.left_out, is_repeat) = (meter.left_out + lost, true);
            }
        }
        self.shared += u64::from(is_shared && !is_repeat);
        self.repeated += u64::from(is_repeat);
        self.met_again += u64::from(is_shared || is_repeat || is_revised);
        self.has_revised |= is_revised;
        if is_repeat && self.first_repeat.is_none() || differs && !self.has_differing {
            self.first_repeat = Some((format!("{file}, line {line}"), reading.id.to_owned()));
            self.has_differing = differs;
        }
    }

    fn sums(&self, sum: impl Fn(&Meter) -> Decimal) -> Sums {
        let meters = self.meters.iter();
        Sums::from_iter(meters.map(|(name, meter)| (name.clone(), sum(meter).to_string())))
    }

    /// The warning about repeated ids, if any. A void is permanent, so the warning suggests one
    /// only after differing rows were posted, and only together with new ids.
    pub(super) fn warning(&self, is_posted: bool) -> Option<String> {
        let (place, id) = self.first_repeat.as_ref()?;
        let least = if self.is_full { "at least " } else { "" };
        let rows = agree(self.repeated, "row", "rows");
        let other_ids = if self.as_posted {
            "give each its own id"
        } else {
            "use --id-from-row, or an id of several columns, as in --id-column invoice,line"
        };
        let void = if is_posted {
            "; then void all of this load's ids, by this command with void --readings in place \
                 of load"
        } else {
            ""
        };
        let remedy = if self.has_differing {
            format!(
                "If one row corrects the other, it needs a greater revision, as by \
                 --revision-column. If each row is to count, {other_ids}{void}"
            )
        } else {
            "All of them are exact copies, so the totals are right unless equal rows are \
                      different readings"
                .to_owned()
        };
        Some(format!(
            "{place}: the id {id:?} repeats. An id counts once, which leaves out {least}{} {rows} \
             with {}. {remedy}",
            HumanCount(self.repeated),
            listed(&self.sums(|meter| meter.left_out)),
        ))
    }

    /// An upper bound on the rows that conflict with, or are outranked by, this load's other rows.
    pub(super) fn rivals(&self) -> u64 {
        u64::from(self.has_differing || self.has_revised) * self.met_again
    }

    /// Whether the load corrects its own rows, and has too many to count those.
    pub(super) fn has_unknown_rivals(&self) -> bool {
        self.is_full && self.has_revised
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
            all_compared: !self.is_full,
            more_meters: self.more_meters,
        })
    }
}

/// The amounts that a reading has, with their meters.
pub(super) fn values<'r>(reading: &Reading<'r>) -> impl Iterator<Item = (&'r str, Decimal)> {
    let values = reading.columns.values.iter().zip(reading.values);
    values.filter_map(|(meter, value)| Some((meter.name.as_str(), (*value)?)))
}

/// The reading's version; `None` without values, as in a void.
fn version(reading: &Reading<'_>) -> Option<Version> {
    let rank = (reading.revision, reading.time_ms?.unsigned_abs());
    let mut values = Vec::from_iter(values(reading));
    Version::new(rank, &mut values, &mut [("", ""); 0]).ok()
}
