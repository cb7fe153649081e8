//! What arrives at a client: confirms and deliveries.
//!
//! Invariant: a consumer's deliveries arrive in order, and before the end of its stream.

use std::collections::VecDeque;
use std::future::Future;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::Stream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Sleep, sleep};

use crate::BasicProperties;
use crate::broker::{Pushed, Taken};
use crate::channel::Handle;
use crate::error::{Error, Result};
use crate::node::{Direction, Step};
use crate::options::BasicAckOptions;
use crate::wire::{RETRY_PAUSE, way};

/// The outcome of a publish.
#[derive(Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// The broker accepted the message, or returned it as unroutable.
    Ack(Option<BasicReturnMessage>),
    Nack(Option<BasicReturnMessage>),
    NotRequested,
}

/// A message that no queue received.
#[derive(Debug, PartialEq, Eq)]
pub struct BasicReturnMessage;

/// Resolves once the broker has confirmed a message.
pub struct PublisherConfirm(oneshot::Receiver<Result<Confirmation>>);

impl PublisherConfirm {
    pub(crate) fn new(confirmation: oneshot::Receiver<Result<Confirmation>>) -> Self {
        Self(confirmation)
    }
}

impl Future for PublisherConfirm {
    type Output = Result<Confirmation>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let confirmed = ready!(Pin::new(&mut self.0).poll(context));
        Poll::Ready(confirmed.unwrap_or_else(|_| Err(Error::lost())))
    }
}

/// Acknowledges a delivery.
#[derive(Clone)]
pub struct Acker {
    channel: Arc<Handle>,
    tag: u64,
}

impl Acker {
    /// Returns false if the channel was closed before.
    pub async fn ack(&self, options: BasicAckOptions) -> Result<bool> {
        if !self.channel.is_open() {
            return Ok(false);
        }
        let wire = &self.channel.closer.0;
        let of_it = {
            let mut broker = wire.node.broker();
            broker
                .get()
                .unacknowledged(self.channel.id, self.tag, options.multiple)
        };
        for (queue, content) in &of_it {
            let message = &content.bytes;
            let step = Step::Acknowledges { queue, message };
            wire.node.witness(&wire.client, step);
        }
        wire.send().await?;
        let mut broker = wire.node.broker();
        let broker = broker.get();
        broker.acknowledge(self.channel.id, self.tag, options.multiple, false);
        Ok(true)
    }
}

/// A message for a consumer.
pub struct Delivery {
    pub data: Vec<u8>,
    pub properties: BasicProperties,
    pub redelivered: bool,
    pub acker: Acker,
}

impl Delivery {
    pub(crate) fn of(taken: Taken, channel: &Arc<Handle>) -> Self {
        Self {
            data: taken.content.bytes.clone(),
            properties: taken.content.properties.clone(),
            redelivered: taken.is_redelivered,
            acker: Acker {
                channel: Arc::clone(channel),
                tag: taken.tag,
            },
        }
    }
}

impl Deref for Delivery {
    type Target = Acker;

    fn deref(&self) -> &Acker {
        &self.acker
    }
}

/// The message returned by `basic_get`.
pub struct BasicGetMessage {
    pub delivery: Delivery,
    /// The number of ready messages that remain.
    pub message_count: u32,
}

impl Deref for BasicGetMessage {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}

/// A stream of deliveries, which ends on an error or when the queue is deleted.
pub struct Consumer {
    channel: Arc<Handle>,
    pushed: mpsc::UnboundedReceiver<Pushed>,
    arriving: VecDeque<Pushed>,
    way: Option<Pin<Box<Sleep>>>,
    has_ended: bool,
}

impl Consumer {
    pub(crate) fn new(channel: Arc<Handle>, pushed: mpsc::UnboundedReceiver<Pushed>) -> Self {
        Self {
            channel,
            pushed,
            arriving: VecDeque::new(),
            way: None,
            has_ended: false,
        }
    }
}

impl Stream for Consumer {
    type Item = Result<Delivery>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Delivery>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        if self.arriving.is_empty() {
            let Some(first) = ready!(self.pushed.poll_recv(context)) else {
                self.has_ended = true;
                return Poll::Ready(Some(Err(Error::lost())));
            };
            self.arriving.push_back(first);
            self.way = way().map(Box::pin);
        }
        while self.way.is_some() || self.channel.closer.0.is_held_up(Direction::ToClient) {
            let hold = || Box::pin(sleep(RETRY_PAUSE));
            ready!(self.way.get_or_insert_with(hold).as_mut().poll(context));
            self.way = None;
            // Messages sent in the meantime arrive together with this one.
            while let Ok(more) = self.pushed.try_recv() {
                self.arriving.push_back(more);
            }
        }
        match self.arriving.pop_front() {
            Some(Pushed::Message(taken)) => {
                let delivery = Delivery::of(taken, &self.channel);
                Poll::Ready(Some(Ok(delivery)))
            }
            Some(Pushed::Cancelled) | None => {
                self.has_ended = true;
                Poll::Ready(None)
            }
        }
    }
}
