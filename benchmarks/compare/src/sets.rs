//! `headcount-bench sets`: counts new items in a server that speaks the protocol of Redis, with one
//! set for each tenant.
//!
//! Invariant: ids, tenants and the fields of the result are like those of `headcount bench`, and at
//! the end each set has grown by exactly the items that were sent to it, on the replicas too.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::latency_json;
use crate::workload::{below, mix};

/// Ends a request once the primary and one replica have synced it: with `appendfsync always`, a
/// server syncs before it writes to any connection. `WAITAOF` would cost a second round trip,
/// because a replica's report has the synced offset from before that sync.
const MAJORITY: &[u8] = b"WAIT 1 0\r\n";

/// Timeout for all replicas to catch up, in milliseconds.
const CATCH_UP_LIMIT_MS: u32 = 60_000;

/// What to send.
#[derive(Debug, Args)]
pub struct Options {
    /// Port of the server, on this machine
    #[arg(long)]
    port: u16,
    /// Port of a replica of it; can be repeated
    #[arg(long = "replica", value_name = "PORT")]
    replicas: Vec<u16>,
    /// Let each request wait until a replica has synced it
    #[arg(long, requires = "replicas")]
    wait: bool,
    /// Send random UUIDs instead of ids that end in a counter
    #[arg(long)]
    uuids: bool,
    /// Send the commands of a request as one transaction, instead of only pipelining them
    #[arg(long)]
    transaction: bool,
    /// Number of connections
    #[arg(long, default_value_t = 64)]
    connections: u64,
    /// Items per request; those of one tenant share a SADD
    #[arg(long, default_value_t = 1)]
    items_per_request: u64,
    /// Number of tenants
    #[arg(long, default_value_t = 1000)]
    tenants: u64,
    /// Duration of the measurement in seconds
    #[arg(long, default_value_t = 5.0)]
    duration_s: f64,
    /// Number of requests to measure, instead of a duration
    #[arg(long, conflicts_with = "duration_s")]
    requests: Option<u64>,
    /// Duration of the warm-up in seconds
    #[arg(long, default_value_t = 1.0)]
    warmup_s: f64,
}

/// What all connections share.
struct Load<'o> {
    options: &'o Options,
    /// The end of the warm-up.
    from: Instant,
    /// The number of measured requests that have started.
    started: Cell<u64>,
    /// The number of requests that have ended after the warm-up.
    ended: Cell<u64>,
    latencies_us: RefCell<Histogram<u64>>,
    /// The size that the set of each tenant must have.
    sizes: RefCell<Vec<u64>>,
}

/// Sends requests over all connections, checks the sets and prints the measurements.
///
/// # Errors
/// The server fails, or its counts are wrong.
#[tokio::main(flavor = "current_thread")]
pub async fn run(options: &Options) -> Result<()> {
    let mut control = Connection::open(options.port).await?;
    control.wait_for_replicas(options.replicas.len()).await?;
    let load = Load {
        options,
        sizes: RefCell::new(control.sizes(options.tenants).await?),
        from: Instant::now() + Duration::from_secs_f64(options.warmup_s),
        started: Cell::new(0),
        ended: Cell::new(0),
        latencies_us: RefCell::new(Histogram::new(3)?),
    };
    try_join_all((0..options.connections).map(|index| load.send(index))).await?;
    let seconds = load.from.elapsed().as_secs_f64();
    let sizes = control.sizes(options.tenants).await?;
    ensure!(sizes == load.sizes.take(), "the size of a set is wrong");
    control.wait_for_replicas(options.replicas.len()).await?;
    for port in &options.replicas {
        let mut replica = Connection::open(*port).await?;
        let copied = replica.sizes(options.tenants).await?;
        ensure!(copied == sizes, "the replica on port {port} has other sets");
    }
    let latencies_us = load.latencies_us.into_inner();
    let requests = load.ended.get();
    let items = requests * options.items_per_request;
    let result = json!({
        "version": 1,
        "seconds": seconds,
        "requests": requests,
        "items": items,
        "requests_per_s": requests as f64 / seconds,
        "items_per_s": items as f64 / seconds,
        "latency_us": latency_json(&latencies_us),
        "checked": true,
    });
    println!("{result}");
    Ok(())
}

impl Load<'_> {
    /// Sends one request after the other over a connection, until the run is over.
    async fn send(&self, index: u64) -> Result<()> {
        let options = self.options;
        let mut connection = Connection::open(options.port).await?;
        let prefix = format!("{:011x}-{index}-", std::process::id());
        let mut request = Vec::new();
        let mut items = Vec::new();
        let id = |out: &mut Vec<u8>, number: u64| {
            if options.uuids {
                word(
                    out,
                    &uuid(std::process::id().into(), index << 40 | number),
                    "",
                )
            } else {
                numbered(out, &prefix, number)
            }
        };
        for first in (0..).step_by(options.items_per_request as usize) {
            let tenant = |number| below(mix(index << 40 | number), options.tenants);
            items.clear();
            items.extend(
                (first..first + options.items_per_request).map(|number| (tenant(number), number)),
            );
            items.sort_unstable();
            request.clear();
            let lines = adds(&mut request, id, &items, options.transaction);
            if options.wait {
                request.extend_from_slice(MAJORITY);
            }
            let started = Instant::now();
            if self.is_over(started) {
                break;
            }
            let mut new = 0;
            connection
                .call(&request, lines, |added| new += added)
                .await?;
            if options.wait {
                let mut copies = 0;
                connection.call(&[], 1, |reply| copies = reply).await?;
                ensure!(copies >= 1, "no replica has the request");
            }
            let ended = Instant::now();
            ensure!(new == options.items_per_request, "only {new} were new");
            let mut sizes = self.sizes.borrow_mut();
            for (tenant, _) in &items {
                sizes[*tenant as usize] += 1;
            }
            // A slow request of the warm-up adds to the throughput, but not to the latency.
            self.ended
                .set(self.ended.get() + u64::from(self.from <= ended));
            if self.from <= started {
                let latency_us = (ended - started).as_micros() as u64;
                self.latencies_us.borrow_mut().record(latency_us)?;
            }
        }
        Ok(())
    }

    /// Whether no request may start any more. Otherwise counts the one that does.
    fn is_over(&self, now: Instant) -> bool {
        let Some(elapsed) = now.checked_duration_since(self.from) else {
            return false;
        };
        let started = self.started.replace(self.started.get() + 1);
        match self.options.requests {
            Some(requests) => started >= requests,
            None => elapsed.as_secs_f64() >= self.options.duration_s,
        }
    }
}

