//! Recognizes a request to a port that speaks another protocol than its URL says.
//!
//! Invariant: the decision uses only the types of errors, and the advice quotes nothing of the URL,
//! which may have a password.

use std::error::Error;
use std::io;

use rustls::InvalidMessage::{InvalidContentType, UnknownProtocolVersion};

const NOT_TLS: &str = "the port does not speak TLS; begin the URL with http:// instead of \
    https://, or name the port that has TLS (a node's own URL is its advertise-url)";
const NOT_PLAIN: &str = "the port does not speak plain HTTP; if it expects TLS, begin the URL \
    with https://, and otherwise correct the port (a node's own URL is its advertise-url)";
const NOT_HTTP: &str = "the port speaks TLS, but not HTTP; correct the port in the URL";

/// The cause and the remedy, if `error` comes from an answer in another protocol.
pub(super) fn explain(error: &reqwest::Error) -> Option<&'static str> {
    let has_tls = error.url().is_some_and(|url| url.scheme() == "https");
    let first: &(dyn Error + 'static) = error;
    std::iter::successors(Some(first), |error| inner(*error)).find_map(|cause| {
        if let Some(rustls::Error::InvalidMessage(InvalidContentType | UnknownProtocolVersion)) =
            cause.downcast_ref()
        {
            return error.is_connect().then_some(NOT_TLS);
        }
        let http = cause.downcast_ref::<hyper::Error>()?;
        let is_garbled = http.is_parse() && !http.is_parse_too_large();
        is_garbled.then_some(if has_tls { NOT_HTTP } else { NOT_PLAIN })
    })
}

/// The next error in a chain. The `source` of an I/O error skips the error that it wraps.
fn inner<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e (dyn Error + 'static)> {
    match error.downcast_ref::<io::Error>() {
        Some(error) => Some(error.get_ref()?),
        None => error.source(),
    }
}
