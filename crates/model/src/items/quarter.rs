//! A quarter-hour of UTC: the resolution at which the time of an event is kept.
//!
//! Invariant: with few exceptions, every time zone's offset since 1980 is a whole number of
//! quarter-hours, so local days and months consist of whole quarter-hours.

use serde::{Deserialize, Serialize};

/// Length of a [`Quarter`], in seconds.
pub const QUARTER_SECONDS: i64 = 15 * 60;

/// A quarter-hour, by its number since the Unix epoch. The last one is in the year 2448.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32")]
pub struct Quarter(u32);

impl Quarter {
    /// Number of bits of a quarter-hour's number.
    pub(crate) const BITS: u32 = 24;
    /// The quarter-hour that begins at the Unix epoch.
    pub const FIRST: Self = Self(0);
    /// The last quarter-hour.
    pub const LAST: Self = Self((1 << Self::BITS) - 1);

    /// The quarter-hour with this number; `None` after the last.
    #[inline]
    pub fn new(number: u32) -> Option<Self> {
        (number <= Self::LAST.0).then_some(Self(number))
    }

    /// The quarter-hour that contains this Unix time, or the nearest one that exists.
    #[inline]
    pub fn nearest(seconds: i64) -> Self {
        let number = seconds.div_euclid(QUARTER_SECONDS);
        Self(number.clamp(0, i64::from(Self::LAST.0)) as u32)
    }

    /// Like [`Self::nearest`], for a Unix time in milliseconds.
    #[inline]
    pub fn of_ms(time_ms: u64) -> Self {
        Self::nearest((time_ms / 1_000).cast_signed())
    }

    /// The start of the quarter-hour, in Unix milliseconds.
    #[inline]
    pub fn start_ms(self) -> u64 {
        self.start_seconds().cast_unsigned() * 1_000
    }

    /// The number of quarter-hours since the Unix epoch.
    #[inline]
    pub fn number(self) -> u32 {
        self.0
    }

    /// The start of the quarter-hour, in Unix seconds.
    pub fn start_seconds(self) -> i64 {
        i64::from(self.0) * QUARTER_SECONDS
    }
}

impl TryFrom<u32> for Quarter {
    type Error = &'static str;

    fn try_from(number: u32) -> Result<Self, Self::Error> {
        Self::new(number).ok_or("a quarter-hour is after the last one")
    }
}
