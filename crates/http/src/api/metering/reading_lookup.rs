//! `GET /items/{tenant}/readings/{id}`, `GET /readings/by-id`: look up readings by id.
//!
//! Invariant: both routes give the same answer for an id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::openapi_types::{
    IdParam, KeyProblems, LongQueryProblems, ReadProblems, TenantParam,
};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::json::json_bytes;
use crate::request::grant::Grant;
use crate::request::known::{ByIdParams, IDS, Param, ReadParams, TENANT};
use crate::request::meter_query;
use crate::request::params::{PathParams, QueryParams, item_hash};
use crate::response::{Whole, whole};
use headcount_calendar::UtcTime;
use headcount_coordinator::ReadOptions;
use headcount_model::{
    Decimal, ExpiredRevisions, ItemHash, MeterAnswer, MeterQuestion, TenantName, Versions,
};
use headcount_rpc::sizes::SHORT_ROWS_MAX;
use headcount_runtime::workers::off_workers_if;

/// The most JSON for the ids that a request repeats; by default, one key has no more memory for a
/// response. A store limits the size of different ids, but sees a repeated id once.
const REPEATED_BYTES_MAX: usize = 128 << 20;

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
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(required = false, nullable = false, value_type = BTreeMap<String, u64>)]
    expired: &'a BTreeMap<&'a str, u64>,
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

/// What an answer shows of one id. The repetitions of the id share it.
#[derive(Serialize)]
struct Shown<'a> {
    voided: bool,
    meters: BTreeMap<&'a str, Counting<'a>>,
    expired: BTreeMap<&'a str, u64>,
}

/// What a look-up shows of each id. The default is everything.
#[derive(Default)]
pub(crate) struct LookupSelection {
    /// The names of the meters; empty for all.
    pub meters: BTreeSet<String>,
    /// Only the meters whose names follow this one.
    pub after: String,
    /// The most meters that count, and the most that have expired.
    pub limit: Option<usize>,
    /// Each meter repeats the dimensions of its reading, so they are most of a large answer.
    pub omits_dimensions: bool,
}

impl LookupSelection {
    /// Selects from meters that ascend by name.
    fn of<'a, T>(
        &self,
        all: impl Iterator<Item = (&'a str, T)>,
    ) -> impl Iterator<Item = (&'a str, T)> {
        all.skip_while(|(meter, _)| !self.after.is_empty() && **meter <= *self.after)
            .filter(|(meter, _)| self.meters.is_empty() || self.meters.contains(*meter))
            .take(self.limit.unwrap_or(usize::MAX))
    }
}

