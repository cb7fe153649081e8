//! Looks above and below a folder for books that bill the same usage.
//!
//! Invariant: two folders conflict only if they share a tenant, a charge and some time. A neighbour
//! that cannot be read is skipped, since its own closings report that.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::folder;
use crate::format::manifest::{Period, Tenants, instant};

/// How many levels of subfolders are searched, which also ends a loop of symbolic links.
const DEPTH_MAX: usize = 4;

fn subfolders(folder: &Path) -> Vec<PathBuf> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    let others =
        entries.filter(|entry| !folder::is_name_of_closing(&entry.file_name().to_string_lossy()));
    let paths = others.map(|entry| entry.path());
    paths.filter(|path| path.is_dir()).collect()
}

/// The folders above and below. A dry run's folder may not exist yet.
fn neighbours(folder: &Path) -> BTreeSet<PathBuf> {
    let absolute = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let own = absolute.canonicalize().ok();
    let path = own.as_ref().unwrap_or(&absolute);
    let mut all = Vec::from_iter(path.ancestors().skip(1).map(Path::to_owned));
    let mut level = vec![path.clone()];
    for _ in 0..DEPTH_MAX {
        level = level.iter().flat_map(|dir| subfolders(dir)).collect();
        all.extend_from_slice(&level);
    }
    let real = all.iter().filter_map(|path| path.canonicalize().ok());
    real.filter(|path| Some(path) != own.as_ref()).collect()
}

/// The time spans in which consecutive periods bill a charge.
fn billed<'p>(periods: &'p [Period], charge: &str) -> impl Iterator<Item = [&'p str; 2]> {
    let ranges = periods.split(move |period| !period.bills(charge));
    ranges.filter_map(|range| Some([&*range.first()?.from, &range.last()?.to]))
}

fn overlap<'p>(own: [&'p str; 2], other: [&'p str; 2]) -> Option<[&'p str; 2]> {
    let from = std::cmp::max_by_key(own[0], other[0], |time| instant(time));
    let to = std::cmp::min_by_key(own[1], other[1], |time| instant(time));
    (instant(from) < instant(to)).then_some([from, to])
}

/// The first charge that both folders bill for the same time, and the span of the overlap.
fn conflict<'p>(own: &'p [Period], other: &'p [Period]) -> Option<(&'p str, [&'p str; 2])> {
    let charges: BTreeSet<_> = own.iter().flat_map(|period| &period.meters).collect();
    charges.into_iter().find_map(|charge| {
        let shared = |span| billed(other, charge).find_map(|theirs| overlap(span, theirs));
        Some((&**charge, billed(own, charge).find_map(shared)?))
    })
}

/// Refuses a new period, the last of `open`, that a neighbour bills too. Returns a warning for each
/// neighbour that overlaps only with closed periods, which no refusal could take back.
pub(crate) fn check(
    folder: &Path,
    tenants: &Tenants,
    open: &[Period],
) -> Result<Vec<String>, Error> {
    let (closed, new) = open.split_at(open.len() - 1);
    let mut warnings = Vec::new();
    for neighbour in neighbours(folder) {
        let closings = folder::read(&neighbour).unwrap_or_default();
        let theirs = closings.last().map(|last| &last.manifest.tenants);
        let Some(theirs) = theirs.filter(|theirs| theirs.overlap(tenants)) else {
            continue;
        };
        let periods = closings.iter().map(|closing| &closing.manifest.period);
        let periods = Vec::from_iter(periods.cloned());
        let books = format!("the books in \"{}\" ({theirs})", neighbour.display());
        if let Some((charge, [from, to])) = conflict(new, &periods) {
            return Err(Error::Flags(format!(
                "{books} already bill {charge:?} from {from} to {to}, so that usage would be \
                 billed twice, and nothing was closed. Leave that meter or that time to one \
                 folder; if nobody is invoiced from the other folder, move it elsewhere"
            )));
        } else if let Some((charge, [from, to])) = conflict(closed, &periods) {
            warnings.push(format!(
                "{books} also bill {charge:?} from {from} to {to}, so that usage and its \
                 adjustments are billed twice; invoice them from only one folder, and make that \
                 time final"
            ));
        }
    }
    Ok(warnings)
}
