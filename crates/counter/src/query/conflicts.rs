//! The last day's conflicts by tenant, for `GET /flagged`. A cluster answers a post before any
//! counter has seen it, so the sender cannot be told.
//!
//! Invariant: the table is bounded, but counts every conflict: once it is full, the oldest entry
//! loses its tenant. The caller passes in the time.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use headcount_model::{Conflict, MissedReading, meters_of};
use headcount_replication::Batch;
use headcount_rpc::RecentConflicts;

/// How long an entry is kept after its last conflict.
const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// The most entries that name a tenant. Every status carries them.
const ENTRIES_MAX: usize = 32;

/// The conflicts among the misses of a batch, each with its tenant. A correction that loses to a
/// reading of its own batch is none: it may be the retry of a post that had it first.
pub(super) fn conflicts_of<'b>(
    batch: &'b Batch,
    misses: &'b [(usize, MissedReading)],
) -> Vec<(Conflict, &'b str)> {
    let all = misses.iter().map(|(_, missed)| missed);
    let all = Vec::from_iter(all.filter_map(|missed| Some((missed.conflict()?, missed))));
    // For each id with a loser: the batch's greatest revision in each meter. A void has no meter.
    let losers = all.iter().filter(|(it, _)| *it != Conflict::Conflicting);
    let ids = losers.map(|(_, missed)| (missed.tenant.as_str(), missed.hash));
    let mut greatest = HashMap::<_, HashMap<_, u64>>::from_iter(ids.map(|id| (id, HashMap::new())));
    if !greatest.is_empty() {
        for (tenant, row) in batch.items().readings().iter() {
            if let Some(of_id) = greatest.get_mut(&(tenant.as_str(), row.hash)) {
                let void = row.is_void().then_some(None);
                for meter in meters_of(row.shape).map(Some).chain(void) {
                    let known = of_id.entry(meter).or_default();
                    *known = row.revision.max(*known);
                }
            }
        }
    }
    let has_rival = |missed: &'b MissedReading| {
        let of_id = &greatest[&(missed.tenant.as_str(), missed.hash)];
        let revision = missed.version.parts().revision;
        let is_beaten = |meter| of_id.get(&Some(meter)).is_some_and(|it| *it > revision);
        of_id.contains_key(&None) || missed.version.meters().any(is_beaten)
    };
    let kept = all.into_iter();
    kept.filter(|(conflict, missed)| *conflict == Conflict::Conflicting || !has_rival(missed))
        .map(|(conflict, missed)| (conflict, missed.tenant.as_str()))
        .collect()
}

/// The number of readings and the time of the last one, by kind and tenant.
#[derive(Default)]
pub(super) struct ConflictTable(BTreeMap<(Conflict, Option<String>), (u64, Instant)>);

impl ConflictTable {
    pub(super) fn add(&mut self, conflict: Conflict, tenant: &str, readings: u64, now: Instant) {
        self.0.retain(|_, (_, last)| now - *last < RETENTION);
        self.count((conflict, Some(tenant.to_owned())), readings, now);
        let named = || self.0.iter().filter(|((_, tenant), _)| tenant.is_some());
        if named().count() > ENTRIES_MAX
            && let Some((oldest, _)) = named().min_by_key(|(_, (_, last))| *last)
            && let Some(((conflict, _), (readings, last))) = self.0.remove_entry(&oldest.clone())
        {
            self.count((conflict, None), readings, last);
        }
    }

    fn count(&mut self, key: (Conflict, Option<String>), readings: u64, at: Instant) {
        let (sum, last) = self.0.entry(key).or_insert((0, at));
        (*sum, *last) = (*sum + readings, at.max(*last));
    }

    pub(super) fn entries(&self, now: Instant) -> Vec<RecentConflicts> {
        let recent = (self.0.iter()).filter(|(_, (_, last))| now - *last < RETENTION);
        let entries = recent.map(|((conflict, tenant), (readings, last))| RecentConflicts {
            conflict: *conflict,
            tenant: tenant.clone(),
            readings: *readings,
            last_ms_ago: (now - *last).as_millis() as u64,
        });
        entries.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_table_counts_every_conflict_and_names_the_latest_tenants() {
        let mut table = ConflictTable::default();
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        for tenant in 0..100 {
            table.add(Conflict::Outranked, &tenant.to_string(), 2, at(tenant));
        }
        let entries = table.entries(at(100));
        let tenants = entries
            .iter()
            .filter_map(|it| it.tenant.as_ref()?.parse().ok());
        assert_eq!((entries.len(), tenants.min()), (ENTRIES_MAX + 1, Some(68)));
        assert_eq!(entries.iter().map(|it| it.readings).sum::<u64>(), 200);
        assert_eq!(table.entries(at(98) + RETENTION).len(), 1);
    }
}
