//! What an expiry would do, and the objections to it. Does no I/O.
//!
//! Invariant: no objection depends on a clock, and a horizon that does not rise meets none.

use headcount_model::Decimal;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::carry::{NAMED_BALANCES_MAX, NamedBalance, Wallets};
use super::hidden::Hidden;
use crate::cli::counts::listing::visible;
use crate::cli::output::table::table;
use crate::cli::usage::with_commas;

/// Shown to whoever still has to decide.
const CONSEQUENCES: &str = "\
This cannot be undone. Periods that begin before the horizon can no longer be read.
The service does not know your books: close and finalize those periods first (close --final-before).
A limit without `from` gets 410. The Python and TypeScript clients add `from` to a balance limit.";

/// A meter's amounts in a period, over all tenants.
#[derive(Default)]
pub(super) struct Amounts {
    pub count: Decimal,
    pub sum: Decimal,
}

/// A meter on both sides of the new horizon.
#[derive(Default)]
pub(super) struct MeterSplit {
    pub meter: String,
    pub expiring: Amounts,
    pub staying: Amounts,
    /// The first tenants whose expiring or whole sum is negative, with that sum.
    pub balances: Vec<(String, Decimal)>,
    /// The number of further such tenants.
    pub unnamed_balances: u64,
    pub wallets: Option<Wallets>,
    pub hidden: Hidden,
}

impl MeterSplit {
    fn carried(&self) -> Option<&Wallets> {
        self.wallets.as_ref().filter(|wallets| wallets.is_requested)
    }

    pub(super) fn note_expiring_sum(&mut self, tenant: &str, sum: Decimal) {
        if sum >= Decimal::ZERO || self.carried().is_some() {
            return;
        }
        if self.balances.len() < NAMED_BALANCES_MAX {
            self.balances.push((tenant.to_owned(), sum));
        } else {
            self.unnamed_balances += 1;
        }
    }
}

pub(super) struct Plan {
    /// The horizon after the expiry.
    pub horizon: Timestamp,
    /// The horizon now, if there is one and the key may read it.
    pub current: Option<Timestamp>,
    pub allows_most: bool,
    /// The zone in which the horizon is shown.
    pub zone: TimeZone,
    /// All meters, or why they can't be read. Empty unless the horizon rises.
    pub meters: Result<Vec<MeterSplit>, &'static str>,
    /// Names the tenants that may have meters besides those, too many to read.
    pub unchecked: Option<String>,
}

impl Plan {
    pub(super) fn rises(&self) -> bool {
        Some(self.horizon) > self.current
    }

    pub(super) fn carried(&self) -> Vec<&Wallets> {
        self.meters
            .iter()
            .flatten()
            .filter_map(MeterSplit::carried)
            .collect()
    }

    /// The reasons why the expiry needs `--force`.
    pub(super) fn objections(&self) -> Vec<String> {
        let meters = match &self.meters {
            _ if !self.rises() => return Vec::new(),
            Err(why) => return vec![format!("the amounts can't be checked, because {why}")],
            Ok(meters) => meters,
        };
        let (mut objections, [mut expiring, mut staying]) = (Vec::new(), counts(meters));
        // The readings of an interrupted carry must not make its repeat fail.
        for wallets in self.carried() {
            expiring = expiring + Decimal::from(-wallets.tally.halves[0]);
            staying = staying + Decimal::from(-wallets.tally.halves[1]);
        }
        if meters.is_empty() && self.unchecked.is_none() {
            objections.push("the service has no readings, so check --url");
        } else if !meters.is_empty() && staying <= expiring && !self.allows_most {
            objections.push(
                "half of all amounts or more would expire, so check the date (--allow-most lifts \
                 only this guard)",
            );
        }
        if meters.iter().any(|split| !split.balances.is_empty()) {
            objections.push(
                "negative sums would expire, so carry prepaid balances forward first (--carry \
                 METER), or name the meters in which they are refunds (--allow-negative METER)",
            );
        }
        let of_carries = meters
            .iter()
            .filter_map(|split| carry_objection(split.wallets.as_ref()?));
        let of_hidden = meters.iter().flat_map(|split| {
            let flag = split.carried().map(|wallets| &wallets.flag);
            split.hidden.objections(&split.meter, flag)
        });
        objections
            .into_iter()
            .map(str::to_owned)
            .chain(of_carries)
            .chain(of_hidden)
            .chain(self.unchecked.iter().map(|tenants| {
                format!(
                    "there are too many meters and dimensions to check all amounts of {tenants}, \
                     so look for balances in those readings (`headcount readings`)"
                )
            }))
            .collect()
    }

    /// The text of the prompt and the dry run, without a final line end.
    pub(super) fn text_with_consequences(&self) -> String {
        if self.rises() {
            format!("{}\n\n{CONSEQUENCES}", self.text())
        } else {
            self.text()
        }
    }

