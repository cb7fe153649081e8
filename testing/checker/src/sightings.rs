//! What clients know about the sightings of one tenant: its ids, each in a quarter-hour.
//!
//! Invariant: a sighting is required of an answer by the same rules as an item.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use super::book::Known;
use super::{Dated, Read};

/// Sightings, each as the number of its id and its quarter-hour.
pub(super) type Seen = BTreeSet<(usize, u32)>;

#[derive(Default)]
pub(super) struct Sightings {
    /// The ids in the order of their first event, and the place of each.
    ids: Vec<String>,
    numbers: HashMap<String, usize>,
    known: BTreeMap<(usize, u32), Known>,
    /// By coordinator and incarnation: the most ids that an exact answer has shown from one
    /// quarter-hour to another.
    shown: HashMap<(usize, u64), HashMap<Range<u32>, u64>>,
}

impl Sightings {
    pub(crate) fn attempt(&mut self, event: &Dated) {
        if !self.numbers.contains_key(&event.item.id) {
            self.numbers.insert(event.item.id.clone(), self.ids.len());
            self.ids.push(event.item.id.clone());
        }
        self.of(event).open += 1;
    }

    pub(crate) fn refuse(&mut self, event: &Dated) {
        self.of(event).open -= 1;
    }

    pub(crate) fn acknowledge(&mut self, event: &Dated) {
        self.of(event).acknowledged = true;
    }

    fn key(&self, event: &Dated) -> (usize, u32) {
        (self.numbers[&event.item.id], event.quarter())
    }

    fn of(&mut self, event: &Dated) -> &mut Known {
        self.known.entry(self.key(event)).or_default()
    }

    fn all(&self, is_wanted: impl Fn(Known) -> bool) -> Seen {
        let wanted = self.known.iter().filter(|(_, known)| is_wanted(**known));
        wanted.map(|(key, _)| *key).collect()
    }

    /// Those that may count: not every post of them was refused.
    pub(crate) fn possible(&self) -> Seen {
        self.all(|known| known.open > 0)
    }

    /// The same by id and quarter-hour, each with whether it must count.
    pub(crate) fn named(&self) -> impl Iterator<Item = (&str, u32, bool)> {
        let possible = self.known.iter().filter(|(_, known)| known.open > 0);
        possible.map(|(&(id, quarter), known)| (self.ids[id].as_str(), quarter, known.acknowledged))
    }

    /// Whether a sighting of the id may count.
    pub(crate) fn may_have(&self, id: &str) -> bool {
        self.numbers.get(id).is_some_and(|&id| {
            let mut of_id = self.known.range((id, 0)..(id + 1, 0));
            of_id.any(|(_, known)| known.open > 0)
        })
    }

    /// Those that an exact answer must include, with these events of its token.
    pub(crate) fn required<'a>(&self, read: &Read, token: impl Iterator<Item = &'a Dated>) -> Seen {
        let mut required = self.all(|known| known.is_certain(read.face));
        required.extend(token.map(|event| self.key(event)));
        required
    }

    /// The most ids that the coordinator has shown in any part of these quarter-hours.
    pub(crate) fn shown_within(&self, read: &Read, span: &Range<u32>) -> u64 {
        let shown = self
            .shown
            .get(&(read.face, read.life))
            .into_iter()
            .flatten();
        let within = shown.filter(|(part, _)| span.start <= part.start && part.end <= span.end);
        within.map(|(_, ids)| *ids).max().unwrap_or(0)
    }

    /// Records that an exact answer has shown so many ids in these quarter-hours.
    pub(crate) fn note(&mut self, read: &Read, span: Range<u32>, ids: u64) {
        let shown = self.shown.entry((read.face, read.life)).or_default();
        let most = shown.entry(span).or_default();
        *most = ids.max(*most);
    }
}
