//! One run: a cluster, its clients, the faults, and the checks at the end.
//!
//! Invariant: the history is whole even if a check fails, and the nodes' logs are kept.

use std::fs;
use std::os::unix::fs::symlink;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use headcount_checker::spends::{SPENDING, SpendEvent};
use headcount_checker::{Dice, LIST_TURNS, Ledger, SUM_TURNS};
use headcount_testkit::broker::Broker;
use headcount_testkit::cluster::invariant_checker::Load;
use headcount_testkit::cluster::spenders::Spenders;
use headcount_testkit::cluster::traffic::World;
use headcount_testkit::cluster::{Cluster, Setup, ending};
use headcount_testkit::node::{headcount, run as run_headcount};
use headcount_testkit::process;
use headcount_testkit::small_disk::SmallDisk;
use tokio::task::{JoinError, JoinHandle, JoinSet};

use crate::Args;
use crate::books::Books;
use crate::clocks::Clocks;
use crate::faults::{Kind, Scene};
use crate::history::{Entry, History, Start};
use crate::nemesis;

const COORDINATORS: usize = 2;
/// Unanswered posts or reads above which no further ones are sent.
const UNANSWERED_MAX: usize = 2_000;
/// Number of clients that post to one coordinator and then read from the other at once.
const PROBES: usize = 2;

/// How long readings are posted to an earlier release before it closes a period.
const READINGS_BEFORE_CLOSING: Duration = Duration::from_secs(10);

/// Size of the disk that is filled, in MiB.
const DISK_MIB: u64 = 512;

/// Runs a cluster and returns its history.
pub(crate) fn run(args: &Args) -> PathBuf {
    fs::create_dir_all(&args.state).expect("a directory");
    let path = args.state.join("history.jsonl");
    let broker = match args.broker_nodes.as_str() {
        "1" => Broker::private(),
        _ => Broker::of_three(),
    };
    let counters: Vec<String> = (1..=args.counters).map(|n| format!("c{n}")).collect();
    let names: Vec<&str> = counters.iter().map(String::as_str).collect();
    let mut setup = Setup::on(broker)
        .coordinators(COORDINATORS)
        .counters(&names);
    setup.program.clone_from(&args.upgrade_from);
    let mut cluster = Cluster::prepare(setup);
    let disk = SmallDisk::mount(DISK_MIB);
    if let (Some(disk), Some(name)) = (&disk, counters.last()) {
        let dir = disk.path().join("data");
        fs::create_dir(&dir).expect("made");
        symlink(&dir, cluster.data_dir(name)).expect("linked");
    }
    let clocks = Clocks::find(&args.state.join("clocks"));
    let possible = [
        (Kind::DiskFull, disk.is_some()),
        (Kind::ClockWrong, clocks.is_some()),
        (Kind::Upgraded, args.upgrade_from.is_some()),
        (Kind::BrokerLost, cluster.broker.nodes().len() > 1),
        (Kind::BrokerIsolated, cluster.broker.nodes().len() > 1),
    ];
    let impossible = possible.into_iter().filter(|(_, is_possible)| !is_possible);
    let left_out = impossible.map(|(kind, _)| (kind, kind.needs().to_owned()));
    let start = describe(&cluster, counters.len(), left_out.collect());
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.enable_all().build().expect("a runtime");
    let starting = || runtime.block_on(start_all(&mut cluster, clocks.as_ref()));
    let started = catch_unwind(AssertUnwindSafe(starting));
    let history = History::create(&path);
    history.note(Entry::Start(start.clone()));
    let whole = AssertUnwindSafe(|| {
        runtime.block_on(async {
            let scene = Scene {
                load: load(&cluster, &history, args),
                spenders: None,
                cluster: &mut cluster,
                counters,
                disk: disk.as_ref(),
                clocks: clocks.as_ref(),
                dice: Dice::new(),
                duration: args.fault_s.map(Duration::from_secs),
            };
            torment_and_check(scene, &start, args, &history).await;
        });
    });
    if let Err(panic) = started.and_then(|()| catch_unwind(whole)) {
        history.note(Entry::Failure(message(&*panic)));
    }
    history.flush();
    keep_logs(&mut cluster, &args.state.join("logs"));
    path
}

