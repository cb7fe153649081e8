//! Handles requests without a connection or HTTP framing, for simulations.
//!
//! Invariant: responses are the same as over a connection. In both cases, a client that disconnects
//! drops its request.

use std::io;
use std::sync::{Arc, LazyLock};

use axum::body::Body;
use axum::http::{Method, Request, header};
use bytes::Bytes;
use futures_util::Stream;
use http_body_util::BodyExt;

use crate::Routes;
use crate::api::public_routes;
use crate::api::spend::forward;
use crate::app::App;
use crate::connection::caller::Caller;
use crate::response::JSON;
use crate::route_table::RouteTable;

impl Routes {
    /// Builds the routes of the public API cheaply, without the API page and the dashboard.
    pub fn in_process(app: App) -> Self {
        static API: LazyLock<RouteTable<Arc<App>>> = LazyLock::new(|| {
            let mut table = public_routes();
            table.take_description();
            table
        });
        Self::of_coordinator(forward::routes(API.clone(), &app), Arc::new(app))
    }

    /// Sends a GET. Returns the status and the body of the response.
    pub async fn get(&self, path: &str) -> (u16, Bytes) {
        self.ask(Method::GET, path, Body::empty()).await
    }

    /// Sends a DELETE. Returns the status and the body of the response.
    pub async fn delete(&self, path: &str) -> (u16, Bytes) {
        self.ask(Method::DELETE, path, Body::empty()).await
    }

    /// Posts JSON, which may arrive in several parts. Returns the status and the body of the
    /// response.
    pub async fn post<S>(&self, path: &str, json: S) -> (u16, Bytes)
    where
        S: Stream<Item = io::Result<Bytes>> + Send + 'static,
    {
        self.ask(Method::POST, path, Body::from_stream(json)).await
    }

    async fn ask(&self, method: Method, path: &str, body: Body) -> (u16, Bytes) {
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().unwrap_or_default();
        let json = header::HeaderValue::from_static(JSON);
        request.headers_mut().insert(header::CONTENT_TYPE, json);
        let answered = self.clone().answer(request, Caller::default()).await;
        let response = answered.unwrap_or_else(|never| match never {});
        let status = response.status().as_u16();
        let body = response.into_body().collect().await;
        (status, body.map(|body| body.to_bytes()).unwrap_or_default())
    }
}
