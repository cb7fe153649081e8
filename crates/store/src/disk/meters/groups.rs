//! Group-by state for one tenant: its time buckets overall, and for the groups with the lowest
//! keys.
//!
//! Invariant: at most `groups_max` groups are held. An evicted group never returns, because once
//! the map is full its greatest key only decreases.

use std::collections::{BTreeMap, BTreeSet};

use headcount_model::{Cell, GroupKey, Labels, PageOf, names_in, texts_in};

/// The positions of the query's group-by and filter dimensions in one list of dimension names.
struct Selection<'s> {
    by: Vec<Option<usize>>,
    filter: Vec<(usize, &'s BTreeSet<String>)>,
}

impl<'s> Selection<'s> {
    /// `None` if no reading with these names passes the filter.
    fn of(names: &str, asked: &'s PageOf) -> Option<Self> {
        let index = |name: &String| names_in(names).position(|it| it == name);
        let mut filter = Vec::new();
        for (name, wanted) in &asked.filter {
            match index(name) {
                Some(at) => filter.push((at, wanted)),
                None => wanted.contains("").then_some(())?,
            }
        }
        let by = asked.by.iter().map(index).collect();
        Some(Self { by, filter })
    }
}

/// The contribution of lines with equal labels to one bucket.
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
pub(super) struct Groups<'g> {
    asked: &'g PageOf,
    pub(super) buckets: Vec<Cell>,
    groups: BTreeMap<String, Group>,
    groups_max: usize,
    after: Option<String>,
    has_more: bool,
    /// Caches the selection for the last dimension names seen, which the next labels usually share.
    selection: (String, Option<Selection<'g>>),
    key: String,
}

impl<'g> Groups<'g> {
    /// Keeps the first `groups_max` groups whose keys are greater than `after`.
    pub(super) fn new(asked: &'g PageOf, after: Option<&GroupKey>, groups_max: usize) -> Self {
        Self {
            asked,
            buckets: vec![None; asked.period.buckets()],
            groups: BTreeMap::new(),
            groups_max,
            after: after.map(|it| it.join("\0")),
            has_more: false,
            selection: (String::new(), Selection::of("", asked)),
            key: String::new(),
        }
    }

    #[inline]
    pub(super) fn add(&mut self, labels: Labels<'_>, addend: &Addend) {
        if self.selection.0 != labels.names {
            let selection = Selection::of(labels.names, self.asked);
            self.selection = (labels.names.to_owned(), selection);
        }
        let text = |at: usize| texts_in(labels.texts).nth(at).unwrap_or_default();
        let passes = |it: &&Selection<'_>| it.filter.iter().all(|it| it.1.contains(text(it.0)));
        let Some(Selection { by, .. }) = self.selection.1.as_ref().filter(passes) else {
            return;
        };
        let add = |cells: &mut [Cell]| {
            let cell = &mut cells[addend.bucket];
            *cell = self.asked.aggregate.of_both(*cell, addend.cell);
        };
        add(&mut self.buckets);
        if by.is_empty() {
            return;
        }
        self.key.clear();
        (self.key).extend(by.iter().flat_map(|at| [at.map_or("", text), "\0"]));
        self.key.pop();
        if self.after.as_ref() >= Some(&self.key) {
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
