//! Exact amounts and their sums, with twelve decimals.
//!
//! Invariant: parsing rounds once, half to even, and never uses a float. A sum of 10^17 values does
//! not overflow.

use std::fmt;
use std::ops::{Add, Neg};

use thiserror::Error;

/// The number of decimals that are kept.
pub const DECIMALS: usize = 12;
/// Maximum number of integer digits of a value.
const VALUE_DIGITS: i64 = 20;
/// Maximum number of digits that always fit in a `u64`.
const U64_DIGITS: usize = 19;
/// Maximum number of integer digits of a sum.
const SUM_DIGITS: i64 = 37;
const ONE: u64 = 10_u64.pow(DECIMALS as u32);
/// The value of the last digit of a fraction, by the number of its digits.
const SCALES: [u64; DECIMALS + 1] = {
    let mut scales = [ONE; _];
    let mut at = 1;
    while at <= DECIMALS {
        scales[at] = scales[at - 1] / 10;
        at += 1;
    }
    scales
};

/// Why a text is not an amount. Each message is worded to follow the field's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecimalError {
    /// The text is not a JSON number.
    #[error("must be a number like 820, -0.0125 or 1.5e3, without separators or a unit")]
    Form,
    /// The number has more integer digits than this limit.
    #[error("must be above -10^{0} and below 10^{0}; use a larger unit")]
    TooLarge(i64),
}

/// A fixed-point amount. Its text form has neither an exponent nor trailing zeros.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Decimal {
    /// The floor of the amount, so that the derived ordering is numeric.
    whole: i128,
    fraction: u64,
}

impl Decimal {
    /// Zero.
    pub const ZERO: Self = Self {
        whole: 0,
        fraction: 0,
    };

    /// Parses the value of a reading: a JSON number with a magnitude below 10^20.
    ///
    /// # Errors
    /// If `text` is not a JSON number, or is out of range.
    #[inline]
    pub fn value(text: &str) -> Result<Self, DecimalError> {
        Self::read(text, VALUE_DIGITS)
    }

    /// Parses a sum: a JSON number with a magnitude below 10^37.
    ///
    /// # Errors
    /// If `text` is not a JSON number, or is out of range.
    pub fn sum(text: &str) -> Result<Self, DecimalError> {
        Self::read(text, SUM_DIGITS)
    }

    /// Whether the amount is in the range allowed for a reading's value.
    pub fn is_value(self) -> bool {
        self.has_digits(VALUE_DIGITS as u32)
    }

    /// Whether the amount has at most `digits_max` integer digits.
    #[inline]
    pub(crate) fn has_digits(self, digits_max: u32) -> bool {
        self.max(-self).whole < 10_i128.pow(digits_max)
    }

    /// Formats the amount, in a third of the time that `write!` takes.
    #[inline]
    pub(crate) fn write_to(self, out: &mut impl fmt::Write) -> fmt::Result {
        let size = self.max(-self);
        let mut digits = itoa::Buffer::new();
        if self.whole < 0 {
            out.write_char('-')?;
        }
        out.write_str(match u64::try_from(size.whole) {
            Ok(whole) => digits.format(whole),
            Err(_) => digits.format(size.whole.unsigned_abs()),
        })?;
        if size.fraction == 0 {
            return Ok(());
        }
        // The leading 1 keeps the zeros after the point.
        out.write_char('.')?;
        out.write_str(digits.format(ONE + size.fraction)[1..].trim_end_matches('0'))
    }

    /// The floor of the amount, and the remainder in units of 10^-12.
    pub fn parts(self) -> (i128, u64) {
        (self.whole, self.fraction)
    }

    /// The inverse of [`parts`](Self::parts); `None` if `fraction` is 10^12 or more.
    pub fn from_parts(whole: i128, fraction: u64) -> Option<Self> {
        (fraction < ONE).then_some(Self { whole, fraction })
    }

    #[inline]
    fn read(text: &str, digits_max: i64) -> Result<Self, DecimalError> {
        let unsigned = text.strip_prefix('-');
        let number = UnsignedLiteral::of(unsigned.unwrap_or(text)).ok_or(DecimalError::Form)?;
        let is_in_range = |amount: &Decimal| amount.whole < 10_i128.pow(digits_max as u32);
        let amount = (number.short()).or_else(|| number.rounded(digits_max).filter(is_in_range));
        let amount = amount.ok_or(DecimalError::TooLarge(digits_max))?;
        Ok(if unsigned.is_some() { -amount } else { amount })
    }
}

/// A JSON number without its sign.
struct UnsignedLiteral<'t> {
    whole: &'t [u8],
    fraction: &'t [u8],
    exponent: i64,
}

