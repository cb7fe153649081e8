//! Finds the decimal separator of a column of amounts.
//!
//! Invariant: a column has one separator. A cell with another contradicts it.

use headcount_model::Decimal;

use super::{AmbiguousCell, SettledSpelling, Witness};
use crate::amount::{self, MISFIT};
use crate::value::Value;

/// Why a cell is no amount of its column.
pub(crate) enum Misread {
    /// The cell is wrong by itself.
    Cell(&'static str),
    /// The cell is an amount, but contradicts an earlier one.
    Contradiction(String),
}

#[derive(Clone, Default)]
pub(crate) struct AmountSurvey {
    point: Option<char>,
    /// The cell that settled `point`; `None` if `--decimal` did.
    proof: Option<Witness>,
    /// The first cell such as `1,250`, while `point` is unknown.
    doubt: Option<Witness>,
    /// Whether such a cell is in a row that is left out. Only its report needs the separator.
    pub(super) has_idle_doubt: bool,
    /// Whether a doubtful cell is no plain number.
    has_formatted_doubt: bool,
    /// Whether the decision matters, because a cell was doubtful or has a comma.
    is_notable: bool,
    is_told: bool,
}

impl AmountSurvey {
    pub(super) fn new(point: Option<char>) -> Self {
        Self {
            point,
            ..Self::default()
        }
    }

    /// The separator. While it is unknown, only cells that read alike with both are read.
    pub(super) fn point(&self) -> char {
        self.point.unwrap_or('.')
    }

    pub(crate) fn take(&mut self, line: u64, text: &str) {
        if self.point.is_some() || text.bytes().all(|byte| byte.is_ascii_digit()) {
            return;
        }
        let is_plain = amount::is_plain(text);
        let [by_point, by_comma] = ['.', ','].map(|point| amount::written(text, point).ok());
        let point = match (by_point, by_comma) {
            _ if by_point == by_comma => return,
            // Nobody groups the thousands before an exponent.
            (Some(_), Some(_)) if !(is_plain && text.contains(['e', 'E'])) => {
                self.doubt.get_or_insert_with(|| Witness::new(line, text));
                self.has_formatted_doubt |= !is_plain;
                return;
            }
            (Some(_), _) => '.',
            (None, _) => ',',
        };
        self.is_notable = self.doubt.take().is_some() || point == ',';
        (self.point, self.proof) = (Some(point), Some(Witness::new(line, text)));
    }

    /// Takes a cell of a row that is left out, which waits for the column but has no say in it.
    pub(crate) fn take_left_out(&mut self, text: &str) {
        self.has_idle_doubt |= self.point.is_none() && text.contains(['.', ',']);
    }

    /// Takes doubtful cells such as `1.250` for plain numbers, if all of them are like that.
    pub(super) fn assume_plain(&mut self) {
        if self.doubt.is_some() && !self.has_formatted_doubt {
            (self.point, self.proof) = (Some('.'), self.doubt.take());
        }
    }

    pub(super) fn has_doubt(&self) -> bool {
        self.doubt.is_some() || self.has_idle_doubt && self.point.is_none()
    }

    pub(super) fn doubt(&self) -> Option<AmbiguousCell> {
        Some(AmbiguousCell {
            what: "value",
            witness: self.doubt.clone()?,
            flags: "the character before the decimals, with --decimal '.' or --decimal ','"
                .to_owned(),
        })
    }

    /// Reads a cell that is not in doubt. Also returns its currency, or `""`.
    pub(crate) fn read(&self, text: &str) -> Result<(Decimal, &'static str), Misread> {
        amount::written(text, self.point()).map_err(|why| match &self.proof {
            Some(proof) if why == MISFIT => Misread::Contradiction(format!(
                "has another decimal separator than {proof}; correct one of them, or name the \
                 right one with --decimal"
            )),
            _ => Misread::Cell(why),
        })
    }

    /// The decision, once, and only if it has changed how `cell` or an earlier one is read.
    pub(crate) fn untold(&mut self, cell: &Value<'_>) -> Option<SettledSpelling> {
        self.is_notable |= !self.is_told && cell.filled().is_some_and(|text| text.contains(&b','));
        let proof = self.proof.as_ref();
        let witness = proof.filter(|_| self.is_notable && !self.is_told)?.clone();
        self.is_told = true;
        let flag = format!("--decimal '{}'", self.point());
        Some(SettledSpelling { witness, flag })
    }
}
