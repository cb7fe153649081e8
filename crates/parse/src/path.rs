//! Finds the value at a dotted path in a JSON object, for posts and for files.
//!
//! Invariant: the order of the fields does not matter. The match inside the fewest objects wins, so
//! a name with dots wins over nested objects. Two equally good matches are a repeated field.

use smallvec::SmallVec;

use crate::clock::Clock;
use crate::json::{Field, WrittenField, field_of_json, first_value};

/// Whether the name of a field is another spelling of a part of a path.
pub type IsAlike = fn(&[u8], &str) -> bool;

/// The value at `path` among the names and values of an object. Names also match by `is_alike`;
/// at the same depth, exact names win.
pub fn value_at<'n, 'a>(
    members: impl Iterator<Item = (&'n [u8], &'a str)> + Clone,
    path: &str,
    is_alike: IsAlike,
) -> WrittenField<'a> {
    let mut search = PathSearch::new(path, None);
    // No match is better than the path as one name, which is also the usual case.
    for (_, json) in members.clone().filter(|(name, _)| *name == path.as_bytes()) {
        search.keep(Rank::BEST, json);
    }
    if search.rank.is_none() {
        search.is_alike = Some(is_alike);
        members.for_each(|(name, json)| look_on([search.start()], name, known(json)));
    }
    search.found
}

/// Shows a field of an object to all its searches. Returns whether it is a wanted one.
///
/// The searches enter a nested object together, and find its end on their way. So a byte is read
/// once more, however many and however deep the paths are.
#[inline]
pub(crate) fn look_all<'s, 'l: 's, 'a: 's>(
    searches: impl IntoIterator<Item = &'s mut PathSearch<'l, 'a>>,
    name: &str,
    json: &'a str,
) -> bool {
    let mut is_wanted = false;
    let cursors = searches.into_iter().map(|search| {
        is_wanted |= name == search.path;
        search.start()
    });
    look_on(cursors, name.as_bytes(), known(json));
    is_wanted
}

/// Shows a field to the searches that have reached its object. `read` gets those that lead into the
/// field's value, and returns the JSON of that value.
#[inline]
fn look_on<'s, 'l: 's, 'a: 's>(
    cursors: impl IntoIterator<Item = Cursor<'s, 'l, 'a>>,
    name: &[u8],
    read: impl FnOnce(&mut [Cursor<'s, 'l, 'a>]) -> &'a str,
) {
    let mut ending = SmallVec::<_, 2>::new();
    let mut entering = SmallVec::<_, 4>::new();
    for cursor in cursors {
        match cursor.advance(name) {
            Some((cursor, Step::Ends)) => ending.push(cursor),
            Some((cursor, Step::Enters)) => entering.push(cursor),
            None => {}
        }
    }
    let json = read(&mut entering);
    for cursor in ending {
        cursor.search.keep(cursor.rank, json);
    }
}

/// Reads a value whose end is known.
#[inline]
fn known<'a>(json: &'a str) -> impl FnOnce(&mut [Cursor<'_, '_, 'a>]) -> &'a str {
    move |entering| {
        if !entering.is_empty() && json.starts_with('{') {
            enter(entering, json);
        }
        json
    }
}

/// The JSON of the value that `text` begins with. If that is an object, `cursors` look at its
/// fields. The syntax has been checked.
fn enter<'a>(cursors: &mut [Cursor<'_, '_, 'a>], text: &'a str) -> &'a str {
    let after = |text: &'a str, bytes: usize| text.get(bytes..).unwrap_or("").trim_ascii_start();
    if cursors.is_empty() || !text.starts_with('{') {
        #[cfg(test)]
        tests::SKIPPED.set(tests::SKIPPED.get() + first_value(text).len());
        return first_value(text);
    }
    let mut rest = after(text, "{".len());
    while rest.starts_with('"') {
        let quoted = first_value(rest);
        let value = after(after(rest, quoted.len()), ":".len());
        let copies = cursors.iter_mut().map(|cursor| Cursor {
            search: &mut *cursor.search,
            rest: cursor.rest,
            rank: cursor.rank,
        });
        // No path has a name with half of a surrogate pair, or with quotes around it.
        let name = field_of_json(quoted);
        look_on(
            copies,
            name.text().unwrap_or(quoted).as_bytes(),
            |entering| {
                let json = enter(entering, value);
                rest = after(value, json.len());
                json
            },
        );
        rest = after(rest, usize::from(rest.starts_with(',')));
    }
    text.get(..text.len() - rest.len() + "}".len())
        .unwrap_or(text)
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
pub(crate) struct PathSearch<'l, 'a> {
    path: &'l str,
    /// For a time, which may be repeated if it is the same.
    clock: Option<Clock<'l>>,
    is_alike: Option<IsAlike>,
    pub(crate) found: WrittenField<'a>,
    /// The rank of `found`.
    rank: Option<Rank>,
}

impl<'l, 'a> PathSearch<'l, 'a> {
    pub(crate) fn new(path: &'l str, clock: Option<Clock<'l>>) -> Self {
        Self {
            path,
            clock,
            is_alike: None,
            found: WrittenField::Missing,
            rank: None,
        }
    }

    fn start(&mut self) -> Cursor<'_, 'l, 'a> {
        Cursor {
            rest: self.path,
            rank: Rank::BEST,
            search: self,
        }
    }

    /// Records a match of the whole path.
    fn keep(&mut self, rank: Rank, json: &'a str) {
        if self.rank.is_none_or(|best| rank < best) {
            (self.found, self.rank) = (WrittenField::Once(json), Some(rank));
        } else if self.rank == Some(rank) {
            match self.clock {
                Some(clock) => clock.set(&mut self.found, json),
                None => self.found = WrittenField::Repeated,
            }
        }
    }

    pub(crate) fn field(&self) -> Field<'a> {
        match self.found {
            WrittenField::Missing => Field::Missing,
            WrittenField::Repeated => Field::Repeated,
            WrittenField::Once(json) => field_of_json(json),
        }
    }
}