    /// The horizons and the amounts, without a final line end.
    pub(super) fn text(&self) -> String {
        let horizon = self.shown(self.horizon);
        if !self.rises() {
            return format!(
                "The horizon is already {horizon}, and never falls.\nNo more amounts expire. This \
                 writes the horizon to every partition again, and purges."
            );
        }
        let current = self
            .current
            .map(|at| format!("Current horizon: {}\n", self.shown(at)));
        let lack = |tenants| format!("This may lack meters of {}.\n", visible(tenants, true));
        let amounts = match &self.meters {
            Ok(meters) => {
                amounts_table(meters)
                    + &self.unchecked.as_deref().map(lack).unwrap_or_default()
                    + &carried_table(&self.carried())
                    + &balances_table(meters)
            }
            Err(why) => format!("The amounts are unknown, because {why}.\n"),
        };
        let current = current.unwrap_or_default();
        format!("{current}New horizon: {horizon}\n\n{}", amounts.trim_end())
    }

    pub(super) fn json(&self) -> Value {
        let amounts =
            |side: &Amounts| json!({"count": side.count.to_string(), "sum": side.sum.to_string()});
        let meter = |split: &MeterSplit| {
            let (expiring, staying) = (amounts(&split.expiring), amounts(&split.staying));
            json!({"meter": split.meter, "expiring": expiring, "staying": staying})
        };
        let meters = self.meters.as_ref().ok();
        json!({
            "current_horizon": self.current.map(|at| at.to_string()),
            "new_horizon": self.horizon.to_string(),
            "meters": meters.map(|meters| meters.iter().map(meter).collect::<Value>()),
            "carried": self.meters.iter().flatten().filter_map(carried_json).collect::<Value>(),
            "objections": self.objections(),
        })
    }

    fn shown(&self, instant: Timestamp) -> String {
        let local = self.zone.to_datetime(instant);
        let zone = self.zone.iana_name().unwrap_or_default();
        format!("{} {} {zone} ({instant})", local.date(), local.time())
    }
}

fn carry_objection(wallets: &Wallets) -> Option<String> {
    let flag = &wallets.flag;
    if !wallets.dropped.is_empty() {
        let dropped = wallets.dropped.join(",");
        Some(format!(
            "{flag} would merge the wallets of the previous carry, so add {dropped}"
        ))
    } else if !wallets.is_requested && wallets.tally.was_unsettled {
        Some(format!(
            "balances that were carried before would be wrong, so add {flag}"
        ))
    } else {
        None
    }
}

fn carried_json(split: &MeterSplit) -> Option<Value> {
    let (wallets, hidden) = (split.carried()?, &split.hidden);
    let merged = Vec::from_iter(hidden.credits.iter().map(|credit| &credit.dimension));
    let balance = |NamedBalance {
                       tenant,
                       dimensions,
                       sum,
                   }: &NamedBalance| {
        let sum = sum.to_string();
        json!({"tenant": tenant, "dimensions": dimensions, "sum": sum})
    };
    Some(json!({
        "meter": wallets.flag.meter,
        "balances": wallets.tally.named.iter().map(balance).collect::<Value>(),
        "more_balances": wallets.tally.unnamed,
        "open_reservations": hidden.open_reservations.to_string(),
        "merged_dimensions": merged,
    }))
}

fn carried_table(carried: &[&Wallets]) -> String {
    let mut rows = vec![["METER", "TENANT", "CARRIED SUM"].map(str::to_owned)];
    for Wallets { flag, tally, .. } in carried {
        let meter = || visible(&flag.meter, true).into_owned();
        for balance in &tally.named {
            let mut owner = balance.tenant.clone();
            for (name, value) in &balance.dimensions {
                owner.extend([" ", name, "=", value]);
            }
            rows.push([
                meter(),
                visible(&owner, true).into_owned(),
                number(balance.sum),
            ]);
        }
        if let more @ 1.. = tally.unnamed {
            rows.push([meter(), format!("and {more} more"), String::new()]);
        }
    }
    if rows.len() == 1 {
        return String::new();
    }
    format!("\n{}", table(2, rows))
}

/// How many amounts expire and stay, over all meters.
fn counts(meters: &[MeterSplit]) -> [Decimal; 2] {
    meters
        .iter()
        .fold([Decimal::ZERO; 2], |[expiring, staying], split| {
            [
                expiring + split.expiring.count,
                staying + split.staying.count,
            ]
        })
}

fn number(amount: Decimal) -> String {
    let text = amount.to_string();
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    with_commas(whole) + fraction
}

fn amounts_table(meters: &[MeterSplit]) -> String {
    let head = ["METER", "EXPIRING AMOUNTS", "SUM", "STAYING AMOUNTS", "SUM"];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(meters.iter().map(|split| {
        [
            visible(&split.meter, true).into_owned(),
            number(split.expiring.count),
            number(split.expiring.sum),
            number(split.staying.count),
            number(split.staying.sum),
        ]
    }));
    let [expiring, staying] = counts(meters).map(number);
    rows.push(["all meters", &expiring, "", &staying, ""].map(str::to_owned));
    table(1, rows)
}

fn balances_table(meters: &[MeterSplit]) -> String {
    let mut rows = vec![["METER", "TENANT", "EXPIRING SUM"].map(str::to_owned)];
    for split in meters {
        let meter = || visible(&split.meter, true).into_owned();
        for (tenant, sum) in &split.balances {
            rows.push([meter(), visible(tenant, true).into_owned(), number(*sum)]);
        }
        if let more @ 1.. = split.unnamed_balances {
            rows.push([meter(), format!("and {more} more"), String::new()]);
        }
    }
    if rows.len() == 1 {
        return String::new();
    }
    format!(
        "\nThese negative sums may be prepaid balances, and would be lost:\n{}",
        table(2, rows)
    )
}
