//! Chooses the next read at random.
//!
//! Invariant: all kinds of reads occur with every consistency, with tokens, and with timeouts that
//! are too short. Items that are being posted are read more often than old ones.

use super::{
    Answer, Consistency, Dated, Dice, Item, Ledger, Measure, Page, QUARTER_S, QUARTERS, Read,
    Shown, Step, Usage, What,
};

/// A timeout that is sufficient unless there is a fault, in milliseconds.
pub const CERTAIN_MS: u64 = 2_000;

/// Timeouts of reads in milliseconds. Most are sufficient.
const TIMEOUTS_MS: [u64; 8] = [
    CERTAIN_MS, CERTAIN_MS, CERTAIN_MS, CERTAIN_MS, CERTAIN_MS, 200, 20, 0,
];

/// Number of the newest ids that are treated as being posted.
const LATEST: u64 = 8;

/// Limits of pages. Most are small, so that listings have many pages.
const LIMITS: [usize; 6] = [1, 1, 2, 2, 3, 1_000];

/// The quarter-hours of most events: those on both sides of boundaries.
const BUSY_QUARTERS: [u32; 11] = [0, 1, 2, 3, 4, 5, 8, 95, 96, 97, 192];

/// Where periods begin. Few, so that later reads repeat earlier ones.
const FROMS: [u32; 8] = [0, 0, 0, 1, 2, 4, 95, 96];

/// The most buckets of a period.
const BUCKETS_MAX: u64 = 4;

impl Dated {
    /// The item at some time. Times come in no order, so many events are late.
    pub fn draw(dice: &mut Dice, item: Item) -> Self {
        let quarter = match dice.below(4) {
            0 => dice.below(QUARTERS.into()) as u32,
            _ => dice.of(&BUSY_QUARTERS),
        };
        let second = quarter * QUARTER_S + dice.of(&[0, QUARTER_S / 2, QUARTER_S - 1]);
        Self { item, second }
    }
}

/// The parameters that all readers of a load share.
#[derive(Debug, Clone)]
pub struct Habits {
    /// Tenants that are read more often than others.
    pub favourites: Vec<String>,
    /// The prefix of all tenants' names.
    pub prefix: String,
}

impl Habits {
    /// The next read of a coordinator.
    pub fn plan(&self, dice: &mut Dice, ledger: &Ledger, coordinator: usize, life: u64) -> Read {
        let after = match dice.below(6) {
            0 if !ledger.tokens.is_empty() => {
                let at = dice.below(ledger.tokens.len() as u64) as usize;
                Some(ledger.tokens[at].clone())
            }
            _ => None,
        };
        let consistency = match dice.below(10) {
            0 | 1 => Consistency::Strong,
            2 => Consistency::Eventual,
            _ => Consistency::Session,
        };
        let what = match dice.below(10) {
            0..=4 => self.some_counts(dice, ledger),
            5..=7 => What::Item(
                match &after {
                    // Reads an item of the token.
                    Some(token) if dice.below(2) == 0 => token.items.iter().next().cloned(),
                    _ => None,
                }
                .unwrap_or_else(|| self.some_item(dice, ledger)),
            ),
            _ => What::Page(self.some_page(dice, ledger)),
        };
        Read {
            face: coordinator,
            life,
            what,
            consistency,
            after,
            timeout_ms: dice.of(&TIMEOUTS_MS),
        }
    }

    /// The same for a read of usage.
    pub fn plan_usage(
        &self,
        dice: &mut Dice,
        ledger: &Ledger,
        coordinator: usize,
        life: u64,
    ) -> Read {
        let read = self.plan(dice, ledger, coordinator, life);
        let of_token = read.after.as_ref().and_then(|token| token.events.first());
        let tenant = of_token.map(|event| event.item.tenant.clone());
        let step = dice.of(&[None, Some(Step::Quarter), Some(Step::Hour), Some(Step::Day)]);
        let buckets = 1 + dice.below(BUCKETS_MAX) as u32;
        let length = match step {
            // The last bucket is often cut short.
            Some(step) => (buckets * step as u32 - dice.of(&[0, 1])).max(1),
            None => dice.of(&[1, 4, QUARTERS]),
        };
        let from = dice.of(&FROMS);
        let what = What::Usage(Usage {
            tenant: tenant.unwrap_or_else(|| self.some_tenant(dice, ledger)),
            measure: dice.of(&[Measure::Distinct, Measure::New]),
            period: from..from + length,
            step,
            is_listed: dice.below(4) == 0,
        });
        Read { what, ..read }
    }

    fn some_tenant(&self, dice: &mut Dice, ledger: &Ledger) -> String {
        let known = ledger.books.len() as u64;
        if known > 0 && dice.below(4) == 0 {
            let at = dice.below(known) as usize;
            if let Some(name) = ledger.books.keys().nth(at) {
                return name.clone();
            }
        }
        dice.of(&self.favourites)
    }

    fn some_counts(&self, dice: &mut Dice, ledger: &Ledger) -> What {
        let first = self.some_tenant(dice, ledger);
        let mut tenants = vec![first];
        if dice.below(8) == 0 {
            tenants.extend([(); 2].map(|()| self.some_tenant(dice, ledger)));
        }
        What::Counts(tenants)
    }

