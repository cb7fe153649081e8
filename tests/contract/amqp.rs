//! Clusters on a real broker, whose counters have a `StoreStatus` instead of a store.
//!
//! Invariant: every cluster has its own virtual host.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use headcount_log::{Log, StoreStatus};
use headcount_log_amqp::{
    AmqpLog, AmqpOptions, AmqpRole, AmqpUrl, Announcement, LogStatus, Nodes, Presence, QueueType,
    Role,
};
use headcount_replication::{Batch, CounterName};
use lapin::options::{
    BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions, ExchangeDeleteOptions,
    QueueDeclareOptions, QueueDeleteOptions,
};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::counter::Counter;
use crate::log::{TEST_TIMEOUT, batch};
use headcount_testkit::broker::Broker;
use headcount_testkit::tcp_proxy::TcpProxy;
use headcount_testkit::vhost::Vhost;
use headcount_testkit::wait;

pub fn name(text: &str) -> CounterName {
    CounterName::new(text).expect("valid")
}

/// The objects of a cluster on the broker.
pub struct Cluster {
    vhost: Vhost,
    broker_port: u16,
    pub options: AmqpOptions,
    /// The announcements that coordinators hear. There are none, so only named counters are
    /// declared.
    nobody: watch::Sender<Arc<Nodes>>,
    /// Announces a coordinator that names nobody, without which no empty counter begins.
    announcer: OnceLock<Presence>,
}

impl Cluster {
    /// A new cluster that is not bootstrapped yet.
    pub fn new() -> Self {
        let broker = Broker::shared();
        let vhost = broker.new_vhost();
        let broker_port = broker.node(0).port();
        let url = vhost.url(broker_port);
        let mut options = AmqpOptions::new(vec![url.parse().expect("a broker's URL")]);
        options.queue_type = QueueType::Quorum;
        options.presence_interval = Duration::from_millis(100);
        options.depth_interval = Duration::from_millis(100);
        options.witnesses = vec![name("c1")].into();
        Self {
            vhost,
            broker_port,
            options,
            nobody: watch::channel(Arc::default()).0,
            announcer: OnceLock::new(),
        }
    }

    /// Restricts the user to the permissions that the operations guide lists.
    pub fn restrict(&self) {
        // A character class instead of a backslash, which Erlang's strings would remove.
        let rights = [
            "^headcount[.]",
            "^headcount[.]|^amq[.]default$",
            "^headcount[.]",
        ];
        self.vhost.restrict(Broker::shared().node(0), rights);
    }

    /// Imports the exported definitions of another cluster.
    pub fn import(&self, other: &Self) {
        let broker = Broker::shared();
        let definitions = other.vhost.definitions(broker.node(0));
        self.vhost.define(broker.node(0), &definitions);
    }

    /// A proxy to the broker, with which a test can break connections.
    pub fn relay(&self) -> TcpProxy {
        TcpProxy::to_port(self.broker_port)
    }

    /// The broker's URL that leads through `relay`.
    pub fn url_by(&self, relay: &TcpProxy) -> AmqpUrl {
        let url = self.vhost.url(relay.port());
        url.parse().expect("a broker's URL")
    }

    fn options_by(&self, relay: &TcpProxy) -> AmqpOptions {
        AmqpOptions {
            urls: vec![self.url_by(relay)],
            ..self.options.clone()
        }
    }

    pub fn coordinator(&self, counters: &[&str]) -> AmqpLog {
        self.coordinator_with(self.options.clone(), counters)
    }

    /// A coordinator that reaches the broker through `relay`.
    pub fn coordinator_by(&self, relay: &TcpProxy, counters: &[&str]) -> AmqpLog {
        self.coordinator_with(self.options_by(relay), counters)
    }

    /// The log to which a counter appends its barriers.
    pub fn barriers_of(&self, counter: &str) -> AmqpLog {
        let role = AmqpRole::Counter {
            name: name(counter),
            nodes: self.nobody.subscribe(),
        };
        AmqpLog::start(self.options.clone(), role)
    }

    /// A coordinator that hears announcements, and publishes to the counters that it hears.
    pub fn coordinator_that_hears(&self, counters: &[&str]) -> (AmqpLog, Presence) {
        let presence = self.announce_coordinator();
        let role = AmqpRole::Coordinator {
            counters: counters.iter().map(|text| name(text)).collect(),
            former: Vec::new(),
            nodes: presence.nodes(),
        };
        (AmqpLog::start(self.options.clone(), role), presence)
    }

    /// Ends the announcements that began with the first coordinator.
    pub fn silence_coordinators(&mut self) {
        self.announcer.take();
    }

