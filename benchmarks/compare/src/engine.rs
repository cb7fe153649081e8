//! `headcount-bench engine`: the throughput of a store alone, without HTTP, hashing or a log.
//!
//! Invariant: every contender gets the same batches in the same order and makes each durable before
//! the next. Generating the batches is not measured.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use hdrhistogram::Histogram;
use headcount_store::StoreReader;
use serde_json::{Value, json};

use crate::latency_json;
use crate::reads::{Meanwhile, read_all};
use crate::stores::{Contender, Fjall, Headcount};
use crate::workload::Workload;

/// Number of parts of a run with separate rates.
const PARTS: u64 = 10;

/// Kind of store.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum StoreKind {
    /// Headcount's own engine
    Headcount,
    /// The key-value store fjall
    Fjall,
}

/// What to do to which store.
#[derive(Debug, Args)]
pub struct Options {
    /// The store to drive
    #[arg(long, value_enum, default_value = "headcount")]
    store: StoreKind,
    /// Items to insert, including duplicates
    #[arg(long, default_value_t = 10_000_000)]
    items: u64,
    /// Number of tenants
    #[arg(long, default_value_t = 10_000)]
    tenants: u32,
    /// Give every tenant an item before one gets a second
    #[arg(long)]
    one_each: bool,
    /// Fraction of items that repeat an earlier one
    #[arg(long, default_value_t = 0.05)]
    duplicates: f64,
    /// Items per batch, which is committed as one
    #[arg(long, default_value_t = 1000)]
    batch: u64,
    /// Epochs that the store has before the first item, as after that many starts of coordinators
    #[arg(long, default_value_t = 0)]
    epochs: u64,
    /// Directory of the store; emptied first
    #[arg(long)]
    dir: PathBuf,
    /// Directory in which stores with only --epochs are kept, so that later runs copy them
    #[arg(long)]
    templates: Option<PathBuf>,
    /// Memory of the store in MiB, as in `headcount serve --memory-mb`
    #[arg(long, default_value_t = 64)]
    memory_mb: usize,
    /// Stop after this many measured seconds, regardless of the number of items
    #[arg(long, default_value_t = u64::MAX)]
    seconds_max: u64,
    /// Items that come once more at the end, with no block of the store in the system's cache
    #[arg(long, default_value_t = 0)]
    replay: u64,
    /// Counts that are read at the end, one by one, and a hundredth as many pages of 1,000 tenants
    #[arg(long, default_value_t = 0)]
    reads: u32,
    /// Read a count each millisecond while items are inserted
    #[arg(long)]
    read_meanwhile: bool,
    /// End with SIGKILL once the result is printed, so that the directory is as after a crash
    #[arg(long)]
    kill_after: bool,
    /// Only measure the time to open the directory that an earlier run left
    #[arg(long)]
    reopen: bool,
    /// With --reopen: remove the store from the system's cache first
    #[arg(long, requires = "reopen")]
    cold: bool,
}

/// Creates or opens a store, drives it, checks it and prints the measurements.
///
/// # Errors
/// The store fails, or its counts are wrong.
pub fn run(options: &Options) -> Result<()> {
    if !options.reopen && options.dir.exists() {
        fs::remove_dir_all(&options.dir).context("can't empty the directory")?;
    }
    let memory_bytes = options.memory_mb << 20;
    if options.cold {
        drop_cache(&options.dir)?;
    } else if !options.reopen && options.items == 0 {
        return Headcount::open(&options.dir, memory_bytes)?.add_epochs(options.epochs);
    } else if !options.reopen && options.epochs > 0 {
        add_epochs_apart(options)?;
    }
    let started = Instant::now();
    let mut store: Box<dyn Contender> = match options.store {
        StoreKind::Headcount => Box::new(Headcount::open(&options.dir, memory_bytes)?),
        StoreKind::Fjall => Box::new(Fjall::open(&options.dir, options.tenants, memory_bytes)?),
    };
    let open_seconds = started.elapsed().as_secs_f64();
    let mut work = Workload::new(options.tenants, options.duplicates, options.one_each);
    let result = if options.reopen {
        // The background reads large filters after the opening.
        store.settle()?;
        let settled_seconds = started.elapsed().as_secs_f64();
        let rss_bytes = status_bytes("VmRSS:")?;
        let items = match store.reader() {
            Some(reader) => reader.committed().items(),
            None => store.counts(options.tenants)?.iter().sum(),
        };
        json!({
            "version": 1,
            "open_seconds": open_seconds,
            "settled_seconds": settled_seconds,
            "items": items,
            "rss_bytes": rss_bytes,
        })
    } else {
        drive(&mut *store, &mut work, options)?
    };
    println!("{result}");
    if options.kill_after {
        let kill = ["-c", "kill -KILL $PPID"];
        Command::new("sh").args(kill).status()?;
    }
    Ok(())
}

/// Another process writes the epochs, so that neither its memory nor its writes are measured.
fn add_epochs_apart(options: &Options) -> Result<()> {
    let epochs = options.epochs.to_string();
    let template = options.templates.as_ref().map(|dir| dir.join(&epochs));
    let dir = template.as_ref().unwrap_or(&options.dir);
    if !dir.exists() {
        fs::create_dir_all(dir).context("can't make the directory")?;
        let mut add = Command::new(std::env::current_exe()?);
        add.args(["engine", "--items", "0", "--epochs", &epochs, "--dir"]);
        ensure!(add.arg(dir).status()?.success(), "can't add the epochs");
    }
    if template.is_some() {
        let mut copy = Command::new("cp");
        let copied = copy.arg("-a").args([dir, &options.dir]).status()?;
        ensure!(copied.success(), "can't copy the template");
    }
    ensure!(Command::new("sync").status()?.success(), "can't sync");
    Ok(())
}

