//! The HTTP layer: the public API of a coordinator and the internal API of a counter.
//!
//! Invariant: only this crate knows about HTTP servers and status codes, and it contains no
//! counting logic.
//!
//! A module imports only from those above it:
//!
//! | module | subject |
//! |---|---|
//! | `error`, `response` | problems and JSON responses |
//! | `body` | receiving, decompressing and limiting bodies |
//! | `request` | headers, parameters, origins and API keys |
//! | `connection` | a client's connection: TLS, audit, authentication of nodes |
//! | `route_table` | the declaration of routes, each with its access rule |
//! | `backup`, `history`, `app` | the state that handlers share |
//! | `api`, `dashboard` | the handlers of a coordinator |
//! | `routing` | the fast path, the router and their middleware |
//! | `internal` | the API of a counter |
//! | `server` | the accept loop, and HTTP/1.1 on a connection |

#![cfg_attr(
    test,
    allow(
        clippy::disallowed_methods,
        reason = "tests start the tasks that they test"
    )
)]

mod api;
mod app;
mod backlog;
mod backup;
mod body;
mod connection;
mod dashboard;
mod error;
mod flagged;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzzing;
mod history;
mod internal;
mod json;
mod request;
mod response;
mod route_table;
mod routing;
mod server;
mod service_id;
mod slow_spends;

pub use app::{App, HttpLimits};
pub use backup::{
    BackupSecret, BackupStore, BackupStores, Backups, LastBackup, ReadChanges, WriteSecret,
};
pub use body::BodyLimits;
pub use connection::audit::AuditLog;
pub use connection::tls::{Certificate, CertificateError};
pub use internal::served::ServedCounters;
pub use internal::{CounterApp, counter_routes};
pub use request::origin::AccessLimits;
pub use routing::converting::converting_routes;
pub use routing::routes;
pub use routing::routes::Routes;
pub use server::{Endpoint, PROBE_CONNECTIONS, ServerLimits, serve, serve_meanwhile};
