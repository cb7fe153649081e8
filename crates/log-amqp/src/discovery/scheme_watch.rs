//! Coordinators announce their cluster's *division* (partitions, replicas and counters), and nodes
//! without these settings adopt it (docs/internals/partitions.md#nodes-follow-their-coordinators).
//!
//! Invariant: a coordinator announces only a division that equals or extends the layout stored on
//! the broker. A node with the cluster's secret trusts only signed announcements.
//!
//! These announcements use the exchange `<prefix>.partitions.presence`, because a node cannot
//! derive any partition's prefix without knowing the number of partitions. Unknown fields are
//! ignored:
//!
//! ```json
//! {"version": 1, "partitions": 16, "replicas": 2, "placement": "balanced", "counters": "c1,+c2"}
//! ```

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use lapin::Consumer;
use lapin::options::BasicAckOptions;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};

use super::presence::publish;
use super::signing::{is_signed, scope, signature};
use super::subscription::subscribe;
use crate::broker::{Broker, BrokerError, BrokerNames, Dialer, Marker};
use crate::identity::cluster_probe::{self, OnSilence};
use crate::identity::layout;
use crate::options::AmqpOptions;
use headcount_model::Partitioning;
use headcount_replication::{CounterHistory, Division, FirstPlacement};
use headcount_runtime::supervisor::Ended;

const VERSION: u8 = 1;
/// Maximum size of an announcement; enough for the largest counters file.
const DIVISION_BYTES_MAX: usize = 2 << 20;
/// How long to wait for an announcement before resubscribing, at the next address if there is one.
const SILENCE_MAX: Duration = Duration::from_secs(5);

const NOT_FOUNDED: &str = "waiting for a coordinator to bootstrap the cluster";
const UNHEARD: &str = "no coordinator announces how this cluster is divided: start one that has \
                       --partitions and --counters, or, also if the broker has an alarm, set these \
                       and --replicas here";
const UNSIGNED: &str = "the division of this cluster is not signed with the secret of this node: \
                        name the file with the cluster's secret in cluster-secret-file";

/// The partitioning that a node has learned from its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Heard {
    /// The cluster has one partition.
    One,
    /// The cluster has several partitions, and a coordinator announced this division.
    Several(Division),
}

#[derive(Serialize, Deserialize)]
struct DivisionJson {
    version: u8,
    partitions: u16,
    replicas: usize,
    placement: FirstPlacement,
    counters: String,
}

pub(crate) fn encode(division: &Division) -> Vec<u8> {
    let json = DivisionJson {
        version: VERSION,
        partitions: division.partitioning.count(),
        replicas: division.replicas,
        placement: division.placement,
        counters: division.counters.to_string(),
    };
    // Serializing numbers and strings cannot fail.
    serde_json::to_vec(&json).unwrap_or_default()
}

pub(crate) fn decode(bytes: &[u8]) -> Option<Division> {
    let bytes = (bytes.len() <= DIVISION_BYTES_MAX).then_some(bytes)?;
    let json: DivisionJson = serde_json::from_slice(bytes).ok()?;
    let is_valid = json.version == VERSION && json.partitions > 1 && json.replicas > 0;
    is_valid.then_some(Division {
        partitioning: Partitioning::new(json.partitions)?,
        replicas: json.replicas,
        placement: json.placement,
        counters: CounterHistory::parse(&json.counters)?,
    })
}

/// Encodes a division for a counter's file: one line with the announcement, and one line with the
/// announcement's CRC-32 as 8 hex digits.
pub fn division_to_keep(division: &Division) -> Vec<u8> {
    with_checksum(&encode(division))
}

fn with_checksum(json: &[u8]) -> Vec<u8> {
    let checksum = format!("\n{:08x}\n", crc32fast::hash(json));
    [json, checksum.as_bytes()].concat()
}

/// Decodes the output of [`division_to_keep`]; `None` if it is corrupt or has a later version.
pub fn kept_division(bytes: &[u8]) -> Option<Division> {
    let json = bytes.split(|byte| *byte == b'\n').next()?;
    decode(json).filter(|_| with_checksum(json) == bytes)
}

