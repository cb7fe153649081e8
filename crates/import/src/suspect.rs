//! Values that an export has put in the place of others: nulls, errors and rounded numbers.
//!
//! Invariant: each kind makes different values equal, so that their rows would count as one.

use headcount_model::shell_flag;

use crate::amount::is_rounded;
use crate::options::ColumnRole;
use crate::quote::shown;
use crate::warning::after_digits;

/// What exporters write for a missing value, matched case-insensitively.
const NULLS: [&str; 13] = [
    "NULL",
    "\\N",
    "NA",
    "N/A",
    "NaN",
    "None",
    "nil",
    "undefined",
    "<NA>",
    "(null)",
    "<nil>",
    "-",
    "#N/A",
];

/// Why a value can't be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspect {
    /// `NULL`.
    Null,
    /// `#REF!`, also in another language.
    ErrorCell,
    /// `1.23457E+15`.
    Exponent,
    /// `Total`.
    Total,
    /// Text with U+FFFD, which stands for bytes that could not be decoded.
    Undecoded,
    /// UTF-8 that is read in another encoding.
    Garbled,
}

impl Suspect {
    #[inline]
    pub(crate) fn of(value: &str) -> Option<Self> {
        if !value.is_ascii() && value.contains(char::REPLACEMENT_CHARACTER) {
            return Some(Self::Undecoded);
        }
        if value.as_bytes().last()?.is_ascii_digit() {
            // LibreOffice's errors.
            let error = value.starts_with("Err:5").then_some(Self::ErrorCell);
            return error.or(has_exponent(value).then_some(Self::Exponent));
        }
        (Self::is_null(value).then_some(Self::Null))
            .or(is_error_cell(value).then_some(Self::ErrorCell))
    }

    #[inline]
    pub(crate) fn is_null(value: &str) -> bool {
        let may_be = !value.ends_with(|last: char| last.is_ascii_digit());
        may_be && NULLS.iter().any(|null| null.eq_ignore_ascii_case(value))
    }

    /// Whether `value` is refused in this role. `NA` and `None` are ordinary regions and plans, and
    /// `1.5e-3` is an ordinary setting.
    pub(crate) fn is_refused_as(self, role: ColumnRole, value: &str) -> bool {
        match (self, role) {
            (Self::Null, ColumnRole::Dimension) => false,
            (Self::Exponent, ColumnRole::Dimension) => is_rounded(value),
            _ => true,
        }
    }

    /// What follows the value in a message.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Null => "looks like a missing value; correct it, or leave it out with --null",
            Self::ErrorCell => {
                "looks like a spreadsheet's error; correct the formula, or leave it out with --null"
            }
            Self::Exponent => {
                "looks like a long number that a spreadsheet has rounded; load the original file, \
                 or export the column as text"
            }
            Self::Total => "looks like a row of totals; remove it, or leave it out with --null",
            Self::Undecoded => {
                "has a character that could not be decoded; load the original file, and name its \
                 encoding with --encoding"
            }
            Self::Garbled => {
                "looks like UTF-8 that --encoding garbles; omit the flag for this file"
            }
        }
    }

    /// The message about `value`, with the flag that loads it all the same.
    pub(crate) fn message(self, value: &str) -> String {
        let flag = shell_flag("--literal", value);
        let value = shown(value);
        let text = self.text();
        format!("{value} {text}. If it is meant as written, add {flag}")
    }
}

/// Whether a value is like `1.23457E+15` or `1e+05`. Without a point or a sign, `12e45` is more
/// likely hexadecimal.
#[inline]
fn has_exponent(value: &str) -> bool {
    let number = value.strip_prefix('-').unwrap_or(value);
    let Some(rest) = after_digits(number).filter(|rest| !rest.is_empty()) else {
        return false;
    };
    let power = match rest.strip_prefix(['.', ',']) {
        Some(fraction) => after_digits(fraction)
            .and_then(|rest| rest.strip_prefix(['e', 'E']))
            .map(|power| power.trim_start_matches(['+', '-'])),
        None => rest
            .strip_prefix(['e', 'E'])
            .and_then(|power| power.strip_prefix('+')),
    };
    power.and_then(after_digits) == Some("")
}

/// Whether a value is like `#SPILL!`, `#WERT!`, `#¿NOMBRE?`, `#NV` or `####`, and no hashtag.
fn is_error_cell(value: &str) -> bool {
    const NOT_AVAILABLE: [&str; 5] = ["NV", "N/D", "N/B", "Н/Д", "GETTING_DATA"];
    value.strip_prefix('#').is_some_and(|rest| {
        rest.ends_with(['!', '?']) && !rest.contains(char::is_lowercase)
            || NOT_AVAILABLE.contains(&rest)
            || rest.len() > 2 && rest.bytes().all(|byte| byte == b'#')
    })
}
