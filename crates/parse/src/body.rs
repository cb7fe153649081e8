//! Parses a whole JSON or NDJSON body: with the fast scanner as long as the JSON is plain (simple
//! objects without escapes), then with `serde_json`.
//!
//! Invariant: both parsers yield the same items and errors.

use serde::de::DeserializeSeed;
use serde_json::value::RawValue;

use crate::collector::{Collector, ElementParser, Raw, RawItem};
use crate::options::BodyFormat;
use crate::outcome::{Items, ParseError};
use crate::plain::PlainScanner;
use crate::seeds::{BodySeed, ItemSeed, read_unpaired, unpaired_item};
use headcount_model::BYTE_ORDER_MARK;

/// Parses a whole body. Monomorphized per parser, so items do not pay for the fields of events.
pub(crate) fn read<P: ElementParser>(
    format: BodyFormat,
    body: &[u8],
    mut collector: Collector<'_, P>,
) -> Result<Items, ParseError> {
    let text = body
        .strip_prefix(BYTE_ORDER_MARK.as_bytes())
        .unwrap_or(body);
    let skipped = body.len() - text.len();
    match (std::str::from_utf8(text), format) {
        (Ok(text), BodyFormat::Json) => read_json(text, skipped, &mut collector)?,
        (Ok(text), BodyFormat::Ndjson) => {
            // Several times faster than `str::split`, on lines as long as those of readings.
            let ends = memchr::memchr_iter(b'\n', text.as_bytes()).chain([text.len()]);
            let mut start = 0;
            for (index, end) in ends.enumerate() {
                read_line(index, &text[start..end], skipped, &mut collector)?;
                start = end + 1;
            }
        }
        (Err(_), BodyFormat::Ndjson) if collector.leaves_out() => {
            read_bytes(text, skipped, &mut collector)?;
        }
        // Ignored fields must be UTF-8 as well.
        (Err(error), BodyFormat::Ndjson) => {
            let valid = &text[..error.valid_up_to()];
            let begin = valid.iter().rposition(|byte| *byte == b'\n');
            let index = valid.iter().filter(|byte| **byte == b'\n').count();
            let what = not_utf8_in_line(valid.len() - begin.map_or(0, |begin| begin + 1));
            return Err(ParseError::Malformed {
                line: Some(index),
                detail: format!("line index {index}: {what}"),
            });
        }
        (Err(error), BodyFormat::Json) => {
            return Err(ParseError::Malformed {
                line: None,
                detail: format!("invalid UTF-8 at byte {}", skipped + error.valid_up_to()),
            });
        }
    }
    collector.explain(format, text);
    collector.finish()
}

/// How much of a body the fast scanner has consumed.
#[derive(Debug, PartialEq, Eq)]
enum Taken {
    /// The body needs no more reading.
    All,
    /// That many elements at the start of an array.
    Elements(usize),
}

/// Passes the plain items at the start of a JSON body to `collector`.
fn read_plain_body<P: ElementParser>(text: &str, collector: &mut Collector<'_, P>) -> Taken {
    let mut scanner = PlainScanner::new(text);
    if !scanner.skip(b'[') {
        let Some(fields) = read_plain_item(collector.parser(), text) else {
            return Taken::Elements(0);
        };
        collector.take(0, None, &RawItem::Object(fields));
        return Taken::All;
    }
    let mut index = 0;
    while let Some(fields) = collector.parser().read_plain(&mut scanner) {
        collector.take(index, Some(index), &RawItem::Object(fields));
        index += 1;
        if collector.is_stopped() {
            return Taken::All;
        }
        if !scanner.skip(b',') {
            let is_whole = scanner.skip(b']') && scanner.is_at_end();
            return if is_whole {
                Taken::All
            } else {
                Taken::Elements(index)
            };
        }
    }
    Taken::Elements(index)
}

/// The fields of the item in `text`, if it is plain and nothing follows it.
fn read_plain_item<'a, P: ElementParser>(parser: &P, text: &'a str) -> Option<P::Fields<'a>> {
    let mut scanner = PlainScanner::new(text);
    parser
        .read_plain(&mut scanner)
        .filter(|_| scanner.is_at_end())
}

