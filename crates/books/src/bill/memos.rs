//! Recognizes the entries that are no usage: the estimates of open reservations, and carries. The
//! books list them as memo entries, so that their digests match the service's, but bill nothing.
//!
//! Invariant: whether a period bills a value depends only on its content and on closings of
//! formats 1 to 3, which never change. So a refund weighs exactly what the refunded line weighed.

use std::collections::HashSet;

use headcount_model::{CARRY_DIMENSION, CarryTag, Decimal, RESERVED_DIMENSION, is_cancellation};
use jiff::Timestamp;

use crate::format::line::LineFields;

fn is_estimate(entry: &LineFields<'_>) -> bool {
    entry.revision == 0 && entry.dimension(RESERVED_DIMENSION) == "true"
}

fn is_carry(entry: &LineFields<'_>) -> bool {
    CarryTag::<Timestamp>::parse(entry.dimension(CARRY_DIMENSION)).is_some()
}

pub(crate) fn is_usage(entry: &LineFields<'_>) -> bool {
    !is_estimate(entry) && !is_carry(entry)
}

/// Whether a line of the books may be no usage. This is much faster than decoding the line.
pub(crate) fn may_be_no_usage(json: &str) -> bool {
    json.contains(RESERVED_DIMENSION) || json.contains(CARRY_DIMENSION)
}

/// A cancellation omits its dimensions on purpose, so that it bills no active user.
pub(crate) fn is_cancelled(entry: &LineFields<'_>) -> bool {
    entry.revision > 0
        && entry.dimensions.is_empty()
        && entry
            .values
            .iter()
            .all(|(_, value)| *value == Decimal::ZERO)
}

/// Whether the entry reports a level, which a cancellation by its usual revisions does not.
pub(crate) fn is_report(entry: &LineFields<'_>) -> bool {
    let amounts = entry.values.iter().map(|(_, value)| *value);
    !(entry.dimensions.is_empty() && is_cancellation(entry.revision, "", amounts))
}

/// Decides which values one period of one tenant bills.
#[derive(Default)]
pub(crate) struct Billable {
    /// The estimates and carries that closings of formats 1 to 3 have billed. They stay billed
    /// until they are replaced.
    already_billed: HashSet<Content>,
}

/// One meter's value of an entry, without the id, which a reading may gain or lose.
#[derive(PartialEq, Eq, Hash)]
struct Content {
    meter: String,
    value: String,
    revision: u64,
    time_ms: u64,
    dimensions: Vec<(String, String)>,
}

impl Content {
    fn of(entry: &LineFields<'_>, meter: &str, value: Decimal) -> Self {
        let owned = |(name, text): (&str, &str)| (name.to_owned(), text.to_owned());
        Self {
            meter: meter.to_owned(),
            value: value.to_string(),
            revision: entry.revision,
            time_ms: entry.time_ms,
            dimensions: entry.dimensions().map(owned).collect(),
        }
    }
}

impl Billable {
    /// Adds a line of a closing that has no memo entries.
    pub(crate) fn add_old_line(&mut self, line: &LineFields<'_>) {
        if !is_usage(line) {
            let values = line.values.iter();
            let keys = values.map(|(meter, value)| Content::of(line, meter, *value));
            self.already_billed.extend(keys);
        }
    }

    pub(crate) fn has_value(&self, entry: &LineFields<'_>, meter: &str, value: Decimal) -> bool {
        is_usage(entry)
            || self
                .already_billed
                .contains(&Content::of(entry, meter, value))
    }

    pub(crate) fn is_memo(&self, entry: &LineFields<'_>) -> bool {
        let mut values = entry.values.iter();
        !values.any(|(meter, value)| self.has_value(entry, meter, *value))
    }
}
