//! Queries and pages for listing the readings of many tenants, one tenant after the other.
//!
//! Invariant: only the last tenant of a page has an [end](EntryPage::end), and it has one unless
//! the page is the last. A merged page ends at the earliest end of the partitions' pages.

use std::collections::BTreeMap;

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use crate::{EntryKey, EntryPage, ListOf, Order, TenantName, TenantSpan};

/// The most tenants that a partition looks at for one page, with or without matching readings.
pub const LISTED_TENANTS_MAX: usize = 2_000;

/// A query for a page of many tenants' readings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListsOf {
    /// The tenants, ascending.
    pub tenants: Vec<TenantSpan>,
    /// What is listed. The page begins at its tenant and cursor, and all tenants share its limits.
    pub list: ListOf,
}

impl ListsOf {
    /// The least name in `span` that the page may have.
    pub fn start_in<'s>(&'s self, span: &'s TenantSpan) -> &'s str {
        span.start().max(self.list.tenant.as_str())
    }
}

/// The answer to [`ListsOf`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantLists(pub BTreeMap<TenantName, EntryPage>);

impl TenantLists {
    /// Whether the page is empty and no page follows.
    pub fn is_blank(&self) -> bool {
        self.0.is_empty()
    }

    /// Where the next page begins; `None` on the last page.
    pub fn end(&self) -> Option<(&TenantName, &EntryKey)> {
        let (tenant, page) = self.0.last_key_value()?;
        Some((tenant, page.end.as_ref()?))
    }

    /// The cursor of the next page: that of its first tenant's list, a dot, and the tenant's name
    /// in base64url.
    pub fn cursor(&self, order: Order) -> Option<String> {
        let (tenant, key) = self.end()?;
        let tenant = BASE64URL_NOPAD.encode(tenant.as_str().as_bytes());
        Some(format!("{}.{tenant}", key.cursor(order)))
    }

    /// Decodes a [cursor](Self::cursor); `None` if it is malformed or was made for the other order.
    pub fn of_cursor(cursor: &str, order: Order) -> Option<(TenantName, EntryKey)> {
        let (key, tenant) = cursor.split_once('.')?;
        let tenant = BASE64URL_NOPAD.decode(tenant.as_bytes()).ok()?;
        let tenant = TenantName::new(str::from_utf8(&tenant).ok()?).ok()?;
        Some((tenant, EntryKey::of_cursor(key, order)?))
    }

    /// Merges the pages of several partitions.
    pub fn merge(mut pages: Vec<Self>, order: Order) -> Self {
        if pages.len() == 1 {
            return pages.pop().unwrap_or_default();
        }
        let last = pages.iter().filter_map(|page| Some(page.end()?.0)).min();
        let last = last.cloned();
        let mut by_tenant = BTreeMap::<_, Vec<_>>::new();
        for (tenant, page) in pages.into_iter().flat_map(|page| page.0) {
            if last.as_ref().is_none_or(|last| tenant <= *last) {
                by_tenant.entry(tenant).or_default().push(page);
            }
        }
        let merged = by_tenant.into_iter();
        Self((merged.map(|(tenant, pages)| (tenant, EntryPage::merge(pages, order)))).collect())
    }

    /// Ends the page after `limit` entries.
    pub fn truncate(&mut self, limit: usize, order: Order) {
        let mut room = limit;
        let mut is_ended = false;
        self.0.retain(|_, page| {
            let is_kept = !is_ended;
            if page.entries.len() > room {
                page.truncate(room);
                page.end.get_or_insert_with(|| EntryKey::before_all(order));
                is_ended = true;
            }
            room -= page.entries.len();
            is_kept
        });
    }
}
