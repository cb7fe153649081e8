//! Errors of broker operations, and the meaning of the broker's replies.
//!
//! Invariant: this module is pure. A reply is never treated as permanent if any RabbitMQ version
//! from 3.10 to 4 also sends it for a transient condition.

use std::time::Duration;

use lapin::ErrorKind;
use lapin::protocol::{AMQPError, AMQPErrorKind, AMQPSoftError};
use thiserror::Error;

/// The start of the broker's text when a queue does not exist; the queue's name follows.
const NO_QUEUE: &str = "NOT_FOUND - no queue '";
/// The start of the broker's text when an exchange does not exist; the exchange's name follows.
const NO_EXCHANGE: &str = "NOT_FOUND - no exchange '";
/// The start of the broker's text when a virtual host has reached its limit of queues.
const CAN_NOT_DECLARE: &str = "PRECONDITION_FAILED - cannot declare queue '";
/// The part of the broker's text that precedes the sizes, when a message is too large.
const TOO_LARGE: &str = "message size ";

/// Why an operation on the broker failed.
#[derive(Debug, Clone, PartialEq, Error)]
pub(crate) enum BrokerError {
    #[error("{0}")]
    Lapin(lapin::Error),
    #[error("no response within {} s", .0.as_secs())]
    Timeout(Duration),
    #[error(
        "no response within {} s from the queue {queue}. If the broker runs, the queue may have no \
         leader; docs/cluster/repairs.md says how to start an election",
        limit.as_secs()
    )]
    QueueTimeout { queue: String, limit: Duration },
    /// Any other failure; the text gives the reason.
    #[error("{0}")]
    Undone(String),
}

impl From<lapin::Error> for BrokerError {
    fn from(error: lapin::Error) -> Self {
        Self::Lapin(error)
    }
}

impl BrokerError {
    /// Creates an error with the message `why`.
    pub(crate) fn undone(why: impl Into<String>) -> Self {
        Self::Undone(why.into())
    }

    /// Adds the queue's name to a timeout, where there is no reply from the broker to name the
    /// queue.
    pub(crate) fn with_queue(self, queue: &str) -> Self {
        match self {
            Self::Timeout(limit) => Self::QueueTimeout {
                queue: queue.to_owned(),
                limit,
            },
            other => other,
        }
    }

    pub(crate) fn is_timeout(&self) -> bool {
        matches!(self, Self::Timeout(_) | Self::QueueTimeout { .. })
    }

    /// Returns the AMQP error that the broker replied with, if any.
    pub(crate) fn refusal(&self) -> Option<&AMQPError> {
        match self {
            Self::Lapin(error) => match error.kind() {
                ErrorKind::ProtocolError(error) => Some(error),
                _ => None,
            },
            Self::Timeout(_) | Self::QueueTimeout { .. } | Self::Undone(_) => None,
        }
    }

    /// Whether the broker refused with this reply code.
    pub(crate) fn is(&self, code: impl Into<AMQPErrorKind>) -> bool {
        let code = code.into();
        self.refusal()
            .is_some_and(|refusal| *refusal.kind() == code)
    }

    /// The text of a refusal with this reply code.
    fn text_of(&self, code: AMQPSoftError) -> Option<&str> {
        let refusal = self.refusal().filter(|_| self.is(code))?;
        Some(refusal.get_message().as_str())
    }

    /// Returns the kind of object that the broker reports as nonexistent, if any.
    ///
    /// The reply code alone is not enough. The broker also sends `NOT_FOUND` for a queue whose node
    /// is down, or whose process crashed, was stopped, is being demoted or timed out. These
    /// conditions are transient and lose no data.
    pub(crate) fn missing(&self) -> Option<Missing> {
        let text = self.text_of(AMQPSoftError::NOTFOUND)?;
        if text.starts_with(NO_QUEUE) {
            Some(Missing::Queue)
        } else if text.starts_with(NO_EXCHANGE) {
            Some(Missing::Exchange)
        } else {
            None
        }
    }

    /// Whether the broker reports that the object exists but is temporarily unavailable.
    pub(crate) fn is_unavailable(&self) -> bool {
        self.is(AMQPSoftError::NOTFOUND) && self.missing().is_none()
    }

    /// Whether a declaration failed permanently, because the object exists with different
    /// properties or the broker cannot create it. Hitting a virtual host's limit ("cannot declare
    /// queue 'q': queue limit in vhost '/' (3) is reached") has the same reply code but is
    /// excluded, because an operator can raise the limit.
    pub(crate) fn is_declaration_conflict(&self) -> bool {
        self.is(AMQPSoftError::PRECONDITIONFAILED) && !self.is_limit()
    }

    /// Whether the broker has reached a limit of queues, connections or channels.
    pub(crate) fn is_limit(&self) -> bool {
        self.refusal().is_some_and(|refusal| {
            let text = refusal.get_message().as_str();
            // RabbitMQ truncates long texts, so the end may be missing.
            text.starts_with(CAN_NOT_DECLARE)
                || (text.contains(" limit ") && text.ends_with("is reached"))
                || text.contains("has reached the maximum allowed")
        })
    }

    /// Explains a [declaration conflict](Self::is_declaration_conflict) to the operator.
    pub(crate) fn explain_conflict(&self) -> String {
        format!(
            "queues or exchanges on the broker do not match the settings; check --queue-type, \
             --partitions and --prefix: {self}"
        )
    }

