//! Warns of a time column that a load without `--time-column` ignores.
//!
//! Invariant: a number is taken for a time only if its column's name suggests a time: most numbers
//! are ids or amounts.

use headcount_calendar::event_quarter;
use jiff::Timestamp;

use crate::rows::RowValidator;
use crate::time::{fitting, is_serial, without_format};
use crate::value::Value;
use crate::{FileReadError, Warning};

/// Maximum size in bytes of a text that could be a time.
const TIME_BYTES_MAX: usize = 100;
/// The words with which the names of time columns end.
const LAST_WORDS: &str = "time timestamp datetime date day ts dt at epoch created";
/// Substrings of column names whose times are not event times.
const NO_EVENTS: [&str; 3] = ["birth", "dob", "expir"];

impl RowValidator<'_> {
    /// Warns of a time column among `others`, the unused cells of a row with their names.
    pub(crate) fn search_times<'v>(
        &mut self,
        line: u64,
        others: impl Iterator<Item = (String, Value<'v>)>,
    ) -> Result<(), FileReadError> {
        self.searches_left = self.searches_left.saturating_sub(1);
        let now = Timestamp::now().as_second();
        let path = self.path;
        let mut others = others.filter(|(name, value)| is_time(name, value, now));
        let in_path = || {
            path.names()
                .find(|name| is_time(name, &path.value(name), now))
        };
        let found = others.next().map(|(name, _)| name);
        let Some(name) = found.or_else(|| in_path().map(str::to_owned)) else {
            return Ok(());
        };
        self.found_times(line, &name)
    }

    /// Notes that the column `name` has times, and warns of it.
    pub(crate) fn found_times(&mut self, line: u64, name: &str) -> Result<(), FileReadError> {
        (self.searches_left, self.unused_times) = (0, Some(name.to_owned()));
        self.warn(line, Warning::UnusedTimes, name.as_bytes())
    }
}

/// Whether a name is like `time`, `created_at`, `eventTime` or `timestamp_ms`.
pub(crate) fn is_named_like_times(name: &str) -> bool {
    let mut words = String::new();
    for (letter, before) in name.chars().zip(" ".chars().chain(name.chars())) {
        words.extend((letter.is_uppercase() && before.is_lowercase()).then_some(' '));
        words.extend(letter.to_lowercase());
    }
    let mut words = words.rsplit(|character: char| !character.is_alphanumeric());
    let last = words.find(|word| !["", "ms", "us", "ns", "utc"].contains(word));
    LAST_WORDS.split(' ').any(|word| Some(word) == last)
}

/// Whether a column with this name could hold event times.
pub(crate) fn may_be_of_events(name: &str) -> bool {
    let name = name.to_lowercase();
    !NO_EVENTS.iter().any(|word| name.contains(word))
}

/// Whether a value could be the event time of its row. `now` is in Unix seconds.
fn is_time(name: &str, value: &Value<'_>, now: i64) -> bool {
    let text = match value {
        _ if !may_be_of_events(name) => return false,
        Value::Time(moment) => return event_quarter(moment.roughly(), now).is_ok(),
        Value::Text(text) if text.len() <= TIME_BYTES_MAX => String::from_utf8_lossy(text),
        _ => return false,
    };
    let text = text.trim();
    let is_named = is_named_like_times(name);
    let is_number = text.replace(',', ".").parse::<f64>().is_ok();
    if is_number && !is_named || text.bytes().filter(u8::is_ascii_digit).count() < 4 {
        return false;
    }
    // With a two-digit year, a version such as 1.10.12 would parse as a date.
    let is_clear = |format: &str| is_named || text.contains(':') || format.contains("%Y");
    without_format(text).is_ok_and(|moment| event_quarter(moment.roughly(), now).is_ok())
        || is_serial(text, now)
        || fitting(text)
            .iter()
            .any(|candidate| is_clear(candidate.as_str()))
}