    /// A coordinator that knows every counter of these tests, but names none. So no counter waits
    /// for another one, and none suspects that batches passed it by.
    fn announce_coordinator(&self) -> Presence {
        let itself = || Announcement {
            role: Role::Coordinator,
            former: ["c1", "c2", "c4"].map(str::to_owned).into(),
            ..Announcement::default()
        };
        Presence::start(self.options.clone(), "k".to_owned(), Arc::new(itself))
    }

    fn coordinator_with(&self, options: AmqpOptions, counters: &[&str]) -> AmqpLog {
        self.coordinator_after(options, counters, &[])
    }

    /// A coordinator of `counters`, which have taken the place of the `former` ones.
    pub fn coordinator_after(
        &self,
        options: AmqpOptions,
        counters: &[&str],
        former: &[&str],
    ) -> AmqpLog {
        self.announcer.get_or_init(|| self.announce_coordinator());
        let names = |of: &[&str]| of.iter().map(|text| name(text)).collect();
        let role = AmqpRole::Coordinator {
            counters: names(counters),
            former: names(former),
            nodes: self.nobody.subscribe(),
        };
        AmqpLog::start(options, role)
    }

    /// A counter with an empty store.
    pub fn counter(&self, text: &str) -> Counter {
        self.counter_over(text, Arc::default())
    }

    /// A counter whose store may have a history.
    pub fn counter_over(&self, text: &str, store_status: Arc<Mutex<StoreStatus>>) -> Counter {
        self.counter_with(self.options.clone(), text, store_status)
    }

    /// The same, but it consumes through `relay`.
    pub fn counter_by(
        &self,
        relay: &TcpProxy,
        text: &str,
        store_status: Arc<Mutex<StoreStatus>>,
    ) -> Counter {
        self.counter_with(self.options_by(relay), text, store_status)
    }

    fn counter_with(
        &self,
        consuming: AmqpOptions,
        text: &str,
        store_status: Arc<Mutex<StoreStatus>>,
    ) -> Counter {
        Counter::start(self.options.clone(), consuming, text, store_status)
    }

    /// Closes the connections of all nodes.
    pub fn disconnect(&self) {
        self.vhost.disconnect(Broker::shared().node(0));
    }

    /// A channel for an operator's mistakes.
    pub async fn channel(&self) -> Channel {
        let connection = self.connection().await;
        connection.create_channel().await.expect("a channel")
    }

    pub async fn connection(&self) -> Connection {
        let url = self.vhost.url(self.broker_port);
        let connection = Connection::connect(&url, ConnectionProperties::default());
        connection.await.expect("connected")
    }

    /// Sets the state of a counter's queue in the broker's records: `crashed` or `live`.
    pub fn set_queue_state(&self, counter: &str, state: &str) {
        let queue = format!("{}.items.0.{counter}", self.options.prefix);
        let broker = Broker::shared();
        self.vhost.set_queue_state(broker.node(0), &queue, state);
    }

    /// Waits until a counter's queue has this many ready messages, and no consumer. A queue hears
    /// of a closed connection after its client does, and a slow one is reported as empty.
    pub async fn is_idle_with(&self, counter: &str, messages: u32) {
        let queue = format!("{}.items.0.{counter}", self.options.prefix);
        let channel = self.channel().await;
        wait::until("a queue without a consumer", async || {
            let passive = QueueDeclareOptions::default().passive();
            let name = queue.as_str().into();
            let known = channel.queue_declare(name, passive, FieldTable::default());
            let known = known.await.expect("it exists");
            let counts = (known.message_count(), known.consumer_count());
            (counts == (messages, 0)).ok_or(counts)
        })
        .await;
    }

    /// The name of a counter's generation queue.
    pub fn generation_queue(&self, counter: &str) -> String {
        format!("{}.generation.{counter}", self.options.prefix)
    }

    /// The number of messages in a counter's generation queue, if it exists.
    pub async fn generations(&self, counter: &str) -> Option<u32> {
        let passive = QueueDeclareOptions::default().passive();
        let queue = self.generation_queue(counter);
        let channel = self.channel().await;
        let declared = channel.queue_declare(queue.into(), passive, FieldTable::default());
        declared.await.ok().map(|queue| queue.message_count())
    }

    /// Deletes an exchange of the cluster: `items.0`, or a marker.
    pub async fn delete_exchange(&self, name: &str) {
        let exchange = format!("{}.{name}", self.options.prefix);
        let channel = self.channel().await;
        let deleted = channel.exchange_delete(exchange.into(), ExchangeDeleteOptions::default());
        deleted.await.expect("deleted");
    }

