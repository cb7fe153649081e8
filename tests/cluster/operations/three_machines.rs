//! The three machines of docs/cluster/three-machines.md, set up, used and replaced by the page's
//! own commands, with the default timeouts.
//!
//! Invariant: only names of hosts, ports, paths and ids differ from the page.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::broker_node::{BrokerNode, in_broker_root, major};
use crate::cluster::Cluster;
use crate::node::{ApiResponse, client_builder, headcount};
use crate::process::{self, Process};
use crate::vhost::Vhost;
use crate::{ports, reaper, wait};
use headcount_testkit::docs;

const PAGE: &str = "docs/cluster/three-machines.md";
const BROKER_PAGE: &str = "docs/cluster/rabbitmq.md";
const HOSTS: [&str; 3] = ["m1", "m2", "m3"];
/// Twice the page's longest pause, and less than RabbitMQ's default `net_ticktime` causes.
const PAUSE_MAX: Duration = Duration::from_secs(45);
/// What the spend in the page's example takes, and its limit.
const EXAMPLE_TOKENS: u64 = 200;
const EXAMPLE_LIMIT: u64 = 1_000;

/// The code blocks of a page's section, with continued lines joined.
fn blocks(page: &str, heading: &str) -> Vec<String> {
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(page)).unwrap();
    let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
    let section = rest.split("\n##").next().unwrap().replace("\\\n", "");
    let code = |block: &str| block.split_once('\n').unwrap().1.to_owned();
    section.split("```").skip(1).step_by(2).map(code).collect()
}

/// What stands for a host of the page.
struct Addresses {
    host: &'static str,
    amqp_port: u16,
    coordinator: String,
    counter: String,
}

impl Addresses {
    fn of(host: &'static str) -> Self {
        let address = || format!("127.0.0.1:{}", ports::free_port());
        Self {
            host,
            amqp_port: ports::free_port(),
            coordinator: address(),
            counter: address(),
        }
    }

    fn node_name(&self) -> String {
        format!("rabbit-{}@localhost", self.amqp_port)
    }

    fn url(&self) -> String {
        format!("http://{}", self.coordinator)
    }

    fn replace_in(&self, text: &str) -> String {
        let host = self.host;
        let amqp = format!("127.0.0.1:{}", self.amqp_port);
        text.replace(&format!("rabbit@{host}"), &self.node_name())
            .replace(&format!("{host}:5672"), &amqp)
            .replace(&format!("{host}:3000"), &self.coordinator)
            .replace(&format!("{host}:3001"), &self.counter)
    }
}

struct Machine {
    node: BrokerNode,
    /// The coordinator and the counter.
    services: Vec<Process>,
    disk: TempDir,
}

impl Machine {
    fn kill(&mut self) {
        self.services.iter_mut().for_each(Process::kill);
        self.node.kill();
    }

    /// The connections stay open and get no answer, as after a power failure.
    fn freeze(&self) {
        self.services.iter().for_each(Process::pause);
        self.node.pause();
    }
}

struct Site {
    addresses: [Addresses; 3],
    machines: Vec<Machine>,
    /// Has the secrets, which all machines share, and the fourth machine's books and backup.
    dir: TempDir,
    http: Client,
    /// How often the page's example has run.
    examples: u64,
    /// The number of ids that the tenant `probe` has posted, and also of those that it has spent.
    probes: u64,
}

fn temporary_dir(parent: &Path) -> TempDir {
    let dir = tempfile::tempdir_in(parent).unwrap();
    reaper::remove_at_the_end(dir.path());
    dir
}

impl Site {
    fn start() -> Self {
        let mut site = Self {
            addresses: HOSTS.map(Addresses::of),
            machines: Vec::new(),
            dir: temporary_dir(&std::env::temp_dir()),
            http: client_builder().build().unwrap(),
            examples: 0,
            probes: 0,
        };
        site.machines.push(site.boot(0));
        // Alone, the first node would wait for a peer for more than a minute before it serves.
        let first = &site.machines[0].node;
        let interval = Duration::from_millis(500);
        wait::until_blocking_every("a node that answers", interval, || first.try_eval("node()"));
        site.machines.extend([site.boot(1), site.boot(2)]);
        for machine in &site.machines {
            machine.node.wait_until_of(3);
        }
        site.run_on(0, &blocks(PAGE, "Create the secrets")[0]);
        (0..3).for_each(|number| site.start_headcount(number));
        site.wait_until_healthy();
        site
    }

    fn localize(&self, text: &str) -> String {
        let dir = self.dir.path().to_str().unwrap();
        let text = text.replace("/etc/headcount", dir);
        let text = text.replace("/srv/headcount", dir);
        let replace = |text: String, addresses: &Addresses| addresses.replace_in(&text);
        self.addresses.iter().fold(text, replace)
    }

