//! Logs 5xx responses and failed access checks, and adds the request id to 5xx responses.
//!
//! Invariant: each combination of route and problem is logged at most once per second. The field
//! `times` of the log lines adds up to the number of responses, except those of the last second
//! before the process ends.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use axum::extract::MatchedPath;
use axum::http::{HeaderValue, Method, Response, header};
use http_body_util::{Either, Full};
use parking_lot::Mutex;

use super::request_metrics::NO_ROUTE;
use crate::connection::caller::Audited;
use crate::error::Problem;
use crate::json::to_json;
use crate::request::headers::{Headers, REQUEST_ID};
use crate::response::ResponseBody;

/// Maximum length of an id that a client sends, in bytes.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// The interval at which the same route and problem are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the id that a request has, if it is short enough and printable.
pub(crate) fn given_id(heads: &Headers<'_>) -> Option<HeaderValue> {
    let id = heads.request_id?;
    let fits = (1..=REQUEST_ID_BYTES_MAX).contains(&id.len());
    (fits && id.as_bytes().iter().all(u8::is_ascii_graphic)).then(|| id.clone())
}

/// Generates ids for requests without one, and logs 5xx responses.
pub(crate) struct ErrorLog {
    /// A random prefix that distinguishes this process's request ids.
    id_prefix: u32,
    next_id: AtomicU64,
    seen: Mutex<RecentFailures>,
}

impl Default for ErrorLog {
    fn default() -> Self {
        let mut id_prefix = [0; 4];
        // Without randomness, ids are unique only within this process.
        let _ = getrandom::fill(&mut id_prefix);
        Self {
            id_prefix: u32::from_le_bytes(id_prefix),
            next_id: AtomicU64::new(0),
            seen: Mutex::default(),
        }
    }
}

/// The properties of a request that are logged.
pub(crate) struct RequestInfo {
    pub id: Option<HeaderValue>,
    pub method: Method,
    /// The route; `None` if the router determined it.
    pub route: Option<&'static str>,
    /// The client's IP address; `None` on the Unix socket.
    pub address: Option<IpAddr>,
    /// The pending audit entry, if the request is audited.
    pub audited: Option<Box<Audited>>,
}

impl ErrorLog {
    /// Logs a 5xx response or a failed access check. Adds the request id to a 5xx response.
    pub(crate) fn finish(self: &Arc<Self>, answer: &mut Response<ResponseBody>, info: RequestInfo) {
        let status = answer.status();
        if status.is_server_error() {
            self.log_server_error(answer, info);
        } else if status.is_client_error() {
            self.log_refusal(answer, info);
        }
    }

    #[cold]
    fn log_server_error(self: &Arc<Self>, answer: &mut Response<ResponseBody>, info: RequestInfo) {
        let id = info.id.unwrap_or_else(|| self.make_id());
        let extensions = answer.extensions_mut();
        let matched = extensions.remove::<MatchedPath>();
        let problem = extensions.remove::<Problem>();
        let request_id = String::from_utf8_lossy(id.as_bytes()).into_owned();
        let status = answer.status().as_u16();
        answer.headers_mut().insert(REQUEST_ID, id);
        let mut kind = String::new();
        let mut detail = String::new();
        if let Some(mut problem) = problem {
            problem.set_request_id(&request_id);
            (kind, detail) = problem.kind_and_detail();
            // The body is replaced, so the old length is stale.
            answer.headers_mut().remove(header::CONTENT_LENGTH);
            *answer.body_mut() = Either::Left(Full::new(to_json(&problem)));
        }
        let route = matched.as_ref().map(MatchedPath::as_str);
        let route = info.route.or(route).unwrap_or(NO_ROUTE).to_owned();
        let failure = FailedRequest {
            request_id,
            method: info.method,
            status,
            detail,
            address: info.address,
        };
        self.note((route, kind), failure);
    }

    /// Logs a request that failed an access check.
    #[cold]
    fn log_refusal(self: &Arc<Self>, answer: &mut Response<ResponseBody>, info: RequestInfo) {
        let Some(problem) = answer.extensions_mut().remove::<Problem>() else {
            return;
        };
        let (kind, detail) = problem.kind_and_detail();
        let id = info.id.as_ref().and_then(|id| id.to_str().ok());
        let refused = FailedRequest {
            request_id: id.unwrap_or_default().to_owned(),
            method: info.method,
            status: answer.status().as_u16(),
            detail,
            address: info.address,
        };
        self.note((NO_ROUTE.to_owned(), kind), refused);
    }

    fn note(self: &Arc<Self>, what: RouteProblem, failure: FailedRequest) {
        let now = Instant::now();
        let next = self.seen.lock().note(&what, failure, now);
        match next {
            Handling::Log(failure) => failure.log(&what, 1),
            Handling::Count => {}
            Handling::CountUntil(then) => {
                let error_log = Arc::clone(self);
                #[expect(clippy::disallowed_methods, reason = "it ends within a second")]
                tokio::spawn(async move {
                    tokio::time::sleep_until(then.into()).await;
                    let counted = error_log.seen.lock().take(&what, Instant::now());
                    if let Some((failure, times)) = counted {
                        failure.log(&what, times);
                    }
                });
            }
        }
    }

