//! Determines the format and the compression of a posted body from its headers.
//!
//! Invariant: a body is parsed only as its headers declare it.

use axum::http::{HeaderMap, HeaderValue, header};

use crate::error::Problem;
use crate::response::JSON;
use headcount_parse::{BodyFormat, Encoding, is_attribute_header};

/// Subtypes of `application` that clients use for NDJSON; none is registered.
const LINES: [&str; 6] = [
    "x-ndjson",
    "ndjson",
    "jsonl",
    "x-jsonl",
    "jsonlines",
    "x-jsonlines",
];

/// The common prefix of all CloudEvents media types.
const CLOUD_EVENTS: &str = "application/cloudevents";

/// The compression of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Packing {
    /// RFC 1952.
    Gzip,
    /// RFC 8878.
    Zstd,
}

impl Packing {
    /// The name of the content coding.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }
}

/// Returns the format of the body, and its compression if any.
pub(crate) fn of(headers: &HeaderMap) -> Result<(BodyFormat, Option<Packing>), Problem> {
    let mut kind = None;
    let mut is_packed = false;
    // One pass over the few headers costs less than two look-ups.
    for (name, value) in headers {
        if *name == header::CONTENT_TYPE {
            kind = kind.or(Some(value));
        } else if *name == header::CONTENT_ENCODING {
            is_packed = true;
        }
    }
    let format = format(kind)?;
    let packing = if is_packed { packing(headers)? } else { None };
    Ok((format, packing))
}

/// Returns the encoding and the compression of a body of events, or `None` for a CloudEvent in
/// binary mode, whose body may have any type. The content type decides first, because a CloudEvent
/// in the body may repeat its attributes in headers (CloudEvents 1.0, HTTP binding, §3 and §3.2.3).
pub(crate) fn of_events(
    headers: &HeaderMap,
) -> Result<Option<(Encoding, Option<Packing>)>, Problem> {
    let kind = headers.get(header::CONTENT_TYPE);
    let encoding = match kind.and_then(after_cloud_events) {
        Some(rest) if rest.eq_ignore_ascii_case(b"+json") => Some(Encoding::CloudEvent),
        Some(rest) if rest.eq_ignore_ascii_case(b"-batch+json") => Some(Encoding::CloudEventBatch),
        Some(_) => {
            return Err(Problem::unsupported_media_type(
                "Send CloudEvents as application/cloudevents+json, as \
                 application/cloudevents-batch+json, or in binary mode.",
            ));
        }
        None if headers
            .keys()
            .any(|name| is_attribute_header(name.as_str())) =>
        {
            return Ok(None);
        }
        None => None,
    };
    let (format, packing) = of(headers)?;
    let encoding = encoding.unwrap_or(Encoding::Plain(format));
    Ok(Some((encoding, packing)))
}

/// Strips the prefix [`CLOUD_EVENTS`] and any parameters from a media type; `None` for other types.
fn after_cloud_events(kind: &HeaderValue) -> Option<&[u8]> {
    let name = kind.as_bytes().split(|byte| *byte == b';').next()?;
    let (beginning, rest) = name.trim_ascii().split_at_checked(CLOUD_EVENTS.len())?;
    beginning
        .eq_ignore_ascii_case(CLOUD_EVENTS.as_bytes())
        .then_some(rest)
}

/// Returns the format of the body. Without a content type, or with an empty one, it is JSON.
fn format(kind: Option<&HeaderValue>) -> Result<BodyFormat, Problem> {
    let Some(value) = kind.filter(|kind| *kind != JSON) else {
        return Ok(BodyFormat::Json);
    };
    let text = value.to_str().unwrap_or("not a text");
    let mut parts = text.split(';').map(str::trim);
    let format = named(parts.next().unwrap_or_default());
    let utf8 = parts
        .filter_map(|parameter| parameter.split_once('='))
        .filter(|(name, _)| name.eq_ignore_ascii_case("charset"))
        .all(|(_, charset)| is_utf8(charset.trim_matches('"')));
    format.filter(|_| utf8).ok_or_else(|| {
        Problem::unsupported_media_type(
            "Send application/json (one item or an array) or application/x-ndjson (one item per \
             line), in UTF-8. The command headcount load posts files of other formats, such as \
             CSV.",
        )
    })
}

