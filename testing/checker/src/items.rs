//! Checks single items: an item that must be counted is, stays counted, and was posted.
//!
//! Invariant: a count of all attempted items also shows each of them.

use super::{Begun, Item, Ledger, Read, Violation};

/// Whether an exact answer to a read that begins now must say that the item is counted.
pub(super) fn is_certain(ledger: &Ledger, read: &Read, item: &Item) -> bool {
    let told = read.after.as_ref();
    let told = told.is_some_and(|token| token.items.contains(item));
    let book = ledger.books.get(&item.tenant);
    told || book.is_some_and(|book| book.is_certain(read, &item.id))
}

/// Checks an answer and records it. Returns whether it showed an item that nothing required.
pub(super) fn judge(
    ledger: &mut Ledger,
    begun: &Begun,
    exact: bool,
    item: &Item,
    counted: bool,
) -> Result<bool, Violation> {
    let tenant = item.tenant.clone();
    let id = item.id.clone();
    let book = ledger.book(&tenant);
    if counted && !book.may_count(&id) {
        return Err(Violation::NeverAttempted { tenant, id });
    }
    if !exact {
        return Ok(false);
    }
    if !counted && begun.certain {
        return Err(Violation::Uncounted { tenant, id });
    }
    if counted {
        book.note_item(&begun.read, &id);
    }
    Ok(counted && !begun.certain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples::*;
    use crate::{Consistency, Page, Shown, What};

    const COUNTED: Shown = Shown::Item { counted: true };
    const UNCOUNTED: Shown = Shown::Item { counted: false };

    fn ask(id: &str) -> What {
        What::Item(item("t", id))
    }

    fn uncounted(id: &str) -> Result<bool, Violation> {
        Err(Violation::Uncounted {
            tenant: "t".to_owned(),
            id: id.to_owned(),
        })
    }

    #[test]
    fn what_was_acknowledged_before_is_counted() {
        let mut ledger = Ledger::new(2);
        ledger.attempts("t", &["a"]);
        let begun = ledger.begin(read(ask("a")));
        assert_eq!(ledger.reads(ask("a"), UNCOUNTED), Ok(false));
        ledger.posts(0, "t", &["a"]);
        assert_eq!(ledger.judge(&begun, &exact(UNCOUNTED)), Ok(false));
        assert_eq!(ledger.reads(ask("a"), UNCOUNTED), uncounted("a"));
        assert_eq!(ledger.reads(ask("a"), COUNTED), Ok(false));
        let begun = ledger.begin(read(ask("a")));
        assert_eq!(ledger.judge(&begun, &inexact(UNCOUNTED)), Ok(false));
    }

    #[test]
    fn default_strong_and_token_reads_see_items_of_another_coordinator() {
        let mut ledger = Ledger::new(2);
        let token = ledger.posts(0, "t", &["a"]);
        let other = read(ask("a")).at(1, 1);
        assert_eq!(ledger.reads_as(other.clone(), UNCOUNTED), uncounted("a"));
        let strong = other.clone().consistency(Consistency::Strong);
        assert_eq!(ledger.reads_as(strong, UNCOUNTED), uncounted("a"));
        let after = other.after(&token);
        assert_eq!(ledger.reads_as(after, UNCOUNTED), uncounted("a"));
        // A token of other items does not require this one.
        ledger.attempts("t", &["b"]);
        let after = read(ask("b")).after(&token);
        assert_eq!(ledger.reads_as(after, UNCOUNTED), Ok(false));
    }

    #[test]
    fn a_visible_item_stays_visible_within_an_incarnation() {
        let mut ledger = Ledger::new(2);
        ledger.attempts("t", &["a", "b"]);
        let begun = ledger.begin(read(ask("b")));
        assert_eq!(ledger.judge(&begun, &inexact(COUNTED)), Ok(false));
        // An inexact answer is no promise.
        assert_eq!(ledger.reads(ask("b"), UNCOUNTED), Ok(false));
        let late = ledger.begin(read(ask("a")));
        assert_eq!(ledger.reads(ask("a"), COUNTED), Ok(true));
        assert_eq!(ledger.reads(ask("a"), UNCOUNTED), uncounted("a"));
        for (coordinator, life) in [(1, 1), (0, 2)] {
            let elsewhere = read(ask("a")).at(coordinator, life);
            assert_eq!(ledger.reads_as(elsewhere, UNCOUNTED), Ok(false));
        }
        // An answer of the incarnation that has ended.
        assert_eq!(ledger.judge(&late, &exact(COUNTED)), Ok(true));
        let next = read(ask("a")).at(0, 2);
        assert_eq!(ledger.reads_as(next, UNCOUNTED), Ok(false));
    }

    #[test]
    fn what_was_never_attempted_is_never_counted() {
        let mut ledger = Ledger::new(1);
        let begun = ledger.begin(read(ask("a")));
        let never = Err(Violation::NeverAttempted {
            tenant: "t".to_owned(),
            id: "a".to_owned(),
        });
        assert_eq!(ledger.judge(&begun, &exact(COUNTED)), never);
        assert_eq!(ledger.judge(&begun, &inexact(COUNTED)), never);
        assert_eq!(ledger.judge(&begun, &exact(UNCOUNTED)), Ok(false));
        // An item of another tenant with this id is a different item.
        ledger.attempts("s", &["a"]);
        assert_eq!(ledger.judge(&begun, &exact(COUNTED)), never);
        // Posted while the read was in progress.
        ledger.attempts("t", &["a"]);
        assert_eq!(ledger.judge(&begun, &exact(COUNTED)), Ok(true));
    }

    #[test]
    fn a_count_of_everything_shows_each_item() {
        let mut ledger = Ledger::new(1);
        ledger.attempts("t", &["a", "b"]);
        assert_eq!(ledger.reads(count_of("t"), count(1)), Ok(false));
        assert_eq!(ledger.reads(ask("a"), UNCOUNTED), Ok(false));
        assert_eq!(ledger.reads(count_of("t"), count(2)), Ok(false));
        ledger.attempts("t", &["c"]);
        assert_eq!(ledger.reads(ask("a"), UNCOUNTED), uncounted("a"));
        assert_eq!(ledger.reads(ask("c"), UNCOUNTED), Ok(false));
        // The next incarnation has shown nothing, until it counts everything as well.
        let next = |what| read(what).at(0, 2);
        assert_eq!(ledger.reads_as(next(ask("a")), UNCOUNTED), Ok(false));
        assert_eq!(ledger.reads_as(next(count_of("t")), count(3)), Ok(false));
        assert_eq!(ledger.reads_as(next(ask("a")), UNCOUNTED), uncounted("a"));
    }

    #[test]
    fn a_page_with_everything_shows_each_item() {
        let mut ledger = Ledger::new(1);
        ledger.attempts("t", &["a"]);
        let page = What::Page(Page {
            limit: 1,
            ..Page::default()
        });
        let shown = Shown::Page {
            tenants: vec![("t".to_owned(), 1)],
            next_cursor: None,
        };
        assert_eq!(ledger.reads(page, shown), Ok(false));
        assert_eq!(ledger.reads(ask("a"), UNCOUNTED), uncounted("a"));
    }
}
