//! The settings of nodes. Each is declared once, here: name, type, default, range, unit and help.
//! A command has the settings of the groups that its arguments flatten.
//!
//! Invariant: every limit of the program is a setting or a named constant. An invalid setting ends
//! the program before it starts anything, with one line that names the setting, the source of its
//! value and what is allowed.

#![allow(
    rustdoc::bare_urls,
    reason = "the documentation of a setting is also its help"
)]

mod access;
mod cluster;
mod division;
mod log_filter;
mod reload;
mod sources;
mod syntax;
mod url_list;
mod values;

pub(crate) use access::{KeysFileArgs, KeysPlaceArgs, TlsArgs};
pub(crate) use cluster::{BrokerArgs, ClusterArgs, NameArgs, SecretArgs};
pub(crate) use division::{DivisionArgs, PartitionsArgs, flags_of, partitions};
pub(crate) use reload::Reload;
pub(crate) use sources::has_credentials;
pub(crate) use sources::{InvalidSetting, Sources};
pub(crate) use values::{address, check_private, counter};

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgAction, Args, Command};
use headcount_units::{GIB, MIB, TIB, size, time, whole};

use self::values::{Maybe, ValueList, optional};
use crate::telemetry::LogFormat;
use headcount_coordinator::{AdmissionLimits, CoordinatorOptions};
use headcount_http::{AccessLimits, BodyLimits, HttpLimits, ServerLimits};
use headcount_log_amqp::management::ManagementUrl;
use headcount_net::SocketAddress;

const MS: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);
const _: () = assert!(
    HOUR.as_secs() <= headcount_telemetry::WAIT_SECONDS_MAX,
    "the histograms of durations reach the longest wait"
);

/// The greatest `memory-mb`, in bytes.
pub(crate) const MEMORY_BYTES_MAX: usize = 16 * GIB;

/// Maximum of `body-bytes-max`. With it, the batch of one post stays below RabbitMQ 4's message
/// size limit of 16 MiB.
const BODY_BYTES_CEILING: usize = 12 * MIB;

/// Maximum number of concurrent strong reads. Each needs a few hundred kilobytes for positions if
/// coordinators restarted often.
const STRONG_READS_MAX: usize = 256;

/// The commands that run a node, with their settings.
pub(crate) fn nodes() -> [Command; 3] {
    [
        ServeArgs::augment_args(Command::new("serve")),
        CoordinatorArgs::augment_args(Command::new("coordinator")),
        CounterArgs::augment_args(Command::new("counter")),
    ]
}

/// The settings that `flags` and the defaults give. The environment is ignored.
pub(crate) fn defaults<S: Args>(flags: &[&str]) -> Result<S, clap::Error> {
    let command = S::augment_args(Command::new("headcount").no_binary_name(true));
    let command = command.mut_args(|arg| arg.env(None::<&str>));
    S::from_arg_matches(&command.try_get_matches_from(flags)?)
}

/// The settings of a command: every option with an environment variable, except for the name of the
/// settings file.
pub(crate) fn settings(node: &Command) -> impl Iterator<Item = &Arg> {
    let args = node.get_arguments();
    args.filter(|arg| arg.get_env().is_some() && arg.get_id() != "config")
}

/// The settings of `headcount serve`.
#[derive(Debug, Args)]
pub(crate) struct ServeArgs {
    /// Settings of every node.
    #[command(flatten)]
    pub common: CommonArgs,
    /// Settings of the store.
    #[command(flatten)]
    pub store: StoreArgs,
    /// The partition count.
    #[command(flatten)]
    pub division: PartitionsArgs,
    /// Settings of the public API.
    #[command(flatten)]
    pub api: ApiArgs,
    /// The secret that authenticates operator commands.
    #[command(flatten)]
    pub secret: SecretArgs,
}

