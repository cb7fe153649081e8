//! `GET /flagged`: the items that were refused, left out, or accepted with a warning.
//!
//! Invariant: an API key sees only tenants that it may read or has posted to.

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
    /// Sorted by outcome (refused, left out, warned), then with the most recent first.
    flagged: Vec<Row>,
}

/// Lists the items that were refused, left out, or accepted with a warning, by reason and tenant.
///
/// Covers the posts to this coordinator since it started. An entry expires a day after its last
/// post. Every API key sees its own posts. A key with the scope `read` also sees all posts for its
/// tenants. A key with the scope `metrics` sees all entries, without tenant names.
///
/// Conflicts of readings come from the counters, so they cover all coordinators. A key needs one of
/// those two scopes to see them, even for its own posts.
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
    let viewer = Viewer(grant.key());
    let counters = if viewer.sees_others() {
        app.coordinator.counters().await
    } else {
        Vec::new()
    };
    let flagged = app.flagged.rows(viewer, &counters);
    app.large_answer(&grant, &FlaggedAnswer { flagged })
}
