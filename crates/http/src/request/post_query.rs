//! What the query of a post asks for: `partial`, and the names of fields.
//!
//! Invariant: a parameter that could have no effect on its route is rejected.

use utoipa::IntoParams;

use super::params::{EVENTS_PARAMS, POST_PARAMS, QueryParams, tenant};
use crate::error::Problem;
use headcount_parse::{Layout, PATH_CHARS_MAX};

/// The parameters that name the id and the tenant.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "used only for the OpenAPI description")]
pub(crate) struct FieldParams {
    /// The field that has the id, instead of `id`: a name, or a dotted path such as `user.id`. An
    /// item without it is invalid.
    #[param(nullable = false, min_length = 1, max_length = 128)]
    id_field: Option<String>,
    /// The field that has the tenant, likewise.
    #[param(nullable = false, min_length = 1, max_length = 128)]
    tenant_field: Option<String>,
    /// The tenant of all items. One that names another tenant is invalid.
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

/// The query of a post.
#[derive(Debug, Default)]
pub(crate) struct PostQuery {
    /// Whether the valid items of a body count without the others.
    pub partial: bool,
    /// Boxed because it is rare: unboxed, it would enlarge the future of every request.
    pub layout: Option<Box<Layout>>,
}

impl PostQuery {
    /// Parses the query of a post of events, or else of items or voids.
    pub(crate) fn parse(raw: &str, has_times: bool) -> Result<Self, Problem> {
        if raw.is_empty() {
            return Ok(Self::default());
        }
        let query = QueryParams::parse(raw)?;
        query.only(EVENTS_PARAMS)?;
        if !has_times {
            let hint = "Only POST /events reads times.";
            query.only(POST_PARAMS).map_err(|it| it.with_hint(hint))?;
        }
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
        })
    }
}

fn path(query: &QueryParams, name: &str) -> Result<Option<String>, Problem> {
    match query.text(name, PATH_CHARS_MAX)? {
        Some("") => Err(Problem::invalid_parameter(format!(
            "{name} is empty: give the name of a field, or a path such as user.id."
        ))),
        path => Ok(path.map(str::to_owned)),
    }
}
