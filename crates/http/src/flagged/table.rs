//! Counts the last day's flagged items by reason, tenant and key, and rate-limits their log lines.
//!
//! Invariant: the table is bounded, but counts every item: once it is full, the sender with the
//! most entries loses the tenant of one. The caller passes in the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::Serialize;
use utoipa::ToSchema;

use headcount_coordinator::Sender;
use headcount_keys::{AccessKey, KeyScope};
use headcount_parse::Reason;

/// How long an entry is kept after its last post.
const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// The most entries that name a tenant. Besides, each key has at most one for each outcome and
/// reason.
const ENTRIES_MAX: usize = 1_000;

/// The interval at which the same outcome and reason are logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// What became of flagged items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    /// The whole post was refused.
    Refused,
    /// The items were skipped, and the rest of the post was accepted because of `partial`.
    LeftOut,
    /// The items were accepted, but perhaps do not count as the sender expects.
    Warned,
}

impl Outcome {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::LeftOut => "left-out",
            Self::Warned => "warned",
        }
    }
}

/// The key of a table entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub outcome: Outcome,
    pub reason: Reason,
    pub tenant: Option<String>,
    /// The name of the key that posted.
    pub key: Option<String>,
}

/// The number of flagged items, and of posts that were refused before their items were parsed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FlaggedCount {
    pub items: u64,
    pub posts: u64,
    /// The last ignored field.
    pub field: Option<String>,
}

impl FlaggedCount {
    pub(super) fn of_items(items: u64, field: Option<&str>) -> Self {
        let posts = 0;
        let field = field.map(str::to_owned);
        Self {
            items,
            posts,
            field,
        }
    }

    pub(super) fn of_post() -> Self {
        Self {
            posts: 1,
            ..Self::default()
        }
    }

    fn add(&mut self, other: &Self) {
        self.items += other.items;
        self.posts += other.posts;
        self.field.clone_from(&other.field);
    }
}

/// Items that share an outcome, a reason and a tenant.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
#[schema(as = FlaggedItems)]
pub(crate) struct Row {
    /// What happened to the items.
    outcome: Outcome,
    /// The reason, as in the `reason` label of the metrics.
    reason: &'static str,
    /// The items' tenant; absent if unknown, or if the API key may not read the tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    tenant: Option<String>,
    /// The number of items. An item that was posted twice counts twice.
    items: u64,
    /// The number of posts that were refused before their items were known.
    posts: u64,
    /// The name of a field that was ignored in these items.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    field: Option<String>,
    /// Time since the last occurrence, in milliseconds.
    last_ms_ago: u64,
    /// What the reason means, and what to do.
    advice: &'static str,
}

/// The API key of the request for the list; `None` if the service needs no keys.
#[derive(Clone, Copy)]
pub(crate) struct Viewer<'k>(pub Option<&'k AccessKey>);

impl Viewer<'_> {
    /// Whether the viewer may see anything but its own posts.
    pub(crate) fn sees_others(self) -> bool {
        (self.0).is_none_or(|key| key.may(KeyScope::Read) || key.may(KeyScope::Metrics))
    }

    /// Returns `None` if the entry is hidden from the viewer, and otherwise the tenant to show. A
    /// key sees its own posts.
    fn sees(self, subject: &Subject) -> Option<Option<&str>> {
        let tenant = subject.tenant.as_deref();
        let Some(key) = self.0 else {
            return Some(tenant);
        };
        let is_within = tenant.map_or(!key.is_restricted(), |name| key.allows(name));
        let is_own = subject.key.as_ref() == Some(&key.name) && (is_within || tenant.is_none());
        if is_own || (is_within && key.may(KeyScope::Read)) {
            Some(tenant)
        } else {
            key.may(KeyScope::Metrics).then_some(None)
        }
    }
}

struct Entry {
    count: FlaggedCount,
    /// The time of the last post.
    last: Instant,
    /// Who caused the entry; `None` if it names no tenant.
    owner: Option<Sender>,
}