/// The settings of `headcount coordinator`.
#[derive(Debug, Args)]
pub(crate) struct CoordinatorArgs {
    /// Settings of every node.
    #[command(flatten)]
    pub common: CommonArgs,
    /// Settings of a cluster node.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Settings of the public API.
    #[command(flatten)]
    pub api: ApiArgs,
    /// How the cluster is divided.
    #[command(flatten)]
    pub division: DivisionArgs,
    /// Maximum number of batches in a counter's queue. Beyond this limit, posts get 503 until the
    /// counter has caught up.
    #[arg(long, env, value_name = "N", default_value = "1000000",
          value_parser = whole::<u64>(1..=1 << 40))]
    pub queue_messages_max: u64,
    /// URL of RabbitMQ's management API, such as http://user:password@host:15672, used to check
    /// which broker nodes hold each queue; separate several hosts by commas.
    #[arg(long, env, value_name = "URL", hide_env_values = true,
          value_parser = values::urls::<ManagementUrl>)]
    pub management_url: Vec<ValueList<ManagementUrl>>,
    /// File containing the management URL, which keeps the password off the command line. If
    /// management-url is also set, a flag overrides a variable, and a variable overrides the
    /// settings file.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = values::private_url_file::<ManagementUrl>)]
    pub management_url_file: ValueList<ManagementUrl>,
}

/// The settings of `headcount counter`.
#[derive(Debug, Args)]
// A free port: nodes discover a counter's address, and several counters may run on one machine.
#[command(mut_arg("listen", |arg| arg.default_value("127.0.0.1:0")))]
pub(crate) struct CounterArgs {
    /// Settings of every node.
    #[command(flatten)]
    pub common: CommonArgs,
    /// Settings of the store.
    #[command(flatten)]
    pub store: StoreArgs,
    /// Settings of a cluster node.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// The counter's name.
    #[command(flatten)]
    pub name: NameArgs,
    /// How the cluster is divided.
    #[command(flatten)]
    pub division: DivisionArgs,
    /// Accept this data directory as the cluster's history, when moving from serve or replacing the
    /// broker. Also permanently merges a restored backup that would otherwise be refused. Remove
    /// this setting once the counter is complete.
    #[arg(long, env, value_name = "BOOL", default_value = "false", num_args = 0..=1,
          default_missing_value = "true", action = ArgAction::Set)]
    pub adopt: bool,
    /// Maximum number of batches per partition that a counter has received but not yet committed.
    /// Also limits the memory for waiting batches: 8 allows 8 MiB, and 16 or more allows 16 MiB.
    #[arg(long, env, value_name = "N", default_value = "64",
          value_parser = whole::<u16>(1..=10_000))]
    pub prefetch: u16,
}

/// Settings of every node.
#[derive(Debug, Args)]
pub(crate) struct CommonArgs {
    /// TOML file with settings.
    #[arg(long, env, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Address to listen on: IP address:port, or unix:/path; port 0 picks a free port.
    #[arg(long, env, value_name = "ADDRESS", default_value = "127.0.0.1:3000",
          value_parser = values::address)]
    pub listen: SocketAddress,
    /// Additional address that answers only /healthz, /readyz and /metrics.
    #[arg(long, env, value_name = "ADDRESS", default_value = "",
          value_parser = optional(values::address))]
    pub probe_listen: Maybe<SocketAddress>,
    /// The certificate.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// Maximum number of open connections; 16 more are reserved for /healthz, /readyz and /metrics.
    #[arg(long, env, value_name = "N", default_value = "4096",
          value_parser = whole::<usize>(1..=1_000_000))]
    pub connections_max: usize,
    /// Maximum number of open connections from one client address. 0 means no limit; keep 0 behind
    /// a proxy.
    #[arg(long, env, value_name = "N", default_value = "0",
          value_parser = whole::<usize>(0..=1_000_000))]
    pub address_connections_max: usize,
    /// Timeout for idle connections, for reading headers and for writing responses. A new
    /// connection gets at most 10s to send its first request.
    #[arg(long, env, value_name = "TIME", default_value = "75s",
          value_parser = time("ms", MS..=HOUR))]
    pub idle_timeout_ms: Duration,
    /// How long to keep accepting connections after a stop signal. Meanwhile /readyz returns 503,
    /// so that a load balancer can take the node out.
    #[arg(long, env, value_name = "TIME", default_value = "0s",
          value_parser = time("ms", Duration::ZERO..=HOUR))]
    pub shutdown_delay_ms: Duration,
    /// How long to wait at shutdown for requests in flight.
    #[arg(long, env, value_name = "TIME", default_value = "5s",
          value_parser = time("ms", MS..=HOUR))]
    pub drain_timeout_ms: Duration,
    /// Audit log file. Gets a JSON line for each request made with an admin key, and for each void,
    /// erasure, reopening, expiry, purge, backup and accepted loss.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = optional(values::path))]
    pub audit_file: Maybe<PathBuf>,
    /// Log level: off, error, warn, info, debug or trace. A crate can have its own level, as in
    /// info,headcount_http=debug.
    #[arg(long, env, value_name = "FILTER", default_value = log_filter::DEFAULT,
          value_parser = log_filter::parse)]
    pub log: String,
    /// Log format: auto (text on a terminal, else json), text or json.
    #[arg(long, env, value_name = "FORMAT", default_value = "auto",
          value_parser = values::log_format)]
    pub log_format: LogFormat,
}

