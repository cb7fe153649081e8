//! Reads the next page of a list while the previous one is printed.
//!
//! Invariant: the pages come in order, and at most one is read ahead.

use headcount_client::ClientError;
use headcount_client::command::{PagedList, ReadingList, ServiceClient};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

type Read<L> = Result<Option<<L as PagedList>::Page>, ClientError>;

/// A stream of a list's pages. Dropping the stream cancels its request.
pub(super) struct ReadAhead<L: PagedList> {
    pages: mpsc::Receiver<Read<L>>,
    /// Requests run in a task, so that they progress while the consumer blocks on output.
    _task: JoinSet<()>,
}

impl<L: PagedList<Page: Send> + Send + Sync + 'static> ReadAhead<L> {
    pub(super) fn new(service: &ServiceClient, list: L) -> Self {
        let (sender, pages) = mpsc::channel(1);
        let service = service.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut pages = service.pages(list, ReadingList::PAGE_SIZE);
            let mut goes_on = true;
            while goes_on && let Ok(place) = sender.reserve().await {
                let read = pages.next().await;
                goes_on = matches!(read, Ok(Some(_)));
                place.send(read);
            }
        });
        Self { pages, _task: task }
    }

    /// Returns the next page, which may be empty, or `None` after the last.
    pub(super) async fn next(&mut self) -> Read<L> {
        let ended = || ClientError::NoAnswer("the reading of a list has ended early".to_owned());
        self.pages.recv().await.ok_or_else(ended)?
    }
}
