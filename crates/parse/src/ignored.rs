//! Recognises ignored fields that are probably meant as a time, an amount or part of a reading.
//!
//! Invariant: these heuristics only cause warnings and errors. No item is ever counted, or dated,
//! by a field that they find.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::ops::Range;

use crate::json::{Field, each_member, field_of_json};
use crate::zoned::without_zone;
use headcount_calendar::{TimeError, looks_like_ticks, parse_time, parse_unix};

/// The usual names of the time of a record.
const TIME_NAMES: [&str; 3] = ["time", "timestamp", "ts"];

/// Other words in names of times, as in `createdAt` and `event_date`.
const TIME_WORDS: [&str; 19] = [
    "dt",
    "asctime",
    "start",
    "starttime",
    "endtime",
    "createdat",
    "occurred",
    "stamp",
    "when",
    "isodate",
    "date",
    "datetime",
    "at",
    "created",
    "epoch",
    "unixtime",
    "eventtime",
    "msec",
    "t",
];

/// Words that, beside a time word, still name the time of the record itself, as in `occurred_at`
/// and `timeUnixNano`. Any other word may name the time of something else, as in `signup_date`.
const OWN_TIME_WORDS: &str = "event log record request usage period end creation happened logged \
    generated recorded received sent emitted observed collected measured reported inserted updated \
    processed published started ended finished completed used on unix iso utc local s sec seconds \
    ms millis us micros ns nano nanos";

/// Names of objects whose fields belong to the record itself.
const ENVELOPES: [&str; 4] = ["event", "data", "meta", "metadata"];

/// Substrings of field names whose times are not event times.
const OTHER_TIMES: [&str; 3] = ["birth", "dob", "expir"];

/// The last words of the names of amount fields, as in `quantity` and `input_tokens`.
const AMOUNT_WORDS: [&str; 12] = [
    "quantity", "qty", "amount", "value", "count", "units", "usage", "used", "total", "cost",
    "credits", "tokens",
];

/// More such words, for amounts that nearly every log line has, whatever is counted.
const MEASURE_WORDS: [&str; 2] = ["bytes", "seconds"];

/// Plausible times in Unix seconds: from 2001 to 2100. Smaller numbers are taken for durations.
const LIKELY_SECONDS: Range<i64> = 1_000_000_000..4_102_444_800;

/// Minimum number of digits in a plausible textual time, such as `May 1 9:30`.
const TIME_DIGITS_MIN: usize = 4;

/// An item's ignored fields that look like a time, an amount or part of a reading. Boxed, because
/// items are moved several times, and most have no such field.
#[derive(Default)]
pub(crate) struct Ignored<'a>(Option<Box<Suspects<'a>>>);

/// The most suspicious field of each kind.
#[derive(Default)]
pub(crate) struct Suspects<'a> {
    pub(crate) time: Option<Suspect<'a>>,
    pub(crate) amount: Option<Suspect<'a>>,
    pub(crate) reading: Option<Suspect<'a>>,
    /// Whether `values` is an object with an amount, as in a reading.
    pub(crate) has_values: bool,
}

pub(crate) struct Suspect<'a> {
    pub(crate) name: Cow<'a, str>,
    pub(crate) sign: Sign,
}

/// What makes a field suspicious, the weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Sign {
    /// Only its value. Its name may be anything, even an id.
    Value,
    /// A word of its name.
    Word,
    /// All words of its name, so that it can hardly mean anything else.
    Words,
    /// Its whole name.
    Name,
}

impl<'a> Ignored<'a> {
    /// Inspects a field whose value is the valid JSON `json`, and its direct children.
    // Out of line, so that the code for items without other fields stays small.
    #[inline(never)]
    pub(crate) fn note(&mut self, name: Cow<'a, str>, json: &str) {
        self.note_with(name, json, &MEASURE_WORDS);
    }

    /// Like `note`, for arbitrary JSON such as log lines: bytes and seconds are not suspicious.
    pub(crate) fn note_of_log(&mut self, name: Cow<'a, str>, json: &str) {
        self.note_with(name, json, &[]);
    }

    /// Like `note`, for a reading, whose amounts are in the fields that the URL names.
    pub(crate) fn note_time(&mut self, name: Cow<'a, str>, json: &str) {
        self.inspect(name, json, |_, _| false);
    }

    fn note_with(&mut self, name: Cow<'a, str>, json: &str, measures: &[&str]) {
        if is_reading_field(&name, json) {
            let suspects = self.0.get_or_insert_default();
            // Prefer `values`, whose loss matters most.
            let is_values = name.eq_ignore_ascii_case("values");
            if suspects.reading.is_none() || is_values {
                suspects.has_values |= is_values && has_number(json);
                let name = name.clone();
                let sign = Sign::Name;
                suspects.reading = Some(Suspect { name, sign });
            }
        }
        self.inspect(name, json, |name, text| is_amount(name, text, measures));
    }

    fn inspect(&mut self, name: Cow<'a, str>, json: &str, is_amount: impl Fn(&str, &str) -> bool) {
        let kind = |name: &str, json: &str, sign_of: &dyn Fn(&str) -> Sign| {
            let text = scalar(json)?;
            let sign = sign_of(name);
            if is_time(name, sign, &text) {
                return Some((true, sign));
            }
            is_amount(name, &text).then_some((false, Sign::Word))
        };
        if json.starts_with('{') {
            // Computed once, because a long name may have many children.
            let outer_sign = LazyCell::new(|| time_sign(&name));
            let nested_sign = |inner: &str| match (*outer_sign, time_sign(inner)) {
                // Such as `timestamp.seconds` and `meta.ts`, but not `user.created_at`.
                (Sign::Words | Sign::Name, _) | (_, Sign::Name) => Sign::Words,
                (_, inner) if is_among(&name, &ENVELOPES) => inner,
                (_, inner) => inner.min(Sign::Word),
            };
            each_member(json, |inner, json| {
                let kind = kind(&inner, json, &nested_sign);
                self.keep(kind, || format!("{name}.{inner}").into());
            });
        }
        self.keep(kind(&name, json, &time_sign), || name);
    }

