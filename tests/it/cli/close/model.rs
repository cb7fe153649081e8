//! Random readings, corrections, voids, reservations, carries, new meters, expiries and flags,
//! compared with a model of the books.
//!
//! Invariant: the model knows only what was posted. It reads neither the service nor the folder.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Books, Node, assert_warns, by_value, items, output, parsed, post};
use crate::checker::Dice;

const FIRST_MONTH: u64 = 3;
const IDS: u64 = 40;
/// Senders begin to use this meter after the second closing, also in closed periods.
const NEW_METER: &str = "gpu";
const RESERVED: (&str, &str) = ("headcount_reserved", "true");
const CARRIED: (&str, &str) = ("carry", "in-2020-01-01T00:00:00Z");
/// A sender's own use of the dimension of carries.
const HAND_LUGGAGE: (&str, &str) = ("carry", "in-cabin");
const CHARGES: [&str; 6] = [
    "cost",
    "cost:distinct:user",
    "cost:max",
    "cost:latest",
    "ms",
    "ms:max",
];

/// Among the readings of one id and meter, the least counts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Reading {
    id: u64,
    revision: Reverse<u64>,
    month: u64,
    day: u64,
    values: BTreeMap<&'static str, i64>,
    dimensions: BTreeMap<&'static str, &'static str>,
}

impl Reading {
    fn random(dice: &mut Dice, revisions: u64) -> Self {
        let meters = [
            &["cost"][..],
            &["cost", "ms"],
            &["ms"],
            &["cost", NEW_METER],
        ];
        let meters = dice.of(&meters[..if revisions > 2 { 4 } else { 3 }]);
        let user = dice.of(&["", "ann", "bob", "cy"]);
        let marks = [RESERVED, RESERVED, CARRIED, HAND_LUGGAGE];
        let mark = marks.get(dice.below(10) as usize).copied();
        let revision = dice.below(revisions);
        // The service would drop it from a correction.
        let mark = mark.filter(|mark| *mark != RESERVED || revision == 0);
        let dimensions = [("model", dice.of(&["", "l", "s"])), ("user", user)];
        let dimensions = dimensions.into_iter().chain(mark);
        Self {
            id: dice.below(IDS),
            revision: Reverse(revision),
            month: FIRST_MONTH - 1 + dice.below(8),
            day: 1 + dice.below(2),
            values: meters
                .iter()
                .map(|meter| (*meter, dice.below(15) as i64 - 3))
                .collect(),
            dimensions: dimensions.filter(|(_, text)| !text.is_empty()).collect(),
        }
    }

    fn is_memo(&self) -> bool {
        let has = |(name, text)| self.dimensions.get(name) == Some(&text);
        has(CARRIED) || (has(RESERVED) && self.revision.0 == 0)
    }

    fn is_cancelled(&self, meter: &str) -> bool {
        self.revision.0 > 0 && self.dimensions.is_empty() && self.values[meter] == 0
    }

    fn is_report(&self) -> bool {
        self.revision.0 > 2 || !self.values.keys().all(|meter| self.is_cancelled(meter))
    }

    fn json(&self, tenant: &str, values: &Value) -> Value {
        json!({
            "tenant": tenant, "id": self.id.to_string(), "revision": self.revision.0,
            "time": time(self.month, self.day), "values": values, "dimensions": self.dimensions,
        })
    }
}

fn time(month: u64, day: u64) -> String {
    format!("2025-{month:02}-{day:02}T00:00:00Z")
}

#[derive(Default)]
struct Service {
    readings: BTreeSet<Reading>,
    voided: BTreeSet<u64>,
}

impl Service {
    /// Posts the same readings and voids to the node and to the model.
    async fn change(&mut self, node: &Node, tenant: &str, dice: &mut Dice, month: u64) {
        // After only a few changes, most periods are not listed.
        let count = if month == FIRST_MONTH {
            50
        } else {
            dice.of(&[2, 25])
        };
        let new = Vec::from_iter((0..count).map(|_| Reading::random(dice, month - 2)));
        let body = new.iter().map(|new| new.json(tenant, &json!(new.values)));
        post(node, "/readings", body.collect()).await;
        self.readings.extend(new);
        let id = dice.below(IDS);
        post(node, "/readings/voids", items(tenant, id, 2)).await;
        self.voided.extend([id, id + 1]);
    }

