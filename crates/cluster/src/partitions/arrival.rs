//! Whether the restored stores of a node may join a cluster that has items of its own.
//!
//! Invariant: all of them get one verdict, before any is merged. A mark is judged against every
//! partition, because coordinators complete an erasure that one of them has.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::layout::Parts;
use crate::remotes::Connect;
use headcount_counter::{Harm, MergeHarm};
use headcount_log_amqp::{
    AmqpOptions, Announcement, HistoryCheck, HistoryVerdict, survey_counters,
};
use headcount_model::{CounterName, ErasedTenants, TenantName};
use headcount_rpc::{ColdEpochs, CountsQuery, Peer, QueryError, ReadRequirement, erased_tenants};

/// The most partitions whose announcements are received at once, each over a connection.
const SURVEYS_MAX: usize = 16;
/// The most tenants whose counts one query asks for.
const COUNTS_MAX: usize = 1_000;
/// How long a counter that is behind gets to apply the batches of a restored store.
const COVER_WAIT: Duration = Duration::from_secs(2);

/// A restored store that is not admitted yet.
#[derive(Clone)]
pub struct Arriving {
    /// The [number](super::ClusterPart::number) of its partition.
    pub part: usize,
    /// When its backup began, in Unix milliseconds.
    pub taken_at_ms: u64,
    /// Its counter.
    pub counter: Arc<dyn Peer>,
}

/// Judges the restored stores of one node.
pub struct Arrivals {
    amqp: AmqpOptions,
    parts: watch::Receiver<Parts>,
    connect: Connect,
    waiting: Mutex<Vec<Arriving>>,
    /// Held during a judgement. A refusal is final.
    refusal: tokio::sync::Mutex<Option<String>>,
}

/// The counters of each partition that was asked for.
type Heard = BTreeMap<usize, Vec<Arc<Announcement>>>;

/// A counter whose items a merge must not harm.
type Witness = Arc<dyn Peer>;

impl Arrivals {
    /// `amqp` is that of the whole cluster, and `parts` follows the settings.
    #[must_use]
    pub fn new(amqp: AmqpOptions, parts: watch::Receiver<Parts>, connect: Connect) -> Arc<Self> {
        Arc::new(Self {
            amqp,
            parts,
            connect,
            waiting: Mutex::default(),
            refusal: tokio::sync::Mutex::default(),
        })
    }

    /// Adds a store, when its counter starts. That listens for seconds before it asks.
    pub fn add(&self, store: Arriving) {
        self.waiting.lock().push(store);
    }

