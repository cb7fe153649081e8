//! What clients know about a counting system, and which answers are right for it.
//!
//! Invariant: the checker is pure. Clients report what they attempt, what is acknowledged, when a
//! read begins, and its answer. A wrong answer is a [`Violation`], and the caller fails the test.
//!
//! All answers are checked against one ledger, whatever they are about. For each tenant, no answer
//! counts more than was attempted. An exact answer includes everything that was acknowledged before
//! the read began, and everything that earlier exact answers of the same coordinator showed, as a
//! count, as an item or on a page. The same holds for the usage of a period.
//! Tenants whose items are taken back have [bounds of their own](Deletions), and hard limits
//! have [their own rule](spends).

#![allow(
    missing_docs,
    clippy::expect_used,
    clippy::missing_panics_doc,
    reason = "code of tests; names say what it is"
)]

pub mod api;
mod book;
mod counts;
mod deletions;
mod dice;
mod events;
pub mod history;
mod items;
mod pages;
mod plan;
mod readings;
pub mod samples;
mod sightings;
pub mod spends;
mod usage;
mod violation;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

pub use deletions::{Change, Deletions, Flags, Key};
pub use dice::Dice;
pub use events::{Dated, ORIGIN_S, Post, QUARTER_S};
pub use plan::{CERTAIN_MS, Habits, follow};
pub use readings::{
    HORIZONS_S, Horizons, LIST_TURNS, METERED, METERS, MeterRead, READ_TURNS, Readings, SUM_TURNS,
    add_digests, entry_digest,
};
pub use usage::{Measure, QUARTERS, Step, Usage};
pub use violation::Violation;

use book::Book;
use history::{Event, Listener};

/// Number of tokens that are kept for later reads.
const TOKENS_MAX: usize = 64;

/// Whether a load gives this tenant only readings, so that pages list the tenant with 0 items.
pub fn has_only_readings(tenant: &str) -> bool {
    [METERED, spends::RESERVING].contains(&tenant) || spends::SPENDING.contains(&tenant)
}

/// An item.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Item {
    pub tenant: String,
    pub id: String,
}

/// What a read requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum What {
    /// The counts of these tenants, as of one moment.
    Counts(Vec<String>),
    /// Whether an item is counted.
    Item(Item),
    /// A page of tenants.
    Page(Page),
    /// The ids of a tenant in a period.
    Usage(Usage),
}

/// The parameters of a page of tenants.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub prefix: String,
    pub limit: usize,
    pub cursor: Option<String>,
}

impl Page {
    /// Whether a tenant of this name belongs on this page or on a later one.
    fn reaches(&self, tenant: &str) -> bool {
        let passed = self.cursor.as_deref().is_some_and(|name| tenant <= name);
        tenant.starts_with(&self.prefix) && !passed
    }
}

/// What an exact answer must include.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    Session,
    Strong,
    /// Nothing. The answer is never exact.
    Eventual,
}

impl Consistency {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Strong => "strong",
            Self::Eventual => "eventual",
        }
    }
}

/// The token of a post, and the items of that post.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Token {
    pub text: String,
    items: BTreeSet<Item>,
    /// The same with their times, if they were events.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    events: Vec<Dated>,
    /// Instead of both, what it did to tenants with deletions.
    #[serde(skip)]
    change: Option<Change>,
}

/// A read sent to one incarnation (`life`) of a coordinator. Reads must be monotonic only within
/// an incarnation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Read {
    /// The index of the coordinator.
    pub face: usize,
    pub life: u64,
    pub what: What,
    pub consistency: Consistency,
    pub after: Option<Token>,
    pub timeout_ms: u64,
}

/// The content of an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shown {
    /// In the order of the request.
    Counts(Vec<u64>),
    Item {
        counted: bool,
    },
    Page {
        tenants: Vec<(String, u64)>,
        next_cursor: Option<String>,
    },
    Usage {
        total: u64,
        buckets: Vec<u64>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    pub exact: bool,
    pub shown: Shown,
}

/// A read that has begun, with what an exact answer must include.
#[derive(Debug, Clone)]
pub struct Begun {
    pub read: Read,
    number: u64,
    /// The least count of each requested tenant.
    floors: BTreeMap<String, u64>,
    /// Whether the requested item must be counted.
    certain: bool,
    usage: usage::Required,
    /// The required keys of each requested tenant with deletions.
    declared: BTreeMap<String, deletions::Keys>,
}

