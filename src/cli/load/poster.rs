//! Posts batches until each item is durable or rejected.
//!
//! Invariant: an item that is counted as accepted was acknowledged, and each rejected item is
//! reported with its line. An item is in doubt from the first request that may have counted it
//! until it is acknowledged or named as invalid.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::watch;

use super::batch::SourceBatch;
use super::step::{ItemErrors, PostStep, TOO_LARGE, indexes, step};
use super::{Load, LoadError};
use headcount_client::{ClientError, FailedPost, PublicClient, ReadingsOutcome, Retries};
use headcount_model::PostKind;
use headcount_model::plural::counted;
use indicatif::HumanCount;

const REJECTED_ROWS: &str = "The rows named above were rejected, and the others were accepted. \
    --skip-invalid continues after such rows.";

/// Posts several batches concurrently.
pub(super) struct Poster<'a> {
    client: PublicClient,
    load: &'a Load,
    /// Maximum number of items per request, according to the responses so far.
    fitting: AtomicUsize,
    /// After a batch has failed, no request begins.
    has_failed: watch::Sender<bool>,
}

impl<'a> Poster<'a> {
    pub(super) fn new(client: PublicClient, load: &'a Load) -> Self {
        Self {
            client,
            load,
            fitting: AtomicUsize::new(usize::MAX),
            has_failed: watch::Sender::new(false),
        }
    }

    /// Waits until a batch has failed.
    pub(super) async fn failed(&self) {
        // The sender outlives the wait.
        let _ = self.has_failed.subscribe().wait_for(|failed| *failed).await;
    }

    /// Posts a batch, in parts if necessary.
    pub(super) async fn post(&self, batch: SourceBatch) {
        // Before a post, not after: once all rows are acknowledged, a signal is no failure.
        self.load
            .expired
            .check(&self.client, &self.load.totals)
            .await;
        // The remaining parts, and whether each is in doubt; the next one is last.
        let mut parts = vec![(batch, false)];
        while let Some((part, mut in_doubt)) = parts.pop() {
            let settled = match part.lines.len() {
                0 => continue,
                items if items > self.fitting.load(Ordering::Relaxed) => Ok(Settled::Halve),
                _ => self.settle(&part, &mut in_doubt).await,
            };
            match settled {
                Ok(Settled::Done) => {}
                Ok(Settled::Halve) => {
                    let (first, second) = part.halves();
                    parts.extend([(second, in_doubt), (first, in_doubt)]);
                }
                Ok(Settled::Leave(item_errors)) => {
                    let left = indexes(&item_errors);
                    self.note_refused(&part, &item_errors);
                    if in_doubt {
                        self.load.totals.in_doubt.subtract(left.len() as u64);
                    }
                    parts.push((part.without(&left), in_doubt));
                }
                Err(error) => {
                    self.has_failed.send_replace(true);
                    return self.load.fail(refused(&part, error));
                }
            }
        }
    }

    /// Posts a part until its outcome is known or the time for retries is over.
    async fn settle(
        &self,
        part: &SourceBatch,
        in_doubt: &mut bool,
    ) -> Result<Settled, ClientError> {
        let mut retries = Retries::new(self.load.args.retry_for_s);
        while !*self.has_failed.borrow() {
            let error = match self.attempt(part, in_doubt).await {
                PostStep::Done { refused, .. } => {
                    self.note_refused(part, &refused);
                    if !refused.is_empty() && !self.load.args.skip_invalid {
                        return Err(ClientError::refused(422, REJECTED_ROWS.to_owned()));
                    }
                    break;
                }
                PostStep::Halve => return Ok(Settled::Halve),
                PostStep::Leave(item_errors) => return Ok(Settled::Leave(item_errors)),
                PostStep::Again(error) => error,
                PostStep::Refuse(error) => return Err(error),
            };
            let delay = retries.after(error.clone())?;
            self.load.totals.retries.add(1);
            self.load.report.retry(&error);
            let _ = tokio::time::timeout(delay, self.failed()).await;
        }
        Ok(Settled::Done)
    }

