//! Finds the value at a dotted path in a JSON object, for posts and for files.
//!
//! Invariant: the order of the fields does not matter. The match inside the fewest objects wins, so
//! a name with dots wins over nested objects. Two equally good matches are a repeated field.

use crate::event::Clock;
use crate::json::{Field, Written, each_member, field_of_json};

/// Whether the name of a field is another spelling of a part of a path.
pub type IsAlike = fn(&[u8], &str) -> bool;

/// The value at `path` among the names and values of an object. Names also match by `is_alike`;
/// at the same depth, exact names win.
pub fn value_at<'n, 'a>(
    members: impl Iterator<Item = (&'n [u8], &'a str)> + Clone,
    path: &str,
    is_alike: IsAlike,
) -> Written<'a> {
    let mut search = Search::new(path, None);
    // No match is better than the path as one name, which is also the usual case.
    for (_, json) in members.clone().filter(|(name, _)| *name == path.as_bytes()) {
        search.follow("", Rank::BEST, json);
    }
    if search.rank.is_none() {
        search.is_alike = Some(is_alike);
        members.for_each(|(name, json)| search.look_for(path, Rank::BEST, name, json));
    }
    search.found
}

/// The quality of a match; the least wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The number of objects around it.
    depth: u32,
    /// The number of its names that are spelled otherwise.
    inexact: u32,
}

impl Rank {
    const BEST: Self = Self {
        depth: 0,
        inexact: 0,
    };
}

/// The search for one path in one object.
pub(crate) struct Search<'l, 'a> {
    path: &'l str,
    /// For a time, which may be repeated if it is the same.
    clock: Option<Clock<'l>>,
    is_alike: Option<IsAlike>,
    pub(crate) found: Written<'a>,
    /// The rank of `found`.
    rank: Option<Rank>,
}

impl<'l, 'a> Search<'l, 'a> {
    pub(crate) fn new(path: &'l str, clock: Option<Clock<'l>>) -> Self {
        Self {
            path,
            clock,
            is_alike: None,
            found: Written::Missing,
            rank: None,
        }
    }

    /// Looks at a field of the object. Returns whether it is the wanted one.
    pub(crate) fn look(&mut self, name: &str, json: &'a str) -> bool {
        self.look_for(self.path, Rank::BEST, name.as_bytes(), json);
        name == self.path
    }

    #[inline]
    fn look_for(&mut self, path: &str, rank: Rank, name: &[u8], json: &'a str) {
        if let Some([] | [b'.', ..]) = path.as_bytes().strip_prefix(name) {
            self.follow(&path[name.len()..], rank, json);
        } else if let Some(is_alike) = self.is_alike {
            let mut ends = path
                .match_indices('.')
                .map(|(at, _)| at)
                .chain([path.len()]);
            if let Some(end) = ends.find(|end| is_alike(name, &path[..*end])) {
                let inexact = rank.inexact + 1;
                self.follow(&path[end..], Rank { inexact, ..rank }, json);
            }
        }
    }

    /// Continues in the value of a field whose name matches the path before `rest`.
    fn follow(&mut self, rest: &str, rank: Rank, json: &'a str) {
        if let Some(inner) = rest.strip_prefix('.') {
            let depth = rank.depth + 1;
            each_member(json, |name, json| {
                self.look_for(inner, Rank { depth, ..rank }, name.as_bytes(), json);
            });
        } else if self.rank.is_none_or(|best| rank < best) {
            (self.found, self.rank) = (Written::Once(json), Some(rank));
        } else if self.rank == Some(rank) {
            match self.clock {
                Some(clock) => clock.set(&mut self.found, json),
                None => self.found = Written::Repeated,
            }
        }
    }

    pub(crate) fn field(&self) -> Field<'a> {
        match self.found {
            Written::Missing => Field::Missing,
            Written::Repeated => Field::Repeated,
            Written::Once(json) => field_of_json(json),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value at `a.b.c`, which must be the same for the fields in reverse order.
    fn found(object: &str) -> &str {
        let mut members = Vec::new();
        each_member(object, |name, json| members.push((name, json)));
        let members = members.iter().map(|(name, json)| (name.as_bytes(), *json));
        let any_case: IsAlike = |name, part| name.eq_ignore_ascii_case(part.as_bytes());
        let value = value_at(members.clone(), "a.b.c", any_case);
        assert_eq!(value, value_at(members.rev(), "a.b.c", any_case));
        match value {
            Written::Missing => "missing",
            Written::Repeated => "repeated",
            Written::Once(json) => json,
        }
    }

    #[test]
    fn the_match_in_the_fewest_objects_wins_and_then_the_most_exact() {
        for (object, expected) in [
            (r#"{"a":{"b":{"c":1}}}"#, "1"),
            (r#"{"a.b.c":1,"a":{"b.c":2}}"#, "1"),
            (r#"{"a.b":{"c":1},"a":{"b":{"c":2}}}"#, "1"),
            (r#"{"a.b":null,"a":{"b":{"c":1}}}"#, "1"),
            (r#"{"A":{"B.C":1}}"#, "1"),
            (r#"{"A.B.C":1,"a":{"b":{"c":2}}}"#, "1"),
            (r#"{"A":{"B.C":2},"a":{"B.C":1}}"#, "1"),
            (r#"{"a.b":{"c":1},"a":{"b.c":2}}"#, "repeated"),
            (r#"{"A.b.c":1,"a.B.c":2}"#, "repeated"),
            (
                r#"{"a.":{"b.c":1},"a.b.cd":2,"a":{"b":[{"c":3}]}}"#,
                "missing",
            ),
        ] {
            assert_eq!(found(object), expected, "{object}");
        }
    }
}
