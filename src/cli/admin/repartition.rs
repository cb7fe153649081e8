//! `headcount repartition`.
//!
//! Invariant: the source directory is never modified.

use indicatif::{ProgressBar, ProgressStyle};

use super::backup::{horizon_line, start_of};
use crate::cli::RepartitionArgs;
use crate::cli::output::print::{print, print_error};
use headcount_data_dir::consistency::check_dir;
use headcount_data_dir::repartition::{self, RepartitionError};
use headcount_model::plural::{agree, counted};

/// Makes a data directory with another number of partitions. Returns whether the summary was
/// written.
pub(crate) fn repartition(args: &RepartitionArgs) -> Result<bool, RepartitionError> {
    // The bar is drawn only on a terminal.
    let bar = ProgressBar::no_length();
    // Show only a percentage: a count of store keys would be mistaken for a count of items.
    if let Ok(style) = ProgressStyle::with_template("{wide_bar} {percent} %") {
        bar.set_style(style);
    }
    let progress = |done, all| {
        if bar.position() == 0 {
            bar.set_length(all);
        }
        bar.set_position(done);
    };
    let from = &args.store.dir.data_dir;
    let memory_bytes = args.store.memory_mb;
    let found = repartition::repartition(from, &args.to, args.into, memory_bytes, progress);
    bar.finish_and_clear();
    let found = found?;
    if let Some(note) = check_dir(from)? {
        print_error(&format!("warning: {note}"));
    }
    let all = agree(found.items, "", "all ");
    Ok(print(&format!(
        "{} has {all}{}{}, checksum {:016x}. Start {}, and do not use {} any more.\n{}",
        args.to.display(),
        counted(found.items, "item"),
        super::backup::and_readings(found.reading_ids),
        found.checksum,
        start_of(&args.to, args.into.count()),
        from.display(),
        horizon_line(found.horizon)
    )))
}
