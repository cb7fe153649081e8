//! Refuses an expiry that would lose a balance (docs/internals/deletion.md#guards).
//!
//! Invariant: a check passes only after exact, strong reads of all meters. A refusal has no name
//! and no amount, because the API key may lack the scope `read`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use crate::error::Problem;
use headcount_coordinator::plan::{PAGE_TENANTS_MAX, PlanError, Planner};
use headcount_coordinator::{Consistency, ReadError, ReadOptions};
use headcount_model::{
    Aggregate, BucketAggregate, CARRY_DIMENSION, CarryTag, Decimal, Horizon, METER_GROUPS_MAX,
    MeterPageQuery, MeterQuestion, Period, Quarter, Subset, TenantName, TenantSpan, is_mark,
    split_group_key,
};

/// No page is read after this time, so that the answer arrives before a client gives up.
const CHECK_TIME_MAX: Duration = Duration::from_secs(20);

const WOULD_LOSE: &str = "Nothing was expired: a balance would be lost, because a negative sum or \
    a carried balance would expire without a carry. `headcount expire --dry-run` names the \
    balances, and `headcount expire --carry METER` keeps them. To expire anyway, pass force=true.";
const UNCHECKED: &str = "Nothing was expired: there are too many meters, dimensions or readings \
    to check in one request that no balance would be lost. Use `headcount expire`, which has no \
    time limit. To expire without the check, pass force=true.";

/// The amounts of a tenant, or of one value of one of its dimensions.
#[derive(Default)]
struct Wallet {
    expiring: Decimal,
    /// The expiring and the staying amounts.
    total: Decimal,
    /// The halves of the pair at the new horizon.
    out: Option<Decimal>,
    into: Decimal,
}

/// What the wallets of a meter have shown so far.
#[derive(Clone, Copy, Default)]
struct Evidence {
    has_expiring: bool,
    is_carried: bool,
    least_sum: Decimal,
    /// Whether a sum is not 0, or a pair at the new horizon does not cancel out.
    is_unsettled: bool,
}

/// Folds groups, in the order of their wallets, into [`Evidence`]. Does no I/O.
#[derive(Default)]
struct Ledger {
    evidence: Evidence,
    open: Option<((TenantName, Vec<String>), Wallet)>,
}

impl Ledger {
    /// `key` has the wallet's value, if there is one, and then the tag. The first of `cells`
    /// expires.
    fn add(
        &mut self,
        tenant: &TenantName,
        key: &[String],
        cells: &[BucketAggregate],
        horizon: Horizon,
    ) {
        let [value @ .., tag] = key else {
            return;
        };
        // Readings without the dimension are in no wallet of that dimension.
        if value.iter().any(String::is_empty) {
            return;
        }
        let owner = (tenant.clone(), value.to_vec());
        if self.open.as_ref().is_some_and(|(open, _)| *open != owner) {
            self.close_wallet();
        }
        let (_, wallet) = self.open.get_or_insert((owner, Wallet::default()));
        if let Some((_, sum)) = cells.first().copied().flatten() {
            self.evidence.has_expiring = true;
            wallet.expiring = wallet.expiring + sum;
        }
        let total = Aggregate::Sum.value(cells).unwrap_or_default();
        wallet.total = wallet.total + total;
        let Some(tag) = CarryTag::<Timestamp>::parse(tag) else {
            return;
        };
        self.evidence.is_carried = true;
        match tag {
            _ if u64::try_from(tag.at().as_millisecond()) != Ok(horizon.ms()) => {}
            CarryTag::Out(_) => wallet.out = Some(wallet.out.unwrap_or_default() + total),
            CarryTag::In(_) => wallet.into = wallet.into + total,
        }
    }

    fn close_wallet(&mut self) {
        let Some((_, wallet)) = self.open.take() else {
            return;
        };
        let evidence = &mut self.evidence;
        evidence.least_sum = evidence.least_sum.min(wallet.expiring);
        // A purchase that stays would no longer pay for the usage that expires.
        if wallet.expiring > Decimal::ZERO {
            evidence.least_sum = evidence.least_sum.min(wallet.total);
        }
        evidence.is_unsettled |=
            wallet.expiring != Decimal::ZERO || wallet.out.is_some_and(|out| out != -wallet.into);
    }
}

/// An expiry from the horizon `start` to `horizon`.
struct Check<'a> {
    planner: Planner<'a>,
    options: ReadOptions,
    start: Horizon,
    horizon: Horizon,
    deadline: Instant,
}

/// Fails unless raising the horizon to `asked` keeps every balance.
pub(super) async fn check(
    planner: Planner<'_>,
    asked: Horizon,
    mut options: ReadOptions,
) -> Result<(), Problem> {
    let deadline = Instant::now() + CHECK_TIME_MAX;
    options.consistency = Consistency::Strong;
    let names = MeterQuestion::NamesIn(all_tenants());
    let read = planner.ask(names, options.clone()).await?;
    if !read.exact {
        return Err(ReadError::NotCovered.into());
    } else if asked <= read.value.horizon {
        return Ok(());
    } else if read.value.has_more_names {
        return Err(Problem::balance_at_risk(UNCHECKED));
    }
    let check = Check {
        planner,
        options,
        start: read.value.horizon,
        horizon: asked,
        deadline,
    };
    for (meter, dimensions) in &read.value.names {
        if check.loses_balance(meter, dimensions).await? {
            return Err(Problem::balance_at_risk(WOULD_LOSE));
        }
    }
    Ok(())
}

