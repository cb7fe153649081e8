//! Detects a body whose format differs from its headers, and adds a hint to the error.
//!
//! Invariant: only the error text changes, never the status or the accepted items. A body without
//! errors is never inspected.

use serde::de::IgnoredAny;

use crate::error::Problem;
use headcount_model::BYTE_ORDER_MARK;
use headcount_parse::{BodyFormat, Items, ParseError};

const LINES: &str = "The body has several JSON values, like NDJSON: send one item per line with \
                     Content-Type: application/x-ndjson.";
const JOINED: &str = "The body has several items on one line: send one per line with \
                      Content-Type: application/x-ndjson. With curl, use --data-binary, because -d \
                      removes the line ends of a file.";
const DOCUMENT: &str = "The body is one JSON document, not one item per line: send it with \
                        Content-Type: application/json.";
const TABLE: &str = "The body looks like CSV: post it with the command headcount load.";
const GZIP: &str = "The body is compressed: send it with Content-Encoding: gzip.";
const ZSTD: &str = "The body is compressed: send it with Content-Encoding: zstd.";
const UTF_16: &str = "The body is UTF-16: send it in UTF-8.";

/// Adds the likely cause to the errors that `body` had when it was parsed as `format`.
#[cold]
pub(crate) fn explain(
    parsed: Result<Items, ParseError>,
    format: BodyFormat,
    body: &[u8],
) -> Result<Items, Problem> {
    match parsed {
        Ok(mut items) => {
            if let (Some(first), Some(hint)) = (items.left_out.first_mut(), hint(format, body)) {
                first.detail.extend([". ", hint]);
            }
            Ok(items)
        }
        Err(limit @ (ParseError::TooMany(_) | ParseError::NoRoom)) => Err(limit.into()),
        Err(error) => Err(match hint(format, body) {
            Some(hint) => Problem::from(error).with_hint(hint),
            None => error.into(),
        }),
    }
}

/// Returns a hint on how to send `body`, if it looks like something other than `format`.
fn hint(format: BodyFormat, body: &[u8]) -> Option<&'static str> {
    let text = body.strip_prefix(BYTE_ORDER_MARK.as_bytes());
    match text.unwrap_or(body).trim_ascii() {
        [0x1f, 0x8b, ..] => Some(GZIP),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(ZSTD),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some(UTF_16),
        [b'{' | b'[', 0, ..] | [0, b'{' | b'[', ..] => Some(UTF_16),
        json @ [b'{' | b'[', ..] => other_json(format, json),
        text => is_table(text).then_some(TABLE),
    }
}

/// Distinguishes JSON from NDJSON by the first value and what follows.
fn other_json(format: BodyFormat, json: &[u8]) -> Option<&'static str> {
    let is_array = json.starts_with(b"[");
    // Avoid a second parse in the common case: a large array with an invalid item.
    if is_array && format == BodyFormat::Json {
        return None;
    }
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (first, rest) = json.split_at_checked(values.byte_offset())?;
    match (format, rest.trim_ascii_start().first()) {
        (BodyFormat::Ndjson, None) if is_array || first.contains(&b'\n') => Some(DOCUMENT),
        (_, Some(b'{')) if !rest.contains(&b'\n') => Some(JOINED),
        (BodyFormat::Json, Some(b'{')) => Some(LINES),
        _ => None,
    }
}

/// Whether the first line has a delimiter, and no line is an item.
fn is_table(text: &[u8]) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n');
    let header = lines.next().unwrap_or_default();
    header.iter().any(|byte| b",;\t|".contains(byte))
        && !header.iter().any(|byte| b"{}\0".contains(byte))
        && !lines.any(|line| line.trim_ascii_start().starts_with(b"{"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_of_another_format_gets_a_hint() {
        for (body, as_json, as_lines) in [
            (&b"\xef\xbb\xbf{}\r\n{}\r\n"[..], Some(LINES), None),
            (b"{}{}", Some(JOINED), Some(JOINED)),
            (b" [{},{}]\n", None, Some(DOCUMENT)),
            (b"{\n}", None, Some(DOCUMENT)),
            (b"\"id\";\"tenant\"\n1;a", Some(TABLE), Some(TABLE)),
            (b"\x1f\x8b\x08", Some(GZIP), Some(GZIP)),
            (b"\x28\xb5\x2f\xfd", Some(ZSTD), Some(ZSTD)),
            (b"\xff\xfe{\0}\0", Some(UTF_16), Some(UTF_16)),
            (b"{\0}\0", Some(UTF_16), Some(UTF_16)),
            (b"", None, None),
            (b"{}\n", None, None),
            (b"{} x", None, None),
            (b"[{},", None, None),
            (b"[]\n{}", None, None),
            (b"a,b\n{}", None, None),
            (b"'{id:5,tenant:a}'", None, None),
        ] {
            let hints = (hint(BodyFormat::Json, body), hint(BodyFormat::Ndjson, body));
            assert_eq!(hints, (as_json, as_lines), "{}", body.escape_ascii());
        }
    }
}
