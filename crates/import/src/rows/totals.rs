//! Recognises rows of totals, which repeat the amounts of other rows.
//!
//! Invariant: a row is left out only if it meets two of three tests: it has a label such as
//! `Total`, it lacks a time, or an amount is the sum of the rows above. A row that may be either
//! usage or totals is invalid.

use headcount_model::{DECIMALS, Decimal};

use super::Rows;
use crate::label::Label;
use crate::quote::shown;
use crate::{Event, Problem, ReadError, Warning};

/// Two equal amounts are too common to prove that the second is a sum.
const SUMMANDS_MIN: u64 = 2;
/// The most rows of totals that may end a table, as `Subtotal` and `Total` end an invoice.
const LAST_ROWS_MAX: usize = 10;
/// The relative difference that a total may have, because exports round each row.
const TOLERANCE: f64 = 0.001;

/// What a row has beside its label and amounts.
#[derive(Clone, Copy)]
pub(super) struct Keys {
    pub lacks_time: bool,
    /// Whether its id and tenant are valid.
    pub has_names: bool,
    /// Whether its id or tenant is like those of other rows. Exports give totals none.
    pub is_own: bool,
}

/// What becomes of a row.
#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    Ordinary,
    /// Invalid.
    Doubtful,
    /// Left out if it ends the table, and otherwise invalid.
    Totals,
}

/// `summands` is the number of rows above whose sum the row has.
fn judge(label: Option<Label>, keys: Keys, summands: u64) -> Verdict {
    let is_sum = summands >= SUMMANDS_MIN;
    match (label, keys.lacks_time) {
        (None, true) if is_sum && !keys.is_own => Verdict::Totals,
        (Some(Label::Whole), true) => Verdict::Totals,
        (Some(_), true) if is_sum => Verdict::Totals,
        (Some(Label::Ending), true) if !keys.has_names => Verdict::Totals,
        (Some(Label::Ending), true) if summands > 0 && !keys.is_own => Verdict::Totals,
        (Some(Label::Whole), false) if is_sum => Verdict::Totals,
        (Some(Label::Whole), false) if summands > 0 => Verdict::Doubtful,
        (Some(Label::Ending), false) if is_sum && !keys.is_own => Verdict::Totals,
        (Some(Label::Ending), false) if is_sum || summands > 0 && !keys.is_own => Verdict::Doubtful,
        (Some(Label::Mention), false) if is_sum && !keys.is_own => Verdict::Doubtful,
        // A total may include taxes or the rows of other files, or precede its rows.
        (Some(Label::Whole), false) if keys.has_names && !keys.is_own => Verdict::Doubtful,
        _ => Verdict::Ordinary,
    }
}

/// The sum of some amounts, and how many of them are not 0.
#[derive(Clone, Copy, Default)]
struct Sum(Decimal, u64);

impl Sum {
    fn add(&mut self, amount: Decimal) {
        *self = Self(self.0 + amount, self.1 + u64::from(amount != Decimal::ZERO));
    }

    /// The number of summands if this sum is `amount`, and otherwise 0.
    fn summands_of(self, amount: Decimal) -> u64 {
        let [sum, amount] = [self.0, amount].map(|amount| {
            let (whole, fraction) = amount.parts();
            whole as f64 + fraction as f64 / 10_f64.powi(DECIMALS as i32)
        });
        self.1 * u64::from((sum - amount).abs() < TOLERANCE * sum.abs())
    }
}

/// The sums of a table so far, and its latest row of totals.
#[derive(Default)]
pub(super) struct Totals {
    /// For each meter: of all rows, and of those after the latest totals.
    sums: Vec<[Sum; 2]>,
    /// The latest label in a row that counted. It is a name, such as a tenant's.
    name: Option<String>,
    /// Whether a row has counted.
    has_rows: bool,
    /// The line of a doubtful first row. Its label is a name only if all rows have it.
    doubtful_first: Option<u64>,
    /// The line and the label or amount of each row of totals that no other row follows yet.
    pending: Vec<(u64, String)>,
}

impl Totals {
    pub(super) fn new(meters: usize) -> Self {
        Self {
            sums: vec![Default::default(); meters],
            ..Self::default()
        }
    }

