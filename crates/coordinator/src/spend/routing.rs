//! Brings a client's spend to the coordinator that decides it.
//!
//! Invariant: a spend is sent again only if its receiver has certainly not taken it. So a refusal
//! means that this request stored nothing.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::backend::{Backend, Spender};
use super::limit::Spend;
use super::lock::{Cluster, Holder, Lock};
use super::queues::{SpendResult, Spends, admit};
use super::turn::{Decided, SpendError};
use crate::{PartitionedCoordinator, ReadError, WriteError};
use headcount_replication::Token;
use headcount_rpc::ForwardError;
use headcount_rpc::messages::{ForwardedSpend, SpendAnswer};

/// How long a spend waits for a holder that takes it.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The first pause of that search, which doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How long an answer is still awaited after the holder's own timeout, or after its tenure.
const ANSWER_GRACE: Duration = Duration::from_secs(1);

/// What became of an attempt to forward a spend.
enum Forwarded {
    /// The outcome for the client.
    Answered(SpendResult),
    /// The receiver has certainly not taken the spend, for this reason.
    Declined(String),
}

impl<B: Backend> Spends<B> {
    /// Decides a client's spend here, or forwards it if another coordinator holds the lock.
    /// Takes the lock if it is free.
    ///
    /// # Errors
    /// [`SpendError`].
    pub async fn route(self: &Arc<Self>, spender: Spender, spend: Spend) -> SpendResult {
        let began = Instant::now();
        let coordinator = self.backend.coordinator();
        if let Some(cluster) = &self.cluster
            && cluster.lock.tenure().is_none()
        {
            let bytes = spend.bytes();
            let place = self.outbound.enter(spend.tenant(), bytes);
            let place = place.map_err(SpendError::Write)?;
            let (_ticket, timeout) =
                admit(coordinator, spender.sender, &spend, bytes).map_err(SpendError::Write)?;
            let Ok(_in_flight) = timeout_at(began + timeout, place.in_flight.acquire()).await
            else {
                return Err(SpendError::Write(WriteError::Overloaded));
            };
            let message = spend.to_message(spender.key.clone());
            // Boxed, because it would enlarge the future of a spend that is decided here.
            let search = Box::pin(self.search(cluster, &message, began + timeout));
            if let Some(decided) = search.await? {
                cluster.lock.report(None);
                add_to_session(coordinator, &decided.token);
                return Ok(decided);
            }
        }
        self.spend_since(began, spender, spend).await
    }

    /// Shows a failure to forward as an [outage](Self::outage), and returns its description.
    fn report_unreachable(&self, holder: &Holder, cause: &str) -> String {
        let why = format!(
            "forwarding to {} failed: {cause}. Check that the holder runs, and that the \
             coordinators reach each other at their advertise-url",
            holder.url
        );
        if let Some(lock) = self.lock()
            && lock.holder().as_ref() == Some(holder)
        {
            lock.report(Some(why.clone()));
        }
        why
    }

    /// Sends a spend to `holder`.
    async fn forward(
        &self,
        cluster: &Cluster,
        holder: &Holder,
        spend: &ForwardedSpend,
    ) -> Forwarded {
        let unknown = |cause: &str| SpendError::Unreachable(self.report_unreachable(holder, cause));
        let answer = cluster.forwarder.forward(&holder.url, spend).await;
        Forwarded::Answered(match answer {
            Ok(SpendAnswer::Decided(answer)) => Decided::from_message(spend, &answer)
                .ok_or_else(|| unknown("the response does not match the request")),
            Ok(SpendAnswer::Erased) => Err(SpendError::Erased),
            Ok(SpendAnswer::Expired(horizon)) => {
                Err(SpendError::Read(ReadError::Expired(horizon).into()))
            }
            Ok(SpendAnswer::Failed { kind, detail }) => Err(SpendError::Relayed { kind, detail }),
            Ok(SpendAnswer::NotHolder) => {
                return Forwarded::Declined("that coordinator does not hold the lock".to_owned());
            }
            Err(ForwardError::NotTaken(why)) => return Forwarded::Declined(why),
            Err(ForwardError::Unknown(why)) => Err(unknown(&why)),
        })
    }

    /// Returns the holder's decision, or `None` once this process holds the lock.
    async fn search(
        &self,
        cluster: &Cluster,
        spend: &ForwardedSpend,
        deadline: Instant,
    ) -> Result<Option<Decided>, SpendError> {
        let lock = &*cluster.lock;
        let search_until = deadline.min(Instant::now() + SEARCH_TIMEOUT);
        let mut pause = PAUSE_MIN;
        while let (holder, None) = (lock.holder(), lock.tenure()) {
            let mut declined = None;
            if let Some(holder) = holder {
                self.check_peers(&spend.version)?;
                let forwarded = tokio::select! {
                    biased;
                    forwarded = self.forward(cluster, &holder, spend) => forwarded,
                    () = until_replaced(lock, &holder) => return Err(SpendError::LockLost),
                    () = sleep_until(deadline + ANSWER_GRACE) => {
                        self.report_unreachable(&holder, "no answer");
                        return Err(SpendError::Write(WriteError::TimedOut));
                    }
                };
                match forwarded {
                    Forwarded::Answered(outcome) => return outcome.map(Some),
                    Forwarded::Declined(cause) => declined = Some((holder, cause)),
                }
            }
            if self.is_closed() {
                return Err(SpendError::Write(WriteError::Closed));
            }
            // The announcement of a holder outlives its process.
            lock.request();
            if Instant::now() + pause >= search_until {
                let declined = declined.map(|(to, cause)| self.report_unreachable(&to, &cause));
                let why = lock.obstacle().or(declined);
                let why = why.unwrap_or_else(|| "no coordinator holds the lock yet".to_owned());
                return Err(SpendError::NoHolder(why));
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
        Ok(None)
    }
}

/// Lets the client read its own write at this coordinator, although the holder appended it.
fn add_to_session(coordinator: &PartitionedCoordinator, token: &Token) {
    for (partition, part) in coordinator.partitioning().all().zip(coordinator.parts()) {
        if let Some(token) = token.in_partition(partition) {
            part.inner.reader.session.note_shown(&token.requirement());
        }
    }
}

/// Resolves [`ANSWER_GRACE`] after `holder` has stopped announcing the lock.
async fn until_replaced(lock: &dyn Lock, holder: &Holder) {
    let mut was_holder = true;
    loop {
        sleep(ANSWER_GRACE).await;
        let is_holder = lock.holder().as_ref() == Some(holder);
        if !was_holder && !is_holder {
            return;
        }
        was_holder = is_holder;
    }
}
