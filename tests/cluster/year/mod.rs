//! More than a year of a service in fast-forward: continuous spends, and the routine jobs beside
//! them.
//!
//! Invariant: the test asserts counts. The only time is the clients' deadline for a spend.

mod backfill;
mod spender;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use jiff::ToSpan;
use jiff::civil::{Date, date};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::spender::{CREDITS, Spender, TENANTS, ZONE, instant};
use crate::broker::Broker;
use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, headcount};
use crate::tcp_proxy::Forwarding;
use crate::{process, wait};

/// Names another program for the nodes and the commands, such as an earlier release.
const PROGRAM_VARIABLE: &str = "HEADCOUNT_TEST_YEAR_PROGRAM";
const FIRST_DAY: Date = date(2024, 6, 1);
/// The guide's job needs 13 earlier closings, so it runs at the end of the last two months.
const MONTHS: i32 = 15;
const KEPT_MONTHS: i32 = 13;
const COUNTERS: [&str; 3] = ["c1", "c2", "c3"];
/// The users of the first tenant's posts. A counter's cache holds two months of its daily tables,
/// or two monthly tables, but not both.
const DAILY_USERS: u64 = 120;
const USERS: u64 = 20_000;
/// The mean number of scans that a counter may need for each limit and period. The second allows
/// for a slow seeding, whose question is repeated, and for the reads of the jobs.
const SCANS_PER_PERIOD_MAX: u64 = 2;
/// The limits that last at least a month: tokens, seats with their occurrences, and the balance.
const LONG_LIMITS: u64 = 4;
/// The `memory-mb` of the testkit's counters.
const MEMORY_BYTES: u64 = 4 << 20;
/// What the program itself takes as users build it. A test build is much larger.
const PROGRAM_BYTES: u64 = 14 << 20;
/// What docs/operating/sizing.md adds for a long queue, and for the posts of one commit.
const BACKFILL_BYTES: u64 = (64 + 112) << 20;

fn program() -> PathBuf {
    let other = std::env::var_os(PROGRAM_VARIABLE);
    other.map_or_else(|| headcount().get_program().into(), PathBuf::from)
}

fn month(number: i32) -> Date {
    FIRST_DAY + number.months()
}

/// The limit of docs/operating/sizing.md, with the rows that apply here.
fn memory_bytes_max() -> u64 {
    let twelfths = [
        ("memory-mb", 12),
        ("a snapshot is received", 3),
        ("recent readings", 6),
        ("a snapshot of recent readings", 4),
        ("corrections", 3),
        ("running totals", 6),
    ];
    let base_mib = 34;
    let connections_mib = 6 * 8;
    let of_memory_mb = MEMORY_BYTES * twelfths.iter().map(|(_, part)| part).sum::<u64>() / 12;
    ((base_mib + connections_mib) << 20) + of_memory_mb
}

struct Year {
    cluster: Cluster,
    spender: Spender,
    url: String,
    /// Has the books, the archive and the backups.
    dir: TempDir,
    /// Each counter's scans in the present month, without those of its present process.
    scans: BTreeMap<&'static str, i64>,
    posts: u64,
    memory_bytes_max: u64,
}

impl Year {
    async fn begin() -> Self {
        let setup = Setup::on(Broker::of_three()).patient().program(&program());
        let mut cluster = Cluster::start(setup).await;
        let url = cluster.coordinator(0).process.url();
        let dir = TempDir::new().unwrap();
        fs::create_dir(dir.path().join("archive")).unwrap();
        fs::create_dir(dir.path().join("bin")).unwrap();
        std::os::unix::fs::symlink(program(), dir.path().join("bin/headcount")).unwrap();
        fs::write(dir.path().join("retain.sh"), monthly_job()).unwrap();
        let purchase = |tenant| {
            let time = instant(FIRST_DAY);
            let values = json!({"credits": -CREDITS});
            json!({"tenant": tenant, "id": "payment", "time": time, "values": values})
        };
        post(&cluster, &url, &json!(TENANTS.map(purchase))).await;
        Self {
            spender: Spender::start(cluster.http.clone(), &url, FIRST_DAY),
            cluster,
            url,
            dir,
            scans: BTreeMap::new(),
            posts: 0,
            memory_bytes_max: memory_bytes_max(),
        }
    }

