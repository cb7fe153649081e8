//! The planner against a model of one tenant's readings.
//!
//! Invariant: the expected sums come from the purchases and spends alone.

use std::collections::BTreeMap;

use headcount_model::{Decimal, ItemHash};
use jiff::Timestamp;
use proptest::collection::vec;
use proptest::prelude::*;

use super::pairs::{CarryStep, HalfChange, Pair, Planner, Statement, Tag, Wallet};
use crate::options::Carry;

const USERS: [&str; 3] = ["", "ann", "bob"];

fn instant(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap()
}

fn wallet(values: &[&str]) -> Wallet {
    let values = values.iter().map(ToString::to_string).collect();
    Wallet {
        tenant: "t".to_owned(),
        values,
    }
}

#[derive(Default)]
struct Model {
    horizon: i64,
    readings: Vec<(Wallet, i64, Decimal)>,
    halves: BTreeMap<(Wallet, Tag), Decimal>,
}

impl Model {
    fn unexpired(&self, wallet: &Wallet) -> Vec<(i64, Option<Tag>, Decimal)> {
        let plain = self
            .readings
            .iter()
            .map(|(owner, ms, sum)| (owner, (*ms, None, *sum)));
        let halves = self.halves.iter().map(|((owner, tag), sum)| {
            let ms = match tag {
                Tag::Out(at) => at.as_millisecond() - 1,
                Tag::In(at) => at.as_millisecond(),
            };
            (owner, (ms, Some(*tag), *sum))
        });
        let all = plain.chain(halves);
        all.filter(|(owner, row)| *owner == wallet && row.0 >= self.horizon)
            .map(|(_, row)| row)
            .collect()
    }

    /// By how much the sum of these users is too high.
    fn excess(&self, users: &[&str]) -> Decimal {
        let stored = users
            .iter()
            .flat_map(|user| self.unexpired(&wallet(&[user])));
        let due = self
            .readings
            .iter()
            .filter(|row| users.contains(&&*row.0.values[0]));
        let amounts = stored.map(|row| row.2).chain(due.map(|row| -row.2));
        amounts.fold(Decimal::ZERO, |a, b| a + b)
    }

    fn plan(&self, horizon: i64, kept: usize) -> Vec<HalfChange> {
        let mut planner = Planner::new(instant(horizon), kept);
        for user in USERS {
            let mut statement = Statement {
                wallet: wallet(&[user]),
                ..Statement::default()
            };
            for (ms, tag, sum) in self.unexpired(&statement.wallet) {
                if ms < horizon || tag.is_some() {
                    statement.add(tag, sum, instant(self.horizon));
                }
            }
            planner.add(&statement);
        }
        planner.finish();
        planner.changes
    }
}

proptest! {
    #[test]
    fn interruptions_and_late_readings_never_give_or_lose_money(
        may_merge: bool,
        runs in vec(
            (vec((0..3_usize, 0..5_i64, -3..4_i64), 0..4), 1..5_i64, 0..2_usize, 0..9_usize, 0..99),
            1..12,
        ),
    ) {
        let mut model = Model::default();
        let accounts = || USERS.chunks(if may_merge { USERS.len() } else { 1 });
        for (readings, ahead, kept, stored, order) in runs {
            for (user, ms, amount) in readings {
                model.readings.push((wallet(&[USERS[user]]), model.horizon + ms, amount.into()));
            }
            let horizon = model.horizon + ahead;
            let is_last = order % 3 == 0;
            let kept = if is_last && !may_merge { 1 } else { kept };
            let mut changes = model.plan(horizon, kept);
            changes.sort_by_cached_key(|c| (c.step, ItemHash::of_id(&format!("{order}{c:?}"))));
            changes.truncate(if is_last { usize::MAX } else { stored });
            for change in changes {
                model.halves.insert((change.wallet, change.tag), change.amount);
                prop_assert!(accounts().all(|users| model.excess(users) >= Decimal::ZERO));
            }
            if is_last {
                prop_assert!(model.plan(horizon, kept).is_empty());
                model.horizon = horizon;
                prop_assert!(accounts().all(|users| model.excess(users) == Decimal::ZERO));
            }
        }
    }
}

#[test]
fn an_id_depends_only_on_the_dimensions_that_a_wallet_has() {
    let id = |names: [&str; 2], values: [&str; 2]| {
        let change = HalfChange {
            step: CarryStep::Lower,
            wallet: wallet(&values),
            tag: Tag::In(instant(1_748_736_000_000)),
            amount: Decimal::ZERO,
            stored: Pair::default(),
        };
        change.reading("m", &names.map(str::to_owned)).id
    };
    assert_eq!(id(["a", "b"], ["", ""]), "carry-in-2025-06-01T00:00:00Z");
    let hash = data_encoding::HEXLOWER.encode(&ItemHash::of_id("a\0x\0b\0y").0);
    assert_eq!(
        id(["b", "a"], ["y", "x"]),
        format!("carry-in-2025-06-01T00:00:00Z-{hash}")
    );
    assert_ne!(id(["a", "b"], ["x", ""]), id(["a", "b"], ["", "x"]));
}

#[test]
fn the_flag_is_checked() {
    assert_eq!(
        Carry::parse("m:b,a,b").unwrap().to_string(),
        "--carry m:a,b"
    );
    for text in ["m:", "m:a,b:"] {
        let flag = Carry::parse(text).unwrap();
        assert!(flag.merges_others && flag.to_string().ends_with(text));
    }
    for text in [
        "",
        "m::",
        ":a",
        "m,n",
        "m:a:b",
        "m:carry",
        "m:a,b,c,d,e,f,g,h",
    ] {
        assert!(Carry::parse(text).is_err(), "{text}");
    }
}
