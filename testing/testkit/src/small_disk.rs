//! A small file system that tests can fill.
//!
//! Invariant: it is unmounted when the test process ends. If it cannot be mounted, the test is
//! reported as [skipped].

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{reaper, skipped};

/// A file system in memory. It is unmounted when it is dropped.
pub struct SmallDisk {
    dir: PathBuf,
}

impl SmallDisk {
    /// A file system of `mib` MiB; `None` if this user may not mount.
    pub fn mount(mib: u64) -> Option<Self> {
        let dir = tempfile::tempdir().expect("a directory").keep();
        reaper::unmount_at_the_end(&dir);
        let size = format!("size={mib}m");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(&dir)
            .output();
        let why = match mount {
            Ok(done) if done.status.success() => return Some(Self { dir }),
            Ok(done) => String::from_utf8_lossy(&done.stderr).into_owned(),
            Err(error) => error.to_string(),
        };
        let why = why.lines().next().unwrap_or_default();
        skipped::report(&format!("a small disk takes root to mount ({why})"));
        None
    }

    /// A directory on it.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Fills `mib` MiB, or the rest if less is free.
    pub fn take(&self, mib: u64) {
        let ballast = File::create(self.dir.join("ballast")).expect("a file");
        write_zeros(ballast, mib << 20);
    }

    /// Fills all free space.
    pub fn fill(&self) {
        let rest = self.dir.join("rest");
        let rest = File::options().create(true).append(true).open(rest);
        // Without room for a name, the disk is full.
        if let Ok(rest) = rest {
            write_zeros(rest, u64::MAX);
        }
    }

    /// Frees `bytes`, rounded up to pages, of the space that [`Self::fill`] took.
    pub fn free_bytes(&self, bytes: u64) {
        let rest = File::options().write(true).open(self.dir.join("rest"));
        let rest = rest.expect("the disk was filled");
        let length = rest.metadata().expect("known").len();
        let kept = length.checked_sub(bytes.next_multiple_of(4096));
        rest.set_len(kept.expect("as much was filled"))
            .expect("cut");
    }

    /// Frees all space that was filled.
    pub fn free(&self) {
        for name in ["ballast", "rest"] {
            let _ = fs::remove_file(self.dir.join(name));
        }
    }
}

fn write_zeros(mut file: File, bytes: u64) {
    let zeros = [0; 4096];
    let mut left = bytes;
    while left > 0 {
        let some = zeros.len().min(left as usize);
        match file.write(&zeros[..some]) {
            Ok(written) => left -= written as u64,
            Err(error) if error.kind() == ErrorKind::StorageFull => return,
            Err(error) => panic!("{error}"),
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let unmount = Command::new("umount").arg("-l").arg(&self.dir).status();
        assert!(unmount.is_ok_and(|status| status.success()));
        let _ = fs::remove_dir(&self.dir);
    }
}