/// Parses a JSON body. `text` lacks the first `skipped` bytes, which are a byte order mark.
fn read_json<P: ElementParser>(
    text: &str,
    skipped: usize,
    collector: &mut Collector<'_, P>,
) -> Result<(), ParseError> {
    let Taken::Elements(taken) = read_plain_body(text, collector) else {
        return Ok(());
    };
    let mut json = serde_json::Deserializer::from_str(text);
    let seed = BodySeed { collector, taken };
    let mut parsed = seed.deserialize(&mut json).and_then(|()| json.end());
    if parsed.is_err() && !collector.is_stopped() && may_be_unpaired(text) {
        collector.start_again();
        parsed = read_unpaired(text, collector);
    }
    match parsed {
        Err(error) if !collector.is_stopped() => {
            let (what, line, column) = placed(&error, skipped);
            Err(ParseError::Malformed {
                line: None,
                detail: match line {
                    0 => what,
                    _ => format!("{what} at line {line} column {column}"),
                },
            })
        }
        // If the collector has stopped, `finish` returns the error.
        _ => Ok(()),
    }
}

/// Reads the line with this index. `skipped` is the number of bytes of the body that were skipped
/// before the first line.
fn read_line<P: ElementParser>(
    index: usize,
    line: &str,
    skipped: usize,
    collector: &mut Collector<'_, P>,
) -> Result<(), ParseError> {
    if collector.is_stopped() || line.bytes().all(|byte| byte.is_ascii_whitespace()) {
        return Ok(());
    }
    if let Some(fields) = read_plain_item(collector.parser(), line) {
        collector.take(index, None, &RawItem::Object(fields));
        return Ok(());
    }
    let mut json = serde_json::Deserializer::from_str(line);
    let seed = ItemSeed::<P, false>(collector.parser());
    let parsed = seed.deserialize(&mut json).and_then(|item| {
        json.end()?;
        Ok(item)
    });
    let error = match parsed.or_else(|error| unpaired_line(collector.parser(), line).ok_or(error)) {
        Ok(item) => {
            collector.take(index, None, &item);
            return Ok(());
        }
        Err(error) => error,
    };
    // The line number in the error is always 1, which would be confusing next to the line's index.
    let (what, _, column) = placed(&error, if index == 0 { skipped } else { 0 });
    let what = format!("{what} at column {column}");
    if collector.leaves_out() {
        collector.take_broken(index, format!("is not JSON: {what}"));
        return Ok(());
    }
    Err(ParseError::Malformed {
        line: Some(index),
        detail: format!("line index {index}: {what}"),
    })
}

/// Parses a line that is valid JSON except for an unpaired surrogate in a string.
pub(crate) fn unpaired_line<'a, P: ElementParser>(parser: &P, line: &'a str) -> Option<Raw<'a, P>> {
    let json: Option<&RawValue> = may_be_unpaired(line)
        .then(|| serde_json::from_str(line).ok())
        .flatten();
    json.and_then(|json| unpaired_item(parser, json).ok())
}

/// Whether an unpaired surrogate may be the only reason why `json` failed to parse.
fn may_be_unpaired(json: &str) -> bool {
    json.contains("\\u")
}

/// Reads lines, and leaves out those that are not UTF-8.
fn read_bytes<P: ElementParser>(
    text: &[u8],
    skipped: usize,
    collector: &mut Collector<'_, P>,
) -> Result<(), ParseError> {
    for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
        match std::str::from_utf8(line) {
            Ok(line) => read_line(index, line, skipped, collector)?,
            Err(error) if !collector.is_stopped() => {
                collector.take_broken(index, not_utf8_in_line(error.valid_up_to()));
            }
            Err(_) => break,
        }
    }
    Ok(())
}

fn not_utf8_in_line(valid_bytes: usize) -> String {
    format!("invalid UTF-8 at column {}", valid_bytes + 1)
}

/// Returns what is wrong, and its line and column in the body; both are 0 if unknown.
fn placed(error: &serde_json::Error, skipped: usize) -> (String, usize, usize) {
    let line = error.line();
    let column = error.column();
    let text = error.to_string();
    let place = format!(" at line {line} column {column}");
    let what = text.strip_suffix(&place).unwrap_or(&text).to_owned();
    (
        what,
        line,
        if line == 1 { column + skipped } else { column },
    )
}

#[cfg(test)]
mod tests;