/// The data directory of a node without the setting `data-dir`.
pub(crate) const DEFAULT_DATA_DIR: &str = "./headcount-data";

/// Where the data of a service are.
#[derive(Debug, Args)]
pub(crate) struct DataDirArgs {
    /// Directory where the node stores its data.
    #[arg(long, env, value_name = "DIRECTORY", default_value = DEFAULT_DATA_DIR,
          value_parser = values::directory)]
    pub data_dir: PathBuf,
}

/// Settings of a node with a store.
#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// The data directory.
    #[command(flatten)]
    pub dir: DataDirArgs,
    /// Memory for storage. Up to half buffers recent items; the rest holds filters and
    /// cached counts. This is not a cap: with readings, each MiB can cost up to 4 MiB.
    #[arg(long, env, value_name = "SIZE", default_value = "128MiB",
          value_parser = size("MiB", MIB..=MEMORY_BYTES_MAX))]
    pub memory_mb: usize,
}

/// How the ids of readings are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ReadingIds {
    /// Store each id as it was posted.
    Text,
    /// Store only a hash; lists of readings show the id as null.
    Hash,
}

/// Settings of a node with the public API.
#[derive(Debug, Args)]
pub(crate) struct ApiArgs {
    /// Maximum number of items in a request.
    #[arg(long, env, value_name = "N", default_value = "400000",
          value_parser = whole::<usize>(1..=1_000_000))]
    pub items_max: usize,
    /// Maximum size of a request body, at most 12MiB.
    // Vector's default batch has 10,000,000 bytes, and is dropped after a 413. The default of
    // `items_max` admits such a batch with lines of 25 bytes.
    #[arg(long, env, value_name = "SIZE", default_value = "10MiB",
          value_parser = size("B", 1..=BODY_BYTES_CEILING))]
    pub body_bytes_max: usize,
    /// Maximum total size of all request bodies being received.
    #[arg(long, env, value_name = "SIZE", default_value = "256MiB",
          value_parser = size("B", 1..=TIB))]
    pub bodies_bytes_max: usize,
    /// Timeout for receiving a request body. A large body also times out if it stalls for a third
    /// of this time.
    #[arg(long, env, value_name = "TIME", default_value = "30s",
          value_parser = time("ms", MS..=HOUR))]
    pub body_timeout_ms: Duration,
    /// How long a post, or its next part, may wait to be durable before it gets 503; at most 30s.
    #[arg(long, env, value_name = "TIME", default_value = "10s",
          value_parser = time("ms", MS..=CoordinatorOptions::ACCEPT_TIMEOUT_MAX))]
    pub accept_timeout_ms: Duration,
    /// Maximum total size of posts that wait to become durable; further posts get 503.
    #[arg(long, env, value_name = "SIZE", default_value = "64MiB",
          value_parser = size("B", 1..=TIB))]
    pub waiting_bytes_max: usize,
    /// Maximum number of posts that wait to become durable; further posts get 503.
    #[arg(long, env, value_name = "N", default_value = "16384",
          value_parser = whole::<usize>(1..=1_000_000))]
    pub waiting_posts_max: usize,
    /// Size at which a batch of posts is full; a larger post of over 1,000 items is cut into parts.
    #[arg(long, env, value_name = "SIZE", default_value = "1MiB",
          value_parser = size("B", 1..=BODY_BYTES_CEILING))]
    pub batch_bytes_max: usize,
    /// Give each item of POST /items the current time, so that the item also appears in usage by
    /// period.
    #[arg(long, env, value_name = "BOOL", default_value = "false", num_args = 0..=1,
          default_missing_value = "true", action = ArgAction::Set)]
    pub date_items: bool,
    /// How to store the ids of new readings: text, or hash. Lists of readings cannot show hashed
    /// ids.
    #[arg(long, env, value_name = "HOW", default_value = "text")]
    pub reading_ids: ReadingIds,
    /// Origins from which browsers may send cross-origin requests, such as https://app.example; *
    /// allows any.
    #[arg(long, env, value_name = "ORIGIN,…", default_value = "", value_parser = values::origins)]
    pub cors_origins: ValueList<String>,
    /// Additional names to accept in the Host header when the service listens only on loopback,
    /// such as a proxy's public name; * allows any.
    #[arg(long, env, value_name = "NAME,…", default_value = "", value_parser = values::hosts)]
    pub hosts: ValueList<String>,
    /// The API keys file.
    #[command(flatten)]
    pub keys: KeysFileArgs,
    /// Accept requests from other machines even though there are no API keys. Anyone who reaches
    /// the service can then read, post, erase and expire.
    #[arg(long, env, value_name = "BOOL", default_value = "false", num_args = 0..=1,
          default_missing_value = "true", action = ArgAction::Set)]
    pub insecure: bool,
}

