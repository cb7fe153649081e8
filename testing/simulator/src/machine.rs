//! The machines of counters: a simulated disk, and the process that runs on it.
//!
//! Invariant: a process that was killed changes nothing any more, neither on its disk nor at the
//! broker.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use crate::cluster::SimCluster;
use crate::contents::check_counts;
use crate::moves::{Retirement, retire};
use crate::steps::{CoveredItems, Doubt};
use crate::world::{Life, World};
use headcount_cluster::{CounterNode, CounterSettings};
use headcount_counter::{Backups, Handover, LocalCounter};
use headcount_log_amqp::{Announcement, Presence, Role};
use headcount_replication::{CounterName, Epoch, Restored};
use headcount_runtime::supervisor::{Ended, Supervisor, Task};
use headcount_store::disk::sim_disk::{DiskFault, SimDisk};
use headcount_store::disk::{DiskOptions, DiskReader, DiskStore};
use headcount_store::{Store, StoreReader};

/// Memtables of 56 keys, so that a run has flushes and compactions.
pub(crate) const DISK: DiskOptions = DiskOptions {
    memory_bytes_max: 2 * 64 * 48,
    segment_bytes_max: 1 << 14,
    opening_filter_bytes_max: 256,
    journal_ahead_bytes: 1 << 10,
    space_check_interval: Duration::from_millis(500),
};
/// The longest pause between two steps of a store's background work, in milliseconds.
const STEP_MS: u64 = 200;

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Death {
    /// The process is killed. Unsynced writes survive.
    Process,
    /// The machine loses power and some unsynced writes. The broker does not notice.
    Power,
    /// As `Power`, and the disk is replaced by an empty one.
    Disk,
}

/// A running counter.
#[derive(Clone)]
pub(crate) struct RunningCounter {
    pub counter: LocalCounter<DiskReader>,
    pub store: DiskReader,
    pub life: Life,
    /// The incarnation number.
    pub number: u64,
    /// The broker user name.
    pub client: String,
    pub supervisor: Supervisor,
    /// Receives the reason to exit when the process detects a conflicting process.
    pub conflicts: Arc<Mutex<oneshot::Receiver<String>>>,
    pub presence: Arc<Presence>,
    pub handover: Handover<DiskReader>,
    pub backups: Arc<Backups<DiskReader>>,
    pub doubt: Arc<Mutex<Option<Doubt>>>,
    pub covered: Arc<Mutex<CoveredItems>>,
}

/// The process on a counter's machine. It outlives a counter that retires.
#[derive(Clone)]
pub(crate) struct Process {
    /// The broker user name.
    pub client: String,
    pub supervisor: Supervisor,
    pub retirement: AbortHandle,
}

/// The machine of a counter.
#[derive(Default)]
pub(crate) struct Machine {
    disk: SimDisk,
    /// Whether a disk fault was injected, so that the process is expected to exit.
    is_faulty: bool,
    /// Whether a bit was flipped on the disk, so that the process is allowed to fail.
    is_rotten: bool,
    /// Set if the store was restored from a backup.
    restored: Option<Restored>,
    starts: u64,
    /// The number of the placement change that added this counter.
    pub since: usize,
    pub process: Option<Process>,
    pub running: Option<RunningCounter>,
}

impl SimCluster {
    /// Starts a counter's process, unless the counter is running or has been removed.
    pub(crate) fn start_counter(self: &Arc<Self>, name: &str) {
        let stage = self.former.lock().get(name).copied();
        if stage == Some(Retirement::Removed) {
            return;
        }
        let (disk, client) = {
            let mut machines = self.counters.lock();
            let machine = machines.entry(name.to_owned()).or_default();
            if machine.process.is_some() {
                return;
            }
            machine.starts += 1;
            machine.is_faulty = false;
            (machine.disk.clone(), format!("{name}-{}", machine.starts))
        };
        let running = match stage {
            Some(Retirement::Ended) => None,
            _ => match self.run_counter(name, &disk, client.clone()) {
                None => return,
                running => running,
            },
        };
        let supervisor = running.as_ref().map(|process| process.supervisor.clone());
        let supervisor = supervisor.unwrap_or_default();
        let counter = CounterName::new(name).expect("the simulator chooses valid names");
        let amqp = self.amqp(&client, &supervisor, vec![counter.clone()]);
        let retirement = retire(Arc::clone(self), counter, running.clone(), amqp);
        let retirement = tokio::spawn(supervisor.pause().clone().hold_up(retirement));
        if let Some(machine) = self.counters.lock().get_mut(name) {
            machine.running = running;
            machine.process = Some(Process {
                client,
                supervisor,
                retirement: retirement.abort_handle(),
            });
        }
        self.world.tell(format_args!("{name} starts"));
    }

