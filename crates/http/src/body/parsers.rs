//! Limits how many large or compressed bodies are parsed at once.
//!
//! Invariant: the limit does not depend on the number of cores or senders. Parsed items can be far
//! larger than their body, and no byte budget counts them before the coordinator admits the post.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

use super::BodyLimits;
use super::memory_budget::Client;
use crate::error::Problem;
use headcount_runtime::clock::within;

/// Maximum number of bodies that are parsed concurrently; others wait.
const PARSING_MAX: usize = 4;

/// The per-client limit, so that one client's backlog cannot starve other clients.
const CLIENT_PARSING_MAX: usize = PARSING_MAX - 1;

/// The permits for concurrent parsing.
pub(crate) struct Parsers {
    all: Arc<Semaphore>,
    /// The semaphore of each client that holds or awaits a permit.
    clients: Mutex<HashMap<Client, Weak<Semaphore>>>,
}

/// Permission to decompress and parse one body.
#[derive(Debug)]
pub(crate) struct ParsePermit {
    _of_all: OwnedSemaphorePermit,
    _of_client: OwnedSemaphorePermit,
}

impl Default for Parsers {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(PARSING_MAX)),
            clients: Mutex::default(),
        }
    }
}

impl Parsers {
    /// Waits for a permit, for at most the timeout of a body.
    pub(crate) async fn permit(
        &self,
        client: Client,
        limits: BodyLimits,
    ) -> Result<ParsePermit, Problem> {
        let permit = async {
            let of_client = self.of(client).acquire_owned().await?;
            let of_all = Arc::clone(&self.all).acquire_owned().await?;
            Ok::<_, AcquireError>(ParsePermit {
                _of_all: of_all,
                _of_client: of_client,
            })
        };
        let permit = within(limits.body_timeout, permit).await;
        permit
            .ok()
            .and_then(Result::ok)
            .ok_or_else(Problem::bodies_in_flight)
    }

    /// The permits of a client.
    fn of(&self, client: Client) -> Arc<Semaphore> {
        let mut clients = self.clients.lock();
        if let Some(present) = clients.get(&client).and_then(Weak::upgrade) {
            return present;
        }
        clients.retain(|_, permits| permits.strong_count() > 0);
        let permits = Arc::new(Semaphore::new(CLIENT_PARSING_MAX));
        clients.insert(client, Arc::downgrade(&permits));
        permits
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    /// A body that one client repeats would otherwise delay the large posts of all others.
    #[tokio::test]
    async fn no_client_takes_every_permit() {
        let parsers = Parsers::default();
        let limits = BodyLimits {
            body_bytes_max: 1,
            bodies_bytes_max: 1,
            body_timeout: Duration::from_secs(30),
        };
        let permit = |client| parsers.permit(Client::Key([client; 32]), limits);
        let held = [permit(1).await, permit(1).await, permit(1).await];
        let mut fourth = pin!(permit(1));
        assert!(fourth.as_mut().now_or_never().is_none());
        let other = permit(2).await;
        assert!(other.is_ok());
        assert!(permit(3).now_or_never().is_none());
        drop((held, other));
        assert!(fourth.await.is_ok());
        assert!(permit(4).await.is_ok());
        assert_eq!(parsers.clients.lock().len(), 1, "only present clients");
    }
}