/// Returns a handle to the same connection that uses the names for division announcements. `prefix`
/// is the whole cluster's prefix.
fn for_divisions(broker: &Broker, prefix: &str) -> Broker {
    let options = AmqpOptions {
        prefix: BrokerNames::of_prefix(prefix).marker(&Marker::Partitions),
        ..AmqpOptions::clone(&broker.options)
    };
    let mut broker = broker.with_own_channel();
    (broker.names, broker.options) = (BrokerNames::new(&options), Arc::new(options));
    broker
}

/// Keeps announcing the division in `options`. Pass the first partition's options, and update them
/// when the membership changes.
pub async fn announce_division(mut options: watch::Receiver<Arc<AmqpOptions>>) -> ! {
    let mut dialer = Dialer::new(Arc::clone(&options.borrow()), "announcing the division");
    loop {
        let link = dialer.dial().await;
        let mut broker = Broker::new(Arc::clone(&options.borrow_and_update()), &link);
        let announced = async {
            let here = cluster_probe::check(&mut broker, OnSilence::Ignore).await?;
            let isolated = cluster_probe::wait_until_isolated(broker.with_own_channel(), here);
            let cut_off = broker.with_own_channel().wait_until_cut_off();
            tokio::select! {
                announced = announce(&mut broker, &mut dialer) => announced,
                () = isolated => Ok(()),
                () = cut_off => Ok(()),
                Ok(()) = options.changed() => Ok(()),
            }
        };
        if let Err(error) = announced.await {
            dialer.note_failure(&error);
        }
        link.close().await;
    }
}

async fn announce(broker: &mut Broker, dialer: &mut Dialer) -> Result<(), BrokerError> {
    let options = Arc::clone(&broker.options);
    let Some(layout) = &options.layout else {
        return std::future::pending().await;
    };
    // Before the bootstrap, the broker may have no layout and may still refuse these settings.
    while !broker.has(&Marker::Founded).await? {
        sleep(options.presence_interval).await;
    }
    if let Some(why) = layout::check_all(broker).await? {
        return Err(BrokerError::undone(why));
    }
    let mut broker = for_divisions(broker, &layout.prefix);
    let bytes = encode(&layout.division);
    broker.declare_presence().await?;
    let channel = broker.fresh_channel().await?;
    loop {
        publish(&broker, &channel, &bytes, dialer).await?;
        sleep(options.presence_interval).await;
    }
}

/// Sends each announced division to `heard` until the receiver is dropped. For a single-partition
/// cluster, sends [`Heard::One`] once.
pub async fn hear_divisions(options: AmqpOptions, heard: mpsc::Sender<Heard>) -> Ended {
    let options = Arc::new(options);
    let mut dialer = Dialer::new(Arc::clone(&options), "following");
    while !heard.is_closed() {
        let link = tokio::select! {
            link = dialer.dial() => link,
            () = heard.closed() => break,
        };
        let mut broker = Broker::new(Arc::clone(&options), &link);
        let listened = tokio::select! {
            listened = listen(&mut broker, &mut dialer, &heard) => listened,
            () = heard.closed() => Ok(()),
        };
        if let Err(error) = listened {
            dialer.note_failure(&error);
        }
        link.close().await;
    }
    dialer.clear_error();
    Ended::Done
}

async fn listen(
    broker: &mut Broker,
    dialer: &mut Dialer,
    heard: &mpsc::Sender<Heard>,
) -> Result<(), BrokerError> {
    let mut divisions = for_divisions(broker, &broker.options.prefix);
    let exchange = divisions.names.presence();
    while !broker.has(&Marker::Partitions).await? && !broker.has_exchange(&exchange).await? {
        if broker.has(&Marker::Founded).await? {
            dialer.reset_backoff();
            let _ = heard.send(Heard::One).await;
            heard.closed().await;
            return Ok(());
        }
        // This exposes a missing permission to declare, which would probably also be why no
        // coordinator has bootstrapped the cluster.
        broker.declare_presence().await?;
        dialer.set_error(&BrokerError::undone(NOT_FOUNDED));
        cluster_probe::wait_or_move_on(&broker.options).await?;
    }
    let mut subscription = subscribe(&mut divisions).await?;
    loop {
        let division = next(&mut subscription.consumer, &divisions.options).await?;
        dialer.reset_backoff();
        // Dropping the announcement is safe, because it is repeated every second.
        let _ = heard.try_send(Heard::Several(division));
    }
}