#[derive(Default)]
pub(super) struct FlaggedTable {
    entries: BTreeMap<Subject, Entry>,
    /// The number of entries of each owner.
    owned: BTreeMap<Sender, usize>,
    /// The counts that are not logged yet, with the time of the last log line.
    lines: BTreeMap<(Outcome, Reason), (FlaggedCount, Option<Instant>)>,
    /// When expired entries were last removed.
    swept: Option<Instant>,
}

impl FlaggedTable {
    /// Adds a tally. If a log line is due, returns the total since the previous line.
    pub(super) fn add(
        &mut self,
        sender: Sender,
        mut subject: Subject,
        tally: &FlaggedCount,
        now: Instant,
    ) -> Option<FlaggedCount> {
        let is_due = |last: Option<Instant>| last.is_none_or(|last| now - last >= LOG_INTERVAL);
        if is_due(self.swept) {
            self.sweep(now);
        }
        let is_new = subject.tenant.is_some() && !self.entries.contains_key(&subject);
        if is_new && !self.claim_entry(sender) {
            subject.tenant = None;
        }
        let (unlogged, logged) = self
            .lines
            .entry((subject.outcome, subject.reason))
            .or_default();
        unlogged.add(tally);
        let line = is_due(*logged).then(|| {
            *logged = Some(now);
            std::mem::take(unlogged)
        });
        let owner = subject.tenant.is_some().then_some(sender);
        self.count(subject, owner, tally, now);
        line
    }

    fn count(
        &mut self,
        subject: Subject,
        owner: Option<Sender>,
        tally: &FlaggedCount,
        at: Instant,
    ) {
        let entry = self.entries.entry(subject).or_insert(Entry {
            count: FlaggedCount::default(),
            last: at,
            owner,
        });
        entry.count.add(tally);
        entry.last = entry.last.max(at);
    }

    /// Removes the expired entries.
    fn sweep(&mut self, now: Instant) {
        self.entries.retain(|_, entry| now - entry.last < RETENTION);
        self.owned.clear();
        for owner in self.entries.values().filter_map(|entry| entry.owner) {
            *self.owned.entry(owner).or_default() += 1;
        }
        self.swept = Some(now);
    }

    /// Returns whether `sender` gets a further entry with a tenant. In a full table, it takes the
    /// place of the oldest entry of the sender that has the most, if that has at least two more.
    fn claim_entry(&mut self, sender: Sender) -> bool {
        if self.owned.values().sum::<usize>() >= ENTRIES_MAX {
            let own = self.owned.get(&sender).copied().unwrap_or(0);
            let most = self.owned.iter_mut().max_by_key(|(_, count)| **count);
            let Some((&heaviest, count)) = most.filter(|(_, count)| **count > own + 1) else {
                return false;
            };
            *count -= 1;
            self.omit_oldest_tenant(heaviest);
        }
        *self.owned.entry(sender).or_default() += 1;
        true
    }

