//! Decides what to do after the response to a posted batch.
//!
//! Invariant: a batch is done only if each of its items was accepted or is reported as rejected.

use std::collections::BTreeSet;

use headcount_client::{ClientError, PostOutcome};
use headcount_model::plural::agree;

pub(super) const TOO_LARGE: u16 = 413;

/// Errors of items, by index in the batch.
pub(super) type ItemErrors = Vec<(usize, String)>;

/// The next step.
#[derive(Debug)]
pub(super) enum PostStep {
    /// Nothing: this number of items was accepted, and the others were rejected.
    Done { accepted: u64, refused: ItemErrors },
    /// Post the batch in two halves.
    Halve,
    /// Post the batch without these items.
    Leave(ItemErrors),
    /// Retry the batch after a delay.
    Again(ClientError),
    /// Fail.
    Refuse(ClientError),
}

/// Decides what to do after `outcome` of posting `items` items. With `skip_invalid`, an item that
/// is too large is skipped.
pub(super) fn step(
    outcome: Result<PostOutcome, ClientError>,
    items: usize,
    skip_invalid: bool,
) -> PostStep {
    let error = match outcome {
        Ok(posted) => return done(posted, items),
        Err(error) => error,
    };
    match error {
        error if error.asks_for_halves() && items > 1 => PostStep::Halve,
        ClientError::Refused {
            status: TOO_LARGE,
            detail,
            ..
        } if skip_invalid => PostStep::Leave(vec![(0, detail)]),
        error if error.is_retryable() => PostStep::Again(error),
        error => PostStep::Refuse(error),
    }
}

fn done(posted: PostOutcome, items: usize) -> PostStep {
    let PostOutcome {
        accepted,
        item_errors,
        ..
    } = posted;
    let refused = indexes(&item_errors).len() as u64;
    let named = item_errors.iter().all(|(index, _)| *index < items);
    if named && accepted.checked_add(refused) == Some(items as u64) {
        return PostStep::Done {
            accepted,
            refused: item_errors,
        };
    }
    PostStep::Refuse(ClientError::Unexpected(format!(
        "it accepted {accepted} and refused {refused} of {items} {}",
        agree(items as u64, "item", "items")
    )))
}

/// The indexes of the faulty items, each once.
pub(super) fn indexes(item_errors: &ItemErrors) -> BTreeSet<usize> {
    item_errors.iter().map(|(index, _)| *index).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(status: u16, item_errors: &[usize]) -> ClientError {
        ClientError::Refused {
            status,
            detail: "no".into(),
            code: headcount_client::RefusalCode::Other,
            item_errors: item_errors
                .iter()
                .map(|&index| (index, "no".into()))
                .collect(),
        }
    }

    fn unavailable(status: u16) -> ClientError {
        ClientError::Unavailable {
            status,
            detail: "later".into(),
            retry_after: None,
        }
    }

    /// The step as a word.
    fn word(outcome: Result<PostOutcome, ClientError>, items: usize, skip_invalid: bool) -> String {
        match step(outcome, items, skip_invalid) {
            PostStep::Done { accepted, refused } => {
                format!("done {accepted} {:?}", indexes(&refused))
            }
            PostStep::Halve => "halve".into(),
            PostStep::Leave(item_errors) => format!("leave {:?}", indexes(&item_errors)),
            PostStep::Again(_) => "again".into(),
            PostStep::Refuse(_) => "refuse".into(),
        }
    }

    #[test]
    fn batch_is_halved_if_a_smaller_body_may_succeed() {
        for skip in [false, true] {
            assert_eq!(word(Err(refused(413, &[])), 2, skip), "halve");
            assert_eq!(word(Err(unavailable(408)), 2, skip), "halve");
            assert_eq!(word(Err(unavailable(408)), 1, skip), "again");
        }
        assert_eq!(word(Err(refused(413, &[])), 1, false), "refuse");
        assert_eq!(word(Err(refused(413, &[])), 1, true), "leave {0}");
    }

    #[test]
    fn transient_failures_are_retried() {
        for error in [
            ClientError::NoAnswer("gone".into()),
            unavailable(429),
            unavailable(502),
            unavailable(503),
        ] {
            assert_eq!(word(Err(error), 2, true), "again");
        }
        for error in [
            refused(401, &[]),
            refused(404, &[1]),
            ClientError::Unexpected("html".into()),
            ClientError::Redirected {
                status: 301,
                location: "b".into(),
            },
        ] {
            assert_eq!(word(Err(error), 2, true), "refuse");
        }
    }

    #[test]
    fn response_must_account_for_every_sent_item() {
        let posted = |accepted, item_errors: &[usize]| {
            Ok(PostOutcome {
                misses: None,
                accepted,
                new: None,
                item_errors: item_errors
                    .iter()
                    .map(|&index| (index, "no".into()))
                    .collect(),
            })
        };
        assert_eq!(word(posted(3, &[]), 3, false), "done 3 {}");
        assert_eq!(word(posted(1, &[2, 0, 2]), 3, true), "done 1 {0, 2}");
        assert_eq!(word(posted(0, &[0]), 1, true), "done 0 {0}");
        for wrong in [
            posted(2, &[]),
            posted(4, &[]),
            posted(2, &[3]),
            posted(3, &[1]),
            posted(u64::MAX, &[0]),
        ] {
            assert_eq!(word(wrong, 3, true), "refuse");
        }
    }
}
