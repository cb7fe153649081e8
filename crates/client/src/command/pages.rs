//! Reads a list page by page, with retries.
//!
//! Invariant: the cursor advances only past a page that was returned, whatever the size of pages.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::{
    ClientError, MeterPage, MeterParams, MeterTenants, PublicClient, ReadingsPage, ReadingsParams,
    TenantsPage, TenantsParams,
};

use super::service::{INEXACT_STATUS, ServiceClient};
use crate::paging::{NextPage, Page};
use crate::reading_list::AllReadingsPage;

/// The factor by which a page shrinks after a failure.
const PAGE_DIVISOR: usize = 10;

/// A read that has pages.
pub trait PagedList {
    /// The answer to one request.
    type Page: Page;

    /// Asks once for the page at `cursor`, with at most `limit` rows.
    fn read(
        &self,
        api: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> impl Future<Output = Result<Self::Page, ClientError>> + Send;
}

/// The `limit` of a list's requests, which shrinks if a page is too much for the service.
#[derive(Debug, Clone, Copy)]
pub struct PageSize {
    first: usize,
    min: usize,
    /// Each success doubles a smaller size, up to this one.
    regained: usize,
}

impl PageSize {
    /// Always `rows`.
    pub const fn fixed(rows: usize) -> Self {
        Self::falling_back(rows, rows)
    }

    /// `large` until the service fails with that, and `small` from then on.
    pub const fn falling_back(large: usize, small: usize) -> Self {
        Self {
            first: large,
            min: small,
            regained: small,
        }
    }

    /// Up to `max`, and as few as one row around tenants with many events.
    pub const fn adaptive(max: usize) -> Self {
        Self {
            first: max,
            min: 1,
            regained: max,
        }
    }
}

/// The pages of a list.
pub struct ListPages<'a, L> {
    service: &'a ServiceClient,
    /// What is read. A caller may pin its period between pages.
    pub list: L,
    size: PageSize,
    limit: AtomicUsize,
    next: NextPage,
}

impl ServiceClient {
    /// Begins to read `list`.
    pub fn pages<L: PagedList>(&self, list: L, size: PageSize) -> ListPages<'_, L> {
        ListPages {
            service: self,
            list,
            size,
            limit: size.first.into(),
            next: NextPage::First,
        }
    }
}

impl<L: PagedList> ListPages<'_, L> {
    /// Returns the next page, which may be empty, or `None` after the last.
    ///
    /// # Errors
    /// As [`ServiceClient::retried`].
    pub async fn next(&mut self) -> Result<Option<L::Page>, ClientError> {
        if self.next.is_none() {
            return Ok(None);
        }
        let page = self.service.retried(|| self.attempt()).await?;
        let limit = self.limit.get_mut();
        *limit = self.size.regained.min(2 * *limit).max(*limit);
        self.next = NextPage::at(page.next_cursor());
        Ok(Some(page))
    }

    /// A scan of too many events is refused, so a smaller page is asked for at once. A page that
    /// takes too much time or memory ends with 5xx or is not exact, so the retry asks for a smaller
    /// one.
    async fn attempt(&self) -> Result<L::Page, ClientError> {
        let api = &self.service.api;
        let cursor = self.next.cursor();
        loop {
            let limit = self.limit.load(Ordering::Relaxed);
            let error = match self.list.read(api, cursor, limit).await {
                Ok(page) => match self.service.check_exact(page.is_exact()).await {
                    Ok(()) => return Ok(page),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            let smaller = limit.div_ceil(PAGE_DIVISOR).max(self.size.min);
            let is_refused = error.is_scan_too_large() && smaller < limit;
            if is_refused
                || matches!(
                    error,
                    ClientError::Unavailable {
                        status: INEXACT_STATUS | 500..,
                        ..
                    }
                )
            {
                self.limit.store(smaller, Ordering::Relaxed);
            }
            if !is_refused {
                return Err(error);
            }
        }
    }
}

impl PagedList for TenantsParams {
    type Page = TenantsPage;

    async fn read(
        &self,
        api: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<TenantsPage, ClientError> {
        let params = cursor.into_iter().fold(self.clone(), Self::cursor);
        api.tenants_with(&params.limit(limit)).await
    }
}

/// The amounts of some tenants in a meter.
pub struct MeterList {
    /// Whose amounts are read.
    pub tenants: MeterTenants,
    /// The meter, and what is read of it.
    pub params: MeterParams,
}

impl PagedList for MeterList {
    type Page = MeterPage;

    async fn read(
        &self,
        api: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<MeterPage, ClientError> {
        let params = self.params.clone().limit(limit);
        api.meter_page_with(&self.tenants, &params, cursor).await
    }
}

/// The readings of a tenant.
pub struct ReadingList {
    /// Whose readings are listed.
    pub tenant: String,
    /// Which of them.
    pub params: ReadingsParams,
}

impl ReadingList {
    /// The greatest `limit`. The service makes a page smaller if its memory requires that.
    pub const PAGE_SIZE: PageSize = PageSize::fixed(10_000);
}

impl PagedList for ReadingList {
    type Page = ReadingsPage;

    async fn read(
        &self,
        api: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<ReadingsPage, ClientError> {
        let params = self.params.clone().limit(limit);
        api.readings_page_with(&self.tenant, &params, cursor).await
    }
}

/// The readings of all tenants with a prefix.
pub struct AllReadingsList {
    /// The prefix, which may be empty.
    pub prefix: String,
    /// The period and the selection.
    pub params: ReadingsParams,
}

impl PagedList for AllReadingsList {
    type Page = AllReadingsPage;

    async fn read(
        &self,
        api: &PublicClient,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<AllReadingsPage, ClientError> {
        let params = self.params.clone().limit(limit);
        (api.all_readings_page(&self.prefix, None, &params, cursor)).await
    }
}