    /// For each of `amounts` that is not 0, the number of rows above whose sum it is.
    fn summands(&self, amounts: &[Option<Decimal>]) -> impl Iterator<Item = u64> {
        self.sums
            .iter()
            .zip(amounts)
            .filter_map(|([all, group], amount)| {
                let amount = amount.filter(|amount| *amount != Decimal::ZERO)?;
                Some(all.summands_of(amount).max(group.summands_of(amount)))
            })
    }

    /// Adds an ordinary row. Fails if the row shows that the first row has totals.
    fn add(&mut self, label: Option<&str>, amounts: &[Option<Decimal>]) -> Result<(), ReadError> {
        if let (Some(line), Some(name)) = (self.doubtful_first, &self.name)
            && label != Some(name)
        {
            return Err(ReadError::Line(
                line,
                Problem::Subtotals(shown(name)).to_string(),
            ));
        }
        for (sums, amount) in self.sums.iter_mut().zip(amounts) {
            (sums.iter_mut()).for_each(|sum| sum.add(amount.unwrap_or_default()));
        }
        self.has_rows = true;
        // A total of 0 matches no sum, which does not make its label a name.
        let has_usage = || {
            amounts
                .iter()
                .flatten()
                .any(|amount| *amount != Decimal::ZERO)
        };
        if label.is_some() && (self.doubtful_first.is_some() || has_usage()) {
            self.name = label.map(str::to_owned);
        }
        Ok(())
    }
}

impl Rows<'_> {
    /// Notes the clearest label among the cells of the next row, if it has one.
    pub(crate) fn find_label<'c>(&mut self, cells: impl Iterator<Item = &'c [u8]>) {
        let name = self.totals.name.as_deref().map(str::as_bytes);
        let rank = |cell: &[u8]| Some((Label::of(cell)?, Some(cell) != name));
        let mut best = (self.context.label.as_ref()).and_then(|label| rank(label.as_bytes()));
        for cell in cells {
            let rank = rank(cell);
            if rank > best && !self.options.is_literal(cell) {
                best = rank;
                self.context.label = Some(String::from_utf8_lossy(cell).into_owned());
            }
        }
    }

    /// Returns whether a row has or may have totals, and otherwise adds its amounts to the sums.
    pub(super) fn takes_totals(
        &mut self,
        line: u64,
        keys: Keys,
        amounts: &[Option<Decimal>],
    ) -> Result<bool, ReadError> {
        let (totals, text) = (&mut self.totals, self.context.label.as_deref());
        let label = text.filter(|text| keys.lacks_time || totals.name.as_deref() != Some(text));
        let label = label.and_then(|text| Label::of(text.as_bytes()));
        // Beside a label, some columns may have averages. Without one, all must have sums.
        let summands = match (label, keys.lacks_time) {
            (Some(_), _) => totals.summands(amounts).max(),
            (None, true) => totals.summands(amounts).min(),
            (None, false) => None,
        };
        let verdict = judge(label, keys, summands.unwrap_or(0));
        let is_first = verdict == Verdict::Doubtful && !totals.has_rows;
        if is_first {
            totals.doubtful_first = Some(line);
        }
        if verdict == Verdict::Ordinary || is_first {
            return totals.add(text, amounts).map(|()| false);
        }
        (totals.sums.iter_mut()).for_each(|[_, group]| *group = Sum::default());
        let amount = || amounts.iter().flatten().next().map(Decimal::to_string);
        let evidence = text.map(str::to_owned).or_else(amount);
        totals.pending.push((line, evidence.unwrap_or_default()));
        if verdict == Verdict::Doubtful || totals.pending.len() > LAST_ROWS_MAX {
            self.refuse_subtotals()?;
        }
        Ok(true)
    }

    /// Refuses the latest rows of totals, because they do not end the table.
    #[inline]
    pub(super) fn refuse_subtotals(&mut self) -> Result<(), ReadError> {
        let mut pending = std::mem::take(&mut self.totals.pending).into_iter();
        pending.try_for_each(|(line, text)| self.invalid(line, &Problem::Subtotals(shown(text))))
    }

    /// Ends a table, and leaves its last rows out if they have totals.
    pub(crate) fn end_table(&mut self) -> Result<(), ReadError> {
        if self.backlog.is_some() {
            return Ok(());
        }
        let ended = std::mem::replace(&mut self.totals, Totals::new(self.options.meters()));
        ended.pending.into_iter().try_for_each(|(line, text)| {
            self.warn(line, Warning::Totals, text.as_bytes())?;
            self.tell(Event::Null)
        })
    }
}
