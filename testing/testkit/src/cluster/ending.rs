//! The final checks of a load: the cluster has exactly the posted items, whichever node answers.
//!
//! Invariant: every coordinator, and every running counter alone, returns the same counts, the same
//! items, the same pages and the same usage. With partitions, so do the counters without any one of
//! them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::checker::{Ledger, Shown, Usage, What, api, has_only_readings};
use crate::cluster::Cluster;
use crate::node::run;
use crate::wait;

/// Number of tenants on a page.
const LIMIT: usize = 7;

/// Number of items of each tenant that are read from every coordinator and every counter.
const ITEMS: u64 = 5;

/// A node whose exact counts differ from the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub who: String,
    /// The number of items that it lacks.
    pub lost: u64,
    /// The number of items that it counts, and that were not posted or are counted already.
    pub doubled: u64,
}

/// Asks every coordinator, and every running counter alone. Returns those whose counts differ from
/// the ledger.
///
/// # Panics
/// If the counts are right, and an item, a page or usage is not.
#[must_use]
pub async fn differences(cluster: &mut Cluster, ledger: &Ledger) -> Vec<Difference> {
    differences_beside_unnamed(cluster, ledger, &[]).await
}

/// Like [`differences`], if no coordinator names the counters in `unnamed`.
#[must_use]
pub async fn differences_beside_unnamed(
    cluster: &mut Cluster,
    ledger: &Ledger,
    unnamed: &[&str],
) -> Vec<Difference> {
    let mut found = differences_of_coordinators(cluster, ledger).await;
    if !found.is_empty() {
        return found;
    }
    let total: u64 = ledger.tenants().map(|(_, attempted)| attempted).sum();
    if cluster.setup.replicas.is_some() {
        return differences_without_each(cluster, ledger, total).await;
    }
    let names = cluster.running();
    wait::until("counters that hold everything", async || {
        let seen = cluster.counters(0).await?;
        let has_all = |name: &String| {
            let counter = seen.get(name);
            counter.is_some_and(|counter| counter["items"] == json!(total))
        };
        if names.iter().all(has_all) {
            Ok(())
        } else {
            Err(format!("{total} items, but {seen:?}"))
        }
    })
    .await;
    // Not earlier: a counter with an old data directory reports a possible loss only after it has
    // checked the broker, and fetches what it lacks while it is not complete.
    cluster.wait_until_complete().await;
    for name in &names {
        for other in names.iter().filter(|other| *other != name) {
            cluster.counter(other).process.pause();
        }
        let consistency = consistency_alone(name, unnamed);
        let who = format!("{name} alone");
        found.extend(difference(cluster, 0, consistency, ledger, &who).await);
        for other in names.iter().filter(|other| *other != name) {
            cluster.counter(other).process.resume();
        }
    }
    found
}

/// How to read from the only counter that answers. An unnamed one can't prove that it has every
/// coordinator's posts, so its answers are not exact.
fn consistency_alone(name: &str, unnamed: &[&str]) -> &'static str {
    if unnamed.contains(&name) {
        "eventual"
    } else {
        "session"
    }
}

/// Asks a cluster with partitions while each counter in turn is away. With two replicas, that asks
/// each of them alone.
async fn differences_without_each(
    cluster: &mut Cluster,
    ledger: &Ledger,
    total: u64,
) -> Vec<Difference> {
    cluster.replicas_hold(total).await;
    let mut found = Vec::new();
    for name in cluster.running() {
        cluster.counter(&name).process.pause();
        let who = format!("all but {name}");
        found.extend(difference(cluster, 0, "session", ledger, &who).await);
        cluster.counter(&name).process.resume();
    }
    found
}

/// Asks every coordinator. Returns those whose counts differ from the ledger.
pub async fn differences_of_coordinators(
    cluster: &mut Cluster,
    ledger: &Ledger,
) -> Vec<Difference> {
    let mut found = Vec::new();
    for coordinator in 0..cluster.coordinators().len() {
        let who = format!("coordinator {coordinator}");
        found.extend(difference(cluster, coordinator, "strong", ledger, &who).await);
    }
    found
}

