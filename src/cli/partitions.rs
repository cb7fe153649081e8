//! `headcount repartition` and `headcount placement`.
//!
//! Invariant: neither changes anything that exists.

use std::collections::BTreeMap;

use indicatif::ProgressBar;
use serde_json::json;

use super::backup::start_of;
use super::print::{print, print_json};
use super::table::table;
use super::{PlacementArgs, RepartitionArgs};
use crate::node::{self, RepartitionError};

/// Makes a data directory with another number of partitions. Returns whether the summary was
/// written.
///
/// # Errors
/// [`RepartitionError`].
pub fn repartition(args: &RepartitionArgs) -> Result<bool, RepartitionError> {
    // It is drawn on a terminal only.
    let bar = ProgressBar::no_length();
    let progress = |done, all| {
        if bar.position() == 0 {
            bar.set_length(all);
        }
        bar.set_position(done);
    };
    let found = node::repartition(&args.store, &args.to, args.into, progress);
    bar.finish_and_clear();
    let found = found?;
    Ok(print(&format!(
        "{} has all {} items, checksum {:016x}. Start {}, and do not use {} any more.\n",
        args.to.display(),
        found.items,
        found.checksum,
        start_of(&args.to, args.into.count()),
        args.store.dir.data_dir.display()
    )))
}

/// Prints which counter holds which partition. Returns whether that was written.
#[must_use]
pub fn placement(args: &PlacementArgs) -> bool {
    let (history, partitioning) = (args.division.counters(), args.division.partitioning());
    let (holders, changes) = (
        args.division.holders(),
        history.changes(),
    );
    let mut rows = vec![["partition", "counter", "replica", "directory", ""].map(String::from)];
    let (mut replicas, mut shares, mut moved) = (Vec::new(), BTreeMap::<_, usize>::new(), 0);
    for (partition, holders) in partitioning.all().zip(&holders) {
        for (counter, &since) in &holders.present {
            let [name, directory] = node::replica_names(counter, (partition, since), partitioning);
            let is_new = since > 0 && since == changes.len();
            moved += usize::from(is_new);
            *shares.entry(counter).or_default() += 1;
            replicas.push(json!({
                "partition": partition,
                "counter": counter,
                "name": name,
                "directory": directory,
                "new": is_new,
            }));
            let note = if is_new { "new" } else { "" };
            rows.push([
                partition.to_string(),
                counter.to_string(),
                name,
                directory,
                note.into(),
            ]);
        }
    }
    if args.json {
        return print_json(&json!({ "replicas": replicas }));
    }
    let shares: Vec<_> = shares
        .iter()
        .map(|(counter, count)| format!("{counter} {count}"))
        .collect();
    let mut text = format!(
        "{}\nPartitions of each counter: {}.\n",
        table(5, rows),
        shares.join(", ")
    );
    if let Some(change) = changes.last() {
        let (all, percent) = (replicas.len(), 100.0 * moved as f64 / replicas.len() as f64);
        text += &format!("{change} copies {moved} of {all} replicas ({percent:.0} %).\n");
    }
    print(&text)
}
