//! `cluster seal`: seals a cluster that was bootstrapped by a release without signatures.
//!
//! Invariant: unless the operator overrides it, a cluster is sealed only if all its nodes sign.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::operator::{OperatorError, connect};
use crate::discovery::presence::{LISTEN_INTERVALS, Presence};
use crate::identity::sealing::{OwnMarkers, Sealing, inspect, seal};
use crate::options::AmqpOptions;
use crate::peers::announcement::LIVENESS_TIMEOUT;
use crate::peers::{Announcement, Nodes, Role};

/// How long to wait for all nodes to confirm the seal.
const HEARD_BY_ALL_MAX: Duration = Duration::from_secs(15);

/// The error text for a cluster that is sealed with a different secret.
const WRONG_SECRET: &str = "\
    the cluster is sealed with another secret than the one in cluster-secret-file. If that secret \
    is lost, seal the cluster again with --replace";

/// The operator's overrides for sealing.
#[derive(Debug, Clone, Default)]
pub struct SealOptions {
    /// Nodes to exclude from the cluster even though they announce themselves.
    pub without: Vec<String>,
    /// Whether to seal even if the cluster is already sealed with a different, lost secret.
    pub replace: bool,
}

/// Seals a cluster whose nodes all sign their announcements. Returns the names of all nodes, and
/// the names of the nodes that have not confirmed the seal yet. `life` is a random incarnation id
/// for this command.
///
/// # Errors
/// [`OperatorError::Refused`] if a node does not sign, or no node announces itself.
pub async fn seal_cluster(
    options: AmqpOptions,
    life: u64,
    by: &SealOptions,
) -> Result<(Vec<String>, Vec<String>), OperatorError> {
    let options = Arc::new(options);
    let presence = Presence::listen_only(Arc::clone(&options));
    let (link, mut broker) = connect(&options, "seal").await?;
    presence.listening().await;
    sleep(options.presence_interval * LISTEN_INTERVALS).await;
    let mut heard = presence.nodes().borrow().as_ref().clone();
    heard.retain(|_, peer| !by.without.contains(&peer.announcement.name));
    drop(presence);
    // `--replace` skips this check: while the seal has another secret, no node can run with the new
    // one.
    if let Some(why) = why_not(&heard, Instant::now()).filter(|_| !by.replace) {
        let sealed_with_other_secret = inspect(&mut broker).await? == Sealing::OtherSecret;
        let why = if sealed_with_other_secret {
            WRONG_SECRET.to_owned()
        } else {
            why
        };
        return Err(OperatorError::Refused(why));
    }
    broker.lock().await?;
    let sealed = match inspect(&mut broker).await {
        Ok(Sealing::OtherSecret) if !by.replace => {
            Err(OperatorError::Refused(WRONG_SECRET.to_owned()))
        }
        Ok(_) => {
            let own = OwnMarkers::of(&options);
            let sealed = seal(&mut broker, &own.accepted).await;
            sealed.map_err(OperatorError::from)
        }
        Err(error) => Err(error.into()),
    };
    broker.unlock().await?;
    sealed?;
    let unheard = announce_seal(&options, life, &heard).await;
    link.close().await;
    Ok((names(&heard, |_| true).into_iter().collect(), unheard))
}

/// Announces the seal until all `nodes` confirm it, because nodes check the markers only
/// periodically. Returns the names of the nodes that did not confirm in time.
async fn announce_seal(options: &AmqpOptions, life: u64, nodes: &Nodes) -> Vec<String> {
    let own = move || Announcement {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        role: Role::Other,
        name: "headcount cluster seal".to_owned(),
        life,
        ..Announcement::default()
    };
    let node = format!("operator-{life:016x}");
    let presence = Presence::start(options.clone(), node, Arc::new(own));
    let wanted = names(nodes, |node| node.is_signed);
    let sealed = |nodes: &Nodes| names(nodes, |node| node.sealed);
    let mut heard = presence.nodes();
    let all = heard.wait_for(|nodes| wanted.is_subset(&sealed(nodes)));
    if timeout(HEARD_BY_ALL_MAX, all).await.is_ok() {
        return Vec::new();
    }
    let sealed = sealed(&presence.nodes().borrow());
    wanted.difference(&sealed).cloned().collect()
}

/// The names of the coordinators and counters that satisfy `is_wanted`.
fn names(nodes: &Nodes, is_wanted: impl Fn(&Announcement) -> bool) -> BTreeSet<String> {
    let nodes = nodes.values().map(|peer| &peer.announcement);
    let wanted = nodes.filter(|node| node.role != Role::Other && is_wanted(node));
    wanted.map(|node| node.name.clone()).collect()
}

/// Why the cluster of these nodes can't be sealed; none if it can.
fn why_not(nodes: &Nodes, now: Instant) -> Option<String> {
    let alive = nodes
        .values()
        .filter(|peer| now.duration_since(peer.seen_at) < LIVENESS_TIMEOUT);
    let alive: Vec<_> = alive.map(|peer| &peer.announcement).collect();
    if alive.is_empty() {
        return Some("no node announces itself: start the cluster first".to_owned());
    }
    let unsigned = alive.into_iter().filter(|node| !node.is_signed);
    let unsigned = unsigned.map(|node| format!("{} at {}", node.name, node.url));
    let unsigned: Vec<String> = unsigned.collect();
    (!unsigned.is_empty()).then(|| {
        format!(
            "these nodes do not sign with this secret: {}. Upgrade them, or give them the \
             cluster's secret. If one is not a node of yours, name it by --without",
            unsigned.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::HeardNode;

    fn nodes(signed: &[bool]) -> Nodes {
        let node = |(index, &is_signed): (usize, &bool)| {
            let announcement = Announcement {
                role: Role::Counter,
                name: format!("c{index}"),
                is_signed,
                ..Announcement::default()
            };
            let seen_at = Instant::now();
            let peer = HeardNode {
                announcement: announcement.into(),
                seen_at,
            };
            (index.to_string(), peer)
        };
        signed.iter().enumerate().map(node).collect()
    }

    #[test]
    fn a_cluster_is_sealed_when_all_its_nodes_sign() {
        let why_not = |signed: &[bool]| why_not(&nodes(signed), Instant::now());
        assert!(why_not(&[]).is_some_and(|why| why.contains("no node")));
        assert!(why_not(&[true, false]).is_some_and(|why| why.contains("c1 at")));
        assert_eq!(why_not(&[true, true]), None);
        let later = Instant::now() + LIVENESS_TIMEOUT;
        assert!(super::why_not(&nodes(&[false]), later).is_some());
    }
}
