//! Answers plain requests for posts, spends and counts without the router.
//!
//! Invariant: a response does not depend on the path that its request took. A request is declined
//! before anything is counted or changed, so that the router can take it.

use std::sync::Arc;
use std::time::Instant;

use axum::http::{Method, Response, StatusCode, Version};
use axum::response::IntoResponse;
use bytes::Bytes;
use http_body_util::Either;
use tracing::Level;

use super::error_log::{RequestInfo, given_id};
use super::request_metrics::Series;
use super::routes::{Routes, audited};
use crate::api::ids::counts;
use crate::api::post::Post;
use crate::api::spend::{RESERVE_ROUTE, SPEND_ROUTE, SpendKind, SpendRequest};
use crate::app::App;
use crate::connection::caller::Caller;
use crate::error::Problem;
use crate::request::grant::Grant;
use crate::request::headers::Headers;
use crate::request::params::{QueryParams, path_segment};
use crate::request::plain::PlainHead;
use crate::response::{ResponseBody, whole};
use crate::route_table::Fast;
use headcount_model::PostKind;

/// The routes of the fast path, at a coordinator.
pub(crate) struct FastPath {
    routes: Routes,
    app: Arc<App>,
    items: Series,
    events: Series,
    readings: Series,
    spends: Series,
    reservations: Series,
    counts: Series,
}

/// What answers a route of the fast path.
enum FastHandler {
    Post(PostKind),
    Spend(SpendKind),
    Count,
}

/// The outcome of a plain request.
pub(crate) enum PlainOutcome {
    /// The JSON of a response with status 200 and only the usual headers.
    Json(Bytes),
    /// Any other response.
    Response(Box<Response<ResponseBody>>),
    /// The router must answer the request.
    Declined,
}

/// Answers plain requests. The fuzz target has a handler of its own.
pub(crate) trait PlainHandler {
    /// Answers a request of `caller`, or declines it without any effect.
    async fn answer(&self, request: &PlainHead, body: &[u8], caller: &Caller) -> PlainOutcome;

    /// Whether any request to this route may be answered.
    fn has_route(&self, method: &Method, path: &str) -> bool;
}

impl FastPath {
    /// The fast path of a coordinator's routes; other nodes have none.
    pub(crate) fn of(routes: &Routes) -> Option<Self> {
        let series = |route, method| Series::new(&routes.inner.measures, route, method);
        Some(Self {
            routes: routes.clone(),
            app: routes.inner.app.clone()?,
            items: series(PostKind::Items.path(), "POST"),
            events: series(PostKind::Events.path(), "POST"),
            readings: series(PostKind::Readings.path(), "POST"),
            spends: series(SPEND_ROUTE, "POST"),
            reservations: series(RESERVE_ROUTE, "POST"),
            counts: series(counts::COUNT_ROUTE, "GET"),
        })
    }

    fn route(&self, fast: Fast) -> (&Series, FastHandler) {
        match fast {
            Fast::Items => (&self.items, FastHandler::Post(PostKind::Items)),
            Fast::Events => (&self.events, FastHandler::Post(PostKind::Events)),
            Fast::Readings => (&self.readings, FastHandler::Post(PostKind::Readings)),
            Fast::Spend => (&self.spends, FastHandler::Spend(SpendKind::Final)),
            Fast::Reserve => (&self.reservations, FastHandler::Spend(SpendKind::Estimate)),
            Fast::Count => (&self.counts, FastHandler::Count),
        }
    }

    /// Whether a request needs nothing that only the router does.
    fn takes(&self, heads: &Headers<'_>, body: &[u8], caller: &Caller) -> bool {
        body.len() <= self.app.limits.bodies.body_bytes_max
            && !caller.only_probes()
            // The router makes the span of a request.
            && !tracing::enabled!(Level::DEBUG)
            && matches!(caller.check(heads, Version::HTTP_11), Ok(None))
    }

    async fn count(
        &self,
        caller: &Caller,
        grant: &Grant,
        tenant: &str,
        query: &str,
    ) -> Result<Bytes, Problem> {
        // The order of the extractors, so that both paths report the same error.
        let tenant = path_segment(tenant)?;
        let query = QueryParams::parse(query)?;
        counts::count(&self.app, caller, grant, &tenant, &query).await
    }

    async fn finish(
        &self,
        response: Response<ResponseBody>,
        info: RequestInfo,
        caller: &Caller,
    ) -> PlainOutcome {
        let mut response = Box::new(response);
        self.routes.finish(&mut response, info, caller).await;
        PlainOutcome::Response(response)
    }
}

impl PlainHandler for FastPath {
    fn has_route(&self, method: &Method, path: &str) -> bool {
        let (route, _) = self.routes.inner.index.find(method, path);
        route.fast.is_some()
    }

    async fn answer(&self, request: &PlainHead, body: &[u8], caller: &Caller) -> PlainOutcome {
        let routes = &self.routes;
        let method = &request.method;
        let headers = &request.headers;
        let (route, tenant) = routes.inner.index.find(method, request.path());
        let heads = Headers::of(headers);
        let Some(fast) = route.fast.filter(|_| self.takes(&heads, body, caller)) else {
            return PlainOutcome::Declined;
        };
        let _answering = caller.answering();
        let (series, handler) = self.route(fast);
        let info = |audited| RequestInfo {
            id: given_id(&heads),
            method: method.clone(),
            route: Some(series.route()),
            address: caller.address(),
            audited,
        };
        let grant = match routes.grant(route, headers, caller) {
            Ok(grant) => grant,
            Err(problem) => {
                let response = routes.refuse(problem, method);
                return self.finish(response, info(None), caller).await;
            }
        };
        let audited = audited(&grant, route.needed, caller, method, || {
            request.target.clone()
        });
        let app = &self.app;
        let grant = &grant;
        let query = request.query();
        let started = Instant::now();
        let answer = match handler {
            FastHandler::Post(kind) => {
                let mut post = Post::new(app, grant, kind);
                let answer = post.answer_buffered(query, headers, body).await;
                answer.map_err(IntoResponse::into_response)
            }
            FastHandler::Spend(kind) => {
                let spend = SpendRequest {
                    app,
                    grant,
                    caller,
                    kind,
                };
                let answer = spend.answer_buffered(query, headers, body).await;
                answer.map_err(IntoResponse::into_response)
            }
            FastHandler::Count => {
                let answer = self.count(caller, grant, tenant, query).await;
                answer.map_err(IntoResponse::into_response)
            }
        };
        let response = match answer {
            Ok(json) if audited.is_none() && !caller.ends() => {
                series.note(StatusCode::OK, started.elapsed());
                return PlainOutcome::Json(json);
            }
            Ok(json) => whole(json).map(Either::Left),
            Err(response) => response.map(Either::Right),
        };
        series.note(response.status(), started.elapsed());
        self.finish(response, info(audited), caller).await
    }
}