    /// A machine with an empty disk, whose broker node is starting.
    fn boot(&self, number: usize) -> Machine {
        let mut settings = self.localize(&blocks(PAGE, "Start the broker")[0]);
        if major() == 3 {
            settings += &blocks(BROKER_PAGE, "Network partitions")[0];
        }
        let disk = temporary_dir(&in_broker_root(Path::new("/tmp")));
        let own = &self.addresses[number];
        let node = BrokerNode::in_dir(&own.node_name(), own.amqp_port, disk.path(), &settings);
        node.start();
        Machine {
            node,
            services: Vec::new(),
            disk,
        }
    }

    fn start_headcount(&mut self, number: usize) {
        let host = HOSTS[number];
        let state_dir = self.machines[number].disk.path().join("headcount");
        fs::create_dir(&state_dir).unwrap();
        for unit in blocks(PAGE, "Start Headcount") {
            let unit = unit
                .replace("%l", host)
                .replace("0.0.0.0", host)
                .replace("/var/lib/headcount", state_dir.to_str().unwrap());
            let unit = self.localize(&unit);
            let start = "ExecStart=/usr/local/bin/headcount ";
            let args = unit.lines().find_map(|line| line.strip_prefix(start));
            // Like systemd, which runs no shell.
            let args: Vec<&str> = args.expect(start).split_whitespace().collect();
            let mut command = process::command(headcount().get_program());
            command.args(&args);
            let service = Process::start(&format!("{host}-{}", args[0]), command, &state_dir);
            self.machines[number].services.push(service);
        }
    }

    /// Runs a block on a machine. The shell only records RabbitMQ's commands, which then run in the
    /// installation and the environment of that machine's node.
    fn run_on(&self, number: usize, block: &str) {
        let record = r#"record() { printf '%s\t' "$@"; echo; }
            alias rabbitmqctl='record rabbitmqctl' rabbitmq-queues='record rabbitmq-queues'"#;
        let recorded = docs::run(&format!("{record}\n{}", self.localize(block)), &[]).stdout;
        for line in recorded.lines() {
            let words: Vec<&str> = line.split_terminator('\t').collect();
            self.machines[number].node.run(words[0], &words[1..]);
        }
    }

    /// The first line of the page's example, which sets the key and a machine's URL.
    fn exports(&self, number: usize) -> String {
        let example = &blocks(PAGE, "Connect clients")[0];
        let exports = example.lines().next().unwrap();
        self.localize(&exports.replace("m2", HOSTS[number]))
    }

    fn wait_until_healthy(&self) {
        for number in 0..3 {
            let status = format!("{}\nheadcount status", self.exports(number));
            let interval = Duration::from_millis(500);
            wait::until_blocking_every("a healthy status", interval, || docs::try_run(&status));
        }
    }

    /// Waits until a machine may be lost.
    fn wait_for_members(&self) {
        let queues = HOSTS.map(Cluster::queue);
        let queues = queues.iter().map(String::as_str);
        for queue in queues.chain([Cluster::SPEND_LOCK]) {
            wait::until_blocking(&format!("three members of {queue}"), || {
                let voters = Vhost::named("headcount").voters(&self.machines[0].node, queue);
                (voters == Ok(3)).ok_or(voters)
            });
        }
    }

    /// Runs the page's example with new ids. Its totals must include all earlier runs.
    fn run_example(&mut self, number: usize) {
        self.examples += 1;
        let example = blocks(PAGE, "Connect clients")[0]
            .replace("m2", HOSTS[number])
            .replace("-1", &format!("-{}", self.examples));
        let printed = docs::run(&self.localize(&example), &[]).stdout;
        let count = self.examples;
        let total = self.examples * EXAMPLE_TOKENS;
        let expected = format!(
            "1 accepted admitted limit total remaining meter=tokens,max={EXAMPLE_LIMIT} {total} {}",
            EXAMPLE_LIMIT - total
        );
        let words: Vec<&str> = printed.split_whitespace().collect();
        assert!(words.join(" ").starts_with(&expected), "{printed}");
        assert_eq!(words.last(), Some(&&*count.to_string()), "{printed}");
    }

    /// Repeats a request until it gets an answer other than 503.
    async fn ask(&self, request: RequestBuilder) -> ApiResponse {
        let key = fs::read_to_string(self.dir.path().join("operator.key")).unwrap();
        let request = request.bearer_auth(key.trim());
        wait::until_within("an answer other than 503", PAUSE_MAX, async || {
            let answer = ApiResponse::try_of(request.try_clone().unwrap()).await;
            match answer.map_err(|why| why.to_string())? {
                answer if answer.status == 503 => Err(answer.text),
                answer => Ok(answer),
            }
        })
        .await
    }

