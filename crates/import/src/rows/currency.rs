//! Reads a column of currencies that no flag selects, so that a load can refuse to add them up.
//!
//! Invariant: the column is read only beside a value column whose whole name means money. Tokens,
//! or a converted `amount_usd`, add up whatever the row's currency is.

use super::Rows;
use crate::amount::usual_name;
use crate::suspect::Suspect;
use crate::value::Value;
use crate::{Event, ReadError};

const MONEY: &str = "amount cost price total subtotal charge fee revenue spend tax net gross";
/// What may stand before or after one of [`MONEY`].
const QUALIFIERS: &str = "total net gross unit line billed effective blended unblended due paid \
    transaction invoice payment order cents micros value";
/// The number of characters of a cell that are compared and shown.
const CURRENCY_CHARS_MAX: usize = 40;

/// Splits a name such as `data.Net Amount` into its parent and its letters: `data`, `netamount`.
fn split(name: &str) -> (String, String) {
    let name = name.to_lowercase().replace([' ', '_', '-'], "");
    let (parent, last) = name.rsplit_once(['.', '/']).unwrap_or(("", &name));
    (parent.to_owned(), last.to_owned())
}

fn is_money(letters: &str) -> bool {
    let rests = |word| [letters.strip_prefix(word), letters.strip_suffix(word)];
    let mut rests = MONEY.split(' ').flat_map(rests).flatten();
    rests.any(|rest| rest.is_empty() || QUALIFIERS.split(' ').any(|word| word == rest))
}

/// How well the column `name` fits as the currency of the column `value`; `None` if it does not.
fn fit(name: &str, value: &str) -> Option<u8> {
    let ((parent, name), (its_parent, value)) = (split(name), split(value));
    let has_money = is_money(&value) || value == "value" && is_money(&split(&parent).1);
    let rank = match name.trim_end_matches("code").strip_suffix("currency")? {
        "" => 0,
        "billing" => 1,
        of if of == value => 2,
        _ => return None,
    };
    (has_money && parent == its_parent).then_some(rank)
}

impl Rows<'_> {
    /// Which of the columns `names` has the currency of a meter, unless a flag selects that one.
    pub(crate) fn currency_column(&self, names: &[impl AsRef<str>]) -> Option<usize> {
        // A void must accept the files of a wrong load.
        let readings = self.options.readings.as_ref();
        let values = &readings.filter(|_| !self.options.for_void)?.values;
        let ranks = names.iter().enumerate().filter_map(|(at, name)| {
            let fits = values.iter().map(|it| fit(name.as_ref(), &it.column));
            Some((self.is_wanted(name.as_ref()), fits.max()??, at))
        });
        let (is_wanted, _, at) = ranks.max()?;
        (!is_wanted).then_some(at)
    }

    /// Notes the next row's cell of that column.
    pub(crate) fn note_currency(&mut self, cell: &Value<'_>) {
        let cell = cell.filled().unwrap_or_default();
        cell.clone_into(&mut self.context.currency);
    }

    /// Reports the currency of a row that counts, unless the row before had the same.
    pub(super) fn tell_currency(&mut self, line: u64) -> Result<(), ReadError> {
        if self.context.currency == self.told_currency {
            return Ok(());
        }
        self.told_currency.clone_from(&self.context.currency);
        let text = String::from_utf8_lossy(self.told_currency.trim_ascii()).to_uppercase();
        if Suspect::is_null(&text) || text.trim_matches('-').is_empty() {
            return Ok(());
        }
        let text = String::from_iter(text.escape_debug().take(CURRENCY_CHARS_MAX));
        self.tell(Event::Currency {
            line,
            meter: None,
            currency: usual_name(&text),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_currency_fits_only_beside_a_whole_name_of_money() {
        for (name, value) in [
            ("Currency", "Net Amount"),
            ("currency_code", "amount_cents"),
            ("BillingCurrency", "BilledCost"),
            ("price_currency", "price"),
            ("lineItem/CurrencyCode", "lineItem/UnblendedCost"),
            ("data.amount.currency", "data.amount.value"),
        ] {
            assert!(fit(name, value).is_some(), "{name} {value}");
        }
        for value in "amount_usd|Amount (€)|total_tokens|UsageAmount|a.cost|value".split('|') {
            assert_eq!(fit("currency", value), None, "{value}");
        }
        assert_eq!(fit("fee_currency", "amount"), None);
    }
}
