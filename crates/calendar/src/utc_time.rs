//! The time of a reading, as lists and closings write it.
//!
//! Invariant: [`parse_instant_ms`](crate::parse_instant_ms) reads the text as the same millisecond.

use std::fmt;

use jiff::Timestamp;
use serde::{Serialize, Serializer};

/// Unix milliseconds, displayed as an RFC 3339 timestamp in UTC. A whole second has no fraction.
#[derive(Debug, Clone, Copy)]
pub struct UtcTime(pub u64);

impl fmt::Display for UtcTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = Timestamp::from_millisecond(self.0.cast_signed()).unwrap_or_default();
        let digits = if self.0.is_multiple_of(1_000) { 0 } else { 3 };
        write!(formatter, "{time:.digits$}")
    }
}

impl Serialize for UtcTime {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fraction_has_three_digits_and_a_whole_second_has_none() {
        for (ms, text) in [
            (1_746_091_800_000, "2025-05-01T09:30:00Z"),
            (1_746_091_800_500, "2025-05-01T09:30:00.500Z"),
            (1_746_091_800_007, "2025-05-01T09:30:00.007Z"),
        ] {
            assert_eq!(UtcTime(ms).to_string(), text);
        }
    }
}
