//! A node of the broker, as the simulator controls it.
//!
//! Invariant: a stopped node keeps what is durable, and nothing else.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;

use crate::broker::{Broker, ConnectionId};
use crate::connection::Event;
use crate::error::{Error, Result};
use crate::wire::Wire;

thread_local! {
    static NODES: RefCell<Nodes> = RefCell::default();
}

/// The broker nodes that the clients of one thread can reach, by host.
#[derive(Clone, Default)]
pub struct Nodes(BTreeMap<String, Node>);

impl Nodes {
    /// Makes these nodes, and no others, reachable from this thread.
    pub fn install(nodes: impl IntoIterator<Item = (String, Node)>) {
        NODES.set(Self(nodes.into_iter().collect()));
    }

    pub(crate) fn find(host: &str) -> Option<Node> {
        NODES.with_borrow(|nodes| nodes.0.get(host).cloned())
    }
}

/// A node. Clones are the same node.
#[derive(Clone)]
pub struct Node(Arc<Mutex<State>>);

/// A copy of a node's disk.
pub struct Image(Broker);

/// A direction between a client and a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    ToNode,
    ToClient,
}

/// What a client is about to do.
#[derive(Debug, Clone, Copy)]
pub enum Step<'a> {
    Publishes(&'a [u8]),
    Acknowledges { queue: &'a str, message: &'a [u8] },
    Consumes { queue: &'a str },
    DeletesExchange(&'a str),
    CreatesExchange(&'a str),
    CreatesQueue(&'a str),
}

/// A callback that observes each client operation before it runs, and each object that a client
/// creates.
pub type Witness = Arc<dyn Fn(&Node, &str, Step<'_>) + Send + Sync>;

struct State {
    broker: Broker,
    is_up: bool,
    has_alarm: bool,
    wires: BTreeMap<ConnectionId, Arc<Wire>>,
    /// The clients whose frames are blocked, with the direction.
    cut: BTreeSet<(String, Direction)>,
    /// Dead clients whose connections the node still considers open.
    silent: BTreeSet<String>,
    /// The hosts that are down, each with the connections whose exclusive queues are now orphans.
    lost: BTreeMap<String, Vec<ConnectionId>>,
    /// By client, the exchange that routes the client's messages to nobody else.
    muted: BTreeMap<String, String>,
    losses_per_mille: u64,
    witness: Option<Witness>,
}

impl Default for Node {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State {
            broker: Broker::default(),
            is_up: true,
            has_alarm: false,
            wires: BTreeMap::new(),
            cut: BTreeSet::new(),
            silent: BTreeSet::new(),
            lost: BTreeMap::new(),
            muted: BTreeMap::new(),
            losses_per_mille: 0,
            witness: None,
        })))
    }
}

/// The state of a broker, locked.
pub(crate) struct BrokerGuard<'n>(MutexGuard<'n, State>);

impl BrokerGuard<'_> {
    pub(crate) fn get(&mut self) -> &mut Broker {
        &mut self.0.broker
    }
}