impl<'a> Shown<'a> {
    fn new(
        versions: &'a Versions,
        expired: Option<&'a ExpiredRevisions>,
        selection: &LookupSelection,
    ) -> Self {
        let meters = selection.of(versions.counting()).map(|(meter, version)| {
            let parts = version.parts();
            let counting = Counting {
                value: parts.value(meter).unwrap_or_default(),
                time: UtcTime(parts.time_ms),
                revision: parts.revision,
                dimensions: parts
                    .dimensions()
                    .take_while(|_| !selection.omits_dimensions)
                    .collect(),
            };
            (meter, counting)
        });
        let expired = expired.into_iter().flatten();
        let expired = expired.map(|(meter, revision)| (meter.as_str(), *revision));
        Self {
            voided: versions.is_void(),
            meters: meters.collect(),
            expired: selection.of(expired).collect(),
        }
    }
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
    let tenant = grant.tenant(&name)?;
    let hash = item_hash(&id)?;
    let question = MeterQuestion::Versions(tenant, hash);
    let planner = app.planner(&grant);
    let read = |options| planner.ask(question, options);
    let read = caller.plan(options, read).await?;
    let is_unknown = read.value.versions.is_empty() && !read.value.expired.contains_key(&hash);
    let erased = is_unknown && app.is_erased(&name).await;
    let is_long = are_long(meters_of(&read.value, hash, &read.value.versions));
    // The closure also frees the versions.
    off_workers_if(is_long, move || {
        let read = read;
        let expired = read.value.expired.get(&hash);
        let shown = Shown::new(&read.value.versions, expired, &LookupSelection::default());
        let answer = ReadingAnswer {
            tenant: &name,
            id: &id,
            voided: shown.voided,
            meters: &shown.meters,
            expired: &shown.expired,
            erased,
            exact: read.exact,
        };
        respond(&app, &grant, &answer)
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
    let name = params.take(TENANT)?;
    let options = params.read_options(app.coordinator.partitioning())?;
    let ids = Vec::from_iter(params.all(IDS).map(|id| (&*name, id)));
    let selection = LookupSelection {
        meters: meter_query::meters(&params)?,
        ..LookupSelection::default()
    };
    by_id(&app, &caller, &grant, &ids, &selection, options).await
}

/// Answers with the effective values of `ids`, each of which follows its tenant.
pub(crate) async fn by_id(
    app: &App,
    caller: &Caller,
    grant: &Grant,
    ids: &[(&str, &str)],
    selection: &LookupSelection,
    options: ReadOptions,
) -> Result<Whole, Problem> {
    let Param { min, max, .. } = *IDS;
    if !(min..=max).contains(&ids.len()) {
        return Err(Problem::invalid_parameter(format!(
            "id must be given {min} to {max} times."
        )));
    }
    let keys = ids.iter().map(|(name, id)| Ok((*name, item_hash(id)?)));
    let keys = keys.collect::<Result<Vec<_>, Problem>>()?;
    let (answers, exact) = look_up(app, caller, grant, &keys, options).await?;
    let mut erased = BTreeSet::new();
    for name in BTreeSet::from_iter(keys.iter().map(|(name, _)| *name)) {
        if !answers.contains_key(name) && app.is_erased(name).await {
            erased.insert(name);
        }
    }
    let meters = |(name, hash): &(&str, _)| Some(meters_by_id(answers.get(*name)?, *hash));
    let is_long = are_long(keys.iter().filter_map(meters).flatten());
    off_workers_if(is_long, move || {
        let unknown = Versions::default();
        let found = BTreeSet::from_iter(&keys)
            .into_iter()
            .map(|key @ (name, hash)| {
                let answer = answers.get(*name);
                let found = answer.and_then(|answer| answer.by_id.get(hash));
                let versions = found.map_or(Some(&unknown), Option::as_ref)?;
                let expired = answer.and_then(|answer| answer.expired.get(hash));
                Some((key, Shown::new(versions, expired, selection)))
            });
        let found: BTreeMap<_, _> = found.collect::<Option<_>>().ok_or_else(too_large)?;
        if !repeats_fit(&keys, |key| json_bytes(&found[key], REPEATED_BYTES_MAX)) {
            return Err(too_large());
        }
        let readings = ids.iter().zip(&keys).map(|((tenant, id), key)| {
            let shown = &found[key];
            ReadingAnswer {
                tenant,
                id,
                voided: shown.voided,
                meters: &shown.meters,
                expired: &shown.expired,
                erased: erased.contains(tenant),
                exact,
            }
        });
        let readings = readings.collect();
        respond(app, grant, &ReadingsByIdAnswer { readings, exact })
    })
}

/// The answer of each tenant that has any of its ids, and whether the answers are exact.
async fn look_up(
    app: &App,
    caller: &Caller,
    grant: &Grant,
    keys: &[(&str, ItemHash)],
    options: ReadOptions,
) -> Result<(BTreeMap<TenantName, MeterAnswer>, bool), Problem> {
    let mut asked = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, hash) in keys {
        asked.entry(grant.tenant(name)?).or_default().insert(*hash);
    }
    // A question about one tenant is in that tenant's share, and may be answered at once.
    let only = (asked.len() == 1).then(|| asked.pop_first()).flatten();
    let tenant = only.as_ref().map(|(tenant, _)| tenant.clone());
    let question = match only {
        Some((tenant, ids)) => MeterQuestion::ById(tenant, ids),
        None => MeterQuestion::ByIds(asked),
    };
    let planner = app.planner(grant);
    let read = |options| planner.ask(question, options);
    let read = caller.plan(options, read).await?;
    let answers = match tenant.filter(|_| !read.value.by_id.is_empty()) {
        Some(tenant) => [(tenant, read.value)].into(),
        None => read.value.of_tenants,
    };
    Ok((answers, read.exact))
}

/// An id may have any number of meters, and each repeats the dimensions of its reading. So an
/// answer is measured before it is built.
fn respond(app: &App, grant: &Grant, answer: &impl Serialize) -> Result<Whole, Problem> {
    let remedy = "Ask GET /readings/by-id for fewer ids or only for some meters (meter=NAME)";
    let json = app.bodies.measure_and_hold(grant.client(), answer, remedy);
    json.map(whole)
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
fn repeats_fit<K: Ord>(ids: &[K], bytes_of: impl Fn(&K) -> Option<usize>) -> bool {
    let mut repeats = BTreeMap::new();
    for id in ids {
        (repeats.entry(id).and_modify(|times| *times += 1)).or_insert(0);
    }
    let repeated = repeats.into_iter().filter(|(_, times)| *times > 0);
    let bytes = repeated.map(|(id, times)| Some(times * bytes_of(id)?));
    (bytes.sum::<Option<usize>>()).is_some_and(|bytes| bytes <= REPEATED_BYTES_MAX)
}
