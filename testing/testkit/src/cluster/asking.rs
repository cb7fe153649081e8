//! Requests to the nodes of a cluster, and waits for conditions that their answers show.
//!
//! Invariant: every condition is visible to clients.

use std::collections::BTreeMap;

use reqwest::StatusCode;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::node::ApiResponse;
use crate::wait;

impl Cluster {
    /// Sends a request to a coordinator.
    ///
    /// # Errors
    /// If there is no answer.
    pub async fn try_get(&mut self, number: usize, path: &str) -> reqwest::Result<ApiResponse> {
        let url = format!("{}{path}", self.coordinator(number).process.url());
        ApiResponse::try_of(self.http.get(url)).await
    }

    #[track_caller]
    pub fn get(&mut self, number: usize, path: &str) -> impl Future<Output = ApiResponse> {
        let url = format!("{}{path}", self.coordinator(number).process.url());
        ApiResponse::of(self.http.get(url))
    }

    /// Posts until the items are acknowledged, and returns the answer.
    pub async fn post_surely(&mut self, number: usize, body: &Value) -> ApiResponse {
        let url = format!("{}/items", self.coordinator(number).process.url());
        let http = self.http.clone();
        wait::until("an acknowledged post", async || {
            let answer = ApiResponse::try_of(http.post(&url).json(body)).await;
            let answer = answer.map_err(|why| why.to_string())?;
            match answer.status {
                StatusCode::OK => Ok(answer),
                _ => Err(answer.text),
            }
        })
        .await
    }

    /// The count of a tenant. Waits until it is exact.
    pub async fn exact_count(&mut self, number: usize, tenant: &str, options: &str) -> u64 {
        let url = self.coordinator(number).process.url();
        let url = format!("{url}/items/{tenant}/count?{options}");
        let http = self.http.clone();
        wait::until("an exact count", async || {
            let answer = ApiResponse::try_of(http.get(&url)).await;
            let answer = answer.map_err(|why| why.to_string())?;
            match (answer.status, &answer.json["exact"]) {
                (StatusCode::OK, Value::Bool(true)) => Ok(answer.json["count"].as_u64()),
                _ => Err(answer.text),
            }
        })
        .await
        .expect("a number")
    }

    /// The counters by name, as a coordinator reports them.
    pub async fn counters(&mut self, number: usize) -> Result<BTreeMap<String, Value>, String> {
        let answer = self.try_get(number, "/counters").await;
        let answer = answer.map_err(|why| why.to_string())?;
        let listed = answer.json["counters"].as_array().cloned();
        let listed = listed.ok_or_else(|| answer.text.clone())?;
        let named = |counter: Value| {
            (
                counter["name"].as_str().unwrap_or_default().to_owned(),
                counter,
            )
        };
        Ok(listed.into_iter().map(named).collect())
    }

    /// Waits until every coordinator reports `state` for counter `name`, or for all partitions that
    /// it holds.
    pub async fn wait_for_state(&mut self, name: &str, state: &str) {
        for number in 0..self.coordinators().len() {
            let what = format!("counter {name} that is {state} for coordinator {number}");
            wait::until(&what, async || {
                let counters = self.counters(number).await?;
                let mut its = counters.iter().filter(|(listed, _)| is_of(listed, name));
                match its.clone().count() {
                    0 => Err(format!("{counters:?}")),
                    _ if its.all(|(_, counter)| counter["state"] == json!(state)) => Ok(()),
                    _ => Err(format!("{counters:?}")),
                }
            })
            .await;
        }
    }

    /// Waits until a counter has this number of items.
    pub async fn counter_holds(&mut self, name: &str, items: u64) {
        let what = format!("counter {name} with {items} items");
        wait::until(&what, async || {
            let counters = self.counters(0).await?;
            match counters.get(name) {
                Some(counter) if counter["items"] == json!(items) => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
    }

    /// Waits until the replicas of a cluster with partitions are complete, and each of `items`
    /// items is in all of its own. Returns the replicas by name.
    pub async fn replicas_hold(&mut self, items: u64) -> BTreeMap<String, Value> {
        let all = items * self.setup.replicas.expect("partitions");
        wait::until(&format!("replicas with {all} items"), async || {
            let replicas = self.counters(0).await?;
            let complete = replicas
                .values()
                .filter(|replica| replica["state"] == "complete");
            let held: u64 = complete
                .filter_map(|replica| replica["items"].as_u64())
                .sum();
            if held == all {
                Ok(replicas)
            } else {
                Err(format!("{held}: {replicas:?}"))
            }
        })
        .await
    }

    /// The queues of a counter: with partitions, one for each of its directories.
    fn queues(&self, name: &str) -> Vec<String> {
        if self.setup.replicas.is_none() {
            return vec![Self::queue(name)];
        }
        let entries = std::fs::read_dir(self.data_dir(name)).expect("listed");
        let dirs = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let queue = |dir: String| {
            let (partition, _) = dir.split_once("of")?;
            Some(format!("headcount.{dir}.items.0.{name}-{partition}"))
        };
        dirs.filter_map(queue).collect()
    }

    /// Waits until every counter's queue has `count` voting members, so that a node of the broker
    /// may be lost. Asks node `number`.
    pub async fn wait_for_members(&self, number: usize, count: u64) {
        for queue in self.counters.keys().flat_map(|name| self.queues(name)) {
            let node = self.broker.node(number);
            wait::until(&format!("{count} members of {queue}"), async || match self
                .vhost
                .voters(node, &queue)?
            {
                seen if seen == count => Ok(()),
                members => Err(members.to_string()),
            })
            .await;
        }
    }

    /// Waits until every running counter is complete.
    pub async fn wait_until_complete(&mut self) {
        for name in self.running() {
            self.wait_for_state(&name, "complete").await;
        }
    }
}

/// Whether a listed counter is `name`, or its replica of a partition.
fn is_of(listed: &str, name: &str) -> bool {
    let rest = listed.strip_prefix(name);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("-p"))
}