    /// `kind` is `true` for a time or `false` for an amount, with the evidence.
    fn keep(&mut self, kind: Option<(bool, Sign)>, name: impl FnOnce() -> Cow<'a, str>) {
        let Some((is_time, sign)) = kind else { return };
        let Suspects { time, amount, .. } = &mut **self.0.get_or_insert_default();
        let kept = if is_time { time } else { amount };
        if kept.as_ref().is_none_or(|suspect| suspect.sign < sign) {
            *kept = Some(Suspect { name: name(), sign });
        }
    }

    #[inline]
    pub(crate) fn suspects(&self) -> Option<&Suspects<'a>> {
        self.0.as_deref()
    }
}

/// Whether a field suggests that its item is a reading. `dimensions` and `revision` must have the
/// type that a reading requires, because other records use these names for sizes and commit hashes.
pub(crate) fn is_reading_field(name: &str, json: &str) -> bool {
    let is = |field| name.eq_ignore_ascii_case(field);
    (is("values") && json != "null")
        || (is("dimensions") && json.starts_with('{'))
        || (is("revision") && json.trim_matches('"').parse::<u64>().is_ok())
}

/// The text of a string or a number.
fn scalar(json: &str) -> Option<Cow<'_, str>> {
    match field_of_json(json) {
        Field::Text(text) => Some(text),
        Field::Inexact => Some(json.into()),
        _ => None,
    }
}

/// Whether `json` is an object with a number, or with a number in quotes.
fn has_number(json: &str) -> bool {
    let mut is_found = false;
    each_member(json, |_, json| {
        is_found |= scalar(json).is_some_and(|text| text.parse().is_ok_and(f64::is_finite));
    });
    is_found
}

fn is_amount(name: &str, text: &str, measures: &[&str]) -> bool {
    let is_named = words(name)
        .next()
        .is_some_and(|word| is_among(word, &AMOUNT_WORDS) || is_among(word, measures));
    // An amount of 1 is what an id counts anyway.
    let differs = |number: f64| number.is_finite() && number.total_cmp(&1.0).is_ne();
    is_named && text.parse().is_ok_and(differs)
}

/// How strongly a name suggests the time of its record.
fn time_sign(name: &str) -> Sign {
    let is_time_word = |word: &str| is_among(word, &TIME_NAMES) || is_among(word, &TIME_WORDS);
    let is_own = |word: &str| (OWN_TIME_WORDS.split(' ')).any(|own| own.eq_ignore_ascii_case(word));
    if is_among(name.trim_start_matches(['@', '_']), &TIME_NAMES) {
        Sign::Name
    } else if !words(name).any(is_time_word) {
        Sign::Value
    } else if words(name).all(|word| is_time_word(word) || is_own(word)) {
        Sign::Words
    } else {
        Sign::Word
    }
}

/// An RFC 3339 date is a time under any field name. Other values need a time-like name.
fn is_time(name: &str, sign: Sign, text: &str) -> bool {
    let is_time = matches!(
        without_zone(text).and_then(parse_time),
        Ok(_) | Err(TimeError::NoOffset)
    ) || (sign > Sign::Value && could_be_time(text));
    let is_other = || {
        OTHER_TIMES
            .iter()
            .any(|other| name.to_ascii_lowercase().contains(other))
    };
    is_time && !is_other()
}

fn could_be_time(text: &str) -> bool {
    if let Ok(seconds) = parse_unix(text) {
        // Such as 20250501, with or without a time of day.
        let is_compact =
            matches!(text.len(), 8 | 12 | 14) && text.starts_with("20") && !text.contains('.');
        return is_compact
            || LIKELY_SECONDS.contains(&seconds)
            || looks_like_ticks(text, LIKELY_SECONDS.end);
    }
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    digits >= TIME_DIGITS_MIN && text.matches([':', '/', '-', '.', ' ']).count() >= 2
}

fn is_among(word: &str, words: &[&str]) -> bool {
    words.iter().any(|known| known.eq_ignore_ascii_case(word))
}

/// The words of a name in snake case, camel case or the like, the last first.
fn words(mut name: &str) -> impl Iterator<Item = &str> {
    let begins_word = |pair: &[u8]| {
        let is_hump = pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase();
        is_hump || pair[0].is_ascii_punctuation() || pair[0] == b' '
    };
    std::iter::from_fn(move || {
        let rest = name.trim_end_matches(|last: char| !last.is_alphanumeric());
        let before = rest.as_bytes().windows(2).rposition(begins_word);
        let word;
        (name, word) = rest.split_at(before.map_or(0, |at| at + 1));
        Some(word).filter(|word| !word.is_empty())
    })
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
            ("time_local", r#""01/May/2025:12:00:00 +0000""#),
            ("msec", r#""1746100800.123""#),
            ("TimeGenerated", "1746100800"),
            ("date", "20250501"),
            ("timestamp", r#"{"$date":1746100800000}"#),
            ("meta", r#"{"a":[],"timestamp":1746100800}"#),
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
            ("data", r#"{"quantity":5}"#),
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
            ("birthday", r#""1990-04-01""#),
            ("expiresAt", "1746100800"),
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