/// Waits for the next trusted announcement.
async fn next(consumer: &mut Consumer, options: &AmqpOptions) -> Result<Division, BrokerError> {
    let deadline = Instant::now() + SILENCE_MAX;
    let mut why = UNHEARD;
    while let Ok(Some(delivery)) = timeout_at(deadline, consumer.next()).await {
        let delivery = delivery?;
        delivery.acker.ack(BasicAckOptions::default()).await?;
        if !is_trusted(options, &delivery.data, signature(&delivery.properties)) {
            why = UNSIGNED;
        } else if let Some(division) = decode(&delivery.data) {
            return Ok(division);
        }
    }
    Err(BrokerError::undone(why))
}

fn is_trusted(options: &AmqpOptions, bytes: &[u8], given: Option<&[u8]>) -> bool {
    let secret = options.secret.as_ref();
    secret.is_none_or(|secret| is_signed(secret, &scope(options), bytes, given))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::discovery::signing::signed;
    use headcount_auth::ClusterSecret;

    const FIRST: &str = concat!(
        r#"{"version":1,"partitions":16,"replicas":2,"#,
        r#""placement":"neighbours","counters":"c1,c2,+c3"}"#
    );

    #[test]
    fn the_first_version_decodes_and_invalid_divisions_do_not() {
        let division = decode(FIRST.as_bytes()).expect("valid");
        let kept = format!("{FIRST}\n6cc7ecf8\n").into_bytes();
        assert_eq!(division_to_keep(&division), kept);
        for at in 0..kept.len() {
            let mut damaged = kept.clone();
            damaged[at] ^= 1;
            assert_eq!(kept_division(&damaged), None);
            assert_eq!(kept_division(&kept[..at]), None);
        }
        for (valid, invalid) in [
            (":1,", ":2,"),
            (":16", ":1"),
            (":16", ":1025"),
            (":2,", ":0,"),
            ("neighbours", "racks"),
            ("+c3", "-c3"),
        ] {
            let changed = FIRST.replace(valid, invalid);
            assert_eq!(decode(changed.as_bytes()), None, "{changed}");
        }
    }

    #[test]
    fn only_the_secret_of_this_cluster_vouches_for_a_division() {
        let options = |prefix: &str, secret: &str| AmqpOptions {
            prefix: prefix.to_owned(),
            secret: ClusterSecret::new(&secret.repeat(16)).ok(),
            ..AmqpOptions::new(Vec::new())
        };
        let own = options("a", "x");
        let bytes = FIRST.as_bytes();
        let believes = |from, heard| is_trusted(&own, heard, signature(&signed(&from, bytes)));
        assert!(believes(own.clone(), bytes));
        assert!(!believes(own.clone(), &bytes[1..]));
        for stranger in [options("a", "y"), options("b", "x"), options("a", "")] {
            assert!(!believes(stranger, bytes));
        }
    }

    proptest! {
        #[test]
        fn a_division_survives_the_round_trip(
            partitions in 2_u16..=1024,
            replicas in 1_usize..,
            counters in "a(,b)?(,\\+c(,-a)?)?",
        ) {
            let division = Division {
                partitioning: Partitioning::new(partitions).expect("valid"),
                replicas,
                placement: FirstPlacement::Balanced,
                counters: CounterHistory::parse(&counters).expect("valid"),
            };
            prop_assert_eq!(kept_division(&division_to_keep(&division)), Some(division));
        }
    }
}
