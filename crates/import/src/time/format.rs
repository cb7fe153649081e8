//! The value of `--time-format`.
//!
//! Invariant: a pattern round-trips the day and the hour: it parses back what it formats.

use std::ops::Range;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime::{self, BrokenDownTime};
use jiff::tz::TimeZone;

use super::counted::{Epoch, ticks};
use super::spelled::{plain, read_after};
use super::zone::Zone;
use super::{Moment, TimeFault};

/// 2025-11-23T17:45:56Z: no two of its parts are equal, and it is after noon.
const SAMPLE: Timestamp = Timestamp::constant(1_763_919_956, 0);
/// The directives that set the month.
const MONTHS: [char; 6] = ['m', 'b', 'B', 'h', 'F', 'D'];
/// The directives that set the year.
const YEARS: [char; 4] = ['Y', 'y', 'F', 'D'];
/// The directives that set the hour.
const HOURS: &str = "HIklRT";
/// Maximum number of word boundaries in a time at which its date is searched for.
const WORDS_MAX: usize = 8;
/// The years for which a format is tried. Needed because `%Y` also accepts `25`.
const LIKELY_YEARS: Range<i16> = 1980..2200;

/// A `strptime` pattern with a whole date or a month, or one of `excel`, `excel1904` and `ticks`. A
/// pattern of a date alone lets a time of day follow, in any usual spelling.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeFormat {
    text: String,
    form: Form,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Form {
    Pattern {
        /// The pattern, with Unicode spaces normalized.
        pattern: String,
        /// The position of `%Z`, which `jiff` can't parse.
        zone: Option<Range<usize>>,
        /// Whether its literal text says that the times are in UTC.
        is_utc: bool,
        /// Whether it has neither a time of day nor a zone.
        is_date: bool,
    },
    Days(Epoch),
    Ticks,
}

impl TimeFormat {
    /// Parses the value of `--time-format`.
    ///
    /// # Errors
    /// The format can't be used for parsing, or would lose or confuse a part of the time.
    pub fn new(text: &str) -> Result<Self, String> {
        let form = match text {
            "excel" => Form::Days(Epoch::OF_1900),
            "excel1904" => Form::Days(Epoch::OF_1904),
            "ticks" => Form::Ticks,
            _ => return Self::of_pattern(text).checked(),
        };
        let text = text.to_owned();
        Ok(Self { text, form })
    }

    pub(super) fn of_pattern(text: &str) -> Self {
        let pattern = plain(text).into_owned();
        let zone = directives(&pattern).find(|(_, letter)| *letter == 'Z');
        let is_utc = names_utc(&pattern);
        let is_of_date = |(_, letter)| "YymdebBhaAFD".contains(letter);
        Self {
            text: text.to_owned(),
            form: Form::Pattern {
                zone: zone.map(|(place, _)| place),
                is_utc,
                is_date: !is_utc && directives(&pattern).all(is_of_date),
                pattern,
            },
        }
    }

    fn checked(self) -> Result<Self, String> {
        let unusable = |why: &dyn std::fmt::Display| {
            format!(
                "use directives of strptime for a whole date, as in '%d/%m/%Y %H:%M', or excel, \
                 excel1904 or ticks ({why})"
            )
        };
        let months = directives(&self.text).filter(|(_, letter)| MONTHS.contains(letter));
        // The later directive would win, so that minutes become months.
        if months.count() > 1 {
            return Err("it has the month twice; minutes are %M".to_owned());
        }
        let sample = SAMPLE.to_zoned_datetime(TimeZone::UTC);
        let written = strtime::format(&self.text, &sample).map_err(|why| unusable(&why))?;
        let (parts, zone) = self.parts(&plain(&written)).map_err(|why| unusable(&why))?;
        moment(&parts, zone).map_err(|why| unusable(&why))?;
        if parts.hour().is_none_or(|hour| hour == sample.hour()) {
            Ok(self)
        } else {
            Err("hours from 1 to 12 need %p for AM or PM; those to 23 are %H".to_owned())
        }
    }

    /// The format as it was given.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// This format with day and month swapped, see [`swapped`].
    pub(crate) fn swapped(&self) -> Option<Self> {
        Some(Self::of_pattern(&swapped(&self.text)?))
    }

