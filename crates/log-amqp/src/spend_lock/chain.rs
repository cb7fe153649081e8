//! The chain of batons by which the broker confirms a tenure.
//!
//! Invariant: after a confirmation, the queue has only this tenure's next baton. Any other process
//! that takes or confirms the lock destroys that baton. So two consecutive confirmations prove that
//! nobody else held the lock between them.

use std::time::Duration;

use futures_util::future::try_join_all;
use lapin::options::{BasicGetOptions, QueueDeclareOptions, QueuePurgeOptions};
use lapin::{Channel, Confirmation, Connection};
use tokio::time::{Instant, timeout};

use super::obstacle::Obstacle;
use crate::broker::connection::{confirming_channel, publish};
use crate::broker::names::lossless_arguments;
use crate::broker::{Broker, BrokerError};
use crate::options::QueueType;

/// How long the broker may take for one step of the chain.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest pause between two steps. A process that was frozen for longer may have a successor,
/// whose chain another step would break.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// One tenure's batons. [`Self::extend`] and [`Self::confirm`] alternate, until the first error.
pub(super) struct Chain<'q> {
    pub connection: &'q Connection,
    channel: Channel,
    queue: &'q str,
    /// Distinguishes the batons of different tenures.
    id: u64,
    published: u64,
    confirmed: u64,
    last_step_at: Instant,
}

/// Declares the lock's queue. Only a quorum queue both survives a broker node and stays silent in
/// the minority of a partition, so `queue-type` does not apply.
pub(super) async fn declare(broker: &mut Broker, queue: &str) -> Result<(), BrokerError> {
    let arguments = lossless_arguments(QueueType::Quorum);
    let declared = broker.declare(queue, QueueDeclareOptions::durable(), arguments);
    declared.await.map(drop)
}

/// Removes all batons, which shows that the lock is free.
pub(super) async fn clear(connection: &Connection, queue: &str) -> lapin::Result<()> {
    purge(&connection.create_channel().await?, queue).await
}

async fn purge(channel: &Channel, queue: &str) -> lapin::Result<()> {
    let purged = channel.queue_purge(queue.into(), QueuePurgeOptions::default());
    purged.await.map(drop)
}

impl<'q> Chain<'q> {
    /// Ends any other tenure, and returns a chain that was confirmed once.
    pub(super) async fn take(connection: &'q Connection, queue: &'q str) -> Result<Self, Obstacle> {
        let id = getrandom::u64()
            .map_err(|error| BrokerError::Undone(format!("no random numbers: {error}")))?;
        let mut chain = Self {
            channel: confirming_channel(connection).await?,
            last_step_at: Instant::now(),
            connection,
            queue,
            id,
            published: 0,
            confirmed: 0,
        };
        step(&mut chain.last_step_at, queue, purge(&chain.channel, queue)).await?;
        chain.extend().await?;
        chain.extend().await?;
        chain.confirm().await?;
        Ok(chain)
    }

    /// Publishes the baton that the next confirmation leaves in the queue.
    pub(super) async fn extend(&mut self) -> Result<(), Obstacle> {
        let baton = self.baton(self.published);
        self.published += 1;
        let is_stored = self.store(self.queue, &[baton]).await?;
        is_stored.ok_or(Obstacle::BatonRejected)
    }

    /// Publishes `messages` in one step. Returns whether `queue` has stored them all.
    pub(super) async fn store(
        &mut self,
        queue: &str,
        messages: &[Vec<u8>],
    ) -> Result<bool, Obstacle> {
        let stored = async {
            let mut confirms = Vec::new();
            for message in messages {
                confirms.push(publish(&self.channel, queue, message, true).await?);
            }
            try_join_all(confirms).await
        };
        let answers = step(&mut self.last_step_at, queue, stored).await?;
        Ok(answers
            .iter()
            .all(|answer| matches!(answer, Confirmation::Ack(None))))
    }

    /// Runs an operation on another queue as a step of this chain.
    pub(super) async fn step_on<T>(
        &mut self,
        queue: &str,
        operation: impl Future<Output = lapin::Result<T>>,
    ) -> Result<T, Obstacle> {
        step(&mut self.last_step_at, queue, operation).await
    }

    /// Proves that the tenure lasted until after this call began.
    pub(super) async fn confirm(&mut self) -> Result<(), Obstacle> {
        let expected = self.baton(self.confirmed);
        self.confirmed += 1;
        let options = BasicGetOptions { no_ack: true };
        let oldest = self.channel.basic_get(self.queue.into(), options);
        match step(&mut self.last_step_at, self.queue, oldest).await? {
            // Without the count, two tenures whose batons alternate would both pass.
            Some(oldest) if oldest.delivery.data == expected && oldest.message_count == 1 => Ok(()),
            _ => Err(Obstacle::Contested),
        }
    }

    /// A number that is different for each baton of any tenure.
    pub(super) fn nonce(&self) -> u64 {
        self.id.wrapping_add(self.published)
    }

    /// Batons are only compared, never decoded, so they need no version and no checksum.
    fn baton(&self, number: u64) -> Vec<u8> {
        format!("{:016x} {number}", self.id).into_bytes()
    }
}

/// Runs `operation` within [`PAUSE_MAX`] and [`STEP_TIMEOUT`].
async fn step<T>(
    last_step_at: &mut Instant,
    queue: &str,
    operation: impl Future<Output = lapin::Result<T>>,
) -> Result<T, Obstacle> {
    if last_step_at.elapsed() > PAUSE_MAX {
        return Err(Obstacle::Paused);
    }
    let began = Instant::now();
    let answer = timeout(STEP_TIMEOUT, operation).await;
    *last_step_at = Instant::now();
    match answer {
        // The answer may have waited in the socket of a frozen process.
        Ok(_) if began.elapsed() > STEP_TIMEOUT => Err(Obstacle::Paused),
        Ok(answer) => Ok(answer.map_err(BrokerError::from)?),
        Err(_) => Err(BrokerError::Timeout(STEP_TIMEOUT).with_queue(queue).into()),
    }
}
