//! Group-by state for one tenant: its time buckets overall, and for the groups with the lowest
//! keys.
//!
//! Invariant: at most `groups_max` groups are held. An evicted group never returns, because once
//! the map is full its greatest key only decreases.

use std::collections::BTreeMap;

use headcount_model::{Aggregate, Cell, GroupKey, PageOf};

/// The contribution of some lines of one group to one bucket.
#[derive(Clone)]
pub(super) struct Addend {
    pub(super) bucket: usize,
    /// The signed number of lines.
    pub(super) count: i64,
    pub(super) cell: Cell,
}

struct Group {
    count: i64,
    cells: Vec<Cell>,
}

/// See the module documentation. A group's key is its dimension values joined by NUL, so keys sort
/// like tuples of the values.
pub(super) struct Groups {
    pub(super) aggregate: Aggregate,
    pub(super) buckets: Vec<Cell>,
    groups: BTreeMap<String, Group>,
    groups_max: usize,
    after: Option<String>,
    has_more: bool,
    key: String,
}

impl Groups {
    /// Keeps the first `groups_max` groups whose keys are greater than `after`.
    pub(super) fn new(asked: &PageOf, after: Option<&GroupKey>, groups_max: usize) -> Self {
        Self {
            aggregate: asked.aggregate,
            buckets: vec![None; asked.period.buckets()],
            groups: BTreeMap::new(),
            groups_max,
            after: after.map(|dimensions| dimensions.join("\0")),
            has_more: false,
            key: String::new(),
        }
    }

    #[inline]
    pub(super) fn add<'t>(&mut self, dimensions: impl Iterator<Item = &'t str>, addend: &Addend) {
        let add = |cells: &mut [Cell]| {
            let cell = &mut cells[addend.bucket];
            *cell = self.aggregate.of_both(*cell, addend.cell);
        };
        add(&mut self.buckets);
        self.key.clear();
        self.key.extend(dimensions.flat_map(|text| [text, "\0"]));
        let is_grouped = self.key.pop().is_some();
        if !is_grouped || self.after.as_ref() >= Some(&self.key) {
            return;
        }
        let is_full = self.groups.len() >= self.groups_max;
        if is_full && self.groups.keys().next_back() < Some(&self.key) {
            self.has_more = true;
        } else if let Some(group) = self.groups.get_mut(&self.key) {
            group.count = group.count.wrapping_add(addend.count);
            add(&mut group.cells);
        } else {
            if is_full {
                self.has_more = true;
                self.groups.pop_last();
            }
            let (count, mut cells) = (addend.count, vec![None; self.buckets.len()]);
            add(&mut cells);
            self.groups.insert(self.key.clone(), Group { count, cells });
        }
    }

    /// Moves the groups to `found`, except groups whose lines cancel out. If more groups follow,
    /// returns the last key held, cancelled or not, to resume after.
    pub(super) fn drain_into(
        &mut self,
        found: &mut Vec<(GroupKey, Vec<Cell>)>,
    ) -> Option<GroupKey> {
        let split = |key: &String| Vec::from_iter(key.split('\0').map(str::to_owned));
        let last = self.groups.keys().next_back().filter(|_| self.has_more);
        let last = last.map(split);
        let groups = std::mem::take(&mut self.groups).into_iter();
        let counting = groups.filter(|(_, group)| group.count != 0);
        found.extend(counting.map(|(key, group)| (split(&key), group.cells)));
        last
    }
}
