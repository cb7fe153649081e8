//! Recognises rows of totals, which repeat the amounts of other rows.
//!
//! Invariant: a row has totals only if it meets two of three tests: it has a label such as `Total`,
//! it lacks a time, or an amount is the sum of the rows above. One alone is common by chance.

use headcount_model::{DECIMALS, Decimal};

use super::Rows;
use crate::quote::shown;
use crate::{Event, Problem, ReadError, Warning};

/// The labels of such rows in spreadsheets, matched case-insensitively.
const LABELS: [&str; 17] = [
    "totale",
    "totaal",
    "итого",
    "合計",
    "合计",
    "总计",
    "total",
    "totals",
    "subtotal",
    "sub-total",
    "sous-total",
    "gesamtsumme",
    "summe",
    "zwischensumme",
    "gesamt",
    "ergebnis",
    "gesamtergebnis",
];
/// Every label in ASCII contains one of these, in some case.
const STEMS: [[u8; 3]; 4] = [*b"tot", *b"sum", *b"sam", *b"ebn"];
/// Two equal amounts are too common to prove that the second is a sum.
const SUMMANDS_MIN: u64 = 2;
/// The most rows of totals that may end a table, as `Subtotal` and `Total` end an invoice.
const LAST_ROWS_MAX: usize = 10;
/// The relative difference that a total may have, because exports round each row.
const TOLERANCE: f64 = 0.001;

/// Whether a cell looks like the label of a row of totals.
#[inline]
pub(crate) fn is_label(cell: &[u8]) -> bool {
    // A label ends with a word, or has a space after its first word. Most cells are ids, numbers
    // and times, for which this test is enough.
    let ends_with_word = cell
        .last()
        .is_some_and(|last| !last.is_ascii_digit() && *last != b'Z');
    (ends_with_word || cell.first().is_some_and(u8::is_ascii_alphabetic) && cell.contains(&b' '))
        && has_stem(cell)
        && has_label_words(cell)
}

/// Rules out nearly all names and descriptions, much faster than splitting them into words.
fn has_stem(cell: &[u8]) -> bool {
    let mut last_three = 0_u32;
    let ends_stem = |byte: &u8| {
        last_three = last_three >> 8 | u32::from(byte | b' ') << 16;
        let is_it = |&[a, b, c]: &[u8; 3]| u32::from_le_bytes([a, b, c, 0]) == last_three;
        STEMS.iter().any(is_it)
    };
    cell.iter().any(ends_stem) || !cell.is_ascii()
}

fn has_label_words(cell: &[u8]) -> bool {
    let text = str::from_utf8(cell)
        .unwrap_or_default()
        .trim()
        .trim_end_matches(':');
    let is_one = |word: &str| LABELS.iter().any(|label| label.eq_ignore_ascii_case(word));
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    let last = rest
        .rsplit(' ')
        .next()
        .filter(|last| !last.is_empty())
        .unwrap_or(first);
    // Many real names begin with `Total`, but few continue in these ways.
    let rest = rest.trim_matches([' ', '(', ')']);
    let is_currency = rest.len() == 3 && rest.bytes().all(|byte| byte.is_ascii_uppercase());
    let is_qualified = is_currency
        || rest.starts_with("for ")
        || ["général", "general", "geral", "generale"].contains(&rest);
    let is_introduced = ["subtotal", "summe"]
        .iter()
        .any(|word| first.eq_ignore_ascii_case(word));
    // As in AWS's `InvoiceTotal`.
    let is_ended = is_one(last) || last.ends_with("Total") || text == "Sum";
    is_ended || is_introduced || is_one(first) && is_qualified
}

/// The sum of some amounts, and how many of them are not 0.
#[derive(Clone, Copy, Default)]
struct Sum(Decimal, u64);

impl Sum {
    fn add(&mut self, amount: Decimal) {
        *self = Self(self.0 + amount, self.1 + u64::from(amount != Decimal::ZERO));
    }

    fn is(self, amount: Decimal, summands_min: u64) -> bool {
        let [sum, amount] = [self.0, amount].map(|amount| {
            let (whole, fraction) = amount.parts();
            whole as f64 + fraction as f64 / 10_f64.powi(DECIMALS as i32)
        });
        self.1 >= summands_min && (sum - amount).abs() < TOLERANCE * sum.abs()
    }
}

/// The sums of a table so far, and its latest row of totals.
#[derive(Default)]
pub(super) struct Totals {
    /// For each meter: of all rows, and of those after the latest totals.
    sums: Vec<[Sum; 2]>,
    /// The latest label in a row that counted. It is a name, such as a tenant's.
    name: Option<String>,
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

    /// The first of `amounts` that is the sum of at least so many rows above.
    fn sum_among(&self, amounts: &[Option<Decimal>], summands_min: u64) -> Option<Decimal> {
        self.sums.iter().zip(amounts).find_map(|(sums, amount)| {
            amount.filter(|amount| sums.iter().any(|sum| sum.is(*amount, summands_min)))
        })
    }
}

impl Rows<'_> {
    /// Notes the label among the cells of the next row, if it has one.
    pub(crate) fn find_label<'c>(&mut self, mut cells: impl Iterator<Item = &'c [u8]>) {
        let label = cells.find(|cell| is_label(cell) && !self.options.is_literal(cell));
        if let Some(label) = label {
            self.context.label = Some(String::from_utf8_lossy(label).into_owned());
        }
    }

    /// Returns whether a row has totals, and otherwise adds its amounts to the sums.
    pub(super) fn takes_totals(
        &mut self,
        line: u64,
        lacks_time: bool,
        amounts: &[Option<Decimal>],
    ) -> Result<bool, ReadError> {
        let (totals, label) = (&mut self.totals, self.context.label.as_ref());
        let label = label.filter(|label| lacks_time || totals.name.as_ref() != Some(label));
        let sum = || totals.sum_among(amounts, SUMMANDS_MIN);
        let (evidence, is_sure) = match (label, lacks_time) {
            (Some(label), true) => (Some(label.clone()), true),
            (Some(label), false) => (
                totals.sum_among(amounts, 1).map(|_| label.clone()),
                sum().is_some(),
            ),
            (None, true) => (sum().map(|amount| amount.to_string()), true),
            (None, false) => (None, false),
        };
        let Some(evidence) = evidence else {
            for (sums, amount) in totals.sums.iter_mut().zip(amounts) {
                (sums.iter_mut()).for_each(|sum| sum.add(amount.unwrap_or_default()));
            }
            if label.is_some() {
                totals.name = label.cloned();
            }
            return Ok(false);
        };
        (totals.sums.iter_mut()).for_each(|[_, group]| *group = Sum::default());
        totals.pending.push((line, evidence));
        if !is_sure || totals.pending.len() > LAST_ROWS_MAX {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_label_has_a_stem() {
        for label in LABELS.into_iter().chain(["Sum"]) {
            assert!(has_stem(label.as_bytes()), "{label}");
            assert!(has_stem(label.to_uppercase().as_bytes()), "{label}");
        }
        assert!(!has_stem(b"United Kingdom"));
    }
}
