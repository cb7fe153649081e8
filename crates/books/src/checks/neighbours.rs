//! Looks in a folder's parent and direct subfolders for books that bill the same usage.
//!
//! Invariant: two folders conflict only if they share a tenant, a charge and some time. A neighbour
//! that cannot be read is skipped, since its own closings report that.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::folder;
use crate::format::manifest::{Period, Tenants, instant};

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
