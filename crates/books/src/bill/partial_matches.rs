//! Cancels changes meter by meter, where entries without ids match only in part.
//!
//! If one meter of a reading is corrected, the service lists the other meters as an entry of their
//! own. Without an id, only their content shows that the books have billed them already.
//!
//! Invariant: only values of equal content and opposite signs cancel, so no total changes.

use std::collections::HashMap;
use std::io;

use headcount_model::Version;

use super::diff::EntryChange;

/// The most changes of one millisecond that are matched together, which bounds the memory. A match
/// that is missed is reported as a loss.
const CHANGES_MAX: usize = 1 << 16;

/// A value: the place of its change, and its meter.
type Place<'a> = (usize, &'a str);

/// The values of one content.
#[derive(Default)]
struct Alike<'a> {
    /// The billed and the refunded values without an id.
    unnamed: [Vec<Place<'a>>; 2],
    named: [Vec<Place<'a>>; 2],
}

impl<'a> Alike<'a> {
    /// The values that cancel. In each pair, at least one has no id.
    fn cancelled(self) -> Vec<Place<'a>> {
        let [mut billed, mut refunded] = self.unnamed;
        let [named_billed, named_refunded] = self.named;
        if billed.len() < refunded.len() {
            billed.extend(named_billed);
        } else {
            refunded.extend(named_refunded);
        }
        let pairs = billed.into_iter().zip(refunded);
        pairs.flat_map(|(one, other)| [one, other]).collect()
    }
}

fn without_matches(changes: Vec<EntryChange>) -> Vec<EntryChange> {
    let has_refund = changes.iter().any(|change| change.effect.sign < 0);
    if !has_refund || changes.iter().all(|change| change.id.is_some()) {
        return changes;
    }
    let mut by_content = HashMap::<Option<Version>, Alike<'_>>::new();
    for (at, change) in changes.iter().enumerate() {
        for meter in change.version.meters() {
            let content = change.version.only_in(|other| other == meter);
            let alike = by_content.entry(content).or_default();
            let sides = match change.id {
                Some(_) => &mut alike.named,
                None => &mut alike.unnamed,
            };
            sides[usize::from(change.effect.sign < 0)].push((at, meter));
        }
    }
    let mut cancelled = vec![Vec::new(); changes.len()];
    for (at, meter) in by_content.into_values().flat_map(Alike::cancelled) {
        cancelled[at].push(meter);
    }
    let rest = |(change, cancelled): (&EntryChange, Vec<&str>)| {
        Some(EntryChange {
            version: (change.version).only_in(|meter| !cancelled.contains(&meter))?,
            ..change.clone()
        })
    };
    changes.iter().zip(cancelled).filter_map(rest).collect()
}

/// Removes the values that cancel from `changes`, which must be in the order of time.
pub(crate) fn matched_by_meter(
    changes: impl Iterator<Item = io::Result<EntryChange>>,
) -> impl Iterator<Item = io::Result<EntryChange>> {
    let mut changes = changes.peekable();
    let mut ready = Vec::new().into_iter();
    std::iter::from_fn(move || {
        loop {
            if let Some(change) = ready.next() {
                return Some(Ok(change));
            }
            let first = match changes.next()? {
                Ok(first) => first,
                failed => return Some(failed),
            };
            let time_ms = first.time_ms;
            let is_simultaneous = |next: &io::Result<EntryChange>| {
                next.as_ref().is_ok_and(|next| next.time_ms == time_ms)
            };
            let others = std::iter::from_fn(|| changes.next_if(is_simultaneous)?.ok());
            let all = [first].into_iter().chain(others).take(CHANGES_MAX);
            ready = without_matches(all.collect()).into_iter();
        }
    })
}
