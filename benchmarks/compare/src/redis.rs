//! `headcount-bench redis`: counts new items in the Redis on a port of this machine.
//!
//! Invariant: at the end every item is in exactly one set, and the counts equal the sizes of the
//! sets.

use std::cell::RefCell;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::latency_json;
use crate::workload::{below, mix};

/// Sums the sizes of all sets.
const SUM_OF_SETS: &str = "local n = 0 for _, k in ipairs(redis.call('KEYS', 'items:*')) do \
                           n = n + redis.call('SCARD', k) end return n";

/// Sums the counts.
const SUM_OF_COUNTS: &str = "local n = 0 for _, v in ipairs(redis.call('HVALS', 'counts')) do \
                             n = n + tonumber(v) end return n";

/// What to send.
#[derive(Debug, Args)]
pub struct Options {
    /// Port of the server
    #[arg(long)]
    port: u16,
    /// Name of the loaded script that counts a request; without it, each tenant of a request is one
    /// SADD, all in one transaction, and the size of a set is the count
    #[arg(long)]
    script: Option<String>,
    /// Number of connections
    #[arg(long, default_value_t = 64)]
    connections: u64,
    /// Items per request
    #[arg(long, default_value_t = 1)]
    items_per_request: u64,
    /// Number of tenants
    #[arg(long, default_value_t = 1000)]
    tenants: u64,
    /// Duration of the measurement in seconds
    #[arg(long, default_value_t = 5.0)]
    duration_s: f64,
    /// Duration of the warm-up in seconds
    #[arg(long, default_value_t = 1.0)]
    warmup_s: f64,
}

/// The latencies of the requests answered after the warm-up and before the end, in microseconds,
/// and the number of items in all requests.
type Totals = (Histogram<u64>, u64);

/// Sends requests over all connections, checks the sets and prints the measurements.
///
/// # Errors
/// Redis fails, or its counts are wrong.
#[tokio::main(flavor = "current_thread")]
pub async fn run(options: &Options) -> Result<()> {
    let totals = RefCell::new((Histogram::new(3)?, 0));
    let from = Instant::now() + Duration::from_secs_f64(options.warmup_s);
    let window = (from, from + Duration::from_secs_f64(options.duration_s));
    let loads = (0..options.connections).map(|index| load(options, index, window, &totals));
    try_join_all(loads).await?;
    let (latency_us, sent) = totals.into_inner();
    let mut control = Connection::open(options.port).await?;
    for sum in [SUM_OF_SETS, SUM_OF_COUNTS] {
        let mut request = Vec::new();
        command(&mut request, 3, &["EVAL", sum, "0"]);
        let counted = control.call(&request, 1).await?;
        // Without a script there are only sets.
        let is_right = counted == sent || options.script.is_none() && sum == SUM_OF_COUNTS;
        ensure!(is_right, "{counted} items counted, {sent} sent");
    }
    let requests = latency_us.len();
    let items = requests * options.items_per_request;
    let result = json!({
        "version": 1,
        "seconds": options.duration_s,
        "requests": requests,
        "items": items,
        "distinct": sent,
        "requests_per_s": requests as f64 / options.duration_s,
        "items_per_s": items as f64 / options.duration_s,
        "latency_us": latency_json(&latency_us),
        "checked": true,
    });
    println!("{result}");
    Ok(())
}

/// Sends one request after the other over a connection, until the window is over.
async fn load(
    options: &Options,
    index: u64,
    (from, to): (Instant, Instant),
    totals: &RefCell<Totals>,
) -> Result<()> {
    let mut connection = Connection::open(options.port).await?;
    let mut request = Vec::new();
    let mut number = (index + 1) << 32;
    while Instant::now() < to {
        let first = number;
        number += options.items_per_request;
        let tenant = |number| below(mix(number), options.tenants);
        let items = (first..number).map(|number| (tenant(number), format!("order-{number}")));
        let mut items: Vec<(u64, String)> = items.collect();
        items.sort_unstable();
        request.clear();
        let lines = match &options.script {
            Some(script) => scripted(&mut request, script, &items),
            None => plain(&mut request, &items),
        };
        let started = Instant::now();
        let new = connection.call(&request, lines).await?;
        let ended = Instant::now();
        ensure!(new == options.items_per_request, "only {new} were new");
        let (latency_us, sent) = &mut *totals.borrow_mut();
        *sent += new;
        if from <= ended && ended < to {
            latency_us.record((ended - started).as_micros() as u64)?;
        }
    }
    Ok(())
}