    /// Generates an id.
    pub(crate) fn make_id(&self) -> HeaderValue {
        let number = self.next_id.fetch_add(1, Ordering::Relaxed);
        let text = format!("{:08x}-{number:x}", self.id_prefix);
        HeaderValue::from_str(&text).unwrap_or_else(|_| HeaderValue::from_static("none"))
    }
}

/// A route and the type of a problem.
type RouteProblem = (String, String);

/// One request that was refused, or answered with 5xx.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FailedRequest {
    request_id: String,
    method: Method,
    status: u16,
    detail: String,
    address: Option<IpAddr>,
}

impl FailedRequest {
    /// Logs the request, with the number of such requests since the previous line.
    fn log(&self, (route, problem): &RouteProblem, times: u64) {
        let address = self.address.map(tracing::field::display);
        if self.status < 500 {
            return tracing::warn!(
                address,
                request_id = self.request_id,
                method = %self.method,
                status = self.status,
                problem,
                detail = self.detail,
                times,
                "request refused"
            );
        }
        tracing::warn!(
            address,
            request_id = self.request_id,
            method = %self.method,
            route,
            status = self.status,
            problem,
            detail = self.detail,
            times,
            "request failed"
        );
    }
}

/// The recent 5xx responses, by route and problem. The number of both is small.
#[derive(Default)]
struct RecentFailures(HashMap<RouteProblem, LogWindow>);

/// The time since the last log line of one route and problem.
struct LogWindow {
    opened: Instant,
    times: u64,
    last: Option<FailedRequest>,
}

/// How a 5xx response is handled.
#[derive(Debug, PartialEq, Eq)]
enum Handling {
    /// Log the failure now.
    Log(FailedRequest),
    /// Count the failure, and schedule a summary line for this time.
    CountUntil(Instant),
    /// Count the failure towards a line that is already scheduled.
    Count,
}

impl RecentFailures {
    fn note(&mut self, what: &RouteProblem, failure: FailedRequest, now: Instant) -> Handling {
        let open = self.0.get_mut(what).filter(|window| {
            window.times > 0 || now.saturating_duration_since(window.opened) < LOG_INTERVAL
        });
        let Some(window) = open else {
            let window = LogWindow {
                opened: now,
                times: 0,
                last: None,
            };
            self.0.insert(what.clone(), window);
            return Handling::Log(failure);
        };
        window.times += 1;
        window.last = Some(failure);
        match window.times {
            1 => Handling::CountUntil(window.opened + LOG_INTERVAL),
            _ => Handling::Count,
        }
    }

    /// Returns the last counted failure and the count, and starts a new window.
    fn take(&mut self, what: &RouteProblem, now: Instant) -> Option<(FailedRequest, u64)> {
        let window = self.0.get_mut(what)?;
        window.opened = now;
        let times = std::mem::take(&mut window.times);
        Some((window.last.take()?, times))
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;

    use super::*;

    fn failure(request_id: u32) -> FailedRequest {
        FailedRequest {
            request_id: request_id.to_string(),
            method: Method::POST,
            status: 503,
            detail: String::new(),
            address: None,
        }
    }

    #[test]
    fn a_repeated_error_is_logged_once_a_second_with_its_count() {
        let mut seen = RecentFailures::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let what = ("/items".to_owned(), "overloaded".to_owned());
        let other = ("/items".to_owned(), "not-ready".to_owned());
        assert_eq!(
            seen.note(&what, failure(1), at(0)),
            Handling::Log(failure(1))
        );
        assert_eq!(
            seen.note(&other, failure(2), at(1)),
            Handling::Log(failure(2))
        );
        assert_eq!(
            seen.note(&what, failure(3), at(1)),
            Handling::CountUntil(at(1_000))
        );
        assert_eq!(seen.note(&what, failure(4), at(999)), Handling::Count);
        // The line may be late; until then, responses are only counted.
        assert_eq!(seen.note(&what, failure(5), at(1_001)), Handling::Count);
        assert_eq!(seen.take(&what, at(1_002)), Some((failure(5), 3)));
        assert_eq!(
            seen.note(&what, failure(6), at(2_001)),
            Handling::CountUntil(at(2_002))
        );
        assert_eq!(seen.take(&what, at(2_002)), Some((failure(6), 1)));
        assert_eq!(seen.take(&what, at(2_003)), None);
        assert_eq!(
            seen.note(&what, failure(7), at(3_003)),
            Handling::Log(failure(7))
        );
    }

    #[test]
    fn ids_that_can_be_shown_are_kept() {
        let id = |text: &[u8]| {
            let mut headers = HeaderMap::new();
            headers.insert(REQUEST_ID, HeaderValue::from_bytes(text).expect("a value"));
            given_id(&Headers::of(&headers))
        };
        assert_eq!(id(b"a-1").expect("kept"), "a-1");
        assert!(id(&[b'x'; REQUEST_ID_BYTES_MAX]).is_some());
        for bad in [
            &b""[..],
            b"a b",
            b"a\xff",
            &[b'x'; REQUEST_ID_BYTES_MAX + 1],
        ] {
            assert_eq!(id(bad), None);
        }
        assert_eq!(given_id(&Headers::default()), None);
        let error_log = ErrorLog::default();
        assert_ne!(error_log.make_id(), error_log.make_id());
    }
}
