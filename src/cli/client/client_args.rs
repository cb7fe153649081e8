//! The arguments of the commands that are clients of a running service.
//!
//! Invariant: unless a flag or HEADCOUNT_URL sets the URL, a client command addresses the node that
//! the same environment configures.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use clap::{Args, ValueEnum};
use headcount_loadgen::BenchOptions;

use super::consistency::ConsistencyArgs;
use super::retry::RetryArgs;
use headcount_net::SocketAddress;

/// The node that a client command addresses.
#[derive(Debug, Clone, Args)]
pub(crate) struct UrlArgs {
    /// URL of the node: HOST:PORT, http://…, https://… or unix:/path.
    #[arg(long, env, value_name = "URL", default_value = default_url())]
    pub url: String,
}

impl UrlArgs {
    /// The URL, unless a command without `--url` would use it anyway.
    pub(crate) fn explicit_url(&self) -> Option<&str> {
        let implied = std::env::var("HEADCOUNT_URL").unwrap_or_else(|_| default_url());
        (self.url != implied).then_some(self.url.as_str())
    }
}

/// The API key of a client command.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeyArgs {
    /// API key, if the service requires one. Prefer HEADCOUNT_KEY: other users of this machine can
    /// see command lines.
    #[arg(
        long,
        env,
        value_name = "KEY",
        hide_env_values = true,
        default_value = "",
        hide_default_value = true
    )]
    pub key: String,
}

/// The URL of a node on this machine with the same environment, for example in the same container.
fn default_url() -> String {
    let url = own_url(std::env::var("HEADCOUNT_LISTEN").ok().as_deref());
    let has_tls = std::env::var_os("HEADCOUNT_TLS_CERT_FILE").is_some_and(|file| !file.is_empty());
    match url.strip_prefix("http://") {
        Some(address) if has_tls => format!("https://{address}"),
        _ => url,
    }
}

/// The URL without TLS of a node on this machine that listens at `listen`.
fn own_url(listen: Option<&str>) -> String {
    const DEFAULT: &str = "http://localhost:3000";
    let listen = listen.unwrap_or_default();
    match listen.parse() {
        Ok(address @ SocketAddress::Unix(_)) => address.url(),
        Ok(SocketAddress::Tcp(mut address)) if address.port() != 0 => {
            match address.ip() {
                IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
                IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
                _ => {}
            }
            SocketAddress::Tcp(address).url()
        }
        _ => DEFAULT.to_owned(),
    }
}

/// The arguments of `headcount count`.
#[derive(Debug, Args)]
pub(crate) struct CountArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Print one JSON object, as the API returns it.
    #[arg(long)]
    pub json: bool,
    /// Tenants whose counts to print.
    #[arg(value_name = "TENANT", required = true)]
    pub tenants: Vec<String>,
    /// How to read.
    #[command(flatten)]
    pub consistency: ConsistencyArgs,
    /// Wait until the counts include a post: pass the token from that post's response. Separate
    /// several tokens with commas.
    #[arg(long, value_name = "TOKEN")]
    pub after: Option<String>,
    /// How long to retry.
    #[command(flatten)]
    pub retry: RetryArgs,
}

/// The arguments of `headcount health`.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// The coordinator or counter.
    #[command(flatten)]
    pub node: UrlArgs,
    /// Print a JSON object.
    #[arg(long)]
    pub json: bool,
    /// Check readiness instead of liveness. Use --ready=writes or --ready=reads to check only one
    /// of the two.
    #[arg(long, value_name = "FOR", num_args = 0..=1, require_equals = true)]
    pub ready: Option<Option<ReadyFor>>,
}

/// The arguments of `headcount status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// Print a JSON object; with --watch one per line.
    #[arg(long)]
    pub json: bool,
    /// Refresh every two seconds, until Ctrl-C.
    #[arg(long)]
    pub watch: bool,
}

/// What a node must be ready for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ReadyFor {
    /// The node can accept posts.
    Writes,
    /// The node can return exact counts.
    Reads,
}

/// The arguments of `headcount bench`.
#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// The coordinator.
    #[command(flatten)]
    pub node: UrlArgs,
    /// The API key.
    #[command(flatten)]
    pub key: KeyArgs,
    /// What load to generate, and how.
    #[command(flatten)]
    pub load: BenchOptions,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_url_follows_the_listen_address() {
        for (listen, url) in [
            (None, "http://localhost:3000"),
            (Some(""), "http://localhost:3000"),
            (Some("127.0.0.1:0"), "http://localhost:3000"),
            (Some("0.0.0.0:8080"), "http://127.0.0.1:8080"),
            (Some("[::]:8080"), "http://[::1]:8080"),
            (Some("10.0.0.5:80"), "http://10.0.0.5:80"),
            (Some("unix:/run/a"), "unix:/run/a"),
        ] {
            assert_eq!(own_url(listen), url);
        }
    }
}
