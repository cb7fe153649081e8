//! Recognizes a port that speaks another protocol than the broker's URL says.
//!
//! Invariant: this module is pure, and keeps the error of a port that began to answer as expected.

use std::io::ErrorKind::{ConnectionAborted, ConnectionReset, UnexpectedEof};
use std::ops::RangeInclusive;

use lapin::ErrorKind;

use super::error::BrokerError;

/// The types of TLS records (RFC 8446 §5.1).
const TLS_RECORDS: RangeInclusive<u8> = 20..=23;
/// The type of the frame with which a broker answers (AMQP 0-9-1 §4.2.3).
const METHOD_FRAME: u8 = 1;

/// Replaces the `error` of a failed connection if the `first_byte` of the answer shows a wrong
/// scheme or port.
pub(super) fn explain(error: BrokerError, has_tls: bool, first_byte: Option<u8>) -> BrokerError {
    let is_tls = first_byte.is_some_and(|byte| TLS_RECORDS.contains(&byte));
    BrokerError::undone(match first_byte {
        Some(_) if is_tls && has_tls => return error,
        Some(METHOD_FRAME) if !has_tls => return error,
        Some(_) if is_tls => {
            "the port expects TLS; begin the broker's URL with amqps://, or name the port without \
             TLS, usually 5672"
        }
        Some(b'H') => {
            "the port speaks HTTP, as the management API does; name the broker's port, usually \
             5672 for amqp:// and 5671 for amqps://"
        }
        Some(_) if has_tls => {
            "the port does not speak TLS; begin the broker's URL with amqp://, or name the port \
             with TLS, usually 5671"
        }
        Some(_) => "the port does not speak AMQP 0-9-1; name the broker's port, usually 5672",
        None if is_hang_up(&error) => {
            "the port closed the connection without an answer; check that the broker runs, and \
             that its URL begins with amqps:// if the port has TLS, and with amqp:// if not"
        }
        None => return error,
    })
}

fn is_hang_up(error: &BrokerError) -> bool {
    let BrokerError::Lapin(error) = error else {
        return false;
    };
    let kinds = [ConnectionAborted, ConnectionReset, UnexpectedEof];
    matches!(error.kind(), ErrorKind::IOError(error) if kinds.contains(&error.kind()))
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::broker::addresses::socket_error;

    #[test]
    fn the_first_byte_names_the_protocol_of_the_port() {
        for (has_tls, first_byte, kind, expected) in [
            (false, Some(0x15), UnexpectedEof, "expects TLS"),
            (true, Some(b'A'), UnexpectedEof, "does not speak TLS"),
            (false, Some(b'H'), UnexpectedEof, "speaks HTTP"),
            (true, Some(b'H'), UnexpectedEof, "speaks HTTP"),
            (false, Some(b'S'), UnexpectedEof, "does not speak AMQP"),
            (true, None, ConnectionReset, "without an answer"),
            (true, None, io::ErrorKind::ConnectionRefused, "original"),
            (true, Some(0x16), UnexpectedEof, "original"),
            (false, Some(METHOD_FRAME), UnexpectedEof, "original"),
        ] {
            let error = socket_error(io::Error::new(kind, "original"));
            let text = explain(error, has_tls, first_byte).to_string();
            assert!(text.contains(expected), "{text}");
        }
    }
}
