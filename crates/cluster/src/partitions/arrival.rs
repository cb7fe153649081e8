//! Decides whether a node's restored stores may join a cluster that already has data.
//!
//! Invariant: all restored stores of a node get one verdict, before any is merged. An erasure mark
//! is checked against every partition, because coordinators spread an erasure from one partition to
//! the rest. So is a horizon, because one partition that refuses a period fails the whole read.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::layout::Parts;
use super::witness::{Witness, first_to_apply, first_with_history};
use crate::remotes::Connect;
use headcount_counter::MergeHarm;
use headcount_log_amqp::{
    AmqpOptions, Announcement, HistoryCheck, HistoryVerdict, publish_barrier, survey_counters,
};
use headcount_model::{ErasedTenants, Horizon};
use headcount_replication::CounterName;
use headcount_rpc::{Peer, QueryError, erased_tenants};

/// The most partitions that are surveyed concurrently. Each survey opens a broker connection.
const SURVEYS_MAX: usize = 16;

/// A restored store that is not admitted yet.
#[derive(Clone)]
pub struct Arriving {
    /// The [number](super::ClusterPart::number) of the store's partition.
    pub part: usize,
    /// When the backup began, in Unix milliseconds.
    pub taken_at_ms: u64,
    /// The counter that serves the store.
    pub counter: Arc<dyn Peer>,
}

/// Judges the restored stores of one node.
pub struct Arrivals {
    amqp: AmqpOptions,
    parts: watch::Receiver<Parts>,
    connect: Connect,
    waiting: Mutex<Vec<Arriving>>,
    /// Why the stores were refused, which is final. The lock also serializes the checks.
    refusal: tokio::sync::Mutex<Option<String>>,
}

/// The announced counters of each surveyed partition.
type Heard = BTreeMap<usize, Vec<Arc<Announcement>>>;

/// The counters of a partition that a restored store is compared with.
#[derive(Default)]
struct Witnesses {
    counters: Vec<Witness>,
    /// Whether the counters are complete, in which case comparing with one is enough.
    are_complete: bool,
    /// Whether the counters belong to the same service as the restored store.
    are_same_service: bool,
}

impl Witnesses {
    /// The harm that merging `restored` would do in this partition, ignoring erasure marks and the
    /// horizon. Complete witnesses must be up to date.
    async fn harmed_by(&self, restored: &dyn Peer) -> Result<MergeHarm, String> {
        for live in &self.counters {
            let found = if self.are_complete {
                MergeHarm::of_up_to_date(restored, &**live, self.are_same_service).await
            } else {
                MergeHarm::of(restored, &**live).await
            };
            let found = found.map_err(failed(&**live))?;
            // Other replicas would show the same items once more.
            if !found.is_none() {
                return Ok(found);
            }
        }
        Ok(MergeHarm::default())
    }

    /// The counters whose content must be read: all, or only the largest if they are complete.
    fn required(&self) -> &[Witness] {
        match self.counters.get(..1) {
            Some(largest) if self.are_complete => largest,
            _ => &self.counters,
        }
    }

    /// The tenants that any of the counters has erased. The largest counter may be the one that has
    /// not applied an erasure yet, so the others are asked too, but need not answer.
    async fn marks(&self) -> Result<ErasedTenants, String> {
        let mut marks = ErasedTenants::default();
        for (number, counter) in self.counters.iter().enumerate() {
            match erased_tenants(&**counter).await {
                Ok(listed) => marks.extend(listed.iter().cloned()),
                Err(why) if number < self.required().len() => return Err(failed(&**counter)(why)),
                Err(_) => {}
            }
        }
        Ok(marks)
    }
}

/// What the marks of `tenants` would erase in `partitions`, except marks that the cluster has.
async fn erasure_harm(
    partitions: &[Witnesses],
    tenants: &ErasedTenants,
) -> Result<MergeHarm, String> {
    let mut tenants = tenants.clone();
    for witnesses in partitions {
        tenants = without(&tenants, &witnesses.marks().await?);
    }
    let mut harm = MergeHarm::default();
    for witnesses in partitions {
        for live in witnesses.required() {
            let found = MergeHarm::of_erasure(&**live, &tenants).await;
            let found = found.map_err(failed(&**live))?;
            if !found.is_none() {
                harm.add_all(found);
                break;
            }
        }
    }
    Ok(harm)
}

impl Arrivals {
    /// Creates the admission check. `amqp` holds the cluster-wide options; `parts` tracks the
    /// settings.
    pub fn new(amqp: AmqpOptions, parts: watch::Receiver<Parts>, connect: Connect) -> Arc<Self> {
        Arc::new(Self {
            amqp,
            parts,
            connect,
            waiting: Mutex::default(),
            refusal: tokio::sync::Mutex::default(),
        })
    }

