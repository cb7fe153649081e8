//! `GET /items/{tenant}/readings/{id}`, `GET /readings/by-id`: look up readings by id.
//!
//! Invariant: both routes give the same answer for an id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use super::meter_reads::MeterReads;
use crate::api::openapi_types::{
    IdParam, KeyProblems, LongQueryProblems, ReadProblems, TenantParam,
};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::json::SHORT_ROWS_MAX;
use crate::request::grant::Grant;
use crate::request::known::{ByIdParams, IDS, Param, ReadParams, TENANT};
use crate::request::params::{PathParams, QueryParams, item_hash};
use crate::response::Whole;
use headcount_calendar::UtcTime;
use headcount_coordinator::ReadOptions;
use headcount_model::{Decimal, ExpiredRevisions, ItemHash, MeterAnswer, MeterQuestion, Versions};
use headcount_runtime::workers::off_workers_if;

/// The most JSON for the ids that a request repeats; by default, one key has no more memory for a
/// response. A store limits the size of different ids, but sees a repeated id once.
const REPEATED_BYTES_MAX: usize = 128 << 20;
/// The JSON of one meter, without its name and its dimensions.
const METER_BYTES_MIN: usize = 64;

/// The version of a reading that counts in one meter.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Counting<'a> {
    /// A decimal number without an exponent.
    #[schema(value_type = String)]
    value: Decimal,
    /// The reading's time, in UTC.
    #[schema(value_type = String, format = DateTime)]
    time: UtcTime,
    /// The reading's revision.
    revision: u64,
    /// The reading's dimensions.
    #[schema(value_type = BTreeMap<String, String>)]
    dimensions: BTreeMap<&'a str, &'a str>,
}

/// The effective values of a reading.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ReadingAnswer<'a> {
    /// The tenant.
    tenant: &'a str,
    /// The id.
    id: &'a str,
    /// Whether the id is voided, and so never counts.
    voided: bool,
    /// `true` if the tenant is erased; otherwise absent.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    erased: bool,
    /// The version that counts in each meter; empty if the id is unknown, voided or expired.
    #[schema(value_type = BTreeMap<String, Counting>)]
    meters: &'a BTreeMap<&'a str, Counting<'a>>,
    /// The revision of each meter whose version has expired; absent if there is none. Only a
    /// greater revision counts again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false, value_type = BTreeMap<String, u64>)]
    expired: Option<&'a ExpiredRevisions>,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

/// The effective values of several readings.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ReadingsByIdAnswer<'a> {
    /// One answer for each id, in the order of the request.
    readings: Vec<ReadingAnswer<'a>>,
    /// Whether the answer includes everything that the read requires.
    exact: bool,
}

fn counting(versions: &Versions) -> BTreeMap<&str, Counting<'_>> {
    let meters = versions.counting().map(|(meter, version)| {
        let parts = version.parts();
        let counting = Counting {
            value: parts.value(meter).unwrap_or_default(),
            time: UtcTime(parts.time_ms),
            revision: parts.revision,
            dimensions: parts.dimensions().collect(),
        };
        (meter, counting)
    });
    meters.collect()
}

/// Returns the effective value of a reading in each meter, for example to settle a dispute.
#[utoipa::path(
    get,
    path = "/items/{tenant}/readings/{id}",
    tag = "meters",
    params(TenantParam, IdParam, ReadParams),
    responses(
        (status = 200, description = "The effective values.", body = ReadingAnswer),
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_reading(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    PathParams((name, id)): PathParams<(String, String)>,
    params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(ReadParams::ALL)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let (tenant, hash) = (grant.tenant(&name)?, item_hash(&id)?);
    let question = MeterQuestion::Versions(tenant, hash);
    let reads = MeterReads {
        app: &app,
        caller: &caller,
        grant: &grant,
    };
    let read = reads.ask(question, options).await?;
    let is_unknown = read.value.versions.is_empty() && !read.value.expired.contains_key(&hash);
    let erased = is_unknown && app.is_erased(&name).await;
    let is_long = are_long(meters_of(&read.value, hash, &read.value.versions));
    // The closure also frees the versions.
    off_workers_if(is_long, move || {
        let read = read;
        let answer = ReadingAnswer {
            tenant: &name,
            id: &id,
            voided: read.value.versions.is_void(),
            meters: &counting(&read.value.versions),
            expired: read.value.expired.get(&hash),
            erased,
            exact: read.exact,
        };
        app.large_answer(&grant, &answer)
    })
}

/// Returns the effective values of several readings of one tenant.
#[utoipa::path(
    get,
    path = "/readings/by-id",
    tag = "meters",
    params(ByIdParams),
    responses(
        (status = 200, description = "The values of each id.", body = ReadingsByIdAnswer),
        LongQueryProblems,
        ReadProblems,
        KeyProblems,
    ),
)]
pub(crate) async fn get_readings_by_id(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    mut params: QueryParams,
) -> Result<Whole, Problem> {
    params.only(ByIdParams::ALL)?;
    let (name, options) = (
        params.take(TENANT)?,
        params.read_options(app.coordinator.partitioning())?,
    );
    let reads = MeterReads {
        app: &app,
        caller: &caller,
        grant: &grant,
    };
    by_id(reads, &name, &Vec::from_iter(params.all(IDS)), options).await
}

