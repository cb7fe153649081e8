//! Entry points of the fuzz targets: compressed bodies, query strings and requests.
//!
//! Invariant: this module is built only for tests and fuzzing, and needs no socket.

mod sequence;

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};

use axum::http::{HeaderMap, Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

use crate::body::decompress::unpack;
use crate::body::media::Packing;
use crate::body::memory_budget::{Client, MemoryBudget};
use crate::request::known::{CountsParams, LIMIT, PARTIAL, PREFIX, TenantsParams};
use crate::request::params::{QueryParams, path_segment, tenant};
use crate::request::plain::{Input, PlainHead};
use headcount_model::Partitioning;
pub use sequence::request_sequence;

/// Decompresses a body to at most `bytes_max` bytes; `None` if it is rejected.
pub fn unpacked(is_gzip: bool, body: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let packing = if is_gzip {
        Packing::Gzip
    } else {
        Packing::Zstd
    };
    let budget = Arc::new(MemoryBudget::new(8 * bytes_max, bytes_max));
    unpack(
        packing,
        body,
        bytes_max,
        &mut budget.permit(Client::Trusted),
    )
    .ok()
}

/// Reads a query string as each route would, and a segment of a path. Returns the decoded
/// parameters; `None` if the string is rejected as a whole.
pub fn query(raw: &str) -> Option<Vec<(String, String)>> {
    let _ = path_segment(raw).map(|text| tenant(&text));
    let query = QueryParams::parse(raw).ok()?;
    let _ = [CountsParams::ALL, TenantsParams::ALL].map(|known| query.only(known));
    let _ = (query.text(PREFIX), query.flag(PARTIAL));
    let _ = (
        query.number(LIMIT),
        query.read_options(Partitioning::SINGLE),
    );
    Some(query.pairs())
}

/// Returns whether `input` begins with a plain request.
///
/// # Panics
/// If hyper reads another request there, or finds another end.
pub fn plain_request(input: &[u8]) -> bool {
    /// More than hyper needs for two requests that are in memory.
    const POLLS_MAX: usize = 100;
    let mut plain = PlainHead::default();
    let Input::Plain(body) = plain.read(input) else {
        return false;
    };
    let both = [
        &input[..plain.request_bytes()],
        b"GET /next HTTP/1.1\r\n\r\n",
    ]
    .concat();
    let read = Mutex::new(Vec::new());
    let note = async |request: Request<Incoming>| {
        let (mut parts, body) = request.into_parts();
        let body = body
            .collect()
            .await
            .ok()
            .map(|body| body.to_bytes().to_vec());
        parts.headers.remove(header::CONTENT_LENGTH);
        let query = parts.uri.query().unwrap_or_default();
        let line = format!("{} {} {query}", parts.method, parts.uri.path());
        read.lock().push((line, parts.headers, body));
        Ok::<_, !>(Response::new(String::new()))
    };
    let stream = TokioIo::new(tokio::io::join(&both[..], tokio::io::sink()));
    let mut builder = http1::Builder::new();
    let served = builder
        .half_close(true)
        .serve_connection(stream, service_fn(&note));
    let mut served = pin!(served);
    let mut context = Context::from_waker(Waker::noop());
    let has_ended = (0..POLLS_MAX).any(|_| served.as_mut().poll(&mut context).is_ready());
    let line = format!("{} {} {}", plain.method, plain.path(), plain.query());
    let expected = [
        (line, plain.headers, Some(body.to_vec())),
        ("GET /next ".to_owned(), HeaderMap::new(), Some(Vec::new())),
    ];
    assert!(has_ended, "hyper waits for more");
    assert_eq!(*read.lock(), expected, "hyper reads it differently");
    true
}
