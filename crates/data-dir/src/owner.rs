//! The owner of a data directory that an operator makes.
//!
//! Invariant: a directory that root creates gets the owner of the nearest existing directory,
//! because the service may run as another user.

use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

/// The user, group and path of the nearest existing directory; `None` unless running as root.
pub struct Owner(Option<(u32, u32, PathBuf)>);

impl Owner {
    /// Finds the owner of `path`, or of its nearest existing ancestor.
    pub fn of(path: &Path) -> Self {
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

    /// Changes the owner of `path` recursively, and of the ancestors that were created for it.
    pub fn take(&self, path: &Path) -> io::Result<()> {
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
    // Change the directory last, so that the new owner can't add entries during the walk.
    lchown(path, Some(user), Some(group))
}
