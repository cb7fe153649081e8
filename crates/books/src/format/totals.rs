//! `totals.ndjson` and `totals.csv`: what a closing bills.
//!
//! Invariant: the CSV is made from the NDJSON, so the two have the same rows. Different texts get
//! different fields.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

use headcount_model::{Decimal, csv_field};
use serde::{Deserialize, Serialize};

/// The CSV columns before and after the dimension columns.
const LEADING: [&str; 2] = ["tenant", "meter"];
const TRAILING: [&str; 6] = ["from", "to", "value", "count", "adjustment", "period_total"];

/// The dimensions of a group by name, with `None` for a missing one.
pub(crate) type GroupDimensions = BTreeMap<String, Option<String>>;

/// What a closing bills for one tenant, meter, group and period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BilledTotal {
    /// The tenant.
    pub tenant: String,
    /// The meter, with its measure unless that is the sum: `gb:max`.
    pub meter: String,
    /// The dimensions of the period's `by`, with `None` for a missing one. Only sums have any.
    pub dimensions: GroupDimensions,
    /// The beginning of the period.
    pub from: String,
    /// The end of the period.
    pub to: String,
    /// The period's measure now, minus what earlier closings have billed for it.
    pub value: Decimal,
    /// The number of entries billed, minus the number refunded.
    pub count: i64,
    /// Whether the row adjusts the period of an earlier closing.
    pub adjustment: bool,
    /// The group's value for the period after this closing; `None` in closings of version 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period_total: Option<Decimal>,
}

pub(crate) fn read(
    path: &Path,
) -> io::Result<impl Iterator<Item = io::Result<BilledTotal>> + use<>> {
    read_range(path, &(0..u64::MAX))
}

/// Reads the rows in a byte range.
pub(crate) fn read_range(
    path: &Path,
    range: &Range<u64>,
) -> io::Result<impl Iterator<Item = io::Result<BilledTotal>> + use<>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(range.start))?;
    let lines = BufReader::new(file.take(range.end - range.start)).lines();
    Ok(lines.map(|json| Ok(serde_json::from_str(&json?)?)))
}

/// Whether `text`, after a backslash, reads as the escape of a control character or a backslash.
fn completes_escape(text: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let digits = text.strip_prefix("u00").and_then(|rest| rest.get(..2));
    let digits = digits.filter(|digits| digits.bytes().all(is_digit));
    let code = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
    code.is_some_and(|code| code == b'\\' || char::from(code).is_control())
}

/// Prepares a dimension's text for [`csv_field`], which writes a newline as `\u000a`. A backslash
/// that would read as such an escape becomes `\u005c`, and all others stay. Names and ids have no
/// control characters, so they need none of this.
pub fn escape_lookalikes(text: &str) -> Cow<'_, str> {
    if !text.contains("\\u00") {
        return text.into();
    }
    let mut pieces = text.split('\\');
    let mut escaped = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let backslash = if completes_escape(piece) {
            "\\u005c"
        } else {
            "\\"
        };
        escaped.extend([backslash, piece]);
    }
    escaped.into()
}

/// Converts an NDJSON file of totals to CSV, with a column for each dimension in `by` and for any
/// other dimension that an adjustment has.
pub(crate) fn write_csv(ndjson: &Path, by: &[String], csv: &mut impl Write) -> io::Result<()> {
    let mut names = by.to_vec();
    for total in read(ndjson)? {
        for name in total?.dimensions.into_keys() {
            names.extend((!names.contains(&name)).then_some(name));
        }
    }
    write!(csv, "{},", LEADING.join(","))?;
    for name in &names {
        // Dimension names have no colon, so the prefix makes the column name unique.
        let is_taken = LEADING.contains(&&**name) || TRAILING.contains(&&**name);
        let prefix = if is_taken { "dimension:" } else { "" };
        write!(csv, "{prefix}{},", csv_field(name))?;
    }
    writeln!(csv, "{}", TRAILING.join(","))?;
    for total in read(ndjson)? {
        let total = total?;
        let text = |name| total.dimensions.get(name)?.as_deref();
        let texts = (names.iter()).map(|name| escape_lookalikes(text(name).unwrap_or_default()));
        let leading = [&*total.tenant, &total.meter].map(Cow::from);
        for text in leading.into_iter().chain(texts) {
            write!(csv, "{},", csv_field(&text))?;
        }
        let from = total.from;
        let to = total.to;
        let value = total.value;
        let period_total = total.period_total.unwrap_or_default();
        writeln!(
            csv,
            "{from},{to},{value},{},{},{period_total}",
            total.count, total.adjustment
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_texts_get_different_cells() {
        let pieces = [
            "", "\\", "\n", "\u{85}", "u000a", "u005c", "u0085", "u00", "'", "=", " ", "\"",
        ];
        let mut cells = BTreeMap::new();
        for number in 0..pieces.len().pow(4) {
            let piece = |place| pieces[number / pieces.len().pow(place) % pieces.len()];
            let text = String::from_iter((0..4).map(piece));
            let field = csv_field(&escape_lookalikes(&text)).into_owned();
            let quoted = field.strip_circumfix('"', '"');
            let cell = quoted.map_or_else(|| field.clone(), |text| text.replace("\"\"", "\""));
            assert_eq!(*cells.entry(cell).or_insert_with(|| text.clone()), text);
        }
    }

    #[test]
    fn ordinary_backslashes_stay() {
        for text in [r"C:\users\u001", r"\\a\n\", r"\u00e9", r"\u000A", r"\u00é"] {
            assert_eq!(escape_lookalikes(text), text);
        }
    }
}
