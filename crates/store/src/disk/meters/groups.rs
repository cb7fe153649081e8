//! The buckets of one tenant and of its first groups, while its lines are added.
//!
//! Invariant: it holds at most the number of groups that it was made for. A group that is displaced
//! never returns, because the greatest key only falls.

use std::collections::{BTreeMap, BTreeSet};

use headcount_model::{Cell, GroupKey, Labels, PageOf, names_in, texts_in};

/// Where the readings of one shape have the dimensions that are asked for.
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

/// What some lines with equal labels add to a bucket.
pub(super) struct Addend {
    pub(super) bucket: usize,
    /// Their signed number.
    pub(super) count: i64,
    pub(super) cell: Cell,
}

struct Group {
    count: i64,
    cells: Vec<Cell>,
}

/// See the module documentation. The key of a group has zeros between its dimensions, so it sorts
/// as they do.
pub(super) struct Groups<'g> {
    asked: &'g PageOf,
    pub(super) buckets: Vec<Cell>,
    groups: BTreeMap<String, Group>,
    groups_max: usize,
    after: Option<String>,
    has_more: bool,
    /// The names of the last labels, which the next ones mostly share, and their selection.
    selection: (String, Option<Selection<'g>>),
    key: String,
}

impl<'g> Groups<'g> {
    /// Keeps so many of the groups after one.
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

    /// Moves the groups that have a reading to `found`. Others had lines that cancel each other.
    /// Returns the last of all, if more follow.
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
