//! Tenants whose items can be taken back, by a void or by an erasure, which voids everything.
//!
//! Invariant: an exact answer has the required adds without the attempted voids, and at most the
//! attempted adds without the required voids. Of any other answer nothing is required.
//!
//! Only [declared](Deletions::declare) tenants are checked here, so the counts of all others must
//! still never fall. A [history](crate::history) does not have their changes.

use std::collections::{BTreeMap, BTreeSet};

use super::book::Known;
use super::sightings::Seen;
use super::{Answer, Begun, Item, Post, Read, Shown, Token, Violation, What};

/// What one request does to declared tenants. Their ids are numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Add(Post),
    Void(Vec<Item>),
    Erase(String),
}

/// One part of the state of a tenant, which is their union.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Mark,
    Void(usize),
    Sighting(usize, u32),
    Id(usize),
}

fn number(item: &Item) -> usize {
    item.id.parse().expect("the id is a number")
}

impl Change {
    /// Its keys, each with its tenant.
    pub fn keys(&self) -> Vec<(&str, Key)> {
        fn of(item: &Item, key: impl Fn(usize) -> Key) -> (&str, Key) {
            (&item.tenant, key(number(item)))
        }
        match self {
            Self::Add(Post::Items(items)) => items.iter().map(|item| of(item, Key::Id)).collect(),
            Self::Add(Post::Events(events)) => Vec::from_iter(events.iter().flat_map(|event| {
                let sighting = |id| Key::Sighting(id, event.quarter());
                [of(&event.item, Key::Id), of(&event.item, sighting)]
            })),
            Self::Void(items) => items.iter().map(|item| of(item, Key::Void)).collect(),
            Self::Erase(tenant) => vec![(tenant, Key::Mark)],
        }
    }

    /// The token with which it was acknowledged.
    pub fn token(&self, text: &str) -> Token {
        Token {
            text: text.to_owned(),
            items: BTreeSet::new(),
            events: Vec::new(),
            change: Some(self.clone()),
        }
    }
}

/// What an answer says beside its numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Flags {
    pub voided: bool,
    pub erased: bool,
}

/// Some keys of one tenant.
#[derive(Debug, Clone, Default)]
pub(super) struct Keys(BTreeSet<Key>);

impl Keys {
    fn takes_back(&self, id: usize) -> bool {
        self.0.contains(&Key::Mark) || self.0.contains(&Key::Void(id))
    }

    /// Its ids that `others` do not take back.
    fn ids(&self, others: &Self) -> impl Iterator<Item = usize> {
        self.0.iter().filter_map(|key| match *key {
            Key::Id(id) if !others.takes_back(id) => Some(id),
            _ => None,
        })
    }

    /// Its sightings that `others` do not take back.
    pub(crate) fn sightings(&self, others: &Self) -> Seen {
        Seen::from_iter(self.0.iter().filter_map(|key| match *key {
            Key::Sighting(id, quarter) if !others.takes_back(id) => Some((id, quarter)),
            _ => None,
        }))
    }
}

/// What is known of the declared tenants.
#[derive(Default)]
pub struct Deletions(BTreeMap<String, BTreeMap<Key, Known>>);

impl Deletions {
    /// Call this before anything is sent for a tenant.
    pub fn declare(&mut self, tenant: &str) {
        self.0.entry(tenant.to_owned()).or_default();
    }

    pub fn is_declared(&self, tenant: &str) -> bool {
        self.0.contains_key(tenant)
    }

