//! Logs in the extended format of the W3C, as IIS, CloudFront and Exchange write them, and Zeek's:
//! a line that begins with `#` is a directive, and `#Fields:` names the columns.
//!
//! Invariant: only text that has such a header has directives. Elsewhere `#1` is a value.

use super::TableRecord;

/// The names in a line such as `#Fields: date time cs-username`, and the byte between them.
pub(super) fn fields(line: &[u8], number: u64) -> Option<(TableRecord, u8)> {
    let (start, rest) = line.split_at_checked("#Fields:".len())?;
    let is_start = start.eq_ignore_ascii_case(b"#Fields:") || start == b"#fields\t";
    let names = is_start.then(|| rest.trim_ascii())?;
    let separator = b"\t,".iter().find(|separator| names.contains(separator));
    let separator = separator.copied().unwrap_or(b' ');
    let mut record = TableRecord {
        line: number,
        ..TableRecord::default()
    };
    let names = names.split(|byte| *byte == separator);
    for name in names.filter(|name| separator != b' ' || !name.is_empty()) {
        record.text.extend_from_slice(name.trim_ascii());
        record.end_cell();
    }
    Some((record, separator))
}

/// The delimiter of a log with this first row. CloudFront has spaces in `#Fields:`, tabs in rows.
pub(super) fn delimiter(between_names: u8, row: &[u8]) -> u8 {
    match between_names {
        b' ' if row.trim_ascii().contains(&b'\t') => b'\t',
        other => other,
    }
}
