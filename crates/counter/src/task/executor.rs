//! Runs a counter's task on the runtime while its commits are small, or else on a dedicated thread.
//!
//! Invariant: the task runs on one executor at a time, and its end, however caused, is reported. On
//! the runtime it blocks a worker at most for one small commit, and the counters of a process never
//! block all workers.
//!
//! A dedicated thread costs each commit two wake-ups, to the thread and back, which take nearly as
//! long as a sync of a fast disk. Only large commits amortize them. On the runtime, single posts
//! are about a fifth faster on two cores. `block_in_place` gains nothing, because the answer needs
//! a wake-up again. Behind a broker, no client waits for a commit, so the task stays on its thread.

use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::{CounterError, CounterTask, Event};
use headcount_log::Deliveries;
use headcount_runtime::supervisor::{self, Task};
use headcount_store::Store;

/// Maximum items per commit on the runtime, for the only counter of a process.
const SMALL_ITEMS_MAX: usize = 256;

/// Consecutive small deliveries after which the task leaves its thread.
const SMALL_TURNS: u32 = 16;

/// A task for the thread, with the event that it must handle first.
struct Handoff<S: Store, D: Deliveries> {
    task: CounterTask<S, D>,
    event: Option<Event>,
    done: oneshot::Sender<Result<Option<CounterTask<S, D>>, CounterError>>,
}

/// Runs a counter until its log ends. `counters` is the number that may commit on this runtime.
///
/// # Errors
/// If the store fails, the log can't continue, or the thread does not start. Deliveries since the
/// last commit are not acknowledged.
pub async fn host<S: Store, D: Deliveries>(
    mut task: CounterTask<S, D>,
    counters: usize,
) -> Result<(), CounterError> {
    let workers = Handle::current().metrics().num_workers();
    let items_max = small_items_max(counters, workers).filter(|_| task.is_waited_for());
    let thread = start_thread(items_max)?;
    loop {
        let event = match items_max {
            Some(items_max) => Some(run_on_runtime(&mut task, items_max).await?),
            None => None,
        };
        let (done, outcome) = oneshot::channel();
        let work = Handoff { task, event, done };
        thread.send(work).await.map_err(|_| gone())?;
        match outcome.await.map_err(|_| gone())?? {
            Some(back) => task = back,
            None => return Ok(()),
        }
    }
}

/// Wakes another worker if all others sleep: it runs the other tasks while this worker waits for
/// the disk.
///
/// Tokio keeps the newest spawned task in the worker's LIFO slot. The second spawn pushes the first
/// task to the run queue, which wakes an idle worker; that worker also takes the other tasks that
/// are queued here.
fn wake_another_worker() {
    for _ in 0..2 {
        #[expect(
            clippy::disallowed_methods,
            reason = "an empty task that wakes a worker"
        )]
        tokio::spawn(std::future::ready(()));
    }
}

/// Maximum items of a commit on the runtime; `None` if no worker can be spared.
fn small_items_max(counters: usize, workers: usize) -> Option<usize> {
    // A batcher yields after several posts, and no worker steals a task that has yielded. It would
    // wait for another partition's commit.
    (workers > counters).then_some(if counters > 1 { 1 } else { SMALL_ITEMS_MAX })
}

fn is_small(event: &Event, items_max: usize) -> bool {
    event.items().is_some_and(|items| items <= items_max)
}

/// Runs the task on the runtime while deliveries are small. Returns the first other event.
async fn run_on_runtime<S: Store, D: Deliveries>(
    task: &mut CounterTask<S, D>,
    items_max: usize,
) -> Result<Event, CounterError> {
    loop {
        let event = task.next().await;
        if is_small(&event, items_max) {
            wake_another_worker();
        } else if !matches!(event, Event::CheckDue) {
            return Ok(event);
        }
        task.handle(event).await?;
    }
}

/// Runs the task on the thread to its end, or until it should move to the runtime.
async fn run_on_thread<S: Store, D: Deliveries>(
    mut task: CounterTask<S, D>,
    mut event: Option<Event>,
    items_max: Option<usize>,
) -> Result<Option<CounterTask<S, D>>, CounterError> {
    let mut small = 0;
    loop {
        let next = match event.take() {
            Some(event) => event,
            None => task.next().await,
        };
        match &next {
            event if items_max.is_some_and(|max| is_small(event, max)) => small += 1,
            // The periodic check says nothing about the load.
            Event::CheckDue => {}
            _ => small = 0,
        }
        if !task.handle(next).await? {
            task.close()?;
            return Ok(None);
        }
        if small >= SMALL_TURNS {
            return Ok(Some(task));
        }
    }
}

