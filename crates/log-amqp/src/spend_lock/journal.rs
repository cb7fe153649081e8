//! The queue that tells a successor which readings a former holder may still append.
//!
//! Invariant: an entry is removed only after a higher record was stored and its tenure confirmed.
//! A reader's consumer outlives its channel, so the next reader gets every entry that remains.

use futures_util::StreamExt;
use lapin::options::{BasicAckOptions, BasicConsumeOptions, BasicQosOptions, QueueDeclareOptions};
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::types::FieldTable;
use lapin::{Acker, Channel, Connection, Consumer};

use super::chain::Chain;
use super::entry::{JournalMessage, Stamp, Succession};
use super::obstacle::Obstacle;
use crate::broker::connection::{confirming_channel, publish};
use crate::broker::names::queue_arguments;
use crate::broker::{Broker, BrokerError};
use crate::options::QueueType;
use headcount_model::GroupedItems;

/// After this many entries, a busy holder trims the journal. They have at most 4 MiB.
const UNTRIMMED_MAX: usize = 256;
/// The most entries that a reader can get, because it acknowledges none before the last.
const READ_MAX: u16 = u16::MAX;

/// A coordinator's end of the journal. Each operation is a step of the tenure's chain.
pub(super) struct Journal {
    queue: String,
    /// Dropping a consumer cancels it. The broker would then serve the next reader at once, without
    /// the entries that are still unacknowledged here.
    reader: Option<(Channel, Consumer)>,
    /// The stamp of this tenure's last record.
    stamp: Stamp,
    /// The entries that this tenure has published since it last read the journal.
    untrimmed: usize,
    /// Whether any of those entries has readings.
    has_readings: bool,
}

/// The journal as a reader got it.
struct Backlog {
    messages: Vec<Vec<u8>>,
    bookmark: Acker,
    channel: Channel,
}

impl Journal {
    pub(super) fn new(queue: String) -> Self {
        Self {
            queue,
            reader: None,
            stamp: Stamp::default(),
            untrimmed: 0,
            has_readings: false,
        }
    }

    /// A single active consumer lets a reader wait until an earlier reader's entries are back.
    pub(super) async fn declare(&self, broker: &mut Broker) -> Result<(), BrokerError> {
        let arguments = queue_arguments(QueueType::Quorum);
        let declared = broker.declare(&self.queue, QueueDeclareOptions::durable(), arguments);
        declared.await.map(drop)
    }

    /// Must be called only after the connection was closed.
    pub(super) fn forget_reader(&mut self) {
        self.reader = None;
    }

    /// Begins a term for a chain that was just taken. Returns the readings that the caller must
    /// append before it decides a spend, and before it records anything else.
    pub(super) async fn take_over(
        &mut self,
        chain: &mut Chain<'_>,
    ) -> Result<GroupedItems, Obstacle> {
        let backlog = self.read(chain).await?;
        let entries = backlog
            .messages
            .iter()
            .map(|bytes| JournalMessage::decode(bytes));
        let entries = entries.collect::<Option<_>>();
        let entries = entries.ok_or_else(|| Obstacle::JournalUnreadable(self.queue.clone()))?;
        let Succession { term, inherited } = Succession::of(entries);
        // Without a confirmed claim, two rivals could write records of the same term.
        self.store(chain, &[JournalMessage::Claim(term)]).await?;
        chain.extend().await?;
        chain.confirm().await?;
        self.stamp = Stamp { term, sequence: 0 };
        chain.extend().await?;
        self.replace(chain, backlog, &inherited).await?;
        Ok(inherited)
    }

    /// Whether the journal still has readings that were pledged in this tenure.
    pub(super) fn has_readings(&self) -> bool {
        self.has_readings
    }

