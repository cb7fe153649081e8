//! Finds whether a column's times such as `08:00-09:00` are ranges, or have negative offsets.
//!
//! Invariant: times are ranges only if an end is no zone's offset, or if the ends vary while the
//! lengths are equal. They have offsets only if one is too long for a range, or if only the starts
//! vary.

use super::{AmbiguousCell, ColumnExtent, SettledSpelling, Witness};
use crate::time::{Range, TimeSuffix};

/// Meters report ranges of up to an hour, and shifts and tariffs last up to half a day.
const METERED_MINUTES_MAX: i32 = 60;
const SHIFT_MINUTES_MAX: i32 = 12 * 60;

#[derive(Default)]
pub(crate) struct RangeSurvey {
    /// The first cell that may be a range, with its end and its length in minutes.
    first: Option<(Witness, i32, i32)>,
    /// The first cell that can only be a range.
    proof: Option<Witness>,
    /// The first cell, once the column is taken to have offsets.
    offset: Option<Witness>,
    has_other_end: bool,
    has_other_length: bool,
    /// Whether a cell would be too long for a range. In ISO 8601, where Java omits seconds that are
    /// zero, only a meter's range is likely.
    has_too_long: bool,
}

impl RangeSurvey {
    pub(super) fn take(&mut self, line: u64, text: &str) {
        let Some(range) = Range::find(text) else {
            return;
        };
        let witness = || Witness::new(line, text);
        let minutes = range.minutes();
        let (_, end, length) = self
            .first
            .get_or_insert_with(|| (witness(), range.end, minutes));
        self.has_other_end |= *end != range.end;
        self.has_other_length |= *length != minutes;
        let most = if range.is_iso {
            METERED_MINUTES_MAX
        } else {
            SHIFT_MINUTES_MAX
        };
        self.has_too_long |= !(1..=most).contains(&minutes);
        if !range.may_be_offset {
            self.proof.get_or_insert_with(witness);
        }
    }

    pub(super) fn settle(&mut self, extent: ColumnExtent) -> Option<(TimeSuffix, SettledSpelling)> {
        self.first.as_ref()?;
        let ends_vary = self.has_other_end;
        let lengths_vary = self.has_other_length;
        let suffix = match extent {
            _ if self.proof.is_some() => TimeSuffix::Range,
            ColumnExtent::StartOfFile => return None,
            _ if self.has_too_long => TimeSuffix::Offset,
            _ if ends_vary && !lengths_vary => TimeSuffix::Range,
            ColumnExtent::Whole if lengths_vary && !ends_vary => TimeSuffix::Offset,
            _ => return None,
        };
        let (first, ..) = self.first.take()?;
        let witness = self.proof.take().unwrap_or(first);
        self.offset = (suffix == TimeSuffix::Offset).then(|| witness.clone());
        let flag = format!("--time-suffix {}", suffix.name());
        Some((suffix, SettledSpelling { witness, flag }))
    }

    /// How a time contradicts its column, if it is a range below times with offsets.
    pub(crate) fn contradiction(&self, text: &str) -> Option<String> {
        let offset = self.offset.as_ref()?;
        Range::find(text).filter(|range| !range.may_be_offset)?;
        Some(format!(
            "is a range, but {offset} was read with an offset; use --time-suffix"
        ))
    }

    pub(super) fn has_doubt(&self) -> bool {
        self.first.is_some()
    }

    pub(super) fn doubt(&self) -> Option<AmbiguousCell> {
        let (witness, ..) = self.first.clone()?;
        Some(AmbiguousCell {
            what: "time",
            witness,
            flags: "what follows the dash, with --time-suffix range or --time-suffix offset".into(),
        })
    }
}
