//! `GET /flagged`: the items that were refused, left out or warned of.
//!
//! Invariant: a key sees no tenant that it may not read, apart from those of its own posts.

use std::sync::Arc;

use axum::extract::State;
use serde::Serialize;
use utoipa::ToSchema;

use crate::api::openapi_types::KeyProblems;
use crate::app::App;
use crate::error::Problem;
use crate::flagged::{Row, Viewer};
use crate::request::grant::Grant;
use crate::response::Whole;

/// What was wrong with recent posts.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct FlaggedAnswer {
    /// Refused items first, then those left out, then those warned of; of each the latest first.
    flagged: Vec<Row>,
}

/// Lists the items that were refused, left out or warned of, by reason and tenant.
///
/// It has the posts to this coordinator since it started. An entry goes a day after its last post.
/// Any API key sees its own posts. With the scope `read` it sees those for its tenants, and with
/// `metrics` all, without tenants.
#[utoipa::path(
    get,
    path = "/flagged",
    tag = "operation",
    responses(
        (status = 200, description = "The flagged items.", body = FlaggedAnswer),
        KeyProblems,
    ),
)]
pub(crate) async fn get_flagged(
    State(app): State<Arc<App>>,
    grant: Grant,
) -> Result<Whole, Problem> {
    let flagged = app.flagged.rows(Viewer(grant.key()));
    app.large_answer(&grant, &FlaggedAnswer { flagged })
}
