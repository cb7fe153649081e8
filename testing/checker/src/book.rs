//! What clients know about the items of one tenant.
//!
//! Invariant: the number of ids that an exact answer must count is maintained for each coordinator,
//! and never computed from scratch.

use std::collections::HashMap;

use super::sightings::Sightings;
use super::{Consistency, Read};

/// What is known about one id, or one sighting. In the mask, each bit is a coordinator.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Known {
    /// The number of posts that were not refused.
    pub open: u32,
    pub acknowledged: bool,
    /// An exact answer of the current incarnation of this coordinator has shown it.
    shown_by: u32,
}

impl Known {
    pub(crate) fn show(&mut self, coordinator: usize) {
        self.shown_by |= 1 << coordinator;
    }

    /// A new incarnation of the coordinator has shown nothing.
    pub(crate) fn restart(&mut self, coordinator: usize) {
        self.shown_by &= !(1 << coordinator);
    }

    /// Whether every exact answer of the coordinator must count it.
    pub(crate) fn is_certain(self, coordinator: usize) -> bool {
        self.acknowledged || self.shown_by & (1 << coordinator) != 0
    }
}

/// What one coordinator must count.
#[derive(Debug, Clone, Copy, Default)]
struct Sight {
    /// The incarnation in which it has shown all of this.
    life: u64,
    /// The greatest exact count that it has shown.
    count: u64,
    certain: u64,
    /// It has shown all ids that were posted before this number.
    shown_until: usize,
}

/// What is known about one tenant.
pub(super) struct Book {
    ids: HashMap<String, Known>,
    /// The same ids, in the order in which they were first posted.
    order: Vec<String>,
    /// The number of ids that may count: not every post of them was refused.
    possible: u64,
    acknowledged: u64,
    sights: Vec<Sight>,
    pub sightings: Sightings,
}

impl Book {
    pub(crate) fn new(coordinators: usize) -> Self {
        assert!(coordinators <= 32, "a bit for each");
        Self {
            ids: HashMap::new(),
            order: Vec::new(),
            possible: 0,
            acknowledged: 0,
            sights: vec![Sight::default(); coordinators],
            sightings: Sightings::default(),
        }
    }

    pub(crate) fn attempted(&self) -> u64 {
        self.order.len() as u64
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(crate) fn acknowledged_ids(&self) -> impl Iterator<Item = &str> {
        let ids = self.order.iter().map(String::as_str);
        ids.filter(|id| self.ids[*id].acknowledged)
    }

    pub(crate) fn id(&self, number: u64) -> Option<&str> {
        self.order.get(number as usize).map(String::as_str)
    }

    pub(crate) fn possible(&self) -> u64 {
        self.possible
    }

    /// The ids that may count, each with whether it must.
    pub(crate) fn possible_ids(&self) -> impl Iterator<Item = (&str, bool)> {
        let ids = self.order.iter().map(|id| (id.as_str(), self.ids[id]));
        let possible = ids.filter(|(_, known)| known.open > 0);
        possible.map(|(id, known)| (id, known.acknowledged))
    }

    pub(crate) fn may_count(&self, id: &str) -> bool {
        self.ids.get(id).is_some_and(|known| known.open > 0)
    }

    pub(crate) fn attempt(&mut self, id: &str) {
        if !self.ids.contains_key(id) {
            self.ids.insert(id.to_owned(), Known::default());
            self.order.push(id.to_owned());
        }
        self.learn(id, |known| known.open += 1);
    }

    /// A post of the id was refused, so that it counts nothing.
    pub(crate) fn refuse(&mut self, id: &str) {
        self.learn(id, |known| known.open -= 1);
    }

    pub(crate) fn acknowledge(&mut self, id: &str) {
        self.learn(id, |known| known.acknowledged = true);
    }

    fn learn(&mut self, id: &str, learn: impl FnOnce(&mut Known)) {
        let known = self.ids.get_mut(id).expect("attempted before");
        let before = *known;
        learn(known);
        let after = *known;
        self.acknowledged += u64::from(after.acknowledged && !before.acknowledged);
        self.possible += u64::from(after.open > 0 && before.open == 0);
        self.possible -= u64::from(after.open == 0 && before.open > 0);
        for (coordinator, sight) in self.sights.iter_mut().enumerate() {
            let gained = after.is_certain(coordinator) && !before.is_certain(coordinator);
            sight.certain += u64::from(gained);
        }
    }

    /// A new incarnation of a coordinator has shown nothing yet. It must still count all that is
    /// acknowledged.
    pub(crate) fn enter(&mut self, coordinator: usize, life: u64) {
        if life <= self.sights[coordinator].life {
            return;
        }
        let mut sight = Sight {
            life,
            ..Sight::default()
        };
        for known in self.ids.values_mut() {
            known.shown_by &= !(1 << coordinator);
            sight.certain += u64::from(known.is_certain(coordinator));
        }
        self.sights[coordinator] = sight;
    }

    /// The least count that an exact answer may have. `token` has the distinct ids that the answer
    /// must also include.
    pub(crate) fn floor<'a>(&self, read: &Read, token: impl Iterator<Item = &'a str>) -> u64 {
        let sight = &self.sights[read.face];
        if !self.demands(read) {
            return 0;
        }
        let beside = |id: &&str| !self.ids[*id].is_certain(read.face);
        sight
            .count
            .max(sight.certain + token.filter(beside).count() as u64)
    }

    /// Whether an exact answer must count the id, regardless of the read's token.
    pub(crate) fn is_certain(&self, read: &Read, id: &str) -> bool {
        let Some(known) = self.ids.get(id) else {
            return false;
        };
        self.demands(read) && known.is_certain(read.face)
    }

    /// Later events say nothing about an incarnation that has ended, so its answers need not
    /// include them.
    pub(crate) fn demands(&self, read: &Read) -> bool {
        read.life == self.sights[read.face].life && read.consistency != Consistency::Eventual
    }

    /// Records the count that an exact answer has shown.
    pub(crate) fn note_count(&mut self, read: &Read, count: u64) {
        let attempted = self.attempted();
        let sight = &mut self.sights[read.face];
        if read.life != sight.life {
            return;
        }
        sight.count = sight.count.max(count);
        // A count of all attempted items shows each of them.
        if count == attempted && sight.certain < attempted {
            let new = self.order[sight.shown_until..].to_vec();
            sight.shown_until = self.order.len();
            for id in new {
                self.note_item(read, &id);
            }
        }
    }

    /// Records that an exact answer has shown this item as counted.
    pub(crate) fn note_item(&mut self, read: &Read, id: &str) {
        if read.life == self.sights[read.face].life {
            self.learn(id, |known| known.show(read.face));
        }
    }
}
