//! `headcount bench`: generates load on a running coordinator, measures it and checks the counts.
//!
//! The pure parts are the requests (`generator`, `draw`), their due times (`schedule`), the parsing
//! of responses (`response`), the results (`stats`) and the report (`report`). Around them,
//! `engine` starts threads, `worker` drives a connection, and `connection` sends and receives its
//! bytes; `check` reads the counts afterwards.
//!
//! Invariant: it succeeds only if everything was measured and, unless the check is off, the count
//! of every tenant agrees with the ids that were acknowledged or are in doubt.

#![expect(
    clippy::disallowed_methods,
    reason = "a run waits for all threads and tasks that it starts"
)]

mod check;
mod connection;
mod draw;
mod engine;
mod generator;
mod options;
mod report;
mod response;
mod schedule;
mod stats;
mod worker;

pub use options::RequestKind;
pub use options::{BenchOptions, EXAMPLES};

use std::io::{self, Write};

use data_encoding::HEXLOWER;
use headcount_client::{ClientError, NodeUrl, PublicClient};
use headcount_model::plural::counted;
use thiserror::Error;

use self::draw::TenantDistribution;
use self::generator::Recipe;
use self::report::BenchReport;
use self::schedule::{Length, RunWindow};

/// Number of random bytes in the name of a run.
const RUN_BYTES: usize = 5;

/// The reason why a run failed.
#[derive(Debug, Error)]
pub enum BenchError {
    /// The URL is not supported.
    #[error(
        "{0:?} is not a URL that bench can send to, such as http://127.0.0.1:3000, or unix:/path \
         of a socket"
    )]
    Url(String),
    /// The URL has a user or a password.
    #[error("bench can't pass basic authentication; use an address behind the proxy")]
    Password,
    /// An option that does not apply to this kind of request.
    #[error("--consistency applies only to --work counts and listings")]
    Consistency,
    /// The coordinator does not answer, or not in time.
    #[error("no answer: {0}")]
    NoAnswer(String),
    /// A response that neither succeeds nor asks for a retry.
    #[error("request {0}")]
    Refused(ClientError),
    /// The operating system refused to start a thread or to return random bytes.
    #[error("could not run the load: {0}")]
    Thread(String),
    /// Latencies can't be recorded.
    #[error("could not record latencies: {0}")]
    Latencies(String),
    /// The request for the counts failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The coordinator does not report exact counts.
    #[error("the counts are not exact after {0} s, so they can't be checked")]
    NeverExact(u64),
    /// A counter has not caught up.
    #[error("counter {counter} has not committed everything after {waited_s} s")]
    NotSettled {
        /// The counter.
        counter: String,
        /// How long the command waited, in seconds.
        waited_s: u64,
    },
    /// The check failed.
    #[error("wrong counts for {wrong} of {}: {example}", counted(.tenants, "tenant"))]
    Wrong {
        /// Number of tenants with an impossible count.
        wrong: u64,
        /// Number of tenants.
        tenants: u64,
        /// Description of one of these counts.
        example: String,
    },
    /// The result could not be written.
    #[error("could not write the result: {0}")]
    Unwritten(#[from] io::Error),
}

