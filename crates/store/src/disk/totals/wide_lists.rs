//! The lists that are paging through a wide id: one that has many pages of entries at one time.
//! No seek leads into those entries, so a page reads ahead for the next ones.
//!
//! Invariant: since a list was noted, no commit has changed a line of its tenant and time. So all
//! reads that found the list see the same such lines.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use headcount_model::{EntryKey, EntryPage, ListEntry, ListOf, ReadingBatch, TenantName};

/// The most lists of a store. A further one replaces the oldest.
const LISTS_MAX: usize = 2;
/// The most entries that a list reads ahead, and their most bytes. Tests read ahead repeatedly.
const AHEAD_ENTRIES_MAX: usize = if cfg!(test) { 24 } else { 32_768 };
const AHEAD_BYTES_MAX: usize = 2 << 20;

/// Consecutive entries of a list, from the one after `start`.
struct Ahead {
    start: EntryKey,
    entries: Vec<ListEntry>,
}

/// See the module documentation.
pub(crate) struct WideList {
    /// The query for what is read ahead, without its cursor.
    subject: ListOf,
    ahead: Mutex<Option<Arc<Ahead>>>,
}

/// The one millisecond at `time_ms`.
fn instant(time_ms: u64) -> Range<u64> {
    time_ms..time_ms.saturating_add(1)
}

fn subject_of(asked: &ListOf, time_ms: u64) -> ListOf {
    ListOf {
        times_ms: instant(time_ms),
        after: None,
        limit: AHEAD_ENTRIES_MAX,
        bytes_max: AHEAD_BYTES_MAX,
        ..asked.clone()
    }
}

impl Ahead {
    /// The page after `cursor`; `None` unless it is among the entries, and an entry follows it.
    fn page(&self, asked: &ListOf, cursor: &EntryKey) -> Option<EntryPage> {
        (self.start.compare(cursor, asked.order).is_le()).then_some(())?;
        let is_passed = |entry: &ListEntry| entry.key().compare(cursor, asked.order).is_le();
        let later = &self.entries[self.entries.partition_point(is_passed)..];
        let mut bytes = 0;
        let fitting = later.iter().take(asked.limit).take_while(|entry| {
            let has_room = bytes < asked.bytes_max;
            bytes += entry.bytes();
            has_room
        });
        let entries = Vec::from_iter(fitting.cloned());
        let end = Some(entries.last()?.key());
        (entries.len() < later.len()).then_some(EntryPage { entries, end })
    }
}

impl WideList {
    /// The page that was asked for; `None` if it reaches beyond what can be read ahead. `read`
    /// reads any page of this list.
    pub(crate) fn page<E>(
        &self,
        asked: &ListOf,
        read: impl FnOnce(&ListOf) -> Result<EntryPage, E>,
    ) -> Result<Option<EntryPage>, E> {
        let Some(cursor) = &asked.after else {
            return Ok(None);
        };
        let kept = self.ahead.lock().clone();
        if let Some(page) = kept.and_then(|ahead| ahead.page(asked, cursor)) {
            return Ok(Some(page));
        }
        let larger = ListOf {
            after: Some(cursor.clone()),
            ..self.subject.clone()
        };
        let ahead = Ahead {
            start: cursor.clone(),
            entries: read(&larger)?.entries,
        };
        let page = ahead.page(asked, cursor);
        *self.ahead.lock() = page.is_some().then(|| Arc::new(ahead));
        Ok(page)
    }
}

/// The wide lists of a store.
#[derive(Default)]
pub(crate) struct WideLists(Mutex<Vec<Arc<WideList>>>);

impl WideLists {
    /// Notes that a page has ended among many entries of one id at `time_ms`. Nothing is kept
    /// before the next page, because a commit may have overtaken this one.
    pub(crate) fn note(&self, asked: &ListOf, time_ms: u64) {
        let subject = subject_of(asked, time_ms);
        let mut all = self.0.lock();
        if !all.iter().any(|list| list.subject == subject) {
            all.truncate(LISTS_MAX - 1);
            let ahead = Mutex::default();
            all.insert(0, Arc::new(WideList { subject, ahead }));
        }
    }

    /// The list that a page continues. Call this while the committed state is locked.
    pub(crate) fn resume(&self, asked: &ListOf) -> Option<Arc<WideList>> {
        let time_ms = asked.after.as_ref()?.time_ms;
        let all = self.0.lock();
        (!all.is_empty() && asked.times_ms.contains(&time_ms)).then_some(())?;
        let subject = subject_of(asked, time_ms);
        all.iter().find(|list| list.subject == subject).cloned()
    }

    /// Forgets a list whose pages have left its id.
    pub(crate) fn end(&self, ended: &WideList) {
        self.remove_where(|subject| *subject == ended.subject);
    }

    /// Forgets the lists that a commit's lines change.
    pub(super) fn commit(&self, lines: &ReadingBatch) {
        self.remove_where(|subject| {
            let mut own = lines
                .series()
                .filter(|(of, _)| of.as_str() == subject.tenant.as_str());
            own.any(|(_, rows)| {
                let slots = &lines.chunk().slots()[rows];
                slots
                    .iter()
                    .any(|slot| subject.times_ms.contains(&slot.time_ms))
            })
        });
    }

    /// Forgets the lists of some tenants.
    pub(super) fn remove(&self, is_removed: impl Fn(&TenantName) -> bool) {
        self.remove_where(|subject| is_removed(&subject.tenant));
    }

    fn remove_where(&self, is_removed: impl Fn(&ListOf) -> bool) {
        let removed = Vec::from_iter(self.0.lock().extract_if(.., |it| is_removed(&it.subject)));
        // Freed after the lock, for which commits wait.
        drop(removed);
    }
}
