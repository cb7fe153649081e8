//! The text of a list of tenants, in each of its formats.
//!
//! Invariant: a name is data. A spreadsheet does not compute it, and a terminal does not obey it.

use std::borrow::Cow;
use std::fmt::Write;

use super::queries::exactness;
use crate::telemetry::terminal::{escaped, turns_text};
use headcount_client::TenantCount;
pub(super) use headcount_model::csv_field;

/// A format of the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// Lines like those of `headcount count`.
    Text,
    /// One JSON object.
    Json,
    Csv,
    Ndjson,
}

impl Layout {
    /// What comes before the first row.
    pub(super) fn head(self) -> &'static str {
        match self {
            Self::Csv => "tenant,count\n",
            Self::Json => "{\"tenants\":[",
            Self::Text | Self::Ndjson => "",
        }
    }

    /// The rows of a page, which follow `before` others.
    pub(super) fn rows(self, rows: &[TenantCount], before: u64, terminal: bool) -> String {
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

    /// What comes after the last row of a complete list.
    pub(super) fn tail(self, exact: bool) -> String {
        match self {
            Self::Json => format!("],\"exact\":{exact}}}\n"),
            Self::Text | Self::Csv | Self::Ndjson => String::new(),
        }
    }
}

/// Escapes control characters as JSON does, so JSON keeps its meaning. Those that set the direction
/// of text are valid in names, and are escaped only for a terminal, where they can reverse a count.
pub(super) fn visible(text: &str, terminal: bool) -> Cow<'_, str> {
    escaped(text, |character| {
        character.is_control() || terminal && turns_text(character)
    })
}
