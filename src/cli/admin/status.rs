//! `headcount status`: the state of a service or a cluster on one screen.
//!
//! Invariant: it reports success only if posts are accepted, answers are exact, spends are not
//! known to fail or to be slow, and every counter is complete.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, HumanDuration};
use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;

use crate::cli::StatusArgs;
use crate::cli::client::connect::public_client;
use crate::cli::output::print::{print, print_json, print_screen};
use crate::cli::output::table::table;
use crate::config::MEMORY_BYTES_MAX;
use crate::node::CertificateExpiry;
use headcount_client::{
    ClientError, CounterStatus, FlaggedItems, Growth, HealthCheck, Nodes, PublicClient,
    SpendLockHolder,
};
use headcount_data_dir::consistency::date;

/// Interval between two screens.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// How long a coordinator may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The lag at which a counter gets a note. Normal lag is a fraction of a second.
const LAG_NOTED_MS: u64 = 5_000;
/// How long a finished catch-up is shown.
const CATCH_UP_SHOWN_MS: u64 = 10 * 60 * 1_000;
/// The most tenants listed for each reason for flagging items.
const FLAGGED_TENANTS_MAX: usize = 3;
const MEMORY_MB_MAX: u64 = MEMORY_BYTES_MAX as u64 >> 20;
const OUTGROWN: &str =
    "its ids have outgrown memory-mb, so new ones cost disk reads and posts are slower";
const CONFLICTING: &str = "repeated an id with other values or dimensions, and only one of each \
    counts; to correct a reading, send a greater revision";
/// The state that is shown for a counter that waits for a backup's history.
const NOT_RESTORED: &str = "not restored";
/// The state that is shown for a counter whose status is late because of a backlog.
const BUSY: &str = "busy";

/// The state of a cluster, as one coordinator sees it.
#[derive(Serialize)]
struct ClusterStatus {
    /// Whether the coordinator accepts posts; otherwise `why_not_writes` has the reason.
    writes: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    why_not_writes: Option<String>,
    /// Set if the coordinator rejects events and readings because its clock is wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    wrong_clock: Option<String>,
    /// Whether answers can be exact; otherwise `why_not_reads` has the reason.
    reads: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    why_not_reads: Option<String>,
    /// The coordinator that decides spends, while one holds the lock.
    #[serde(skip_serializing_if = "Option::is_none")]
    spend_lock: Option<SpendLockHolder>,
    /// Set for a minute after a failover. Does not affect health.
    #[serde(skip_serializing_if = "Option::is_none")]
    spend_lock_moved: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tzdata: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why_not_spends: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slow_spends: Option<String>,
    /// The horizon, if readings have expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    expired_before: Option<String>,
    /// Why no replica answers exactly, by partition.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    partitions_down: BTreeMap<u16, String>,
    counters: Vec<CounterStatus>,
    /// What is wrong with counters, or was recently.
    notes: Vec<Note>,
    /// The certificates that expire soon, or have expired.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    certificates: Vec<CertificateNote>,
    /// When the last complete backup began, in milliseconds since the Unix epoch, and its age.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_backup_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_backup_ms_ago: Option<u64>,
    /// The age of a follower's backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    followed_backup_ms_ago: Option<u64>,
    /// `None` if no counter answers, or the key may not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    growth: Option<Growth>,
    /// Problems in recent posts. These are client errors, and do not affect health.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    flagged: Vec<FlaggedItems>,
}

/// A remark about a counter, printed below the table.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Note {
    counter: String,
    /// What it is about: `reason`, `catch-up`, `problem`, `warning`, `lag`, `move`,
    /// `last catch-up`, `readings` or `memory`.
    about: &'static str,
    text: String,
}

/// A certificate that expires soon or has expired.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct CertificateNote {
    /// The name of a counter, or `this node` for the one that was asked.
    node: String,
    expires_ms: u64,
    expired: bool,
    text: String,
}

