//! Tells the end of a range, as in `22:00-23:00`, from a negative offset, as in `22:00-05:00`.
//!
//! Invariant: a text that can be read in both ways is reported as such. Only its column can tell.

use super::spelled::{clock_at, digits};

const DAY_MINUTES: i32 = 24 * 60;
/// The offsets west of UTC that are no whole hours, in minutes: Newfoundland, Venezuela until 2016,
/// and the Marquesas.
const HALF_HOUR_OFFSETS: [i32; 4] = [150, 210, 270, 570];
const WHOLE_HOUR_OFFSET_MAX: i32 = 11;

/// The value of `--time-suffix`: what `-05:00` means after a time of day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeSuffix {
    /// The end of a range. The row counts at the start.
    Range,
    /// An offset from UTC.
    Offset,
}

impl TimeSuffix {
    /// All meanings.
    pub const ALL: [Self; 2] = [Self::Range, Self::Offset];

    /// The value of `--time-suffix`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::Offset => "offset",
        }
    }
}

/// A time that can be read as a range.
pub(crate) struct Range<'t> {
    /// The text before and after the range's end.
    around: [&'t str; 2],
    /// Start and end, in minutes of the day.
    pub start: i32,
    pub end: i32,
    pub may_be_offset: bool,
    /// Whether a `T` precedes the time of day, as in ISO 8601.
    pub is_iso: bool,
}

/// A time of day at the start of a text.
struct Clock<'t> {
    minutes: i32,
    has_seconds: bool,
    has_meridiem: bool,
    rest: &'t str,
}

impl<'t> Clock<'t> {
    fn read(text: &'t str) -> Option<Self> {
        let (hour, rest) = digits(text);
        let (minute, rest) = digits(rest.strip_prefix(':')?);
        let after_seconds =
            rest.trim_start_matches(|c: char| c.is_ascii_digit() || ":.".contains(c));
        let after_meridiem = (after_seconds.trim_start().split_at_checked(2))
            .filter(|(word, _)| word.eq_ignore_ascii_case("am") || word.eq_ignore_ascii_case("pm"));
        let [hour, minute] = [hour, minute].map(|number| number.parse::<u8>().ok().map(i32::from));
        Some(Self {
            minutes: hour? * 60 + minute.filter(|minute| *minute < 60)?,
            has_seconds: after_seconds.len() < rest.len(),
            has_meridiem: after_meridiem.is_some(),
            rest: after_meridiem.map_or(after_seconds, |(_, rest)| rest),
        })
    }
}

impl<'t> Range<'t> {
    /// `None` if the text has no second time of day, or one that is spelt as only offsets are.
    pub(crate) fn find(text: &'t str) -> Option<Self> {
        let at = clock_at(text)?;
        let start = Clock::read(&text[at..])?;
        let after_dash = start.rest.trim_start().strip_prefix(['-', '–', '—', '~'])?;
        let end = Clock::read(after_dash.trim_start()).filter(|end| end.minutes <= DAY_MINUTES)?;
        let is_signed = start.rest.trim_start().starts_with('-')
            && digits(after_dash).0.len() == 2
            && !end.has_meridiem;
        let is_alike = start.has_seconds == end.has_seconds
            && !start.has_meridiem
            && start.rest.starts_with('-');
        if is_signed && !is_alike && end.minutes <= 12 * 60 {
            return None;
        }
        let is_iso = text[..at].ends_with('T');
        let hours = i32::from(!is_iso)..=WHOLE_HOUR_OFFSET_MAX;
        let is_whole = end.minutes % 60 == 0 && hours.contains(&(end.minutes / 60));
        // `11:00-12:00 PM` begins in the morning, but `2:00-3:00 PM` does not: keep the dash, so
        // that the time is invalid.
        let is_unclear = end.has_meridiem && !start.has_meridiem;
        let after = if is_unclear { " -" } else { end.rest };
        Some(Self {
            around: [&text[..text.len() - start.rest.len()], after],
            start: start.minutes,
            end: end.minutes,
            may_be_offset: is_signed && (is_whole || HALF_HOUR_OFFSETS.contains(&end.minutes)),
            is_iso,
        })
    }

    /// The time without the range's end.
    pub(crate) fn start_text(&self) -> String {
        self.around.concat()
    }

    /// The length in minutes. A range may pass midnight.
    pub(crate) fn minutes(&self) -> i32 {
        (self.end - self.start).rem_euclid(DAY_MINUTES)
    }
}
