//! The owner of a data directory that an operator makes.
//!
//! Invariant: what root makes for a service belongs to whom its place belongs: the service may run
//! as another user.

use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

/// The owner of a place, if root makes something there, and the place.
pub(crate) struct Owner(Option<(u32, u32, PathBuf)>);

impl Owner {
    /// Whom the directory at `path` belongs to, or else the nearest one above it.
    pub(crate) fn of(path: &Path) -> Self {
        if !geteuid().is_root() {
            return Self(None);
        }
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let mut above = path.ancestors();
        Self(above.find_map(|place| {
            let owned = place.metadata().ok()?;
            Some((owned.uid(), owned.gid(), place.to_owned()))
        }))
    }

    /// Takes over the directory at `path`, with everything in it, and the directories above it that
    /// were made for it.
    pub(crate) fn take(&self, path: &Path) -> io::Result<()> {
        let Some((user, group, place)) = &self.0 else {
            return Ok(());
        };
        hand_over(path, *user, *group)?;
        let path = std::path::absolute(path)?;
        let made = path.ancestors().skip(1);
        for above in made.take_while(|above| *above != place && above.starts_with(place)) {
            lchown(above, Some(*user), Some(*group))?;
        }
        Ok(())
    }
}

fn hand_over(path: &Path, user: u32, group: u32) -> io::Result<()> {
    for entry in path.read_dir()? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            hand_over(&entry.path(), user, group)?
        } else {
            lchown(entry.path(), Some(user), Some(group))?
        }
    }
    // Last, so that nobody else can put something there meanwhile.
    lchown(path, Some(user), Some(group))
}
