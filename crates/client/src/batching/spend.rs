//! Sends a spend until it is decided, or its deadline has passed.
//!
//! Invariant: every attempt sends the same bytes, and only an admission clears the doubt that an
//! attempt with an unknown outcome leaves.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use reqwest::header::CONTENT_TYPE;
use tokio::time::{Instant, sleep, timeout};

use super::Client;
use super::transport::Transport;
use crate::error::{ClientError, no_answer};
use crate::post::may_count;
use crate::public::{PublicClient, endpoint};
use crate::reading::Reading;
use crate::spend::{Limit, SpendError, SpendOutcome, SpendResponse, SpendRoute, decode, encode};

const UNDELIVERED: &str =
    "not sent, because the tenant's queued readings were not delivered within the deadline";

/// A valid spend that is ready to be sent.
pub(super) struct PreparedSpend {
    pub reading: Reading,
    body: Bytes,
    route: SpendRoute,
    time_left: Duration,
}

impl Client {
    /// Stores a reading only if it fits up to 16 limits. A refusal is an `Ok` that is not
    /// `admitted`.
    ///
    /// A reading without a time gets the present time, once for all attempts. Retries end after
    /// [`retry_for`](crate::Options::retry_for), and [`with_deadline`](Self::with_deadline) limits
    /// the whole call. The reading of a cancelled call may count.
    ///
    /// A spend is never queued. It first waits for the delivery of its tenant's queued readings.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// use headcount_client::{Limit, Reading};
    ///
    /// let quota = [Limit::sum("tokens", 1000)];
    /// let request = |id| Reading::new("acme", id).value("tokens", 800);
    /// assert!(client.spend(request("req-1"), &quota).await?.admitted);
    /// assert!(!client.spend(request("req-2"), &quota).await?.admitted);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The spend is invalid, its id is used, or no decision came in time. Check
    /// [`SpendError::may_count`].
    pub async fn spend(
        &self,
        reading: Reading,
        limits: &[Limit],
    ) -> Result<SpendOutcome, SpendError> {
        let prepared = self.prepare_spend(reading, limits, SpendRoute::Spend);
        self.send_spend(prepared.await?).await
    }

    /// Checks a spend, and delivers the queued readings that its limits must count.
    pub(super) async fn prepare_spend(
        &self,
        mut reading: Reading,
        limits: &[Limit],
        route: SpendRoute,
    ) -> Result<PreparedSpend, SpendError> {
        let begun = Instant::now();
        let deadline = self.deadline.unwrap_or(Duration::MAX);
        let prepare = async {
            let checked = reading.prepare(SystemTime::now());
            let body = checked.and_then(|()| encode(&reading, limits, route));
            let body = body.map_err(|detail| ClientError::refused(422, detail))?;
            if self.flushes {
                let delivered = timeout(deadline, self.queue.settled_for(&reading.tenant)).await;
                delivered.map_err(|_| ClientError::NoAnswer(UNDELIVERED.to_owned()))??;
            }
            Ok(body)
        };
        match prepare.await {
            Ok(body) => Ok(PreparedSpend {
                reading,
                body,
                route,
                time_left: deadline.saturating_sub(begun.elapsed()),
            }),
            Err(error) => Err(SpendError {
                error,
                may_count: false,
                reading: Box::new(reading),
            }),
        }
    }

    pub(super) async fn send_spend(
        &self,
        spend: PreparedSpend,
    ) -> Result<SpendOutcome, SpendError> {
        let mut attempts = Attempts {
            transport: &self.queue.transport,
            route: spend.route,
            may_count: false,
        };
        let decided = attempts.until_decided(spend.body, spend.time_left).await;
        let reading = spend.reading;
        let may_count = attempts.may_count;
        match decided {
            Ok(SpendResponse::Admitted(admission)) => Ok(SpendOutcome {
                admitted: true,
                repeat: admission.repeat,
                may_count: false,
                limits: admission.limits,
                reading,
            }),
            Ok(SpendResponse::Refused(limits)) => Ok(SpendOutcome {
                admitted: false,
                repeat: false,
                may_count,
                limits,
                reading,
            }),
            Err(error) => Err(SpendError {
                error,
                may_count,
                reading: Box::new(reading),
            }),
        }
    }
}

/// The attempts of one spend.
struct Attempts<'t> {
    transport: &'t Transport,
    route: SpendRoute,
    /// Whether any attempt may have stored the reading.
    may_count: bool,
}

impl Attempts<'_> {
    async fn until_decided(
        &mut self,
        body: Bytes,
        deadline: Duration,
    ) -> Result<SpendResponse, ClientError> {
        let transport = self.transport;
        let begun = Instant::now();
        let left = || deadline.saturating_sub(begun.elapsed());
        let mut retries = transport.retries();
        let mut delay = retries.choose(begun)?;
        let mut error = ClientError::NoAnswer("no attempt fitted into the deadline".to_owned());
        while delay < left() {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let node = &transport.nodes[retries.node];
            let timeout = transport.options.timeout.min(left());
            let sent = Instant::now();
            error = match self.send(node, body.clone(), timeout).await {
                Ok(decision) => return Ok(decision),
                Err(ClientError::NoAnswer(cause)) if left().is_zero() => {
                    let error = format!("the deadline has passed: {cause}");
                    // The delay may affect only this tenant, so the coordinator is not paused.
                    retries.prefer_another();
                    return Err(ClientError::NoAnswer(error));
                }
                Err(error) => error,
            };
            let has_timed_out =
                matches!(error, ClientError::NoAnswer(_)) && sent.elapsed() >= timeout;
            // A timeout or a 503 may concern only this tenant, so neither delays other requests.
            let is_503 = matches!(error, ClientError::Unavailable { status: 503, .. });
            delay = if has_timed_out || is_503 {
                retries.pause_alone(error.clone(), Instant::now())?
            } else {
                retries.after_at(error.clone(), Instant::now())?
            };
        }
        Err(error)
    }

    async fn send(
        &mut self,
        node: &PublicClient,
        body: Bytes,
        timeout: Duration,
    ) -> Result<SpendResponse, ClientError> {
        let session = &self.transport.session;
        let held = session.lock().held();
        let request = held.add_to(node.http.post(endpoint(&node.base, self.route.path())?));
        let request = request.header(CONTENT_TYPE, "application/json").body(body);
        let answer = node.send(request.timeout(timeout)).await.map_err(|error| {
            self.may_count |= !error.is_connect();
            no_answer(&error)
        })?;
        session.lock().note_service(&answer);
        // Unlike for a post, no type of 503 promises that nothing was stored.
        self.may_count |= answer.status.is_server_error() || may_count(&answer);
        let decision = decode(&answer)?;
        if let SpendResponse::Admitted(admission) = &decision {
            let token = admission.token.clone();
            let after = admission.after.clone();
            session.lock().record(&held, token, after);
        }
        Ok(decision)
    }
}
