//! Strangers who may publish on the broker, and record what nodes announce.
//!
//! Invariant: they change no answer, learn no secret, and use no memory.

use std::io::Read;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use lapin::options::{
    BasicConsumeOptions, BasicPublishOptions, QueueBindOptions, QueueDeclareOptions,
};
use lapin::types::FieldTable;
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};
use serde_json::json;

use crate::broker::PASSWORD;
use crate::cluster::{Cluster, Setup};
use crate::node::{ApiResponse, headcount, items};
use crate::process::Process;
use crate::wait;

/// The exchange for announcements.
const PRESENCE: &str = "headcount.presence";
/// How long strangers repeat everything: longer than a node of a conflicting cluster is tolerated.
const ATTACK: Duration = Duration::from_secs(6);
/// What a node may need for announcements that it ignores.
const GROWTH_MAX: u64 = 32 << 20;

type Message = (Vec<u8>, BasicProperties);

/// A stranger with a connection to the broker.
struct Stranger {
    channel: Channel,
    _connection: Connection,
    recorded: Arc<Mutex<Vec<Message>>>,
}

impl Stranger {
    async fn connect(url: &str) -> Self {
        let connection = Connection::connect(url, ConnectionProperties::default());
        let connection = connection.await.expect("connected");
        let channel = connection.create_channel().await.expect("a channel");
        let stranger = Self {
            channel,
            _connection: connection,
            recorded: Arc::default(),
        };
        stranger.record().await;
        stranger
    }

    /// Records every announcement from now on.
    async fn record(&self) {
        let queue = "headcount.presence.stranger";
        let table = FieldTable::default;
        let exclusive = QueueDeclareOptions::exclusive();
        let declared = self.channel.queue_declare(queue.into(), exclusive, table());
        declared.await.expect("a queue");
        let options = QueueBindOptions::default();
        let bound =
            (self.channel).queue_bind(queue.into(), PRESENCE.into(), "".into(), options, table());
        bound.await.expect("bound");
        let options = BasicConsumeOptions {
            no_ack: true,
            ..BasicConsumeOptions::default()
        };
        let consumer = (self.channel).basic_consume(queue.into(), "".into(), options, table());
        let mut consumer = consumer.await.expect("a consumer");
        let recorded = Arc::clone(&self.recorded);
        tokio::spawn(async move {
            while let Some(Ok(delivery)) = consumer.next().await {
                let message = (delivery.data, delivery.properties);
                recorded.lock().expect("recording").push(message);
            }
        });
    }

    async fn publish(&self, (bytes, properties): &Message) {
        let options = BasicPublishOptions::default();
        let properties = properties.clone();
        let sent =
            (self.channel).basic_publish(PRESENCE.into(), "".into(), options, bytes, properties);
        sent.await.expect("published");
    }
}

impl Stranger {
    /// Sends `messages` again and again, and long ones, while answers stay exact.
    async fn repeat(&self, messages: &[Message], cluster: &mut Cluster) {
        let names = ["x".repeat(30_000)];
        let until = Instant::now() + ATTACK;
        let mut sent = 0;
        while Instant::now() < until {
            for message in messages {
                self.publish(message).await;
            }
            for _ in 0..50 {
                let node = format!("long-{sent}");
                let long = json!({"node": node, "role": "counter", "name": "l", "named": names});
                let long = long.to_string().into_bytes();
                self.publish(&(long, BasicProperties::default())).await;
                sent += 1;
            }
            for options in ["", "consistency=strong"] {
                let answer = cluster
                    .get(0, &format!("/items/asd/count?timeout_ms=30000&{options}"))
                    .await;
                assert_eq!(answer.status, 200, "{}", answer.text);
                assert_eq!(answer.json["count"], 10, "{}", answer.text);
                assert_eq!(answer.json["exact"], true, "{}", answer.text);
            }
        }
    }
}

/// Accepts connections, and returns what they send.
fn listen() -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let heard = Arc::<Mutex<String>>::default();
    let hears = Arc::clone(&heard);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut buffer = [0; 4096];
            let read = stream.and_then(|mut stream| stream.read(&mut buffer));
            let text = String::from_utf8_lossy(&buffer[..read.unwrap_or(0)]).into_owned();
            *hears.lock().expect("listening") += &format!("a connection: {text}\n");
        }
    });
    (url, heard)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_counter_without_the_secret_is_not_sent_it() {
    let mut cluster = Cluster::prepare(Setup::new().counters(&["c1"]));
    let (url, heard) = listen();
    let amqp_url = cluster.amqp_url();
    let without_secret = |name: &str, args: &[&str]| {
        let mut command = headcount();
        command.args(args).args(["--amqp-url", &amqp_url]);
        command.args(["--listen", "127.0.0.1:0"]);
        Process::start(name, command, &cluster.data_dir(""))
    };
    let data_dir = format!("--data-dir={}", cluster.data_dir("c1").display());
    let counter = ["counter", "--name=c1", &data_dir, "--advertise-url", &url];
    let _counter = without_secret("forgotten", &counter);
    let mut founder = without_secret("founder", &["coordinator", "--counters=c1"]);
    let post = founder.url() + "/items";
    wait::until("a cluster without a secret", async || {
        let answer = ApiResponse::of(cluster.http.post(&post).json(&items("asd", 0, 1))).await;
        (answer.status == 200).ok_or(answer.text)
    })
    .await;
    founder.terminate();

    cluster.start_coordinators();
    wait::until_blocking("an ignored counter", || {
        let log = cluster.coordinator(0).process.log();
        let is_ignored = log.contains("give that counter the cluster's secret");
        is_ignored.ok_or(log)
    });
    cluster.get(0, "/items/asd/count?timeout_ms=300").await;
    let secret = std::fs::read_to_string(cluster.secret()).expect("read");
    assert!(!heard.lock().expect("listening").contains(secret.trim()));
}

