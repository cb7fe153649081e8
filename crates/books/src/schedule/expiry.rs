//! Decides what a closing does about periods that begin before the service's horizon.
//!
//! Invariant: such a period is never read, adjusted or billed. It becomes final only by
//! `--final-before`, because a restore could still bring its readings back.

use jiff::Timestamp;

use super::periods::Periods;
use crate::error::Error;
use crate::format::manifest::{ClosingManifest, instant};

/// Removes the expired periods from the open periods. Returns a warning if any was open.
pub(crate) fn skip_expired(
    periods: &mut Periods,
    new: &ClosingManifest,
    horizon: Timestamp,
) -> Result<Option<String>, Error> {
    periods.expired = (0..periods.open.end)
        .take_while(|number| instant(&periods[*number].from) < horizon)
        .count();
    let unread = periods.open.start..periods.expired;
    if unread.is_empty() {
        return Ok(None);
    } else if unread.contains(&periods.newest()) {
        let from = new.period.from.clone();
        return Err(Error::NewPeriodExpired { horizon, from });
    }
    let [from, to] = periods.span(&unread).map(str::to_owned);
    if !new.is_final(&to) {
        return Err(Error::OpenPeriodExpired { horizon, to });
    }
    periods.open.start = unread.end;
    Ok(Some(format!(
        "readings before {horizon} have expired, so the periods from {from} to {to} become final \
         unread. Their changes since the previous closing are neither billed nor refunded"
    )))
}