/// Appends one call of the script for all items. Returns the number of lines of the reply.
fn scripted(out: &mut Vec<u8>, script: &str, items: &[(u64, String)]) -> usize {
    let groups = items.chunk_by(|a, b| a.0 == b.0);
    command(
        out,
        3 + 2 * groups.clone().count() + items.len(),
        &["EVALSHA", script, "0"],
    );
    for group in groups {
        words(out, [format!("t{}", group[0].0), group.len().to_string()]);
        words(out, group.iter().map(|(_, id)| id));
    }
    1
}

/// Appends one SADD for each tenant, as a transaction if there are several. Returns the number of
/// lines of the reply: in a transaction one for MULTI, one for each queued command, one for the
/// number of replies, and the replies.
fn plain(out: &mut Vec<u8>, items: &[(u64, String)]) -> usize {
    let groups = items.chunk_by(|a, b| a.0 == b.0);
    let count = groups.clone().count();
    if count > 1 {
        command(out, 1, &["MULTI"]);
    }
    for group in groups {
        command(
            out,
            2 + group.len(),
            &["SADD", &format!("items:t{}", group[0].0)],
        );
        words(out, group.iter().map(|(_, id)| id));
    }
    if count == 1 {
        return 1;
    }
    command(out, 1, &["EXEC"]);
    2 + 2 * count
}

/// Begins a command of `len` words with the `first` ones.
fn command(out: &mut Vec<u8>, len: usize, first: &[&str]) {
    // Writing to a `Vec` can't fail.
    let _ = write!(out, "*{len}\r\n");
    words(out, first);
}

fn words(out: &mut Vec<u8>, words: impl IntoIterator<Item = impl AsRef<str>>) {
    for word in words {
        let word = word.as_ref();
        let _ = write!(out, "${}\r\n{word}\r\n", word.len());
    }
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

    /// Sends a request and reads the lines of its reply. Returns the sum of the numbers in them.
    async fn call(&mut self, request: &[u8], lines: usize) -> Result<u64> {
        self.stream.write_all(request).await?;
        let mut sum = 0;
        for _ in 0..lines {
            self.line.clear();
            self.stream.read_until(b'\n', &mut self.line).await?;
            let line = std::str::from_utf8(&self.line)?.trim_end();
            match line.split_at_checked(1) {
                Some((":", number)) => sum += number.parse::<u64>()?,
                Some(("+" | "*", _)) => {}
                _ => anyhow::bail!("Redis answered {line:?}"),
            }
        }
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_grouped_by_tenant() {
        let items = [
            (1, "a".to_owned()),
            (1, "b".to_owned()),
            (3, "c".to_owned()),
        ];
        let expected = "*1\r\n$5\r\nMULTI\r\n*4\r\n$4\r\nSADD\r\n$8\r\nitems:t1\r\n$1\r\na\r\n\
                        $1\r\nb\r\n*3\r\n$4\r\nSADD\r\n$8\r\nitems:t3\r\n$1\r\nc\r\n\
                        *1\r\n$4\r\nEXEC\r\n";
        let mut out = Vec::new();
        assert_eq!(plain(&mut out, &items), 6);
        assert_eq!(out, expected.as_bytes());
        out.clear();
        assert_eq!(scripted(&mut out, "f00", &items), 1);
        assert!(out.starts_with(
            b"*10\r\n$7\r\nEVALSHA\r\n$3\r\nf00\r\n$1\r\n0\r\n$2\r\nt1\r\n$1\r\n2\r\n"
        ));
    }
}