/// Appends one SADD for each tenant of `items`, which are sorted pairs of tenant and id. Returns
/// the number of lines of the reply. A transaction adds one for MULTI, one for each queued command,
/// and one for the number of replies.
fn adds(
    out: &mut Vec<u8>,
    id: impl Fn(&mut Vec<u8>, u64),
    items: &[(u64, u64)],
    transaction: bool,
) -> usize {
    let groups = items.chunk_by(|a, b| a.0 == b.0);
    let commands = groups.clone().count();
    let transaction = transaction && commands > 1;
    if transaction {
        command(out, "MULTI", 0);
    }
    for group in groups {
        command(out, "SADD", 1 + group.len());
        numbered(out, "t", group[0].0);
        for (_, number) in group {
            id(out, *number);
        }
    }
    if !transaction {
        return commands;
    }
    command(out, "EXEC", 0);
    2 + 2 * commands
}

/// A UUID of version 4 that looks random, and differs for each run and number.
fn uuid(run: u64, number: u64) -> String {
    let low = mix(number);
    let text = format!("{:016x}{low:016x}", mix(low ^ mix(run)));
    let [a, b, c, d, e] = [0..8, 8..12, 13..16, 17..20, 20..32].map(|range| &text[range]);
    format!("{a}-{b}-4{c}-a{d}-{e}")
}

/// Begins a command with that many arguments.
fn command(out: &mut Vec<u8>, name: &str, arguments: usize) {
    length(out, b'*', 1 + arguments);
    word(out, name, "");
}

fn numbered(out: &mut Vec<u8>, prefix: &str, number: u64) {
    word(out, prefix, itoa::Buffer::new().format(number));
}

fn word(out: &mut Vec<u8>, start: &str, end: &str) {
    length(out, b'$', start.len() + end.len());
    for part in [start, end, "\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
}

fn length(out: &mut Vec<u8>, kind: u8, length: usize) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
    out.extend_from_slice(b"\r\n");
}

struct Connection {
    stream: BufReader<TcpStream>,
    line: Vec<u8>,
}

impl Connection {
    async fn open(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream: BufReader::new(stream),
            line: Vec::new(),
        })
    }

    /// The size of the set of each tenant.
    async fn sizes(&mut self, tenants: u64) -> Result<Vec<u64>> {
        let mut request = Vec::new();
        let mut sizes = Vec::new();
        for tenant in 0..tenants {
            request.clear();
            command(&mut request, "SCARD", 1);
            numbered(&mut request, "t", tenant);
            self.call(&request, 1, |size| sizes.push(size)).await?;
        }
        Ok(sizes)
    }

    /// Waits until that many replicas have synced everything, if there are any.
    async fn wait_for_replicas(&mut self, replicas: usize) -> Result<()> {
        if replicas == 0 {
            return Ok(());
        }
        // `WAITAOF` covers only what precedes the last write of its own connection.
        let request = format!("SET mark 1\r\nWAITAOF 1 {replicas} {CATCH_UP_LIMIT_MS}\r\n");
        let mut synced = Vec::new();
        let take = |reply| synced.push(reply);
        self.call(request.as_bytes(), 4, take).await?;
        ensure!(
            synced == [1, replicas as u64],
            "only {synced:?} of the primary and its replicas have synced"
        );
        Ok(())
    }

    /// Sends a request and reads the lines of its reply. `take` gets each number in them.
    async fn call(
        &mut self,
        request: &[u8],
        lines: usize,
        mut take: impl FnMut(u64),
    ) -> Result<()> {
        self.stream.write_all(request).await?;
        for _ in 0..lines {
            self.line.clear();
            self.stream.read_until(b'\n', &mut self.line).await?;
            let line = std::str::from_utf8(&self.line)?.trim_end();
            match line.split_at_checked(1).context("the server hung up")? {
                (":", number) => take(number.parse()?),
                ("+" | "*", _) => {}
                _ => bail!("the server answered {line:?}"),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_items_of_a_tenant_share_a_command() {
        let items = [(1, 7), (1, 10), (3, 8)];
        let commands = "*4\r\n$4\r\nSADD\r\n$2\r\nt1\r\n$2\r\na7\r\n$3\r\na10\r\n\
                        *3\r\n$4\r\nSADD\r\n$2\r\nt3\r\n$2\r\na8\r\n";
        let (mut out, id) = (Vec::new(), |out: &mut Vec<u8>, number| {
            numbered(out, "a", number)
        });
        assert_eq!(adds(&mut out, id, &items, false), 2);
        assert_eq!(out, commands.as_bytes());
        out.clear();
        assert_eq!(adds(&mut out, id, &items, true), 6);
        let transaction = format!("*1\r\n$5\r\nMULTI\r\n{commands}*1\r\n$4\r\nEXEC\r\n");
        assert_eq!(out, transaction.as_bytes());
    }
}
