//! Tests of the bounds of answers about tenants with deletions.
//!
//! Invariant: each test has answers on both sides of a bound.

use super::*;
use crate::samples::{count, count_of, event, exact, item, read, usage, usage_of};
use crate::{Consistency, Ledger, Measure, Page};

/// A ledger in which coordinator 0 has acknowledged events of the ids 1 and 2.
fn ledger() -> Ledger {
    let mut ledger = Ledger::new(2);
    let add = Change::Add(Post::Events(vec![event("1", 0), event("2", 0)]));
    ledger.deletions.declare("t");
    ledger.deletions.attempt(&add);
    ledger.deletions.acknowledge(&add);
    ledger
}

fn void() -> Change {
    Change::Void(vec![item("t", "1")])
}

/// The numbers that an exact answer may have. Counts, pages and usage must agree on them.
fn right(ledger: &mut Ledger, how: impl Fn(Read) -> Read) -> Vec<u64> {
    let is_right = |&n: &u64| {
        let page = Page {
            limit: 1,
            ..Page::default()
        };
        let listed = Shown::Page {
            tenants: Vec::from_iter((n > 0).then(|| ("t".to_owned(), n))),
            next_cursor: None,
        };
        let by = |measure| (What::Usage(usage_of("t", measure, 0..1)), usage(n, &[n]));
        let forms = [
            (count_of("t"), count(n)),
            (What::Page(page), listed),
            by(Measure::Distinct),
            by(Measure::New),
        ];
        let each = forms.map(|(what, shown)| ledger.reads_as(how(read(what)), shown).is_ok());
        assert_eq!(each, [each[0]; 4], "{n}");
        each[0]
    };
    (0..4).filter(is_right).collect()
}

#[test]
fn an_attempted_deletion_may_be_visible_and_a_required_one_must_be() {
    for (change, left) in [(void(), 1), (Change::Erase("t".to_owned()), 0)] {
        let mut ledger = ledger();
        ledger.deletions.attempt(&change);
        ledger.deletions.refuse(&change);
        assert_eq!(right(&mut ledger, |read| read), [2]);
        ledger.deletions.attempt(&change);
        assert_eq!(right(&mut ledger, |read| read), Vec::from_iter(left..=2));
        ledger.deletions.acknowledge(&change);
        assert_eq!(right(&mut ledger, |read| read), [left]);
        let strong = |read: Read| read.consistency(Consistency::Strong);
        assert_eq!(right(&mut ledger, strong), [left]);
        assert_eq!(
            right(&mut ledger, |read| read.after(&change.token(""))),
            [left]
        );
        ledger.start(0, 2);
        assert_eq!(right(&mut ledger, |read| read.at(0, 2)), [left]);
    }
}

#[test]
fn a_void_that_was_shown_stays() {
    let mut ledger = ledger();
    ledger.deletions.attempt(&void());
    let mut may_say = |id, counted, voided| {
        let begun = ledger.begin(read(What::Item(item("t", id))));
        let answer = exact(Shown::Item { counted });
        let erased = false;
        let flags = Flags { voided, erased };
        ledger.judge(&begun, &answer).is_ok()
            && ledger.deletions.judge_flags(&begun, &answer, flags).is_ok()
    };
    assert!(!may_say("2", false, false));
    assert!(!may_say("3", true, false) && !may_say("3", false, true));
    assert!(may_say("1", true, false) && !may_say("1", true, true));
    assert!(may_say("1", false, true));
    assert!(!may_say("1", true, false) && !may_say("1", false, false));
    assert_eq!(right(&mut ledger, |read| read), [1]);
}
