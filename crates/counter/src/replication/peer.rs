//! Streams snapshots and backups from a running counter in this process.
//!
//! Invariant: the reader stays at most a few frames ahead, and stops when the receiver is dropped.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::{mpsc, oneshot};

use crate::LocalCounter;
use crate::snapshot::SnapshotEncoder;
use headcount_rpc::{Peer, QueryError, SnapshotStream};
use headcount_store::{StoreError, StoreReader};

/// Frames that are read ahead of the receiver.
const FRAMES_AHEAD: usize = 4;

type Frame = Result<Bytes, QueryError>;

impl<R: StoreReader> Peer for LocalCounter<R> {
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, QueryError>> {
        let reader = self.reader.clone();
        stream(move || Ok(SnapshotEncoder::new(reader.snapshot()?))).boxed()
    }
}

/// Streams the frames that `begin` returns, once that has succeeded.
pub(crate) async fn stream<I>(
    begin: impl FnOnce() -> Result<I, StoreError> + Send + 'static,
) -> Result<SnapshotStream, QueryError>
where
    I: Iterator<Item = Result<Vec<u8>, StoreError>>,
{
    let (frames, read) = mpsc::channel(FRAMES_AHEAD);
    let (begun, ready) = oneshot::channel();
    // This blocks on the disk and on the receiver of the frames.
    #[expect(
        clippy::disallowed_methods,
        reason = "the reader of one stream, which is truncated if it fails"
    )]
    tokio::task::spawn_blocking(move || send(begin, begun, &frames));
    ready
        .await
        .map_err(|_| QueryError::Store("the reader ended unexpectedly".into()))??;
    let frames = stream::unfold(read, async |mut read| {
        let frame = read.recv().await?;
        Some((frame, read))
    });
    Ok(frames.boxed())
}

/// Calls `begin`, reports the result, and sends frames until the receiver is dropped.
fn send<I: Iterator<Item = Result<Vec<u8>, StoreError>>>(
    begin: impl FnOnce() -> Result<I, StoreError>,
    begun: oneshot::Sender<Result<(), QueryError>>,
    frames: &mpsc::Sender<Frame>,
) {
    let read = match begin() {
        Ok(read) => read,
        Err(error) => {
            let _ = begun.send(Err(unreadable(error)));
            return;
        }
    };
    if begun.send(Ok(())).is_err() {
        return;
    }
    for frame in read {
        let frame = frame.map(Bytes::from).map_err(unreadable);
        if frames.blocking_send(frame).is_err() {
            return;
        }
    }
}

fn unreadable(error: StoreError) -> QueryError {
    QueryError::Store(error.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use parking_lot::RwLockReadGuard;

    use super::*;
    use crate::CounterTask;
    use crate::snapshot::{Part, SnapshotDecoder};
    use headcount_log::local;
    use headcount_model::{ItemHash, TenantName, TenantRange};
    use headcount_store::memory::MemoryStore;
    use headcount_store::usage::{Scan, UsageOf};
    use headcount_store::{CommittedState, PendingRead, Snapshot, Store, StoredCount};

    /// A reader that counts the keys it has read.
    #[derive(Clone)]
    struct Counting<R> {
        inside: R,
        read: Arc<AtomicUsize>,
    }

    impl<R: StoreReader> StoreReader for Counting<R> {
        crate::test_reader::delegate_to!(inside);

        fn committed(&self) -> RwLockReadGuard<'_, CommittedState> {
            self.inside.committed()
        }

        fn look_up(
            &self,
            committed: &RwLockReadGuard<'_, CommittedState>,
            tenant: &TenantName,
            hash: &ItemHash,
        ) -> PendingRead<bool> {
            self.inside.look_up(committed, tenant, hash)
        }

        fn counts(
            &self,
            committed: &RwLockReadGuard<'_, CommittedState>,
            tenants: &[TenantName],
        ) -> PendingRead<Vec<u64>> {
            self.inside.counts(committed, tenants)
        }

        fn list(
            &self,
            committed: &RwLockReadGuard<'_, CommittedState>,
            range: &TenantRange,
        ) -> PendingRead<Vec<StoredCount>> {
            self.inside.list(committed, range)
        }

        fn usage(
            &self,
            committed: &RwLockReadGuard<'_, CommittedState>,
            asked: &UsageOf,
        ) -> PendingRead<Scan> {
            self.inside.usage(committed, asked)
        }

        fn snapshot(&self) -> Result<Snapshot, StoreError> {
            let snapshot = self.inside.snapshot()?;
            let read = Arc::clone(&self.read);
            let counted = snapshot.items.inspect(move |items| {
                let items = items.as_ref().map_or(0, |items| items.hashes.len());
                read.fetch_add(items, Ordering::Relaxed);
            });
            Ok(Snapshot {
                items: Box::new(counted),
                ..snapshot
            })
        }
    }

    const ITEMS: usize = 200_000;

    fn counter() -> (LocalCounter<impl StoreReader>, Arc<AtomicUsize>) {
        let mut store = MemoryStore::default();
        let hashes: Vec<_> = (0..ITEMS)
            .map(|id| ItemHash::of_id(&id.to_string()))
            .collect();
        let tenant = TenantName::new("t").expect("valid");
        store.insert(&tenant, &hashes).expect("inserted");
        store.commit().expect("commits");
        let read = Arc::<AtomicUsize>::default();
        let reader = Counting {
            inside: store.reader(),
            read: Arc::clone(&read),
        };
        let (_, deliveries) = local();
        let (_, counter) = CounterTask::new("c".into(), 1, store, deliveries);
        (counter.reading(reader), read)
    }

    #[tokio::test]
    async fn a_snapshot_streams_completely_with_backpressure() {
        let (counter, read) = counter();
        let mut frames = counter.snapshot().await.expect("a snapshot");
        let first = frames.next().await.expect("a frame").expect("intact");
        // Nothing receives the next frames: reading must stop far from the end.
        let mut before = usize::MAX;
        while before != read.load(Ordering::Relaxed) {
            before = read.load(Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert!(before < ITEMS / 2, "{before} keys were read ahead");

        let mut decoder = SnapshotDecoder::default();
        decoder.push(&first).expect("intact");
        let mut items = 0;
        loop {
            while let Some(part) = decoder.next().expect("intact") {
                if let Part::Keys { hashes, .. } = part {
                    items += hashes.len();
                }
            }
            let Some(frame) = frames.next().await else {
                break;
            };
            decoder.push(&frame.expect("intact")).expect("intact");
        }
        decoder.finish().expect("whole");
        assert_eq!(items, ITEMS);
    }
}
