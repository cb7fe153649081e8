//! Checks usage: each bucket and the total are between what must be counted and what was attempted.
//!
//! Invariant: where everything that was attempted is required, one answer is right: that of
//! [`Usage::model`].
//!
//! | measure | an id must count in a span | it may count |
//! |---|---|---|
//! | `distinct` | with a required sighting in it | with an attempted one |
//! | `new` | the same, if no earlier one was attempted | the same, if no earlier one is required |
//!
//! The spans are the buckets, the whole period, and for `new` the first buckets together.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::sightings::Seen;
use super::{Begun, Ledger, Read, Shown, Violation};

/// The number of quarter-hours in which events happen: two days and two hours.
pub const QUARTERS: u32 = 200;

/// Which ids a bucket counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Measure {
    Distinct,
    New,
}

impl Measure {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Distinct => "distinct",
            Self::New => "new",
        }
    }
}

/// The length of a bucket; its value is that in quarter-hours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    Quarter = 1,
    Hour = 4,
    Day = 96,
}

impl Step {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Quarter => "15m",
            Self::Hour => "hour",
            Self::Day => "day",
        }
    }
}

/// A read of usage, in UTC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub tenant: String,
    pub measure: Measure,
    /// Quarter-hours since [`ORIGIN_S`](crate::ORIGIN_S).
    pub period: Range<u32>,
    pub step: Option<Step>,
    /// Whether it is read from a page of all tenants.
    pub is_listed: bool,
}

impl Usage {
    /// The reads that show everything about a tenant, by both measures. The last one begins in the
    /// middle, so that `new` depends on what is before it.
    pub fn all_of(tenant: &str) -> [Self; 3] {
        let usage = |measure, from| Self {
            tenant: tenant.to_owned(),
            measure,
            period: from..QUARTERS,
            step: Some(Step::Hour),
            is_listed: false,
        };
        [
            usage(Measure::Distinct, 0),
            usage(Measure::New, 0),
            usage(Measure::New, 5),
        ]
    }

    /// The quarter-hours of each bucket.
    pub fn buckets(&self) -> Vec<Range<u32>> {
        let Range { start, end } = self.period;
        let step = self.step.map_or(end - start, |step| step as u32);
        let starts = (start..end).step_by(step as usize);
        starts.map(|from| from..end.min(from + step)).collect()
    }

    /// Whether its total has every id with a sighting, once.
    pub fn is_all_new(&self) -> bool {
        self.measure == Measure::New && self.period == (0..QUARTERS)
    }

    /// The answer by definition, for these ids, each with a quarter-hour in which it was seen.
    pub fn model<Id: Ord>(&self, sightings: impl IntoIterator<Item = (Id, u32)>) -> Shown {
        let mut times = BTreeMap::<Id, BTreeSet<u32>>::new();
        for (id, quarter) in sightings {
            times.entry(id).or_default().insert(quarter);
        }
        let count = |span: &Range<u32>| {
            let counts = |times: &&BTreeSet<u32>| match self.measure {
                Measure::Distinct => times.iter().any(|time| span.contains(time)),
                Measure::New => times.first().is_some_and(|time| span.contains(time)),
            };
            times.values().filter(counts).count() as u64
        };
        Shown::Usage {
            total: count(&self.period),
            buckets: self.buckets().iter().map(count).collect(),
        }
    }

    /// The spans that are checked, each with the numbers of its buckets.
    fn spans(&self) -> Vec<(Range<u32>, Range<usize>)> {
        let buckets = self.buckets();
        let each = || buckets.iter().cloned().enumerate();
        let mut spans: Vec<_> = each().map(|(at, span)| (span, at..at + 1)).collect();
        let first = each().map(|(at, span)| (self.period.start..span.end, 0..at + 1));
        let skipped = match self.measure {
            Measure::Distinct => (buckets.len() - 1).max(1),
            Measure::New => 1,
        };
        spans.extend(first.skip(skipped));
        spans
    }

