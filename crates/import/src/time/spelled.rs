//! Common time formats other than RFC 3339: mail and HTTP, web servers' logs, `date`, the
//! `toString` of Go, Java and JavaScript, the basic form of ISO 8601, and .NET's JSON.
//!
//! Invariant: only unambiguous times are parsed. The year has four digits, and the month is a word
//! or in the place that ISO 8601 gives it. A month alone means its first day.

use std::borrow::Cow;

use jiff::civil::{Date, Time};

use super::zone::Zone;
use super::{Moment, TimeFault};
use crate::narrow::narrow;

const MONTHS: &str =
    "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// Normalizes Unicode spaces (ICU puts one before `PM`), minus signs and full-width digits to
/// ASCII, and removes directional marks.
pub(super) fn plain(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }
    let letters = text.chars().filter_map(|letter| match letter {
        '\u{200e}' | '\u{200f}' => None,
        '\u{2212}' => Some('-'),
        _ if letter.is_whitespace() && !letter.is_ascii() => Some(' '),
        _ => Some(narrow(letter)),
    });
    letters.collect::<String>().into()
}

pub(super) fn read(text: &str) -> Result<Moment, TimeFault> {
    let text = plain(text);
    let between = |start, end| text.strip_circumfix(start, end);
    if let Some(inner) = between("/Date(", ")/").or(between("\\/Date(", ")\\/")) {
        // The milliseconds are in UTC, whatever offset follows.
        let digits = inner.split(['+', '-']).next().unwrap_or_default();
        let milliseconds: i64 = digits.parse().or(Err(TimeFault::Form))?;
        return Ok(Moment::at_ms(milliseconds));
    }
    let inner = between("[", "]").or(between("ISODate(\"", "\")"));
    let text = inner.unwrap_or(&text);
    // Go appends its monotonic clock.
    let text = text.split_once(" m=").map_or(text, |(time, _)| time);
    let extended = extended(text);
    let written = Written::read(extended.as_deref().unwrap_or(text));
    written.ok_or(TimeFault::Form)?.moment()
}

/// Reads the time of day in `rest`, which follows `date` in a cell.
pub(super) fn read_after(date: Date, rest: &str) -> Result<Moment, TimeFault> {
    let clock = rest.trim_start_matches([' ', ',', 'T', ':', '_', '@']);
    if clock.len() == rest.len() || clock_at(clock) != Some(0) {
        return Err(TimeFault::Form);
    }
    read(&format!("{date} {clock}"))
}

/// Adds colons to `20250501T1200Z` or LDAP's `20250501120000Z`. Digits alone are a Unix time.
fn extended(text: &str) -> Option<String> {
    let (date, rest) = digits(text);
    let (date, (time, rest)) = match date.len() {
        8 => (date, digits(rest.strip_prefix('T')?)),
        14 if rest.contains(['Z', '+', '-']) => (&date[..8], (&date[8..], rest)),
        _ => return None,
    };
    match time.len() {
        4 => Some(format!("{date} {}:{}{rest}", &time[..2], &time[2..])),
        6 => Some(format!(
            "{date} {}:{}:{}{rest}",
            &time[..2],
            &time[2..4],
            &time[4..]
        )),
        _ => None,
    }
}

/// The digits with which a text begins, and the rest.
pub(super) fn digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// The parts of a time, before they are checked against the calendar.
#[derive(Default)]
struct Written {
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    weekday: Option<i8>,
    /// Hour, minute and second.
    clock: [i8; 3],
    millisecond: i32,
    is_afternoon: Option<bool>,
    zone: Option<Zone>,
}

impl Written {
    fn read(text: &str) -> Option<Self> {
        let mut written = Self::default();
        // JavaScript's `(Central European Time)`, or Java's `[Europe/Berlin]`.
        let noted = text.strip_suffix([')', ']']);
        let (text, note) = match noted.and_then(|text| text.split_once(['(', '['])) {
            Some((text, note)) => (text, Some(note)),
            None => (text, None),
        };
        let (date, clock) = text.split_at(clock_at(text).unwrap_or(text.len()));
        written.date(date, !clock.is_empty())?;
        if !clock.is_empty() {
            let rest = written.clock(clock)?;
            for word in rest.split_ascii_whitespace() {
                written.word_after_clock(word)?;
            }
        }
        if let (Some(note), None | Some(Zone::Abbreviated(_))) = (note, &written.zone) {
            written.zone(note)?;
        }
        Some(written)
    }