/// Answers with the effective values of `ids` of the tenant `name`.
pub(crate) async fn by_id(
    reads: MeterReads<'_>,
    name: &str,
    ids: &[&str],
    options: ReadOptions,
) -> Result<Whole, Problem> {
    let MeterReads { app, grant, .. } = reads;
    let Param { min, max, .. } = *IDS;
    if !(min..=max).contains(&ids.len()) {
        return Err(Problem::invalid_parameter(format!(
            "id must be given {min} to {max} times."
        )));
    }
    let hashes = ids.iter().copied().map(item_hash);
    let hashes = hashes.collect::<Result<Vec<_>, _>>()?;
    let question = MeterQuestion::ById(grant.tenant(name)?, hashes.iter().copied().collect());
    let read = reads.ask(question, options).await?;
    let erased = read.value.by_id.is_empty() && app.is_erased(name).await;
    let is_long = are_long(
        hashes
            .iter()
            .flat_map(|hash| meters_by_id(&read.value, *hash)),
    );
    off_workers_if(is_long, move || {
        let (read, unknown) = (read, Versions::default());
        // Repetitions of an id share its meters.
        let found = BTreeSet::from_iter(&hashes).into_iter().map(|hash| {
            let found = read.value.by_id.get(hash);
            let versions = found.map_or(Some(&unknown), Option::as_ref)?;
            Some((hash, (versions.is_void(), counting(versions))))
        });
        let found: BTreeMap<_, _> = found.collect::<Option<_>>().ok_or_else(too_large)?;
        if !repeats_fit(&read.value, &hashes) {
            return Err(too_large());
        }
        let readings = ids.iter().zip(&hashes).map(|(id, hash)| {
            let (voided, meters) = &found[hash];
            ReadingAnswer {
                tenant: name,
                id,
                voided: *voided,
                meters,
                expired: read.value.expired.get(hash),
                erased,
                exact: read.exact,
            }
        });
        let readings = readings.collect();
        let exact = read.exact;
        app.large_answer(grant, &ReadingsByIdAnswer { readings, exact })
    })
}

fn too_large() -> Problem {
    Problem::invalid_parameter("These readings are too large for one answer. Ask for fewer ids.")
}

/// The meters that the answer about one id lists.
fn meters_of<'a>(
    found: &'a MeterAnswer,
    hash: ItemHash,
    versions: &'a Versions,
) -> impl Iterator<Item = &'a str> {
    let expired = found.expired.get(&hash).into_iter().flatten();
    let counting = versions.counting().map(|(meter, _)| meter);
    counting.chain(expired.map(|(meter, _)| meter.as_str()))
}

fn meters_by_id(found: &MeterAnswer, hash: ItemHash) -> impl Iterator<Item = &str> {
    let versions = found.by_id.get(&hash).into_iter().flatten();
    versions.flat_map(move |versions| meters_of(found, hash, versions))
}

/// Whether there are too many meters to serialize them on a worker.
fn are_long<'a>(mut meters: impl Iterator<Item = &'a str>) -> bool {
    meters.nth(SHORT_ROWS_MAX).is_some()
}

/// Whether the repetitions of ids in a request take at most [`REPEATED_BYTES_MAX`].
fn repeats_fit(found: &MeterAnswer, hashes: &[ItemHash]) -> bool {
    let bytes_of = |hash: &ItemHash| -> usize {
        let versions = found.by_id.get(hash).into_iter().flatten();
        let counting = (versions.flat_map(Versions::counting))
            .map(|(meter, version)| METER_BYTES_MIN + meter.len() + version.parts().texts.len());
        let expired = found.expired.get(hash).into_iter().flatten();
        counting.chain(expired.map(|(meter, _)| meter.len())).sum()
    };
    let mut repeats = BTreeMap::new();
    for hash in hashes {
        (repeats.entry(hash).and_modify(|times| *times += 1)).or_insert(0);
    }
    let repeated = repeats.into_iter().filter(|(_, times)| *times > 0);
    let bytes: usize = repeated.map(|(hash, times)| times * bytes_of(hash)).sum();
    bytes <= REPEATED_BYTES_MAX
}