impl ClusterStatus {
    async fn ask(client: &PublicClient) -> Result<Self, ClientError> {
        let nodes_and_growth = async {
            let nodes = client.nodes().await;
            // The service would log the refusal of a key for metrics.
            let may_ask = nodes.as_ref().is_ok_and(|nodes| !nodes.tenants_hidden);
            let growth = if may_ask {
                client.growth().await.ok()
            } else {
                None
            };
            (nodes, growth)
        };
        let (writes, reads, (nodes, growth), flagged) = tokio::join!(
            client.health(HealthCheck::ReadyForWrites),
            client.health(HealthCheck::ReadyForReads),
            nodes_and_growth,
            client.flagged()
        );
        let why_not_writes = reason(writes)?;
        let why_not_reads = reason(reads)?;
        let nodes = nodes?;
        let now_ms = Timestamp::now().as_millisecond().unsigned_abs();
        let certificates = certificate_notes(&nodes, now_ms);
        let counters = nodes.counters;
        Ok(Self {
            certificates,
            wrong_clock: nodes.wrong_clock,
            spend_lock: nodes.spend_lock,
            spend_lock_moved: nodes.spend_lock_moved,
            tzdata: nodes.tzdata,
            why_not_spends: nodes.why_not_spends,
            slow_spends: nodes.slow_spends,
            expired_before: nodes.expired_before,
            last_backup_ms: nodes.last_backup_ms,
            last_backup_ms_ago: nodes.last_backup_ms.map(|at| now_ms.saturating_sub(at)),
            followed_backup_ms_ago: nodes.followed_backup_ms.map(|at| now_ms.saturating_sub(at)),
            notes: counters
                .iter()
                .flat_map(notes)
                .chain(memory_notes(&counters))
                .collect(),
            writes: why_not_writes.is_none(),
            why_not_writes,
            reads: why_not_reads.is_none(),
            why_not_reads,
            partitions_down: partitions_down(&counters),
            counters,
            growth,
            flagged: flagged.unwrap_or_default(),
        })
    }

    fn is_healthy(&self) -> bool {
        let is_well = |counter: &CounterStatus| {
            counter.state == "complete"
                && counter.reason.is_none()
                && counter.problem.is_none()
                && counter.warning.is_none()
                && lag(counter).is_none()
        };
        let decides_spends = self.why_not_spends.is_none() && self.slow_spends.is_none();
        let accepts_all = self.writes && self.wrong_clock.is_none() && decides_spends;
        accepts_all && self.reads && self.counters.iter().all(is_well)
    }

    fn write_spends(&self, text: &mut String) {
        if let Some(why) = &self.why_not_spends {
            let _ = writeln!(text, "decides spends: NO. {why}");
        } else if let Some(SpendLockHolder { name, url, .. }) = &self.spend_lock {
            let _ = writeln!(text, "decides spends: {name} at {url}");
        }
        if let Some(when) = &self.spend_lock_moved {
            let _ = writeln!(text, "the spend lock has just moved: {when}");
        }
        if let Some(why) = &self.slow_spends {
            let _ = writeln!(text, "answers spends in time: NO. {why}");
        }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for (what, why_not) in [
            ("accepts posts", &self.why_not_writes),
            ("answers exactly", &self.why_not_reads),
        ] {
            let _ = match why_not {
                None => writeln!(text, "{what}: yes"),
                Some(why) => writeln!(text, "{what}: NO. {why}"),
            };
        }
        if let Some(why) = &self.wrong_clock {
            let _ = writeln!(text, "accepts events and readings: NO. {why}");
        }
        self.write_spends(&mut text);
        if let Some(version) = &self.tzdata {
            let _ = writeln!(text, "time zones: tzdata {version}");
        }
        if let Some(horizon) = &self.expired_before {
            let _ = writeln!(text, "readings expired before: {horizon}");
        }
        if let Some((at_ms, ago_ms)) = self.last_backup_ms.zip(self.last_backup_ms_ago) {
            let age = HumanDuration(Duration::from_millis(ago_ms));
            let _ = writeln!(text, "last backup: {age} ago, as of {}", date(at_ms));
        }
        if let Some(ago_ms) = self.followed_backup_ms_ago {
            let age = HumanDuration(Duration::from_millis(ago_ms));
            let _ = writeln!(text, "followed backup: {age} behind");
        }
        for (partition, why) in &self.partitions_down {
            let _ = writeln!(text, "partition {partition}: {why}");
        }
        let head = [
            "COUNTER", "STATE", "ITEMS", "LAG", "QUEUE", "DISK", "MEMORY", "RELEASE", "READINGS",
            "FREE",
        ];
        let rows = self.counters.iter().map(row);
        text += "\n";
        let head = [head.map(str::to_owned)].into_iter();
        text += &table(2, head.chain(rows).collect());
        // All queues are of one type.
        if let Some(caveat) = self
            .counters
            .iter()
            .find_map(|counter| counter.caveat.as_ref())
        {
            let _ = writeln!(text, "\nnote: {caveat}");
        }
        for note in &self.notes {
            let _ = writeln!(text, "\n{} {}: {}", note.counter, note.about, note.text);
        }
        for note in &self.certificates {
            let _ = writeln!(text, "\ncertificate of {}: {}", note.node, note.text);
        }
        text += &flagged(&self.flagged);
        let growth = self.growth.as_ref().filter(|growth| growth.new > 0);
        text + &growth.map(growing).unwrap_or_default()
    }
}

