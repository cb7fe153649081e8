//! Output shared by the id and meter reports: list delimiters and escaping.
//!
//! Invariant: the header is printed with the first page, so a failure never looks like an empty
//! list. Names are escaped in every format.

use std::borrow::Cow;
use std::io::IsTerminal;

use serde::Serialize;

use super::args::{UsageArgs, UsageFormat};
use crate::cli::counts::listing::{csv_field, visible};

/// The state of the printed list.
pub(super) struct Output {
    pub format: UsageFormat,
    pub terminal: bool,
    /// The number of tenants printed so far.
    pub listed: u64,
    has_begun: bool,
}

impl Output {
    pub(super) fn new(args: &UsageArgs) -> Self {
        Self {
            format: args.layout(),
            terminal: std::io::stdout().is_terminal(),
            listed: 0,
            has_begun: false,
        }
    }

    /// The header on the first call, and an empty string afterwards.
    pub(super) fn head(&mut self, csv_header: impl FnOnce(&Self) -> String) -> String {
        match (std::mem::replace(&mut self.has_begun, true), self.format) {
            (false, UsageFormat::Csv) => csv_header(self),
            (false, UsageFormat::Json) => "{\"tenants\":[".to_owned(),
            _ => String::new(),
        }
    }

    /// Counts a tenant, and returns what separates it from the previous one.
    pub(super) fn next_tenant(&mut self) -> &'static str {
        self.listed += 1;
        match (self.listed, self.format) {
            (2.., UsageFormat::Table) => "\n",
            (2.., UsageFormat::Json) => ",",
            _ => "",
        }
    }

    /// The footer of a complete report.
    pub(super) fn tail(&self, exact: bool) -> String {
        match self.format {
            UsageFormat::Json => format!("],\"exact\":{exact}}}\n"),
            UsageFormat::Table | UsageFormat::Csv | UsageFormat::Ndjson => String::new(),
        }
    }

    pub(super) fn json(&self, value: &impl Serialize) -> String {
        // Serializing fails only for maps with keys that are not strings.
        let json = serde_json::to_string(value).unwrap_or_default();
        visible(&json, self.terminal).into_owned()
    }

    /// Most fields are times and plain names. Skipping the rules for those halves the cost of a
    /// row.
    pub(super) fn csv_field<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if is_plain(text) {
            return text.into();
        }
        csv_field(&visible(text, self.terminal)).into_owned().into()
    }
}

/// Whether `text` is known to need neither quotes nor escapes.
fn is_plain(text: &str) -> bool {
    let is_inner =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-'..=b':' | b'_');
    !text.starts_with(['+', '-']) && text.bytes().all(is_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_field_is_one_that_no_rule_changes() {
        let characters = || (0..=u8::MAX).map(char::from);
        let pairs = characters().flat_map(|one| characters().map(move |next| [one, next]));
        for text in pairs.map(String::from_iter).filter(|text| is_plain(text)) {
            assert_eq!(csv_field(&visible(&text, true)), text);
        }
    }
}
