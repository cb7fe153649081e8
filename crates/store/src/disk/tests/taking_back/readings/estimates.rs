//! The model's estimates, releases and subsets, and the reads that find open estimates.
//!
//! Invariant: the model tells versions apart by their dimensions alone.

use super::*;

const MARK: &str = "headcount_reserved";
const DEADLINE: &str = "headcount_release_at";
const RELEASED: &str = "headcount_released";

/// What a version is for, in the order in which versions count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Final,
    Release,
    Estimate,
}

impl Reading {
    fn has(&self, name: &str) -> bool {
        self.dimensions.iter().any(|(own, _)| own == name)
    }

    fn is_zero(&self) -> bool {
        self.values.iter().all(|(_, value)| *value == 0)
    }

    pub(super) fn stage(&self) -> Stage {
        match (self.has(RELEASED), self.has(DEADLINE)) {
            (true, _) => Stage::Release,
            (false, true) => Stage::Estimate,
            (false, false) => Stage::Final,
        }
    }

    /// Whether it is listed where it counts, given `all` versions of its id.
    pub(super) fn is_listed(&self, all: &BTreeSet<Option<Self>>) -> bool {
        let shares_meter = |other: &Self| {
            let mut meters = other.values.iter().map(|(meter, _)| meter);
            meters.any(|meter| self.values.iter().any(|(own, _)| own == meter))
        };
        let mut others = all.iter().flatten();
        let was_reserved = others.any(|other| other.stage() != Stage::Final && shares_meter(other));
        match self.stage() {
            Stage::Final => !(self.revision.0 == 0 && self.is_zero() && was_reserved),
            Stage::Release => false,
            Stage::Estimate => true,
        }
    }

    /// Whether it is in a subset, in a meter in which it has `value`. A list entry has only the
    /// values that count, which are `counting`.
    pub(super) fn is_in(&self, subset: Subset, value: i64, counting: &[i64]) -> bool {
        let is_estimate = self.revision.0 == 0 && self.has(MARK);
        let is_cancellation = matches!(self.revision.0, 1 | 2)
            && self.dimensions.is_empty()
            && counting.iter().all(|value| *value == 0);
        match subset {
            Subset::All => true,
            Subset::Usage => !is_estimate,
            Subset::Reports => !is_estimate && !is_cancellation,
            Subset::Positive => value > 0,
        }
    }

    /// For a number below 8, a step of a reservation that is made of this reading.
    pub(super) fn into_step(mut self, number: u8) -> Self {
        let pair = |name: &str, text: &str| (name.to_owned(), text.to_owned());
        match number {
            0..3 => {
                self.revision.0 = 0;
                let marks = [pair(DEADLINE, &number.to_string()), pair(MARK, "true")];
                self.dimensions.extend(marks);
            }
            3 => {
                self.revision.0 = 0;
                self.dimensions = vec![pair(RELEASED, "true")];
            }
            4 => self.revision.0 = 0,
            5 => self.dimensions.clear(),
            6 | 7 => self.dimensions.push(pair(MARK, "true")),
            _ => {}
        }
        if matches!(number, 3..6) {
            self.values.iter_mut().for_each(|(_, value)| *value = 0);
        }
        self
    }
}

pub(super) fn marked() -> BTreeMap<String, BTreeSet<String>> {
    BTreeMap::from([(MARK.to_owned(), ["true".to_owned()].into())])
}

impl Known {
    pub(super) fn check_reserving(&self, stores: &[impl StoreReader]) {
        let counting = self.meters().into_iter().flat_map(|it| self.counting(it));
        let open = counting.filter(|(_, _, reading, _)| {
            reading.stage() == Stage::Estimate && reading.time_ms >= self.horizon.ms()
        });
        let expected = BTreeSet::from_iter(open.map(|(at, ..)| tenant(at)));
        for after in [None, expected.first()] {
            let all = TenantSpan::Prefix(String::new());
            let found = ask(stores, &MeterQuestion::Reserving(all, after.cloned())).reserving;
            let later = expected.iter().filter(|tenant| Some(*tenant) > after);
            let later = BTreeSet::from_iter(later.cloned());
            // Until a purge, shapes also count the expired estimates.
            assert!(found.is_superset(&later) && (found == later || !self.horizon.is_none()));
        }
    }
}

/// A tenant with `count` readings a second apart, and `shapes` sets of dimension names.
fn history(count: u32, shapes: u32) -> Vec<Post> {
    let post = |id: u32| {
        let reading = Reading {
            time_ms: u64::from(id) * 1_000,
            dimensions: vec![(format!("d{}", id % shapes), "x".to_owned())],
            ..reading(0, &[("a", 4)]).expect("a reading")
        };
        let reading = if id == count / 2 {
            reading.into_step(0)
        } else {
            reading
        };
        (1, id..id + 1, Some(reading))
    };
    (0..count).map(post).collect()
}

#[test]
fn an_open_estimate_costs_a_sum_and_a_list_only_the_lines_around_it() {
    const READINGS: u32 = 40_000;
    // With many shapes, summaries keep no dimensions.
    for shapes in [1, 200] {
        let options = DiskOptions {
            memory_bytes_max: 64 << 20,
            ..sample::options()
        };
        let mut store = open_with(&SimFiles::new(), options);
        Known::default().commit(&mut store, &history(READINGS, shapes));
        store.checkpoint().expect("frozen");
        store.rest();
        let read = |question| {
            let gives_up = |rows| rows > u64::from(READINGS) / 2;
            let found = Begun::new(question, &store.reader().committed());
            let found = found.finish(&store.shared.version().runs, &gives_up);
            (found.expect("read")).unwrap_or_else(|| panic!("too many rows with {shapes} shapes"))
        };
        let usage = MeterPageQuery {
            subset: Subset::Usage,
            ..total_between(0, 99 * QUARTER_MS)
        };
        let sum = read(usage.into()).page.tenants[&tenant(1)].buckets[0];
        assert_eq!(sum, Some((0, i64::from(READINGS - 1).into())));
        let open = ListOf {
            tenant: tenant(1),
            times_ms: 0..99 * QUARTER_MS,
            meters: [].into(),
            filter: marked(),
            order: Order::Asc,
            after: None,
            limit: 9,
            bytes_max: usize::MAX,
        };
        let entries = read(MeterQuestion::List(Box::new(open))).list.entries;
        assert!(entries.iter().map(|it| it.hash).eq([hash(READINGS / 2)]));
    }
}