    /// Registers a store when its counter starts. Counters listen for several seconds before asking
    /// for a verdict, which leaves time to register all stores.
    pub fn add(&self, store: Arriving) {
        self.waiting.lock().push(store);
    }

    /// Returns the callback through which the counters' logs ask for the verdict.
    pub fn check(self: &Arc<Self>) -> HistoryCheck {
        let arrivals = Arc::clone(self);
        HistoryCheck(Arc::new(move || Arc::clone(&arrivals).verdict().boxed()))
    }

    async fn verdict(self: Arc<Self>) -> HistoryVerdict {
        let mut refusal = self.refusal.lock().await;
        if refusal.is_none() {
            let stores = self.waiting.lock().clone();
            match self.judge(&stores).await {
                Ok(harm) => *refusal = (!harm.is_none()).then(|| harm.to_string()),
                Err(why) => return HistoryVerdict::Unknown(why),
            }
            self.waiting.lock().drain(..stores.len());
        }
        let refusal = refusal.clone();
        refusal.map_or(HistoryVerdict::Harmless, HistoryVerdict::Harmful)
    }

    async fn judge(&self, stores: &[Arriving]) -> Result<MergeHarm, String> {
        let mut heard = Heard::new();
        let mut harm = MergeHarm::default();
        let mut judged = ErasedTenants::default();
        let mut judged_horizon = Horizon::NONE;
        self.survey(&mut heard, stores.iter().map(|store| store.part).collect())
            .await?;
        for store in stores {
            let Some(mut witnesses) = self.witnesses(store, &heard, store.part)? else {
                continue;
            };
            if witnesses.are_complete {
                witnesses.counters = vec![self.up_to_date(store, &witnesses.counters).await?];
            }
            harm.add_all(witnesses.harmed_by(&*store.counter).await?);
            let own = horizon(&*store.counter).await?;
            if own > judged_horizon {
                harm.add_all(self.expired_by(store, own, &mut heard).await?);
                judged_horizon = own;
            }
            // Erasure marks that the cluster already has cannot cause new harm in any partition.
            judged.extend(witnesses.marks().await?.iter().cloned());
            let own = erased_tenants(&*store.counter).await;
            let new = without(&own.map_err(failed(&*store.counter))?, &judged);
            if !new.is_empty() {
                harm.add_all(self.erased_by(store, &new, &mut heard).await?);
                judged.extend(new.iter().cloned());
            }
        }
        let backups = Vec::from_iter(stores.iter().map(|store| (store.part, store.taken_at_ms)));
        match half_admitted(&heard, &backups) {
            Some(other) if !harm.is_none() => {
                Err(format!("{} is joining with the same backup", other.name))
            }
            _ => Ok(harm),
        }
    }

    /// Finds a complete counter that has the store's batches or, failing that, has drained its
    /// queue.
    async fn up_to_date(&self, store: &Arriving, complete: &[Witness]) -> Result<Witness, String> {
        let holder = first_with_history(complete, &*store.counter).await;
        if let Some(live) = holder.map_err(failed(&*store.counter))? {
            return Ok(live);
        }
        let amqp = self.parts.borrow()[store.part].amqp_of_all(&self.amqp);
        let barrier = publish_barrier(amqp).await.map_err(|why| why.to_string())?;
        let live = first_to_apply(complete, barrier).await;
        live.ok_or_else(|| "no complete counter has caught up with its queue".to_owned())
    }

    /// What the marks of these tenants would erase, in all partitions.
    async fn erased_by(
        &self,
        store: &Arriving,
        tenants: &ErasedTenants,
        heard: &mut Heard,
    ) -> Result<MergeHarm, String> {
        let all = 0..self.parts.borrow().len();
        self.survey(heard, all.clone().collect()).await?;
        let each = all.map(|part| Ok(self.witnesses(store, heard, part)?.unwrap_or_default()));
        erasure_harm(&each.collect::<Result<Vec<_>, String>>()?, tenants).await
    }

