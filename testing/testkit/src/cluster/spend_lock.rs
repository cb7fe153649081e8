//! Single spends, and what the coordinators of a cluster report about the spend lock.
//!
//! Invariant: these spends never touch a quota of the checked spenders.

use serde_json::json;

use super::Cluster;
use crate::node::ApiResponse;
use crate::wait;

impl Cluster {
    pub const SPEND_LOCK: &str = "headcount.spend-lock";

    /// Sends one spend that is far below its limit.
    pub async fn spend(&mut self, number: usize, id: &str) -> ApiResponse {
        let body = json!({
            "tenant": "single-spends", "id": id, "time": "2025-05-14T09:00:00Z",
            "values": {"tokens": 1}, "limits": [{"meter": "tokens", "max": 1_000}],
        });
        let url = self.coordinator(number).process.url() + "/spend";
        ApiResponse::of(self.http.post(url).json(&body)).await
    }

    /// Repeats a spend until it is admitted. The first spend gives its coordinator the lock.
    pub async fn spend_surely(&mut self, number: usize, id: &str) {
        wait::until("an admitted spend", async || {
            let answer = self.spend(number, id).await;
            (answer.status == 200).ok_or(answer.text)
        })
        .await;
    }

    /// Waits until exactly one running coordinator claims the lock, and returns its number.
    pub async fn spend_lock_holder(&mut self) -> usize {
        wait::until("one holder of the spend lock", async || {
            let mut holders = Vec::new();
            for number in 0..self.coordinators.len() {
                if self.coordinator(number).process.runs() {
                    let url = self.coordinator(number).process.url();
                    let listed = self.get(number, "/counters").await.json;
                    holders.extend((listed["spend_lock"]["url"] == url).then_some(number));
                }
            }
            match holders[..] {
                [holder] => Ok(holder),
                _ => Err(holders),
            }
        })
        .await
    }

    /// The value of a coordinator's metric without labels.
    pub async fn metric(&mut self, number: usize, name: &str) -> Option<u64> {
        let text = self.get(number, "/metrics").await.text;
        let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
        text.lines().find_map(value)
    }

    pub async fn wait_for_metric(&mut self, number: usize, name: &str, value: u64) {
        let what = format!("{name} {value} at coordinator {number}");
        wait::until(&what, async || {
            let seen = self.metric(number, name).await;
            (seen == Some(value)).ok_or(seen)
        })
        .await;
    }
}