    async fn post(&self, number: usize, path: &str, body: Value) -> ApiResponse {
        let url = self.addresses[number].url() + path;
        self.ask(self.http.post(url).json(&body)).await
    }

    async fn get(&self, number: usize, path: &str) -> ApiResponse {
        let url = self.addresses[number].url() + path;
        self.ask(self.http.get(url)).await
    }

    /// Spends one token.
    async fn spend(&self, number: usize, id: &str, max: u64) -> ApiResponse {
        let spend = json!({
            "tenant": "probe", "id": id, "time": "2025-05-14T09:00:00Z",
            "values": {"tokens": 1}, "limits": [{"meter": "tokens", "max": max}],
        });
        self.post(number, "/spend", spend).await
    }

    /// Posts, reads and spends at once through each of these machines, prints the longest waits,
    /// and checks that counts and limits include all probes so far.
    async fn probe(&mut self, when: &str, numbers: &[usize]) {
        const STRONG_COUNT: &str = "/items/probe/count?consistency=strong";
        self.probes += numbers.len() as u64;
        let site = &*self;
        let probes = self.probes;
        let since = Instant::now();
        let waited = |answer: ApiResponse| {
            assert_eq!(answer.status, 200, "{when}: {}", answer.text);
            since.elapsed()
        };
        let through = async |&number: &usize| {
            let id = format!("{probes}-{number}");
            let item = json!({"tenant": "probe", "id": id});
            tokio::join!(
                async { waited(site.post(number, "/items", item).await) },
                async { waited(site.get(number, STRONG_COUNT).await) },
                async { waited(site.spend(number, &id, probes).await) },
            )
        };
        let waits = join_all(numbers.iter().map(through)).await;
        for (&number, (post, read, spend)) in numbers.iter().zip(waits) {
            let host = HOSTS[number];
            eprintln!("{when}, at {host}: post {post:.1?}, read {read:.1?}, spend {spend:.1?}");
            let count = site.get(number, STRONG_COUNT).await.json;
            assert_eq!(count["count"], probes, "{when}");
            assert_eq!(count["exact"], true, "{when}");
            let refused = site.spend(number, "one-too-many", probes).await;
            assert_eq!(refused.status, 402, "{when}: {}", refused.text);
        }
    }

    /// The machine whose coordinator decides spends.
    async fn holder(&self) -> usize {
        wait::until("a holder of the spend lock", async || {
            let lock = &self.get(1, "/counters").await.json["spend_lock"];
            let holds = |addresses: &Addresses| lock["url"] == addresses.url();
            let holder = self.addresses.iter().position(holds);
            holder.ok_or_else(|| lock.to_string())
        })
        .await
    }

    fn close_and_back_up(&self, number: usize) {
        let block = self.localize(&blocks(PAGE, "Keep books and backups elsewhere")[0]);
        let backup = self.dir.path().join("backup");
        let verify = format!("headcount verify --data-dir {}", backup.display());
        let script = format!("{}\n{block}{verify}", self.exports(number));
        let printed = docs::run(&script, &[]).stdout;
        let probes = self.probes.to_string();
        let billed = ["probe", "tokens", &probes, &probes, "readings"];
        let is_billed = |line: &str| line.split_whitespace().eq(billed);
        assert!(printed.lines().any(is_billed), "{printed}");
    }

    fn replace_first_machine(&mut self) {
        let [forget, grow] = &blocks(PAGE, "Replace a machine")[..] else {
            panic!("the page has two steps");
        };
        self.run_on(1, forget);
        self.machines[0] = self.boot(0);
        self.machines[0].node.wait_until_of(3);
        self.run_on(0, grow);
        self.start_headcount(0);
        self.wait_until_healthy();
        self.wait_for_members();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: cargo xtask test --all"]
async fn posts_spends_and_strong_reads_survive_the_loss_of_a_machine() {
    let mut site = Site::start();
    site.run_example(0);
    site.wait_for_members();
    assert_eq!(site.holder().await, 0);
    site.probe("healthy", &[0, 1, 2]).await;

    site.machines[0].kill();
    site.probe("killed", &[1]).await;
    // Either survivor may have taken the lock. This restart leaves it with the second machine.
    assert!(site.machines[2].services[0].terminate().success());
    site.probe("one coordinator left", &[1]).await;
    site.machines[2].services[0].restart();
    site.probe("still down", &[1, 2]).await;
    site.run_example(1);
    site.close_and_back_up(2);

    site.replace_first_machine();
    site.run_example(0);
    site.probe("replaced", &[0, 1, 2]).await;

    // The second machine has the lock, and the connections that the first one had. The new machine
    // is one of the two that every majority then needs.
    assert_eq!(site.holder().await, 1);
    site.machines[1].freeze();
    site.probe("silent", &[0, 2]).await;
    site.run_example(0);
}
