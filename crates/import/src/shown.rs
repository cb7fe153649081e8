//! The part of an id's data that a row shows, which a void compares with the service.
//!
//! Invariant: what a row does not state is absent, never a default.

use headcount_model::Decimal;
use serde::{Deserialize, Serialize};

/// The time that a row shows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ShownTime {
    /// The row has no time.
    #[default]
    Absent,
    /// The row has a time that can't be read without flags.
    Unread,
    /// In Unix milliseconds.
    At(i64),
}

/// The part of an id's data that a row shows.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shown {
    /// The time of an event or a reading.
    pub time: ShownTime,
    /// The revision of a reading.
    pub revision: Option<u64>,
    /// The meters of a reading, each with its amount if that is known. Empty if the row names none.
    pub amounts: Vec<(String, Option<Decimal>)>,
}
