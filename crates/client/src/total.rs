//! The total of a meter over many tenants.
//!
//! Invariant: a total is one request, and groups keep the order of the response.

use serde::{Deserialize, Serialize};

use super::error::ClientError;
use super::meters::{MeterBucket, MeterGroup, MeterPage, MeterUsage, check_meter};
use super::params::MeterParams;
use super::public::PublicClient;
use super::read_call::ReadCall;
use super::route::TenantRoute;

/// A meter of several tenants together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MeterTotal {
    /// The time zone.
    pub tz: String,
    /// The sum or count of the whole period over all groups, as a decimal.
    pub total: String,
    /// All buckets in order, including empty ones.
    pub buckets: Vec<MeterBucket>,
    /// The groups in byte order, or ranked with `top`; empty without `by`.
    #[serde(default)]
    pub groups: Vec<MeterGroup>,
    /// Whether the total includes everything that the read requires.
    pub exact: bool,
    /// The partitions whose readings are missing, because none of their counters answered.
    #[serde(default)]
    pub missing_partitions: Vec<u16>,
    /// Warnings that the buckets, the meter or a dimension may differ from what was intended.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// For code that displays pages: the total as a single row, whose tenant is the empty string.
impl From<MeterTotal> for MeterPage {
    fn from(total: MeterTotal) -> Self {
        let row = MeterUsage {
            tenant: String::new(),
            total: Some(total.total),
            buckets: total.buckets,
            groups: total.groups,
            erased: false,
            warnings: total.warnings.clone(),
        };
        Self {
            tz: total.tz,
            continued: None,
            tenants: vec![row],
            next_cursor: None,
            exact: total.exact,
            missing_partitions: total.missing_partitions,
            warnings: total.warnings,
        }
    }
}

impl PublicClient {
    /// Adds up the sums or counts of the tenants that begin with `prefix`.
    ///
    /// # Errors
    /// [`ClientError`]; also for more than 10,000 groups, or if the service needs more than 60 s.
    pub async fn meter_total_with(
        &self,
        prefix: &str,
        params: &MeterParams,
    ) -> Result<MeterTotal, ClientError> {
        self.read(params.total_call(prefix)?).await
    }
}

#[derive(Deserialize)]
struct TotalAnswer {
    #[serde(default)]
    meter: String,
    #[serde(flatten)]
    total: MeterTotal,
}

impl MeterParams {
    pub(super) fn total_call(&self, prefix: &str) -> Result<ReadCall<MeterTotal>, ClientError> {
        let mut query = self.query()?;
        query.push(("prefix", prefix.to_owned()));
        let target = TenantRoute::meter_of_all(&self.meter)?.target + "/total";
        let meter = self.meter.clone();
        let call = ReadCall::json(target, query).scanning();
        Ok(call.and_then(move |answer: TotalAnswer| {
            check_meter(&meter, &answer.meter)?;
            Ok(answer.total)
        }))
    }
}
