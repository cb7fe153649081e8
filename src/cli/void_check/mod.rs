//! Checks the input of `headcount void` against the service, before anything is voided.
//!
//! Invariant: a check changes nothing. It passes only if every id counts or is voided already, and
//! no void would take more than the input shows.

mod claims;
mod look_up;
mod verdict;

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use headcount_client::{ClientError, FailedPost};
use headcount_model::Decimal;
use headcount_model::plural::counted_as;
use indicatif::HumanCount;
use serde::Serialize;
use thiserror::Error;

pub(crate) use self::claims::{Claim, VoidRowPlace, VoidRows};
pub(crate) use self::look_up::LookUp;
use self::verdict::VoidVerdict;
pub(crate) use self::verdict::{OTHER_TIME_MS, VoidFault};
use super::client::retry::remedy;

/// Maximum number of meters whose amounts are added up.
const METERS_MAX: usize = 1_000;

/// Why a void was refused.
#[derive(Debug, Error)]
pub(crate) enum CheckError {
    /// The service did not say what it has.
    #[error(
        "nothing was voided, because the ids could not be looked up: {0}{remedy}. --unchecked \
         voids without looking, and needs only the scope delete",
        remedy = remedy(.0)
    )]
    LookUp(ClientError),
    /// The key may not void.
    #[error("nothing can be voided: {0}")]
    MayNotVoid(ClientError),
    /// The rows can't be kept until they are checked.
    #[error("nothing was voided: a temporary file failed ({0}); set TMPDIR to a folder with space")]
    Temporary(#[from] io::Error),
    /// An id may not be voided. The text names the first one.
    #[error("nothing was voided: {0}")]
    Refused(String),
    /// The input has only expired readings.
    #[error(
        "nothing was voided: every reading has expired, so no void would change a sum. --unchecked \
         voids them all the same"
    )]
    OnlyExpired,
}

/// What the voids that passed a check take back. The numbers count ids.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct VoidEffect {
    pub voided: u64,
    already_voided: u64,
    /// Readings that count in no period any more.
    expired: u64,
    /// The amounts of the voided readings by meter.
    taken_back: BTreeMap<String, Decimal>,
    /// Whether `taken_back` omits meters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    more_meters: bool,
}

impl VoidEffect {
    fn take_back(&mut self, amounts: Vec<(String, Decimal)>) {
        self.voided += 1;
        for (meter, amount) in amounts {
            if self.taken_back.len() < METERS_MAX || self.taken_back.contains_key(&meter) {
                let sum = self.taken_back.entry(meter).or_default();
                *sum = *sum + amount;
            } else {
                self.more_meters = true;
            }
        }
    }

    /// Such as `2 voided (tokens 900), 1 voided already`.
    pub(crate) fn text(&self, is_dry_run: bool) -> String {
        let verb = if is_dry_run { "to void" } else { "voided" };
        let mut text = format!("{} {verb}", HumanCount(self.voided));
        let sums = (self.taken_back.iter()).map(|(meter, sum)| format!("{meter} {sum}"));
        let sums = Vec::from_iter(sums.chain(self.more_meters.then(|| "and more".to_owned())));
        if !sums.is_empty() {
            text += &format!(" ({})", sums.join(", "));
        }
        for (ids, what) in [
            (self.already_voided, "voided already"),
            (self.expired, "expired"),
        ] {
            text.extend((ids > 0).then(|| format!(", {} {what}", HumanCount(ids))));
        }
        text
    }
}

/// The result of a check.
#[derive(Default)]
pub(crate) struct CheckedVoids {
    pub effect: VoidEffect,
    /// The refused id that comes first in the input.
    first_refused: Option<(Claim, VoidFault)>,
    refused: u64,
}

impl CheckedVoids {
    pub(crate) fn has_refused(&self) -> bool {
        self.refused > 0
    }

    /// Fails unless all ids may be voided. `place` returns the words before an id's name.
    pub(crate) fn passed(&self, place: impl Fn(VoidRowPlace) -> String) -> Result<(), CheckError> {
        let Some((claim, fault)) = &self.first_refused else {
            let effect = &self.effect;
            let has_effect = effect.expired == 0 || effect.voided + effect.already_voided > 0;
            return has_effect.ok_or(CheckError::OnlyExpired);
        };
        let others = (self.refused > 1).then(|| {
            let ids = counted_as(HumanCount(self.refused - 1), "more id is", "more ids are");
            format!(". {ids} refused too")
        });
        let place = place(claim.place);
        let others = others.unwrap_or_default();
        Err(CheckError::Refused(format!(
            "{place}{}{others}",
            refusal(claim, fault)
        )))
    }
}

/// Says why an id is not voided.
pub(crate) fn refusal(claim: &Claim, fault: &VoidFault) -> String {
    format!(
        "the id {:?} of the tenant {:?} {fault}",
        claim.id, claim.tenant
    )
}

/// Looks up all `rows`, with `at_once` requests at a time, and calls `refused` for each id that may
/// not be voided. With `numbered`, such an id has the numbers of its rows.
pub(crate) async fn check(
    look_up: LookUp<'_>,
    (rows, numbered): (VoidRows, bool),
    at_once: usize,
    mut refused: impl FnMut(&Claim, &VoidFault),
) -> Result<CheckedVoids, CheckError> {
    let mut claims = rows.into_claims(numbered)?;
    let mut checked = CheckedVoids::default();
    let batches = std::iter::from_fn(|| look_up.next_batch(&mut claims).transpose());
    let judged = stream::iter(batches).map(async |batch| {
        let batch = batch?;
        let verdicts = look_up.verdicts(&batch).await.map_err(CheckError::LookUp)?;
        Ok::<_, CheckError>(batch.into_iter().zip(verdicts))
    });
    let mut judged = std::pin::pin!(judged.buffered(at_once));
    while let Some(batch) = judged.next().await {
        for (claim, verdict) in batch? {
            match verdict {
                VoidVerdict::TakesBack(amounts) => checked.effect.take_back(amounts),
                VoidVerdict::VoidedAlready => checked.effect.already_voided += 1,
                VoidVerdict::Expired => checked.effect.expired += 1,
                VoidVerdict::Refused(VoidFault::Erased) if look_up.passes_erased => {}
                VoidVerdict::Refused(fault) => {
                    refused(&claim, &fault);
                    checked.refused += 1;
                    let first = checked.first_refused.as_ref();
                    if first.is_none_or(|(first, _)| claim.place < first.place) {
                        checked.first_refused = Some((claim, fault));
                    }
                }
            }
        }
    }
    if let Some((claim, fault @ VoidFault::Unknown)) = &mut checked.first_refused {
        *fault = look_up.explain_unknown(claim).await;
    }
    Ok(checked)
}

/// Fails if the key lacks the scope for voids, which a dry run would not notice otherwise. The
/// service checks the scope before the body, so a post without ids is enough.
pub(crate) async fn check_scope(look_up: LookUp<'_>) -> Result<(), CheckError> {
    match look_up
        .service
        .api
        .post(look_up.target, Bytes::new(), false)
        .await
    {
        Err(FailedPost {
            error: error @ ClientError::Refused { status: 403, .. },
            ..
        }) => Err(CheckError::MayNotVoid(error)),
        _ => Ok(()),
    }
}
