//! Prefetches the readings of many tenants, and yields the pages in order.
//!
//! Invariant: a tenant's pages come together and in order, and the last has no cursor. At most one
//! page is read ahead for each of [`LISTS_AHEAD_MAX`] tenants.

use std::collections::VecDeque;

use headcount_client::command::{ReadingList, ServiceClient};
use headcount_client::{ClientError, ReadingsPage, ReadingsParams};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Lists that are read at once. Many tenants may have no readings, and cost only a round trip.
const LISTS_AHEAD_MAX: usize = 8;

type Read = Result<ReadingsPage, ClientError>;

/// Sends a tenant's pages until the last page, an error, or the receiver is dropped.
async fn send_pages(service: ServiceClient, list: ReadingList, sender: mpsc::Sender<Read>) {
    let mut pages = service.pages(list, ReadingList::PAGE_SIZE);
    while let Ok(place) = sender.reserve().await
        && let Some(read) = pages.next().await.transpose()
    {
        let has_failed = read.is_err();
        place.send(read);
        if has_failed {
            break;
        }
    }
}

/// A stream of several tenants' pages. Dropping the stream cancels its requests.
pub(super) struct ReadAhead {
    service: ServiceClient,
    params: ReadingsParams,
    waiting: std::vec::IntoIter<String>,
    begun: VecDeque<mpsc::Receiver<Read>>,
    /// Requests run in tasks, so that they progress while the consumer blocks on output.
    tasks: JoinSet<()>,
}

impl ReadAhead {
    pub(super) fn new(
        service: &ServiceClient,
        params: ReadingsParams,
        tenants: Vec<String>,
    ) -> Self {
        Self {
            service: service.clone(),
            params,
            waiting: tenants.into_iter(),
            begun: VecDeque::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Returns the next page, which may be empty, or `None` once all tenants are done.
    pub(super) async fn next(&mut self) -> Result<Option<ReadingsPage>, ClientError> {
        while self.tasks.try_join_next().is_some() {}
        let room = LISTS_AHEAD_MAX - self.begun.len();
        for tenant in self.waiting.by_ref().take(room) {
            let (sender, receiver) = mpsc::channel(1);
            let params = self.params.clone();
            let list = ReadingList { tenant, params };
            self.tasks
                .spawn(send_pages(self.service.clone(), list, sender));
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