/// Limits the wait for a coordinator, which may be frozen.
pub(crate) async fn in_time<T>(
    asked: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, asked);
    answer.await.unwrap_or_else(|_| {
        let seconds = ANSWER_TIMEOUT.as_secs();
        let detail = format!("it does not answer within {seconds} s; its process may hang");
        Err(ClientError::NoAnswer(detail))
    })
}

/// The state of a counter as it is shown.
fn state(counter: &CounterStatus) -> &str {
    if counter.busy {
        BUSY
    } else if counter.not_restored {
        NOT_RESTORED
    } else {
        &counter.state
    }
}

/// The partitions without a complete replica that consumes, each with the state of its replicas.
fn partitions_down(counters: &[CounterStatus]) -> BTreeMap<u16, String> {
    let mut all = BTreeMap::<u16, Vec<_>>::new();
    for counter in counters {
        let Some(partition) = counter.partition else {
            continue;
        };
        let state = match state(counter) {
            "complete" if counter.problem.is_some() => "not consuming",
            state => state,
        };
        all.entry(partition)
            .or_default()
            .push((&counter.name, state));
    }
    let down = all.into_iter().filter_map(|(partition, replicas)| {
        let has = |wanted| replicas.iter().any(|(_, state)| *state == wanted);
        let what = [NOT_RESTORED, BUSY].into_iter().find(|state| has(*state));
        let what = what.unwrap_or("down");
        let each = replicas
            .iter()
            .map(|(name, state)| format!("{name} is {state}"));
        let each = Vec::from_iter(each).join(", ");
        (!has("complete")).then(|| (partition, format!("{what} ({each})")))
    });
    down.collect()
}

/// The notes about a counter's problems and recent activity.
fn notes(counter: &CounterStatus) -> Vec<Note> {
    let since = counter.incomplete_ms.map(|ms| ms / 1_000);
    let since = since.map_or(String::new(), |seconds| format!(" ({seconds} s ago)"));
    let reason = counter.reason.as_ref().map(|why| format!("{why}{since}"));
    let notes = [
        ("reason", reason),
        ("catch-up", counter.catch_up.clone()),
        ("problem", counter.problem.clone()),
        ("warning", counter.warning.clone()),
        ("lag", lag(counter)),
        ("move", moving(counter).map(str::to_owned)),
        ("last catch-up", last_catch_up(counter)),
        (
            "readings",
            counter
                .conflicting_readings
                .map(|count| format!("{count} {CONFLICTING}")),
        ),
    ];
    let notes = notes.into_iter().filter_map(|(about, text)| {
        Some(Note {
            counter: counter.name.clone(),
            about,
            text: text?,
        })
    });
    notes.collect()
}

/// The name of the node that has a replica.
fn node_of(replica: &CounterStatus) -> &str {
    let split = replica
        .partition
        .and_then(|partition| replica.name.rsplit_once(&format!("-p{partition}")));
    split.map_or(&replica.name, |(node, _)| node)
}

/// A note for each node whose certificate needs to be renewed.
fn certificate_notes(nodes: &Nodes, now_ms: u64) -> Vec<CertificateNote> {
    let counters = nodes.counters.iter();
    let counters =
        counters.filter_map(|counter| Some((node_of(counter), counter.certificate_expires_ms?)));
    let own = nodes.certificate_expires_ms.map(|ms| ("this node", ms));
    let all = own.into_iter().chain(BTreeMap::from_iter(counters));
    let notes = all.filter_map(|(node, expires_ms)| {
        let expiry = CertificateExpiry::if_near(expires_ms, now_ms)?;
        Some(CertificateNote {
            node: node.to_owned(),
            expires_ms,
            expired: expiry.has_passed(),
            text: expiry.to_string(),
        })
    });
    notes.collect()
}

