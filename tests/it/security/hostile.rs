//! Hostile clients, a thousand of a kind at once, while one good client posts and reads.
//!
//! Invariant: the good client is never refused, whatever the others hold or send.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use reqwest::Client;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::node::{Node, client_builder, items};
use headcount_testkit::reaper;
use headcount_testkit::waiting::reads;

/// Clients of each kind at once.
const CLIENTS: usize = 1_000;
/// How long each kind goes on.
const ATTACK: Duration = Duration::from_secs(12);
/// The most memory that a kind may take, and what bodies may take in addition.
const GROWTH_MAX: u64 = 200 << 20;
const BODIES_MAX: u64 = 400 << 20;
/// The variables that tell the process of the hostile clients what to do.
const ADDRESS: &str = "HEADCOUNT_TEST_HOSTILE_ADDRESS";
const KIND: &str = "HEADCOUNT_TEST_HOSTILE_KIND";
/// The address of the good client. The others have 127.0.0.1.
pub(crate) const GOOD: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

type Attack = Pin<Box<dyn Future<Output = std::io::Result<()>> + Send>>;

/// A kind of hostile client: its name, and what one does with a connection.
type Kind = (&'static str, fn(TcpStream) -> Attack);

/// Sends `bytes`, and then nothing, without reading.
async fn hold(mut stream: TcpStream, bytes: Vec<u8>) -> std::io::Result<()> {
    stream.write_all(&bytes).await?;
    tokio::time::sleep(ATTACK).await;
    Ok(())
}

const KINDS: [Kind; 10] = [
    ("are not there", |_| Box::pin(std::future::pending())),
    ("connect and are silent", |stream| {
        Box::pin(hold(stream, Vec::new()))
    }),
    ("send a head byte by byte", |mut stream| {
        Box::pin(async move {
            for byte in b"GET /healthz HTTP/1.1\r\nHost: x\r\nX-Very: slow\r\n"
                .iter()
                .cycle()
            {
                stream.write_all(&[*byte]).await?;
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            Ok(())
        })
    }),
    ("send half of a long head", |stream| {
        let head = format!(
            "GET /healthz HTTP/1.1\r\nHost: x\r\nX-Long: {}",
            "x".repeat(80_000)
        );
        Box::pin(hold(stream, head.into_bytes()))
    }),
    ("send a huge head and stay", |stream| {
        let long = "x".repeat(380_000);
        let head = format!("GET /healthz HTTP/1.1\r\nHost: x\r\nX-Long: {long}\r\n\r\n");
        Box::pin(hold(stream, head.into_bytes()))
    }),
    ("take no answer", |stream| {
        let file = "GET /docs/swagger-ui-bundle.js HTTP/1.1\r\nHost: x\r\n\r\n";
        Box::pin(hold(stream, file.repeat(8).into_bytes()))
    }),
    ("send most of a large body", |mut stream| {
        Box::pin(async move {
            let head = b"POST /items HTTP/1.1\r\nHost: x\r\nContent-Length: 8000000\r\n\r\n[";
            stream.write_all(head).await?;
            for _ in 0..7_900 {
                stream.write_all(&[b' '; 1_000]).await?;
            }
            hold(stream, Vec::new()).await
        })
    }),
    ("wait for what never comes", |stream| {
        let read = format!("GET {} HTTP/1.1\r\nHost: x\r\n\r\n", reads(0)[0]);
        Box::pin(hold(stream, read.repeat(20).into_bytes()))
    }),
    ("send nonsense again and again", |mut stream| {
        Box::pin(async move {
            let nonsense = "POST /items HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n{\"id\"";
            let mut answer = [0; 4_096];
            loop {
                stream.write_all(nonsense.as_bytes()).await?;
                if stream.read(&mut answer).await? == 0 {
                    return Ok(());
                }
            }
        })
    }),
    ("leave at once", |stream| {
        Box::pin(async move {
            drop(stream);
            Ok(())
        })
    }),
];

/// Goes on connecting, and does `what` with each connection.
async fn attack(address: SocketAddr, what: fn(TcpStream) -> Attack) {
    loop {
        if let Ok(stream) = TcpStream::connect(address).await {
            let _ = what(stream).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The good client.
struct Good<'n> {
    /// It keeps its connection, and posts.
    http: Client,
    /// It connects for each request, and reads.
    connecting: Client,
    node: &'n Node,
    posted: u64,
}

impl Good<'_> {
    /// Posts and reads for a while, beside clients who `what`. Returns how long each request took,
    /// in ascending order, and the most resident memory of the service in bytes.
    async fn goes_on(&mut self, what: &str) -> (Vec<Duration>, u64) {
        let mut resident_max = 0;
        let url = self.node.url();
        let mut took = Vec::new();
        let until = Instant::now() + ATTACK;
        while Instant::now() < until {
            let begun = Instant::now();
            let post = self.http.post(format!("{url}/items"));
            let post = post.json(&items("good", self.posted, 1)).send().await;
            let post = post.unwrap_or_else(|error| panic!("{what}: {error:?}"));
            assert_eq!(post.status(), 200, "{what}: {:?}", post.text().await);
            took.push(begun.elapsed());
            self.posted += 1;
            let begun = Instant::now();
            let read = self
                .connecting
                .get(format!("{url}/items/good/count"))
                .send()
                .await;
            let read = read.unwrap_or_else(|error| panic!("{what}: {error:?}"));
            let answer: Value = read.json().await.expect("JSON");
            let expected = json!({"tenant": "good", "count": self.posted, "exact": true});
            assert_eq!(answer, expected, "{what}");
            took.push(begun.elapsed());
            resident_max = resident_max.max(self.node.resident_bytes());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        took.sort_unstable();
        (took, resident_max)
    }
}

/// A process of hostile clients, which ends when this is dropped.
struct Hostile(Child);

impl Drop for Hostile {
    fn drop(&mut self) {
        reaper::kill(&mut self.0);
    }
}

/// The clients of one kind, in a process of their own. Its lowest priority leaves the processors
/// to the service and the good client, as if the others had machines of their own.
fn start_hostile(address: SocketAddr, kind: usize) -> Hostile {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]);
    command.arg(std::env::current_exe().expect("this program"));
    command.args(["--exact", "--ignored", "security::hostile::hostile_clients"]);
    command.env(ADDRESS, address.to_string());
    command.env(KIND, kind.to_string());
    Hostile(reaper::spawn(command.stdout(Stdio::null())))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a process of the next test"]
async fn hostile_clients() {
    let [Ok(address), Ok(kind)] = [ADDRESS, KIND].map(std::env::var) else {
        return;
    };
    let address = address.parse().expect("an address");
    let (_, what) = KINDS[kind.parse::<usize>().expect("a number")];
    let mut hostile = JoinSet::new();
    for _ in 0..CLIENTS {
        hostile.spawn(attack(address, what));
    }
    hostile.join_all().await;
}

/// With `--nocapture` it prints latency and memory for each kind of client.
#[tokio::test(flavor = "multi_thread")]
async fn a_good_client_is_served_beside_a_thousand_hostile_ones() {
    let most = getrlimit(Resource::Nofile).maximum;
    let limit = Rlimit {
        current: most,
        maximum: most,
    };
    setrlimit(Resource::Nofile, limit).expect("open files for all clients");
    println!("| clients who | requests | p50 latency | p99 latency | memory |");
    println!("|---|---|---|---|---|");
    let mut failed = Vec::new();
    for (kind, (name, _)) in KINDS.into_iter().enumerate() {
        // A task, so that each kind has its verdict.
        if tokio::spawn(withstand(kind, name)).await.is_err() {
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "beside clients who {failed:?}");
}

/// Starts a service, and checks it beside one kind of hostile clients.
async fn withstand(kind: usize, name: &str) {
    let node = Node::start_with_many_cores(&[]);
    let address = node.url().trim_start_matches("http://").parse();
    let client = |kept| {
        let client = client_builder().local_address(GOOD);
        let client = client.pool_max_idle_per_host(kept).build();
        client.expect("a client")
    };
    let mut good = Good {
        http: client(1),
        connecting: client(0),
        node: &node,
        posted: 0,
    };
    let before = node.resident_bytes();
    let _hostile = start_hostile(address.expect("an address"), kind);
    let (took, resident_max) = good.goes_on(name).await;
    let within = |part: f64| took[(took.len() as f64 * part) as usize].as_secs_f64() * 1e3;
    let grown = resident_max.saturating_sub(before);
    println!(
        "| {name} | {} | {:.1} ms | {:.1} ms | {} MiB more |",
        took.len(),
        within(0.5),
        within(0.99),
        grown >> 20
    );
    let of_bodies = if name.ends_with("body") {
        BODIES_MAX
    } else {
        0
    };
    assert!(grown < GROWTH_MAX + of_bodies, "{name}: {grown} bytes more");
}
