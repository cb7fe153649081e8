//! Reservations: an estimate holds quota during a call, and the noted amounts then replace it.
//!
//! Invariant: once an estimate may count, every way out queues one settlement. Settling never
//! waits, so a cancelled task settles too.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use headcount_model::{Decimal, RESERVED_DIMENSION};
use thiserror::Error;
use tokio::runtime::Handle;

use super::Client;
use super::queue::Queue;
use super::types::QueuedItem;
use crate::error::ClientError;
use crate::reading::{Reading, check_value};
use crate::spend::{Limit, LimitState, SpendError, SpendRoute};

/// The decision about a reservation.
#[derive(Debug)]
#[must_use = "a refusal is no error"]
#[expect(clippy::large_enum_variant, reason = "callers match it at once")]
pub enum ReserveOutcome {
    /// The estimate holds quota. Serve the call, and settle.
    Admitted(Reservation),
    /// A limit is exceeded. The limits are in the order of the request.
    Refused(Vec<LimitState>),
}

/// A settlement has lacked the amounts of some reserved meters. It was queued nevertheless.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "the reservation was settled without a note of {meters:?}, so {} billed; note each reserved \
     meter, as 0 if it was not used, or cancel the reservation",
    if *.is_billed { "the estimate is" } else { "nothing is" }
)]
#[non_exhaustive]
pub struct UnnotedError {
    /// The meters without a note.
    pub meters: Vec<String>,
    /// Whether their estimates are billed, which they are if another meter has a note.
    pub is_billed: bool,
}

/// An admitted estimate, and the amounts that its call has used so far.
///
/// Dropping it settles with those amounts, and with 0 in the other meters.
#[must_use = "dropping a reservation settles it"]
pub struct Reservation {
    queue: Arc<Queue>,
    /// Where the queue's sender starts, if the reservation is dropped outside a runtime.
    runtime: Handle,
    estimate: Reading,
    /// Has only the meters with a note.
    used: Reading,
    limits: Vec<LimitState>,
    /// Whether the estimate may count, so that it needs a settlement.
    may_count: bool,
}

impl Client {
    /// Holds quota for an `estimate`, only if the estimate fits up to 16 limits. The service
    /// releases an estimate that is not settled after `release_after`, by default an hour.
    ///
    /// Retries and deadlines are those of [`spend`](Self::spend). Without an admission, the client
    /// cancels an estimate that may count.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// use headcount_client::{Limit, Reading, ReserveOutcome};
    ///
    /// let quota = [Limit::sum("tokens", 1000)];
    /// for id in ["req-1", "req-2"] {
    ///     let estimate = Reading::new("acme", id).value("tokens", 800);
    ///     let ReserveOutcome::Admitted(mut call) = client.reserve(estimate, &quota, None).await?
    ///     else {
    ///         panic!("the first call has used only 90 tokens");
    ///     };
    ///     call.add("tokens", 90)?;
    ///     call.settle()?;
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The estimate is invalid, its id is used, or no decision came in time.
    pub async fn reserve(
        &self,
        estimate: Reading,
        limits: &[Limit],
        release_after: Option<Duration>,
    ) -> Result<ReserveOutcome, SpendError> {
        let route = SpendRoute::Reserve { release_after };
        let prepared = self.prepare_spend(estimate, limits, route).await?;
        let mut reservation = Reservation {
            queue: Arc::clone(&self.queue),
            runtime: Handle::current(),
            estimate: prepared.reading.clone(),
            used: Reading {
                values: [].into(),
                ..prepared.reading.clone()
            },
            limits: Vec::new(),
            may_count: true,
        };
        match self.send_spend(prepared).await {
            Ok(outcome) if outcome.admitted => {
                reservation.limits = outcome.limits;
                Ok(ReserveOutcome::Admitted(reservation))
            }
            Ok(outcome) => {
                reservation.may_count = outcome.may_count;
                Ok(ReserveOutcome::Refused(outcome.limits))
            }
            Err(mut error) => {
                reservation.may_count = std::mem::take(&mut error.may_count);
                Err(error)
            }
        }
    }
}

