//! What can be wrong with an answer.
//!
//! Invariant: each text names what was shown and what must be shown.

use std::ops::{Range, RangeInclusive};

use thiserror::Error;

use super::Flags;

/// A promise that an answer breaks.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Violation {
    #[error("an eventual answer is called exact")]
    EventualIsExact,
    #[error("the answer is of another form than the read")]
    AnotherForm,
    #[error("{tenant}: exact {count}, but {floor} were acknowledged or shown")]
    TooFew {
        tenant: String,
        count: u64,
        floor: u64,
    },
    #[error("{tenant}: {count} of {attempted} attempted")]
    TooMany {
        tenant: String,
        count: u64,
        attempted: u64,
    },
    #[error("{tenant}: {id} is not counted exactly, but was acknowledged or shown")]
    Uncounted { tenant: String, id: String },
    #[error("{tenant}: {id} is counted, and was never attempted, or refused each time")]
    NeverAttempted { tenant: String, id: String },
    #[error("{tenant}: {count} items are left, not {right:?}")]
    WrongCount {
        tenant: String,
        count: u64,
        right: RangeInclusive<u64>,
    },
    #[error("{tenant}: {id} is counted exactly, but was taken back")]
    BroughtBack { tenant: String, id: String },
    #[error("{tenant}: {flags:?} contradict the answer, or what was taken back")]
    WrongFlags { tenant: String, flags: Flags },
    #[error("{tenant} is not on the exact page, with {floor} acknowledged or shown")]
    NotListed { tenant: String, floor: u64 },
    #[error("the exact listing ends before {tenant}, with {floor} acknowledged or shown")]
    EndsEarly { tenant: String, floor: u64 },
    #[error("{tenant} comes after {before} or is it")]
    OutOfOrder { before: String, tenant: String },
    #[error("{tenant} is listed, and was not asked for")]
    NotAskedFor { tenant: String },
    #[error("{tenant} is listed, and has no items")]
    ListedEmpty { tenant: String },
    #[error("{listed} tenants on a page of at most {limit}")]
    PageTooLong { listed: usize, limit: usize },
    #[error("the next cursor {cursor} is not the page's last name")]
    WrongCursor { cursor: String },
    #[error("{tenant}: {count} {measure} ids in the quarter-hours {span:?}, not {right:?}")]
    WrongUsage {
        tenant: String,
        measure: &'static str,
        span: Range<u32>,
        count: u64,
        right: RangeInclusive<u64>,
    },
    #[error("{tenant}: no events have the total {total} and the buckets {buckets:?}")]
    WrongTotal {
        tenant: String,
        total: u64,
        buckets: Vec<u64>,
    },
}