/// Announcements that no node made.
fn forged(url: &str) -> Vec<Message> {
    let counters = ["c1", "c2", "x1", "x2", "x3", "x4", "x5"];
    let counters = counters.iter().map(|name| {
        json!({
            "node": format!("{name}-stranger"), "role": "counter", "name": name, "life": 7,
            "url": url, "complete": true, "started": true, "started_at_ms": 1,
        })
    });
    // Of the same prefix, but older: this node would have to end.
    let conflict = json!({
        "node": "k", "role": "coordinator", "name": "k", "cluster": "another", "life": 8,
        "url": url, "started_at_ms": 1, "named": ["x1", "x2", "x3"], "reaches": [],
    });
    let all = counters.chain([conflict]);
    all.map(|message| (message.to_string().into_bytes(), BasicProperties::default()))
        .collect()
}

/// Whatever is logged, answered or listed by `ps` is read by more people than a secret.
#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_shown_anywhere() {
    let mut cluster = Cluster::start(Setup::new().counters(&["c1", "c2"]).address_files()).await;
    let names: Vec<String> = cluster.members().map(|(name, _)| name).collect();
    for name in &names {
        cluster.log_all(name);
        let (_, member) = cluster
            .members()
            .find(|(member, _)| member == name)
            .expect("one");
        member.process.terminate();
        member.process.restart();
    }
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    assert_eq!(
        cluster.exact_count(0, "asd", "consistency=strong").await,
        10
    );
    let secret = std::fs::read_to_string(cluster.secret()).expect("a secret");
    let secrets = [secret.trim(), PASSWORD];
    let mut shown = Vec::new();
    for path in [
        "/metrics",
        "/counters",
        "/readyz",
        "/internal/v1/loss",
        "/openapi.json",
    ] {
        shown.push((path.to_owned(), cluster.get(0, path).await.text));
    }
    for (name, member) in cluster.members() {
        let title = format!("/proc/{}/cmdline", member.process.id());
        shown.push((title.clone(), std::fs::read_to_string(title).expect("read")));
        let limits = std::fs::read_to_string(format!("/proc/{}/limits", member.process.id()));
        let limits = limits.expect("read");
        let image = limits
            .lines()
            .find(|line| line.starts_with("Max core file size"));
        assert!(
            image.is_some_and(|line| {
                let words: Vec<_> = line.split_whitespace().collect();
                matches!(words[4..], ["1", ..] | ["0", "0", ..])
            }),
            "{limits}"
        );
        assert!(member.process.log().contains("DEBUG"), "it logs everything");
        shown.push((name, member.process.log()));
    }
    for (place, text) in shown {
        let line = text
            .lines()
            .find(|line| secrets.iter().any(|secret| line.contains(secret)));
        assert!(line.is_none(), "{place}: {line:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn forged_and_recorded_announcements_change_nothing() {
    let mut cluster = Cluster::start(Setup::new()).await;
    cluster.post_surely(0, &items("asd", 0, 10)).await;
    assert_eq!(
        cluster.exact_count(0, "asd", "consistency=strong").await,
        10
    );
    let stranger = Stranger::connect(&cluster.amqp_url()).await;
    wait::until("recorded announcements", async || {
        let count = stranger.recorded.lock().expect("recording").len();
        (count >= 12).ok_or(count)
    })
    .await;
    // The recorded announcements then name an address that nobody has.
    cluster.counter("c1").process.kill();
    let (recorded, (url, heard)) = (
        stranger.recorded.lock().expect("recording").clone(),
        listen(),
    );
    cluster.counter("c1").process.restart();
    cluster.wait_until_complete().await;
    // A process that has just started grows in any case.
    for _ in 0..200 {
        cluster.exact_count(0, "asd", "").await;
    }
    let before: Vec<_> = cluster
        .members()
        .map(|(name, member)| (name, member.process.resident_bytes()))
        .collect();

    let mut messages = forged(&url);
    messages.extend(recorded);
    stranger.repeat(&messages, &mut cluster).await;
    for ((name, member), (_, before)) in cluster.members().zip(&before) {
        assert!(member.process.runs(), "{name} has ended");
        let grown = member.process.resident_bytes().saturating_sub(*before);
        assert!(grown < GROWTH_MAX, "{name} has grown by {grown} bytes");
    }
    assert_eq!(
        *heard.lock().expect("listening"),
        "",
        "a node asked a stranger"
    );
    let names: Vec<String> = cluster
        .counters(0)
        .await
        .expect("listed")
        .into_keys()
        .collect();
    assert_eq!(names, ["c1", "c2", "c3"]);
}