    fn counting(&self, meter: &str, month: u64) -> Vec<&Reading> {
        let mut readings = Vec::from_iter(&self.readings);
        readings.retain(|reading| reading.values.contains_key(meter));
        readings.dedup_by_key(|reading| reading.id);
        readings.retain(|reading| reading.month == month && !self.voided.contains(&reading.id));
        readings.retain(|reading| !reading.is_memo());
        readings
    }
}

fn measure(meter: &str, suffix: &str, readings: &[&Reading]) -> i64 {
    let all = readings.iter();
    let values = all.clone().map(|reading| reading.values[meter]);
    match suffix {
        "" => values.sum(),
        "max" => values.max().unwrap_or(0),
        "latest" => {
            let reports = all.filter(|reading| reading.is_report());
            let timed = reports.map(|reading| (reading.day, reading.values[meter]));
            timed.max().unwrap_or_default().1
        }
        _ => {
            let users = all.filter_map(|reading| reading.dimensions.get("user"));
            BTreeSet::from_iter(users).len() as i64
        }
    }
}

#[derive(Default)]
struct Period {
    month: u64,
    charges: BTreeSet<&'static str>,
    is_grouped: bool,
    /// The value and the count, by charge and model.
    billed: BTreeMap<(&'static str, Option<&'static str>), (i64, i64)>,
    /// By id and meter.
    entries: BTreeMap<(u64, &'static str), Value>,
}

impl Period {
    /// Any charge of the meter.
    fn charge(&self, meter: &str) -> Option<&'static str> {
        let mut charges = self.charges.iter().copied();
        charges.find(|charge| meter_of(charge) == meter)
    }

    /// The rows that the closing of `month` must have for this period.
    fn close(&mut self, service: &Service, tenant: &str, month: u64) -> Vec<Value> {
        let mut rows = Vec::new();
        self.entries.clear();
        for &charge in &self.charges {
            let (meter, suffix) = charge.split_once(':').unwrap_or((charge, ""));
            let is_grouped = self.is_grouped && suffix.is_empty();
            let mut groups = BTreeMap::from([None, Some("l"), Some("s")].map(|key| (key, vec![])));
            for reading in service.counting(meter, self.month) {
                let model = reading.dimensions.get("model").filter(|_| is_grouped);
                groups.entry(model.copied()).or_default().push(reading);
                let entry =
                    reading.json(tenant, &json!({meter: reading.values[meter].to_string()}));
                self.entries.insert((reading.id, meter), entry);
            }
            for (model, readings) in groups {
                let now = (measure(meter, suffix, &readings), readings.len() as i64);
                let before = self.billed.insert((charge, model), now).unwrap_or_default();
                let row = json!({
                    "tenant": tenant, "meter": charge, "adjustment": self.month < month,
                    "dimensions": if is_grouped { json!({"model": model}) } else { json!({}) },
                    "from": time(self.month, 1), "to": time(self.month + 1, 1),
                    "value": (now.0 - before.0).to_string(), "count": now.1 - before.1,
                    "period_total": now.0.to_string(),
                });
                rows.extend((now != before).then_some(row));
            }
        }
        rows
    }
}

/// Stops the charges with a random prefix, and adds or resumes others. Returns the flags.
fn change_charges(charges: &mut BTreeSet<&'static str>, dice: &mut Dice) -> String {
    let prefix = dice.of(&["cost", "cost:", "ms", "none"]);
    let (of_cost, of_ms) = CHARGES.split_at(4);
    let mut added = vec![dice.of(of_cost), dice.of(of_ms)];
    added.retain(|charge| !charge.starts_with(prefix));
    let mut flags = format!(" --meter {}", added.join(" --meter "));
    for charge in charges.clone() {
        if charge.starts_with(prefix) {
            flags += &format!(" --stop-meter {charge}");
            charges.remove(charge);
        }
    }
    charges.extend(added);
    flags
}