/// A note for each node whose `memory-mb` is too small. A node divides its memory equally among its
/// replicas.
fn memory_notes(counters: &[CounterStatus]) -> Vec<Note> {
    let mut nodes = BTreeMap::<&str, (u64, u64)>::new();
    for counter in counters {
        let (replicas, bytes) = nodes.entry(node_of(counter)).or_default();
        (*replicas, *bytes) = (
            *replicas + 1,
            counter.memory_wanted_bytes.unwrap_or(0).max(*bytes),
        );
    }
    let short = nodes.into_iter().filter(|(_, (_, bytes))| *bytes > 0);
    let notes = short.map(|(node, (replicas, bytes))| Note {
        counter: node.to_owned(),
        about: "memory",
        text: match (replicas * bytes) >> 20 {
            mb @ ..=MEMORY_MB_MAX => format!("{OUTGROWN}; restart it with --memory-mb {mb}"),
            _ => format!(
                "{OUTGROWN}; --memory-mb {MEMORY_MB_MAX} is the most, so add counters and \
                 partitions"
            ),
        },
    });
    notes.collect()
}

/// A paragraph for each outcome and reason of flagged items.
fn flagged(rows: &[FlaggedItems]) -> String {
    let mut text = String::new();
    let same = |a: &FlaggedItems, b: &FlaggedItems| a.outcome == b.outcome && a.reason == b.reason;
    for (at, latest) in rows.iter().enumerate() {
        if rows[..at].iter().any(|row| same(row, latest)) {
            continue;
        }
        let all = || rows[at..].iter().filter(|row| same(row, latest));
        let unit = if latest.posts > 0 { "posts" } else { "items" };
        let count = HumanCount(all().map(|row| row.items + row.posts).sum());
        let outcome = latest.outcome.replace('-', " ");
        let reason = &latest.reason;
        let mut parts = vec![format!("{unit} {outcome} ({reason}): {count}")];
        parts.push(format!("last {} s ago", latest.last_ms_ago / 1_000));
        parts.extend(latest.field.as_ref().map(|field| format!("field {field}")));
        let mut tenants = all().filter_map(|row| row.tenant.as_ref());
        let named = tenants.by_ref().take(FLAGGED_TENANTS_MAX);
        parts.extend(named.map(|tenant| format!("tenant {tenant:?}")));
        parts.extend(tenants.next().map(|_| "and more".to_owned()));
        let _ = writeln!(text, "\n{}\n  {}", parts.join(", "), latest.advice);
    }
    text
}

/// The tenants that grow fastest.
fn growing(growth: &Growth) -> String {
    let about = if growth.approximate { "~" } else { "" };
    let row = |tenant: &str, new: u64| [tenant.to_owned(), format!("{about}{}", HumanCount(new))];
    let head = ["FASTEST TENANTS".to_owned(), "NEW".to_owned()];
    let rows = growth.tenants.iter().map(|of| row(&of.tenant, of.new));
    format!(
        "\nNew items and readings in the last {} s: {}\n{}",
        growth.seconds,
        HumanCount(growth.new),
        table(1, [head].into_iter().chain(rows).collect())
    )
}

/// Why a node is not ready, or `None` if ready. Fails on a missing or unexpected response.
fn reason(health: Result<String, ClientError>) -> Result<Option<String>, ClientError> {
    match health {
        Ok(_) => Ok(None),
        Err(ClientError::Unavailable { detail, .. }) => Ok(Some(detail)),
        Err(error) => Err(error),
    }
}

/// Why a counter is slow, if it lags although it answers and consumes.
fn lag(counter: &CounterStatus) -> Option<String> {
    let consumes = !is_silent(counter) && counter.problem.is_none();
    let lag_ms = counter
        .lag_ms
        .filter(|&ms| consumes && ms >= LAG_NOTED_MS)?;
    let why = if counter.catch_up.is_some() {
        "it is catching up, which delays its queue"
    } else {
        "it is slower than the posts, or cut off from the broker; check its disk, CPU and network"
    };
    Some(format!("it is {} s behind: {why}", lag_ms / 1_000))
}