    /// Moves the count of the oldest entry of `owner` to an entry without a tenant.
    fn omit_oldest_tenant(&mut self, owner: Sender) {
        let owned = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.owner == Some(owner));
        let oldest = owned.min_by_key(|(_, entry)| entry.last);
        if let Some(subject) = oldest.map(|(subject, _)| subject.clone())
            && let Some(Entry { count, last, .. }) = self.entries.remove(&subject)
        {
            let tenant = None;
            self.count(Subject { tenant, ..subject }, None, &count, last);
        }
    }

    /// The rows that `viewer` may see: the worst outcome first, then the most recent. `others` are
    /// further entries, each with the age of its last item.
    pub(super) fn rows(
        &self,
        viewer: Viewer<'_>,
        others: &[(Subject, FlaggedCount, Duration)],
        now: Instant,
    ) -> Vec<Row> {
        let own = (self.entries.iter()).map(|(subject, it)| (subject, &it.count, now - it.last));
        let others = (others.iter()).map(|(subject, count, age)| (subject, count, *age));
        let mut merged = BTreeMap::new();
        for (subject, count, age) in own.chain(others) {
            if let (Some(tenant), true) = (viewer.sees(subject), age < RETENTION) {
                let of = (subject.outcome, subject.reason, tenant);
                let (sum, least) = merged.entry(of).or_insert((FlaggedCount::default(), age));
                sum.add(count);
                *least = age.min(*least);
            }
        }
        let rows = merged
            .into_iter()
            .map(|((outcome, reason, tenant), (sum, age))| Row {
                outcome,
                reason: reason.name,
                tenant: tenant.map(str::to_owned),
                items: sum.items,
                posts: sum.posts,
                field: sum.field,
                last_ms_ago: age.as_millis() as u64,
                advice: reason.advice,
            });
        let mut rows = Vec::from_iter(rows);
        rows.sort_by_key(|row| (row.outcome, row.last_ms_ago));
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(table: &mut FlaggedTable, tenant: &str, items: u64, now: Instant) -> Option<u64> {
        add_from(1, table, tenant, items, now)
    }

    fn add_from(
        sender: u64,
        table: &mut FlaggedTable,
        tenant: &str,
        items: u64,
        now: Instant,
    ) -> Option<u64> {
        let subject = Subject {
            outcome: Outcome::LeftOut,
            reason: Reason::TIME,
            tenant: Some(tenant.to_owned()),
            key: None,
        };
        let due = table.add(
            Sender::new(sender),
            subject,
            &FlaggedCount::of_items(items, None),
            now,
        );
        due.map(|count| count.items)
    }

    #[test]
    fn a_line_is_due_once_a_minute_with_all_since_the_last() {
        let mut table = FlaggedTable::default();
        let start = Instant::now();
        let mut at = |seconds| add(&mut table, "a", 3, start + Duration::from_secs(seconds));
        assert_eq!(
            [at(0), at(1), at(59), at(60)],
            [Some(3), None, None, Some(9)]
        );
    }

    #[test]
    fn a_full_table_is_shared_among_its_senders() {
        let mut table = FlaggedTable::default();
        let start = Instant::now();
        let posts = [
            (1, 0..10),
            (2, 0..1_100),
            (1, 10..20),
            (3, 0..1_100),
            (2, 2_000..2_100),
        ];
        for (round, (sender, tenants)) in (0..).zip(posts) {
            for tenant in tenants {
                let tenant = format!("{sender}-{tenant}");
                let now = start + round * LOG_INTERVAL;
                add_from(sender, &mut table, &tenant, 1, now);
            }
        }
        let rows = table.rows(Viewer(None), &[], start + 5 * LOG_INTERVAL);
        let tenants = || rows.iter().filter_map(|row| row.tenant.as_deref());
        let named = |sender| tenants().filter(|name| name.starts_with(sender)).count();
        assert_eq!(['1', '2', '3'].map(named), [20, 490, 490]);
        assert_eq!(rows.iter().map(|row| row.items).sum::<u64>(), 2_320);
    }

    #[test]
    fn items_beyond_the_limit_lose_their_tenant_until_old_entries_have_gone() {
        let mut table = FlaggedTable::default();
        let start = Instant::now();
        for tenant in 0..2 * ENTRIES_MAX {
            add(&mut table, &tenant.to_string(), 1, start);
        }
        let rows = table.rows(Viewer(None), &[], start);
        assert_eq!(rows.len(), ENTRIES_MAX + 1);
        assert_eq!(
            rows.iter().map(|row| row.items).sum::<u64>(),
            2 * ENTRIES_MAX as u64
        );
        assert_eq!(table.rows(Viewer(None), &[], start + RETENTION), []);
        add(&mut table, "new", 1, start + RETENTION);
        let rows = table.rows(Viewer(None), &[], start + RETENTION);
        assert_eq!(
            Vec::from_iter(rows.iter().map(|row| row.tenant.as_deref())),
            [Some("new")]
        );
    }
}