fn meter_of(charge: &str) -> &str {
    charge.split_once(':').map_or(charge, |(meter, _)| meter)
}

/// The meters that the books remember as free.
#[derive(Default)]
struct Free {
    meters: BTreeSet<&'static str>,
    has_all_others: bool,
}

impl Free {
    /// The meters that have usage in `open`, and are neither billed now nor free.
    fn omitted(&self, service: &Service, open: &[Period]) -> Vec<&'static str> {
        let is_omitted = |meter: &&str| {
            let has_usage = |period: &Period| {
                let readings = service.counting(meter, period.month);
                readings.iter().any(|reading| !reading.is_cancelled(meter))
            };
            let is_free = self.has_all_others || self.meters.contains(meter);
            let is_billed = open.last().is_some_and(|new| new.charge(meter).is_some());
            !is_free && !is_billed && open.iter().any(has_usage)
        };
        let meters = ["cost", "ms", NEW_METER].into_iter();
        meters.filter(is_omitted).collect()
    }

    /// Frees the meters that the last of `periods` stops.
    fn add_stopped(&mut self, periods: &[Period]) {
        if let [.., previous, new] = periods {
            let meters = previous.charges.iter().copied().map(meter_of);
            self.meters
                .extend(meters.filter(|meter| new.charge(meter).is_none()));
        }
    }

    /// Returns the flags that answer a refusal. They may add a charge to the last of `open`.
    fn declare(&mut self, service: &Service, open: &mut [Period], dice: &mut Dice) -> String {
        if dice.below(5) == 0 {
            self.has_all_others = true;
            return " --ignore-other-meters".to_owned();
        }
        let mut flags = String::new();
        let new = open.len() - 1;
        if self.omitted(service, open).contains(&NEW_METER) && dice.below(2) == 0 {
            open[new].charges.insert(NEW_METER);
            flags += &format!(" --meter {NEW_METER}");
        }
        for meter in self.omitted(service, open) {
            flags += &format!(" --ignore-meter {meter}");
            self.meters.insert(meter);
        }
        flags
    }
}

/// What the closings have met, so that a test can tell that it has covered something.
#[derive(Default)]
struct Coverage {
    /// The closings whose open periods had a gap.
    gaps: usize,
    refusals: usize,
    /// The memo entries that were replaced.
    replaced_memos: usize,
}

/// Whether a meter is stopped and resumed within these periods.
fn has_gap(periods: &[Period]) -> bool {
    ["cost", "ms"].into_iter().any(|meter| {
        let ranges =
            periods.split(|period| !period.charges.iter().any(|text| text.starts_with(meter)));
        ranges.filter(|range| !range.is_empty()).count() > 1
    })
}

/// Expires all or a part of a closed month. Returns the number of periods that must become final.
fn expire(node: &Node, month: u64, dice: &mut Dice) -> u64 {
    let last = FIRST_MONTH.max(month - 1 - dice.below(3));
    let (month, day) = dice.of(&[(last, 2), (last + 1, 1)]);
    output(
        node.url(),
        &format!("expire --before {} --yes --force", time(month, day)),
    );
    last + 1 - FIRST_MONTH
}

/// Compares the entries of all closings with the model, and deletes those of final periods.
fn check_entries(books: &Books, entries: &mut Vec<Value>, periods: &[Period], first_open: usize) {
    let closings = books.closings();
    entries.extend(super::entries(closings.last().expect("a closing")));
    let kept = periods.iter().flat_map(|period| period.entries.values());
    assert_eq!(by_value(entries), by_value(&Vec::from_iter(kept.cloned())));
    for closing in &closings[..first_open] {
        let _ = std::fs::remove_file(closing.join("entries.ndjson.gz"));
    }
}

