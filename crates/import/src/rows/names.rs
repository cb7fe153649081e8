//! Turns cells into ids and tenants, and refuses those that an export has changed.
//!
//! Invariant: a value that stands for several others, such as `NULL` or `1.23457E+15`, would merge
//! their rows. It counts only with `--literal`, or in an export of the service's own readings.

use std::borrow::Cow;

use headcount_model::{BYTE_ORDER_MARK, NameError, csv_unescaped};

use super::RowValidator;
use crate::options::ColumnRole;
use crate::quote::shown;
use crate::suspect::Suspect;
use crate::total::is_label;
use crate::value::{NOT_TEXT, Value};
use crate::{FileFormat, FileReadError, RowProblem, Warning};

impl RowValidator<'_> {
    /// The id or the tenant in a cell.
    pub(super) fn name<'v>(
        &self,
        role: ColumnRole,
        value: &'v Value<'_>,
        check: impl Fn(&str) -> Result<(), NameError>,
    ) -> Result<Cow<'v, str>, RowProblem> {
        let what = role.name();
        let text = match value {
            Value::Text(bytes) => {
                let cell = str::from_utf8(bytes).map_err(|_| self.not_text())?;
                self.unescaped(what, cell)?
            }
            Value::Joined(bytes) => str::from_utf8(bytes).map_err(|_| self.not_text())?.into(),
            Value::Number(text) | Value::Rounded(text) => Cow::from(&**text),
            Value::Null => return Err(RowProblem::NoValue(what, "is null")),
            Value::Missing => return Err(RowProblem::NoValue(what, "is missing")),
            Value::Time(_) => return Err(RowProblem::Unusable(what, NOT_TEXT)),
            Value::Unusable(why) => return Err(RowProblem::Unusable(what, why)),
        };
        match check(&text) {
            Ok(()) => self.refuse_suspect(role, &text).map(|()| text),
            Err(NameError::Empty) => Err(RowProblem::NoValue(what, "must not be empty")),
            Err(error) => Err(RowProblem::Name(what, error, shown(&*text))),
        }
    }

    /// Whether the row has its names exactly as the service takes or exports them. An export with
    /// another delimiter has been through a spreadsheet.
    #[inline]
    pub(super) fn has_exact_names(&self) -> bool {
        self.is_own_export && (!self.is_text_table() || self.detected.delimiter == Some(','))
    }

    /// Fails if `text` can't be trusted in this role.
    #[inline]
    pub(crate) fn refuse_suspect(&self, role: ColumnRole, text: &str) -> Result<(), RowProblem> {
        let as_id = || (role == ColumnRole::Id && is_label(text)).then_some(Suspect::Total);
        let suspect = match Suspect::of(text).or_else(as_id) {
            _ if self.is_garbled(text) => Suspect::Garbled,
            Some(suspect) if suspect.is_refused_as(role, text) && !self.has_exact_names() => {
                suspect
            }
            _ => return Ok(()),
        };
        if self.options.is_literal(text.as_bytes()) {
            return Ok(());
        }
        Err(RowProblem::Suspect(role.name(), text.to_owned(), suspect))
    }

    /// Warns of an id or a tenant that counts as written, but may not be meant so.
    #[inline]
    pub(crate) fn check_spelling(&mut self, line: u64, value: &str) -> Result<(), FileReadError> {
        match self.warning_of(value).filter(|_| !self.has_exact_names()) {
            Some(kind) => self.warn(line, kind, value.as_bytes()),
            None => Ok(()),
        }
    }

    pub(super) fn warning_of(&self, value: &str) -> Option<Warning> {
        let json = [FileFormat::Json.name(), FileFormat::Ndjson.name()];
        let may_be_escaped = || !self.is_own_export && !json.contains(&self.detected.format);
        if csv_unescaped(value).is_some() && !self.reads_shown() && may_be_escaped() {
            return Some(Warning::Escaped);
        }
        let marked = value
            .starts_with(BYTE_ORDER_MARK)
            .then_some(Warning::Marked);
        let null = Suspect::is_null(value).then_some(Warning::Null);
        let kind = Warning::of(value).or(marked).or(null);
        kind.filter(|_| !self.options.is_literal(value.as_bytes()))
    }

    /// Detects UTF-8 that was decoded as a single-byte encoding. Real text in such an encoding is
    /// hardly ever valid UTF-8 by chance.
    #[inline]
    fn is_garbled(&self, value: &str) -> bool {
        self.options.encoding.is_some_and(|encoding| {
            encoding.is_single_byte()
                && !value.is_ascii()
                && self.detected.encoding == Some(encoding.name())
                && str::from_utf8(&encoding.encode(value).0).is_ok()
        })
    }
}