impl Node {
    pub(crate) fn broker(&self) -> BrokerGuard<'_> {
        BrokerGuard(self.0.lock())
    }

    pub(crate) fn is_up(&self) -> bool {
        self.0.lock().is_up
    }

    /// Whether a client's frames are blocked in this direction.
    pub(crate) fn is_cut(&self, client: &str, direction: Direction) -> bool {
        let state = self.0.lock();
        let is_cut = |(of, way): &(String, Direction)| of == client && *way == direction;
        state.cut.iter().any(is_cut) || state.silent.contains(client)
    }

    /// Installs the callback that observes client operations.
    pub fn set_witness(&self, witness: Witness) {
        self.0.lock().witness = Some(witness);
    }

    pub(crate) fn witness(&self, client: &str, step: Step<'_>) {
        let witness = self.0.lock().witness.clone();
        if let Some(witness) = witness {
            witness(self, client, step);
        }
    }

    /// Whether there is an exchange of this name.
    #[must_use]
    pub fn has_exchange(&self, name: &str) -> bool {
        self.0.lock().broker.has_exchange(name)
    }

    pub(crate) fn has_alarm(&self) -> bool {
        self.0.lock().has_alarm
    }

    /// Whether a connection fails although the node is up.
    pub(crate) fn loses_connect(&self) -> bool {
        let losses = self.0.lock().losses_per_mille;
        losses > 0 && getrandom::below(5_000) < losses
    }

    /// Whether the connection of a publish is lost on its way.
    pub(crate) fn loses_publish(&self) -> bool {
        let losses = self.0.lock().losses_per_mille;
        losses > 0 && getrandom::below(1_000) < losses
    }

    pub(crate) fn connect(
        &self,
        host: &str,
        client: &str,
    ) -> Result<(Arc<Wire>, mpsc::UnboundedReceiver<Event>)> {
        let mut state = self.0.lock();
        if !state.is_up || state.lost.contains_key(host) {
            return Err(Error::lost());
        }
        let (events, receiver) = mpsc::unbounded_channel();
        let id = state.broker.open_connection();
        let wire = Arc::new(Wire {
            node: self.clone(),
            id,
            host: host.to_owned(),
            client: client.to_owned(),
            is_open: true.into(),
            is_expired: false.into(),
            is_blocked: false.into(),
            publishes: false.into(),
            declared: Mutex::default(),
            events,
        });
        state.wires.insert(id, Arc::clone(&wire));
        Ok((wire, receiver))
    }

    /// Closes a connection. If the client died silently, the broker's side stays open.
    pub(crate) fn disconnect_one(&self, wire: &Wire) {
        wire.lose();
        let mut state = self.0.lock();
        if !state.silent.contains(&wire.client) && state.wires.remove(&wire.id).is_some() {
            state.broker.close_connection(wire.id);
        }
    }

    /// Closes all connections of a client, including half-open ones.
    pub fn disconnect(&self, client: &str) {
        self.0.lock().silent.remove(client);
        self.disconnect_all(|wire| wire.client == client);
    }

    /// Closes all connections that were made to this host name.
    pub fn disconnect_host(&self, host: &str) {
        self.disconnect_all(|wire| wire.host == host);
    }

    fn disconnect_all(&self, is_meant: impl Fn(&Wire) -> bool) {
        let mut state = self.0.lock();
        let meant = state.wires.values().filter(|wire| is_meant(wire));
        for wire in meant.cloned().collect::<Vec<_>>() {
            wire.lose();
            state.wires.remove(&wire.id);
            state.broker.close_connection(wire.id);
        }
    }

    /// Kills the node at one host of a cluster. As in RabbitMQ 4.2 and later, the exclusive queues
    /// of that node stay locked until the node returns.
    pub fn lose_host(&self, host: &str) {
        let state = &mut *self.0.lock();
        let owners = state.lost.entry(host.to_owned()).or_default();
        for wire in state.wires.values().filter(|wire| wire.host == host) {
            wire.lose();
            state.broker.close_channels(wire.id);
            owners.push(wire.id);
        }
        state.wires.retain(|_, wire| wire.host != host);
    }

    /// Starts the node at a lost host, which deletes its orphaned queues.
    pub fn return_host(&self, host: &str) {
        let mut state = self.0.lock();
        for owner in state.lost.remove(host).unwrap_or_default() {
            state.broker.close_connection(owner);
        }
    }

    /// Whether `queue` is an exclusive queue of a connection to a lost host.
    #[must_use]
    pub fn is_orphan(&self, queue: &str) -> bool {
        let state = self.0.lock();
        let is_lost = |owner| state.lost.values().flatten().any(|lost| *lost == owner);
        state.broker.owner(queue).is_some_and(is_lost)
    }

    /// A client's latest connection that has declared a queue.
    fn declarer(&self, client: &str, queue: &str) -> Option<Arc<Wire>> {
        let state = self.0.lock();
        let mut own = state.wires.values().filter(|wire| wire.client == client);
        own.rfind(|wire| wire.declared.lock().contains(queue))
            .cloned()
    }

    /// The host of the connection on which a client has declared a queue.
    #[must_use]
    pub fn host_of(&self, client: &str, queue: &str) -> Option<String> {
        Some(self.declarer(client, queue)?.host.clone())
    }

    /// Drops the connection on which a client has declared a queue, as after missed heartbeats.
    /// Answers on their way still arrive. The client notices when its next frame reaches the node.
    pub fn expire(&self, client: &str, queue: &str) {
        if let Some(wire) = self.declarer(client, queue) {
            wire.is_expired.store(true, Ordering::Relaxed);
            self.0.lock().broker.close_connection(wire.id);
        }
    }

    /// Routes a client's messages to this exchange only to the client itself, until `None` is set.
    pub fn mute(&self, client: &str, exchange: Option<&str>) {
        let muted = &mut self.0.lock().muted;
        match exchange {
            Some(exchange) => muted.insert(client.to_owned(), exchange.to_owned()),
            None => muted.remove(client),
        };
    }

    /// The client's own connections, if the client is muted at this exchange.
    pub(crate) fn audience(&self, client: &str, exchange: &str) -> Option<Vec<ConnectionId>> {
        let state = self.0.lock();
        let own = state.wires.values().filter(|wire| wire.client == client);
        (state.muted.get(client)? == exchange).then(|| own.map(|wire| wire.id).collect())
    }

    /// Leaves a dead client's connections half-open until `disconnect` is called.
    pub fn silence(&self, client: &str) {
        self.0.lock().silent.insert(client.to_owned());
    }

    /// Blocks a client's frames in exactly these directions.
    pub fn cut(&self, client: &str, directions: &[Direction]) {
        let mut state = self.0.lock();
        state.cut.retain(|(of, _)| of != client);
        let cut = directions.iter().map(|way| (client.to_owned(), *way));
        state.cut.extend(cut);
    }

    /// Stops the node. Its clients lose their connections.
    pub fn stop(&self) {
        let mut state = self.0.lock();
        state.is_up = false;
        state.silent.clear();
        std::mem::take(&mut state.wires)
            .into_values()
            .for_each(|wire| wire.lose());
        state.broker = state.broker.on_disk(true);
    }

    /// Starts the node with what is on its disk.
    pub fn start(&self) {
        self.0.lock().is_up = true;
    }

    /// Copies the disk, with its messages or only the definitions.
    #[must_use]
    pub fn image(&self, has_messages: bool) -> Image {
        Image(self.0.lock().broker.on_disk(has_messages))
    }

    /// Replaces what is on the disk of a stopped node. Without an image nothing is left.
    pub fn replace_disk(&self, image: Option<&Image>) {
        let disk = image.map(|image| image.0.on_disk(true));
        let mut state = self.0.lock();
        state.broker = disk.unwrap_or_default().numbered_after(&state.broker);
    }

    /// Raises or ends an alarm: the node accepts no messages.
    pub fn set_alarm(&self, has_alarm: bool) {
        let mut state = self.0.lock();
        state.has_alarm = has_alarm;
        let publishing = state.wires.values();
        publishing
            .filter(|wire| wire.publishes.load(Ordering::Relaxed))
            .for_each(|wire| wire.set_blocked(has_alarm));
    }

    /// Sets how many of a thousand publishes lose their connection.
    pub fn set_losses(&self, per_mille: u64) {
        self.0.lock().losses_per_mille = per_mille;
    }

    /// Removes or restores the majority of the quorum queues that `is_meant` selects.
    pub fn set_majority(&self, has_majority: bool, is_meant: impl Fn(&str) -> bool) {
        let mut state = self.0.lock();
        state.broker.set_majority(has_majority, is_meant);
    }

    /// Deletes a queue with its messages.
    pub fn delete_queue(&self, name: &str) {
        self.0.lock().broker.delete_queue(name);
    }

    /// The number of ready messages in a queue; 0 if there is no such queue.
    #[must_use]
    pub fn depth(&self, name: &str) -> usize {
        self.0.lock().broker.depth(name)
    }

    /// Drops the ready messages of a queue.
    pub fn purge(&self, name: &str) {
        self.0.lock().broker.purge(name);
    }

    /// Deletes an exchange with its bindings.
    pub fn delete_exchange(&self, name: &str) {
        self.0.lock().broker.delete_exchange(name);
    }
}
