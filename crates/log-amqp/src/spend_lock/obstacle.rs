//! Why a coordinator lost the lock or cannot take it, in words for an operator.
//!
//! Invariant: causes that need different repairs have different texts.

use crate::broker::BrokerError;

/// What ended a tenure or an attempt.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Obstacle {
    /// The broker blocks publishers.
    Alarm,
    /// The queue does not have exactly this tenure's batons.
    Contested,
    /// The broker did not store a baton.
    BatonRejected,
    /// The broker did not store an entry in the journal, which has this name.
    JournalRejected(String),
    /// The journal, which has this name, has a message that is no entry.
    JournalUnreadable(String),
    /// The readings of a former holder were not appended, for this reason.
    Inheritance(String),
    /// This process stalled between or during two steps of its chain.
    Paused,
    /// This coordinator does not receive its own announcements.
    Unheard,
    /// This coordinator left the lock to the others.
    Resigned,
    Broker(BrokerError),
}

impl From<BrokerError> for Obstacle {
    fn from(error: BrokerError) -> Self {
        Self::Broker(error)
    }
}

impl Obstacle {
    /// Whether another coordinator probably has the lock now, or should get it.
    pub(super) fn defers_to_others(&self) -> bool {
        matches!(
            self,
            Self::Contested | Self::Resigned | Self::Inheritance(_)
        )
    }

    /// The cause and the remedy, without a final period.
    pub(super) fn explain(&self, queue: &str) -> String {
        match self {
            Self::Alarm => "the broker has a memory or disk alarm, which blocks the spend lock; \
                            free memory or disk space on the broker"
                .to_owned(),
            Self::Contested => format!(
                "another coordinator took the lock, or a policy or a consumer removes messages \
                 from the queue {queue}"
            ),
            Self::BatonRejected => format!(
                "the queue {queue} rejected a message; the queue was deleted, or a policy sets a \
                 limit on its length"
            ),
            Self::JournalRejected(journal) => Self::BatonRejected.explain(journal),
            Self::JournalUnreadable(journal) => format!(
                "the queue {journal} has a message that is damaged, or of a later release; run \
                 that release, or delete the queue as docs/cluster/repairs.md says"
            ),
            Self::Inheritance(why) => {
                format!("the last spends of the former holder cannot be stored: {why}")
            }
            Self::Paused => "the coordinator stalled for too long to keep the lock".to_owned(),
            Self::Unheard => "the broker does not deliver announcements, so the holder of the \
                              lock is unknown"
                .to_owned(),
            Self::Resigned => {
                "the holder gave up the lock, because it cannot reach the counters".to_owned()
            }
            Self::Broker(error) if error.is_limit() => format!(
                "a limit of the broker leaves no room for the spend lock; allow two more queues, \
                 and one more connection per coordinator ({error})"
            ),
            Self::Broker(error) if error.is_declaration_conflict() => format!(
                "the queue {queue} is not the quorum queue that the lock needs; delete the queue \
                 ({error})"
            ),
            Self::Broker(error) => format!("the broker does not grant the spend lock: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::error::refusal;

    #[test]
    fn a_limit_and_an_alarm_are_told_apart() {
        let queues = "PRECONDITION_FAILED - cannot declare queue 'q': queue li...";
        let connections = "NOT_ALLOWED - access to vhost '/' refused for user 'u': connection \
                           limit (9) is reached";
        let channels = "NOT_ALLOWED - number of channels opened for user 'u' has reached the \
                        maximum allowed user limit of (9)";
        for (obstacle, cause) in [
            (refusal(406, queues).into(), Some("a limit")),
            (refusal(530, connections).into(), Some("a limit")),
            (refusal(530, channels).into(), Some("a limit")),
            (refusal(530, "NOT_ALLOWED - vhost v not found").into(), None),
            (Obstacle::Alarm, Some("alarm")),
        ] {
            let text = obstacle.explain("q");
            for word in ["a limit", "alarm"] {
                assert_eq!(text.contains(word), cause == Some(word), "{text}");
            }
        }
    }
}