impl<'t> UnsignedLiteral<'t> {
    #[inline(always)]
    fn of(text: &'t str) -> Option<Self> {
        let digits = |text: &'t [u8]| {
            let count = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
            (count > 0).then(|| text.split_at(count))
        };
        let (whole, rest) =
            digits(text.as_bytes()).filter(|&(whole, _)| !matches!(whole, [b'0', _, ..]))?;
        let (fraction, rest) = rest
            .strip_prefix(b".")
            .map_or(Some((&[][..], rest)), digits)?;
        let (sign, (exponent, rest)) = match rest {
            [b'e' | b'E', b'-', rest @ ..] => (-1, digits(rest)?),
            [b'e' | b'E', b'+', rest @ ..] | [b'e' | b'E', rest @ ..] => (1, digits(rest)?),
            _ => (1, (&[][..], rest)),
        };
        // Saturate: no text has enough digits for a larger exponent to change the result.
        let add = |sum: i64, digit: &u8| (sum * 10 + i64::from(digit - b'0')).min(1 << 48);
        rest.is_empty().then(|| Self {
            whole,
            fraction,
            exponent: sign * exponent.iter().fold(0, add),
        })
    }

    /// The number, if it needs no rounding and its integer digits fit in a `u64`, like nearly all.
    #[inline(always)]
    fn short(&self) -> Option<Decimal> {
        let scale = SCALES.get(self.fraction.len())?;
        let add = |sum, digit: &u8| sum * 10 + u64::from(digit - b'0');
        (self.exponent == 0 && self.whole.len() <= U64_DIGITS).then(|| Decimal {
            whole: self.whole.iter().fold(0, add).into(),
            fraction: self.fraction.iter().fold(0, add) * scale,
        })
    }

    /// Rounds to `DECIMALS` places; `None` if there are more than `digits_max` integer digits.
    fn rounded(&self, digits_max: i64) -> Option<Decimal> {
        let all = || {
            self.whole
                .iter()
                .chain(self.fraction)
                .map(|digit| digit - b'0')
        };
        let Some(zeros) = all().position(|digit| digit != 0) else {
            return Some(Decimal::ZERO);
        };
        let point = self.whole.len() as i64 - zeros as i64 + self.exponent;
        (point <= digits_max).then_some(())?;
        let leading = (-point).clamp(0, DECIMALS as i64 + 1) as usize;
        let mut digits = std::iter::repeat_n(0, leading).chain(all().skip(zeros));
        let mut next = || digits.next().unwrap_or(0);
        let whole = (0..point).fold(0, |sum, _| sum * 10 + i128::from(next()));
        let fraction = (0..DECIMALS).fold(0, |sum, _| sum * 10 + u64::from(next()));
        let is_up = match next() {
            5 => fraction % 2 == 1 || digits.any(|digit| digit != 0),
            digit => digit > 5,
        };
        let up = Decimal::from_parts(0, is_up.into())?;
        Some(Decimal { whole, fraction } + up)
    }
}

impl From<i64> for Decimal {
    fn from(whole: i64) -> Self {
        Self {
            whole: whole.into(),
            fraction: 0,
        }
    }
}

impl Add for Decimal {
    type Output = Self;

    #[inline]
    fn add(self, other: Self) -> Self {
        let fraction = self.fraction + other.fraction;
        let carry = fraction >= ONE;
        // Only a corrupt file can cause an overflow, and corrupt files must not cause a panic.
        let whole = self.whole.wrapping_add(other.whole);
        Self {
            whole: whole.wrapping_add(carry.into()),
            fraction: if carry { fraction - ONE } else { fraction },
        }
    }
}

impl Neg for Decimal {
    type Output = Self;

    #[inline]
    fn neg(self) -> Self {
        match self.fraction {
            0 => Self {
                whole: self.whole.wrapping_neg(),
                fraction: 0,
            },
            fraction => Self {
                whole: !self.whole,
                fraction: ONE - fraction,
            },
        }
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_to(f)
    }
}

impl fmt::Debug for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_is_rounded_half_to_even_and_written_plainly() {
        for (text, written) in [
            ("-0", "0"),
            ("1.50", "1.5"),
            ("-0.0125", "-0.0125"),
            ("1.5e-7", "0.00000015"),
            ("12E+3", "12000"),
            ("0.30000000000000004", "0.3"),
            ("9007199254740993", "9007199254740993"),
            ("0.0000000000005", "0"),
            ("0.0000000000015", "0.000000000002"),
            ("-0.0000000000025", "-0.000000000002"),
            ("0.00000000000250001", "0.000000000003"),
            ("0.00000000000009", "0"),
            ("0.9999999999995", "1"),
            ("0e99999999999999999999999", "0"),
            ("9e-99999999999999999999999", "0"),
            ("0.00000000000000000001e20", "1"),
        ] {
            let read = Decimal::value(text).map(|amount| amount.to_string());
            assert_eq!(read.as_deref(), Ok(written), "{text}");
        }
    }

    #[test]
    fn other_text_is_refused() {
        for text in [
            "", "-", "NaN", "1,5", "+1", "01", ".5", "5.", " 1", "1e", "1e+-2", "١",
        ] {
            assert_eq!(Decimal::value(text), Err(DecimalError::Form), "{text}");
        }
        for text in [
            "1e20",
            "-1e20",
            "99999999999999999999.9999999999995",
            "1e9999999999999999999",
        ] {
            assert_eq!(
                Decimal::value(text),
                Err(DecimalError::TooLarge(20)),
                "{text}"
            );
        }
    }

    #[test]
    fn the_greatest_values_add_up_without_wrapping() {
        let greatest = Decimal::value("99999999999999999999.999999999999").expect("valid");
        let sum = (0..56).fold(greatest, |sum, _| sum + sum);
        let text = "7205759403792793599999999999999927942.405962072064";
        assert_eq!(
            (sum.to_string(), Decimal::sum(text)),
            (text.to_owned(), Ok(sum))
        );
    }

    proptest! {
        #[test]
        fn it_adds_and_compares_as_integers_do(one: i64, other: i64) {
            let of = |units: i128| Decimal::value(&format!("{units}e-12")).expect("valid");
            let one = i128::from(one);
            let other = i128::from(other);
            prop_assert_eq!(of(one) + -of(other), of(one - other));
            prop_assert_eq!(of(one).cmp(&of(other)), one.cmp(&other));
            prop_assert_eq!(Decimal::value(&of(one).to_string()), Ok(of(one)));
        }
    }
}
