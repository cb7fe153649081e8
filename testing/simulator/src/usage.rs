//! Usage at rest, compared with a naive model of the keys that the stores hold.
//!
//! Invariant: every store and every coordinator gives the buckets of the model, and all `new` ids
//! plus those without a sighting are the count. `contents` compares the keys with what was posted.

use std::collections::BTreeSet;

use crate::clients;
use crate::cluster::SimCluster;
use crate::run::check_last;
use headcount_checker::{self as checker, Consistency, ORIGIN_S, QUARTER_S, Read, Shown, What};
use headcount_model::{ItemHash, Measure, Period, Quarter, TenantItems, TenantName};
use headcount_store::disk::DiskReader;
use headcount_store::usage::UsageOf;
use headcount_store::{StoreError, StoreReader};

/// The quarter-hour that has this number for the checker.
pub(crate) fn quarter(number: u32) -> Quarter {
    Quarter::nearest((ORIGIN_S + number * QUARTER_S).into())
}

/// The keys of one tenant in a store.
#[derive(Default, PartialEq, Eq)]
struct Keys {
    ids: BTreeSet<ItemHash>,
    sightings: BTreeSet<(ItemHash, u32)>,
}

impl Keys {
    fn of(store: &DiskReader, asked: &str) -> Result<Self, StoreError> {
        let mut keys = Self::default();
        for group in store.snapshot()?.items {
            let TenantItems { tenant, hashes } = group?;
            match tenant.quarter() {
                _ if tenant.tenant().as_str() != asked => {}
                Some(at) => {
                    let at = at.number() - quarter(0).number();
                    keys.sightings.extend(hashes.iter().map(|hash| (*hash, at)));
                }
                None => keys.ids.extend(hashes),
            }
        }
        Ok(keys)
    }

    fn model(&self, usage: &checker::Usage) -> Shown {
        usage.model(self.sightings.iter().copied())
    }

    /// Checks the answers of the store that has these keys.
    fn check(&self, store: &DiskReader, tenant: &str) -> Result<(), String> {
        let dated: BTreeSet<_> = self.sightings.iter().map(|(hash, _)| *hash).collect();
        let undated = self.ids.difference(&dated).count() as u64;
        for usage in checker::Usage::all_of(tenant) {
            let shown = scan(store, &usage).map_err(|error| error.to_string())?;
            let model = self.model(&usage);
            if shown != model {
                return Err(format!("{usage:?} is {shown:?}, not {model:?}"));
            }
            if let Shown::Usage { total, .. } = shown
                && usage.is_all_new()
                && total + undated != self.ids.len() as u64
            {
                let count = self.ids.len();
                return Err(format!(
                    "{tenant}: {total} new and {undated} undated ids of {count}"
                ));
            }
        }
        Ok(())
    }
}

/// What one store answers.
fn scan(store: &DiskReader, usage: &checker::Usage) -> Result<Shown, StoreError> {
    let starts = usage.buckets().into_iter().map(|bucket| bucket.start);
    let boundaries = starts.chain([usage.period.end]).map(quarter);
    let asked = UsageOf {
        tenants: vec![TenantName::new(&usage.tenant).expect("clients choose valid names")],
        period: Period::new(boundaries.collect()).expect("boundaries ascend"),
        measure: match usage.measure {
            checker::Measure::Distinct => Measure::Distinct,
            checker::Measure::New => Measure::New,
        },
    };
    let reading = store.usage(&store.committed(), &asked);
    let found = reading.finish()?.finish()?.remove(0);
    Ok(Shown::Usage {
        total: found.total,
        buckets: found.buckets,
    })
}

/// Checks every store and the first `faces` coordinators.
///
/// # Errors
/// What may still change, because a post with an unknown outcome is on its way.
pub(crate) async fn is_settled(cluster: &SimCluster, faces: usize) -> Result<(), String> {
    for tenant in clients::tenants() {
        let mut common: Option<Keys> = None;
        for name in cluster.names() {
            let running = cluster.running(&name).ok_or(format!("{name} has ended"))?;
            let keys = Keys::of(&running.store, &tenant).map_err(|error| error.to_string())?;
            if let Err(why) = keys.check(&running.store, &tenant) {
                cluster.world.violated(format_args!("{name}: {why}"));
                return Err(why);
            }
            if common.replace(keys).is_some_and(|it| Some(it) != common) {
                return Err(format!("{name} has other keys of {tenant}"));
            }
        }
        let keys = common.unwrap_or_default();
        for face in 0..faces {
            check_coordinator(cluster, face, &tenant, &keys).await?;
        }
    }
    Ok(())
}

async fn check_coordinator(
    cluster: &SimCluster,
    face: usize,
    tenant: &str,
    keys: &Keys,
) -> Result<(), String> {
    let node = cluster.coordinator(face);
    let node = node.ok_or(format!("coordinator {face} does not run"))?;
    for usage in checker::Usage::all_of(tenant) {
        let model = keys.model(&usage);
        let read = Read {
            face,
            life: node.number,
            what: What::Usage(usage),
            consistency: Consistency::Session,
            after: None,
            timeout_ms: checker::CERTAIN_MS,
        };
        let shown = check_last(cluster, &node, read).await?;
        if shown != model {
            return Err(format!(
                "coordinator {face} shows {shown:?} of {tenant}, not {model:?}"
            ));
        }
    }
    Ok(())
}
