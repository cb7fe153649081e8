//! Looks the ids of a void up, in batches.
//!
//! Invariant: every id of a batch gets one verdict, from an exact answer.

use std::io;

use headcount_client::command::ServiceClient;
use headcount_client::{ClientError, ItemToVoid};
use headcount_model::PostKind;

use super::claims::{Claim, Claims};
use super::verdict::{self, VoidFault, VoidVerdict};

/// The service's limits for the ids of one look-up.
const BATCH_ITEMS_MAX: usize = 10_000;
const BATCH_READINGS_MAX: usize = 256;
/// The size at which a batch is full, below the 1 MiB that proxies often allow.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// The JSON around the names of an id, and that of one time.
const ID_BYTES: usize = 32;
const TIME_BYTES: usize = 11;

/// How the ids of one void are looked up.
#[derive(Clone, Copy)]
pub(crate) struct LookUp<'a> {
    pub service: &'a ServiceClient,
    pub target: PostKind,
    /// Whether `--revision` names a revision above 0.
    pub of_correction: bool,
    /// Whether the ids of erased tenants pass, for the service to leave them out.
    pub passes_erased: bool,
}

impl LookUp<'_> {
    /// The ids of the next request; `None` at the end.
    pub(super) fn next_batch(self, claims: &mut Claims) -> io::Result<Option<Vec<Claim>>> {
        let claims_max = if self.target.is_of_readings() {
            BATCH_READINGS_MAX
        } else {
            BATCH_ITEMS_MAX
        };
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(claim) = claims.next_claim()? {
            bytes +=
                ID_BYTES + claim.tenant.len() + claim.id.len() + TIME_BYTES * claim.shown.len();
            batch.push(claim);
            if batch.len() == claims_max || bytes >= BATCH_BYTES_MAX {
                break;
            }
        }
        Ok((!batch.is_empty()).then_some(batch))
    }

    /// The verdicts of a batch, in its order. A request or an answer that is too large is halved.
    pub(super) async fn verdicts(self, batch: &[Claim]) -> Result<Vec<VoidVerdict>, ClientError> {
        let mut verdicts = Vec::new();
        let mut size = batch.len();
        while let Some(part) = batch[verdicts.len()..].chunks(size).next() {
            let attempt = || async {
                match self.ask(part).await {
                    Err(error) if part.len() > 1 && is_too_large(&error) => Ok(None),
                    asked => asked.map(Some),
                }
            };
            match self.service.retried(attempt).await? {
                Some(found) => verdicts.extend(found),
                None => size = part.len() / 2,
            }
        }
        Ok(verdicts)
    }

    async fn ask(self, claims: &[Claim]) -> Result<Vec<VoidVerdict>, ClientError> {
        if self.target.is_of_readings() {
            let ids = Vec::from_iter(claims.iter().map(|claim| (&*claim.tenant, &*claim.id)));
            let found = self.service.api.look_up_readings_to_void(&ids);
            let each = claims.iter().zip(found.await?);
            let verdict = |(claim, found)| verdict::of_reading(claim, &found, self.of_correction);
            return Ok(each.map(verdict).collect());
        }
        let items = Vec::from_iter(claims.iter().map(|claim| ItemToVoid {
            tenant: &claim.tenant,
            id: &claim.id,
            times: verdict::shown_events(claim),
        }));
        let found = self.service.api.look_up_items_to_void(&items).await?;
        let each = claims.iter().zip(found);
        Ok(each
            .map(|(claim, found)| verdict::of_item(claim, found))
            .collect())
    }

    /// Explains an unknown id that the service has as the other kind.
    pub(super) async fn explain_unknown(self, claim: &Claim) -> VoidFault {
        let (target, fault) = if self.target.is_of_readings() {
            (PostKind::Voids, VoidFault::IsItem)
        } else {
            (PostKind::ReadingVoids, VoidFault::IsReading)
        };
        match (Self { target, ..self })
            .ask(std::slice::from_ref(claim))
            .await
            .as_deref()
        {
            Ok([VoidVerdict::Refused(VoidFault::Unknown)]) | Err(_) => VoidFault::Unknown,
            Ok(_) => fault,
        }
    }
}

/// The service refuses an answer with too many wide readings with 400.
fn is_too_large(error: &ClientError) -> bool {
    error.asks_for_halves() || matches!(error, ClientError::Refused { status: 400, .. })
}