/// What is known, by tenant.
pub struct Ledger {
    pub deletions: Deletions,
    pub readings: Readings,
    books: BTreeMap<String, Book>,
    coordinators: usize,
    tokens: VecDeque<Token>,
    /// The number of reads that have begun.
    reads: u64,
    listener: Option<Listener>,
}

impl Ledger {
    /// A ledger for a system with this number of coordinators.
    pub fn new(coordinators: usize) -> Self {
        Self {
            deletions: Deletions::default(),
            readings: Readings::default(),
            books: BTreeMap::new(),
            coordinators,
            tokens: VecDeque::new(),
            reads: 0,
            listener: None,
        }
    }

    fn book(&mut self, tenant: &str) -> &mut Book {
        if !self.books.contains_key(tenant) {
            self.books
                .insert(tenant.to_owned(), Book::new(self.coordinators));
        }
        self.books.get_mut(tenant).expect("it was just added")
    }

    /// Call this before an item is posted.
    pub fn attempt(&mut self, item: &Item) {
        self.tell(Event::Attempted(Cow::Borrowed(item)));
        self.book(&item.tenant).attempt(&item.id);
    }

    /// A coordinator refused a post of these items: it counts nothing.
    pub fn refuse(&mut self, items: &[Item]) {
        self.tell(Event::Refused(items.into()));
        for item in items {
            self.book(&item.tenant).refuse(&item.id);
        }
    }

    /// Call this when a coordinator starts, if that is known.
    pub fn start(&mut self, coordinator: usize, life: u64) {
        self.tell(Event::Started {
            face: coordinator,
            life,
        });
        self.deletions.start(coordinator);
        for book in self.books.values_mut() {
            book.enter(coordinator, life);
        }
    }

    /// A coordinator answered a post with 200 and this token.
    pub fn acknowledge(&mut self, coordinator: usize, items: &[Item], token: &str) {
        self.tell(Event::Acknowledged {
            face: coordinator,
            items: items.into(),
            token: token.into(),
        });
        for item in items {
            self.book(&item.tenant).acknowledge(&item.id);
        }
        self.keep_token(token, items.iter().cloned().collect(), Vec::new());
    }

    fn keep_token(&mut self, text: &str, items: BTreeSet<Item>, events: Vec<Dated>) {
        if self.tokens.len() == TOKENS_MAX {
            self.tokens.pop_front();
        }
        self.tokens.push_back(Token {
            text: text.to_owned(),
            items,
            events,
            change: None,
        });
    }

    /// The number of distinct ids that were ever posted for a tenant.
    pub fn attempted(&self, tenant: &str) -> u64 {
        self.books.get(tenant).map_or(0, Book::attempted)
    }

    /// The number of distinct ids of a tenant that may count: they were posted, and not each post
    /// was refused.
    pub fn possible(&self, tenant: &str) -> u64 {
        self.books.get(tenant).map_or(0, Book::possible)
    }

    /// Every item that may count, as tenant and id, and whether it must.
    pub fn possible_items(&self) -> impl Iterator<Item = (&str, &str, bool)> {
        let books = self.books.iter();
        books.flat_map(|(tenant, book)| {
            let ids = book.possible_ids();
            ids.map(|(id, is_acknowledged)| (tenant.as_str(), id, is_acknowledged))
        })
    }

    /// The number of distinct ids of a tenant that any coordinator acknowledged.
    pub fn acknowledged(&self, tenant: &str) -> u64 {
        self.books.get(tenant).map_or(0, Book::acknowledged)
    }

    /// Every item that any coordinator acknowledged, as tenant and id.
    pub fn acknowledged_items(&self) -> impl Iterator<Item = (&str, &str)> {
        let books = self.books.iter();
        books.flat_map(|(tenant, book)| book.acknowledged_ids().map(|id| (tenant.as_str(), id)))
    }

    /// Every tenant with the number of its attempted ids, ordered by the bytes of the names.
    pub fn tenants(&self) -> impl Iterator<Item = (&str, u64)> {
        self.books
            .iter()
            .map(|(name, book)| (name.as_str(), book.attempted()))
    }

    /// The distinct id of a tenant that was attempted as number `number`, from 0.
    pub fn id(&self, tenant: &str, number: u64) -> Option<&str> {
        self.books.get(tenant)?.id(number)
    }

    /// Records the incarnation in which a coordinator is queried or has answered.
    fn enter(&mut self, read: &Read) {
        for book in self.books.values_mut() {
            book.enter(read.face, read.life);
        }
    }

