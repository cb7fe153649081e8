//! A reading as an application adds it, and the rules that a client checks at once.
//!
//! Invariant: an amount is sent as the text that it was given, and a checked reading has a time and
//! a bounded size. The clients for Python and TypeScript have the same rules.

use std::collections::BTreeMap;
use std::time::SystemTime;

use headcount_model::{
    DIMENSIONS_MAX, Decimal, DecimalError, REVISION_MAX, VALUES_MAX, check_dimension,
    check_meter_name,
};
use serde::{Serialize, Serializer};

/// This bounds memory. Every float is shorter.
const VALUE_CHARS_MAX: usize = 1_024;
/// The service would take a smaller number of milliseconds for seconds.
const UNIX_MS_MIN: u128 = 100_000_000_000;

/// Amounts that count once per id. Serializes to the API's request format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Reading {
    /// The tenant.
    pub tenant: String,
    /// The deduplication id. Readings and items have separate id namespaces.
    pub id: String,
    /// When it happened. If absent, revision 0 gets the time at which it is added.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "unix_ms")]
    pub time: Option<SystemTime>,
    /// The amounts by meter, each a decimal as JSON writes them.
    pub values: BTreeMap<String, String>,
    /// The dimensions by name. An empty one is absent.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub dimensions: BTreeMap<String, String>,
    /// Of the readings with one id, the greatest revision counts. Above 0 it needs a time.
    pub revision: u64,
}

impl Reading {
    /// Creates a reading of revision 0, which needs at least one [`value`](Self::value).
    pub fn new(tenant: impl Into<String>, id: impl Into<String>) -> Self {
        Self {
            tenant: tenant.into(),
            id: id.into(),
            time: None,
            values: BTreeMap::new(),
            dimensions: BTreeMap::new(),
            revision: 0,
        }
    }

    /// Sets the amount of a meter: an integer, a string like `"0.0125"`, or any type that displays
    /// as a decimal. A float becomes the shortest decimal that round-trips.
    #[must_use]
    pub fn value(mut self, meter: impl Into<String>, amount: impl ToString) -> Self {
        self.values.insert(meter.into(), amount.to_string());
        self
    }

    /// Sets a dimension.
    #[must_use]
    pub fn dimension(mut self, name: impl Into<String>, text: impl ToString) -> Self {
        self.dimensions.insert(name.into(), text.to_string());
        self
    }

    /// Sets the time, which is cut to milliseconds.
    #[must_use]
    pub fn at(mut self, time: impl Into<SystemTime>) -> Self {
        self.time = Some(time.into());
        self
    }

    /// Sets the revision, which is below 2^63.
    #[must_use]
    pub fn revision(mut self, revision: u64) -> Self {
        self.revision = revision;
        self
    }

    /// Validates the reading, and defaults the time of revision 0 to `now`.
    pub(super) fn prepare(&mut self, now: SystemTime) -> Result<(), String> {
        self.dimensions.retain(|_, text| !text.is_empty());
        if !(1..=VALUES_MAX).contains(&self.values.len()) {
            return Err(format!("a reading needs 1 to {VALUES_MAX} values"));
        } else if self.dimensions.len() > DIMENSIONS_MAX {
            return Err(format!("a reading has at most {DIMENSIONS_MAX} dimensions"));
        } else if self.revision > REVISION_MAX {
            return Err("a revision must be below 2^63".to_owned());
        } else if self.revision > 0 && self.time.is_none() {
            let why = "a revision above 0 needs a time, or it would move the amount to today";
            return Err(why.to_owned());
        }
        for (meter, amount) in &self.values {
            check_name(meter)?;
            check_value(amount).map_err(|why| format!("the value of {meter:?} {why}"))?;
        }
        for (name, text) in &self.dimensions {
            check_name(name)?;
            check_dimension(text).map_err(|why| format!("the dimension {name:?} {why}"))?;
        }
        self.time.get_or_insert(now);
        Ok(())
    }
}

/// Checks the name of a meter or a dimension.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    check_meter_name(name)
        .map_err(|why| format!("{name:?} can't name a meter or a dimension, which {why}"))
}

pub(super) fn check_value(text: &str) -> Result<Decimal, DecimalError> {
    if text.len() <= VALUE_CHARS_MAX {
        Decimal::value(text)
    } else {
        Err(DecimalError::Form)
    }
}

/// A time that is too early becomes 0, which the service refuses like any other before 1980.
fn unix_ms<S: Serializer>(time: &Option<SystemTime>, serializer: S) -> Result<S::Ok, S::Error> {
    let since = time.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
    let ms = since
        .map(|since| since.as_millis())
        .filter(|ms| *ms >= UNIX_MS_MIN);
    serializer.serialize_u128(ms.unwrap_or(0))
}
