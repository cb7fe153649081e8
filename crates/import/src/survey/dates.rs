//! Finds the order of day, month and year in a column of times, or checks a `--time-format`.
//!
//! Invariant: a cell strikes a format out only if another format parses it, so a cell that is
//! simply invalid decides nothing. The clock never decides between day and month.

use headcount_calendar::event_quarter;
use headcount_model::shell_flag;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::{AmbiguousCell, SettledSpelling, Witness};
use crate::time::{Moment, Range, TimeFormat, Times, fitting, without_format};

pub(crate) enum DateSurvey {
    /// No cell has been a time yet.
    Unknown,
    /// Several formats fit all cells so far. `doubt` is the first cell that they read differently.
    Open {
        formats: Vec<TimeFormat>,
        first: Witness,
        doubt: Option<Witness>,
    },
    /// This cell has left one format.
    Settled(Witness),
    /// All cells that fit `--time-format` so far also fit `swapped`. `against` fits only that.
    Given {
        swapped: TimeFormat,
        against: Option<Witness>,
    },
    /// The times need no format, or a cell has confirmed `--time-format`.
    Done,
}

fn flag(format: &TimeFormat) -> String {
    shell_flag("--time-format", format.as_str())
}

/// The time in `text`, unless `format` does not fit or gives an unlikely year.
fn read(format: &TimeFormat, text: &str) -> Option<Moment> {
    let moment = format.read(text).ok()?;
    let year = |instant: Timestamp| TimeZone::UTC.to_datetime(instant).year();
    let own = year(Timestamp::from_second(moment.roughly()).ok()?);
    // In `31/05/25`, the year is not 31.
    let is_short = format.as_str().contains("%y");
    (own >= 1980 && !(is_short && own > year(Timestamp::now()))).then_some(moment)
}

/// Whether `text` is a valid time without a format. `20250501` is a Unix time, but too early.
fn needs_no_format(text: &str) -> bool {
    let is_number = text.parse::<f64>().is_ok();
    let is_recent = |moment: Moment| event_quarter(moment.roughly(), Timestamp::now().as_second());
    without_format(text).is_ok_and(|moment| !is_number || is_recent(moment).is_ok())
}

impl DateSurvey {
    pub(super) fn new(given: Option<&TimeFormat>) -> Self {
        match given.map(TimeFormat::swapped) {
            None => Self::Unknown,
            Some(None) => Self::Done,
            Some(Some(swapped)) => Self::Given {
                swapped,
                against: None,
            },
        }
    }

    /// Takes a cell, and sets the format of `times` to one that fits all cells so far.
    pub(super) fn take(
        &mut self,
        line: u64,
        cell: &str,
        times: &mut Times<'_>,
    ) -> Option<SettledSpelling> {
        if matches!(self, Self::Settled(_) | Self::Done) {
            return None;
        }
        let start = Range::find(cell).map(|range| range.start_text());
        let text = start.as_deref().unwrap_or(cell);
        let witness = || Witness::new(line, cell);
        match self {
            Self::Unknown if needs_no_format(text) => *self = Self::Done,
            Self::Unknown => {
                let mut formats = fitting(text);
                formats.retain(|format| read(format, text).is_some());
                if !formats.is_empty() {
                    let first = witness();
                    let doubt = None;
                    *self = Self::Open {
                        formats,
                        first,
                        doubt,
                    };
                }
            }
            Self::Given { swapped, against } => {
                let is_given = times
                    .format
                    .as_ref()
                    .is_some_and(|given| given.has_date(text));
                match (is_given, swapped.has_date(text)) {
                    (true, false) => *self = Self::Done,
                    (false, true) => drop(against.get_or_insert_with(witness)),
                    _ => {}
                }
            }
            _ => {}
        }
        let Self::Open { formats, doubt, .. } = self else {
            return None;
        };
        let moments = Vec::from_iter(formats.iter().map(|format| read(format, text)));
        let one = moments.iter().flatten().next()?;
        if moments.iter().flatten().any(|other| other != one) {
            doubt.get_or_insert_with(witness);
        }
        let mut fits = moments.iter().map(Option::is_some);
        formats.retain(|_| fits.next() == Some(true));
        if times.format.as_ref() != formats.first() {
            times.format = formats.first().cloned();
        }
        let [only] = &formats[..] else { return None };
        let flag = flag(only);
        *self = Self::Settled(witness());
        Some(SettledSpelling {
            witness: witness(),
            flag,
        })
    }

    pub(super) fn has_doubt(&self) -> bool {
        matches!(self, Self::Open { doubt: Some(_), .. })
    }

    pub(super) fn doubt(&self) -> Option<AmbiguousCell> {
        let Self::Open { formats, doubt, .. } = self else {
            return None;
        };
        let flags = Vec::from_iter(formats.iter().map(flag)).join(" or ");
        Some(AmbiguousCell {
            what: "time",
            witness: doubt.clone()?,
            flags: format!("its form, with {flags}"),
        })
    }

    /// How a time that does not fit the column's format contradicts the column, if it is a time in
    /// another format.
    pub(crate) fn contradiction(&self, text: &str) -> Option<String> {
        let (Self::Settled(witness) | Self::Open { first: witness, .. }) = self else {
            return None;
        };
        (needs_no_format(text) || !fitting(text).is_empty()).then(|| {
            format!(
                "has another form than {witness}; correct one of them, or name the right form \
                 with --time-format"
            )
        })
    }

    /// If the column speaks only for day and month swapped: the cell that does, and the remedy.
    pub(crate) fn swapped(&self) -> Option<SettledSpelling> {
        let Self::Given { swapped, against } = self else {
            return None;
        };
        let witness = against.clone()?;
        let flag = flag(swapped);
        Some(SettledSpelling { witness, flag })
    }
}
