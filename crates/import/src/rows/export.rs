//! Recognises Headcount's own exports, and rows in the form of a post of readings.
//!
//! Invariant: readings are taken for items only if a flag names their id.

use headcount_model::BYTE_ORDER_MARK;

use super::RowValidator;
use crate::names::is_named;
use crate::{FileFormat, FileReadError, Warning};

/// The columns of `headcount readings --format csv`.
pub(crate) const EXPORTED_COLUMNS: [&str; 7] = [
    "tenant",
    "id",
    "time",
    "revision",
    "meter",
    "value",
    "dimensions",
];
/// The error for `--readings` with another table.
pub(crate) const NO_EXPORT: &str = "--readings takes JSON in the form of a post, or CSV with the \
    columns of headcount readings; for another table, name its amounts with --value-column instead";
const CHANGED_EXPORT: &str = "the rows have a meter and a value, but would be taken for items. For \
    readings, keep the columns of headcount readings, or add --value-column, or to void them \
    --readings. For items, name their ids with --id-column";

pub(super) fn lists_readings(names: &[String]) -> bool {
    let is_same = |(name, column): (&String, &str)| is_named(name.as_bytes(), column);
    names.len() == EXPORTED_COLUMNS.len() && names.iter().zip(EXPORTED_COLUMNS).all(is_same)
}

/// Whether these are the columns of a CSV file from `headcount readings`, `headcount usage --meter`
/// or the dashboard, in which every text is escaped by [`headcount_model::csv_field`].
fn is_own_export(names: &[String]) -> bool {
    let plain = names
        .iter()
        .map(|name| name.trim_start_matches(BYTE_ORDER_MARK));
    let is_list = lists_readings(names);
    let names = Vec::from_iter(plain);
    let grouped = names.strip_prefix(&["tenant"]).unwrap_or(&names);
    let grouped = grouped.strip_suffix(&["of"]).unwrap_or(grouped);
    is_list
        || names == ["tenant", "meter", "of", "value", "from", "to", "readings"]
        || matches!(
            grouped,
            ["meter", "measure", .., "from", "to", "value", "exact"]
        )
}

impl RowValidator<'_> {
    /// Takes the rows for readings from here on, unless the flags say otherwise.
    pub(crate) fn take_for_readings(&mut self) {
        if let Some(options) = self.for_readings.take() {
            self.set_options(options);
        }
    }

    /// Notes the column names of a table, which may show that it has exported readings.
    pub(crate) fn note_names(&mut self, line: u64, names: &[String]) -> Result<(), FileReadError> {
        let is_parquet = self.detected.format == FileFormat::Parquet.name();
        let is_export = lists_readings(names) && !is_parquet;
        if is_export {
            self.take_for_readings();
        }
        self.is_own_export = is_own_export(names) && !is_parquet;
        let has = |wanted: &str| names.iter().any(|name| is_named(name.as_bytes(), wanted));
        let has_no_flag =
            self.for_readings.is_some() && (self.options.time.is_none() || has("revision"));
        if self.options.as_posted() && !is_export {
            Err(FileReadError::Line(line, NO_EXPORT.to_owned()))
        } else if has_no_flag && has("meter") && has("value") {
            Err(FileReadError::Line(line, CHANGED_EXPORT.to_owned()))
        } else if has("specversion") {
            self.warn(line, Warning::CloudEvent, b"specversion")
        } else {
            Ok(())
        }
    }
}