/// Asserts that every counter has everything while all others are killed, because each of them got
/// a copy of what was acknowledged. No coordinator names the counters in `unnamed`.
pub async fn check_survivors(cluster: &mut Cluster, ledger: &Ledger, unnamed: &[&str]) {
    let losses = |cluster: &mut Cluster, name: &str| {
        let log = cluster.counter(name).process.log();
        log.matches("batches may have been lost").count()
    };
    let names = cluster.running();
    for name in &names {
        let others: Vec<&String> = names.iter().filter(|other| *other != name).collect();
        for other in &others {
            cluster.counter(other).process.kill();
            cluster.consumers(other, 0);
        }
        let who = format!("{name}, the only one that is left");
        let consistency = consistency_alone(name, unnamed);
        assert_eq!(
            difference(cluster, 0, consistency, ledger, &who).await,
            None
        );
        let before = Vec::from_iter(others.iter().map(|other| losses(cluster, other)));
        for other in &others {
            cluster.counter(other).process.restart();
        }
        for (other, before) in others.iter().zip(before) {
            // A counter has its old state until it reports a possible loss. That is before it
            // consumes, but an unnamed one must first hear a coordinator.
            cluster.consumers(other, 1);
            if unnamed.contains(&other.as_str()) {
                wait::until_blocking("the report of an unnamed counter", || {
                    let now = losses(cluster, other);
                    (now > before).ok_or(now)
                });
            }
        }
        cluster.wait_until_complete().await;
    }
}

/// Compares the answers of a coordinator with the ledger.
async fn difference(
    cluster: &mut Cluster,
    coordinator: usize,
    consistency: &str,
    ledger: &Ledger,
    who: &str,
) -> Option<Difference> {
    let options = format!("consistency={consistency}");
    let mut ask = async |path: &str| match consistency {
        "eventual" => cluster.get(coordinator, path).await.json,
        _ => exact(cluster, coordinator, path).await,
    };
    let tenants: Vec<_> = ledger
        .tenants()
        .map(|(name, attempted)| (name.to_owned(), attempted))
        .collect();
    let named: String = tenants
        .iter()
        .map(|(name, _)| format!("&tenant={name}"))
        .collect();
    let path = format!("/counts?{options}{named}");
    let counts = ask(&path).await;
    let counts = rows(&counts["counts"]);
    if counts != tenants {
        let beyond = |some: &[(String, u64)], other: &[(String, u64)]| {
            let pairs = some.iter().zip(other);
            pairs
                .map(|(some, other)| some.1.saturating_sub(other.1))
                .sum()
        };
        return Some(Difference {
            who: who.to_owned(),
            lost: beyond(&tenants, &counts),
            doubled: beyond(&counts, &tenants),
        });
    }

    for (tenant, attempted) in &tenants {
        let step = attempted.div_ceil(ITEMS).max(1) as usize;
        let numbers = (0..*attempted).step_by(step).chain([attempted - 1]);
        for id in numbers.filter_map(|number| ledger.id(tenant, number)) {
            let path = format!("/items/{tenant}/ids/{id}?{options}");
            let answer = ask(&path).await;
            assert_eq!(answer["counted"], true, "{who}: {tenant}, {id}");
        }
        let path = format!("/items/{tenant}/ids/i{attempted}?{options}");
        let answer = ask(&path).await;
        assert_eq!(answer["counted"], false, "{who}: {tenant}, i{attempted}");
    }

    let mut listed = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!("/tenants?{options}&limit={LIMIT}{cursor}");
        let page = ask(&path).await;
        listed.extend(rows(&page["tenants"]));
        let Some(next) = page["next_cursor"].as_str() else {
            break;
        };
        cursor = format!("&cursor={next}");
    }
    listed.retain(|(name, count)| *count > 0 || !has_only_readings(name));
    assert_eq!(listed, tenants, "{who}");
    check_usage(cluster, coordinator, &options, ledger, who).await;
    None
}

/// Asserts that every bucket of the tenants with events is that of the model.
async fn check_usage(
    cluster: &mut Cluster,
    coordinator: usize,
    options: &str,
    ledger: &Ledger,
    who: &str,
) {
    let dated = ledger.possible_sightings().map(|(tenant, ..)| tenant);
    for usage in BTreeSet::from_iter(dated)
        .into_iter()
        .flat_map(Usage::all_of)
    {
        let path = api::usage_path(&usage) + options;
        let json = exact(cluster, coordinator, &path).await;
        let shown = api::parse(&json, &What::Usage(usage.clone())).map(|answer| answer.shown);
        assert_eq!(shown, Some(ledger.model(&usage)), "{who}: {path}");
        if let Some(Shown::Usage { total, .. }) = shown.filter(|_| usage.is_all_new()) {
            let count = ledger.attempted(&usage.tenant);
            assert_eq!(
                total + ledger.undated(&usage.tenant),
                count,
                "{who}: {path}"
            );
        }
    }
}