    /// Records `pledged`, and confirms the chain. Also trims the journal if it is long, or if an
    /// idle holder can rid it of all readings, which may belong to a tenant that is then erased.
    pub(super) async fn confirm(
        &mut self,
        chain: &mut Chain<'_>,
        pledged: &GroupedItems,
        is_idle: bool,
    ) -> Result<(), Obstacle> {
        if self.untrimmed >= UNTRIMMED_MAX || is_idle && pledged.is_empty() {
            let backlog = self.read(chain).await?;
            return self.replace(chain, backlog, pledged).await;
        }
        self.record(chain, pledged).await?;
        chain.confirm().await
    }

    /// Records `pledged`, confirms the chain, and only then removes `backlog`. A rival that took
    /// the lock before that confirmation may stop reading before the new record.
    async fn replace(
        &mut self,
        chain: &mut Chain<'_>,
        backlog: Backlog,
        pledged: &GroupedItems,
    ) -> Result<(), Obstacle> {
        (self.untrimmed, self.has_readings) = (0, false);
        self.record(chain, pledged).await?;
        chain.confirm().await?;
        let removed = async {
            let all = BasicAckOptions { multiple: true };
            backlog.bookmark.ack(all).await?;
            backlog.channel.close(REPLY_SUCCESS, "OK".into()).await
        };
        chain.step_on(&self.queue, removed).await?;
        self.reader = None;
        Ok(())
    }

    /// Stores a last record, so that a much later successor does not append finished turns again.
    pub(super) async fn sign_off(
        &mut self,
        connection: &Connection,
        pledged: &GroupedItems,
    ) -> Result<(), BrokerError> {
        let channel = confirming_channel(connection).await?;
        self.stamp.sequence += 1;
        for part in JournalMessage::record(self.stamp, pledged) {
            publish(&channel, &self.queue, &part.encode(), false)
                .await?
                .await?;
        }
        Ok(())
    }

    async fn record(
        &mut self,
        chain: &mut Chain<'_>,
        pledged: &GroupedItems,
    ) -> Result<(), Obstacle> {
        self.stamp.sequence += 1;
        let parts = JournalMessage::record(self.stamp, pledged);
        self.untrimmed += parts.len();
        self.has_readings |= !pledged.is_empty();
        self.store(chain, &parts).await
    }

    async fn store(
        &self,
        chain: &mut Chain<'_>,
        entries: &[JournalMessage],
    ) -> Result<(), Obstacle> {
        let messages: Vec<_> = entries.iter().map(JournalMessage::encode).collect();
        let is_stored = chain.store(&self.queue, &messages).await?;
        let rejected = || Obstacle::JournalRejected(self.queue.clone());
        is_stored.ok_or_else(rejected)
    }

    /// Gets every entry that was stored before the call, and was not removed.
    async fn read(&mut self, chain: &mut Chain<'_>) -> Result<Backlog, Obstacle> {
        assert!(self.reader.is_none(), "a failed read ends its connection");
        let bookmark = JournalMessage::Bookmark(chain.nonce());
        self.store(chain, std::slice::from_ref(&bookmark)).await?;
        let connection = chain.connection;
        let bookmark = bookmark.encode();
        let read = async {
            let channel = connection.create_channel().await?;
            let qos = BasicQosOptions::default();
            channel.basic_qos(READ_MAX, qos).await?;
            let queue = self.queue.as_str().into();
            let options = BasicConsumeOptions::default();
            let consumer = channel.basic_consume(queue, "".into(), options, FieldTable::default());
            let consumer = consumer.await?;
            let (_, consumer) = self.reader.insert((channel.clone(), consumer));
            let mut messages = Vec::new();
            while let Some(delivery) = consumer.next().await.transpose()? {
                if delivery.data == bookmark {
                    // Entries that another reader has returned may come in any order.
                    let bookmark = (!delivery.redelivered).then_some(delivery.acker);
                    return Ok(bookmark.map(|bookmark| Backlog {
                        messages,
                        bookmark,
                        channel,
                    }));
                }
                messages.push(delivery.data);
            }
            Ok(None)
        };
        let backlog = chain.step_on(&self.queue, read).await?;
        backlog.ok_or(Obstacle::Contested)
    }
}
