//! Classifies the result of a publish attempt and decides what to do next, without any I/O.
//!
//! Invariant: an attempt succeeded only if every copy was acknowledged and none returned, and a
//! batch is given up only if no retry can succeed.

use lapin::Confirmation;
use lapin::protocol::AMQPSoftError;

use crate::broker::{BrokerError, Missing};
use headcount_log::wire::OVERHEAD_BYTES;
use headcount_model::{ITEM_HASH_BYTES, ITEM_ID_CHARS_MAX, TENANT_CHARS_MAX, VERSION_BYTES_MAX};

/// After this many consecutive confirm timeouts, the connection is replaced, not just the channel.
const CONFIRMS_LOST_MAX: u32 = 2;
/// After this many consecutive returns despite redeclaring, the connection is replaced, because its
/// broker node may not know about queues that were declared on another node.
const RETURNS_MAX: u32 = 2;
/// Errors that a retry cannot fix: an oversized message, an exceeded broker limit, and a missing
/// permission. Publishing requires write permission on `amq.default`.
const PERMANENT: [AMQPSoftError; 3] = [
    AMQPSoftError::CONTENTTOOLARGE,
    AMQPSoftError::PRECONDITIONFAILED,
    AMQPSoftError::ACCESSREFUSED,
];
/// The smallest supported `max_message_size`. Fits a typical announcement and any single-item
/// batch, which cannot be split.
const MESSAGE_BYTES_MIN: usize = 16 * 1024;
const _: () = {
    const CHAR_BYTES_MAX: usize = 4;
    let tenant_bytes = CHAR_BYTES_MAX * (TENANT_CHARS_MAX + ITEM_ID_CHARS_MAX)
        + size_of::<u128>()
        + VERSION_BYTES_MAX;
    assert!(OVERHEAD_BYTES + tenant_bytes + ITEM_HASH_BYTES < MESSAGE_BYTES_MIN);
};

/// How an attempt ended.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum AttemptOutcome {
    /// Every copy was acknowledged, and none returned.
    Confirmed,
    /// A copy was returned: no queue received it.
    Returned,
    /// The broker could not store a copy.
    Nacked,
    /// The channel is not in confirm mode.
    NotRequested,
    /// No confirm came in time.
    TimedOut,
    /// The broker accepts no message of more than `bytes_max` bytes. The channel accepted none of
    /// the copies, because they have the same size.
    TooLarge { bytes_max: usize },
    /// The broker closed the channel, or the connection was lost.
    Failed(BrokerError),
}

/// What to do after an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Report success: the batch is in every target queue.
    Durable,
    /// Publish the same batch again, on a new channel.
    FreshChannel,
    /// Publish the same batch again, on another connection.
    FreshConnection,
    /// Publish the same batch again, after everything is declared again.
    DeclareAgain,
    /// Report that the batch has reached no queue and never will, so that the caller can split it.
    TooLarge { bytes_max: usize },
    /// Report that the batch can never be appended.
    Refused(String),
}

/// The earlier attempts of one batch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct EarlierAttempts {
    /// Whether the batch was published before, so that some queues may have it.
    pub tried: bool,
    pub confirms_lost: u32,
    pub returns: u32,
    pub declared_again: bool,
}

/// Decides what to do after an attempt.
pub(super) fn next_step(
    outcome: &AttemptOutcome,
    is_coordinator: bool,
    history: EarlierAttempts,
) -> NextStep {
    match outcome {
        AttemptOutcome::Confirmed => NextStep::Durable,
        AttemptOutcome::Returned if is_coordinator && history.returns + 1 >= RETURNS_MAX => {
            NextStep::FreshConnection
        }
        AttemptOutcome::Returned if is_coordinator => NextStep::DeclareAgain,
        AttemptOutcome::Returned | AttemptOutcome::Nacked | AttemptOutcome::NotRequested => {
            NextStep::FreshChannel
        }
        AttemptOutcome::TimedOut if history.confirms_lost + 1 >= CONFIRMS_LOST_MAX => {
            NextStep::FreshConnection
        }
        AttemptOutcome::TimedOut => NextStep::FreshChannel,
        // Splitting is safe only on the first attempt. An earlier attempt may have reached some
        // queues through a broker node with a higher limit.
        &AttemptOutcome::TooLarge { bytes_max }
            if !history.tried && bytes_max >= MESSAGE_BYTES_MIN =>
        {
            NextStep::TooLarge { bytes_max }
        }
        AttemptOutcome::TooLarge { bytes_max } => NextStep::Refused(format!(
            "the batch is larger than the broker's max_message_size of {bytes_max} bytes, which \
             must be at least {MESSAGE_BYTES_MIN} bytes and the same on all broker nodes"
        )),
        AttemptOutcome::Failed(error) => {
            let lacks_exchange = is_coordinator && error.missing() == Some(Missing::Exchange);
            if lacks_exchange && !history.declared_again {
                NextStep::DeclareAgain
            } else if lacks_exchange || PERMANENT.iter().any(|code| error.is(code.clone())) {
                NextStep::Refused(error.to_string())
            } else {
                NextStep::FreshChannel
            }
        }
    }
}

