//! A task that panics ends its process.
//!
//! Invariant: every supervised task is made to panic, in each kind of node that notices it in a
//! different way.

use std::time::{Duration, Instant};

use headcount_runtime::supervisor::Task;
use reqwest::Client;
use serde_json::json;

use crate::cluster::{Cluster, Setup};
use crate::node::{headcount, items};
use crate::process::Process;
use crate::wait::TEST_TIMEOUT;
use headcount_testkit::Signal;
use headcount_testkit::certificate::Certificate;

/// The interval between two checks of the processes that still run.
const PAUSE: Duration = Duration::from_millis(100);

/// Timeout of a request to a node, which may never answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// The commands that start a node with this task.
fn homes(task: Task) -> &'static [&'static str] {
    match task {
        Task::Signals => &["serve", "coordinator", "counter"],
        Task::CounterThread | Task::StoreFlush => &["serve", "counter"],
        Task::Batcher | Task::Barriers | Task::Dashboard => &["serve", "coordinator"],
        // Behind a broker, a counter always runs on its thread.
        Task::Certificate
        | Task::Counter
        | Task::Keys
        | Task::MetricsUpkeep
        | Task::StoreCompaction => &["serve"],
        Task::StartupRead
        | Task::Maintenance
        | Task::ReadRounds
        | Task::Sentinels
        | Task::LogState
        | Task::SpendLock
        | Task::BrokerWatch
        | Task::QueryBatcher
        | Task::Announcer
        | Task::DivisionAnnouncer
        | Task::Listener
        | Task::PartitionPublisher
        | Task::PublisherLink => &["coordinator"],
        Task::Members | Task::ConflictDetector | Task::QueueMonitor => &["coordinator", "counter"],
        Task::Session | Task::Acknowledger | Task::DivisionListener | Task::AntiEntropy => {
            &["counter"]
        }
    }
}

/// A process in which one task panics as soon as it runs.
struct Victim {
    task: Task,
    command: &'static str,
    process: Process,
}

impl Victim {
    fn start(
        cluster: &Cluster,
        certificate: &Certificate,
        task: Task,
        command: &'static str,
    ) -> Self {
        let name = format!("{command}-of-{task}");
        let data_dir = cluster.data_dir(&name);
        let dir = data_dir.parent().expect("the cluster's directory");
        let mut node = headcount();
        node.env("HEADCOUNT_TEST_PANIC", task.name());
        node.args([command, "--listen", "127.0.0.1:0"]);
        if command != "coordinator" {
            node.arg("--data-dir").arg(&data_dir);
        }
        if command != "serve" {
            node.args(["--amqp-url", &cluster.amqp_url()]);
            node.args(["--cluster-secret-file", &cluster.secret()]);
        }
        match command {
            // The node does not need the management API.
            "coordinator" => node.args([
                "--counters",
                "c1",
                "--management-url",
                "http://user:password@127.0.0.1:1",
            ]),
            "counter" => node.args(["--name", &name]),
            _ => &mut node,
        };
        if task == Task::DivisionAnnouncer {
            node.args(["--partitions", "2", "--prefix", "divided"]);
        }
        if task == Task::Certificate {
            node.args(certificate.flags());
        }
        Self {
            task,
            command,
            process: Process::start(&name, node, dir),
        }
    }

    /// Gives every task some work. Its outcome does not matter.
    async fn provoke(&self, http: &Client) {
        let Some(url) = self.process.handle().url() else {
            return;
        };
        if self.task == Task::Signals {
            self.process.signal(Signal::TERM);
        }
        // The lock's task sleeps until the first spend.
        if self.task == Task::SpendLock {
            let spend = json!({
                "tenant": "spender", "id": "1", "time": "2025-05-14T09:00:00Z",
                "values": {"n": 1}, "limits": [{"meter": "n", "max": 1}],
            });
            let _ = http.post(format!("{url}/spend")).json(&spend).send().await;
        }
        // A single node uses the counter's thread only for a large batch.
        let body = items("t", 0, if self.command == "serve" { 300 } else { 2 });
        let post = http.post(format!("{url}/items")).json(&body);
        let _ = post.send().await;
        let _ = http.get(format!("{url}/items/t/count")).send().await;
    }

    /// Describes what is wrong with the end of the process; `None` if it ended as required.
    fn fault(&mut self) -> Option<String> {
        let task = self.task;
        let command = self.command;
        let fault = |what: &str, process: &Process| {
            let tail = process.log_tail();
            Some(format!("{command}, whose {task} panics: {what}\n{tail}"))
        };
        let Some(status) = self.process.ended() else {
            return fault("it goes on", &self.process);
        };
        if status.code() != Some(1) {
            return fault(&format!("it ended with {status}"), &self.process);
        }
        let message = format!("HEADCOUNT_TEST_PANIC names {task}");
        let log = self.process.log();
        let mut errors = log
            .lines()
            .filter(|line| line.contains("\"level\":\"ERROR\""));
        if errors.any(|line| line.contains(&message)) {
            None
        } else {
            fault("no error in its log has the panic's message", &self.process)
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(debug_assertions), ignore = "only debug builds panic on request")]
async fn each_task_that_panics_ends_its_process_and_is_named() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1"])).await;
    let http = Client::builder().timeout(ANSWER_LIMIT).build();
    let http = http.expect("a client");
    let certificate = Certificate::new();
    let mut faults = Vec::new();
    for command in ["serve", "coordinator", "counter"] {
        let tasks = Task::ALL
            .iter()
            .filter(|task| homes(**task).contains(&command));
        let mut victims: Vec<Victim> = tasks
            .map(|task| Victim::start(&cluster, &certificate, *task, command))
            .collect();
        let deadline = Instant::now() + TEST_TIMEOUT;
        while Instant::now() < deadline
            && victims
                .iter_mut()
                .any(|victim| victim.process.ended().is_none())
        {
            cluster.post_surely(0, &items("t", 0, 2)).await;
            for victim in &mut victims {
                if victim.process.ended().is_none() {
                    victim.provoke(&http).await;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        faults.extend(victims.iter_mut().filter_map(Victim::fault));
    }
    assert!(
        faults.is_empty(),
        "{} faults:\n{}",
        faults.len(),
        faults.join("\n")
    );
    let count = cluster.exact_count(0, "t", "").await;
    assert_eq!(count, 2, "each id once");
}
