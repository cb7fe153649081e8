//! `POST /spend` and `POST /reserve`: store a reading or an estimate only if it fits its limits.
//!
//! Invariant: a 4xx stores nothing, and only a key that may read the tenant learns a total.

mod body;
pub(crate) mod forward;
mod outcomes;
mod problems;
mod response;
mod schema;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use bytes::Bytes;
use utoipa_axum::router::UtoipaMethodRouter;
use utoipa_axum::routes;

use self::outcomes::Outcomes;
use self::problems::{erased, undecided};
use self::response::SpendFailure;
use self::schema::{LimitExceeded, ReserveBody, SpendBody, Spent};
use super::clock;
use super::ids::items::PostProblems;
use super::ids::usage::key_name;
use super::openapi_types::{ExpiredPeriod, HeldParam, KeyProblems};
use crate::app::App;
use crate::body::media;
use crate::connection::caller::Caller;
use crate::error::{PROBLEM_JSON, Problem};
use crate::request::grant::{Grant, unauthorized};
use crate::request::held_tokens::HeldTokens;
use crate::request::params::QueryParams;
use crate::response::{Whole, whole};
use headcount_coordinator::spend::{Spend, Spender};
use headcount_parse::Findings;

pub(crate) const SPEND_ROUTE: &str = "/spend";
pub(crate) const RESERVE_ROUTE: &str = "/reserve";

/// What a request stores if it is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpendKind {
    /// A reading, by `POST /spend`.
    Final,
    /// An estimate, by `POST /reserve`.
    Estimate,
}

/// The route of spends. Also makes its metric appear with 0.
pub(super) fn route() -> UtoipaMethodRouter<Arc<App>> {
    Outcomes::register();
    routes!(post_spend)
}

/// The route of reservations.
pub(super) fn reserve_route() -> UtoipaMethodRouter<Arc<App>> {
    routes!(post_reserve)
}

/// Stores a reading only if it fits its limits.
///
/// A tenant's spends are decided one after another, and each sees everything that was acknowledged
/// before it. Limits are not stored. Plain posts count towards limits, but are never checked. The
/// API key needs the scopes `write` and `read`. After an expiry, each limit needs a `from` at the
/// horizon or later.
///
/// After a 503 or a lost connection the reading may count. Send the same spend again. If no
/// attempt gets 200, cancel it: post a reading with its id and time, revision 1, and zeros.
#[utoipa::path(
    post,
    path = SPEND_ROUTE,
    tag = "meters",
    params(HeldParam),
    request_body(content = SpendBody, description = "One reading with its limits, uncompressed."),
    responses(
        (status = 200, description = "The reading is durable. Serve the request.", body = Spent),
        (
            status = 402,
            description = "A limit is exceeded. The id may be tried again later.",
            body = LimitExceeded,
            content_type = PROBLEM_JSON,
        ),
        (
            status = 409,
            description = "The id is voided, or one of its meters has another or expired reading.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        PostProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
async fn post_spend(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    query: QueryParams,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, SpendFailure> {
    let request = SpendRequest {
        app: &app,
        grant: &grant,
        caller: &caller,
        kind: SpendKind::Final,
    };
    request.answer(&query, &headers, body).await
}

/// Holds quota for an estimate, only if the estimate fits its limits.
///
/// A reservation is decided like a spend, but its estimate counts only in limits. Any reading with
/// the same id settles it, meter by meter, and a reading of zeros cancels it. The service releases
/// what is not settled after `release_after_s`. A later settlement is still billed.
///
/// After a 503 or a lost connection the estimate may count. Send the same reservation again.
#[utoipa::path(
    post,
    path = RESERVE_ROUTE,
    tag = "meters",
    params(HeldParam),
    request_body(content = ReserveBody, description = "An estimate with its limits, uncompressed."),
    responses(
        (status = 200, description = "The estimate is durable. Serve the request.", body = Spent),
        (
            status = 402,
            description = "A limit is exceeded. The id may be tried again later.",
            body = LimitExceeded,
            content_type = PROBLEM_JSON,
        ),
        (
            status = 409,
            description = "The id has a reading or another estimate, or is released or voided.",
            body = Problem,
            content_type = PROBLEM_JSON,
        ),
        PostProblems,
        ExpiredPeriod,
        KeyProblems,
    ),
)]
async fn post_reserve(
    State(app): State<Arc<App>>,
    caller: Caller,
    grant: Grant,
    query: QueryParams,
    headers: HeaderMap,
    body: Body,
) -> Result<Whole, SpendFailure> {
    let request = SpendRequest {
        app: &app,
        grant: &grant,
        caller: &caller,
        kind: SpendKind::Estimate,
    };
    request.answer(&query, &headers, body).await
}

/// The steps of a spend, which the router and the fast path share.
#[derive(Clone, Copy)]
pub(crate) struct SpendRequest<'a> {
    pub(crate) app: &'a Arc<App>,
    pub(crate) grant: &'a Grant,
    pub(crate) caller: &'a Caller,
    pub(crate) kind: SpendKind,
}