    /// Whether `text` contains a date in this format, regardless of its time of day.
    pub(crate) fn has_date(&self, text: &str) -> bool {
        let Form::Pattern { pattern, .. } = &self.form else {
            return false;
        };
        let is_of_date = |letter: &char| {
            MONTHS.contains(letter) || YEARS.contains(letter) || "de".contains(*letter)
        };
        let places = directives(pattern).filter(|(_, letter)| is_of_date(letter));
        let places = places.map(|(place, _)| place);
        let Some(date) = places.reduce(|first, last| first.start..last.end) else {
            return false;
        };
        let text = plain(text);
        let words = text.match_indices([' ', '[', '(', ',', '_']);
        let mut starts = std::iter::once(0).chain(words.map(|(at, _)| at + 1).take(WORDS_MAX));
        starts.any(|start| begins_with(&pattern[date.clone()], &text[start..]))
    }

    /// Whether the format itself says what follows a time of day: an offset, or a second time.
    pub(crate) fn has_suffix(&self) -> bool {
        let count = |letters: &str| {
            let all = directives(&self.text);
            all.filter(|(_, letter)| letters.contains(*letter)).count()
        };
        count("zZQ") > 0 || count(HOURS) > 1
    }

    /// Adapts the format `excel` to a workbook whose days count from `epoch`.
    pub(super) fn in_workbook(mut self, epoch: Epoch) -> Self {
        if matches!(self.form, Form::Days(own) if own.day_0 == Epoch::OF_1900.day_0) {
            self.form = Form::Days(epoch);
        }
        self
    }

    /// Gives a serial date format millisecond precision if `is_fine`.
    pub(super) fn fine_if(mut self, is_fine: bool) -> Self {
        if let Form::Days(epoch) = &mut self.form {
            epoch.is_fine = is_fine;
        }
        self
    }

    pub(crate) fn read(&self, text: &str) -> Result<Moment, TimeFault> {
        let counted = |civil: Option<_>, unit| {
            let misfit = || TimeFault::Misfit(format!("it is no number of {unit}"));
            civil.map(Moment::Local).ok_or_else(misfit)
        };
        match self.form {
            Form::Days(epoch) => counted(epoch.read(text), "days"),
            Form::Ticks => counted(ticks(text), "ticks"),
            Form::Pattern { .. } => {
                let text = plain(text);
                if let Some(moment) = self.read_with_clock(&text) {
                    return Ok(moment);
                }
                let (parts, zone) = match self.parts(&text) {
                    Ok(parts) => parts,
                    Err(why) => return self.day_end(&text).ok_or(TimeFault::Misfit(why)),
                };
                moment(&parts, zone).map_err(|error| TimeFault::Misfit(cause(&error)))
            }
        }
    }

    /// Reads a local time that ends with `24:00`, which `jiff` does not parse.
    fn day_end(&self, text: &str) -> Option<Moment> {
        let (day, seconds) = text
            .rsplit_once(" 24:00")
            .filter(|(_, rest)| ["", ":00"].contains(rest))?;
        let start = civil(&self.parts(&format!("{day} 00:00{seconds}")).ok()?.0).ok()?;
        start.tomorrow().ok().map(Moment::Local)
    }

    /// Reads a text that has a time of day after the date, if the pattern is a date alone.
    fn read_with_clock(&self, text: &str) -> Option<Moment> {
        let Form::Pattern {
            pattern,
            is_date: true,
            ..
        } = &self.form
        else {
            return None;
        };
        let (parts, length) = BrokenDownTime::parse_prefix(pattern, text).ok()?;
        read_after(parts.to_date().ok()?, text.get(length..)?).ok()
    }

    /// The fields that `jiff` parses, plus the zone from `%Z` or from a literal such as `UTC`.
    fn parts(&self, text: &str) -> Result<(BrokenDownTime, Option<Zone>), String> {
        let Form::Pattern {
            pattern,
            zone,
            is_utc,
            ..
        } = &self.form
        else {
            return Err("it is no pattern".to_owned());
        };
        let parse = |pattern: &str| strtime::parse(pattern, text).map_err(|error| cause(&error));
        let Some(place) = zone else {
            return Ok((parse(pattern)?, is_utc.then_some(Zone::Utc)));
        };
        let before = &pattern[..place.start];
        let after = &pattern[place.end..];
        let (_, start) =
            BrokenDownTime::parse_prefix(before, text).map_err(|error| cause(&error))?;
        let word = zone_word(text.get(start..).unwrap_or_default(), after);
        let parts = parse(&format!("{before}{}{after}", word.replace('%', "%%")))?;
        match Zone::read(word) {
            None if parts.offset().is_none() => Err("%Z is no zone or abbreviation".to_owned()),
            zone => Ok((parts, zone)),
        }
    }
}

/// The byte ranges and the letters of the directives, such as `%-d`.
fn directives(format: &str) -> impl Iterator<Item = (Range<usize>, char)> {
    let mut letters = format.char_indices();
    std::iter::from_fn(move || {
        let (start, _) = letters.find(|(_, letter)| *letter == '%')?;
        let (last, letter) =
            letters.find(|(_, letter)| letter.is_ascii_alphabetic() || *letter == '%')?;
        Some((start..last + 1, letter))
    })
}

