//! Group-by state for one tenant: its time buckets overall, and for the groups with the lowest
//! keys.
//!
//! Invariant: the map holds at most 1.5 times `groups_max` groups. An evicted group never returns,
//! because the greatest admitted key only decreases.

use hashbrown::HashMap;

use headcount_model::{Aggregate, Cell, GroupKey, MeterPageQuery};

/// The contribution of some lines of one group to one bucket.
#[derive(Clone)]
pub(super) struct Addend {
    pub(super) bucket: usize,
    /// The signed number of lines.
    pub(super) count: i64,
    pub(super) cell: Cell,
}

impl Addend {
    #[inline]
    fn add_to(&self, cells: &mut [Cell], aggregate: Aggregate) {
        cells[self.bucket] = aggregate.merge(cells[self.bucket], self.cell);
    }
}

struct Group {
    count: i64,
    cells: Vec<Cell>,
}

/// A group's key is its dimension values joined by NUL, so keys sort like tuples of the values.
pub(super) struct Groups {
    pub(super) aggregate: Aggregate,
    pub(super) buckets: Vec<Cell>,
    groups: HashMap<String, Group>,
    groups_max: usize,
    after: Option<String>,
    /// The greatest key that is admitted, once groups were evicted.
    last: Option<String>,
    key: String,
}

impl Groups {
    /// Keeps the first `groups_max` groups whose keys are greater than `after`.
    pub(super) fn new(asked: &MeterPageQuery, after: Option<&GroupKey>, groups_max: usize) -> Self {
        Self {
            aggregate: asked.aggregate,
            buckets: vec![None; asked.period.buckets()],
            groups: HashMap::new(),
            groups_max,
            after: after.map(|dimensions| dimensions.join("\0")),
            last: None,
            key: String::new(),
        }
    }

    /// Adds to the tenant's buckets and, if there are dimensions, to their group.
    #[inline]
    pub(super) fn add<'t>(&mut self, dimensions: impl Iterator<Item = &'t str>, addend: &Addend) {
        addend.add_to(&mut self.buckets, self.aggregate);
        let mut key = std::mem::take(&mut self.key);
        key.clear();
        for text in dimensions {
            key.push_str(text);
            key.push('\0');
        }
        if key.pop().is_some() {
            self.add_to_group(&key, addend);
        }
        self.key = key;
    }

    #[inline]
    fn add_to_group(&mut self, key: &str, addend: &Addend) {
        let is_evicted = self.last.as_deref().is_some_and(|last| key > last);
        if is_evicted || self.after.as_deref() >= Some(key) {
            return;
        }
        let group = self.groups.entry_ref(key).or_insert_with(|| Group {
            count: 0,
            cells: vec![None; self.buckets.len()],
        });
        group.count = group.count.wrapping_add(addend.count);
        addend.add_to(&mut group.cells, self.aggregate);
        if self.groups.len() > self.groups_max + self.groups_max / 2 {
            self.evict();
        }
    }

    /// Keeps the first `groups_max` groups. Evicting in bulk spares each row an ordered map.
    fn evict(&mut self) {
        if self.groups.len() > self.groups_max {
            let mut keys: Vec<_> = self.groups.keys().collect();
            let last = keys.select_nth_unstable(self.groups_max - 1).1.clone();
            self.groups.retain(|key, _| *key <= last);
            self.last = Some(last);
        }
    }

    /// Moves the groups to `found`, except groups whose lines cancel out. If more groups follow,
    /// returns the last key held, cancelled or not, to resume after.
    pub(super) fn drain_into(
        &mut self,
        found: &mut Vec<(GroupKey, Vec<Cell>)>,
    ) -> Option<GroupKey> {
        self.evict();
        let mut groups: Vec<_> = self.groups.drain().collect();
        groups.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let counting = groups.into_iter().filter(|(_, group)| group.count != 0);
        found.extend(counting.map(|(key, group)| (split(key), group.cells)));
        self.last.take().map(split)
    }
}

fn split(key: String) -> GroupKey {
    if key.contains('\0') {
        key.split('\0').map(str::to_owned).collect()
    } else {
        vec![key]
    }
}