impl Cluster {
    /// Stops everything as an operator does. Then a recount of each data directory must find
    /// `items` items of `tenants` tenants. With partitions, all together must find each replica.
    pub fn stop_and_verify(&mut self, tenants: usize, items: u64) {
        for member in &mut self.coordinators {
            if member.process.runs() {
                assert_eq!(member.process.terminate().code(), Some(0), "a clean stop");
            }
        }
        let mut in_partitions = 0;
        for (name, member) in &mut self.counters {
            if !member.process.runs() {
                continue;
            }
            assert_eq!(
                member.process.terminate().code(),
                Some(0),
                "{name}: a clean stop"
            );
            let data_dir = member.data_dir.display().to_string();
            let verified = run(&["verify", "--data-dir", &data_dir]);
            let report = format!("{name}: {}{}", verified.stdout, verified.stderr);
            assert!(verified.status.success(), "{report}");
            match verified.stdout.split_once("are here and intact: ") {
                Some((_, total)) => {
                    let number = total.split(' ').next().and_then(|word| word.parse().ok());
                    in_partitions += number.unwrap_or(0);
                }
                None => assert_eq!(
                    verified
                        .stdout
                        .split("Readings: ")
                        .next()
                        .unwrap_or_default(),
                    format!(
                        "{tenants} tenant{}, {items} item{}: all counts agree\n",
                        if tenants == 1 { "" } else { "s" },
                        if items == 1 { "" } else { "s" }
                    ),
                    "{report}"
                ),
            }
        }
        assert_eq!(in_partitions, self.setup.replicas.unwrap_or(0) * items);
        self.assert_no_password();
    }

    /// Waits until the queue of a counter has `count` consumers.
    fn consumers(&self, name: &str, count: u64) {
        let node = self.broker.nodes().last().expect("a node");
        let queue = Self::queue(name);
        let what = format!("{count} consumers of {queue}");
        wait::until_blocking(&what, || match self.vhost.consumers(node, &queue) {
            Ok(seen) if seen == count => Ok(()),
            seen => Err(seen),
        });
    }

    /// Asserts that a coordinator's exact answers show the items `0` to `count - 1` of a tenant and
    /// no others: in its count, in single items, and in the listing.
    pub async fn shows(&mut self, coordinator: usize, tenant: &str, count: u64, options: &str) {
        let counted = self.exact_count(coordinator, tenant, options).await;
        assert_eq!(counted, count, "{tenant}");
        for id in [0, count / 2, count.saturating_sub(1), count] {
            let path = format!("/items/{tenant}/ids/{id}?{options}");
            let answer = exact(self, coordinator, &path).await;
            assert_eq!(answer["counted"], id < count, "{tenant}, {id}");
        }
        let path = format!("/tenants?prefix={tenant}&limit=1&{options}");
        let page = exact(self, coordinator, &path).await;
        assert_eq!(page["next_cursor"], Value::Null, "{page}");
        let listed = Vec::from_iter((count > 0).then(|| (tenant.to_owned(), count)));
        assert_eq!(rows(&page["tenants"]), listed);
    }

    /// Asserts that no answer about a tenant is exact: not its count, not the item `0`, and not a
    /// listing.
    pub async fn shows_nothing_exactly(&mut self, tenant: &str, timeout_ms: u64) {
        for path in [
            format!("/items/{tenant}/count?"),
            format!("/items/{tenant}/ids/0?"),
            format!("/tenants?prefix={tenant}&"),
        ] {
            let path = format!("{path}timeout_ms={timeout_ms}");
            let answer = self.get(0, &path).await;
            assert_ne!(answer.json["exact"], true, "{path}: {}", answer.text);
        }
    }
}

/// The first exact answer to a request.
pub(super) async fn exact(cluster: &mut Cluster, coordinator: usize, path: &str) -> Value {
    wait::until(&format!("an exact answer to {path}"), async || {
        let answer = cluster.try_get(coordinator, path).await;
        let answer = answer.map_err(|why| why.to_string())?;
        match answer.json["exact"] {
            Value::Bool(true) => Ok(answer.json),
            _ => Err(answer.text),
        }
    })
    .await
}

/// The tenants of an answer, with their counts.
fn rows(json: &Value) -> Vec<(String, u64)> {
    let rows = json.as_array().expect("an array").iter();
    let row = |row: &Value| {
        let tenant = row["tenant"].as_str().expect("a name");
        (tenant.to_owned(), row["count"].as_u64().expect("a number"))
    };
    rows.map(row).collect()
}
