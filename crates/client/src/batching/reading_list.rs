//! The list of readings of the batching client.
//!
//! Invariant: `Ok` is exact, and a page that fails is asked for again by the next call.

use super::Client;
use super::concern::Concern;
use super::failover::{exact_if, with_exactness, within};
use super::types::ReadError;
use crate::paging::NextPage;
use crate::params::ReadingsParams;
use crate::reading_list::ListedReading;

impl Client {
    /// Lists the readings behind a total, by time. While nothing changes, they add up to a meter's
    /// sum and count for the same period and filters.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let service = headcount_testkit::node::Node::start(&[]);
    /// # let client = headcount_client::Client::new(service.url())?;
    /// use headcount_client::{Reading, ReadingsParams};
    ///
    /// client.add_reading(Reading::new("acme", "req-1").value("tokens", 820)).await?;
    /// let tokens = ReadingsParams::default().meter("tokens");
    /// let (mut pages, mut all) = (client.readings_with("acme", &tokens), vec![]);
    /// while let Some(page) = pages.next_page().await? {
    ///     all.extend(page);
    /// }
    /// assert_eq!((all[0].id.as_deref(), &*all[0].values["tokens"]), (Some("req-1"), "820"));
    /// # Ok(()) }
    /// ```
    pub fn readings_with(&self, tenant: &str, params: &ReadingsParams) -> ReadingPages {
        ReadingPages {
            client: self.clone(),
            tenant: tenant.to_owned(),
            params: params.clone(),
            next: NextPage::First,
            warnings: Vec::new(),
            expired_before: None,
        }
    }
}

/// The readings of a tenant, read page by page.
#[derive(Debug)]
#[must_use = "nothing is read before `next_page`"]
pub struct ReadingPages {
    client: Client,
    tenant: String,
    params: ReadingsParams,
    next: NextPage,
    warnings: Vec<String>,
    expired_before: Option<String>,
}

impl ReadingPages {
    /// Warnings of a possibly mistaken period, once a page has been read.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The horizon as of the last page read, if the list has no `from` and readings have expired.
    #[must_use]
    pub fn expired_before(&self) -> Option<&str> {
        self.expired_before.as_deref()
    }

    /// Returns the next readings, at least one, or `None` after the last.
    ///
    /// # Errors
    /// [`ReadError`]. The next call asks for the same page.
    pub async fn next_page(
        &mut self,
    ) -> Result<Option<Vec<ListedReading>>, ReadError<Vec<ListedReading>>> {
        within(self.client.deadline, self.read_page()).await
    }

    async fn read_page(
        &mut self,
    ) -> Result<Option<Vec<ListedReading>>, ReadError<Vec<ListedReading>>> {
        while !self.next.is_none() {
            let call = self.params.call(&self.tenant, self.next.cursor())?;
            let read = self.client.read(Concern::Readings(&self.tenant), call);
            let (page, is_exact) = with_exactness(read.await)?;
            let readings = page.readings()?;
            self.warnings = page.warnings;
            self.expired_before = page.expired_before;
            let readings = exact_if(is_exact, readings)?;
            self.next = NextPage::at(page.next_cursor.as_deref());
            if !readings.is_empty() {
                return Ok(Some(readings));
            }
        }
        Ok(None)
    }
}