/// Combines the confirms for all copies of a batch. The worst result wins.
pub(super) fn outcome(confirmations: Vec<lapin::Result<Confirmation>>) -> AttemptOutcome {
    let mut failed: Option<BrokerError> = None;
    let mut confirmed = Vec::with_capacity(confirmations.len());
    for confirmation in confirmations {
        match confirmation.map_err(BrokerError::from) {
            Ok(confirmation) => confirmed.push(confirmation),
            // The broker's refusal is more specific than the error that the channel is closed.
            Err(error) if failed.is_none() || error.refusal().is_some() => failed = Some(error),
            Err(_) => {}
        }
    }
    if let Some(error) = failed {
        return match error.message_bytes_max() {
            Some(bytes_max) => AttemptOutcome::TooLarge { bytes_max },
            None => AttemptOutcome::Failed(error),
        };
    }
    let mut worst = AttemptOutcome::Confirmed;
    for confirmation in confirmed {
        match confirmation {
            Confirmation::Ack(None) => {}
            Confirmation::Ack(Some(_)) | Confirmation::Nack(Some(_)) => {
                return AttemptOutcome::Returned;
            }
            Confirmation::Nack(None) => worst = AttemptOutcome::Nacked,
            Confirmation::NotRequested => worst = AttemptOutcome::NotRequested,
        }
    }
    worst
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::error::refusal;

    /// A failure with the AMQP reply `code`; 404 stands for a missing exchange.
    fn failed(code: u16) -> AttemptOutcome {
        AttemptOutcome::Failed(refusal(code, "NOT_FOUND - no exchange 'x' in vhost '/'"))
    }

    fn step(outcome: &AttemptOutcome) -> NextStep {
        next_step(outcome, true, EarlierAttempts::default())
    }

    #[test]
    fn only_an_acknowledgement_without_a_return_is_success() {
        let of = |copies: Vec<Confirmation>| outcome(copies.into_iter().map(Ok).collect());
        let yes = || Confirmation::Ack(None);
        let no = || Confirmation::Nack(None);
        assert_eq!(of(vec![yes(), yes()]), AttemptOutcome::Confirmed);
        for copies in [vec![no(), yes()], vec![yes(), no()]] {
            assert_eq!(of(copies), AttemptOutcome::Nacked);
        }
        assert_eq!(
            of(vec![yes(), Confirmation::NotRequested]),
            AttemptOutcome::NotRequested
        );
        assert_eq!(step(&AttemptOutcome::Confirmed), NextStep::Durable);
        for other in [
            AttemptOutcome::Returned,
            AttemptOutcome::Nacked,
            AttemptOutcome::NotRequested,
            AttemptOutcome::TimedOut,
            failed(404),
            failed(320),
        ] {
            let step = step(&other);
            assert_ne!(step, NextStep::Durable, "{other:?}");
            assert!(
                !matches!(step, NextStep::Refused(_)),
                "{other:?} is never abandoned"
            );
        }
    }

    /// RabbitMQ returns a message that no queue receives, and acknowledges it afterwards.
    #[test]
    fn a_copy_that_was_returned_is_not_an_acknowledgement() {
        let returned = lapin::message::BasicReturnMessage {
            delivery: lapin::message::Delivery::mock(0, "".into(), "c1".into(), false, Vec::new()),
            reply_code: 312,
            reply_text: "NO_ROUTE".into(),
        };
        let copies = vec![
            Ok(Confirmation::Ack(None)),
            Ok(Confirmation::Ack(Some(returned))),
            Ok(Confirmation::Ack(None)),
        ];
        assert_eq!(outcome(copies), AttemptOutcome::Returned);
    }

    #[test]
    fn a_returned_message_is_declared_for_but_only_by_a_coordinator() {
        assert_eq!(step(&AttemptOutcome::Returned), NextStep::DeclareAgain);
        assert_eq!(step(&failed(404)), NextStep::DeclareAgain);
        for outcome in [AttemptOutcome::Returned, failed(404)] {
            let step = next_step(&outcome, false, EarlierAttempts::default());
            assert_eq!(step, NextStep::FreshChannel);
        }
    }

    /// A queue that is temporarily unavailable must neither be declared again nor end the epoch.
    #[test]
    fn not_found_without_a_missing_exchange_is_tried_again() {
        let transient = AttemptOutcome::Failed(refusal(404, "NOT_FOUND - due to timeout"));
        let again = EarlierAttempts {
            declared_again: true,
            ..EarlierAttempts::default()
        };
        for history in [EarlierAttempts::default(), again] {
            let step = next_step(&transient, true, history);
            assert_eq!(step, NextStep::FreshChannel);
        }
    }

    /// A batch over the broker's size limit closes the channel, and would be published again
    /// forever.
    #[test]
    fn a_permanent_refusal_ends_the_epoch() {
        assert!(matches!(step(&failed(406)), NextStep::Refused(_)));
        assert!(matches!(step(&failed(311)), NextStep::Refused(_)));
        assert!(matches!(step(&failed(403)), NextStep::Refused(_)));
        let again = EarlierAttempts {
            declared_again: true,
            ..EarlierAttempts::default()
        };
        assert!(matches!(
            next_step(&failed(404), true, again),
            NextStep::Refused(_)
        ));
        assert_eq!(
            next_step(&AttemptOutcome::Returned, true, again),
            NextStep::DeclareAgain
        );
    }

    /// One copy is still being written when the refusal of another closes the channel.
    #[test]
    fn the_word_of_the_broker_is_heard_among_failures_of_a_closed_channel() {
        let text =
            "PRECONDITION_FAILED - message size 70000 is larger than configured max size 65536";
        let refusal = || match refusal(406, text) {
            BrokerError::Lapin(error) => error,
            other => panic!("{other}"),
        };
        let other = || lapin::Error::from(std::io::Error::other("closed"));
        let too_large = AttemptOutcome::TooLarge { bytes_max: 65_536 };
        assert_eq!(outcome(vec![Err(refusal()), Err(other())]), too_large);
        assert_eq!(
            outcome(vec![
                Err(other()),
                Ok(Confirmation::Ack(None)),
                Err(refusal())
            ]),
            too_large
        );
        assert!(matches!(
            outcome(vec![Err(other())]),
            AttemptOutcome::Failed(error) if error.refusal().is_none()
        ));
    }

    #[test]
    fn an_oversized_batch_may_be_split_while_no_queue_can_hold_a_copy() {
        let too_large = |bytes_max| AttemptOutcome::TooLarge { bytes_max };
        let bytes_max = 65_536;
        assert_eq!(
            step(&too_large(bytes_max)),
            NextStep::TooLarge { bytes_max }
        );
        let tried = EarlierAttempts {
            tried: true,
            ..EarlierAttempts::default()
        };
        assert!(matches!(
            next_step(&too_large(bytes_max), true, tried),
            NextStep::Refused(_)
        ));
        assert!(matches!(step(&too_large(1_000)), NextStep::Refused(_)));
    }

    /// A broker node with outdated metadata does not know queues that were declared at other nodes.
    #[test]
    fn a_repeatedly_returned_batch_is_tried_at_another_node() {
        let again = EarlierAttempts {
            returns: 1,
            declared_again: true,
            ..EarlierAttempts::default()
        };
        assert_eq!(
            next_step(&AttemptOutcome::Returned, true, again),
            NextStep::FreshConnection
        );
        assert_eq!(
            next_step(&AttemptOutcome::Returned, false, again),
            NextStep::FreshChannel
        );
    }

    #[test]
    fn confirms_that_never_come_take_a_channel_then_the_connection() {
        assert_eq!(step(&AttemptOutcome::TimedOut), NextStep::FreshChannel);
        let again = EarlierAttempts {
            confirms_lost: 1,
            ..EarlierAttempts::default()
        };
        assert_eq!(
            next_step(&AttemptOutcome::TimedOut, true, again),
            NextStep::FreshConnection
        );
    }
}