/// Swaps day and month in a format, if both are numeric. `None` for year-month-day: nobody writes
/// year-day-month, so `2025-13-01` is a typo.
fn swapped(format: &str) -> Option<String> {
    let letters = directives(format).map(|(_, letter)| letter);
    let order =
        Vec::from_iter(letters.filter(|letter| YEARS.contains(letter) || "mde".contains(*letter)));
    if matches!(order[..], ['F', ..] | ['Y' | 'y', 'm', ..]) {
        return None;
    }
    let mut text = String::new();
    let mut done = 0;
    let mut found = (false, false);
    for (place, letter) in directives(format) {
        let flagged = &format[place.start..place.end - 1];
        let (other, is_day, is_month) = match letter {
            'd' | 'e' => (format!("{flagged}m"), true, false),
            'm' => (format!("{flagged}d"), false, true),
            'D' => ("%d/%m/%y".to_owned(), true, true),
            _ => continue,
        };
        text.extend([&format[done..place.start], &other]);
        (done, found) = (place.end, (found.0 || is_day, found.1 || is_month));
    }
    (found == (true, true)).then(|| text + &format[done..])
}

/// The prefix of `text` that `%Z` matches, if the format continues with `after`.
fn zone_word<'t>(text: &'t str, after: &str) -> &'t str {
    let is_end: fn(char) -> bool = match after.as_bytes() {
        // JavaScript writes the zone's full name in parentheses.
        [b')', ..] => |letter| letter == ')',
        [b'%', b'z' | b':', ..] => |letter| !letter.is_ascii_alphabetic(),
        _ => |letter| !letter.is_ascii_alphanumeric() && !"/_+-:".contains(letter),
    };
    text.split(is_end).next().unwrap_or_default()
}

/// Whether a format has `Z`, `UTC` or `GMT` as a literal word. `GMT+2` is another zone.
fn names_utc(format: &str) -> bool {
    let mut literal = String::new();
    let mut letters = format.chars();
    while let Some(letter) = letters.next() {
        if letter == '%' {
            // Skips the flags and the letter of the directive.
            letters.find(|next| next.is_ascii_alphabetic() || *next == '%');
        }
        literal.push(letter.to_ascii_uppercase());
    }
    let names = ["Z", "UTC", "GMT"].into_iter();
    names
        .flat_map(|name| literal.match_indices(name))
        .any(|(at, name)| {
            let before = &literal[..at];
            let after = &literal[at + name.len()..];
            let offset = after.trim_start().strip_prefix(['+', '-']).unwrap_or("");
            let is_shifted = offset
                .trim_start_matches(['0', ':'])
                .starts_with(char::is_numeric);
            !before.ends_with(char::is_alphabetic)
                && !after.starts_with(char::is_alphabetic)
                && !is_shifted
        })
}

fn moment(parts: &BrokenDownTime, zone: Option<Zone>) -> Result<Moment, jiff::Error> {
    let instant = match (parts.iana_time_zone(), parts.offset(), parts.timestamp()) {
        (None, None, None) => return Moment::new(civil(parts)?, zone),
        (None, ..) => parts.to_timestamp()?,
        (Some(_), ..) => parts.to_zoned_datetime()?.timestamp(),
    };
    Ok(Moment::at(instant))
}

/// The local time in `parts`. A month alone means its first day.
fn civil(parts: &BrokenDownTime) -> Result<DateTime, jiff::Error> {
    match (parts.year(), parts.month(), parts.day(), parts.hour()) {
        (Some(year), Some(month), None, None) => Date::new(year, month, 1).map(DateTime::from),
        _ => parts.to_datetime(),
    }
}

/// The message of an error, truncated and sanitized because it may quote the file.
fn cause(error: &jiff::Error) -> String {
    const CHARS_MAX: usize = 200;
    let text = error.to_string();
    let text = text.trim_start_matches("strptime parsing failed: ");
    let letters = text.chars().take(CHARS_MAX);
    letters
        .map(|letter| {
            if matches!(letter, ' '..='~') {
                letter
            } else {
                '?'
            }
        })
        .collect()
}

/// Whether `text` begins with a date in the format `date`, whatever follows.
pub(super) fn begins_with(date: &str, text: &str) -> bool {
    let parts = BrokenDownTime::parse_prefix(date, text).ok();
    let date = parts.and_then(|(parts, _)| parts.to_date().ok());
    date.is_some_and(|date| LIKELY_YEARS.contains(&date.year()))
}