    /// The harm that the horizon of `store` would do: none if any partition has already reached it.
    async fn expired_by(
        &self,
        store: &Arriving,
        own: Horizon,
        heard: &mut Heard,
    ) -> Result<MergeHarm, String> {
        let all = 0..self.parts.borrow().len();
        // The cluster's own backup rarely needs to wait for other partitions.
        for numbers in [vec![store.part], all.clone().collect()] {
            self.survey(heard, numbers).await?;
            let nodes: Vec<_> = heard.values().flatten().cloned().collect();
            for node in nodes {
                if !node.is_arriving() && horizon(&*self.connect_to(&node)?).await? >= own {
                    return Ok(MergeHarm::default());
                }
            }
        }
        for part in all {
            let witnesses = self.witnesses(store, heard, part)?.unwrap_or_default();
            for live in witnesses.counters {
                let found = MergeHarm::of_expiry(&*live, own).await;
                let found = found.map_err(failed(&*live))?;
                if !found.is_none() {
                    return Ok(found);
                }
            }
        }
        Ok(MergeHarm::default())
    }

    fn connect_to(&self, node: &Announcement) -> Result<Witness, String> {
        let name = CounterName::new(&node.name).ok_or("a counter has an invalid name")?;
        (self.connect)(name, node)
    }

    /// Surveys the partitions in `numbers` that are not in `heard` yet, and adds their counters.
    async fn survey(&self, heard: &mut Heard, mut numbers: Vec<usize>) -> Result<(), String> {
        let parts = Arc::clone(&self.parts.borrow());
        let newest = self
            .waiting
            .lock()
            .iter()
            .map(|store| store.taken_at_ms)
            .max();
        numbers.retain(|number| !heard.contains_key(number));
        for numbers in numbers.chunks(SURVEYS_MAX) {
            let each = numbers
                .iter()
                .map(|number| parts[*number].amqp_of_all(&self.amqp));
            let surveys = join_all(Vec::from_iter(each.map(survey_counters))).await;
            for (number, counters) in numbers.iter().zip(surveys) {
                let counters = counters.map_err(|why| why.to_string())?;
                // When two backups arrive together, the newer joins first and the older is checked
                // against it.
                let is_first =
                    |node: &&Arc<Announcement>| node.is_arriving() && backup_ms(node) > newest;
                if let Some(first) = counters.iter().find(is_first) {
                    return Err(format!(
                        "{} has a newer backup, and joins first",
                        first.name
                    ));
                }
                heard.insert(*number, counters);
            }
        }
        Ok(())
    }

    /// The counters to compare `store` with in a partition; `None` if the partition has already
    /// admitted the same backup.
    fn witnesses(
        &self,
        store: &Arriving,
        heard: &Heard,
        part: usize,
    ) -> Result<Option<Witnesses>, String> {
        let counters = heard.get(&part).map_or(&[][..], Vec::as_slice);
        let Some(concerned) = concerned(counters, store.taken_at_ms) else {
            return Ok(None);
        };
        let connect = |node: &&Announcement| self.connect_to(node);
        let own = counters
            .iter()
            .find(|node| node.name == store.counter.name());
        let is_same_service = |node: &&Announcement| {
            let claims = own.and_then(|own| own.services.first().zip(node.services.first()));
            claims.is_some_and(|(own, its)| own.service.is_same(&its.service))
        };
        Ok(Some(Witnesses {
            are_same_service: concerned.iter().any(is_same_service),
            counters: concerned.iter().map(connect).collect::<Result<_, _>>()?,
            are_complete: concerned.first().is_some_and(|node| node.complete),
        }))
    }
}

fn backup_ms(node: &Announcement) -> Option<u64> {
    node.services.first()?.backup_ms
}

/// Finds an arriving counter whose node has the same `backups` (partition and time), and is already
/// admitted with one of them. A node's stores share one verdict but announce it separately.
/// Meanwhile, if its partitions are from different backups, one would seem to harm the other.
fn half_admitted<'h>(heard: &'h Heard, backups: &[(usize, u64)]) -> Option<&'h Announcement> {
    let same = backups.iter().flat_map(|(part, taken_at_ms)| {
        let counters = heard.get(part).into_iter().flatten();
        counters.filter(|counter| backup_ms(counter) == Some(*taken_at_ms))
    });
    let (arriving, admitted): (Vec<_>, Vec<_>) = same.partition(|counter| counter.is_arriving());
    let found = arriving
        .into_iter()
        .find(|counter| admitted.iter().any(|other| other.url == counter.url));
    found.map(|counter| &**counter)
}

/// Selects the counters that the backup must not harm, largest first: the complete counters, or all
/// admitted ones if none is complete. `None` if a counter was admitted with this backup.
fn concerned(counters: &[Arc<Announcement>], taken_at_ms: u64) -> Option<Vec<&Announcement>> {
    let mut admitted = Vec::from_iter(counters.iter().map(|node| &**node));
    admitted.retain(|node| !node.is_arriving());
    if admitted
        .iter()
        .any(|node| backup_ms(node) == Some(taken_at_ms))
    {
        return None;
    }
    if admitted.iter().any(|node| node.complete) {
        admitted.retain(|node| node.complete);
    }
    admitted.sort_by_key(|node| std::cmp::Reverse(node.items));
    Some(admitted)
}

