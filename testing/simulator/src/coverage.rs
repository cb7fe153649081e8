//! Which rare branches of the product the runs have reached. A branch that matters logs a message,
//! so each message is counted by its place in the code.
//!
//! Invariant: counting changes nothing in a run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::world;

/// The crates whose messages are counted.
const CRATES: [&str; 5] = ["cluster", "coordinator", "counter", "log-amqp", "store"];

/// Rare branches that every report shows, each with the beginning of its message.
const BRANCHES: [(&str, &str); 9] = [
    ("catch-up", "catch-up finished"),
    ("torn tail", "erasing the remains of a torn record"),
    ("fork", "two coordinators share an epoch"),
    ("snapshot restarted", "snapshot ingest failed"),
    ("requirement dropped", "dropped a batch from the read"),
    ("hedged read", "another counter was queried for a read"),
    ("redelivery after commit", "batch was applied before"),
    ("paced post", "a post waited for the counters"),
    ("pacing suspended", "posts are not paced"),
];

/// File and line of a message.
type Place = (String, u32);

static REACHED: LazyLock<Mutex<BTreeMap<Place, (String, u64)>>> = LazyLock::new(Mutex::default);

/// Starts counting log messages, and prints those at level `prints` or above.
pub(crate) fn start(prints: Option<Level>) {
    // Fails only if it was called before.
    let _ = tracing::subscriber::set_global_default(Counter { prints });
}

struct Counter {
    prints: Option<Level>,
}

/// Reads a message: its text, and its fields.
#[derive(Default)]
struct Text(String, String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.0 = format!("{value:?}"),
            name => self.1 += &format!(" {name}={value:?}"),
        }
    }
}

impl Subscriber for Counter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let level_max = self.prints.unwrap_or(Level::DEBUG).max(Level::DEBUG);
        metadata.is_event() && *metadata.level() <= level_max
    }

    fn event(&self, event: &Event<'_>) {
        if self
            .prints
            .is_some_and(|level| *event.metadata().level() <= level)
        {
            let mut text = Text::default();
            event.record(&mut text);
            println!("{} {}{}", world::now(), text.0, text.1);
        }
        let metadata = event.metadata();
        let file = metadata.file().unwrap_or_default();
        let file = file.rsplit_once("crates/").map_or(file, |(_, file)| file);
        let place = (file.to_owned(), metadata.line().unwrap_or_default());
        let mut reached = REACHED.lock();
        let (_, count) = reached.entry(place).or_insert_with(|| {
            let mut text = Text::default();
            event.record(&mut text);
            (text.0, 0)
        });
        *count += 1;
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// How often some rare branches were reached. With `all`, every message with its count, the rarest
/// first, and the places in the code that no run has reached.
pub(crate) fn report(all: bool) -> String {
    let reached = REACHED.lock();
    let mut missed = places();
    missed.retain(|place| !reached.contains_key(place));
    let mut text = String::from("reached  branch\n");
    if !all {
        for (branch, beginning) in BRANCHES {
            let own = reached
                .values()
                .filter(|(message, _)| message.starts_with(beginning));
            let total: u64 = own.map(|(_, count)| *count).sum();
            text += &format!("{total:>7}  {branch}\n");
        }
        let others = missed.len();
        return text + &format!("  never  {others} branches; --coverage lists all\n");
    }
    let mut messages: Vec<_> = reached.iter().collect();
    messages.sort_by_key(|(_, (_, count))| *count);
    for ((file, line), (message, count)) in messages {
        text += &format!("{count:>7}  {message} ({file}:{line})\n");
    }
    for (file, line) in missed {
        text += &format!("  never  {file}:{line}\n");
    }
    text
}

/// Where the code logs messages.
fn places() -> BTreeSet<Place> {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates");
    let mut places = BTreeSet::new();
    let mut dirs: Vec<_> = CRATES.map(|name| crates.join(name).join("src")).into();
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                dirs.push(path);
                continue;
            }
            let Ok(text) = fs::read_to_string(&path) else {
                continue;
            };
            let name = path.strip_prefix(&crates).unwrap_or(&path);
            let name = name.display().to_string();
            let lines = text.lines().zip(1..).filter(|(line, _)| logs(line));
            places.extend(lines.map(|(_, line)| (name.clone(), line)));
        }
    }
    places
}

fn logs(line: &str) -> bool {
    ["debug", "info", "warn", "error"]
        .iter()
        .any(|level| line.contains(&format!("tracing::{level}!(")))
}
