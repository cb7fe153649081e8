//! The text and the JSON of an expiry's plan.
//!
//! Invariant: names are escaped, because senders choose them.

use headcount_expire::{
    ExpiringAmounts, ExpiryPlan, MeterSplit, NamedBalance, Wallets, amount_counts,
};
use headcount_model::Decimal;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use crate::cli::counts::listing::visible;
use crate::cli::output::table::table;
use crate::cli::usage::with_commas;

/// Shown to whoever still has to decide.
const CONSEQUENCES: &str = "\
This cannot be undone. Periods that begin before the horizon can no longer be read.
The service does not know your books: close and finalize those periods first (close --final-before).
A limit without `from` gets 410. The Python and TypeScript clients add `from` to a balance limit.";

/// The text of the prompt and the dry run, without a final line end.
pub(super) fn text_with_consequences(plan: &ExpiryPlan, zone: &TimeZone) -> String {
    if plan.rises() {
        format!("{}\n\n{CONSEQUENCES}", text(plan, zone))
    } else {
        text(plan, zone)
    }
}

/// The horizons and the amounts, without a final line end.
pub(super) fn text(plan: &ExpiryPlan, zone: &TimeZone) -> String {
    let horizon = shown(zone, plan.horizon);
    if !plan.rises() {
        return format!(
            "The horizon is already {horizon}, and never falls.\nNo more amounts expire. This \
             writes the horizon to every partition again, and purges."
        );
    }
    let current = plan
        .current
        .map(|at| format!("Current horizon: {}\n", shown(zone, at)));
    let lack = |tenants| format!("This may lack meters of {}.\n", visible(tenants, true));
    let amounts = match &plan.meters {
        Ok(meters) => {
            amounts_table(meters)
                + &plan.unchecked.as_deref().map(lack).unwrap_or_default()
                + &carried_table(&plan.carried())
                + &balances_table(meters)
        }
        Err(why) => format!("The amounts are unknown, because {why}.\n"),
    };
    let current = current.unwrap_or_default();
    format!("{current}New horizon: {horizon}\n\n{}", amounts.trim_end())
}

pub(super) fn json(plan: &ExpiryPlan) -> Value {
    let amounts = |side: &ExpiringAmounts| {
        let count = side.count.to_string();
        json!({"count": count, "sum": side.sum.to_string()})
    };
    let meter = |split: &MeterSplit| {
        let expiring = amounts(&split.expiring);
        let staying = amounts(&split.staying);
        json!({"meter": split.meter, "expiring": expiring, "staying": staying})
    };
    let meters = plan.meters.as_ref().ok();
    json!({
        "current_horizon": plan.current.map(|at| at.to_string()),
        "new_horizon": plan.horizon.to_string(),
        "meters": meters.map(|meters| meters.iter().map(meter).collect::<Value>()),
        "carried": plan.meters.iter().flatten().filter_map(carried_json).collect::<Value>(),
        "objections": plan.objections(),
    })
}

fn shown(zone: &TimeZone, instant: Timestamp) -> String {
    let local = zone.to_datetime(instant);
    let zone = zone.iana_name().unwrap_or_default();
    format!("{} {} {zone} ({instant})", local.date(), local.time())
}

fn carried_json(split: &MeterSplit) -> Option<Value> {
    let wallets = split.carried()?;
    let hidden = &split.hidden;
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
    let [expiring, staying] = amount_counts(meters).map(number);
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