impl CommonArgs {
    /// Limits on connections.
    pub(crate) fn server(&self) -> ServerLimits {
        ServerLimits {
            connections_max: self.connections_max,
            address_connections_max: self.address_connections_max,
            idle_timeout: self.idle_timeout_ms,
            drain_timeout: self.drain_timeout_ms,
        }
    }
}

impl CounterArgs {
    /// Checks the settings that depend on each other.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        let division = &self.division;
        if division.are_several()
            && division.has_fixed_counters()
            && !division.counters().knows(&self.name.name)
        {
            return Err(InvalidSetting {
                key: "counters",
                fault: "with several partitions, it must have the names of all counters, and this \
                        one among them",
            });
        }
        if division.is_sufficient() {
            division.check()?;
        } else {
            division.check_own()?;
        }
        self.cluster.check(&self.common)
    }
}

impl CoordinatorArgs {
    /// Checks the settings that depend on each other.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        if self.division.has_counters() {
            self.division.check()?;
        } else {
            self.division.check_own()?;
        }
        if !self.division.has_counters() && self.division.is_undivided() {
            return Err(InvalidSetting {
                key: "counters",
                fault: values::COUNTERS,
            });
        }
        self.api.check()?;
        self.cluster.check(&self.common)
    }

    /// URLs of the broker's management API; empty if it must not be queried.
    pub(crate) fn management_urls(&self) -> Vec<ManagementUrl> {
        [
            self.management_url.concat(),
            self.management_url_file.clone(),
        ]
        .concat()
    }
}

impl ApiArgs {
    /// Limits on requests.
    pub(crate) fn http(&self) -> HttpLimits {
        HttpLimits {
            items_max: self.items_max,
            bodies: BodyLimits {
                body_bytes_max: self.body_bytes_max,
                bodies_bytes_max: self.bodies_bytes_max,
                body_timeout: self.body_timeout_ms,
            },
        }
    }

    /// Allowed origins and host names.
    pub(crate) fn access(&self) -> AccessLimits {
        AccessLimits {
            cors_origins: self.cors_origins.clone(),
            hosts: self.hosts.clone(),
        }
    }

    /// Options of the coordinator.
    pub(crate) fn coordinator(&self) -> CoordinatorOptions {
        CoordinatorOptions {
            batch_bytes_max: self.batch_bytes_max,
            admission: AdmissionLimits {
                waiting_bytes_max: self.waiting_bytes_max,
                waiting_posts_max: self.waiting_posts_max,
            },
            accept_timeout: self.accept_timeout_ms,
            strong_reads_max: STRONG_READS_MAX,
            floor_sent_epochs_max: CoordinatorOptions::FLOOR_SENT_EPOCHS_MAX,
        }
    }

    /// Checks the settings that depend on each other.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        if self.bodies_bytes_max < self.body_bytes_max {
            Err(InvalidSetting {
                key: "bodies-bytes-max",
                fault: "it must be at least body-bytes-max",
            })
        } else {
            Ok(())
        }
    }
}