async fn close_months(node: &Node, seed: u64, expires: bool, coverage: &mut Coverage) {
    let mut dice = Dice::seeded(seed);
    let books = Books::new();
    let tenant = &format!("t{seed}");
    let mut service = Service::default();
    let mut periods = Vec::new();
    let mut free = Free::default();
    let mut charges = BTreeSet::new();
    let mut first_open = 0;
    let mut entries = Vec::new();
    for month in FIRST_MONTH..FIRST_MONTH + 6 {
        service.change(node, tenant, &mut dice, month).await;
        // Another tenant shows that the names are no typos, whatever the dice have left out.
        let witness = serde_json::json!({
            "tenant": "witness", "id": month, "time": time(month, 28),
            "values": {"cost": 1, "ms": 1, NEW_METER: 1}, "dimensions": {"model": "l", "user": "u"},
        });
        post(node, "/readings", witness).await;
        let from = time(month, 1);
        let to = time(month + 1, 1);
        let by = dice.of(&["", "model"]);
        let mut flags = format!("--json --tenant {tenant} --from {from} --to {to} --by={by}");
        flags += dice.of(&["", "", "", " --recheck"]);
        flags += &change_charges(&mut charges, &mut dice);
        periods.push(Period {
            month,
            charges: charges.clone(),
            is_grouped: !by.is_empty(),
            ..Period::default()
        });
        let already_final = first_open;
        if expires && month > FIRST_MONTH && dice.below(2) == 0 {
            first_open = first_open.max(expire(node, month, &mut dice) as usize);
        }
        let final_before =
            |count| format!(" --final-before {}", time(FIRST_MONTH + count as u64, 1));
        free.add_stopped(&periods);
        let omitted = free.omitted(&service, &periods[first_open..]);
        if !omitted.is_empty() {
            let refusal = books.refusal(node.url(), &(flags.clone() + &final_before(first_open)));
            for meter in omitted {
                assert_warns(&refusal, &format!(r#"\"{meter}\", used by \"{tenant}\""#));
            }
            flags += &free.declare(&service, &mut periods[first_open..], &mut dice);
            charges.clone_from(&periods[periods.len() - 1].charges);
            coverage.refusals += 1;
        }
        coverage.gaps += usize::from(has_gap(&periods[first_open..]));
        let open = periods[first_open..].iter_mut();
        let expected = Vec::from_iter(open.flat_map(|open| open.close(&service, tenant, month)));
        if dice.below(3) == 0 {
            first_open = first_open.max(1 + dice.below(periods.len() as u64) as usize);
        }
        if first_open > already_final {
            flags += &final_before(first_open);
        }
        let ran = books.close(node.url(), &flags);
        assert!(
            !ran.stderr.contains("still changing"),
            "seed {seed}: {flags}"
        );
        let rows = Vec::from_iter(ran.stdout.lines().map(parsed));
        assert_eq!(rows, expected, "seed {seed}: {flags}");
        check_entries(&books, &mut entries, &periods, first_open);
    }
    coverage.replaced_memos += entries.iter().filter(|entry| entry["memo"] == -1).count();
}

#[tokio::test(flavor = "multi_thread")]
async fn closings_add_up_to_what_counts_whatever_changes_between_them() {
    let node = Node::start(&["--partitions", "2"]);
    let is_long = std::env::var_os("HEADCOUNT_TEST_LONG").is_some();
    let mut coverage = Coverage::default();
    for seed in 0..if is_long { 100 } else { 8 } {
        close_months(&node, seed, false, &mut coverage).await;
    }
    let met = [coverage.gaps, coverage.refusals, coverage.replaced_memos];
    assert!(met.iter().all(|count| *count >= 5), "only {met:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiry_changes_no_row_of_a_later_period() {
    let is_long = std::env::var_os("HEADCOUNT_TEST_LONG").is_some();
    for seed in 0..if is_long { 40 } else { 4 } {
        let node = Node::start(&["--partitions", "2"]);
        close_months(&node, seed, true, &mut Coverage::default()).await;
    }
}
