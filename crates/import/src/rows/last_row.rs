//! Detects a file's last row that is the total of the others, although no label says so.
//!
//! Invariant: it only warns, because an amount can equal the sum before it by chance.

use headcount_model::{DECIMALS, Decimal};

/// Two equal amounts are too common to suspect the second.
const SUMMANDS_MIN: u64 = 2;
/// The relative difference that a total may have, because exports round each row.
const TOLERANCE: f64 = 0.001;

/// The amounts of one column so far.
#[derive(Clone, Default)]
pub(super) struct RunningSum {
    /// The sum of all rows but the last, and how many of them are not 0.
    sum: Decimal,
    summands: u64,
    last: Decimal,
    last_line: u64,
}

impl RunningSum {
    pub(super) fn push(&mut self, line: u64, amount: Decimal) {
        self.sum = self.sum + self.last;
        self.summands += u64::from(self.last != Decimal::ZERO);
        (self.last, self.last_line) = (amount, line);
    }

    /// The line and the amount of the last row, if it is the sum of the others.
    pub(super) fn total(&self) -> Option<(u64, Decimal)> {
        let [sum, last] = [self.sum, self.last].map(|amount| {
            let (whole, fraction) = amount.parts();
            whole as f64 + fraction as f64 / 10_f64.powi(DECIMALS as i32)
        });
        let is_total = self.summands >= SUMMANDS_MIN && (sum - last).abs() < TOLERANCE * sum.abs();
        is_total.then_some((self.last_line, self.last))
    }
}
