//! Queries of other nodes for counts: to one counter of this node, or to several.
//!
//! Invariant: a query is answered by the counter that it is meant for, or by none.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use futures_util::future::join_all;

use super::{CounterApp, limit_wait, message, receive};
use crate::caller::Caller;
use crate::error::Problem;
use headcount_rpc::QueryError;
use headcount_rpc::messages::{CountsAnswers, CountsGroup, NodeCountsGroup, Request as Asked};

pub(super) async fn post_counts(
    State(app): State<Arc<CounterApp>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let counter = app.meant(&headers)?;
    let CountsGroup(mut group) = receive(&app.bodies, &headers, body).await?;
    let answers = group.iter_mut().map(|Asked { query, requirement }| {
        limit_wait(requirement);
        counter.read(query, requirement)
    });
    respond(CountsAnswers(caller.unless_gone(join_all(answers)).await?))
}

pub(super) async fn post_node_counts(
    State(app): State<Arc<CounterApp>>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let NodeCountsGroup(group) = receive(&app.bodies, &headers, body).await?;
    let answers = group.into_iter().map(async |(name, mut asked)| {
        let Some(counter) = app.counters.named(name.as_str().as_bytes()) else {
            let detail = format!("{name} is not at this address any more");
            return Err(QueryError::Unreachable(detail));
        };
        limit_wait(&mut asked.requirement);
        counter.read(&asked.query, &asked.requirement).await
    });
    respond(CountsAnswers(caller.unless_gone(join_all(answers)).await?))
}

fn respond(answers: CountsAnswers) -> Result<Response, Problem> {
    // Within a group, the response cannot distinguish a busy counter from an unreachable one. For a
    // single query it can, and queries that wait long are sent alone.
    match answers.0.as_slice() {
        [Err(busy @ QueryError::Busy)] => Err(busy.clone().into()),
        _ => Ok(message(&answers)),
    }
}
