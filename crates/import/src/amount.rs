//! Amounts as exports write them: `1,137`, `1.137,50`, `$5.00` and `(5.00)`.
//!
//! Invariant: only numbers whose separators are correctly placed are accepted. A currency is the
//! only unit that is stripped.

use std::borrow::Cow;

use headcount_model::{Decimal, DecimalError};

use crate::narrow::narrow;

/// Digit group separators other than point and comma.
const SEPARATORS: [char; 6] = [' ', '\u{a0}', '\u{2009}', '\u{202f}', '\'', '’'];
const SYMBOLS: &str = "$€£¥￥₹₩₽₺₪₫₱₴₦฿";
/// Known currencies. Three capitals are not enough: `MIO` and `GIB` change what a number means.
const CURRENCIES: &str = "USD EUR GBP JPY CNY CHF CAD AUD NZD SEK NOK DKK PLN CZK HUF RON INR BRL \
    MXN SGD HKD KRW ZAR TRY ILS AED US$ CA$ AU$ NZ$ HK$ MX$ A$ C$ R$ S$ kr kr. zł Kč Ft Fr.";

// These messages follow `value "…"`.
const NO_NUMBER: &str =
    "is no number; correct it, or leave such values out with --null COLUMN=TEXT";
const DURATION: &str = "is a duration, whose unit is not guessed; export it as a number, such as \
    of seconds";
pub(crate) const MISFIT: &str = "does not fit --decimal; check the flag, or correct the value";
/// The remedy for several currencies in one meter.
pub(crate) const ONE_CURRENCY: &str = "load each currency by itself, into a meter of its own";
pub(crate) const TOO_LARGE: &str = "must be above -10^20 and below 10^20; use a larger unit";

/// Parses a value that the file format stores with a numeric type.
pub(crate) fn stored(text: &str) -> Result<Decimal, &'static str> {
    Decimal::value(text).map_err(|error| match error {
        DecimalError::Form => NO_NUMBER,
        DecimalError::TooLarge(_) => TOO_LARGE,
    })
}

