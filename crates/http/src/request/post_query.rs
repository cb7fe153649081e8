//! Parses the query string of a post: `partial`, `service`, and the field mapping.
//!
//! Invariant: a parameter that could have no effect on its route is rejected.

use super::known::{self, EventsParams, Param, ReadingsParams};
use super::meter_query;
use super::params::{QueryParams, tenant};
use crate::error::Problem;
use headcount_model::{DIMENSIONS_MAX, VALUES_MAX};
use headcount_parse::{FieldNames, Mapping, PATH_CHARS_MAX};
use headcount_replication::ServiceId;

/// Which service may accept a post.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Meant {
    Id(ServiceId),
    /// Any service that requires API keys, which a test's rarely does.
    Keyed,
}

impl Meant {
    fn parse(text: &str) -> Result<Self, Problem> {
        match ServiceId::try_from(text.to_owned()) {
            Ok(id) if id.to_string() == text => Ok(Self::Id(id)),
            _ if text == "keyed" => Ok(Self::Keyed),
            _ => Err(Problem::invalid_parameter(
                "service must be the header Headcount-Service of a response, or keyed.",
            )),
        }
    }
}

/// The query of a post.
#[derive(Debug, Default)]
pub(crate) struct PostQuery {
    /// Whether valid items are accepted even if other items are invalid.
    pub partial: bool,
    /// The only service that may accept the items.
    pub service: Option<Meant>,
    /// Boxed because it is rare: unboxed, it would enlarge the future of every request.
    pub names: Option<Box<FieldNames>>,
    /// Only for readings.
    pub mapping: Option<Box<Mapping>>,
}

impl PostQuery {
    /// Whether the URL names fields, a tenant or a zone, as for a shipper. The clients never do.
    pub(crate) fn names_fields(&self) -> bool {
        self.names.is_some() || self.mapping.is_some()
    }

    /// Whether the URL names the tenant of all items.
    pub(crate) fn names_tenant(&self) -> bool {
        (self.names.as_ref()).is_some_and(|names| names.tenant.is_some())
    }

    /// Parses the query of a post whose route takes the parameters `accepted`.
    pub(crate) fn parse(raw: &str, accepted: &[&Param]) -> Result<Self, Problem> {
        if raw.is_empty() {
            return Ok(Self::default());
        }
        let query = QueryParams::parse(raw)?;
        query.only(accepted).map_err(|problem| {
            match (
                query.only(EventsParams::ALL),
                query.only(ReadingsParams::ALL),
            ) {
                (Ok(()), _) => problem.with_hint("Only POST /events reads times."),
                (_, Ok(())) => problem.with_hint("Only POST /readings sums amounts."),
                _ => problem,
            }
        })?;
        let mapping = Mapping {
            values: named_paths(&query, known::VALUES, VALUES_MAX)?,
            dimensions: match Vec::from_iter(query.all(known::DIMENSIONS))[..] {
                [] => None,
                [""] => Some(Vec::new()),
                _ => Some(named_paths(&query, known::DIMENSIONS, DIMENSIONS_MAX)?),
            },
            revision_field: path(&query, known::REVISION_FIELD)?,
        };
        let names = FieldNames {
            id_field: path(&query, known::ID_FIELD)?,
            tenant_field: path(&query, known::TENANT_FIELD)?,
            time_field: path(&query, known::TIME_FIELD)?,
            tenant: query.one(known::POST_TENANT)?.map(tenant).transpose()?,
            zone: query.zone()?,
        };
        Ok(Self {
            partial: query.flag(known::PARTIAL)?,
            service: query.one(known::SERVICE)?.map(Meant::parse).transpose()?,
            names: (names != FieldNames::default()).then(|| Box::new(names)),
            mapping: (mapping != Mapping::default()).then(|| Box::new(mapping)),
        })
    }
}

/// Parses `[NAME=]PATH,…`.
fn named_paths(
    query: &QueryParams,
    param: &Param,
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

fn path(query: &QueryParams, param: &Param) -> Result<Option<String>, Problem> {
    match query.text(param)? {
        Some("") => Err(Problem::invalid_parameter(format!(
            "{param} is empty: give the name of a field, or a path such as user.id."
        ))),
        path => Ok(path.map(str::to_owned)),
    }
}