    /// The ids of `among` that count in a span, if the sightings before it are those of `before`.
    fn ids(&self, span: &Range<u32>, among: &Seen, before: &Seen) -> u64 {
        let within = among.iter().filter(|(_, quarter)| span.contains(quarter));
        let mut ids: Vec<usize> = within.map(|(id, _)| *id).collect();
        ids.dedup();
        if self.measure == Measure::New {
            ids.retain(|&id| before.range((id, 0)..(id, span.start)).next().is_none());
        }
        ids.len() as u64
    }
}

impl Ledger {
    /// The answer if everything counts that may.
    pub fn model(&self, usage: &Usage) -> Shown {
        let book = self.books.get(&usage.tenant);
        usage.model(book.into_iter().flat_map(|book| book.sightings.possible()))
    }
}

/// What an exact answer must include.
#[derive(Debug, Clone, Default)]
pub(super) struct Required {
    sightings: Seen,
    /// For each span, the ids that earlier answers have shown in it.
    shown: Vec<u64>,
}

/// What is required of a read that begins now.
pub(super) fn required(ledger: &Ledger, read: &Read, usage: &Usage) -> Required {
    let book = ledger.books.get(&usage.tenant);
    let Some(book) = book.filter(|book| book.demands(read)) else {
        return Required::default();
    };
    let token = read.after.iter().flat_map(|token| &token.events);
    let token = token.filter(|event| event.item.tenant == usage.tenant);
    // A late event moves an id out of a span of `new`, unless nothing can be earlier.
    let shown = |(span, _): (Range<u32>, _)| match usage.measure {
        Measure::New if span.start > 0 => 0,
        _ => book.sightings.shown_within(read, &span),
    };
    Required {
        sightings: book.sightings.required(read, token),
        shown: usage.spans().into_iter().map(shown).collect(),
    }
}

/// Checks an answer and records it.
pub(super) fn judge(
    ledger: &mut Ledger,
    begun: &Begun,
    exact: bool,
    usage: &Usage,
    total: u64,
    buckets: &[u64],
) -> Result<(), Violation> {
    check_total(usage, total, buckets)?;
    let nothing = Required::default();
    let required = if exact { &begun.usage } else { &nothing };
    let is_declared = ledger.deletions.is_declared(&usage.tenant);
    let (must, may, earlier) = if is_declared {
        let (must, may) = ledger.deletions.bounds(begun, exact, &usage.tenant);
        // An id whose void may hold is not new either if it has an earlier sighting.
        (
            &must.sightings(&may),
            may.sightings(&must),
            &must.sightings(&must),
        )
    } else {
        let may = ledger.book(&usage.tenant).sightings.possible();
        (&required.sightings, may, &required.sightings)
    };
    let mut counts = Vec::new();
    for (at, (span, of)) in usage.spans().into_iter().enumerate() {
        let count = if span == usage.period {
            total
        } else {
            buckets[of].iter().sum()
        };
        let shown = required.shown.get(at).copied().unwrap_or(0);
        let least = shown.max(usage.ids(&span, must, &may));
        let most = usage.ids(&span, &may, earlier);
        if !(least..=most).contains(&count) {
            return Err(Violation::WrongUsage {
                tenant: usage.tenant.clone(),
                measure: usage.measure.as_str(),
                span,
                count,
                right: least..=most,
            });
        }
        counts.push((span, count));
    }
    if exact && !is_declared {
        let book = ledger.book(&usage.tenant);
        for (span, count) in counts {
            book.sightings.note(&begun.read, span, count);
        }
        // The ids of events are items.
        book.note_count(&begun.read, total);
    }
    Ok(())
}

/// Checks that the buckets and the total can be those of one set of events.
fn check_total(usage: &Usage, total: u64, buckets: &[u64]) -> Result<(), Violation> {
    if buckets.len() != usage.buckets().len() {
        return Err(Violation::AnotherForm);
    }
    let sum = buckets.iter().sum();
    let least = match usage.measure {
        Measure::Distinct => buckets.iter().copied().max().unwrap_or(0),
        Measure::New => sum,
    };
    if (least..=sum).contains(&total) {
        Ok(())
    } else {
        Err(Violation::WrongTotal {
            tenant: usage.tenant.clone(),
            total,
            buckets: buckets.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests;