/// Explains what a joining or leaving replica is waiting for.
fn moving(counter: &CounterStatus) -> Option<&'static str> {
    match counter.moving.as_deref()? {
        "joining" if counter.last_seen_ms_ago.is_none() && is_silent(counter) => Some(
            "it is joining, but has not been heard; start its counter, or, if the name is wrong, \
             run headcount placement revert",
        ),
        "joining" => Some(
            "it is joining; coordinators switch to it once they have the change of the counters, \
             and all joining replicas are complete",
        ),
        "leaving" => Some(
            "it is leaving; it ends by itself once its counter and all coordinators have the \
             change of the counters, and the other replicas have everything that it has",
        ),
        _ => None,
    }
}

/// Describes the counter's last catch-up, if recent.
fn last_catch_up(counter: &CounterStatus) -> Option<String> {
    let ago_ms = counter.last_catch_up_ms_ago?;
    let what = counter.last_catch_up.as_ref()?;
    (ago_ms < CATCH_UP_SHOWN_MS).then(|| format!("{} s ago it {what}", ago_ms / 1_000))
}

fn row(counter: &CounterStatus) -> [String; 10] {
    let known = |value: Option<u64>, show: fn(u64) -> String| value.map_or("-".to_owned(), show);
    [
        counter.name.clone(),
        state(counter).to_owned(),
        known(counter.items, |items| HumanCount(items).to_string()),
        known(counter.lag_ms, |ms| format!("{:.1} s", ms as f64 / 1e3)),
        known(counter.queue_messages, |messages| {
            HumanCount(messages).to_string()
        }),
        known(counter.disk_bytes, |bytes| HumanBytes(bytes).to_string()),
        known(counter.memory_bytes, |bytes| HumanBytes(bytes).to_string()),
        counter.version.clone().unwrap_or_else(|| "-".to_owned()),
        // New columns go last, because scripts read columns by position.
        known(counter.readings, |count| HumanCount(count).to_string()),
        known(counter.disk_free_bytes, |bytes| {
            HumanBytes(bytes).to_string()
        }),
    ]
}

