//! `headcount-bench no-op`: a server that only speaks HTTP and JSON. The difference to Headcount is
//! the cost of everything else.
//!
//! Invariant: it parses every body into typed items, and its responses have the shape and size of
//! Headcount's, on the same runtime. So a rate that it can't reach is out of reach for any server
//! of this kind.

use std::borrow::Cow;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use serde::Deserialize;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// Maximum size of a body, as in the service.
const BODY_BYTES_MAX: usize = 8 << 20;

/// A token of typical length.
const TOKEN: &str = "ASeu5Ht9p2oxIZ10ICmJuMAAAAIAAAAAAAAA-5-D4Q";

/// Serves until SIGTERM.
///
/// # Errors
/// It can't start.
#[tokio::main]
pub async fn run() -> anyhow::Result<()> {
    let router = Router::new()
        .route("/items", post(post_items))
        .route("/items/{tenant}/count", get(get_count))
        .route("/readyz", get(get_ready))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX));
    let listener = listen().await?.tap_io(|stream| {
        // If it fails, the stream still works, with more latency.
        let _ = stream.set_nodelay(true);
    });
    axum::serve(listener, router)
        .with_graceful_shutdown(terminated())
        .await?;
    Ok(())
}

/// Listens on a free port, and prints the address like the program.
pub async fn listen() -> anyhow::Result<TcpListener> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on http://{}", listener.local_addr()?);
    Ok(listener)
}

/// Resolves on SIGTERM.
pub async fn terminated() {
    match signal(SignalKind::terminate()) {
        Ok(mut terminate) => drop(terminate.recv().await),
        Err(_) => std::future::pending().await,
    }
}

#[derive(Deserialize)]
struct Item<'a> {
    #[serde(borrow)]
    id: Cow<'a, str>,
    #[serde(borrow)]
    tenant: Cow<'a, str>,
}

async fn post_items(body: Bytes) -> Response {
    let is_array = body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[');
    let named = |item: &Item<'_>| usize::from(!item.id.is_empty() && !item.tenant.is_empty());
    let accepted = match is_array {
        true => serde_json::from_slice::<Vec<Item<'_>>>(&body)
            .map(|items| items.iter().map(named).sum::<usize>()),
        false => serde_json::from_slice(&body).map(|item| named(&item)),
    };
    match accepted {
        Ok(accepted) => json(format!(r#"{{"accepted":{accepted},"token":"{TOKEN}"}}"#)),
        Err(why) => (StatusCode::BAD_REQUEST, why.to_string()).into_response(),
    }
}

async fn get_count(Path(tenant): Path<String>) -> Response {
    json(format!(
        r#"{{"tenant":"{tenant}","count":1000,"exact":true}}"#
    ))
}

async fn get_ready() -> Response {
    json(r#"{"status":"ready"}"#.to_owned())
}

fn json(text: String) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], text).into_response()
}