fn all_tenants() -> Vec<TenantSpan> {
    vec![TenantSpan::Prefix(String::new())]
}

impl Check<'_> {
    async fn loses_balance(&self, meter: &str, names: &BTreeSet<String>) -> Result<bool, Problem> {
        let all_ms = [self.start.ms(), self.horizon.ms(), Quarter::LAST.start_ms()];
        let tenants = self.evidence(meter, None, &all_ms).await?;
        // Only a carry makes the staying amounts of wallets matter.
        let boundaries_ms = &all_ms[..2 + usize::from(names.contains(CARRY_DIMENSION))];
        if tenants.least_sum < Decimal::ZERO || (tenants.is_carried && tenants.is_unsettled) {
            return Ok(true);
        } else if !tenants.has_expiring {
            return Ok(false);
        }
        for name in names {
            if name == CARRY_DIMENSION || is_mark(name) {
                continue;
            }
            let wallets = self.evidence(meter, Some(name), boundaries_ms).await?;
            let has_credit = wallets.least_sum < Decimal::ZERO
                && (tenants.is_carried || self.has_usage(meter, name).await?);
            if has_credit || (wallets.is_carried && wallets.is_unsettled) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads the wallets of a dimension, or else of whole tenants.
    async fn evidence(
        &self,
        meter: &str,
        dimension: Option<&str>,
        boundaries_ms: &[u64],
    ) -> Result<Evidence, Problem> {
        let by = dimension.into_iter().chain([CARRY_DIMENSION]);
        let asked = query(meter, &Vec::from_iter(by.map(str::to_owned)), boundaries_ms)?;
        let mut ledger = Ledger::default();
        self.each_group(asked, |tenant, key, cells| {
            ledger.add(tenant, key, cells, self.horizon);
        })
        .await?;
        ledger.close_wallet();
        Ok(ledger.evidence)
    }

    /// Whether any positive amount has the dimension. If none has, the dimension labels refunds.
    async fn has_usage(&self, meter: &str, dimension: &str) -> Result<bool, Problem> {
        let boundaries_ms = [self.start.ms(), Quarter::LAST.start_ms()];
        let mut asked = query(meter, &[dimension.to_owned()], &boundaries_ms)?;
        asked.aggregate = Aggregate::Max;
        let mut has_usage = false;
        self.each_group(asked, |_, key, cells| {
            has_usage |= key.iter().all(|value| !value.is_empty())
                && Aggregate::Max.value(cells) > Some(Decimal::ZERO);
        })
        .await?;
        Ok(has_usage)
    }

    /// Passes the groups of all pages to `each`. A page has at most [`METER_GROUPS_MAX`] groups.
    async fn each_group(
        &self,
        mut asked: MeterPageQuery,
        mut each: impl FnMut(&TenantName, &[String], &[BucketAggregate]),
    ) -> Result<(), Problem> {
        while Instant::now() < self.deadline {
            let held = self.planner.page(&asked, self.options.clone()).await;
            let held = held.map_err(|error| match error {
                PlanError::Read(ReadError::Expired(_)) => Problem::not_ready(
                    "Another expiry has raised the horizon meanwhile. Resend the request.",
                ),
                error => error.into(),
            })?;
            if !held.read.exact {
                return Err(ReadError::NotCovered.into());
            }
            let page = &held.read.value.page;
            for (tenant, cells) in &page.tenants {
                for (key, cells) in cells.groups.iter() {
                    each(tenant, &split_group_key(key), cells);
                }
            }
            asked.after.clone_from(&page.end);
            if asked.after.is_none() {
                return Ok(());
            }
        }
        Err(Problem::balance_at_risk(UNCHECKED))
    }
}

/// A query for the sums of all tenants. An estimate must not hide a negative sum.
fn query(meter: &str, by: &[String], boundaries_ms: &[u64]) -> Result<MeterPageQuery, Problem> {
    let quarters = Vec::from_iter(boundaries_ms.iter().copied().map(Quarter::of_ms));
    let starts_ms = Vec::from_iter(quarters.iter().map(|quarter| quarter.start_ms()));
    let mut asked = MeterPageQuery::sums(meter, by, &BTreeMap::new());
    asked.period = Period::new(quarters).ok_or_else(|| Problem::balance_at_risk(UNCHECKED))?;
    if starts_ms != boundaries_ms {
        asked.instants_ms = boundaries_ms.to_vec();
    }
    asked.tenants = all_tenants();
    asked.subset = Subset::Usage;
    asked.limits = (PAGE_TENANTS_MAX, METER_GROUPS_MAX);
    Ok(asked)
}