fn named(kind: &str) -> Option<BodyFormat> {
    if kind.is_empty() || kind.eq_ignore_ascii_case(JSON) {
        return Some(BodyFormat::Json);
    }
    let kind = kind.to_ascii_lowercase();
    let (of, subtype) = kind.split_once('/')?;
    if of == "application" && LINES.contains(&subtype) {
        return Some(BodyFormat::Ndjson);
    }
    // A type with the suffix `+json` can be parsed as JSON (RFC 6839 §3.1).
    let json = (of == "text" && subtype == "json") || subtype.ends_with("+json");
    json.then_some(BodyFormat::Json)
}

fn is_utf8(charset: &str) -> bool {
    let names = ["utf-8", "utf8", "us-ascii"];
    names.iter().any(|name| charset.eq_ignore_ascii_case(name))
}

/// Returns the compression of the body; `None` if it is not compressed.
pub(crate) fn packing(headers: &HeaderMap) -> Result<Option<Packing>, Problem> {
    let values = headers.get_all(header::CONTENT_ENCODING).into_iter();
    let mut packing = None;
    for value in values {
        let codings = value.to_str().unwrap_or("not a text").split(',');
        for coding in codings.map(|coding| coding.trim().to_ascii_lowercase()) {
            let one = match coding.as_str() {
                "" | "identity" => continue,
                "gzip" | "x-gzip" => Packing::Gzip,
                "zstd" => Packing::Zstd,
                _ => return Err(unsupported()),
            };
            if packing.replace(one).is_some() {
                return Err(unsupported());
            }
        }
    }
    Ok(packing)
}

fn unsupported() -> Problem {
    Problem::unsupported_encoding(
        "Send the body uncompressed, or with a single content encoding: gzip or zstd.",
    )
}

#[cfg(test)]
mod tests {
    use super::of as of_headers;
    use super::*;

    fn headers(name: header::HeaderName, values: &[&'static str]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for &value in values {
            headers.append(&name, HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn the_media_type_selects_the_body_format() {
        let of = |kind| {
            super::of(&headers(header::CONTENT_TYPE, &[kind]))
                .ok()
                .map(|(format, _)| format)
        };
        for json in [
            "",
            " ",
            "application/json",
            "Application/JSON;charset=UTF-8",
            "application/json; charset=\"utf-8\"; x=y",
            "text/json",
            "application/vnd.acme.items+json",
            "application/problem+JSON ; charset=us-ascii",
        ] {
            assert_eq!(of(json), Some(BodyFormat::Json), "{json}");
        }
        for lines in LINES {
            let kind = format!("application/{lines}");
            assert_eq!(named(&kind), Some(BodyFormat::Ndjson), "{kind}");
        }
        assert_eq!(
            of("Application/NDJSON; charset=utf-8"),
            Some(BodyFormat::Ndjson)
        );
        for other in [
            "text/plain",
            "text/x-ndjson2",
            "application/json-seq",
            "application/json5",
            "application/x-www-form-urlencoded",
            "json",
            "+json",
            "application/json; charset=utf-16",
            ";charset=latin1",
            "nonsense",
        ] {
            assert_eq!(of(other), None, "{other}");
        }
        let bytes = HeaderValue::from_bytes(b"\xff").expect("a value");
        let unreadable = HeaderMap::from_iter([(header::CONTENT_TYPE, bytes)]);
        assert!(of_headers(&unreadable).is_err());
        assert_eq!(
            of_headers(&HeaderMap::new()).ok(),
            Some((BodyFormat::Json, None))
        );
    }

    #[test]
    fn bodies_are_packed_once_at_most() {
        let of = |values: &[&'static str]| {
            let of = super::of(&headers(header::CONTENT_ENCODING, values));
            of.ok().map(|(_, packing)| packing)
        };
        for (values, expected) in [
            (&[][..], Some(None)),
            (&[""], Some(None)),
            (&["identity"], Some(None)),
            (&["GZIP"], Some(Some(Packing::Gzip))),
            (&["x-gzip"], Some(Some(Packing::Gzip))),
            (&["identity, zstd"], Some(Some(Packing::Zstd))),
            (&["identity", "gzip"], Some(Some(Packing::Gzip))),
            (&["gzip, gzip"], None),
            (&["gzip", "zstd"], None),
            (&["br"], None),
            (&["deflate"], None),
        ] {
            assert_eq!(of(values), expected, "{values:?}");
        }
    }
}
