//! Reports the units of amounts, so that a load can refuse to add up a tenant's two currencies.
//!
//! Invariant: a column of currencies is read unless a flag selects one, whatever the amounts are.

use super::RowValidator;
use super::export::lists_readings;
use crate::amount::{ONE_CURRENCY, usual_name};
use crate::suspect::Suspect;
use crate::value::Value;
use crate::{FileReadError, ReaderEvent, Unit};

/// The number of characters of a cell that are compared and shown.
const UNIT_CHARS_MAX: usize = 64;
const BY_CURRENCY: &str = "name the column of currencies with --dimension-column, and group every \
    total of money by it";
const BY_METER: &str = "omit --value-column, so that each value of the export counts in its meter";

/// The letters before `currency` in a name such as `Billing Currency` or `cost.currencyCode`.
fn qualifier(name: &str) -> Option<String> {
    let letters = letters(name);
    let (before, after) = letters.rsplit_once("currency")?;
    ["", "code", "isocode", "id", "name", "symbol"]
        .contains(&after)
        .then_some(())?;
    (!before.ends_with("con")).then(|| before.to_owned())
}

fn letters(name: &str) -> String {
    (name.to_lowercase()).replace(|letter: char| !letter.is_alphanumeric(), "")
}

impl RowValidator<'_> {
    /// Which of the columns `names` has the unit of the amounts, unless a flag selects that one.
    pub(crate) fn currency_column(&self, names: &[String]) -> Option<usize> {
        let values = self.options.value_columns();
        let ranks = names.iter().enumerate().filter_map(|(at, name)| {
            let before = match name.as_str() {
                "meter" if lists_readings(names) => String::new(),
                _ => qualifier(name)?,
            };
            // The currency of another object is not that of the amounts.
            let parent = &name[..name.rfind(['.', '/']).map_or(0, |at| at + 1)];
            values
                .iter()
                .find(|it| letters(&it.column).starts_with(&letters(parent)))?;
            // `price_currency` fits `price` best. `payout_currency` is only the last resort.
            let is_its = |column: &str| !before.is_empty() && letters(column).starts_with(&before);
            let is_own = values.iter().any(|it| is_its(&it.column));
            let own_name = before.strip_prefix(&letters(parent)).unwrap_or(&before);
            let is_other = !is_own && !matches!(own_name, "" | "billing");
            let fit = (!is_own || own_name.is_empty(), own_name != "billing");
            Some((is_other, !self.is_wanted(name), fit, at))
        });
        let (_, is_unused, _, at) = ranks.min()?;
        is_unused.then_some(at)
    }

    /// Notes the next row's cell of that column.
    pub(crate) fn note_currency(&mut self, cell: &Value<'_>) {
        let cell = cell.filled().unwrap_or_default();
        cell.clone_into(&mut self.context.currency);
    }

    /// Reports the units of a row that counts: the `symbols` of its amounts, and that cell.
    pub(super) fn tell_units(
        &mut self,
        line: u64,
        tenant: &str,
        symbols: &[(usize, &str)],
    ) -> Result<(), FileReadError> {
        let unit = |meter, name, remedy| ReaderEvent::Unit {
            line,
            unit: Unit {
                tenant,
                meter,
                name,
                remedy,
            },
        };
        for (at, symbol) in symbols {
            self.tell(unit(
                &self.options.value_columns()[*at].name,
                symbol,
                ONE_CURRENCY,
            ))?;
        }
        if self.context.currency.is_empty() {
            return Ok(());
        }
        let cell = String::from_utf8_lossy(self.context.currency.trim_ascii());
        let text = String::from_iter(cell.escape_debug().take(UNIT_CHARS_MAX));
        let code = text.to_uppercase();
        if self.is_own_export {
            self.tell(unit("", &text, BY_METER))
        } else if Suspect::is_null(&code) || code.trim_matches('-').is_empty() {
            Ok(())
        } else {
            self.tell(unit("", usual_name(&code), BY_CURRENCY))
        }
    }
}
