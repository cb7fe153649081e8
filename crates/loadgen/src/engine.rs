//! The sender threads. Each has its own runtime and drives many connections.
//!
//! Invariant: all connections are established before the clock starts, and a run ends only when
//! every connection has ended.

use std::cell::RefCell;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use headcount_client::NodeUrl;
use headcount_net::SocketAddress;
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Semaphore;
use tokio::task::LocalSet;

use super::BenchError;
use super::connection::HttpConnection;
use super::generator::{Recipe, RequestGenerator};
use super::schedule::{RunWindow, Schedule};
use super::stats::LoadStats;
use super::worker::{OpenLoop, SharedLoad, Worker};

/// Maximum number of connections that a thread establishes concurrently before the run.
const CONNECTING_MAX: usize = 32;
/// Timeout for establishing a connection before the run.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum wait for the next slot of a schedule: each wake-up costs time.
const TICK_MIN: Duration = Duration::from_micros(100);
/// Maximum wait for the next slot of a schedule, so that a failed run ends soon.
const TICK_MAX: Duration = Duration::from_millis(100);

/// Result of a run.
#[derive(Debug)]
pub(super) struct LoadResult {
    pub(super) stats: LoadStats,
    /// Time of the first request.
    pub(super) origin: Instant,
    /// Duration of the measurement.
    pub(super) measured: Duration,
    /// Number of scheduled requests for which no connection was free before the end.
    pub(super) unsent: u64,
}

/// Connects, sends the requests and adds up the results. Blocks until every connection has ended.
pub(super) fn run(
    node_url: &NodeUrl,
    recipe: Recipe,
    window: RunWindow,
) -> Result<LoadResult, BenchError> {
    let connections = recipe.options.connections;
    let threads = recipe.options.threads;
    let open = recipe.options.rate.map(|rate| OpenLoop {
        schedule: Schedule::new(rate, &window),
        due: Semaphore::new(0),
        taken: AtomicU64::new(0),
    });
    let shared = Arc::new(SharedLoad {
        address: resolve(node_url)?,
        origin: OnceLock::new(),
        window,
        open,
        started: AtomicU64::new(0),
        stop: AtomicBool::new(false),
        error: Mutex::new(None),
        recipe: Arc::new(recipe),
    });
    let (connecting, failures) = mpsc::channel();
    let spawn = |number| {
        let shared = shared.clone();
        let connecting = connecting.clone();
        let drive = move || drive(&shared, number, connecting);
        thread::Builder::new().name("bench".to_owned()).spawn(drive)
    };
    let threads: Vec<_> = (0..threads).map(spawn).collect();
    // Each thread drops its sender once fully connected, which ends the loop below.
    drop(connecting);
    failures.iter().for_each(|error| shared.fail(error));
    if let Some(error) = threads.iter().find_map(|thread| thread.as_ref().err()) {
        shared.fail(BenchError::Thread(error.to_string()));
    }
    let origin = *shared.origin.get_or_init(Instant::now);
    pace(&shared, origin, connections);
    let mut stats = LoadStats::new(shared.recipe.tenants.count())?;
    for thread in threads.into_iter().flatten() {
        match thread.join() {
            Ok(done) => stats.add(&done?)?,
            Err(_) => return Err(BenchError::Thread("a sender thread panicked".to_owned())),
        }
    }
    if let Some(error) = shared.error.lock().take() {
        return Err(error);
    }
    let unsent = shared.open.as_ref().map_or(0, |open| {
        let taken = open.taken.load(Ordering::Relaxed);
        open.schedule.slots.saturating_sub(taken)
    });
    Ok(LoadResult {
        measured: window.measured(stats.last),
        stats,
        origin,
        unsent,
    })
}

/// The address of the coordinator. A name may have several, with a listener on only one of them.
fn resolve(node_url: &NodeUrl) -> Result<SocketAddress, BenchError> {
    if let Some(path) = &node_url.socket {
        return Ok(SocketAddress::Unix(path.clone()));
    }
    let unknown = |why: &str| BenchError::NoAnswer(format!("{}: {why}", node_url.base.authority()));
    let found = node_url.base.socket_addrs(|| None);
    let found = found.map_err(|error| unknown(&error.to_string()))?;
    let listens =
        |address: &&SocketAddr| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok();
    let chosen = found.iter().find(listens).or(found.first());
    chosen
        .map(|address| SocketAddress::Tcp(*address))
        .ok_or_else(|| unknown("no address"))
}

/// Drives the connections of thread `number` to their end. Sends connect errors to `connecting`,
/// and drops that sender once all connections are established.
fn drive(
    shared: &Arc<SharedLoad>,
    number: u32,
    connecting: mpsc::Sender<BenchError>,
) -> Result<LoadStats, BenchError> {
    let stats = Rc::new(RefCell::new(LoadStats::new(shared.recipe.tenants.count())?));
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| BenchError::Thread(error.to_string()))?;
    let connections = connect(&runtime, shared, number).unwrap_or_else(|error| {
        // Fails only if the run has ended.
        let _ = connecting.send(error);
        Vec::new()
    });
    drop(connecting);
    let workers = LocalSet::new();
    for (index, connection) in connections {
        let worker = Worker {
            origin: *shared.origin.wait(),
            shared: shared.clone(),
            generator: RequestGenerator::new(shared.recipe.clone(), index),
            connection,
            stats: stats.clone(),
        };
        workers.spawn_local(worker.run());
    }
    // Ends when the last worker has ended.
    runtime.block_on(workers);
    let stats = Rc::into_inner(stats).map(RefCell::into_inner);
    stats.ok_or_else(|| BenchError::Thread("a connection did not end".to_owned()))
}

/// Establishes the connections of thread `number`, with their numbers.
fn connect(
    runtime: &Runtime,
    shared: &SharedLoad,
    number: u32,
) -> Result<Vec<(u32, HttpConnection)>, BenchError> {
    let options = &shared.recipe.options;
    let address = &shared.address;
    let connect = async |index| {
        let failed = |why: String| BenchError::NoAnswer(format!("{address}: {why}"));
        let connecting = HttpConnection::connect(address, options.timeout_ms);
        match tokio::time::timeout(CONNECT_TIMEOUT, connecting).await {
            Ok(connected) => Ok((index, connected.map_err(|error| failed(error.to_string()))?)),
            Err(_) => Err(failed("timeout while connecting".to_owned())),
        }
    };
    let indexes = (number..options.connections).step_by(options.threads as usize);
    let connecting = stream::iter(indexes).map(connect);
    runtime.block_on(connecting.buffered(CONNECTING_MAX).try_collect())
}

/// Releases the slots of a schedule when they are due, until the run is over.
///
/// It uses thread sleep, which is accurate to 0.1 ms; a timer of the runtime would round up to 1
/// ms.
fn pace(shared: &SharedLoad, origin: Instant, connections: u32) {
    let Some(open) = &shared.open else {
        return;
    };
    let mut released = 0;
    while released < open.schedule.slots && !shared.is_stopped() {
        let now = origin.elapsed();
        let due = open.schedule.due_by(now);
        open.due.add_permits((due - released) as usize);
        released = due;
        if shared.window.is_over(now) {
            break;
        }
        let wait = open.schedule.due(released).saturating_sub(origin.elapsed());
        thread::sleep(wait.clamp(TICK_MIN, TICK_MAX));
    }
    // Wakes the workers that wait for a slot; they find that none is left and end.
    open.due.add_permits(connections as usize);
}
