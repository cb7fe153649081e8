//! Prefetches the readings of many tenants, and yields the pages in order.
//!
//! Invariant: a tenant's pages come together and in order, and the last has no cursor. At most one
//! page is read ahead for each of [`LISTS_AHEAD_MAX`] tenants.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use headcount_client::{ClientError, PublicClient, ReadingsPage, ReadingsRequest};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::cli::client::retry::{Retry, RetryArgs};

/// Lists that are read at once. Many tenants may have no readings, and cost only a round trip.
const LISTS_AHEAD_MAX: usize = 8;

type Read = Result<ReadingsPage, ClientError>;

/// The client, request and retry settings shared by all tenants' lists.
pub(in crate::cli) struct ListReader {
    pub client: PublicClient,
    pub request: ReadingsRequest,
    pub retry: RetryArgs,
    /// Whether the service has answered the command yet.
    pub has_answer: AtomicBool,
    /// Tells the user of a retry.
    pub tell: Box<dyn Fn(&str) + Send + Sync>,
}

impl ListReader {
    /// How long the next request is retried.
    pub(super) fn retry(&self) -> RetryArgs {
        if self.has_answer.load(Ordering::Relaxed) {
            self.retry
        } else {
            self.retry.at_first()
        }
    }

    pub(super) fn note_answer(&self) {
        self.has_answer.store(true, Ordering::Relaxed);
    }

    /// Sends a tenant's pages until the last page, an error, or the receiver is dropped.
    async fn send_pages(self: Arc<Self>, tenant: String, pages: mpsc::Sender<Read>) {
        let mut cursor = None;
        while let Ok(place) = pages.reserve().await {
            let read = self.page(&tenant, cursor.as_deref()).await;
            cursor = read.as_ref().ok().and_then(|page| page.next_cursor.clone());
            place.send(read);
            if cursor.is_none() {
                break;
            }
        }
    }

    async fn page(&self, tenant: &str, cursor: Option<&str>) -> Read {
        let mut retry = Retry::new(self.retry());
        loop {
            let read = self.client.readings_page(tenant, &self.request, cursor);
            match read.await {
                Ok(page) => {
                    self.note_answer();
                    return Ok(page);
                }
                Err(error) => retry.after(error, &self.tell).await?,
            }
        }
    }
}

/// A stream of several tenants' pages. Dropping the stream cancels its requests.
pub(in crate::cli) struct Pages {
    reader: Arc<ListReader>,
    waiting: std::vec::IntoIter<String>,
    begun: VecDeque<mpsc::Receiver<Read>>,
    /// Requests run in tasks, so that they progress while the consumer blocks on output.
    tasks: JoinSet<()>,
}

impl Pages {
    pub(in crate::cli) fn new(reader: &Arc<ListReader>, tenants: Vec<String>) -> Self {
        Self {
            reader: Arc::clone(reader),
            waiting: tenants.into_iter(),
            begun: VecDeque::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Returns the next page, which may be empty, or `None` once all tenants are done.
    pub(in crate::cli) async fn next(&mut self) -> Result<Option<ReadingsPage>, ClientError> {
        while self.tasks.try_join_next().is_some() {}
        let room = LISTS_AHEAD_MAX - self.begun.len();
        for tenant in self.waiting.by_ref().take(room) {
            let (sender, receiver) = mpsc::channel(1);
            let reader = Arc::clone(&self.reader);
            self.tasks.spawn(reader.send_pages(tenant, sender));
            self.begun.push_back(receiver);
        }
        let Some(first) = self.begun.front_mut() else {
            return Ok(None);
        };
        let ended = || ClientError::NoAnswer("the reading of a list has ended early".to_owned());
        let page = first.recv().await.ok_or_else(ended)??;
        if page.next_cursor.is_none() {
            self.begun.pop_front();
        }
        Ok(Some(page))
    }
}
