//! Decides whether an id may be voided, from what the input shows and what the service has.
//!
//! Invariant: whatever a row states must match: time, meter, amount and revision. A row that states
//! nothing but the id stands for all of the id.

use std::fmt;

use headcount_calendar::{Numbers, parse_instant_ms};
use headcount_client::{ItemLookup, MeterValue, ReadingLookup};
use headcount_import::{Shown, ShownTime};
use headcount_model::Decimal;
use jiff::Timestamp;

use super::claims::Claim;

/// The smallest difference between two times of a reading that counts. Retries differ by less.
pub(crate) const OTHER_TIME_MS: u64 = 15 * 60 * 1_000;

/// What a void of an id would do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum VoidVerdict {
    /// It takes back an item, or these amounts of a reading.
    TakesBack(Vec<(String, Decimal)>),
    VoidedAlready,
    /// All amounts of the reading have expired, so the void changes no sum.
    Expired,
    Refused(VoidFault),
}

/// Why an id is not voided. The text follows the id in a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum VoidFault {
    Unknown,
    IsReading,
    IsItem,
    Erased,
    /// The id has an event in the quarter-hour that begins at these Unix seconds.
    OtherEvent(i64),
    UnreadTimes,
    OtherMeter(String),
    OtherVersion(String, MeterValue),
    OneRevision,
}

impl VoidFault {
    /// The message without what varies from id to id.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Unknown | Self::IsReading | Self::IsItem => "unknown id",
            Self::Erased => "erased tenant",
            Self::OtherEvent(_) | Self::UnreadTimes => "events at other times",
            Self::OtherMeter(_) => "other meters",
            Self::OtherVersion(..) | Self::OneRevision => "other versions",
        }
    }
}

impl fmt::Display for VoidFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ALL_PERIODS: &str = "To take the id out of every period, give it without a time";
        match self {
            Self::Unknown => f.write_str(
                "is unknown. Check the tenant and the id; --unchecked voids an id in advance",
            ),
            Self::IsReading => f.write_str("is a reading, not an item; add --readings"),
            Self::IsItem => f.write_str("is an item, not a reading; omit --readings"),
            Self::Erased => f.write_str("needs no void, because the tenant is erased"),
            Self::OtherEvent(seconds) => write!(
                f,
                "also has an event at about {}, which no row shows, and a void cannot spare that \
                 period. {ALL_PERIODS}",
                Timestamp::from_second(*seconds).unwrap_or_default()
            ),
            Self::UnreadTimes => write!(
                f,
                "has events that may be of other periods than its rows. Add --time-column, with \
                 the load's --tz and --time-format. {ALL_PERIODS}"
            ),
            Self::OtherMeter(meter) => write!(
                f,
                "also counts in the meter {meter:?}, which no row shows, and a void takes all \
                 meters. List all of them, or take back one amount by loading 0 with a greater \
                 revision"
            ),
            Self::OtherVersion(meter, stored) => write!(
                f,
                "counts with another amount, time or revision than its rows show: {} of {meter:?} \
                 at {}, revision {}. List the readings again, or give the id alone",
                stored.value, stored.time, stored.revision
            ),
            Self::OneRevision => f.write_str(
                "would lose all revisions, not only that of --revision. To undo a correction, load \
                 the earlier amounts with a greater revision; to void the reading, omit the flag",
            ),
        }
    }
}

/// The Unix seconds of the events that the input shows of an item; `None` for all of its events.
pub(super) fn shown_events(claim: &Claim) -> Option<Vec<i64>> {
    let mut times = Vec::new();
    for shown in &claim.shown {
        match shown.time {
            ShownTime::Absent => return None,
            ShownTime::Unread => {}
            ShownTime::At(ms) => times.push(ms.div_euclid(1_000)),
        }
    }
    Some(times)
}

pub(super) fn of_item(claim: &Claim, found: ItemLookup) -> VoidVerdict {
    let is_unread = |shown: &Shown| shown.time == ShownTime::Unread;
    VoidVerdict::Refused(match found.other_event {
        _ if found.erased => VoidFault::Erased,
        _ if found.voided => return VoidVerdict::VoidedAlready,
        _ if !found.counted => VoidFault::Unknown,
        None => return VoidVerdict::TakesBack(Vec::new()),
        Some(_) if claim.shown.iter().all(is_unread) => VoidFault::UnreadTimes,
        Some(seconds) => VoidFault::OtherEvent(seconds),
    })
}

/// With `of_correction`, the input claims to be one revision above 0. The service does not keep
/// what that revision has replaced, so the void may take more than the input shows.
pub(super) fn of_reading(claim: &Claim, found: &ReadingLookup, of_correction: bool) -> VoidVerdict {
    let mut faults =
        (found.meters.iter()).filter_map(|(meter, stored)| fault(claim, meter, stored));
    if found.erased {
        VoidVerdict::Refused(VoidFault::Erased)
    } else if found.voided {
        VoidVerdict::VoidedAlready
    } else if found.meters.is_empty() && found.expired.is_empty() {
        VoidVerdict::Refused(VoidFault::Unknown)
    } else if found.meters.is_empty() {
        VoidVerdict::Expired
    } else if let Some(fault) = faults
        .next()
        .or(of_correction.then_some(VoidFault::OneRevision))
    {
        VoidVerdict::Refused(fault)
    } else {
        let amounts = found.meters.iter().map(|(meter, stored)| {
            (
                meter.clone(),
                Decimal::value(&stored.value).unwrap_or_default(),
            )
        });
        VoidVerdict::TakesBack(amounts.collect())
    }
}

/// Why no row shows what counts in `meter`.
fn fault(claim: &Claim, meter: &str, stored: &MeterValue) -> Option<VoidFault> {
    let rows = claim.shown.iter().filter_map(|shown| {
        match shown.amounts.iter().find(|(name, _)| name == meter) {
            Some((_, amount)) => Some((shown, *amount)),
            None => shown.amounts.is_empty().then_some((shown, None)),
        }
    });
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return Some(VoidFault::OtherMeter(meter.to_owned()));
    }
    let value = Decimal::value(&stored.value).ok();
    let time_ms = parse_instant_ms(&stored.time, Numbers::Plain, None).ok();
    let is_shown = rows.any(|(shown, amount)| {
        let is_same_time = match shown.time {
            ShownTime::At(ms) => time_ms.is_some_and(|own| own.abs_diff(ms) < OTHER_TIME_MS),
            ShownTime::Absent | ShownTime::Unread => true,
        };
        is_same_time
            && (amount.is_none() || amount == value)
            && shown
                .revision
                .is_none_or(|revision| revision == stored.revision)
    });
    (!is_shown).then(|| VoidFault::OtherVersion(meter.to_owned(), stored.clone()))
}
