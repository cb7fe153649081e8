//! The files of a store by their names.
//!
//! Invariant: a file that no release of the store makes is never removed.

use super::generation;
use super::manifest::{self, Manifest};
use crate::StoreError;
use crate::fs::vfs::{Files, TEMPORARY};

/// Name prefix of the files that only allocate space. Their names end like those of unfinished
/// files, so each opening removes them.
pub(crate) const RESERVE_FAMILY: &str = "room-";

/// The kind of a file of the store, from its name.
pub(crate) enum FileKind {
    Journal(u64),
    Run(u64),
    Checkpoint(u64),
    Epochs(u64),
    Generation,
    /// A file that was being made.
    Unfinished,
}

/// The number of the last segment of the journal, or 0.
pub(crate) fn last_segment(files: &dyn Files) -> Result<u64, StoreError> {
    let names = files.names()?;
    let segments = names.iter().filter_map(|name| match kind(name) {
        Some(FileKind::Journal(segment)) => Some(segment),
        _ => None,
    });
    Ok(segments.max().unwrap_or_default())
}

pub(crate) fn kind(name: &str) -> Option<FileKind> {
    let number = |text: &str| u64::from_str_radix(text, 16).ok();
    let families = [
        "journal-",
        "run-",
        "checkpoint-",
        "epochs-",
        RESERVE_FAMILY,
        manifest::NAME,
        generation::NAME,
    ];
    if name.ends_with(TEMPORARY) && families.iter().any(|family| name.starts_with(family)) {
        return Some(FileKind::Unfinished);
    }
    if name == generation::NAME {
        return Some(FileKind::Generation);
    }
    let (family, rest) = name.split_once('-')?;
    let kind = match family {
        "journal" => FileKind::Journal(number(rest)?),
        "run" => FileKind::Run(number(rest)?),
        "checkpoint" => FileKind::Checkpoint(number(rest)?),
        "epochs" => FileKind::Epochs(number(rest)?),
        _ => return None,
    };
    Some(kind)
}

/// Removes the remains of a crash: unfinished files, and obsolete files that were not removed yet.
pub(crate) fn remove_leftovers(files: &dyn Files, manifest: &Manifest) -> Result<(), StoreError> {
    for name in files.names()? {
        let is_used = match kind(&name) {
            None | Some(FileKind::Generation) => true,
            Some(FileKind::Journal(segment)) => segment >= manifest.first_segment,
            Some(FileKind::Run(number)) => manifest.runs.iter().any(|run| run.number == number),
            Some(FileKind::Checkpoint(number)) => number == manifest.checkpoint,
            Some(FileKind::Epochs(number)) => number == manifest.epochs,
            Some(FileKind::Unfinished) => false,
        };
        if !is_used {
            files.remove_file(&name)?;
        }
    }
    Ok(())
}