/// Starts all nodes, each with a clock of its own if that is possible.
async fn start_all(cluster: &mut Cluster, clocks: Option<&Clocks>) {
    cluster.start_coordinators();
    cluster.start_counters();
    cluster.wait_until_complete().await;
    if let Some(clocks) = clocks {
        for (name, member) in cluster.members() {
            clocks.give(&name, &mut member.process.command);
            member.process.terminate();
            member.process.restart();
        }
        cluster.wait_until_complete().await;
    }
    for coordinator in 0..COORDINATORS {
        cluster.exact_count(coordinator, "nobody", "").await;
    }
}

/// Starts the clients, whose ledger tells the history everything. Posts and reads arrive at the
/// chosen rate, whether earlier ones are answered or not.
fn load(cluster: &Cluster, history: &History, args: &Args) -> Load {
    let world = World::new(cluster.coordinators(), (0..COORDINATORS).collect());
    let interval = Duration::from_secs(1) / args.rate;
    let listener = history.clone();
    let listener = Box::new(move |event: headcount_checker::history::Event<'_>| {
        listener.note(Entry::Client(event));
    });
    world.ledger.lock().listen(listener);
    let world = Arc::new(world);
    let mut tasks = Vec::new();
    tasks.push(arrive(&world, history, interval, World::post_once));
    tasks.push(arrive(&world, history, interval, World::read_once));
    for number in 0..PROBES {
        let probe = move |world: Arc<World>| world.probe_until_done(number % 2, 1 - number % 2);
        tasks.push(go_on(&world, history, probe));
    }
    Load::of_tasks(world, tasks)
}

/// Sends a request in each interval until the world is done. A request ends by a panic when an
/// answer is wrong.
fn arrive<F>(
    world: &Arc<World>,
    history: &History,
    interval: Duration,
    request: fn(Arc<World>) -> F,
) -> JoinHandle<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let world = Arc::clone(world);
    let history = history.clone();
    let note = move |ended: Result<(), JoinError>| {
        if let Err(error) = ended {
            history.note(Entry::Failure(message(&*error.into_panic())));
        }
    };
    tokio::spawn(async move {
        let mut requests = JoinSet::new();
        let mut ticks = tokio::time::interval(interval);
        while !world.done.load(Ordering::SeqCst) {
            ticks.tick().await;
            while let Some(ended) = requests.try_join_next() {
                note(ended);
            }
            if requests.len() < UNANSWERED_MAX {
                requests.spawn(request(Arc::clone(&world)));
            }
        }
        while let Some(ended) = requests.join_next().await {
            note(ended);
        }
    })
}

/// Runs a client until the world is done. A client ends by a panic when an answer is wrong; then
/// another one takes its place.
fn go_on<F>(
    world: &Arc<World>,
    history: &History,
    client: impl Fn(Arc<World>) -> F + Send + 'static,
) -> JoinHandle<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let world = Arc::clone(world);
    let history = history.clone();
    tokio::spawn(async move {
        while !world.done.load(Ordering::SeqCst) {
            if let Err(error) = tokio::spawn(client(Arc::clone(&world))).await {
                history.note(Entry::Failure(message(&*error.into_panic())));
            }
        }
    })
}

/// Adds as much use of readings as the earlier release supports: sums, lists and a closing.
async fn use_earlier_release(scene: &mut Scene<'_>, program: &Path, books: &mut Books) {
    if scene.cluster.get(0, "/items/a/readings").await.status != 404 {
        scene.load.add_readings_with_turns(LIST_TURNS);
        tokio::time::sleep(READINGS_BEFORE_CLOSING).await;
        books.close(process::command(program), scene.cluster);
    } else if scene.cluster.get(0, "/items/a/meters").await.status != 404 {
        scene.load.add_readings_with_turns(SUM_TURNS);
    }
}

/// Starts the clients that spend, and waits until both coordinators return decisions.
async fn start_spending(scene: &mut Scene<'_>, rate: u32, history: &History) {
    let listener = history.clone();
    let listener = move |event: &SpendEvent| listener.note(Entry::Spend(event.clone()));
    let spenders = Spenders::start(scene.cluster, rate, Box::new(listener));
    scene.spenders.insert(spenders).get_decisions().await;
}