    /// Returns the broker's `max_message_size` in bytes, if this error rejects a larger message.
    /// RabbitMQ 3.10 to 4 reply: "PRECONDITION_FAILED - message size 70000 is larger than
    /// configured max size 65536".
    pub(crate) fn message_bytes_max(&self) -> Option<usize> {
        let text = self.text_of(AMQPSoftError::PRECONDITIONFAILED)?;
        let (_, sizes) = text.split_once(TOO_LARGE)?;
        sizes.rsplit_once(' ')?.1.parse().ok()
    }
}

/// The advice about an exclusive `queue` that stays locked. From RabbitMQ 4.2 on, an exclusive
/// queue outlives a lost node, and no client can delete the queue.
pub(crate) fn orphan_repair(vhost: &str, queue: &str) -> String {
    let vhost = vhost.replace('\'', r"'\''");
    format!(
        "If a broker node is down, the queue is an orphan: run `rabbitmqctl delete_queue --vhost \
         '{vhost}' {queue}` (see docs/cluster/repairs.md)"
    )
}

/// The kind of an object that does not exist on the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Missing {
    Queue,
    Exchange,
}

/// Builds the error for a broker reply with this code and text.
#[cfg(test)]
pub(crate) fn refusal(code: u16, text: &str) -> BrokerError {
    let error = AMQPError::from_id(code, text.into()).expect("a code of AMQP");
    lapin::Error::from(ErrorKind::ProtocolError(error)).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::connection::OPERATION_TIMEOUT;

    fn missing(code: u16, text: &str) -> Option<Missing> {
        refusal(code, text).missing()
    }

    fn is_unavailable(code: u16, text: &str) -> bool {
        refusal(code, text).is_unavailable()
    }

    /// The reply texts come from RabbitMQ 3.10 to 4.
    #[test]
    fn only_resources_unknown_to_the_broker_are_missing() {
        let queue = "NOT_FOUND - no queue 'h.items.0.c1' in vhost '/'";
        assert_eq!(missing(404, queue), Some(Missing::Queue));
        let exchange = "NOT_FOUND - no exchange 'h.items.0' in vhost '/'";
        assert_eq!(missing(404, exchange), Some(Missing::Exchange));
        for passing in [
            "NOT_FOUND - home node 'r@h' of durable queue 'q' in vhost '/' is down or inaccessible",
            "NOT_FOUND - queue 'q' in vhost '/' process is stopped by supervisor",
            "NOT_FOUND - queue 'q' in vhost '/' has crashed and failed to restart",
            "NOT_FOUND - failed to perform operation on queue 'q' in vhost '/' due to timeout",
            "NOT_FOUND - failed to perform operation on queue 'q' in vhost '/': its master replica \
             <0.9.0> may be stopping or being demoted",
            // The name of a queue must not change the result.
            "NOT_FOUND - queue 'no queue 'c1'' in vhost '/' process is stopped by supervisor",
            "NOT_FOUND - failed to perform operation on queue 'NOT_FOUND - no queue 'c1' in vhost \
             '/' due to timeout",
            "NOT_FOUND - no binding e between exchange 'e' in vhost '/' and queue 'q' in vhost '/'",
            "NOT_FOUND",
            "",
        ] {
            assert_eq!(missing(404, passing), None, "{passing}");
            assert!(is_unavailable(404, passing), "{passing}");
        }
        // A name may contain the text of another reply.
        let named = "NOT_FOUND - no queue 'is down or inaccessible due to timeout' in vhost '/'";
        assert_eq!(missing(404, named), Some(Missing::Queue));
        for (code, text) in [
            (404, queue),
            (404, exchange),
            (406, queue),
            (320, "vhost is down"),
        ] {
            assert!(!is_unavailable(code, text), "{text}");
        }
        assert_eq!(missing(406, queue), None);
        assert_eq!(BrokerError::Timeout(OPERATION_TIMEOUT).missing(), None);
    }

    #[test]
    fn a_limit_is_distinguished_from_other_arguments() {
        let is_declaration_conflict = |text| refusal(406, text).is_declaration_conflict();
        assert!(!is_declaration_conflict(
            "PRECONDITION_FAILED - cannot declare queue 'q': queue limit in vhost '/' (3) is \
             reached"
        ));
        assert!(is_declaration_conflict(
            "PRECONDITION_FAILED - inequivalent arg 'x-queue-type' for queue 'limit is reached' in \
             vhost '/': received 'classic' but current is 'quorum'"
        ));
    }

    #[test]
    fn the_bound_of_messages_is_read_from_the_refusal() {
        let message_bytes_max = |code, text| refusal(code, text).message_bytes_max();
        let configured =
            "PRECONDITION_FAILED - message size 70000 is larger than configured max size 65536";
        assert_eq!(message_bytes_max(406, configured), Some(65_536));
        let greatest =
            "PRECONDITION_FAILED - message size 600000000 is larger than max size 536870912";
        assert_eq!(message_bytes_max(406, greatest), Some(536_870_912));
        for (code, text) in [
            (404, configured),
            (
                406,
                "PRECONDITION_FAILED - inequivalent arg 'durable' for queue 'q'",
            ),
            (406, "PRECONDITION_FAILED - message size is too large"),
            (
                406,
                "PRECONDITION_FAILED - message size 1 is larger than some",
            ),
        ] {
            assert_eq!(message_bytes_max(code, text), None, "{text}");
        }
    }
}