async fn horizon(counter: &dyn Peer) -> Result<Horizon, String> {
    Ok(counter.status().await.map_err(failed(counter))?.horizon)
}

fn failed(counter: &dyn Peer) -> impl Fn(QueryError) -> String {
    move |error| format!("{}: {error}", counter.name())
}

fn without(tenants: &ErasedTenants, others: &ErasedTenants) -> ErasedTenants {
    let mut rest = ErasedTenants::default();
    rest.extend(
        tenants
            .iter()
            .filter(|tenant| !others.hides(tenant))
            .cloned(),
    );
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_counter::CounterTask;
    use headcount_log_amqp::{Role, ServiceClaim};
    use headcount_model::{ItemHash, Partitioning, TenantItems, TenantName};
    use headcount_store::Store;
    use headcount_store::memory::MemoryStore;

    /// The name encodes the counter's properties. Its first word is the node.
    fn counter(name: &&str) -> Arc<Announcement> {
        let claim = ServiceClaim {
            backup_ms: Some(if name.contains("same") { 50 } else { 40 }),
            arriving: name.contains("arriving"),
            ..ServiceClaim::default()
        };
        Arc::new(Announcement {
            role: Role::Counter,
            name: (*name).to_owned(),
            url: name.split(' ').take(1).collect(),
            complete: !name.contains("wiped"),
            items: u64::from(name.contains("full")),
            services: vec![claim],
            ..Announcement::default()
        })
    }

    /// Runs `concerned` for a backup taken at time 50.
    fn concerned_of(names: &[&str]) -> Option<Vec<String>> {
        let counters = Vec::from_iter(names.iter().map(counter));
        let concerned = concerned(&counters, 50)?;
        Some(concerned.iter().map(|node| node.name.clone()).collect())
    }

    #[test]
    fn a_backup_is_compared_with_admitted_counters() {
        let all = ["arriving same", "wiped", "behind", "full"];
        assert_eq!(concerned_of(&all).expect("compared"), ["full", "behind"]);
        assert_eq!(concerned_of(&all[..2]).expect("compared"), ["wiped"]);
        assert_eq!(concerned_of(&["full", "same"]), None);
    }

    #[test]
    fn a_refusal_waits_only_for_a_node_that_is_half_admitted_with_the_same_backups() {
        let found = |first: &str, second: &str| {
            let heard = Heard::from([(0, vec![counter(&first)]), (1, vec![counter(&second)])]);
            half_admitted(&heard, &[(0, 40), (1, 50)]).map(|counter| counter.name.clone())
        };
        let second = "c2 same arriving";
        assert_eq!(found("c2", second).as_deref(), Some(second));
        // Two nodes with a harmful backup must not wait for each other.
        assert_eq!(found("c2 arriving", second), None);
        assert_eq!(found("c3", second), None, "another node");
        assert_eq!(found("c2 same", second), None, "another first backup");
        assert_eq!(found("c2", "c2 arriving"), None, "another second backup");
        assert_eq!(found("c2", "c2 same"), None, "admitted as a whole");
    }

    #[tokio::test]
    async fn a_mark_is_harmless_if_any_complete_counter_has_it() {
        let tenant = TenantName::new("t").expect("valid");
        let partitioning = Partitioning::SINGLE;
        let holding = |items: TenantItems| -> Witness {
            let mut store = MemoryStore::default();
            let inserted = store.insert_all(&[items], None);
            inserted.expect("inserted");
            store.commit().expect("commits");
            Arc::new(CounterTask::new("c".into(), 1, store, headcount_log::local().1).1)
        };
        let lagging = holding(TenantItems {
            tenant: tenant.clone().into(),
            hashes: [ItemHash::of_id("5")].into(),
        });
        let current = holding(TenantItems::mark(&tenant, partitioning));
        let mut marks = ErasedTenants::default();
        marks.insert(tenant);
        let harm = async |counters| {
            let witnesses = Witnesses {
                counters,
                are_complete: true,
                are_same_service: true,
            };
            let harm = erasure_harm(&[witnesses], &marks).await;
            harm.expect("answers").to_string()
        };
        let alone = harm(vec![Arc::clone(&lagging)]).await;
        assert_eq!(alone, r#"erase for good 1 item of "t""#);
        assert_eq!(harm(vec![lagging, current]).await, "");
    }
}
