//! Compares usage answers of the settled cluster with a naive model of the stored keys.
//!
//! Invariant: every store and coordinator returns the model's buckets, and the count equals the
//! `new` ids plus the ids without a sighting. `contents` compares the keys with the posts.

use std::collections::{BTreeMap, BTreeSet};

use crate::clients;
use crate::cluster::SimCluster;
use crate::run::check_last;
use headcount_checker::{
    self as checker, Consistency, Flags, ORIGIN_S, QUARTER_S, Read, Shown, What,
};
use headcount_model::{
    GroupKind, ItemHash, Period, Quarter, TenantItems, TenantName, UsageKind, UsageMeasure,
};
use headcount_store::disk::DiskReader;
use headcount_store::usage::UsageOf;
use headcount_store::{StoreError, StoreReader};

/// Converts the checker's quarter-hour number to a `Quarter`.
pub(crate) fn quarter(number: u32) -> Quarter {
    Quarter::nearest((ORIGIN_S + number * QUARTER_S).into())
}

/// The keys of one tenant in a store.
#[derive(Default, PartialEq, Eq)]
struct Keys {
    is_erased: bool,
    voids: BTreeSet<ItemHash>,
    ids: BTreeSet<ItemHash>,
    sightings: BTreeSet<(ItemHash, u32)>,
}

impl Keys {
    /// The keys of each of these tenants, and of all others that the store has.
    fn of(store: &DiskReader, tenants: &[String]) -> Result<BTreeMap<String, Self>, StoreError> {
        let mut all = BTreeMap::from_iter(
            tenants
                .iter()
                .map(|tenant| (tenant.clone(), Self::default())),
        );
        for group in store.snapshot()?.items {
            let TenantItems { tenant, hashes } = group?;
            if tenant.kind() == GroupKind::Horizon {
                continue;
            }
            let keys = all.entry(tenant.tenant().as_str().to_owned()).or_default();
            match (tenant.kind(), tenant.quarter()) {
                (GroupKind::Mark, _) => keys.is_erased = true,
                (GroupKind::Voids, _) => keys.voids.extend(hashes),
                (GroupKind::ReadingIds, _) => {}
                (_, Some(at)) => {
                    let at = at.number() - quarter(0).number();
                    keys.sightings.extend(hashes.iter().map(|hash| (*hash, at)));
                }
                (_, None) => keys.ids.extend(hashes),
            }
        }
        Ok(all)
    }

    fn counts(&self, id: &ItemHash) -> bool {
        !self.is_erased && !self.voids.contains(id)
    }

    fn count(&self) -> u64 {
        self.ids.iter().filter(|id| self.counts(id)).count() as u64
    }

    fn model(&self, usage: &checker::Usage) -> Shown {
        usage.model(
            self.sightings
                .iter()
                .copied()
                .filter(|(hash, _)| self.counts(hash)),
        )
    }

    /// Checks the answers of the store that has these keys.
    fn check(&self, store: &DiskReader, tenant: &str) -> Result<(), String> {
        let name = TenantName::new(tenant).expect("clients choose valid names");
        let count = store.count(&name).map_err(|error| error.to_string())?;
        if count != self.count() {
            return Err(format!("{tenant} has {count} items, not {}", self.count()));
        }
        for id in &self.voids {
            if store
                .contains(&name, id)
                .map_err(|error| error.to_string())?
            {
                return Err(format!("{tenant}: {id:?} is voided and counts"));
            }
        }
        let dated: BTreeSet<_> = self.sightings.iter().map(|(hash, _)| *hash).collect();
        let undated = self.ids.difference(&dated);
        let undated = undated.filter(|id| self.counts(id)).count() as u64;
        for usage in checker::Usage::all_of(tenant) {
            let shown = scan(store, &usage).map_err(|error| error.to_string())?;
            let model = self.model(&usage);
            if shown != model {
                return Err(format!("{usage:?} is {shown:?}, not {model:?}"));
            }
            if let Shown::Usage { total, .. } = shown
                && usage.is_all_new()
                && total + undated != count
            {
                return Err(format!(
                    "{tenant}: {total} new and {undated} undated ids of {count}"
                ));
            }
        }
        Ok(())
    }
}

/// Runs a usage query directly on one store.
fn scan(store: &DiskReader, usage: &checker::Usage) -> Result<Shown, StoreError> {
    let starts = usage.buckets().into_iter().map(|bucket| bucket.start);
    let boundaries = starts.chain([usage.period.end]).map(quarter);
    let asked = UsageOf {
        tenants: vec![TenantName::new(&usage.tenant).expect("clients choose valid names")],
        period: Period::new(boundaries.collect()).expect("boundaries ascend"),
        measure: match usage.measure {
            checker::Measure::Distinct => UsageMeasure::Distinct,
            checker::Measure::New => UsageMeasure::New,
        },
        shape: UsageKind::Plain,
    };
    let reading = store.usage(&store.committed(), &asked);
    let found = reading.finish()?.finish()?.remove(0);
    Ok(Shown::Usage {
        total: found.total,
        buckets: found.buckets,
    })
}

/// Checks every store and the first `coordinators` coordinators.
///
/// # Errors
/// Fails while a post's outcome is unknown.
pub(crate) async fn is_settled(cluster: &SimCluster, coordinators: usize) -> Result<(), String> {
    let tenants = clients::all_tenants(&cluster.world.ledger.lock());
    let mut common = None;
    for name in cluster.names() {
        let running = cluster.running(&name).ok_or(format!("{name} has ended"))?;
        let all = Keys::of(&running.store, &tenants).map_err(|error| error.to_string())?;
        for (tenant, keys) in &all {
            if let Err(why) = keys.check(&running.store, tenant) {
                cluster.world.violated(format_args!("{name}: {why}"));
                return Err(why);
            }
        }
        if common
            .replace(all)
            .is_some_and(|previous| Some(previous) != common)
        {
            return Err(format!("{name} has other keys"));
        }
    }
    for (tenant, keys) in common.unwrap_or_default() {
        for coordinator in 0..coordinators {
            check_coordinator(cluster, coordinator, &tenant, &keys).await?;
        }
    }
    Ok(())
}

async fn check_coordinator(
    cluster: &SimCluster,
    coordinator: usize,
    tenant: &str,
    keys: &Keys,
) -> Result<(), String> {
    let node = cluster.coordinator(coordinator);
    let node = node.ok_or(format!("coordinator {coordinator} does not run"))?;
    let usage =
        checker::Usage::all_of(tenant).map(|usage| (keys.model(&usage), What::Usage(usage)));
    let count = (
        Shown::Counts(vec![keys.count()]),
        What::Counts(vec![tenant.to_owned()]),
    );
    for (model, what) in usage.into_iter().chain([count]) {
        let read = Read {
            face: coordinator,
            life: node.number,
            what,
            consistency: Consistency::Session,
            after: None,
            timeout_ms: checker::CERTAIN_MS,
        };
        let (shown, Flags { erased, .. }) = check_last(cluster, &node, read).await?;
        if matches!(shown, Shown::Counts(_)) && erased != keys.is_erased {
            return Err(format!(
                "coordinator {coordinator} shows erased={erased} of {tenant}"
            ));
        }
        if shown != model {
            return Err(format!(
                "coordinator {coordinator} shows {shown:?} of {tenant}, not {model:?}"
            ));
        }
    }
    Ok(())
}