    /// Opens a counter's store and checks its counts. Only a store with a flipped bit may fail.
    fn open_store(&self, name: &str, disk: &SimDisk) -> Option<DiskStore> {
        disk.repair();
        let store = disk.open(DISK);
        let store = store.map_err(|error| error.to_string()).and_then(|store| {
            check_counts(&store.reader())?;
            Ok(store)
        });
        let store = store.inspect_err(|error| {
            if self.is_rotten(name) {
                self.world
                    .tell(format_args!("{name} does not start: {error}"));
            } else {
                self.world.violated(format_args!("{name}: {error}"));
            }
        });
        store.ok()
    }

    /// Runs a counter's process on `disk`, as `client` at the broker.
    pub(crate) fn run_counter(
        self: &Arc<Self>,
        name: &str,
        disk: &SimDisk,
        client: String,
    ) -> Option<RunningCounter> {
        let store = self.open_store(name, disk)?;
        let counter_name = CounterName::new(name)?;
        let supervisor = Supervisor::default();
        let reader = store.reader();
        let number = self.world.random() as u64;
        let mut amqp = self.amqp(&client, &supervisor, vec![counter_name.clone()]);
        if let Some(restored) = self
            .restored(name)
            .filter(|_| reader.generation().is_none())
        {
            amqp = self.arrive(&counter_name, &reader, restored, amqp);
        }
        let node = CounterNode::start(CounterSettings {
            amqp,
            name: counter_name,
            store,
            adopt: self.witnessed.lock().adopters.contains(name),
            own: Announcement {
                role: Role::Counter,
                name: name.to_owned(),
                life: number,
                ..self.announcement()
            },
            barrier_epochs: self.barrier_epochs(Epoch(self.world.random())),
            connect: self.connect(name),
        });
        // Backups are empty here, because the simulated operator inspects the store directly.
        let backups = node.backups(Arc::new(|_, _| Ok(Box::new(std::iter::empty()))));
        let handover = node.handover();
        let task = node.task;
        supervisor.spawn(Task::Counter, async {
            match task.run().await {
                Ok(()) => Ended::GaveUp("its log ended".to_owned()),
                Err(error) => Ended::Failed(error.to_string()),
            }
        });
        let world = Arc::clone(&self.world);
        let stepped = reader.clone();
        supervisor.spawn(Task::StoreFlush, step_for_ever(world, stepped));
        Some(RunningCounter {
            counter: node.counter,
            store: reader,
            life: Life::default(),
            number,
            client,
            supervisor,
            conflicts: Arc::new(Mutex::new(node.conflicts)),
            presence: Arc::new(node.presence),
            doubt: Arc::default(),
            covered: Arc::default(),
            backups: Arc::new(backups),
            handover,
        })
    }

    /// Ends a counter's process.
    pub(crate) fn kill_counter(&self, name: &str, death: Death) {
        let mut machines = self.counters.lock();
        let Some(machine) = machines.get_mut(name) else {
            return;
        };
        let running = machine.running.take();
        let process = machine.process.take();
        let death = match death {
            // The machine went down before.
            Death::Process if machine.disk.is_down() => Death::Power,
            death => death,
        };
        machine.disk.kill();
        match death {
            Death::Process => {}
            Death::Power => machine.disk.crash(self.world.below(u64::MAX)),
            Death::Disk => {
                (machine.disk, machine.is_rotten) = (SimDisk::default(), false);
                machine.restored = None;
            }
        }
        drop(machines);
        if let Some(running) = running {
            running.life.end();
        }
        if let Some(process) = process {
            match death {
                Death::Process => self.broker.disconnect(&process.client),
                Death::Power | Death::Disk => self.lose_power(&process.client),
            }
            process.retirement.abort();
            process.supervisor.kill();
        }
        self.world.tell(format_args!("{name} ends: {death:?}"));
    }

    /// Stops a replica but leaves its process running.
    pub(crate) fn stop_replica(&self, name: &str) {
        let running = self.counters.lock().get_mut(name).and_then(|machine| {
            machine.disk.kill();
            machine.running.take()
        });
        if let Some(running) = running {
            running.life.end();
            self.broker.disconnect(&running.client);
            running.supervisor.kill();
        }
        self.world.tell(format_args!("{name} stops"));
    }

    /// The process on the machine of a counter.
    pub(crate) fn process(&self, name: &str) -> Option<Process> {
        self.counters.lock().get(name)?.process.clone()
    }

