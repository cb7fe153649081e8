//! The two signs of a row of totals: its amount, and the word `Total`.
//!
//! Invariant: the word alone never leaves a row out.

use headcount_model::{DECIMALS, Decimal};

/// The relative difference that a total may have, because exports round each row.
const TOLERANCE: f64 = 0.001;
/// The number of different results of [`shape`].
pub(crate) const SHAPES: usize = 4;

/// Whether `amount` could be the total of rows whose amounts add up to `sum`.
pub fn is_near(amount: Decimal, sum: Decimal) -> bool {
    let [amount, sum] = [amount, sum].map(|amount| {
        let (whole, fraction) = amount.parts();
        whole as f64 + fraction as f64 / 10_f64.powi(DECIMALS as i32)
    });
    (amount - sum).abs() < TOLERANCE * sum.abs()
}

/// Whether a cell has the word, as `Subtotal` and `Total_Rows` do, but `TotalEnergies` does not.
pub fn says_total(cell: &[u8]) -> bool {
    let mut places = cell.windows(5).enumerate();
    places.any(|(at, part)| {
        let is_word = |rest: &[u8]| !rest.first().is_some_and(u8::is_ascii_alphabetic);
        let rest = &cell[at + part.len()..];
        part.eq_ignore_ascii_case(b"total") && is_word(rest.strip_prefix(b"s").unwrap_or(rest))
    })
}

/// Whether an id is a label, such as `Grand Total:` or `Total users: 3`. No real id is like that,
/// whereas a tenant may well be.
#[inline]
pub(crate) fn is_label(id: &str) -> bool {
    let id = id.trim_matches(['*', ':', ' ']);
    let is_count = || id.contains(": ") && id.ends_with(|last: char| last.is_ascii_digit());
    let labels = ["total", "totals", "subtotal", "grand total"];
    labels.iter().any(|label| label.eq_ignore_ascii_case(id))
        || id
            .get(..6)
            .is_some_and(|word| word.eq_ignore_ascii_case("total "))
            && is_count()
}

/// Whether a cell is like `r17` or `a@b.example`, and unlike the words that a total or a footer has
/// for an id.
pub(crate) fn is_like_id(cell: &[u8]) -> bool {
    let is_in_no_word = |byte: &u8| byte.is_ascii_digit() || b"@/.".contains(byte);
    cell.iter().any(is_in_no_word) && !cell.contains(&b' ') && !says_total(cell)
}

/// Whether an id has a digit, and whether it has a space: a number below [`SHAPES`].
pub(crate) fn shape(id: &[u8]) -> usize {
    usize::from(id.iter().any(u8::is_ascii_digit)) + 2 * usize::from(id.contains(&b' '))
}