    /// Sends one request, and keeps the totals true before and after it.
    async fn attempt(&self, part: &SourceBatch, in_doubt: &mut bool) -> PostStep {
        let Load {
            args,
            totals,
            report,
            ..
        } = self.load;
        let items = part.lines.len();
        let was_in_doubt = *in_doubt;
        if !was_in_doubt {
            totals.in_doubt.add(items as u64);
        }
        let (posted, expired, erased) = match self.send(part).await {
            Ok(outcome) => (Ok(outcome.post), outcome.expired, outcome.erased),
            Err(failed) => (Err(failed), None, Vec::new()),
        };
        let new = posted.as_ref().ok().and_then(|outcome| outcome.new);
        if let Ok(outcome) = &posted
            && let Some(misses) = outcome.misses
        {
            let lost = self.outranked_corrections(part, misses.outranked).await;
            self.load
                .compared
                .lock()
                .add(outcome.accepted, misses, lost);
        }
        *in_doubt |= posted.as_ref().err().is_none_or(|failed| failed.may_count);
        let posted = posted.map_err(|failed| failed.error);
        if let Err(ClientError::Refused {
            status: TOO_LARGE, ..
        }) = &posted
        {
            // So that further batches of this size are not sent only to be rejected.
            self.fitting
                .fetch_min((items / 2).max(1), Ordering::Relaxed);
        }
        let mut step = step(posted, items, args.skip_invalid);
        if let PostStep::Done { accepted, .. } = step {
            *in_doubt = false;
            totals.accepted.add(accepted);
            // A request without an answer may have counted them first.
            match new.filter(|new| !was_in_doubt || *new == accepted) {
                Some(new) => totals.new.add(new),
                None => totals.maybe_new.add(accepted),
            }
            report
                .progress
                .set_message(counted(HumanCount(totals.accepted.get()), "item"));
        }
        if !*in_doubt {
            totals.in_doubt.subtract(items as u64);
        }
        if let PostStep::Done { refused, .. } = &mut step {
            if part.target == PostKind::Readings {
                self.load.expired.add(part, indexes(refused), expired);
            }
            self.leave_out(part, &erased, refused);
        }
        step
    }

    /// Takes the items of `erased` tenants, which nothing could load, out of the `refused` ones.
    fn leave_out(&self, part: &SourceBatch, erased: &[usize], refused: &mut ItemErrors) {
        let erased = BTreeSet::from_iter(erased);
        refused.retain(|(index, _)| !erased.contains(index));
        self.load.totals.erased.add(erased.len() as u64);
        for (line, tenant) in part.tenants_at(&erased) {
            self.load.report.erased(&part.file, line, tenant);
        }
    }

    /// How many of the `outranked` readings of an acknowledged part are corrections. If the part
    /// has other readings too, its corrections are posted again, which changes nothing.
    async fn outranked_corrections(&self, part: &SourceBatch, outranked: u64) -> u64 {
        if outranked == 0 {
            return 0;
        }
        let corrections = part.corrections();
        let at_most = outranked.min(corrections.lines.len() as u64);
        if at_most == 0 || corrections.lines.len() == part.lines.len() {
            return at_most;
        }
        let posted = self.send(&corrections).await;
        let misses = posted.ok().and_then(|outcome| outcome.post.misses);
        misses.map_or(at_most, |misses| misses.outranked.min(at_most))
    }

    /// Posts a part once. Its rows are checked already, so the service rejects few if any.
    async fn send(&self, part: &SourceBatch) -> Result<ReadingsOutcome, FailedPost> {
        (self
            .client
            .post_detailed(part.target, part.body.clone(), true))
        .await
    }

    /// Reports each rejected item with its line.
    fn note_refused(&self, part: &SourceBatch, item_errors: &ItemErrors) {
        self.load
            .totals
            .refused
            .add(indexes(item_errors).len() as u64);
        for (index, detail) in item_errors {
            let line = part.lines[*index];
            self.load
                .report
                .rejected(&part.file, line, "rejected by the service", detail);
        }
    }
}

/// Outcome of a part.
enum Settled {
    /// Finished, or abandoned because another batch failed.
    Done,
    Halve,
    Leave(ItemErrors),
}

fn refused(part: &SourceBatch, mut error: ClientError) -> LoadError {
    if let ClientError::Refused { detail, .. } | ClientError::Unavailable { detail, .. } =
        &mut error
    {
        // The service's message covers one request, but other requests may have succeeded.
        detail.push_str(" (This concerns only these lines; the summary has the others.)");
    }
    LoadError::Batch {
        file: part.file.to_string(),
        first_line: part.lines.first().copied().unwrap_or_default(),
        last_line: part.lines.last().copied().unwrap_or_default(),
        error: Box::new(error),
    }
}
