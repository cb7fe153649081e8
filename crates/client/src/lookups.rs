//! Reads that cover many tenants, names or ids in one request.
//!
//! Invariant: these reads return only exact answers.

use serde::Deserialize;

use crate::meters::Meters;
use crate::public::endpoint;
use crate::read_call::ReadCall;
use crate::{ClientError, MeterNames, PublicClient, ReadError, ReadingLookup};

#[derive(Deserialize)]
struct ById {
    readings: Vec<ReadingLookup>,
}

impl PublicClient {
    /// Returns the meters of all tenants that begin with `prefix`, by a strong read
    /// unless [`Self::with_session_lookups`] was called.
    ///
    /// # Errors
    /// [`ReadError`]. A list that the service has cut short is inexact.
    pub async fn all_meters(
        &self,
        prefix: &str,
    ) -> Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>> {
        let query = vec![("prefix", prefix.to_owned())];
        self.all_names(ReadCall::json("meters", query)).await
    }

    /// Returns the meters of one tenant, by a strong read
    /// unless [`Self::with_session_lookups`] was called.
    ///
    /// # Errors
    /// [`ReadError`]. A list that the service has cut short is inexact.
    pub async fn all_meters_of(
        &self,
        tenant: &str,
    ) -> Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>> {
        self.all_names(Meters::call(tenant)?).await
    }

    async fn all_names(
        &self,
        mut call: ReadCall<Meters>,
    ) -> Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>> {
        let consistency = self.lookup_consistency.to_owned();
        call.request.query.insert(0, ("consistency", consistency));
        let answer = self.read(call.scanning()).await?;
        if answer.exact == Some(false) {
            Err(ReadError::Request(ClientError::Unavailable {
                status: 200,
                detail: "the list of meters is not exact".to_owned(),
                retry_after: None,
            }))
        } else if answer.truncated {
            Err(ReadError::Inexact(answer.meters))
        } else {
            Ok(answer.meters)
        }
    }

    /// Looks up 1 to 256 ids of a tenant's readings, by a strong read. The ids are sent in the URL,
    /// which many proxies limit to 8 KiB.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn lookup_readings(
        &self,
        tenant: &str,
        ids: &[&str],
    ) -> Result<Vec<ReadingLookup>, ClientError> {
        self.lookup_readings_in(tenant, ids, &[]).await
    }

    /// Like [`Self::lookup_readings`], but omits all other meters if there are any `meters`.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn lookup_readings_in(
        &self,
        tenant: &str,
        ids: &[&str],
        meters: &[&str],
    ) -> Result<Vec<ReadingLookup>, ClientError> {
        let mut query = vec![("consistency", "strong"), ("tenant", tenant)];
        query.extend(ids.iter().map(|id| ("id", *id)));
        query.extend(meters.iter().map(|meter| ("meter", *meter)));
        let get = self.http.get(endpoint(&self.base, "readings/by-id")?);
        let ById { readings } = self.ask(get.query(&query)).await?;
        let incomplete = || ClientError::Unexpected("it lacks some of the ids".to_owned());
        (readings.len() == ids.len())
            .then_some(readings)
            .ok_or_else(incomplete)
    }
}