    /// Unbinds a counter's queue from the exchange for items.
    pub async fn unbind(&self, counter: &str) {
        let exchange = format!("{}.items.0", self.options.prefix);
        let queue = format!("{exchange}.{counter}");
        let channel = self.channel().await;
        let key = ShortString::default();
        let arguments = FieldTable::default();
        let unbound = channel.queue_unbind(queue.into(), exchange.into(), key, arguments);
        unbound.await.expect("unbound");
    }

    /// The bytes with which a client declares this exchange.
    pub fn declaration_of(&self, exchange: &str) -> Vec<u8> {
        const DURABLE: u8 = 2;
        self.said_of(exchange, DURABLE)
    }

    /// The bytes with which a client checks whether this exchange exists.
    pub fn question_for(&self, exchange: &str) -> Vec<u8> {
        const PASSIVE: u8 = 1;
        self.said_of(exchange, PASSIVE)
    }

    fn said_of(&self, exchange: &str, flags: u8) -> Vec<u8> {
        let name = format!("{}.{exchange}", self.options.prefix);
        let length = u8::try_from(name.len()).expect("short");
        [&[length], name.as_bytes(), &[6], b"fanout", &[flags]].concat()
    }

    /// Creates an empty queue of a counter, without a marker.
    pub async fn create_queue(&self, counter: &str) {
        let mut arguments = FieldTable::default();
        let mut insert = |name: &str, value| {
            arguments.insert(name.into(), value);
        };
        insert("x-queue-type", AMQPValue::LongString("quorum".into()));
        insert("x-single-active-consumer", AMQPValue::Boolean(true));
        insert("x-delivery-limit", AMQPValue::LongLongInt(1_000_000_000));
        insert("x-consumer-disconnected-timeout", AMQPValue::LongLongInt(0));
        let queue = format!("{}.items.0.{counter}", self.options.prefix);
        let channel = self.channel().await;
        let options = QueueDeclareOptions::durable();
        let created = channel.queue_declare(queue.into(), options, arguments);
        created.await.expect("created");
    }

    pub async fn delete_queue(&self, counter: &str) {
        let queue = format!("{}.items.0.{counter}", self.options.prefix);
        let channel = self.channel().await;
        let deleted = channel.queue_delete(queue.into(), QueueDeleteOptions::default());
        deleted.await.expect("deleted");
    }

    /// Declares a marker.
    pub async fn mark(&self, marker: &str) {
        let durable = ExchangeDeclareOptions {
            durable: true,
            ..ExchangeDeclareOptions::default()
        };
        let exchange = format!("{}.{marker}", self.options.prefix);
        let channel = self.channel().await;
        let kind = ExchangeKind::Fanout;
        let declared =
            channel.exchange_declare(exchange.into(), kind, durable, FieldTable::default());
        declared.await.expect("declared");
    }

    pub async fn has_marker(&self, marker: &str) -> bool {
        let passive = ExchangeDeclareOptions {
            passive: true,
            ..ExchangeDeclareOptions::default()
        };
        let exchange = format!("{}.{marker}", self.options.prefix);
        let channel = self.channel().await;
        let declared = channel.exchange_declare(
            exchange.into(),
            ExchangeKind::Fanout,
            passive,
            FieldTable::default(),
        );
        declared.await.is_ok()
    }

    /// Publishes bytes to every counter that no coordinator would publish.
    pub async fn publish(&self, bytes: &[u8]) {
        self.publish_with(bytes, BasicProperties::default()).await;
    }

    /// The same, with properties such as headers.
    pub async fn publish_with(&self, bytes: &[u8], properties: BasicProperties) {
        let channel = self.channel().await;
        let confirms = channel.confirm_select(ConfirmSelectOptions::default());
        confirms.await.expect("confirms");
        let exchange = format!("{}.items.0", self.options.prefix);
        let published = channel.basic_publish(
            exchange.into(),
            "".into(),
            BasicPublishOptions::default(),
            bytes,
            properties,
        );
        published
            .await
            .expect("published")
            .await
            .expect("confirmed");
    }
}

pub async fn append(log: &AmqpLog, epoch: u128, sequence: u64) -> Arc<Batch> {
    let appended = batch(epoch, sequence);
    let result = tokio::time::timeout(TEST_TIMEOUT, log.append(Arc::clone(&appended))).await;
    assert_eq!(result.expect("in time"), Ok(None));
    appended
}

pub async fn reports(log: &AmqpLog, what: impl FnMut(&LogStatus) -> bool) -> LogStatus {
    let mut status = log.status();
    let waited = tokio::time::timeout(TEST_TIMEOUT, status.wait_for(what)).await;
    waited.expect("in time").expect("it goes on").clone()
}
