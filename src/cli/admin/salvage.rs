//! `headcount salvage`.
//!
//! Invariant: the summary counts only what the new directory has, and names every kind of loss.

use std::fmt::Write;
use std::path::Path;

use super::backup::{horizon_line, items_and_readings, start_of};
use crate::cli::SalvageArgs;
use crate::cli::client::retry::warn;
use crate::cli::output::print::print;
use crate::node::{Recount, Salvaged};
use headcount_backup::FoundBackup;
use headcount_data_dir::consistency::date;
use headcount_data_dir::partition_dirs::whole_of;
use headcount_data_dir::{DirError, repair};
use headcount_model::plural::{agree, counted, counted_as};
use headcount_model::shell_word;

const READINGS_LOST: &str = "Readings, their corrections or their voids may be lost: if there \
    were any, post all of them again, which is safe.\n";

/// The warning after a loss in a store that has voids or erasures.
const BROUGHT_BACK: &str = "Voids and erasures may be among the losses: their items then count \
                            again. Void and erase them again; to repeat that does no harm.\n";

/// The warning after a loss in a store that has had a horizon.
const HORIZON_LOST: &str = "The last expiry may be among the losses. Repeat `headcount expire` \
    with the same date.\n";

/// Makes a data directory from what can be read of a damaged one, or of a backup. Returns whether
/// the summary was written.
///
/// # Errors
/// Nothing can be read, or the new directory is not empty or can't be written.
pub(crate) fn salvage(args: &SalvageArgs) -> Result<bool, DirError> {
    if let Some(backup) = FoundBackup::at(&args.store.dir.data_dir)? {
        return salvage_backup(&backup, &args.to, args.store.memory_mb);
    }
    let (salvaged, found) =
        repair::salvage(&args.store.dir.data_dir, &args.to, args.store.memory_mb)?;
    let summary = summary(&salvaged, &found, &args.to, args.store.memory_mb)?;
    Ok(print(&format!(
        "{} {}",
        summary.trim_end(),
        next_step(&args.to)
    )))
}

fn salvage_backup(backup: &FoundBackup, to: &Path, memory_bytes: usize) -> Result<bool, DirError> {
    for warning in &backup.warnings {
        warn(warning, false);
    }
    let mut is_written = true;
    let taken_at_ms = backup.salvage(to, memory_bytes, |salvaged, found, dir| {
        is_written &= print(&summary(salvaged, found, dir, memory_bytes)?);
        Ok(())
    })?;
    let next_step = match backup.stores.len() {
        1 => next_step(to),
        count => format!("Start {}.\n", start_of(to, count as u16)),
    };
    Ok(is_written
        && print(&format!(
            "The backup began at {}. As after a restore, repeat later voids, erasures, expiries \
             and posts. The API keys, if any, are not in a backup.\n{next_step}",
            date(taken_at_ms)
        )))
}

fn next_step(to: &Path) -> String {
    match whole_of(to) {
        None => format!(
            "Start `headcount serve --data-dir {}`.\n",
            shell_word(&to.to_string_lossy())
        ),
        Some(_) => {
            "Start the service, with this partition in the place of the damaged one.\n".into()
        }
    }
}

/// A line for each kind of damage that does not concern readings.
fn findings(salvaged: &Salvaged, found: &Recount) -> String {
    let mut text = String::new();
    for damage in &salvaged.damaged {
        let _ = writeln!(text, "{damage}. What was committed after that is lost.");
    }
    if let Some(damage) = &salvaged.position_lost {
        let _ = writeln!(
            text,
            "{damage}. No item is lost by that, but old tokens may be unknown."
        );
    }
    if salvaged.items_doubled > 0 {
        let doubled = counted_as(
            salvaged.items_doubled,
            "item had counted twice, and now counts once",
            "items had counted twice, and now count once",
        );
        let _ = writeln!(text, "{doubled}.");
    }
    let restored = salvaged.items_restored;
    let events = salvaged.sightings_lost;
    if restored > 0 {
        let or = if found.voids > 0 { " or voids" } else { "" };
        let restored = counted_as(
            restored,
            "item was restored from its",
            "items were restored from their",
        );
        let _ = writeln!(text, "{restored} events{or}.");
    }
    if events > 0 {
        let lost = counted_as(
            events,
            "event could not be read: usage lacks it",
            "events could not be read: usage lacks them",
        );
        let _ = writeln!(text, "{lost}.");
    }
    text
}

/// What the store in `to` has, and what it has lost.
fn summary(
    salvaged: &Salvaged,
    found: &Recount,
    to: &Path,
    memory_bytes: usize,
) -> Result<String, DirError> {
    let mut text = findings(salvaged, found);
    let mut readings = found.reading_ids;
    for (tenant, lost) in repair::lost_readings(to, memory_bytes)? {
        let _ = writeln!(
            text,
            "The tenant {:?} has lost {}.",
            tenant.as_str(),
            counted(lost, "reading")
        );
        readings = readings.saturating_sub(lost);
    }
    let may_lack_readings = salvaged.may_lack_readings || readings < found.reading_ids;
    if may_lack_readings {
        text.push_str(READINGS_LOST);
    }
    let found_again = salvaged.items_restored + salvaged.reading_ids_restored;
    let lost = salvaged.items_lost.saturating_sub(found_again);
    if salvaged.has_taken_back && (lost > 0 || !salvaged.damaged.is_empty()) {
        text.push_str(BROUGHT_BACK);
    }
    text.push_str(&horizon_line(found.horizon));
    if salvaged.has_horizon && (lost > 0 || !salvaged.damaged.is_empty()) {
        text.push_str(HORIZON_LOST);
    }
    let (singular, plural) = if !salvaged.is_loss_mixed {
        ("item", "items")
    } else if salvaged.has_taken_back {
        (
            "item, event, void or erasure",
            "items, events, voids or erasures",
        )
    } else {
        ("item or event", "items or events")
    };
    let kind = agree(lost, singular, plural);
    let others = match (may_lack_readings, salvaged.sightings_lost) {
        (true, _) => "readings",
        (false, 0) => "",
        (false, _) => "events",
    };
    let loss = loss(lost, kind, !salvaged.damaged.is_empty(), others);
    let to = to.display();
    let items = found.items;
    let tenants = counted(found.tenants, "tenant");
    let held = items_and_readings(items, readings);
    Ok(format!("{text}{to} has {held} of {tenants}; {loss}\n"))
}

/// What a salvaged directory lacks and what to do about it.
fn loss(lost: u64, kind: &str, lacks_commits: bool, others: &str) -> String {
    const LATER: &str = "is lost with what was committed later";
    let what = match (lost, lacks_commits) {
        (0, false) if others.is_empty() => return "nothing is missing.".to_owned(),
        (0, false) => format!("only {others} are lost"),
        (0, true) => format!("an unknown number more {LATER}"),
        (_, false) => format!("{lost} {kind} could not be read"),
        (_, true) => format!("{lost} {kind} could not be read, and an unknown number more {LATER}"),
    };
    format!("{what}. Post the missing ones again if you can: no item counts twice.")
}

#[cfg(test)]
mod tests {
    use super::loss;

    #[test]
    fn salvage_asks_to_post_again_only_if_something_is_lost() {
        assert_eq!(loss(0, "items", false, ""), "nothing is missing.");
        for (lost, commits, events) in [(5, false, ""), (0, true, ""), (0, false, "events")] {
            let told = loss(lost, "items", commits, events);
            assert!(told.contains("Post") && !told.contains("0 items"), "{told}");
        }
    }
}