    /// Copies the disk of a running or stopped counter.
    pub(crate) fn copy_disk(&self, name: &str) -> SimDisk {
        let machines = self.counters.lock();
        let machine = machines.get(name);
        machine
            .map(|machine| machine.disk.copy())
            .unwrap_or_default()
    }

    /// Replaces the disk of a counter that does not run.
    pub(crate) fn replace_disk(&self, name: &str, disk: SimDisk, restored: Option<Restored>) {
        if let Some(machine) = self.counters.lock().get_mut(name) {
            (machine.disk, machine.restored) = (disk, restored);
        }
        let what = restored.map_or("an older disk", |_| "a restored backup");
        self.world.tell(format_args!("{name} has {what}"));
    }

    fn restored(&self, name: &str) -> Option<Restored> {
        self.counters.lock().get(name)?.restored
    }

    /// Injects a fault into a counter's disk, `after` operations ahead.
    pub(crate) fn break_disk(&self, name: &str, fault: DiskFault, after: u64) {
        self.world
            .tell(format_args!("{name}: {fault:?} after {after} operations"));
        if let Some(machine) = self.counters.lock().get_mut(name) {
            machine.is_faulty |= matches!(fault, DiskFault::Crash | DiskFault::Error);
            machine.disk.inject(fault, after);
        }
    }

    /// Flips a bit on a stopped counter's disk, if the disk has a run file.
    pub(crate) fn rot_disk(&self, name: &str) {
        if let Some(machine) = self.counters.lock().get_mut(name) {
            machine.is_rotten = machine.disk.rot(self.world.below(u64::MAX));
        }
        self.world.tell(format_args!("the disk of {name} rots"));
    }

    fn is_rotten(&self, name: &str) -> bool {
        let machines = self.counters.lock();
        machines.get(name).is_some_and(|machine| machine.is_rotten)
    }

    /// Whether a process continues although a write of its disk has failed.
    pub(crate) fn ignores_failure(&self, name: &str, number: u64) -> bool {
        let machines = self.counters.lock();
        let machine = machines
            .get(name)
            .filter(|machine| machine.disk.has_failed());
        let running = machine.and_then(|machine| machine.running.as_ref());
        running.is_some_and(|running| {
            let supervisor = &running.supervisor;
            running.number == number
                && supervisor.unasked().is_none()
                && !supervisor.pause().is_on()
        })
    }

    pub(crate) fn repair_disk(&self, name: &str) {
        if let Some(machine) = self.counters.lock().get(name) {
            machine.disk.repair();
        }
    }

    /// The counter of this name, while it runs.
    pub(crate) fn running(&self, name: &str) -> Option<RunningCounter> {
        let machines = self.counters.lock();
        machines.get(name)?.running.clone()
    }

    /// The process of a counter that has this number, while it runs.
    pub(crate) fn incarnation(&self, name: &str, number: u64) -> Option<RunningCounter> {
        let twin = self.twin.lock().clone();
        let twin = twin.filter(|(of, _)| of == name).map(|(_, twin)| twin);
        let mut processes = [self.running(name), twin].into_iter().flatten();
        processes.find(|process| process.number == number)
    }

    /// Finds the running counter with this broker user name.
    pub(crate) fn process_of(&self, client: &str) -> Option<(String, RunningCounter)> {
        let twin = self.twin.lock().clone();
        let machines = self.counters.lock();
        let running = machines
            .iter()
            .filter_map(|(name, machine)| Some((name.clone(), machine.running.clone()?)));
        running
            .chain(twin)
            .find(|(_, process)| process.client == client)
    }

    /// Whether a task of a counter has ended, so that its process must end.
    pub(crate) fn has_failed(&self, name: &str) -> bool {
        let running = self.running(name);
        running.is_some_and(|running| running.supervisor.unasked().is_some())
    }

    /// Reports the counters that failed although nothing was wrong with their disks.
    pub(crate) fn check_counters(&self) {
        for (name, machine) in &*self.counters.lock() {
            let Some(running) = machine
                .running
                .as_ref()
                .filter(|_| !machine.is_faulty && !machine.is_rotten)
            else {
                continue;
            };
            if let Some(end) = running.supervisor.unasked() {
                self.world.violated(format_args!("{name}: {end}"));
            }
            if let Ok(why) = running.conflicts.lock().try_recv() {
                self.world.violated(format_args!("{name}: {why}"));
            }
        }
    }
}

/// Does a store's background work, a step at a time.
async fn step_for_ever(world: Arc<World>, store: DiskReader) -> ! {
    loop {
        world.pause(STEP_MS).await;
        store.step();
    }
}