/// A search that has reached an object.
struct Cursor<'s, 'l, 'a> {
    search: &'s mut PathSearch<'l, 'a>,
    /// The part of the path that the object must have.
    rest: &'l str,
    /// The rank of the part before `rest`.
    rank: Rank,
}

/// How a path goes on at a field that it names.
enum Step {
    Ends,
    Enters,
}

impl Cursor<'_, '_, '_> {
    /// Looks at a field of the object. Returns the cursor for its value, if the path names it.
    #[inline]
    fn advance(mut self, name: &[u8]) -> Option<(Self, Step)> {
        let path = self.rest;
        let end = if let Some([] | [b'.', ..]) = path.as_bytes().strip_prefix(name) {
            name.len()
        } else {
            let is_alike = self.search.is_alike?;
            self.rank.inexact += 1;
            let dots = path.match_indices('.').map(|(at, _)| at);
            (dots.chain([path.len()])).find(|end| is_alike(name, &path[..*end]))?
        };
        let Some(rest) = path[end..].strip_prefix('.') else {
            return Some((self, Step::Ends));
        };
        self.rank.depth += 1;
        Some((Self { rest, ..self }, Step::Enters))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::json::each_member;
    use crate::tests::JSON;
    use crate::{BodySpec, Invalid, Mapping, parse};
    use headcount_model::PostKind;

    thread_local! {
        /// The number of bytes that searches have passed over in nested objects.
        pub(super) static SKIPPED: Cell<usize> = const { Cell::new(0) };
    }

    #[test]
    fn all_paths_of_a_reading_share_one_pass_over_it() {
        const DEPTH: usize = 60;
        let named = |name: &str| (name.to_owned(), "a.".repeat(DEPTH) + name);
        let mapping = Mapping {
            values: vec![named("x"), named("y")],
            dimensions: Some(vec![named("z")]),
            revision_field: None,
        };
        let spec = BodySpec {
            mapping: Some(Box::new(mapping)),
            ..BodySpec::new(PostKind::Readings, JSON, 1)
        };
        let open = r#""a":{"#.repeat(DEPTH);
        let close = "}".repeat(DEPTH);
        let body = format!(r#"{{"tenant":"t","id":1,{open}"x":1,"y":2,"z":"u"{close}}}"#);
        let usual = r#"{"tenant":"t","id":1,"values":{"x":1,"y":2},"dimensions":{"z":"u"}}"#;
        let read = |spec: &BodySpec, body: &str| {
            parse(
                spec,
                body.as_bytes(),
                1_750_000_000_000,
                Invalid::RefusesAll.into(),
            )
        };
        let expected = read(&BodySpec::new(PostKind::Readings, JSON, 1), usual).expect("valid");
        SKIPPED.set(0);
        assert_eq!(read(&spec, &body), Ok(expected));
        assert!((1..body.len()).contains(&SKIPPED.get()));
    }

    /// The value at `a.b.c`, which must be the same for the fields in reverse order.
    fn found(object: &str) -> &str {
        let mut members = Vec::new();
        each_member(object, |name, json| members.push((name, json)));
        let members = members.iter().map(|(name, json)| (name.as_bytes(), *json));
        let any_case: IsAlike = |name, part| name.eq_ignore_ascii_case(part.as_bytes());
        let value = value_at(members.clone(), "a.b.c", any_case);
        assert_eq!(value, value_at(members.rev(), "a.b.c", any_case));
        match value {
            WrittenField::Missing => "missing",
            WrittenField::Repeated => "repeated",
            WrittenField::Once(json) => json,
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
