//! The text of a list of tenants, in each of its formats.
//!
//! Invariant: names are escaped, so they never act as spreadsheet formulas or terminal commands.

use std::borrow::Cow;
use std::fmt::Write;

use super::queries::exactness;
use crate::telemetry::terminal::{escaped, turns_text};
use headcount_client::TenantCount;
pub(crate) use headcount_model::csv_field;

/// A format of the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListFormat {
    /// Tab-separated lines, as `headcount count` prints.
    Text,
    /// One JSON object.
    Json,
    Csv,
    Ndjson,
}

impl ListFormat {
    /// The header of the list.
    pub(crate) fn head(self) -> &'static str {
        match self {
            Self::Csv => "tenant,count\n",
            Self::Json => "{\"tenants\":[",
            Self::Text | Self::Ndjson => "",
        }
    }

    /// Formats a page of rows. `before` is the number of rows already printed.
    pub(crate) fn rows(self, rows: &[TenantCount], before: u64, terminal: bool) -> String {
        let mut text = String::new();
        for (row, index) in rows.iter().zip(before..) {
            let name = || visible(&row.tenant, terminal);
            // Serializing fails only for maps with keys that are not strings.
            let json = || serde_json::to_string(row).unwrap_or_default();
            let _ = match self {
                Self::Text => writeln!(text, "{}\t{}{}", name(), row.count, exactness(row)),
                Self::Csv => writeln!(text, "{},{}", csv_field(&name()), row.count),
                Self::Ndjson => writeln!(text, "{}", visible(&json(), terminal)),
                Self::Json if index == 0 => write!(text, "{}", visible(&json(), terminal)),
                Self::Json => write!(text, ",{}", visible(&json(), terminal)),
            };
        }
        text
    }

    /// The footer of a complete list.
    pub(crate) fn tail(self, exact: bool) -> String {
        match self {
            Self::Json => format!("],\"exact\":{exact}}}\n"),
            Self::Text | Self::Csv | Self::Ndjson => String::new(),
        }
    }
}

/// Escapes control characters in JSON syntax, so JSON output keeps its meaning. Bidirectional
/// controls are valid in names, and are escaped only on a terminal, where they could reverse the
/// digits of a count.
pub(crate) fn visible(text: &str, terminal: bool) -> Cow<'_, str> {
    escaped(text, |character| {
        character.is_control() || terminal && turns_text(character)
    })
}