impl SpendRequest<'_> {
    /// Handles a spend that has come through the router.
    async fn answer(
        self,
        query: &QueryParams,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<Whole, SpendFailure> {
        self.check_head(query, headers)?;
        let spend = {
            let received = self.app.bodies.receive(self.grant.client(), body).await;
            let (body, _permit) = received.map_err(|problem| self.flag(problem))?;
            self.parse(&body)?
        };
        self.decide(spend, headers).await.map(whole)
    }

    /// Handles a spend on the fast path, and returns the JSON response.
    pub(crate) async fn answer_buffered(
        self,
        query: &str,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<Bytes, SpendFailure> {
        self.check_head(&QueryParams::parse(query)?, headers)?;
        let spend = {
            let reserved = self.app.bodies.reserve(self.grant.client(), body.len());
            let _permit = reserved.map_err(|problem| self.flag(problem))?;
            self.parse(body)?
        };
        self.decide(spend, headers).await
    }

    fn check_head(self, query: &QueryParams, headers: &HeaderMap) -> Result<(), Problem> {
        query.none()?;
        if !self.grant.may_read() {
            return Err(Problem::forbidden(
                "A spend reveals totals, so its key needs the scope read as well as write.",
            ));
        }
        let checked = media::of(headers).and_then(|(_, packing)| match packing {
            Some(_) => Err(Problem::unsupported_media_type(
                "Send a spend without Content-Encoding.",
            )),
            None => clock::check(),
        });
        checked.map_err(|problem| self.flag(problem))
    }

    /// Records for `GET /flagged` why a body was not parsed.
    fn flag(self, problem: Problem) -> Problem {
        if problem.is_cut_off() {
            self.app.recent_spends.note(Duration::ZERO);
            note_abandoned(self.app);
        }
        let findings = Findings::default();
        self.app.flagged.refused(self.grant, &problem, &findings);
        problem
    }

    /// Records for the alert and for `headcount status` whether the spend was answered in time.
    fn note_end(self, took: Duration) {
        self.app.recent_spends.note(took);
        if self.caller.has_closed() {
            let app = Arc::clone(self.app);
            self.caller.if_gone(move || note_abandoned(&app));
        }
    }

    /// Parses the body, and records its errors for `GET /flagged`.
    fn parse(self, body: &[u8]) -> Result<Spend, Problem> {
        let Self { app, grant, .. } = self;
        let mut findings = Findings::default();
        body::parse(app, grant, self.kind, body, &mut findings)
            .inspect_err(|problem| app.flagged.refused_spend(grant, problem, &findings))
    }

    async fn decide(self, spend: Spend, headers: &HeaderMap) -> Result<Bytes, SpendFailure> {
        let Self { app, grant, .. } = self;
        // The key may have been revoked while the body arrived.
        if !grant.is_valid(&app.keys) {
            return Err(unauthorized().into());
        }
        grant.take_items(1)?;
        let began = Instant::now();
        let tenant = spend.tenant().clone();
        let skipped = spend.skipped_limits();
        let spender = Spender {
            key: key_name(grant),
            sender: Some(grant.sender()),
        };
        let mut decided = app.spends.route(spender, spend).await.map_err(undecided);
        if app.is_erased(tenant.as_str()).await {
            decided = Err(erased());
        }
        let took = began.elapsed();
        outcomes::record(&decided, took);
        self.note_end(took);
        response::render(decided?, skipped, HeldTokens::of(headers))
    }
}

/// Records that the caller of a spend has left without its answer.
fn note_abandoned(app: &App) {
    app.recent_spends.note_abandoned();
    outcomes::record_abandoned();
}
