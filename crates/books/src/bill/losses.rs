//! Decides whether a change has an explanation, or shows that the service has lost data.
//!
//! Invariant: nothing is refunded without a void or a successor, and no void or correction is
//! undone, unless that is reported as a loss.

use std::cmp::Reverse;
use std::collections::HashSet;

use headcount_client::{MeterValue, ReadingLookup};
use headcount_model::{Decimal, ItemHash, Precedence, Version};

use super::diff::{EntryChange, SignOfLoss, rank};
use crate::format::line::{Line, time_ms};

/// The id to look up if a billed reading is no longer listed. The reading may have been voided, or
/// moved to a period that was not listed.
pub(crate) fn id_to_look_up(change: &EntryChange) -> Option<&str> {
    change
        .id
        .as_deref()
        .filter(|_| change.effect.doubt == Some(SignOfLoss::Gone))
}

/// Whether a billed version that the list lacked counts again in any meter. The version was then
/// posted again after the list was read.
pub(crate) fn is_back(billed: &Version, found: &ReadingLookup) -> bool {
    let parts = billed.parts();
    !is_blank(billed)
        && parts.values().any(|(meter, value)| {
            found.meters.get(meter).is_some_and(|now| {
                let dimensions = now.dimensions.iter().map(|(name, text)| (&**name, &**text));
                rank_of(now) == Some(rank(billed))
                    && Decimal::value(&now.value).ok() == Some(value)
                    && dimensions.eq(parts.dimensions())
            })
        })
}

/// Whether a version has only zeros at revision 0. An estimate that arrives later makes those a
/// cancellation, which is stored, but in no list.
fn is_blank(version: &Version) -> bool {
    let parts = version.parts();
    parts.revision == 0 && parts.amounts().all(|amount| amount == Decimal::ZERO)
}

fn rank_of(found: &MeterValue) -> Option<(Reverse<Precedence>, u64)> {
    let names = Vec::from_iter(found.dimensions.keys().map(String::as_str));
    let precedence = Precedence::of(found.revision, &names.join(","));
    Some((Reverse(precedence), time_ms(&found.time).ok()?))
}

/// Whether each meter of a billed version now has a different version of equal or better rank. An
/// expired version is dated before every open period, so only its revision matters.
fn has_successor(billed: &Version, found: &ReadingLookup) -> bool {
    let mut ranks = billed.meters().map(|meter| match found.expired.get(meter) {
        Some(revision) => Some((Reverse(Precedence::Revision(*revision)), 0)),
        None => found.meters.get(meter).and_then(rank_of),
    });
    ranks.all(|now| now.is_some_and(|now| now <= rank(billed))) && !is_back(billed, found)
}

/// Whether the id is among those that the books have refunded as `voided`.
pub(crate) fn was_voided(id: Option<&str>, voided: &HashSet<ItemHash>) -> bool {
    !voided.is_empty() && id.is_some_and(|id| voided.contains(&ItemHash::of_id(id)))
}

/// Converts a change to a line, and returns the loss that it reveals, if any. `found` is the result
/// of looking up [`id_to_look_up`].
pub(crate) fn judge(
    change: EntryChange,
    found: Option<&ReadingLookup>,
    voided: &HashSet<ItemHash>,
) -> (Line, Option<SignOfLoss>) {
    let EntryChange {
        version,
        id,
        effect,
        ..
    } = change;
    let loss = match found {
        Some(found) if found.voided || has_successor(&version, found) => None,
        None if effect.sign > 0 && was_voided(id.as_deref(), voided) => Some(SignOfLoss::Unvoided),
        _ => effect.doubt,
    };
    let line = Line {
        id,
        version,
        sign: effect.sign,
        voided: found.is_some_and(|found| found.voided),
        missing: loss == Some(SignOfLoss::Gone),
    };
    (line, loss)
}

/// Describes how to repair a loss. The message includes the whole reading, because a reading that
/// is reposted without its dimensions would win permanently.
pub(crate) fn remedy(tenant: &str, line: &Line, loss: SignOfLoss) -> String {
    let what = match loss {
        SignOfLoss::Unvoided => "void again",
        SignOfLoss::Uncorrected => "correct again",
        SignOfLoss::Gone if line.id.is_some() => "post again",
        SignOfLoss::Gone => "without an id, so lost, corrected or voided",
    };
    let as_posted = Line {
        sign: 0,
        missing: false,
        ..line.clone()
    };
    let mut json = Vec::new();
    as_posted.entry().encode(tenant, &mut json);
    format!("{what}: {}", String::from_utf8_lossy(&json).trim_end())
}
