//! Recognises ignored fields that their sender probably means as the time or as an amount.
//!
//! Invariant: it only leads to warnings. What counts, and when, never depends on it.

use std::borrow::Cow;
use std::ops::Range;

use crate::json::{Field, field_of_json};
use headcount_calendar::{TimeError, looks_like_ticks, parse_time, parse_unix};

/// How names of times end, as in `@timestamp`, `event_time` and `createdAt`.
const TIME_WORDS: [&str; 12] = [
    "timestamp",
    "stamp",
    "time",
    "ts",
    "date",
    "datetime",
    "at",
    "created",
    "epoch",
    "unixtime",
    "eventtime",
    "t",
];

/// What may follow the name of a time, as in `timestamp_ms`.
const UNIT_WORDS: [&str; 9] = [
    "s", "ms", "us", "ns", "millis", "micros", "nano", "unix", "utc",
];

/// How names of amounts end, as in `quantity` and `input_tokens`.
const AMOUNT_WORDS: [&str; 14] = [
    "quantity", "qty", "amount", "value", "count", "units", "usage", "used", "total", "cost",
    "credits", "tokens", "bytes", "seconds",
];

/// The numbers that pass for a time, in Unix seconds: from 2001 to 2100. Less are durations.
const LIKELY_SECONDS: Range<i64> = 1_000_000_000..4_102_444_800;

/// The digits of the shortest text that passes for a time, such as `May 1 9:30`.
const TIME_DIGITS_MIN: usize = 4;

/// The suspicious fields among those that an item's shape ignores. Boxed, because items are moved
/// several times, and most have none.
#[derive(Default)]
pub(crate) struct Ignored<'a>(Option<Box<Suspects<'a>>>);

/// The first field of each kind.
#[derive(Default)]
pub(crate) struct Suspects<'a> {
    pub(crate) time: Option<Cow<'a, str>>,
    pub(crate) amount: Option<Cow<'a, str>>,
}

impl<'a> Ignored<'a> {
    /// Looks at a field whose value is this valid JSON.
    // Out of line, so that the code for items without other fields stays small.
    #[inline(never)]
    pub(crate) fn note(&mut self, name: Cow<'a, str>, json: &str) {
        let text = match field_of_json(json) {
            Field::Text(text) => text,
            Field::Inexact => json.into(),
            _ => return,
        };
        if is_time(&name, &text) {
            self.0.get_or_insert_default().time.get_or_insert(name);
        } else if is_amount(&name, &text) {
            self.0.get_or_insert_default().amount.get_or_insert(name);
        }
    }

    #[inline]
    pub(crate) fn suspects(&self) -> Option<&Suspects<'a>> {
        self.0.as_deref()
    }
}

/// A date in RFC 3339 is a time under any name. Other texts and numbers need the name of one.
fn is_time(name: &str, text: &str) -> bool {
    if matches!(parse_time(text), Ok(_) | Err(TimeError::NoOffset)) {
        return true;
    }
    let (mut before, mut word) = last_word(name);
    while is_among(word, &UNIT_WORDS) {
        (before, word) = last_word(before);
    }
    is_among(word, &TIME_WORDS)
        && match parse_unix(text) {
            Ok(seconds) => {
                LIKELY_SECONDS.contains(&seconds) || looks_like_ticks(text, LIKELY_SECONDS.end)
            }
            Err(_) => is_written_time(text),
        }
}

fn is_written_time(text: &str) -> bool {
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    digits >= TIME_DIGITS_MIN && text.matches([':', '/', '-', '.', ' ']).count() >= 2
}

/// An amount of 1 is what an id counts anyway.
fn is_amount(name: &str, text: &str) -> bool {
    is_among(last_word(name).1, &AMOUNT_WORDS)
        && (text.parse())
            .is_ok_and(|number: f64| number.is_finite() && number.total_cmp(&1.0).is_ne())
}

fn is_among(word: &str, words: &[&str]) -> bool {
    words.iter().any(|it| it.eq_ignore_ascii_case(word))
}

/// Splits the last word off a name in snake case, camel case or the like.
fn last_word(name: &str) -> (&str, &str) {
    let name = name.trim_end_matches(|it: char| !it.is_alphanumeric());
    let begins_word = |pair: &[u8]| {
        let is_hump = pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
        is_hump || pair[0].is_ascii_punctuation() || pair[0] == b' '
    };
    let before = name.as_bytes().windows(2).rposition(begins_word);
    name.split_at(before.map_or(0, |at| at + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(name: &str, json: &str) -> &'static str {
        let mut ignored = Ignored::default();
        ignored.note(name.into(), json);
        match ignored.suspects() {
            Some(Suspects { time: Some(_), .. }) => "time",
            Some(_) => "amount",
            None => "other",
        }
    }

    #[test]
    fn times_are_recognised_by_their_value_or_their_name() {
        for (name, json) in [
            ("timestamp", "1746100800"),
            ("@timestamp", "1746100800.25"),
            ("TimeStamp", r#""1746100800000""#),
            ("createdAt", "1746100800000"),
            ("event_ts_ms", "1746100800000"),
            ("timeUnixNano", r#""1746100800000000000""#),
            ("Time", "638816976000000000"),
            ("ISODATE", r#""2025-05-01T12:00:00+02:00""#),
            ("day", r#""2025-05-01""#),
            ("DATE", r#""May  1 12:00:00""#),
            ("date", r#""05/01/2025""#),
        ] {
            assert_eq!(kind(name, json), "time", "{name}");
        }
    }

    #[test]
    fn amounts_are_recognised_by_their_name() {
        for (name, json) in [
            ("quantity", "5"),
            ("Qty", r#""2.5""#),
            ("input_tokens", "0"),
            ("totalAmount", "-3e2"),
            ("usage.bytes", "1746100800"),
        ] {
            assert_eq!(kind(name, json), "amount", "{name}");
        }
    }

    #[test]
    fn other_fields_are_left_alone() {
        for (name, json) in [
            ("quantity", "1.0"),
            ("quantity", "null"),
            ("count", r#""many""#),
            ("value", r#""NaN""#),
            ("account", "7"),
            ("update", "1746100800"),
            ("user_id", "1746100800"),
            ("response_time", "35.25"),
            ("response_time", r#""1234.5ms""#),
            ("timestamp", "null"),
            ("timezone", r#""Europe/Berlin""#),
            ("é_é", "5"),
            ("", "5"),
        ] {
            assert_eq!(kind(name, json), "other", "{name}");
        }
    }
}
