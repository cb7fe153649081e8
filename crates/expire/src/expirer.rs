//! The steps of an expiry: reads a plan, carries its balances, and raises the horizon.
//!
//! Invariant: without `force`, the horizon rises only after exact reads of all meters have raised
//! no objection. Those reads and the carry are repeated after an outage, during which late readings
//! may have arrived.

use headcount_client::ClientError;
use headcount_client::command::ServiceClient;
use jiff::Timestamp;

use crate::carry::carry;
use crate::error::Error;
use crate::expiry::{HorizonRise, instant};
use crate::options::ExpiryOptions;
use crate::plan::ExpiryPlan;
use crate::survey::survey;

/// How often in a row a plan is read again because one of its requests had to be retried. The limit
/// lets an expiry finish on a service that fails a share of all requests.
const REREADS_MAX: usize = 2;

/// Expires the readings of a service.
pub struct Expirer<'a> {
    /// The service.
    pub service: &'a ServiceClient,
    /// What the user asks for.
    pub options: &'a ExpiryOptions,
    /// Gets a description of each stage that begins.
    pub on_stage: &'a dyn Fn(String),
}

impl Expirer<'_> {
    /// Reads what would expire before a time with an offset, or a date in the zone `tz`.
    ///
    /// # Errors
    /// A read fails or is not exact, or a balance can't be carried.
    pub async fn plan(&self, before: &str, tz: Option<&str>) -> Result<ExpiryPlan, Error> {
        let preview = || self.service.api.preview_expiry(before, tz);
        let horizon = instant(&self.service.retried(preview).await?)?;
        self.read_plan(horizon).await
    }

    /// Replaces the plan by a current one for the same horizon.
    ///
    /// # Errors
    /// As [`Self::plan`], or the new plan meets objections.
    pub async fn reread(&self, plan: &mut ExpiryPlan) -> Result<(), Error> {
        let ExpiryOptions { force, carry, .. } = self.options;
        let depends_on_amounts = plan.rises() && !(*force && carry.is_empty());
        if !depends_on_amounts {
            plan.waits_before = self.service.waits();
            return Ok(());
        }
        *plan = self.read_plan(plan.horizon).await?;
        let objections = plan.objections();
        if *force || objections.is_empty() {
            return Ok(());
        }
        Err(Error::NeedsForce(objections))
    }

    /// Carries out a confirmed plan. Returns the resulting horizon.
    ///
    /// # Errors
    /// The horizon has not risen, or that is not acknowledged.
    pub async fn carry_out(&self, plan: &mut ExpiryPlan) -> Result<String, Error> {
        self.prepare(plan).await?;
        let horizon = plan.horizon.to_string();
        let mut retry = self.service.retry();
        loop {
            // Posted even if it does not rise: an interrupted expiry may have missed some
            // partitions. Forced, because the route has a time limit, and does not know what the
            // options allow.
            let error = match self.service.api.force_expiry(&horizon, None).await {
                Ok(horizon) => return Ok(horizon),
                Err(error) => error,
            };
            retry.after(error).await.map_err(Error::Unacknowledged)?;
            let prepared = async {
                self.reread(plan).await?;
                self.prepare(plan).await
            };
            prepared.await.map_err(|error| match error {
                Error::Client(error) => Error::Unacknowledged(error),
                error => Error::NotRepeated(Box::new(error)),
            })?;
        }
    }

    /// Carries the balances, and starts over if a request has waited since the plan was read.
    async fn prepare(&self, plan: &mut ExpiryPlan) -> Result<(), Error> {
        let mut rereads = 0..REREADS_MAX;
        loop {
            let carried = carry(&self.expiry(plan), &plan.carried()).await;
            carried.map_err(|error| Error::CarryInterrupted(Box::new(error)))?;
            if self.service.waits() == plan.waits_before || rereads.next().is_none() {
                return Ok(());
            }
            self.reread(plan).await?;
        }
    }

    async fn read_plan(&self, horizon: Timestamp) -> Result<ExpiryPlan, Error> {
        let plan = self.read_amounts(horizon).await?;
        if let (Err(why), [_, ..]) = (&plan.meters, &self.options.carry[..]) {
            return Err(Error::Carry(format!(
                "--carry can't read the balances, because {why}"
            )));
        }
        Ok(plan)
    }

    async fn read_amounts(&self, horizon: Timestamp) -> Result<ExpiryPlan, Error> {
        let current = self.service.retried(|| self.service.api.horizon()).await;
        let mut plan = ExpiryPlan {
            horizon,
            current: None,
            allows_most: self.options.allow_most,
            waits_before: self.service.waits(),
            meters: Err("the API key lacks the scope read"),
            unchecked: None,
        };
        let current = match current {
            Err(ClientError::Refused { status: 403, .. }) => return Ok(plan),
            Ok(current) if !current.exact => return Err(Error::NotExact),
            current => current?.expired_before,
        };
        plan.current = current.as_deref().map(instant).transpose()?;
        plan.meters = if plan.rises() {
            let mut survey = survey(&self.expiry(&plan)).await?;
            plan.unchecked = survey.as_mut().and_then(|survey| survey.unchecked.take());
            let meters = survey.map(|survey| survey.splits);
            meters.ok_or("the service has too many meters and dimensions to list")
        } else {
            Ok(Vec::new())
        };
        Ok(plan)
    }

    fn expiry(&self, plan: &ExpiryPlan) -> HorizonRise<'_> {
        HorizonRise {
            service: self.service,
            options: self.options,
            on_stage: self.on_stage,
            start: plan.current.unwrap_or(Timestamp::UNIX_EPOCH),
            horizon: plan.horizon,
        }
    }
}