/// Starts the thread. It returns tasks that should move to the runtime, and ends when its handle is
/// dropped.
fn start_thread<S: Store, D: Deliveries>(
    items_max: Option<usize>,
) -> Result<mpsc::Sender<Handoff<S, D>>, CounterError> {
    let (sender, mut receiver) = mpsc::channel::<Handoff<S, D>>(1);
    let runtime = Handle::current();
    #[expect(
        clippy::disallowed_methods,
        reason = "a panic of the counter's thread is reported to its host"
    )]
    std::thread::Builder::new()
        .name("counter".into())
        .spawn(move || {
            while let Some(work) = receiver.blocking_recv() {
                let running = run_on_thread(work.task, work.event, items_max);
                let outcome = supervisor::catch(Task::CounterThread, || runtime.block_on(running));
                // The host may be gone; then the outcome is not needed.
                let _ = work
                    .done
                    .send(outcome.unwrap_or_else(|why| Err(panicked(&why))));
            }
        })
        .map_err(|error| CounterError::Thread(error.to_string()))?;
    Ok(sender)
}

fn panicked(message: &str) -> CounterError {
    CounterError::Thread(format!("panic: {message}"))
}

/// The error for a case that can't occur, since the thread outlives its handle.
fn gone() -> CounterError {
    CounterError::Thread("it ended unexpectedly".into())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::runtime::{Builder, Runtime};

    use super::*;
    use crate::LocalCounter;
    use headcount_log::{
        Delivery, DeliveryError, DeliveryTag, LocalDeliveries, LocalLog, Log, local,
    };
    use headcount_model::{ItemHash, TenantItems, TenantName};
    use headcount_replication::{Batch, BatchId, Epoch, Sequence};
    use headcount_store::StoreReader;
    use headcount_store::memory::{MemoryReader, MemoryStore};

    /// Records the thread of each acknowledgement, and holds acknowledgements while `wait` is set.
    struct Watched {
        inside: LocalDeliveries,
        threads: Arc<Mutex<Vec<String>>>,
        wait: Arc<AtomicBool>,
        commit_delay_max: Duration,
    }

    impl Deliveries for Watched {
        async fn next(&mut self) -> Result<Option<Delivery>, DeliveryError> {
            self.inside.next().await
        }

        fn commit_delay_max(&self) -> Duration {
            self.commit_delay_max
        }

        fn refuse(&mut self, up_to: DeliveryTag, why: &str) -> bool {
            self.inside.refuse(up_to, why)
        }

        async fn acknowledge(&mut self, up_to: DeliveryTag) {
            let thread = std::thread::current();
            self.threads
                .lock()
                .push(thread.name().unwrap_or_default().to_owned());
            while self.wait.load(Ordering::Acquire) {
                // Blocks the thread, as a commit that waits for the disk does.
                std::thread::yield_now();
            }
            self.inside.acknowledge(up_to).await;
        }
    }

    struct Setting {
        log: LocalLog,
        counter: LocalCounter<MemoryReader>,
        threads: Arc<Mutex<Vec<String>>>,
        wait: Arc<AtomicBool>,
        ended: tokio::task::JoinHandle<Result<(), CounterError>>,
    }

    impl Setting {
        fn start(commit_delay_max: Duration, counters: usize) -> Self {
            let mut store = MemoryStore::default();
            store.set_complete(true);
            store.commit().expect("commits");
            let (log, inside) = local();
            let threads = Arc::default();
            let wait = Arc::default();
            let deliveries = Watched {
                inside,
                threads: Arc::clone(&threads),
                wait: Arc::clone(&wait),
                commit_delay_max,
            };
            let (task, counter) = CounterTask::new("c".into(), 1, store, deliveries);
            let ended = tokio::spawn(host(task, counters));
            Self {
                log,
                counter,
                threads,
                wait,
                ended,
            }
        }

        async fn append(&self, sequence: Sequence, items: u64) {
            self.log
                .append(batch(sequence, items))
                .await
                .expect("appended");
        }

        fn last_thread(&self) -> String {
            self.threads.lock().last().cloned().unwrap_or_default()
        }
    }

    /// A batch with items that no other batch has.
    fn batch(sequence: Sequence, items: u64) -> Arc<Batch> {
        let hashes = (0..items).map(|item| ItemHash::of_id(&format!("{sequence}-{item}")));
        let items = TenantItems {
            tenant: TenantName::new("t").expect("valid").into(),
            hashes: hashes.collect(),
        };
        let id = BatchId {
            epoch: Epoch(1),
            sequence,
        };
        Arc::new(Batch::new(id, 0, vec![items]))
    }

    fn runtime(workers: usize) -> Runtime {
        Builder::new_multi_thread()
            .worker_threads(workers)
            .thread_name("worker")
            .enable_all()
            .build()
            .expect("a runtime")
    }

    fn with_workers(workers: usize, test: impl Future<Output = ()> + Send + 'static) {
        let runtime = runtime(workers);
        let joined = runtime.block_on(runtime.spawn(test));
        joined.expect("passed");
    }

    #[test]
    fn small_batches_are_committed_on_the_runtime_and_others_on_a_thread() {
        with_workers(2, async {
            let setting = Setting::start(Duration::ZERO, 1);
            let mut sequences = 1..;
            let mut next = || sequences.next().expect("endless");
            let mut items = 0;
            for _ in 0..3 {
                setting.append(next(), 256).await;
                assert_eq!(setting.last_thread(), "worker");
                setting.append(next(), 257).await;
                assert_eq!(setting.last_thread(), "counter");
                for _ in 0..SMALL_TURNS {
                    setting.append(next(), 1).await;
                    assert_eq!(setting.last_thread(), "counter");
                }
                setting.append(next(), 1).await;
                assert_eq!(setting.last_thread(), "worker");
                items += 256 + 257 + 1 + u64::from(SMALL_TURNS);
            }
            let held = setting.counter.reader.committed().items();
            assert_eq!(held, items);
            drop(setting.log);
            let ended = setting.ended.await.expect("no panic");
            ended.expect("the counter ends with the log");
        });
    }

    #[test]
    fn beside_other_counters_only_single_items_are_committed_on_the_runtime() {
        with_workers(4, async {
            let setting = Setting::start(Duration::ZERO, 2);
            setting.append(1, 1).await;
            assert_eq!(setting.last_thread(), "worker");
            setting.append(2, 2).await;
            assert_eq!(setting.last_thread(), "counter");
        });
    }

    /// Checks that sequential posts are all committed on the dedicated thread.
    async fn keeps_its_thread(commit_delay_max: Duration, counters: usize) {
        let setting = Setting::start(commit_delay_max, counters);
        for sequence in 1..=u64::from(2 * SMALL_TURNS) {
            setting.append(sequence, 1).await;
            assert_eq!(setting.last_thread(), "counter");
        }
    }

    #[test]
    fn counters_never_block_all_workers() {
        with_workers(1, keeps_its_thread(Duration::ZERO, 1));
        with_workers(2, keeps_its_thread(Duration::ZERO, 2));
    }

    #[test]
    fn a_counter_with_delayed_commits_stays_on_its_thread() {
        with_workers(2, keeps_its_thread(Duration::from_millis(1), 1));
    }

    #[test]
    fn a_slow_commit_on_the_runtime_holds_up_nobody_else() {
        // The test runs outside the runtime, so only the counter wakes workers of the runtime from
        // here on.
        let runtime = runtime(2);
        let _inside = runtime.enter();
        let setting = Setting::start(Duration::ZERO, 1);
        let listener = TcpListener::bind("127.0.0.1:0");
        let listener = runtime.block_on(listener).expect("a port");
        let address = listener.local_addr().expect("bound");
        let echo = runtime.spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("accepted");
            let byte = stream.read_u8().await.expect("a byte");
            stream.write_u8(byte).await.expect("sent");
        });
        setting.wait.store(true, Ordering::Release);
        let log = setting.log.clone();
        let append = runtime.spawn(async move {
            // Long enough for both workers to sleep. The worker that polls the sockets is woken and
            // blocks.
            tokio::time::sleep(Duration::from_millis(50)).await;
            log.append(batch(1, 1)).await
        });
        while setting.threads.lock().is_empty() {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(setting.last_thread(), "worker");

        let mut stream = std::net::TcpStream::connect(address).expect("connected");
        let limit = Some(Duration::from_secs(10));
        stream.set_read_timeout(limit).expect("set");
        stream.write_all(&[7]).expect("sent");
        let mut answer = [0];
        let answered = stream.read_exact(&mut answer);
        let meanwhile = !append.is_finished();
        setting.wait.store(false, Ordering::Release);
        answered.expect("echoed while the other worker waits for the disk");
        assert_eq!((answer, meanwhile), ([7], true));
        runtime.block_on(echo).expect("joined");
        let appended = runtime.block_on(append).expect("joined");
        appended.expect("appended");
    }
}
