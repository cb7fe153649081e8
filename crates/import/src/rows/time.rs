//! Turns a row's cell into its time.
//!
//! Invariant: a flag that every row would need fails the file, even with `--skip-invalid`.

use super::RowValidator;
use crate::quote::shown;
use crate::value::{NOT_TEXT, Value};
use crate::{FileReadError, RowProblem, TimeFault, Warning};

const MIXED: &str = "is in a column that has both dates and text, as when a spreadsheet has \
    converted only some, with day and month swapped. Import the original again; if the dates are \
    right, name the form of the text with --time-format";

impl RowValidator<'_> {
    /// The time of a row in Unix milliseconds.
    pub(super) fn time(
        &mut self,
        line: u64,
        value: &Value<'_>,
    ) -> Result<Result<i64, RowProblem>, FileReadError> {
        let unusable = |why| Ok(Err(RowProblem::Unusable("time", why)));
        let (times, text) = match (&mut self.times, value) {
            (_, Value::Null) => return unusable("is null"),
            (None, _)
            | (_, Value::Missing | Value::Joined(_) | Value::Number(_) | Value::Rounded(_)) => {
                return unusable("is missing");
            }
            (_, Value::Unusable(NOT_TEXT)) => return unusable("is a duration or a boolean"),
            (_, Value::Unusable(why)) => return unusable(why),
            (Some(times), Value::Time(_)) => (times, ""),
            (Some(times), Value::Text(bytes)) => match str::from_utf8(bytes).map(str::trim) {
                Ok("") => return unusable("is empty"),
                Ok(text) => (times, text),
                Err(_) => return Ok(Err(self.not_text())),
            },
        };
        if let Some(why) = self.survey.ranges.contradiction(text) {
            return self
                .contradiction(line, format!("time {} {why}", shown(text)))
                .map(Err);
        }
        let dated = match value {
            Value::Time(moment) => times.of_stored(*moment),
            _ => times.of_text(text),
        };
        let example = || match value {
            Value::Time(moment) => moment.to_string(),
            _ => text.to_owned(),
        };
        let is_given = (self.options.time.as_ref()).is_some_and(|time| time.format.is_some());
        let fault = match dated {
            Ok(_) if times.is_mixed() && !is_given => {
                return Err(FileReadError::Line(
                    line,
                    format!("time {} {MIXED}", shown(example())),
                ));
            }
            Ok((ms, warning)) => {
                if let Some(kind) = warning.or(times.is_mixed().then_some(Warning::MixedTimes)) {
                    self.warn(line, kind, example().as_bytes())?;
                }
                return Ok(Ok(ms));
            }
            Err(fault) => fault,
        };
        self.time_problem(line, (text, shown(example())), fault)
            .map(Err)
    }

    /// The problem of a time with a `fault`. `text` is empty for a typed date.
    fn time_problem(
        &self,
        line: u64,
        (text, quoted): (&str, String),
        fault: TimeFault,
    ) -> Result<RowProblem, FileReadError> {
        let Some(times) = &self.times else {
            return Ok(RowProblem::Time(quoted, fault));
        };
        let start = times.start_of(text);
        // A total above the rows has its label here.
        let is_words = !text.is_empty() && !text.bytes().any(|byte| byte.is_ascii_digit());
        let is_misfit = matches!(fault, TimeFault::Misfit(_) | TimeFault::Early);
        match self
            .survey
            .dates
            .contradiction(&start)
            .filter(|_| is_misfit)
        {
            Some(why) => self.contradiction(line, format!("time {quoted} {why}")),
            None if fault.lacks_flag() && !times.has_any() && !is_words => Err(
                FileReadError::Line(line, RowProblem::Time(quoted, fault).to_string()),
            ),
            None if is_misfit && times.fits_swapped(&start) => {
                Ok(RowProblem::Time(quoted, TimeFault::Swapped))
            }
            None => Ok(RowProblem::Time(quoted, fault)),
        }
    }
}
