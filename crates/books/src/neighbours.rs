//! Looks in a folder's parent and direct subfolders for books that bill the same usage.
//!
//! Invariant: two folders conflict only if they share a tenant, a charge and some time. A neighbour
//! that cannot be read is skipped, since its own closings report that.

use std::path::{Path, PathBuf};

use crate::folder;
use crate::manifest::{Period, Tenants, instant};

fn neighbours(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let inside = folder
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let absolute = folder
        .canonicalize()
        .or_else(|_| std::path::absolute(folder));
    inside.chain(
        absolute
            .ok()
            .and_then(|path| path.parent().map(Path::to_owned)),
    )
}

/// The time span in which consecutive periods bill a charge.
fn billed<'p>(periods: &'p [Period], charge: &String) -> Option<[&'p str; 2]> {
    let first = periods
        .iter()
        .find(|period| period.meters.contains(charge))?;
    Some([&first.from, &periods.last()?.to])
}

/// The first charge that both folders bill for the same time, and the span of the overlap.
fn conflict<'p>(own: &'p [Period], other: &'p [Period]) -> Option<(&'p str, [&'p str; 2])> {
    own.last()?.meters.iter().find_map(|charge| {
        let ([own_from, own_to], [other_from, other_to]) =
            (billed(own, charge)?, billed(other, charge)?);
        let from = std::cmp::max_by_key(own_from, other_from, |time| instant(time));
        let to = std::cmp::min_by_key(own_to, other_to, |time| instant(time));
        (instant(from) < instant(to)).then_some((&**charge, [from, to]))
    })
}

/// A warning for each neighbour that conflicts with the folder's open periods.
pub(crate) fn warnings(folder: &Path, tenants: &Tenants, open: &[Period]) -> Vec<String> {
    let warning = |neighbour: PathBuf| {
        let closings = folder::read(&neighbour).ok()?;
        let theirs =
            Some(&closings.last()?.manifest.tenants).filter(|theirs| theirs.overlap(tenants))?;
        let periods = Vec::from_iter(
            closings
                .iter()
                .map(|closing| closing.manifest.period.clone()),
        );
        let (charge, [from, to]) = conflict(open, &periods)?;
        Some(format!(
            "the books in {neighbour:?} ({theirs}) also bill {charge:?} from {from} to {to}, so \
             that usage is billed twice; invoice it from only one folder"
        ))
    };
    let mut warnings = Vec::from_iter(neighbours(folder).filter_map(warning));
    warnings.sort();
    warnings
}