    fn date(&mut self, text: &str, has_clock: bool) -> Option<()> {
        let text = text.trim_end();
        let before_t = text.strip_suffix(['T', 't']);
        let before_t = before_t.filter(|date| date.ends_with(|last: char| last.is_ascii_digit()));
        let text = before_t.unwrap_or(text);
        let words = text.split([' ', '-', '/', '.', ',', ':', '@', '_']);
        let mut numbers = Vec::new();
        for word in words.filter(|word| !["", "at"].contains(word)) {
            match (digits(word), named(WEEKDAYS, word)) {
                (("", _), Some(weekday)) => once(&mut self.weekday, weekday)?,
                (("", _), None) => once(&mut self.month, named(MONTHS, word)?)?,
                ((number, "" | "st" | "nd" | "rd" | "th"), _) => numbers.push(number),
                _ => return None,
            }
        }
        let is_year = |number: &str| number.len() == 4;
        let is_month_alone = !has_clock && self.weekday.is_none();
        let (year, month, day) = match (self.month, &numbers[..]) {
            (None, &[year, month, day]) if is_year(year) => (Some(year), Some(month), day),
            (None, &[year, month] | &[month, year])
                if is_month_alone && is_year(year) && text.contains(['-', '/', '.']) =>
            {
                (Some(year), Some(month), "1")
            }
            (Some(_), &[year]) if is_month_alone && is_year(year) => (Some(year), None, "1"),
            (None, &[all]) if all.len() == 8 && ["19", "20"].contains(&&all[..2]) => {
                (Some(&all[..4]), Some(&all[4..6]), &all[6..])
            }
            (Some(_), &[day]) => (None, None, day),
            (Some(_), &[day, year]) if day.len() <= 2 => (Some(year), None, day),
            (Some(_), &[year, day]) => (Some(year), None, day),
            _ => return None,
        };
        if let Some(year) = year {
            self.year(year)?;
        }
        self.month = Some(self.month.or_else(|| small(month?))?);
        once(&mut self.day, small(day)?)
    }

    fn year(&mut self, digits: &str) -> Option<()> {
        let year = digits.parse().ok().filter(|_| digits.len() == 4)?;
        once(&mut self.year, year)
    }

    /// Reads `9:05`, `09:05:00` or `09:05:00.123`. Returns the rest.
    fn clock<'t>(&mut self, text: &'t str) -> Option<&'t str> {
        let (hour, rest) = digits(text);
        let (minute, mut rest) = digits(rest.strip_prefix(':')?);
        let mut second = "00";
        if let Some(more) = rest.strip_prefix(':') {
            (second, rest) = digits(more);
            let fraction;
            (fraction, rest) = rest.strip_prefix(['.', ',']).map_or(("", rest), digits);
            let first = fraction.bytes().chain([b'0'; 3]).take(3);
            self.millisecond = first.fold(0, |sum, digit| sum * 10 + i32::from(digit - b'0'));
        }
        self.clock = [small(hour)?, small(minute)?, small(second)?];
        (minute.len() == 2 && second.len() == 2).then_some(rest)
    }

    fn word_after_clock(&mut self, word: &str) -> Option<()> {
        let is = |names: [&str; 2]| names.iter().any(|name| name.eq_ignore_ascii_case(word));
        match digits(word) {
            (year, "") => self.year(year),
            _ if is(["am", "a.m."]) => once(&mut self.is_afternoon, false),
            _ if is(["pm", "p.m."]) => once(&mut self.is_afternoon, true),
            _ => self.zone(word),
        }
    }

    fn zone(&mut self, word: &str) -> Option<()> {
        let zone = Zone::read(word)?;
        self.zone = Some(match self.zone.take() {
            Some(other) => zone.beside(other)?,
            None => zone,
        });
        Some(())
    }

    fn moment(self) -> Result<Moment, TimeFault> {
        let (Some(year), Some(month), Some(day)) = (self.year, self.month, self.day) else {
            return Err(TimeFault::Form);
        };
        let [hour, minute, second] = self.clock;
        let hour = match self.is_afternoon {
            None => hour,
            Some(is_afternoon) if (1..=12).contains(&hour) => {
                hour % 12 + 12 * i8::from(is_afternoon)
            }
            Some(_) => return Err(TimeFault::Impossible),
        };
        // A leap second belongs to the minute that it lengthens.
        let second = if second == 60 { 59 } else { second };
        // ISO 8601 and meters write the end of a day as 24:00.
        let is_day_end = self.clock == [24, 0, 0] && self.millisecond == 0;
        let hour = if is_day_end { 0 } else { hour };
        let time = Time::new(hour, minute, second, self.millisecond * 1_000_000).ok();
        let is_on_weekday = |date: &Date| {
            let weekday = date.weekday().to_monday_one_offset();
            self.weekday.is_none_or(|written| written == weekday)
        };
        let date = Date::new(year, month, day).ok().filter(is_on_weekday);
        let date = date.and_then(|date| {
            if is_day_end {
                date.tomorrow().ok()
            } else {
                Some(date)
            }
        });
        let civil = date.zip(time).map(|(date, time)| date.to_datetime(time));
        let moment = civil.and_then(|civil| Moment::new(civil, self.zone).ok());
        moment.ok_or(TimeFault::Impossible)
    }
}

/// Where the hour begins: at one or two digits before a colon. Apache has a colon after the year.
pub(super) fn clock_at(text: &str) -> Option<usize> {
    text.match_indices(':').find_map(|(colon, _)| {
        let before = text[..colon].bytes().rev();
        let length = before.take_while(u8::is_ascii_digit).count();
        matches!(length, 1 | 2).then_some(colon - length)
    })
}

/// The 1-based position in `names` of the name that `word` equals or abbreviates.
fn named(names: &str, word: &str) -> Option<i8> {
    let begins = |name: &str| {
        name.get(..word.len())
            .is_some_and(|prefix| prefix.eq_ignore_ascii_case(word))
    };
    let mut numbered = names.split(' ').zip(1..);
    numbered.find_map(|(name, number)| (word.len() >= 3 && begins(name)).then_some(number))
}

fn small(digits: &str) -> Option<i8> {
    digits.parse().ok().filter(|_| digits.len() <= 2)
}

/// Sets a part; `None` if the text has it twice.
fn once<T>(part: &mut Option<T>, value: T) -> Option<()> {
    part.replace(value).is_none().then_some(())
}
