//! Decides whether a change has an explanation, or shows that the service has lost data.
//!
//! Invariant: nothing is refunded without a void or a successor, and no void or correction is
//! undone, unless that is reported as a loss.

use std::cmp::Reverse;
use std::collections::HashSet;

use headcount_client::ReadingLookup;
use headcount_model::{ItemHash, Version};

use crate::diff::{Change, Doubt, rank};
use crate::entries::{Line, time_ms};

/// The id to look up if a billed reading is no longer listed. The reading may have been voided, or
/// moved to a period that was not listed.
pub(crate) fn id_to_look_up(change: &Change) -> Option<&str> {
    change
        .id
        .as_deref()
        .filter(|_| change.effect.doubt == Some(Doubt::Gone))
}

/// Whether each meter of a billed version now has a version of equal or better rank.
fn has_successor(billed: &Version, found: &ReadingLookup) -> bool {
    billed.meters().all(|meter| {
        let now = found.meters.get(meter);
        let now = now.and_then(|now| Some((Reverse(now.revision), time_ms(&now.time).ok()?)));
        now.is_some_and(|now| now <= rank(billed))
    })
}

/// Converts a change to a line, and returns the loss that it reveals, if any. `found` is the result
/// of looking up [`id_to_look_up`].
pub(crate) fn judge(
    change: Change,
    found: Option<&ReadingLookup>,
    voided: &HashSet<ItemHash>,
) -> (Line, Option<Doubt>) {
    let Change {
        version,
        id,
        effect,
        ..
    } = change;
    let was_voided = |id| !voided.is_empty() && voided.contains(&ItemHash::of_id(id));
    let loss = match found {
        Some(found) if found.voided || has_successor(&version, found) => None,
        None if effect.sign > 0 && id.as_deref().is_some_and(was_voided) => Some(Doubt::Unvoided),
        _ => effect.doubt,
    };
    let line = Line {
        id,
        version,
        sign: effect.sign,
        voided: found.is_some_and(|found| found.voided),
        missing: loss == Some(Doubt::Gone),
    };
    (line, loss)
}

/// Describes how to repair a loss. The message includes the whole reading, because a reading that
/// is reposted without its dimensions would win permanently.
pub(crate) fn remedy(tenant: &str, line: &Line, loss: Doubt) -> String {
    let what = match loss {
        Doubt::Unvoided => "void again",
        Doubt::Uncorrected => "correct again",
        Doubt::Gone if line.id.is_some() => "post again",
        Doubt::Gone => "without an id, so lost, corrected or voided",
    };
    let (as_posted, mut json) = (
        Line {
            sign: 0,
            missing: false,
            ..line.clone()
        },
        Vec::new(),
    );
    as_posted.encode(tenant, &mut json);
    format!("{what}: {}", String::from_utf8_lossy(&json).trim_end())
}
