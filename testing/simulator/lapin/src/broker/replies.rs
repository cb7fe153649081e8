//! The broker's replies and deliveries to clients.
//!
//! Invariant: error texts have the same prefixes as in RabbitMQ 3.10 to 4, because the AMQP log
//! parses them.

use std::sync::Arc;

use crate::BasicProperties;

const NOT_FOUND: u16 = 404;
const RESOURCE_LOCKED: u16 = 405;
const PRECONDITION_FAILED: u16 = 406;
const INTERNAL_ERROR: u16 = 541;

/// A refusal: reply code and text. It closes the channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal(pub u16, pub String);

impl Refusal {
    pub(super) fn no_queue(name: &str) -> Self {
        Self(
            NOT_FOUND,
            format!("NOT_FOUND - no queue '{name}' in vhost '/'"),
        )
    }

    pub(super) fn no_exchange(name: &str) -> Self {
        Self(
            NOT_FOUND,
            format!("NOT_FOUND - no exchange '{name}' in vhost '/'"),
        )
    }

    pub(super) fn locked(name: &str) -> Self {
        let text = format!(
            "RESOURCE_LOCKED - cannot obtain exclusive access to locked queue '{name}' in vhost '/'"
        );
        Self(RESOURCE_LOCKED, text)
    }

    /// The queue already exists with a different type (classic or quorum).
    pub(super) fn other_type(name: &str, is_quorum: bool) -> Self {
        let (received, current) = if is_quorum {
            ("classic", "quorum")
        } else {
            ("quorum", "classic")
        };
        let text = format!(
            "PRECONDITION_FAILED - inequivalent arg 'x-queue-type' for queue '{name}' in vhost \
             '/': received '{received}' but current is '{current}'"
        );
        Self(PRECONDITION_FAILED, text)
    }

    /// The queue had no majority of its members for too long.
    pub(crate) fn no_majority(name: &str) -> Self {
        let text = format!("INTERNAL_ERROR - Cannot consume from queue '{name}' in vhost '/'");
        Self(INTERNAL_ERROR, text)
    }
}

/// The content of a published message.
#[derive(Debug)]
pub(crate) struct Content {
    pub bytes: Vec<u8>,
    pub properties: BasicProperties,
}

/// What a consumer receives.
#[derive(Debug)]
pub(crate) enum Pushed {
    Message(Taken),
    /// The queue was deleted.
    Cancelled,
}

/// A message for a client, with the tag that acknowledges it.
#[derive(Debug)]
pub(crate) struct Taken {
    pub tag: u64,
    pub content: Arc<Content>,
    pub is_redelivered: bool,
}