async fn torment_and_check(mut scene: Scene<'_>, start: &Start, args: &Args, history: &History) {
    let deadline = Instant::now() + Duration::from_secs(60 * args.minutes);
    scene.load.flows().await;
    let is_left_out = |kind: &Kind| start.left_out.iter().any(|(left, _)| left == kind);
    let possible = Kind::ALL.into_iter().filter(|kind| !is_left_out(kind));
    // A node is upgraded once.
    let possible = possible.filter(|kind| *kind != Kind::Upgraded);
    let is_chosen = |kind: &Kind| args.only.is_empty() || args.only.contains(kind);
    let possible: Vec<Kind> = possible.filter(is_chosen).collect();
    let impossible = args.only.iter().find(|kind| !possible.contains(kind));
    assert_eq!(impossible, None, "this fault can't be chosen here");
    let mut books = Books::new(args.state.join("books"));
    if let Some(program) = &args.upgrade_from {
        use_earlier_release(&mut scene, program, &mut books).await;
        if scene.cluster.get(0, "/spend").await.status != 404 {
            start_spending(&mut scene, args.rate, history).await;
        }
        nemesis::upgrade(&mut scene, history).await;
    }
    // Not earlier: a node of an earlier release may have no such routes.
    scene.load.add_events();
    scene.load.add_readings();
    if scene.spenders.is_none() {
        start_spending(&mut scene, args.rate, history).await;
    }
    scene.load.flows().await;
    // Readings of release 0.4 have no ids, so a closing would take their corrections for losses.
    if args.upgrade_from.is_none() || !books.is_empty() {
        books.close(headcount(), scene.cluster);
    }
    nemesis::torment(&mut scene, &possible, deadline, history).await;
    history.note(Entry::FaultsAreOver);
    println!("all faults are over; checking every node");
    let ledger: Ledger = scene.load.settle(scene.cluster).await;
    let spenders = scene.spenders.expect("started above");
    spenders.reach_limits().await;
    spenders.finish(scene.cluster).await;
    let differences = ending::differences(scene.cluster, &ledger).await;
    for difference in &differences {
        history.note(Entry::Difference {
            who: difference.who.clone(),
            lost: difference.lost,
            doubled: difference.doubled,
        });
    }
    let closings = books.verify(scene.cluster).await;
    history.note(Entry::Billed { closings });
    let attempted = || ledger.tenants().map(|(_, attempted)| attempted);
    let items = attempted().sum();
    // The tenant of the readings and the spending tenants have no items.
    let tenants = attempted().count() + 1 + SPENDING.len();
    scene.cluster.stop_and_verify(tenants, items);
    if differences.is_empty() {
        history.note(Entry::Verified { items });
    }
}

/// The text of a panic.
fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
    text.unwrap_or_else(|| "a panic without a text".to_owned())
}

fn describe(cluster: &Cluster, counters: usize, left_out: Vec<(Kind, String)>) -> Start {
    let node = cluster.broker.node(0);
    // `cargo xtask torture` sets them.
    let told = |name| std::env::var(name).unwrap_or_default();
    Start {
        command: told("HEADCOUNT_TORTURE_COMMAND"),
        commit: told("HEADCOUNT_TORTURE_COMMIT"),
        headcount: run_headcount(&["--version"]).stdout.trim().to_owned(),
        rabbitmq: node.eval("rabbit_misc:version()"),
        erlang: node.eval("erlang:system_info(otp_release)"),
        broker_nodes: cluster.broker.nodes().len(),
        coordinators: COORDINATORS,
        counters,
        cores: std::thread::available_parallelism().map_or(0, usize::from),
        left_out,
    }
}

fn keep_logs(cluster: &mut Cluster, dir: &Path) {
    fs::create_dir_all(dir).expect("a directory");
    for (name, member) in cluster.members() {
        fs::write(dir.join(format!("{name}.log")), member.process.log()).expect("written");
    }
    for (number, node) in cluster.broker.nodes().iter().enumerate() {
        fs::write(dir.join(format!("rabbitmq-{number}.log")), node.log()).expect("written");
    }
}
