//! A copy of the working tree, in which faults are seeded.
//!
//! Invariant: nothing outside the copy is changed. A file of the copy is written only if its
//! content differs, so that cargo builds again only what has changed.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::workspace::{Workspace, output};

/// The copy.
pub struct Scratch {
    /// Its root.
    pub tree: PathBuf,
    original: Workspace,
}

impl Scratch {
    /// Makes or renews the copy in `directory`.
    ///
    /// # Errors
    /// See [`Self::renew`].
    pub fn new(workspace: &Workspace, directory: &Path) -> Result<Self, String> {
        let scratch = Self {
            tree: directory.join("tree"),
            original: workspace.clone(),
        };
        scratch.renew()?;
        Ok(scratch)
    }

    /// Makes the copy equal to the working tree, without the files that git ignores.
    ///
    /// # Errors
    /// Git can't list the files, or one can't be copied.
    pub fn renew(&self) -> Result<(), String> {
        let files = self.original.files();
        let files = files.ok_or("git can't list the files of the checkout")?;
        let names: BTreeSet<&Path> = files.iter().map(Path::new).collect();
        self.copy(&names)
            .and_then(|()| self.remove_others(&self.tree, &names))
            .map_err(|why| format!("can't copy the working tree: {why}"))
    }

    fn copy(&self, names: &BTreeSet<&Path>) -> io::Result<()> {
        for name in names {
            let from = self.original.root.join(name);
            let to = self.tree.join(name);
            let content = match fs::read(&from) {
                // It is deleted, and still in git's index.
                Err(error) if error.kind() == ErrorKind::NotFound => match fs::remove_file(&to) {
                    Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                    _ => continue,
                },
                content => content?,
            };
            if fs::read(&to).is_ok_and(|copied| copied == content) {
                continue;
            }
            fs::create_dir_all(to.parent().unwrap_or(&self.tree))?;
            fs::copy(&from, &to)?;
        }
        Ok(())
    }

    /// Removes the files of `directory` that are not among `names`, such as those that tests made.
    fn remove_others(&self, directory: &Path, names: &BTreeSet<&Path>) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let path = entry.path();
            if entry.file_type()?.is_dir() {
                self.remove_others(&path, names)?;
            } else if path
                .strip_prefix(&self.tree)
                .is_ok_and(|name| !names.contains(name))
            {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Applies a patch to the copy.
    ///
    /// # Errors
    /// It does not apply.
    pub fn apply(&self, patch: &Path) -> Result<(), String> {
        let mut git = Command::new("git");
        // Git must not take the copy for a part of the checkout, whose root the paths would be
        // relative to.
        git.env(
            "GIT_CEILING_DIRECTORIES",
            self.tree.parent().unwrap_or(&self.tree),
        )
        .args(["apply", "--"])
        .arg(patch)
        .current_dir(&self.tree);
        match output(&mut git) {
            Some(_) => Ok(()),
            None => Err(format!("{} does not apply", patch.display())),
        }
    }
}