    /// Call this before a read is sent.
    pub fn begin(&mut self, read: Read) -> Begun {
        self.reads += 1;
        let number = self.reads;
        self.tell(Event::Begun {
            number,
            read: Cow::Borrowed(&read),
        });
        self.enter(&read);
        let floors = match &read.what {
            What::Counts(tenants) => counts::floors(self, &read, tenants),
            What::Page(page) => pages::floors(self, &read, page),
            What::Item(_) | What::Usage(_) => BTreeMap::new(),
        };
        let certain = match &read.what {
            What::Item(item) => items::is_certain(self, &read, item),
            _ => false,
        };
        let usage = match &read.what {
            What::Usage(usage) => usage::required(self, &read, usage),
            _ => usage::Required::default(),
        };
        Begun {
            declared: self.deletions.required(&read),
            read,
            number,
            floors,
            certain,
            usage,
        }
    }

    /// Checks an answer against the ledger and records it. Returns whether it showed an item that
    /// no earlier knowledge required.
    pub fn judge(&mut self, begun: &Begun, answer: &Answer) -> Result<bool, Violation> {
        let judged = self.compare(begun, answer);
        self.tell(Event::Judged {
            number: begun.number,
            answer: Cow::Borrowed(answer),
            violation: judged.as_ref().err().map(Violation::to_string),
        });
        judged
    }

    fn compare(&mut self, begun: &Begun, answer: &Answer) -> Result<bool, Violation> {
        let read = &begun.read;
        self.enter(read);
        if answer.exact && read.consistency == Consistency::Eventual {
            return Err(Violation::EventualIsExact);
        }
        match (&read.what, &answer.shown) {
            (What::Counts(tenants), Shown::Counts(counts)) if tenants.len() == counts.len() => {
                for (tenant, &count) in tenants.iter().zip(counts) {
                    counts::judge(self, begun, answer.exact, tenant, count)?;
                }
                Ok(false)
            }
            (What::Item(item), &Shown::Item { counted })
                if self.deletions.is_declared(&item.tenant) =>
            {
                self.deletions
                    .judge_item(begun, answer.exact, item, counted)?;
                Ok(false)
            }
            (What::Item(item), &Shown::Item { counted }) => {
                items::judge(self, begun, answer.exact, item, counted)
            }
            (
                What::Page(page),
                Shown::Page {
                    tenants,
                    next_cursor,
                },
            ) => {
                let listed = pages::Listed {
                    tenants,
                    next_cursor: next_cursor.as_deref(),
                };
                pages::judge(self, begun, answer.exact, page, &listed)?;
                Ok(false)
            }
            (What::Usage(usage), Shown::Usage { total, buckets }) => {
                usage::judge(self, begun, answer.exact, usage, *total, buckets)?;
                Ok(false)
            }
            _ => Err(Violation::AnotherForm),
        }
    }

    /// The least count of a tenant in an exact answer to a read that begins now.
    fn floor(&self, read: &Read, tenant: &str) -> u64 {
        let Some(book) = self.books.get(tenant) else {
            return 0;
        };
        let items = read.after.iter().flat_map(|token| &token.items);
        let ids = items
            .filter(|item| item.tenant == tenant)
            .map(|item| item.id.as_str());
        book.floor(read, ids)
    }
}

#[cfg(test)]
mod tests {
    use super::samples::*;
    use super::*;

    #[test]
    fn an_eventual_answer_is_never_exact() {
        let mut ledger = Ledger::new(1);
        ledger.posts(0, "t", &["a"]);
        let eventual = read(count_of("t")).consistency(Consistency::Eventual);
        let begun = ledger.begin(eventual);
        assert_eq!(
            ledger.judge(&begun, &exact(count(1))),
            Err(Violation::EventualIsExact)
        );
        // It may lag by any amount, and shows nothing that a later answer must include.
        assert_eq!(ledger.judge(&begun, &inexact(count(0))), Ok(false));
    }

    #[test]
    fn an_answer_has_the_form_of_its_read() {
        let mut ledger = Ledger::new(1);
        let wrong = Err(Violation::AnotherForm);
        let item = What::Item(item("t", "a"));
        assert_eq!(ledger.reads(item.clone(), count(0)), wrong);
        assert_eq!(
            ledger.reads(count_of("t"), Shown::Item { counted: false }),
            wrong
        );
        assert_eq!(
            ledger.reads(count_of("t"), Shown::Counts(vec![0, 0])),
            wrong
        );
        let page = What::Page(Page::default());
        assert_eq!(ledger.reads(page, count(0)), wrong);
    }
}