fn drive(store: &mut dyn Contender, work: &mut Workload, options: &Options) -> Result<Value> {
    let started = Instant::now();
    let meanwhile = store.reader().filter(|_| options.read_meanwhile);
    let meanwhile = meanwhile.map(|reader| Meanwhile::reads(reader, options.tenants));
    let sleeps = options.read_meanwhile.then(Meanwhile::sleeps);
    let mut result = insert_all(store, work, options.items, options)?;
    let inserted = Instant::now();
    let meanwhile = meanwhile.map(Meanwhile::stop).transpose()?;
    result["sleep_us"] = json!(sleeps.map(Meanwhile::stop).transpose()?);
    store.settle()?;
    let settle_seconds = inserted.elapsed().as_secs_f64();
    let rss_max_bytes = status_bytes("VmHWM:")?;
    let rss_bytes = status_bytes("VmRSS:")?;
    let reads = match store.reader() {
        Some(reader) if options.reads > 0 => {
            read_all(&reader, options.tenants, options.reads, || {
                drop_cache(&options.dir)
            })?
        }
        _ => Value::Null,
    };
    let counts = store.counts(options.tenants)?;
    let expected = work.expected();
    let sum = counts.iter().sum::<u64>();
    let distinct = work.distinct;
    let is_right = counts == expected;
    ensure!(is_right, "{sum} items counted, {distinct} distinct made");
    let disk_bytes = disk_bytes(&options.dir)?;
    let rewritten = store.rewritten_keys();
    let replayed = match options.replay {
        0 => Value::Null,
        replay => {
            work.duplicates = 1.0;
            drop_cache(&options.dir)?;
            insert_all(store, work, replay, options)?
        }
    };
    let more = json!({
        "version": 1,
        "store": format!("{:?}", options.store).to_lowercase(),
        "items_asked": options.items,
        "distinct": distinct,
        "tenants": options.tenants,
        "batch": options.batch,
        "wall_seconds": (inserted - started).as_secs_f64(),
        "settle_seconds": settle_seconds,
        "rss_max_bytes": rss_max_bytes,
        "rss_bytes": rss_bytes,
        "disk_bytes": disk_bytes,
        "disk_bytes_per_id": disk_bytes as f64 / distinct as f64,
        "rewritten_per_id": rewritten.map(|keys| keys as f64 / distinct as f64),
        "replayed": replayed,
        "meanwhile_us": meanwhile,
        "reads": reads,
        "checked": true,
    });
    if let (Value::Object(result), Value::Object(more)) = (&mut result, more) {
        result.extend(more);
    }
    Ok(result)
}

fn insert_all(
    store: &mut dyn Contender,
    work: &mut Workload,
    all: u64,
    options: &Options,
) -> Result<Value> {
    let mut batch_us = Histogram::<u64>::new(3)?;
    let mut commit_us = batch_us.clone();
    let mut commit_merging_us = batch_us.clone();
    let mut generate_ns = batch_us.clone();
    let mut part_rates = Vec::new();
    let mut items = 0;
    let mut total = Duration::ZERO;
    let mut part = (items, total);
    while items < all && total.as_secs() < options.seconds_max {
        let size = options.batch.min(all - items);
        let generating = Instant::now();
        let batch = work.next_batch(size as usize)?;
        generate_ns.record(generating.elapsed().as_nanos() as u64)?;
        let merging = store.is_merging();
        let started = Instant::now();
        let new = store.apply(&batch)?;
        let applied = Instant::now();
        store.commit()?;
        let ended = Instant::now();
        let expected = batch.new;
        ensure!(new == expected, "{new} of a batch new, not {expected}");
        total += ended - started;
        items += size;
        batch_us.record((ended - started).as_micros() as u64)?;
        commit_us.record((ended - applied).as_micros() as u64)?;
        if merging {
            commit_merging_us.record((ended - applied).as_micros() as u64)?;
        }
        if items - part.0 >= all.div_ceil(PARTS) || items == all {
            part_rates.push((items - part.0) as f64 / (total - part.1).as_secs_f64());
            part = (items, total);
        }
    }
    // By the median, which a pause of the process does not change.
    let generate_seconds = (generate_ns.value_at_quantile(0.5) * generate_ns.len()) as f64 / 1e9;
    Ok(json!({
        "items": items,
        "seconds": total.as_secs_f64(),
        "generate_seconds": generate_seconds,
        "items_per_s": items as f64 / total.as_secs_f64(),
        "part_items_per_s": part_rates,
        "batch_us": latency_json(&batch_us),
        "commit_us": latency_json(&commit_us),
        "commit_merging_us": latency_json(&commit_merging_us),
    }))
}

/// Removes the files below `dir` from the system's cache.
fn drop_cache(dir: &Path) -> Result<()> {
    let drop = "sync; find \"$0\" -type f -exec dd if={} iflag=nocache count=0 status=none \\;";
    let done = Command::new("sh").args(["-c", drop]).arg(dir).status()?;
    ensure!(done.success(), "can't empty the cache");
    Ok(())
}

/// A field of this process's `/proc/self/status` in bytes, such as `VmRSS:`.
fn status_bytes(field: &str) -> Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.split_whitespace().next());
    Ok(kib.context("no such field")?.parse::<u64>()? * 1024)
}

/// Bytes that the files below `dir` occupy on disk.
fn disk_bytes(dir: &Path) -> Result<u64> {
    let sum = ["--summarize", "--block-size=1"];
    let du = Command::new("du").args(sum).arg(dir).output()?;
    let text = String::from_utf8(du.stdout)?;
    let bytes = text.split_whitespace().next().context("du failed")?;
    Ok(bytes.parse()?)
}