    /// Posts readings of the first tenant, each with 7 tokens.
    async fn post_usage(&mut self, day: Date, count: u64) {
        let reading = |number: u64| {
            let user = format!("u{}", number * 7_919 % USERS);
            json!({
                "tenant": TENANTS[0], "id": format!("post-{number}"), "time": instant(day),
                "values": {"tokens": 7}, "dimensions": {"user": user},
            })
        };
        let readings = (self.posts..self.posts + count).map(reading).collect();
        post(&self.cluster, &self.url, &readings).await;
        self.posts += count;
        self.spender.model().add(TENANTS[0], day, 7 * count as i64);
    }

    /// Runs a script while the spends go on.
    fn run(&self, script: &str) {
        let path = std::env::var("PATH").unwrap();
        let mut shell = process::command("sh");
        shell.args(["-ec", script]).current_dir(&self.dir);
        shell.env("PATH", format!("{}/bin:{path}", self.dir.path().display()));
        shell.env("HEADCOUNT_URL", &self.url);
        let ran = tokio::task::block_in_place(|| process::run(&mut shell, ""));
        assert!(ran.status.success(), "{script}: {}", ran.stderr);
    }

    /// Closes the month that ends at the start of the month `next`, and checks all invoices.
    async fn close(&mut self, next: i32) {
        let from = month(next - 1);
        let to = month(next);
        if next > 1 {
            self.post_usage(month(next - 2).last_of_month(), 3).await;
        }
        if next > KEPT_MONTHS {
            self.run(&format!("sh retain.sh {to}"));
        } else {
            let meters = "--meter tokens --ignore-meter credits";
            self.run(&format!(
                "headcount close books {meters} --tz {ZONE} --from {from} --to {to}"
            ));
        }
        let mut expected = self.spender.model().tokens.clone();
        expected.retain(|(_, first_day), _| *first_day < to);
        assert_eq!(billed(&self.dir.path().join("books")), expected, "{to}");
    }

    async fn metric(&mut self, counter: &str, series: &str) -> u64 {
        let url = format!("{}/metrics", self.cluster.counter(counter).process.url());
        let text = ApiResponse::of(self.cluster.http.get(url)).await.text;
        let lines = text.lines().filter(|line| line.starts_with(series));
        let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
        lines.map(value).sum::<f64>() as u64
    }

    /// The scans of a counter's present process.
    async fn misses(&mut self, counter: &str) -> i64 {
        let series = r#"headcount_store_rollup_lookups_total{result="miss""#;
        self.metric(counter, series).await as i64
    }

    async fn check_memory(&mut self, counter: &str) {
        let totals = self.metric(counter, "headcount_store_rollup_bytes").await;
        assert!(totals <= MEMORY_BYTES / 3, "{counter}: {totals}");
        let peak = self.cluster.counter(counter).process.peak_anonymous_bytes();
        assert!(
            PROGRAM_BYTES + peak <= self.memory_bytes_max,
            "{counter}: {peak}"
        );
    }

    /// Checks what a counter's next start would reset.
    async fn before_stop(&mut self, counter: &'static str) {
        self.check_memory(counter).await;
        *self.scans.entry(counter).or_default() += self.misses(counter).await;
    }

    /// Checks the scans since the last call, which was at the start of `month`.
    async fn check_scans(&mut self, month: Date) {
        let periods = TENANTS.len() as u64 * (month.days_in_month() as u64 + LONG_LIMITS);
        for counter in COUNTERS {
            let misses = self.misses(counter).await;
            let scans = misses + self.scans.insert(counter, -misses).unwrap_or(0);
            println!("{month}: {counter} scanned {scans} times for {periods} periods");
            assert!(scans as u64 <= SCANS_PER_PERIOD_MAX * periods, "{month}");
            self.check_memory(counter).await;
        }
    }

    fn back_up(&self) {
        let secret = self.cluster.secret();
        self.run(&format!(
            "headcount backup --to backup --cluster-secret-file {secret}
            headcount verify --data-dir backup"
        ));
    }

    async fn restart_in_turn(&mut self) {
        for counter in COUNTERS {
            self.before_stop(counter).await;
            let process = &mut self.cluster.counter(counter).process;
            assert!(tokio::task::block_in_place(|| process.terminate()).success());
            process.restart();
            process.url();
            self.cluster.wait_until_complete().await;
        }
        let address = self.url.replace("http://", "");
        let process = &mut self.cluster.coordinator(0).process;
        assert!(tokio::task::block_in_place(|| process.terminate()).success());
        self.cluster.listen_again(0, &address);
        self.cluster.coordinator(0).restart_with(&program());
    }

