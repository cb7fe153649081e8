//! Reads a column of currencies that no flag selects, so that a load can refuse to add them up.
//!
//! Invariant: the column is read only beside a value column whose whole name means money. Tokens,
//! or a converted `amount_usd`, add up whatever the row's currency is.

use super::Rows;
use crate::suspect::Suspect;
use crate::value::Value;
use crate::{Event, ReadError, amount};

// Names are compared in lower case, and without anything but their letters.
const CURRENCIES: &str = "currency currencycode billingcurrency ccy";
const MONEY: &str = "amount cost price total subtotal charge fee revenue spend tax net gross";
/// What may stand before or after one of [`MONEY`].
const QUALIFIERS: &str = "total net gross unit line billed effective due paid";

/// Splits a name such as `data.Net Amount` into its parent and its letters: `data`, `netamount`.
fn split(name: &str) -> (String, String) {
    let name = name.to_lowercase();
    let (parent, last) = name.rsplit_once('.').unwrap_or(("", &name));
    (
        parent.to_owned(),
        last.replace(|it| !char::is_alphabetic(it), ""),
    )
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn is_money(letters: &str) -> bool {
    let rests = |word| [letters.strip_prefix(word), letters.strip_suffix(word)];
    let mut rests = MONEY.split(' ').flat_map(rests).flatten();
    rests.any(|rest| rest.is_empty() || is_among(rest, QUALIFIERS))
}

impl Rows<'_> {
    /// Whether the column `name` has the currency of a meter, and no flag selects it.
    pub(crate) fn has_currencies(&self, name: &str) -> bool {
        let (parent, letters) = split(name);
        let readings = self.options.readings.iter();
        let mut values = readings
            .flat_map(|it| &it.values)
            .map(|it| split(&it.column));
        // A void must accept the files of a wrong load.
        is_among(&letters, CURRENCIES)
            && !self.options.for_void
            && !self.is_wanted(name)
            && values.any(|(its_parent, value)| its_parent == parent && is_money(&value))
    }

    /// Reports a cell of that column, unless it is no currency or repeats the one before.
    pub(crate) fn take_currency(&mut self, line: u64, cell: &Value<'_>) -> Result<(), ReadError> {
        let Some(cell) = cell.filled().filter(|cell| *cell != self.currency_cell) else {
            return Ok(());
        };
        cell.clone_into(&mut self.currency_cell);
        let code = String::from_utf8_lossy(cell.trim_ascii()).to_uppercase();
        if Suspect::is_null(&code) || !amount::is_currency(&code) {
            return Ok(());
        }
        self.tell(Event::Currency {
            line,
            meter: None,
            currency: amount::usual_name(&code),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_name_means_money() {
        for name in [
            "amount",
            "Net Amount",
            "amount_due",
            "BilledCost",
            "a.price",
        ] {
            assert!(is_money(&split(name).1), "{name}");
        }
        for name in [
            "amount_usd",
            "total_tokens",
            "UsageAmount",
            "cost.n",
            "unit",
        ] {
            assert!(!is_money(&split(name).1), "{name}");
        }
    }
}