/// Prints the state of a cluster. Returns whether everything is healthy.
///
/// # Errors
/// The coordinator does not answer.
pub(crate) async fn status(args: &StatusArgs) -> Result<bool, ClientError> {
    let client = public_client(&args.node, &args.key.key)?;
    // A password ends at the last @.
    let address = args.node.url.rsplit('@').next().unwrap_or_default();
    loop {
        let status = in_time(ClusterStatus::ask(&client)).await;
        if !args.watch {
            let status = status?;
            let written = if args.json {
                print_json(&json!(status))
            } else {
                print(&status.text())
            };
            return Ok(written && status.is_healthy());
        }
        let written = match (&status, args.json) {
            (Ok(status), true) => print_json(&json!(status)),
            (Ok(status), false) => print_screen(&status.text()),
            (Err(error), true) => print_json(&json!({ "error": error.to_string() })),
            (Err(error), false) => print_screen(&format!("{address}: {error}\n")),
        };
        if !written {
            return Ok(false);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Whether a replica did not answer in time for its listing.
pub(crate) fn is_silent(replica: &CounterStatus) -> bool {
    replica.state == "unreachable"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counter(name: &str, state: &str) -> CounterStatus {
        CounterStatus {
            name: name.into(),
            state: state.into(),
            items: Some(1_234_567),
            ..CounterStatus::default()
        }
    }

    #[test]
    fn status_reports_each_problem_once_per_counter() {
        let mut status = ClusterStatus {
            writes: true,
            why_not_writes: None,
            wrong_clock: None,
            spend_lock: None,
            spend_lock_moved: Some("3 s ago".into()),
            tzdata: None,
            slow_spends: None,
            why_not_spends: None,
            expired_before: None,
            last_backup_ms: None,
            last_backup_ms_ago: None,
            followed_backup_ms_ago: None,
            reads: true,
            why_not_reads: None,
            partitions_down: BTreeMap::new(),
            counters: vec![counter("c1", "complete"), counter("counter-2", "complete")],
            notes: Vec::new(),
            certificates: Vec::new(),
            growth: None,
            flagged: Vec::new(),
        };
        assert!(status.is_healthy());
        let nodes = json!({"certificate_expires_ms": 5_000, "counters": [
            {"name": "a-p0", "partition": 0, "state": "complete", "certificate_expires_ms": 2_000},
            {"name": "a-p1", "partition": 1, "state": "complete", "certificate_expires_ms": 2_000},
            {"name": "b", "state": "complete", "certificate_expires_ms": 1_u64 << 40},
        ]});
        let nodes = serde_json::from_value(nodes).expect("nodes");
        status.certificates = certificate_notes(&nodes, 3_000);
        let noted = status
            .certificates
            .iter()
            .map(|note| (&*note.node, note.expired));
        assert_eq!(Vec::from_iter(noted), [("this node", false), ("a", true)]);
        assert!(status.is_healthy(), "they answer, so somebody trusts them");
        status.counters[1].state = "incomplete".into();
        status.counters[1].reason = Some("its queue was purged".into());
        status.counters[1].incomplete_ms = Some(7_100);
        status.notes = notes(&status.counters[1]);
        status.why_not_reads = Some("No counter is complete.".into());
        assert!(!status.is_healthy());
        let text = status.text();
        for line in [
            "accepts posts: yes",
            "the spend lock has just moved: 3 s ago",
            "answers exactly: NO. No counter is complete.",
            "COUNTER    STATE           ITEMS  LAG  QUEUE  DISK  MEMORY  RELEASE  READINGS  FREE",
            "c1         complete    1,234,567    -      -     -       -        -         -     -",
            "counter-2 reason: its queue was purged (7 s ago)",
        ] {
            assert!(text.lines().any(|other| other == line), "{line} in\n{text}");
        }
    }

    #[test]
    fn a_partition_without_a_complete_replica_is_named() {
        let replica = |partition, name, state| CounterStatus {
            partition: Some(partition),
            ..counter(name, state)
        };
        let mut counters = [
            replica(0, "a-p0", "unreachable"),
            replica(0, "b-p0", "complete"),
            replica(1, "a-p1", "unreachable"),
            replica(1, "b-p1", "incomplete"),
            replica(2, "b-p2", "complete"),
            replica(3, "a-p3", "unreachable"),
        ];
        counters[5].busy = true;
        counters[4].not_restored = true;
        let expected = [
            (1, "down (a-p1 is unreachable, b-p1 is incomplete)".into()),
            (2, "not restored (b-p2 is not restored)".into()),
            (3, "busy (a-p3 is busy)".into()),
        ];
        assert_eq!(partitions_down(&counters), expected.into());
    }

    #[test]
    fn memory_advice_covers_all_replicas_of_a_node() {
        let replica = |partition, name, mib: Option<u64>| CounterStatus {
            partition,
            memory_wanted_bytes: mib.map(|mib| mib << 20),
            ..counter(name, "complete")
        };
        let notes = memory_notes(&[
            replica(Some(0), "a-p1-p0", None),
            replica(Some(1), "a-p1-p1-2", Some(160)),
            replica(None, "b", None),
            replica(None, "c", Some(20_000)),
        ]);
        assert_eq!(
            Vec::from_iter(notes.iter().map(|note| &*note.counter)),
            ["a-p1", "c"]
        );
        assert!(notes[0].text.ends_with("--memory-mb 320"), "{notes:?}");
        assert!(notes[1].text.ends_with("and partitions"), "{notes:?}");
    }

    #[test]
    fn a_slow_counter_and_a_finished_catch_up_are_named() {
        let mut slow = counter("c1", "complete");
        slow.lag_ms = Some(LAG_NOTED_MS - 1);
        assert_eq!(lag(&slow), None);
        slow.lag_ms = Some(LAG_NOTED_MS);
        assert!(lag(&slow).is_some_and(|text| text.starts_with("it is 5 s behind")));
        slow.catch_up = Some("merges a snapshot of c2".to_owned());
        assert!(lag(&slow).is_some_and(|text| text.contains("catching up")));
        slow.state = "unreachable".into();
        assert_eq!(lag(&slow), None, "that is another cause");

        let mut healed = counter("c2", "complete");
        assert_eq!(last_catch_up(&healed), None);
        healed.last_catch_up = Some("received a snapshot of c1".into());
        healed.last_catch_up_ms_ago = Some(2_900);
        let expected = "2 s ago it received a snapshot of c1";
        assert_eq!(last_catch_up(&healed).as_deref(), Some(expected));
        healed.last_catch_up_ms_ago = Some(CATCH_UP_SHOWN_MS);
        assert_eq!(last_catch_up(&healed), None, "it is long ago");
    }
}