    /// The new counter's broker answers slowly, so its first round of catch-up begins early.
    async fn replace(&mut self, counter: &'static str) {
        self.before_stop(counter).await;
        self.cluster.destroy_disk(counter);
        self.cluster.wait_for_state(counter, "unreachable").await;
        let member = self.cluster.counter(counter);
        member.links.flow(Forwarding::Pass, Forwarding::Slow);
        member.process.restart();
        self.cluster.wait_for_state(counter, "complete").await;
        let links = &self.cluster.counter(counter).links;
        links.flow(Forwarding::Pass, Forwarding::Pass);
        let copies = self.metric(counter, "headcount_snapshots_ingested_total");
        assert_eq!(copies.await, 1);
    }

    /// Another tenant's backfill runs beside the spends of `day`, and none of those may fail.
    async fn backfill(&mut self, day: Date) {
        self.memory_bytes_max += BACKFILL_BYTES;
        self.spender.spend_on(day).await;
        self.spender.model().failures.clear();
        let sent = backfill::send(&self.cluster.http, &self.url, day).await;
        println!("{day}: a backfill of {} readings", sent.readings);
        // The first spends of the next day need everything that the backfill has posted.
        let next_day = day + 1.day();
        self.spender.spend_on(next_day).await;
        assert_eq!(self.spender.model().failures, [""; 0]);
        let tenant = backfill::TENANT;
        let from = instant(day);
        let to = instant(next_day);
        for (measure, total) in [("count", sent.readings), ("sum", sent.tokens)] {
            let query = format!("measure={measure}&from={from}&to={to}&consistency=strong");
            let path = format!("/items/{tenant}/meters/tokens?{query}&timeout_ms=30000");
            let answer = self.cluster.get(0, &path).await;
            assert_eq!(answer.json["exact"], true, "{}", answer.text);
            assert_eq!(answer.json["total"], total.to_string(), "{measure}");
        }
    }

    async fn check_balances(self) {
        let Self {
            mut cluster,
            spender,
            ..
        } = self;
        let model = spender.stop().await;
        assert_eq!(model.refusals, [""; 0]);
        let from = instant(month(MONTHS - KEPT_MONTHS));
        for tenant in TENANTS {
            let path = format!("/items/{tenant}/meters/credits?from={from}&consistency=strong");
            let balance = (model.spends[tenant] - CREDITS).to_string();
            assert_eq!(cluster.get(0, &path).await.json["total"], balance);
        }
    }
}

async fn post(cluster: &Cluster, url: &str, readings: &Value) {
    wait::until("an acknowledged post", async || {
        let request = cluster.http.post(format!("{url}/readings")).json(readings);
        let answer = ApiResponse::try_of(request).await;
        let answer = answer.map_err(|why| why.to_string())?;
        (answer.status == 200).ok_or(answer.text)
    })
    .await;
}

/// The script of docs/guides/retention.md.
fn monthly_job() -> String {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/guides/retention.md");
    let guide = fs::read_to_string(guide).unwrap();
    let (_, rest) = guide.split_once("cat > retain.sh <<'EOF'\n").unwrap();
    rest.split_once("\nEOF\n").unwrap().0.to_owned()
}

/// The tokens that all closings have billed, by tenant and month.
fn billed(books: &Path) -> BTreeMap<(String, Date), i64> {
    let mut billed = BTreeMap::new();
    for closing in fs::read_dir(books).unwrap() {
        let totals = fs::read_to_string(closing.unwrap().path().join("totals.ndjson"));
        for line in totals.unwrap_or_default().lines() {
            let row: Value = serde_json::from_str(line).unwrap();
            let text = |field: &str| row[field].as_str().unwrap();
            let from: jiff::Timestamp = text("from").parse().unwrap();
            let key = (text("tenant").to_owned(), from.in_tz(ZONE).unwrap().date());
            *billed.entry(key).or_default() += text("value").parse::<i64>().unwrap();
        }
    }
    billed
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn a_year_of_routine_jobs_refuses_no_spend_and_bills_every_reading() {
    let mut year = Year::begin().await;
    for number in 0..MONTHS {
        for day in month(number).series(1.day()) {
            year.spender.spend_on(day).await;
            if day == month(number + 1) {
                break;
            }
            year.post_usage(day, DAILY_USERS).await;
        }
        year.close(number + 1).await;
        match number {
            3 | 13 => year.back_up(),
            6 => year.restart_in_turn().await,
            10 => year.replace("c1").await,
            _ => {}
        }
        year.check_scans(month(number)).await;
    }
    // In the month after the last closing, so that no closing has to copy these readings.
    year.backfill(month(MONTHS) + 1.day()).await;
    for counter in COUNTERS {
        year.check_memory(counter).await;
    }
    year.check_balances().await;
}
