//! Counts the keys lost in damaged blocks: the store's totals minus the readable keys.
//!
//! Invariant: no lost item is reported as a key of another kind.

use crate::disk::files::manifest::Manifest;
use crate::fs::vfs::Files;
use crate::state::checkpoint;
use headcount_model::GroupName;

/// The numbers of keys in intact blocks.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Intact {
    pub(super) items: u64,
    keys: u64,
}

/// The numbers of keys in damaged blocks.
pub(super) struct Loss {
    pub(super) items: u64,
    pub(super) sightings: u64,
    /// Whether `items` may include keys of other kinds.
    pub(super) is_mixed: bool,
}

impl Intact {
    pub(super) fn add(&mut self, group: &GroupName, keys: usize) {
        self.keys += keys as u64;
        if group.is_ids() {
            self.items += keys as u64;
        }
    }

    /// Counts the keys lost from the runs of `manifest`. Only the checkpoint says how many were
    /// items.
    pub(super) fn loss(self, files: &dyn Files, manifest: &Manifest) -> Loss {
        let all = manifest.runs.iter().map(|run| run.keys);
        let keys = all.fold(0, u64::saturating_add).saturating_sub(self.keys);
        let number = manifest.checkpoint;
        let commit = manifest.commit;
        let items = if !manifest.is_dated || keys == 0 {
            Some(keys)
        } else if manifest.has_deletions {
            // Which intact ids the checkpoint counts depends on erasure marks, which may be lost.
            None
        } else {
            checkpoint::read(files, number, commit)
                .map(|before| before.items().saturating_sub(self.items).min(keys))
                .ok()
        };
        Loss {
            items: items.unwrap_or(keys),
            sightings: items.map_or(0, |items| keys - items),
            is_mixed: items.is_none(),
        }
    }
}