/// Parses trimmed text with `point` as decimal separator. Also returns its currency, or `""`.
pub(crate) fn written(text: &str, point: char) -> Result<(Decimal, &'static str), &'static str> {
    // Most amounts are JSON numbers already.
    if point == '.'
        && let Ok(amount) = Decimal::value(text)
    {
        return Ok((amount, ""));
    }
    let other = if point == '.' { ',' } else { '.' };
    match as_json(text, point) {
        Some((json, currency)) => Ok((stored(&json)?, currency)),
        None if is_duration(text) => Err(DURATION),
        None if as_json(text, other).is_some() => Err(MISFIT),
        None => Err(NO_NUMBER),
    }
}

/// Whether `text` is a number as programs write it.
pub(crate) fn is_plain(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_digit() || b"+-.eE".contains(&byte);
    text.bytes().all(is_plain) && !text.ends_with('-')
}

/// Whether `text` is like `1.23457E+15`: spreadsheets show six digits of a number with twelve or
/// more, and save what they show.
pub(crate) fn is_rounded(text: &str) -> bool {
    let Some((mantissa, power)) = text.contains('E').then(|| text.split_once("E+")).flatten()
    else {
        return false;
    };
    let digits = mantissa.bytes().filter(u8::is_ascii_digit).count();
    digits <= 6 && power.parse().is_ok_and(|power: u32| power >= 11)
}

/// Whether `text` looks like `1-00:00:24`, `2 days, 0:12`, `PT5M` or `1h 30m`.
fn is_duration(text: &str) -> bool {
    const UNITS: &str = "d day days h hr hrs hour hours m min mins minute minutes s sec secs \
        second seconds ms";
    let has_digit = text.contains(|character: char| character.is_ascii_digit());
    let is_iso = text.starts_with('P')
        && !text.contains(|character| !"PTWDHMS.0123456789".contains(character));
    let words =
        text.split(|character: char| character.is_ascii_digit() || " .,:-".contains(character));
    let mut words = words.filter(|word| !word.is_empty()).peekable();
    let has_form = text.contains(':') || words.peek().is_some();
    has_digit && (is_iso || has_form && words.all(|word| UNITS.split(' ').any(|unit| unit == word)))
}

/// The number as JSON writes it, and its currency.
fn as_json(text: &str, point: char) -> Option<(String, &'static str)> {
    let text = if text.is_ascii() {
        Cow::from(text)
    } else {
        text.chars().map(narrow).collect()
    };
    // A CSV export guards a sign, so that spreadsheets do not compute the cell.
    let unguarded = text
        .strip_prefix('\'')
        .filter(|rest| rest.starts_with(['-', '+']));
    let (is_negative, number, currency) = undressed(unguarded.unwrap_or(&text))?;
    // Accounting formats write zero as `$ -`.
    if is_negative && number.is_empty() && !currency.is_empty() {
        return Some(("0".to_owned(), currency));
    }
    let (number, exponent) = number.split_at(number.find(['e', 'E']).unwrap_or(number.len()));
    let (whole, fraction) = number.split_once(point).unwrap_or((number, ""));
    let power = exponent.get(1..).unwrap_or("0");
    let power = power.strip_prefix(['+', '-']).unwrap_or(power);
    let has_digits = whole.len() + fraction.len() > 0 && !power.is_empty();
    if !has_digits || !is_whole(whole, point) || !is_digits(fraction) || !is_digits(power) {
        return None;
    }
    let mut json = String::with_capacity(text.len() + 3);
    json.extend(is_negative.then_some('-'));
    let whole = whole.trim_start_matches('0');
    json.extend(whole.chars().filter(char::is_ascii_digit));
    json.extend([if whole.is_empty() { "0." } else { "." }, fraction]);
    json.extend(["0", exponent]);
    Some((json, currency))
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether `text` is digits: ungrouped, in groups of three, or grouped as in India (`12,34,567`).
fn is_whole(text: &str, point: char) -> bool {
    let Some(separator) = text.chars().find(|character| !character.is_ascii_digit()) else {
        return true;
    };
    let other = if point == '.' { ',' } else { '.' };
    let groups = Vec::from_iter(text.split(separator));
    let [first, middle @ .., last] = &groups[..] else {
        return false;
    };
    let are_of = |size| first.len() <= size && middle.iter().all(|group| group.len() == size);
    (separator == other || SEPARATORS.contains(&separator))
        && groups.iter().all(|group| is_digits(group))
        && matches!(first.as_bytes(), [b'1'..=b'9', ..])
        && last.len() == 3
        && (are_of(3) || are_of(2))
}

/// Strips at most one sign and one currency, in any order: `-$5`, `$ (5)`, `5- EUR`.
fn undressed(mut text: &str) -> Option<(bool, &str, &'static str)> {
    let mut sign = None;
    let mut currency = None;
    loop {
        let is_bare = |edge: Option<char>| edge.is_some_and(|edge| edge.is_ascii_digit());
        if is_bare(text.chars().next()) && is_bare(text.chars().next_back()) {
            break;
        }
        let rest = if let Some(rest) = without_dash_for_cents(text) {
            rest
        } else if let Some((is_negative, rest)) = without_sign(text) {
            sign.replace(is_negative).is_none().then_some(rest)?
        } else if let Some((name, rest)) = without_currency(text) {
            currency.replace(name).is_none().then_some(rest)?
        } else {
            break;
        };
        text = rest.trim();
    }
    Some((sign == Some(true), text, currency.map_or("", usual_name)))
}

/// One name for a currency that a column may spell in several ways.
pub(crate) fn usual_name(currency: &str) -> &str {
    match currency {
        "USD" | "US$" => "$",
        "EUR" => "€",
        "GBP" => "£",
        other => other,
    }
}

/// In `12,-` and `12.–` the dash means zero cents, not a minus sign.
fn without_dash_for_cents(text: &str) -> Option<&str> {
    let rest = text.trim_end_matches(['-', '\u{2013}', '\u{2014}', '\u{2212}']);
    let whole = rest.trim_end().strip_suffix([',', '.'])?;
    (rest.len() < text.len() && whole.ends_with(|last: char| last.is_ascii_digit()))
        .then_some(rest.trim_end())
}

/// The currency in the number format of a spreadsheet's cell, or `""`.
#[cfg(feature = "xlsx")]
pub(crate) fn currency_of_format(code: &str) -> &str {
    // As in `[$€-407]`. Without a currency, the brackets only name a locale.
    let (plain, named) = code.split_once("[$").unwrap_or((code, ""));
    let (named, rest) = named.split_once(']').unwrap_or_default();
    let named = named.split('-').next().filter(|name| !name.is_empty());
    let symbols = SYMBOLS.split_inclusive(|_| true);
    let mut known = CURRENCIES.rsplit(' ').chain(symbols);
    (named.or_else(|| known.find(|currency| plain.contains(currency) || rest.contains(currency))))
        .map_or("", usual_name)
}

fn without_sign(text: &str) -> Option<(bool, &str)> {
    const MINUS: [char; 3] = ['-', '\u{2013}', '\u{2212}'];
    let inner = text
        .strip_prefix('(')
        .and_then(|rest| rest.strip_suffix(')'));
    let negative = inner.or(text.strip_prefix(MINUS));
    let negative = negative
        .or(text.strip_suffix(MINUS))
        .map(|rest| (true, rest));
    negative.or(text.strip_prefix('+').map(|rest| (false, rest)))
}

fn without_currency(text: &str) -> Option<(&'static str, &str)> {
    let symbols = SYMBOLS.split_inclusive(|_| true);
    // Search in reverse, so that `kr.` is tried before `kr`.
    CURRENCIES.rsplit(' ').chain(symbols).find_map(|name| {
        let rest = text.strip_prefix(name).or(text.strip_suffix(name))?;
        Some((name, rest))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_number_has_the_same_value_when_it_is_rewritten() {
        for sign in ["", "-"] {
            for digits in [
                "0",
                "10",
                "1.250",
                "0.0000000000025",
                "99999999999999999999",
            ] {
                for power in ["", "e0", "E+2", "e-13"] {
                    let text = format!("{sign}{digits}{power}");
                    let (json, currency) = as_json(&text, '.').expect("a number");
                    assert_eq!((stored(&json), currency), (stored(&text), ""), "{text}");
                }
            }
        }
    }
}