    /// An item that is being posted, any posted item, one that will be posted soon, or one that
    /// never will be.
    fn some_item(&self, dice: &mut Dice, ledger: &Ledger) -> Item {
        let tenant = self.some_tenant(dice, ledger);
        let attempted = ledger.attempted(&tenant);
        let number = match dice.below(10) {
            0..=3 => attempted.checked_sub(1 + dice.below(LATEST)),
            4..=6 if attempted > 0 => Some(dice.below(attempted)),
            7 | 8 => Some(attempted + dice.below(3)),
            _ => None,
        };
        let id = number.map(|number| match ledger.id(&tenant, number) {
            Some(id) => id.to_owned(),
            None => format!("i{number}"),
        });
        let id = id.unwrap_or_else(|| format!("never-{}", dice.below(1_000)));
        Item { tenant, id }
    }

    fn some_page(&self, dice: &mut Dice, ledger: &Ledger) -> Page {
        Page {
            prefix: match dice.below(4) {
                0 => String::new(),
                1 => self.some_tenant(dice, ledger),
                _ => self.prefix.clone(),
            },
            limit: dice.of(&LIMITS),
            cursor: match dice.below(2) {
                0 => None,
                _ => Some(self.some_tenant(dice, ledger)),
            },
        }
    }
}

/// The read that follows an answer immediately, if any: the next page, or the same item again if
/// the answer showed it although nothing required it.
pub fn follow(dice: &mut Dice, read: &Read, answer: &Answer, is_news: bool) -> Option<Read> {
    let what = match (&read.what, &answer.shown) {
        (
            What::Page(page),
            Shown::Page {
                next_cursor: Some(cursor),
                ..
            },
        ) if dice.below(2) == 0 => What::Page(Page {
            cursor: Some(cursor.clone()),
            ..page.clone()
        }),
        (What::Item(item), _) if is_news => match dice.below(3) {
            0 => What::Counts(vec![item.tenant.clone()]),
            1 => What::Item(item.clone()),
            _ => What::Page(Page {
                prefix: item.tenant.clone(),
                limit: 1,
                cursor: None,
            }),
        },
        _ => return None,
    };
    Some(Read {
        what,
        consistency: Consistency::Session,
        after: None,
        timeout_ms: dice.of(&TIMEOUTS_MS),
        ..read.clone()
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::samples::{exact, item, read};

    fn ledger() -> (Ledger, Habits) {
        let mut ledger = Ledger::new(1);
        ledger.posts(0, "t1", &["i0", "i1"]);
        ledger.posts(0, "t2", &["i0"]);
        let habits = Habits {
            favourites: vec!["t1".to_owned()],
            prefix: "t".to_owned(),
        };
        (ledger, habits)
    }

    #[test]
    fn plans_cover_every_kind_of_read_and_consistency() {
        let (ledger, habits) = ledger();
        let mut dice = Dice::new();
        let mut seen = BTreeSet::new();
        for _ in 0..20_000 {
            let read = habits.plan(&mut dice, &ledger, 0, 1);
            let kind = match &read.what {
                What::Counts(tenants) if tenants.len() == 1 => "count",
                What::Counts(_) => "counts",
                What::Item(item) => match item.id.as_str() {
                    "i0" | "i1" => "item",
                    id if id.starts_with("never-") => "never",
                    _ => "next",
                },
                What::Page(page) if page.limit > 3 => "whole",
                What::Page(page) if page.cursor.is_some() => "page after",
                What::Page(_) => "first page",
                What::Usage(_) => "usage",
            };
            let consistency = read.consistency.as_str();
            let token = read.after.is_some();
            seen.insert((kind, consistency.to_owned()));
            seen.insert((kind, format!("token {token}")));
            seen.insert((kind, format!("timeout {}", read.timeout_ms)));
        }
        let timeouts: BTreeSet<u64> = TIMEOUTS_MS.into();
        assert_eq!(seen.len(), 8 * (3 + 2 + timeouts.len()), "{seen:?}");
    }

    #[test]
    fn cursors_are_followed_and_newly_visible_items_are_read_again() {
        let mut dice = Dice::new();
        let page = Page {
            prefix: "t".to_owned(),
            limit: 1,
            cursor: None,
        };
        let shown = |next_cursor: Option<&str>| {
            exact(Shown::Page {
                tenants: Vec::new(),
                next_cursor: next_cursor.map(str::to_owned),
            })
        };
        let asked = read(What::Page(page.clone()));
        assert!(follow(&mut dice, &asked, &shown(None), false).is_none());
        let next = (0..100).find_map(|_| follow(&mut dice, &asked, &shown(Some("t1")), false));
        let cursor = Some("t1".to_owned());
        let what = What::Page(Page { cursor, ..page });
        assert_eq!(next.map(|next| next.what), Some(what));

        let asked = read(What::Item(item("t1", "i0")));
        let counted = exact(Shown::Item { counted: true });
        assert!(follow(&mut dice, &asked, &counted, false).is_none());
        let mut forms = BTreeSet::new();
        for _ in 0..100 {
            let next = follow(&mut dice, &asked, &counted, true).expect("another look");
            assert_eq!(next.consistency, Consistency::Session);
            forms.insert(match next.what {
                What::Counts(_) => "count",
                What::Item(_) => "item",
                What::Page(_) => "page",
                What::Usage(_) => "usage",
            });
        }
        assert_eq!(forms.len(), 3);
    }
}