/// Generates load on the coordinator at `url` and writes the results to `output`. An empty `key`
/// sends no API key. Returns a warning if the results would mislead.
///
/// # Errors
/// Nothing could be measured, or the counts are wrong.
pub async fn run(
    url: &str,
    key: &str,
    options: &BenchOptions,
    output: &mut impl Write,
) -> Result<Option<String>, BenchError> {
    if options.consistency.is_some() && options.work.posts() {
        return Err(BenchError::Consistency);
    }
    let node_url = node_url(url)?;
    let client = PublicClient::past_proxies(url)?.with_key(key)?;
    let run_name = run_name()?;
    let prefix = options.prefix.as_ref().unwrap_or(&run_name);
    let checks = options.check && options.work.posts();
    // Tenants with a random prefix do not exist yet, so their counts are 0.
    let counts_before = if checks && options.prefix.is_some() {
        check::counts(&client, prefix, options.tenants).await?
    } else {
        Vec::new()
    };
    let counters_before = if options.settle {
        client.counters().await?
    } else {
        Vec::new()
    };
    let recipe = Recipe {
        authority: node_url.base.authority().to_owned(),
        authorization: authorization(key),
        base: node_url.base.path().trim_end_matches('/').to_owned(),
        prefix: prefix.clone(),
        run: run_name.clone(),
        tenants: TenantDistribution::new(options.tenants, options.zipf),
        options: options.clone(),
    };
    let window = window_of(options);
    let running = tokio::task::spawn_blocking(move || engine::run(&node_url, recipe, window));
    let run = running.await;
    let run = run.map_err(|error| BenchError::Thread(error.to_string()))??;
    let settled = if options.settle {
        let items = run.stats.acked_in_all();
        let at = check::settle(&client, &counters_before, items).await?;
        Some(at.saturating_duration_since(run.origin))
    } else {
        None
    };
    let checked = if checks {
        let counts = check::counts(&client, prefix, options.tenants).await?;
        Some(check::compare(prefix, &counts_before, &counts, &run.stats))
    } else {
        None
    };
    let report = BenchReport::new(url, prefix, options, &run, settled, checked.as_ref());
    let text = if options.json {
        report.json()
    } else {
        report.text()
    };
    output.write_all(text.as_bytes())?;
    output.flush()?;
    checked.map_or(Ok(()), check::CheckResult::verdict)?;
    Ok(report::empty_reads_warning(options, &run.stats))
}

/// The warm-up and the length of a run.
fn window_of(options: &BenchOptions) -> RunWindow {
    RunWindow {
        warmup: options.warmup_s,
        length: match options.requests {
            Some(requests) => Length::Requests(requests),
            None => Length::Time(options.duration_s),
        },
    }
}

/// The line of a request's head that has the API key, if there is one.
fn authorization(key: &str) -> String {
    match key.trim() {
        "" => String::new(),
        key => format!("Authorization: Bearer {key}\r\n"),
    }
}

/// The parts of a plain `http://` URL, or of `unix:/path`. They can be written into the head of a
/// request unchanged.
fn node_url(url: &str) -> Result<NodeUrl, BenchError> {
    let node_url = NodeUrl::parse(url).ok();
    if node_url.as_ref().is_some_and(NodeUrl::has_login) {
        return Err(BenchError::Password);
    }
    let node_url = node_url.filter(|node_url| {
        let base = &node_url.base;
        let is_plain = base.query().is_none() && base.fragment().is_none();
        is_plain && base.scheme() == "http"
    });
    node_url.ok_or_else(|| BenchError::Url(url.to_owned()))
}

/// A random name for this run.
fn run_name() -> Result<String, BenchError> {
    let mut bytes = [0_u8; RUN_BYTES];
    getrandom::fill(&mut bytes).map_err(|error| BenchError::Thread(error.to_string()))?;
    Ok(format!("b{}", HEXLOWER.encode(&bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_taken_apart() {
        for (url, authority, base) in [
            ("http://127.0.0.1:3000", "127.0.0.1:3000", "/"),
            ("http://a.example/", "a.example", "/"),
            ("http://a:", "a", "/"),
            ("http://a:81/x/y/", "a:81", "/x/y/"),
            ("http://[::1]:3000", "[::1]:3000", "/"),
            ("http://[::1]", "[::1]", "/"),
            ("unix:/run/a", "localhost", "/"),
        ] {
            let node_url = node_url(url).expect(url);
            assert_eq!(
                (node_url.base.authority(), node_url.base.path()),
                (authority, base)
            );
        }
    }

    #[test]
    fn unsupported_urls_are_refused() {
        for url in [
            "",
            "unix:a",
            "nonsense",
            "https://a",
            "http://",
            "http://:80",
            "http://a:x",
            "http://a:70000",
            "http://u:p@a",
            "http://a?x=1",
            "http://a/#x",
            "http://a b",
            "http://[::1",
            "http://a\r\nX: y",
        ] {
            assert!(node_url(url).is_err(), "{url}");
        }
    }
}
