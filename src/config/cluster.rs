//! The settings of cluster nodes and of operator commands.
//!
//! Invariant: errors from here name the settings of the broker, never their values.

#![allow(
    rustdoc::bare_urls,
    reason = "the documentation of a setting is also its help"
)]

use std::time::Duration;

use clap::Args;
use headcount_units::time;

use super::values::{self, FromFile, Maybe, ValueList, optional};
use super::{CommonArgs, HOUR, InvalidSetting, MS};
use headcount_auth::ClusterSecret;
use headcount_log_amqp::{AccessSource, AmqpUrl, BrokerAccess, QueueType};
use headcount_net::SocketAddress;
use headcount_replication::CounterName;

const SECOND: Duration = Duration::from_secs(1);

/// Settings of a cluster node.
#[derive(Debug, Args)]
pub(crate) struct ClusterArgs {
    /// Connection to RabbitMQ.
    #[command(flatten)]
    pub broker: BrokerArgs,
    /// The secret that nodes share.
    #[command(flatten)]
    pub secret: SecretArgs,
    /// Cluster id, which must be the same on all nodes. A node stops if it finds a different id
    /// under its prefix.
    #[arg(long, env, value_name = "ID", default_value = "", value_parser = optional(values::word))]
    pub cluster_id: Maybe<String>,
    /// URL at which other nodes reach this node. Defaults to the listen address; required when
    /// listening on all interfaces, such as 0.0.0.0.
    #[arg(long, env, value_name = "URL", default_value = "",
          value_parser = optional(values::node_url))]
    pub advertise_url: Maybe<String>,
    /// PEM file with certificate authorities to trust for https:// between nodes, in addition to
    /// the system's.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = optional(values::certificates))]
    pub tls_ca_file: Maybe<String>,
    /// Timeout for a publisher confirm, after which the batch is published again on a new
    /// connection.
    #[arg(long, env, value_name = "TIME", default_value = "5s",
          value_parser = time("ms", MS..=HOUR))]
    pub confirm_timeout_ms: Duration,
    /// Heartbeat interval of connections to RabbitMQ; a connection is closed after two missed
    /// heartbeats.
    #[arg(long, env, value_name = "TIME", default_value = "5s",
          value_parser = time("s", SECOND..=600 * SECOND))]
    pub heartbeat_s: Duration,
}

/// Settings of a connection to RabbitMQ.
#[derive(Debug, Args)]
pub(crate) struct BrokerArgs {
    /// RabbitMQ URL, such as amqp://user:password@host:5672/vhost or amqps://…; separate several
    /// hosts by commas.
    #[arg(long, env, value_name = "URL", hide_env_values = true,
          value_parser = values::urls::<AmqpUrl>)]
    pub amqp_url: Vec<ValueList<AmqpUrl>>,
    /// File containing the RabbitMQ URL, which keeps the password off the command line. If amqp-url
    /// is also set, a flag overrides a variable, and a variable overrides the settings file.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = values::from_file(values::private_url_file::<AmqpUrl>))]
    pub amqp_url_file: FromFile<ValueList<AmqpUrl>>,
    /// PEM file with certificate authorities to trust for amqps:// and the management API, in
    /// addition to the system's.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = values::from_file(optional(values::certificates)))]
    pub amqp_ca_file: FromFile<Maybe<String>>,
    /// Name prefix of all RabbitMQ exchanges and queues. Use the same prefix on all nodes of a
    /// cluster, and different prefixes for clusters that share a virtual host.
    #[arg(long, env, value_name = "PREFIX", default_value = "headcount",
          value_parser = values::word)]
    pub prefix: String,
    /// Queue type: quorum, or classic on a single-node broker. Classic queues confirm before they
    /// sync to disk, so a power failure on the broker can lose acknowledged items.
    #[arg(long, env, value_name = "TYPE", default_value = "quorum",
          value_parser = values::queue_type)]
    pub queue_type: QueueType,
}

/// The name of a counter.
#[derive(Debug, Args)]
pub(crate) struct NameArgs {
    /// Unique name of the counter, such as c1. Never change it: the counter's queue is named after
    /// it.
    #[arg(long, env, value_name = "NAME", default_value = "", value_parser = values::counter)]
    pub name: CounterName,
}

/// The secret that nodes share.
#[derive(Debug, Args)]
pub(crate) struct SecretArgs {
    /// File with the shared secret (at least 16 characters) that authenticates nodes and operator
    /// commands. Without a secret, cluster nodes may only listen on loopback.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = optional(values::secret))]
    pub cluster_secret_file: Maybe<ClusterSecret>,
}

impl BrokerArgs {
    /// The URLs of the broker; at least one.
    pub(crate) fn urls(&self) -> Vec<AmqpUrl> {
        [self.amqp_url.concat(), self.amqp_url_file.content.clone()].concat()
    }

    /// A source that rereads the URL and CA files on each use. URLs given directly never change.
    pub(crate) fn access(&self) -> AccessSource {
        let urls = self.amqp_url.concat();
        let url_file = self.amqp_url_file.path.clone();
        let ca_file = self.amqp_ca_file.path.clone();
        AccessSource::new(move || {
            let read = values::url_file(&url_file);
            let read = read.map_err(|fault| format!("amqp-url-file {url_file}: {fault}"))?;
            let authorities = optional(values::certificates)(&ca_file);
            Ok(BrokerAccess {
                urls: [urls.clone(), read].concat(),
                authorities: authorities
                    .map_err(|fault| format!("amqp-ca-file {ca_file}: {fault}"))?,
            })
        })
    }

    /// Checks that there is a URL.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        if self.urls().is_empty() {
            Err(InvalidSetting {
                key: "amqp-url",
                fault: "it must be amqp://user:password@host:port/vhost or amqps://…, given here \
                        or in amqp-url-file",
            })
        } else {
            Ok(())
        }
    }
}

impl ClusterArgs {
    /// Checks the settings that depend on each other.
    pub(crate) fn check(&self, common: &CommonArgs) -> Result<(), InvalidSetting> {
        common.tls.check()?;
        if self.secret.cluster_secret_file.is_none() && !common.listen.is_local() {
            return Err(InvalidSetting {
                key: "listen",
                fault: "it must be a loopback address such as 127.0.0.1:3000 as long as \
                        cluster-secret-file is not set",
            });
        }
        let is_anywhere = matches!(
            &common.listen,
            SocketAddress::Tcp(address) if address.ip().is_unspecified()
        );
        if is_anywhere && self.advertise_url.is_none() {
            return Err(InvalidSetting {
                key: "advertise-url",
                fault: "it must be the URL at which other nodes reach this one, such as \
                        http://c1:3000, if listen is an address for all interfaces",
            });
        }
        let is_plain = |url: &String| !url.starts_with("https:");
        if common.tls.tls_cert_file.is_some() && self.advertise_url.as_ref().is_some_and(is_plain) {
            return Err(InvalidSetting {
                key: "advertise-url",
                fault: "it must begin with https:// if tls-cert-file is set, because other nodes \
                        would not reach this one",
            });
        }
        self.broker.check()
    }
}
