//! Looks above, below and beside a folder for books that bill the same usage.
//!
//! Invariant: two folders conflict only if they share a tenant, a charge and some time. A neighbour
//! that cannot be read is skipped, since its own closings report that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::error::Error;
use crate::folder;
use crate::format::manifest::{ClosingManifest, FolderTenants, Period, instant};

/// How many levels of subfolders are searched, which also ends a loop of symbolic links.
const DEPTH_MAX: usize = 4;

fn subfolders(folder: &Path) -> Vec<PathBuf> {
    let entries = folder.read_dir().into_iter().flatten().flatten();
    let others =
        entries.filter(|entry| !folder::is_name_of_closing(&entry.file_name().to_string_lossy()));
    let paths = others.map(|entry| entry.path());
    paths.filter(|path| path.is_dir()).collect()
}

/// The folders above and below, and `with_siblings` those beside, each with whether it is such a
/// sibling. A dry run's folder may not exist yet.
fn neighbours(folder: &Path, with_siblings: bool) -> BTreeMap<PathBuf, bool> {
    let absolute = std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned());
    let own = absolute.canonicalize().ok();
    let path = own.as_ref().unwrap_or(&absolute);
    let mut all = Vec::from_iter(path.ancestors().skip(1).map(Path::to_owned));
    let mut level = vec![path.clone()];
    for _ in 0..DEPTH_MAX {
        level = level.iter().flat_map(|dir| subfolders(dir)).collect();
        all.extend_from_slice(&level);
    }
    let parent = path.parent().filter(|_| with_siblings);
    let siblings = parent
        .into_iter()
        .flat_map(subfolders)
        .map(|path| (path, true));
    let all = siblings.chain(all.into_iter().map(|path| (path, false)));
    let real = all.filter_map(|(path, is_sibling)| Some((path.canonicalize().ok()?, is_sibling)));
    real.filter(|(path, _)| Some(path) != own.as_ref())
        .collect()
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
///
/// One tenant's folder looks at its siblings only at first, because each customer may have one.
/// A sibling may be of another service. Two siblings of all tenants divide nothing, so one is a
/// copy or a trial. A copy of any folder shares its closed periods, so siblings get no warning.
pub(crate) fn check(
    folder: &Path,
    manifest: &ClosingManifest,
    open: &[Period],
) -> Result<Vec<String>, Error> {
    let (closed, new) = open.split_at(open.len() - 1);
    let mut warnings = Vec::new();
    let with_siblings =
        manifest.previous.is_none() || matches!(manifest.tenants, FolderTenants::Prefix(_));
    let tenants = &manifest.tenants;
    let all = FolderTenants::Prefix(String::new());
    for (neighbour, is_sibling) in neighbours(folder, with_siblings) {
        let closings = folder::read(&neighbour).unwrap_or_default();
        let Some(last) = closings.last().map(|last| &last.manifest) else {
            continue;
        };
        let theirs = &last.tenants;
        let services = last.service.as_ref().zip(manifest.service.as_ref());
        let is_of_other_service = services.is_some_and(|(one, other)| one != other);
        let is_copy = *tenants == all && *theirs == all;
        if !theirs.overlap(tenants) || is_sibling && (is_of_other_service || is_copy) {
            continue;
        }
        let periods = closings.iter().map(|closing| &closing.manifest.period);
        let periods = Vec::from_iter(periods.cloned());
        let books = format!("the books in \"{}\" ({theirs})", neighbour.display());
        if let Some((charge, [from, to])) = conflict(new, &periods) {
            return Err(Error::Flags(format!(
                "{books} already bill {charge:?} from {from} to {to}, so that usage would be \
                 billed twice, and nothing was closed. Leave that meter or that time to one \
                 folder; if nobody is invoiced from the other folder, move it elsewhere"
            )));
        } else if let Some((charge, [from, to])) =
            conflict(closed, &periods).filter(|_| !is_sibling)
        {
            warnings.push(format!(
                "{books} also bill {charge:?} from {from} to {to}, so that usage and its \
                 adjustments are billed twice; invoice them from only one folder, and make that \
                 time final"
            ));
        }
    }
    Ok(warnings)
}