    /// What the logs of the node's counters ask.
    #[must_use]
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
        let (mut heard, mut harm) = (Heard::new(), MergeHarm::default());
        let mut judged = ErasedTenants::default();
        self.survey(&mut heard, stores.iter().map(|it| it.part).collect())
            .await?;
        for store in stores {
            let Some(witnesses) = self.witnesses(store, &heard, store.part).await? else {
                continue;
            };
            for live in &witnesses {
                let found = MergeHarm::of(&*store.counter, &**live).await;
                let found = found.map_err(failed(&**live))?;
                if !found.is_none() {
                    // Other replicas would show the same items once more.
                    harm.add_all(found);
                    break;
                }
            }
            // The marks that the cluster has already are no news in any partition.
            judged.extend(marks(&witnesses).await?.iter().cloned());
            let own = erased_tenants(&*store.counter).await;
            let own = own.map_err(failed(&*store.counter))?;
            let new = Vec::from_iter(own.iter().filter(|it| !judged.hides(it)).cloned());
            if !new.is_empty() {
                harm.add_all(self.erased_by(store, &new, &mut heard).await?);
                judged.extend(new);
            }
        }
        Ok(harm)
    }

    /// What the marks of these tenants would erase, in all partitions.
    async fn erased_by(
        &self,
        store: &Arriving,
        tenants: &[TenantName],
        heard: &mut Heard,
    ) -> Result<MergeHarm, String> {
        let all = 0..self.parts.borrow().len();
        self.survey(heard, all.clone().collect()).await?;
        let (mut items, mut erased) = (vec![0; tenants.len()], ErasedTenants::default());
        for part in all {
            let witnesses = self
                .witnesses(store, heard, part)
                .await?
                .unwrap_or_default();
            erased.extend(marks(&witnesses).await?.iter().cloned());
            for (names, items) in tenants.chunks(COUNTS_MAX).zip(items.chunks_mut(COUNTS_MAX)) {
                let counts = greatest_counts(&witnesses, names).await?;
                items
                    .iter_mut()
                    .zip(counts)
                    .for_each(|(sum, it)| *sum += it);
            }
        }
        let mut harm = MergeHarm::default();
        for (tenant, items) in tenants.iter().zip(items) {
            if items > 0 && !erased.hides(tenant) {
                harm.add(Harm::Erases, tenant.clone(), items);
            }
        }
        Ok(harm)
    }

    /// Adds the counters of those partitions that were not heard yet.
    async fn survey(&self, heard: &mut Heard, mut numbers: Vec<usize>) -> Result<(), String> {
        let parts = Arc::clone(&self.parts.borrow());
        let newest = self.waiting.lock().iter().map(|it| it.taken_at_ms).max();
        numbers.retain(|number| !heard.contains_key(number));
        for numbers in numbers.chunks(SURVEYS_MAX) {
            let each = numbers.iter().map(|it| parts[*it].amqp_of_all(&self.amqp));
            let surveys = join_all(Vec::from_iter(each.map(survey_counters))).await;
            for (number, counters) in numbers.iter().zip(surveys) {
                let counters = counters.map_err(|why| why.to_string())?;
                // Of two that arrive together, the older one is judged against the newer.
                let is_first = |it: &&Arc<Announcement>| it.is_arriving() && backup_ms(it) > newest;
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

    /// The counters that `store` is compared with in a partition; `None` if its backup is there
    /// already. Of the complete ones, one is enough.
    async fn witnesses(
        &self,
        store: &Arriving,
        heard: &Heard,
        part: usize,
    ) -> Result<Option<Vec<Witness>>, String> {
        let counters = heard.get(&part).map_or(&[][..], Vec::as_slice);
        let Some(concerned) = concerned(counters, store.taken_at_ms) else {
            return Ok(None);
        };
        let connect = |node: &&Announcement| {
            let name = CounterName::new(&node.name).ok_or("a counter has an invalid name")?;
            (self.connect)(name, node)
        };
        let mut witnesses: Vec<_> = concerned.iter().map(connect).collect::<Result<_, _>>()?;
        if concerned.first().is_some_and(|it| it.complete) {
            // One that is behind would take the cluster's own voids for new ones.
            let at = match part == store.part {
                true => covering(&*store.counter, &witnesses).await?,
                false => None,
            };
            witnesses = vec![witnesses.swap_remove(at.unwrap_or(0))];
        }
        Ok(Some(witnesses))
    }
}

fn backup_ms(node: &Announcement) -> Option<u64> {
    node.services.first()?.backup_ms
}

/// Which counters have items that a backup of this time must not harm: the complete ones with the
/// fullest first, or else all. `None` if one was admitted with this backup.
fn concerned(counters: &[Arc<Announcement>], taken_at_ms: u64) -> Option<Vec<&Announcement>> {
    let mut admitted = Vec::from_iter(counters.iter().map(|it| &**it));
    admitted.retain(|it| !it.is_arriving());
    if admitted.iter().any(|it| backup_ms(it) == Some(taken_at_ms)) {
        return None;
    }
    if admitted.iter().any(|it| it.complete) {
        admitted.retain(|it| it.complete);
    }
    admitted.sort_by_key(|it| std::cmp::Reverse(it.items));
    Some(admitted)
}

fn failed(counter: &dyn Peer) -> impl Fn(QueryError) -> String {
    move |error| format!("{}: {error}", counter.name())
}

/// The place of the first witness that has the recent batches of `restored`.
async fn covering(restored: &dyn Peer, witnesses: &[Witness]) -> Result<Option<usize>, String> {
    let mut requirement = ReadRequirement {
        whole_position: true,
        cold: ColdEpochs::Omitted,
        ..ReadRequirement::default()
    };
    let own = restored.coverage(&requirement).await;
    requirement.batches = own.map_err(failed(restored))?.covered;
    (requirement.whole_position, requirement.wait) = (false, COVER_WAIT);
    let asked = Vec::from_iter(witnesses.iter().map(|it| it.coverage(&requirement)));
    let mut answers = join_all(asked).await.into_iter();
    Ok(answers.position(|it| it.is_ok_and(|it| it.has_batches())))
}

/// The tenants that any of the witnesses has erased.
async fn marks(witnesses: &[Witness]) -> Result<ErasedTenants, String> {
    let mut marks = ErasedTenants::default();
    for counter in witnesses {
        let listed = erased_tenants(&**counter).await;
        marks.extend(listed.map_err(failed(&**counter))?.iter().cloned());
    }
    Ok(marks)
}

/// The greatest count of each tenant among the witnesses.
async fn greatest_counts(witnesses: &[Witness], names: &[TenantName]) -> Result<Vec<u64>, String> {
    let (query, mut greatest) = (CountsQuery(names.into()), vec![0; names.len()]);
    let nothing = ReadRequirement {
        cold: ColdEpochs::Omitted,
        ..ReadRequirement::default()
    };
    for counter in witnesses {
        let answer = counter.read(&query, &nothing).await;
        for (most, counts) in greatest
            .iter_mut()
            .zip(answer.map_err(failed(&**counter))?.value)
        {
            *most = counts.iter().sum::<u64>().max(*most);
        }
    }
    Ok(greatest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_log_amqp::{Role, ServiceClaim};

    /// Counters with the traits that their names tell, for a backup of the time 50.
    fn concerned_of(names: &[&str]) -> Option<Vec<String>> {
        let counter = |name: &&str| {
            let claim = ServiceClaim {
                backup_ms: Some(if name.contains("same") { 50 } else { 40 }),
                arriving: name.contains("arriving"),
                ..ServiceClaim::default()
            };
            Arc::new(Announcement {
                role: Role::Counter,
                name: (*name).to_owned(),
                complete: !name.contains("wiped"),
                items: u64::from(name.contains("full")),
                services: vec![claim],
                ..Announcement::default()
            })
        };
        let counters = Vec::from_iter(names.iter().map(counter));
        let concerned = concerned(&counters, 50)?;
        Some(concerned.iter().map(|it| it.name.clone()).collect())
    }

    #[test]
    fn a_backup_is_compared_with_what_is_live() {
        let all = ["arriving same", "wiped", "behind", "full"];
        assert_eq!(concerned_of(&all).expect("compared"), ["full", "behind"]);
        assert_eq!(concerned_of(&all[..2]).expect("compared"), ["wiped"]);
        assert_eq!(concerned_of(&["full", "same"]), None);
    }
}