impl Reservation {
    /// The estimate as it was sent. A correction needs its id and its time.
    #[must_use]
    pub fn estimate(&self) -> &Reading {
        &self.estimate
    }

    /// The limits just after the admission, in the order of the request.
    #[must_use]
    pub fn limits(&self) -> &[LimitState] {
        &self.limits
    }

    /// Replaces the amount that a meter will bill. The meter needs no estimate.
    ///
    /// # Errors
    /// The amount or the meter is invalid, and is not noted.
    pub fn set(&mut self, meter: &str, amount: impl ToString) -> Result<(), ClientError> {
        self.note(self.used.clone().value(meter, amount))
    }

    /// Adds to the amount that a meter will bill.
    ///
    /// # Errors
    /// As [`set`](Self::set).
    pub fn add(&mut self, meter: &str, amount: impl ToString) -> Result<(), ClientError> {
        let added = check_value(&amount.to_string());
        let added = added.map_err(|why| invalid(format!("the value of {meter:?} {why}")))?;
        let noted = self.used.values.get(meter).map(|it| amount_of(it));
        self.set(meter, noted.unwrap_or_default() + added)
    }

    /// Sets a dimension of the settlement, such as the model that has answered.
    ///
    /// # Errors
    /// The dimension is invalid, or one too many, and is not noted.
    pub fn set_dimension(&mut self, name: &str, text: impl ToString) -> Result<(), ClientError> {
        self.note(self.used.clone().dimension(name, text))
    }

    /// Keeps `used` if its settlement is valid. An invalid one would lose all amounts.
    fn note(&mut self, mut used: Reading) -> Result<(), ClientError> {
        used.dimensions.retain(|_, text| !text.is_empty());
        let mut settlement = self.with_zeros(used.clone());
        settlement.prepare(SystemTime::now()).map_err(invalid)?;
        self.used = used;
        Ok(())
    }

    /// Queues the settlement, even if the queue is full.
    ///
    /// # Errors
    /// A meter with an estimate above 0 has no note.
    pub fn settle(mut self) -> Result<(), UnnotedError> {
        let mut unnoted = self.estimate.values.clone();
        unnoted.retain(|meter, it| !self.used.values.contains_key(meter) && !is_zero(it));
        let error = UnnotedError {
            meters: unnoted.keys().cloned().collect(),
            is_billed: !self.used.values.is_empty(),
        };
        if error.is_billed {
            // The call was served, so a meter that was forgotten must not be free.
            self.used.values.append(&mut unnoted);
        }
        error.meters.is_empty().ok_or(error)
    }

    /// Frees the quota, and bills nothing.
    pub fn cancel(mut self) {
        self.used.values.clear();
    }

    fn with_zeros(&self, mut used: Reading) -> Reading {
        for meter in self.estimate.values.keys() {
            used.values.entry(meter.clone()).or_insert("0".to_owned());
        }
        used
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if !self.may_count {
            return;
        }
        let mut settlement = self.with_zeros(self.used.clone());
        // These zeros lose to a settlement of another attempt, and are no reading by themselves.
        if settlement.values.values().all(|amount| is_zero(amount)) {
            settlement.dimensions = [(RESERVED_DIMENSION.to_owned(), "false".to_owned())].into();
        }
        let _runtime = self.runtime.enter();
        self.queue.add_at_once(QueuedItem::of_reading(settlement));
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reservation")
            .field("estimate", &self.estimate)
            .field("used", &self.used.values)
            .finish_non_exhaustive()
    }
}

fn invalid(detail: String) -> ClientError {
    ClientError::refused(422, detail)
}

/// The value of an amount that has been checked.
fn amount_of(text: &str) -> Decimal {
    check_value(text).unwrap_or_default()
}

fn is_zero(text: &str) -> bool {
    amount_of(text) == Decimal::ZERO
}
