//! Parses the query string of a post: `partial`, and the field mapping.
//!
//! Invariant: a parameter that could have no effect on its route is rejected.

use utoipa::IntoParams;

use super::meter_query;
use super::params::{EVENTS_PARAMS, QueryParams, READINGS_PARAMS, tenant};
use crate::error::Problem;
use headcount_model::{DIMENSIONS_MAX, VALUES_MAX};
use headcount_parse::{Layout, Mapping, PATH_CHARS_MAX};

/// The parameters that name the id and the tenant.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct FieldParams {
    /// The field that has the id, instead of `id`: a name, or a dotted path such as `user.id`. An
    /// item without it is invalid.
    #[param(nullable = false, min_length = 1, max_length = 128)]
    id_field: Option<String>,
    /// The field that has the tenant, instead of `tenant`: a name, or a dotted path.
    #[param(nullable = false, min_length = 1, max_length = 128)]
    tenant_field: Option<String>,
    /// The tenant of all items. An item that names another tenant is invalid.
    #[param(
        nullable = false,
        min_length = 1,
        max_length = 256,
        pattern = "^(?!\\.{1,2}$)[^\\u0000-\\u001f\\u007f-\\u009f]+$"
    )]
    tenant: Option<String>,
}

/// The parameters that say where and how the time is written.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct TimeParams {
    /// The field that has the time, instead of `time`. An event without it is invalid.
    #[param(nullable = false, min_length = 1, max_length = 128)]
    time_field: Option<String>,
    /// The IANA zone of times without an offset, which are otherwise invalid.
    #[param(nullable = false)]
    tz: Option<String>,
}

/// The parameters that name the amounts of readings.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct MappingParams {
    /// The fields that hold the values: up to 16 comma-separated `[METER=]PATH` entries. `METER`
    /// defaults to the last segment of the path. A missing field yields no value, and unlisted
    /// fields are ignored.
    #[param(nullable = false, min_length = 1)]
    values: Option<String>,
    /// The fields that hold the dimensions: up to 8 comma-separated `[NAME=]PATH` entries, as in
    /// `values`.
    #[param(nullable = false, min_length = 1)]
    dimensions: Option<String>,
    /// The field that has the revision, instead of `revision`: a whole number, or a time, which
    /// stands for its Unix microseconds. A reading without it is invalid.
    #[param(nullable = false, min_length = 1, max_length = 128)]
    revision_field: Option<String>,
}

/// The query of a post.
#[derive(Debug, Default)]
pub(crate) struct PostQuery {
    /// Whether valid items are accepted even if other items are invalid.
    pub partial: bool,
    /// Boxed because it is rare: unboxed, it would enlarge the future of every request.
    pub layout: Option<Box<Layout>>,
    /// Only for readings.
    pub mapping: Option<Box<Mapping>>,
}

impl PostQuery {
    /// Parses the query of a post whose route takes the parameters `known`.
    pub(crate) fn parse(raw: &str, known: &[&str]) -> Result<Self, Problem> {
        if raw.is_empty() {
            return Ok(Self::default());
        }
        let query = QueryParams::parse(raw)?;
        query.only(known).map_err(|problem| {
            match (query.only(EVENTS_PARAMS), query.only(READINGS_PARAMS)) {
                (Ok(()), _) => problem.with_hint("Only POST /events reads times."),
                (_, Ok(())) => problem.with_hint("Only POST /readings sums amounts."),
                _ => problem,
            }
        })?;
        let mapping = Mapping {
            values: named_paths(&query, "values", VALUES_MAX)?,
            dimensions: named_paths(&query, "dimensions", DIMENSIONS_MAX)?,
            revision_field: path(&query, "revision_field")?,
        };
        let layout = Layout {
            id_field: path(&query, "id_field")?,
            tenant_field: path(&query, "tenant_field")?,
            time_field: path(&query, "time_field")?,
            tenant: query.one("tenant")?.map(tenant).transpose()?,
            zone: query.zone()?,
        };
        Ok(Self {
            partial: query.flag("partial")?,
            layout: (layout != Layout::default()).then(|| Box::new(layout)),
            mapping: (mapping != Mapping::default()).then(|| Box::new(mapping)),
        })
    }
}

/// Parses `[NAME=]PATH,…`.
fn named_paths(
    query: &QueryParams,
    param: &str,
    most: usize,
) -> Result<Vec<(String, String)>, Problem> {
    let mut all = Vec::<(String, String)>::new();
    for given in query.all(param).flat_map(|list| list.split(',')) {
        let last = given.rsplit('.').next().unwrap_or_default();
        let (name, path) = given.split_once('=').unwrap_or((last, given));
        let name = meter_query::name(&format!("Each [NAME=]PATH in {param}"), name)?;
        if !(1..=PATH_CHARS_MAX).contains(&path.chars().count()) {
            let detail = format!("A path in {param} must have 1 to {PATH_CHARS_MAX} characters.");
            return Err(Problem::invalid_parameter(detail));
        } else if all.len() == most || all.iter().any(|(other, _)| other == name) {
            return Err(Problem::invalid_parameter(format!(
                "{param} may have {most} names, each once. Write NAME=PATH to rename one."
            )));
        }
        all.push((name.to_owned(), path.to_owned()));
    }
    Ok(all)
}

fn path(query: &QueryParams, name: &str) -> Result<Option<String>, Problem> {
    match query.text(name, PATH_CHARS_MAX)? {
        Some("") => Err(Problem::invalid_parameter(format!(
            "{name} is empty: give the name of a field, or a path such as user.id."
        ))),
        path => Ok(path.map(str::to_owned)),
    }
}