    pub fn tenants(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    fn known(&mut self, tenant: &str, key: Key) -> &mut Known {
        let keys = self.0.get_mut(tenant).expect("declared before");
        keys.entry(key).or_default()
    }

    fn learn(&mut self, change: &Change, learn: impl Fn(&mut Known)) {
        for (tenant, key) in change.keys() {
            learn(self.known(tenant, key));
        }
    }

    /// Call this before a change is sent.
    pub fn attempt(&mut self, change: &Change) {
        self.learn(change, |known| known.open += 1);
    }

    pub fn refuse(&mut self, change: &Change) {
        self.learn(change, |known| known.open -= 1);
    }

    /// From now on, the exact answers of every coordinator must reflect the change.
    pub fn acknowledge(&mut self, change: &Change) {
        self.learn(change, |known| known.acknowledged = true);
    }

    pub(super) fn start(&mut self, coordinator: usize) {
        let all = self.0.values_mut().flat_map(BTreeMap::values_mut);
        all.for_each(|known| known.restart(coordinator));
    }

    /// Every key that may hold, with its tenant, and whether it must.
    pub fn possible(&self) -> impl Iterator<Item = (&str, Key, bool)> {
        self.0.iter().flat_map(|(tenant, keys)| {
            let open = keys.iter().filter(|(_, known)| known.open > 0);
            open.map(|(key, known)| (tenant.as_str(), *key, known.acknowledged))
        })
    }

    pub fn may_be_erased(&self, tenant: &str) -> bool {
        let mark = self.0.get(tenant).and_then(|keys| keys.get(&Key::Mark));
        mark.is_some_and(|known| known.open > 0)
    }

    fn keys(&self, tenant: &str, is_meant: impl Fn(Known) -> bool) -> Keys {
        let all = self.0.get(tenant).into_iter().flatten();
        Keys(
            all.filter(|(_, known)| is_meant(**known))
                .map(|(key, _)| *key)
                .collect(),
        )
    }

    /// What is required of a read that begins now, for each declared tenant that it asks for.
    pub(super) fn required(&self, read: &Read) -> BTreeMap<String, Keys> {
        let asked = self.0.keys().filter(|tenant| match &read.what {
            What::Counts(tenants) => tenants.contains(tenant),
            What::Item(item) => item.tenant == **tenant,
            What::Page(page) => page.reaches(tenant),
            What::Usage(usage) => usage.tenant == **tenant,
        });
        let required = asked.map(|tenant| {
            let mut keys = self.keys(tenant, |known| known.is_certain(read.face));
            let token = read.after.iter().flat_map(|token| &token.change);
            let token = token
                .flat_map(Change::keys)
                .filter(|(owner, _)| *owner == tenant);
            keys.0.extend(token.map(|(_, key)| key));
            (tenant.clone(), keys)
        });
        required.collect()
    }

    /// The keys that an answer must reflect, and those that it may.
    pub(super) fn bounds(&self, begun: &Begun, exact: bool, tenant: &str) -> (Keys, Keys) {
        let required = begun.declared.get(tenant).filter(|_| exact).cloned();
        let attempted = self.keys(tenant, |known| known.open > 0);
        (required.unwrap_or_default(), attempted)
    }

    pub(super) fn judge_count(
        &self,
        begun: &Begun,
        exact: bool,
        tenant: &str,
        count: u64,
    ) -> Result<(), Violation> {
        let (required, attempted) = self.bounds(begun, exact, tenant);
        let least = required.ids(&attempted).count() as u64;
        let right = least..=attempted.ids(&required).count() as u64;
        if right.contains(&count) {
            Ok(())
        } else {
            Err(Violation::WrongCount {
                tenant: tenant.to_owned(),
                count,
                right,
            })
        }
    }

    /// Checks a look-up and records it.
    pub(super) fn judge_item(
        &mut self,
        begun: &Begun,
        exact: bool,
        item: &Item,
        counted: bool,
    ) -> Result<(), Violation> {
        let (required, attempted) = self.bounds(begun, exact, &item.tenant);
        let asked = number(item);
        let Item { tenant, id } = item.clone();
        if counted && required.takes_back(asked) {
            return Err(Violation::BroughtBack { tenant, id });
        }
        if counted && !attempted.0.contains(&Key::Id(asked)) {
            return Err(Violation::NeverAttempted { tenant, id });
        }
        if !counted && required.ids(&attempted).any(|id| id == asked) {
            return Err(Violation::Uncounted { tenant, id });
        }
        if counted && exact {
            self.known(&tenant, Key::Id(asked)).show(begun.read.face);
        }
        Ok(())
    }

    /// Checks the flags of a look-up or of a single count, of any tenant, and records a void. The
    /// coordinator must not have started again since the read began.
    pub fn judge_flags(
        &mut self,
        begun: &Begun,
        answer: &Answer,
        flags: Flags,
    ) -> Result<(), Violation> {
        let (tenant, is_right) = match (&begun.read.what, &answer.shown) {
            (What::Counts(tenants), Shown::Counts(counts)) if flags.erased => {
                let tenant = &tenants[0];
                (tenant, self.may_be_erased(tenant) && counts[0] == 0)
            }
            (What::Item(item), Shown::Item { counted }) if self.is_declared(&item.tenant) => {
                let tenant = &item.tenant;
                let void = Key::Void(number(item));
                let (required, attempted) = self.bounds(begun, answer.exact, tenant);
                let is_right = if flags.voided {
                    !counted && attempted.0.contains(&void)
                } else {
                    // A mark hides voids too.
                    !required.0.contains(&void) || self.may_be_erased(tenant)
                };
                if is_right && flags.voided && answer.exact {
                    self.known(tenant, void).show(begun.read.face);
                }
                (tenant, is_right)
            }
            (What::Item(item), _) => (&item.tenant, !flags.voided),
            _ => return Ok(()),
        };
        if is_right {
            Ok(())
        } else {
            Err(Violation::WrongFlags {
                tenant: tenant.clone(),
                flags,
            })
        }
    }
}

#[cfg(test)]
mod tests;
