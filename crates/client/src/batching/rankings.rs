//! The batching client's rankings and totals. Each call flushes first.
//!
//! Invariant: `Ok` is exact.

use super::Client;
use super::types::ReadError;
use crate::meters::{MeterPage, MeterRequest, MeterTenants, MeterUsage};
use crate::params::MeterParams;
use crate::rankings::{MeterTotal, Ranking};

fn require_exact<T>(exact: bool, value: T) -> Result<T, ReadError<T>> {
    if exact {
        Ok(value)
    } else {
        Err(ReadError::Inexact(value))
    }
}

impl Client {
    /// Returns a tenant's meter with only its greatest groups, greatest first. The request needs
    /// `by`. The total and the buckets still cover all groups.
    ///
    /// # Errors
    /// [`ReadError`]; also if the ranking takes the service more than 60 s.
    pub async fn top_groups(
        &self,
        tenant: &str,
        request: &MeterRequest,
        ranking: &Ranking,
    ) -> Result<MeterUsage, ReadError<MeterUsage>> {
        self.meter_with(tenant, &MeterParams::ranked(request, ranking))
            .await
    }

    /// Returns the tenants with the greatest totals as a single page, greatest first. Selects
    /// tenants like [`meter_by_tenant`](Self::meter_by_tenant). The request must have no `by`.
    ///
    /// # Errors
    /// As for [`top_groups`](Self::top_groups).
    pub async fn top_tenants(
        &self,
        prefix: &str,
        at_least: Option<&str>,
        request: &MeterRequest,
        ranking: &Ranking,
    ) -> Result<MeterPage, ReadError<MeterPage>> {
        let (prefix, at_least) = (prefix.to_owned(), at_least.map(str::to_owned));
        let tenants = MeterTenants::All { prefix, at_least };
        let params = MeterParams::ranked(request, ranking);
        let (target, query) = params.target(&tenants, None)?;
        let page = params.page(&tenants, None, &self.read(&target, query).await?)?;
        require_exact(page.exact, page)
    }

    /// Adds up the sums or counts of the tenants that begin with `prefix` and that the key may
    /// read. With `top`, returns only that many groups, greatest first.
    ///
    /// # Errors
    /// [`ReadError`]; also for more than 10,000 groups, or if the service needs more than 60 s.
    pub async fn meter_total(
        &self,
        prefix: &str,
        request: &MeterRequest,
        top: Option<usize>,
    ) -> Result<MeterTotal, ReadError<MeterTotal>> {
        let params = MeterParams::with_top(request, top);
        self.meter_total_with(prefix, &params).await
    }

    /// Like [`meter_total`](Self::meter_total), with [`MeterParams`].
    ///
    /// # Errors
    /// As for [`meter_total`](Self::meter_total).
    pub async fn meter_total_with(
        &self,
        prefix: &str,
        params: &MeterParams,
    ) -> Result<MeterTotal, ReadError<MeterTotal>> {
        let (target, query) = params.total_target(prefix)?;
        let total = params.total(&self.read(&target, query).await?)?;
        require_exact(total.exact, total)
    }
}
