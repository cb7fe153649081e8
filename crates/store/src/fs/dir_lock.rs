//! Exclusive use of a data directory by one process, and detection of a directory that was
//! replaced.
//!
//! Invariant: while a [`DirLock`] lives, no other process obtains one for the same directory, even
//! if the `LOCK` file is deleted. After a successful [`DirLock::check_dir`], the path leads to the
//! `LOCK` file of this directory, which is locked.
//!
//! Two objects are locked: the file `LOCK`, which earlier releases lock too, and the directory
//! itself, which cannot be removed from itself. Some network file systems do not lock directories.
//! There, a second process that finds no `LOCK` can open the directory, and the first process
//! detects that: it looks up `LOCK` and the directory by their paths. They are missing if the
//! directory or one of its parents was moved, deleted or unmounted, and are different if another
//! directory or another `LOCK` has replaced them. Device and inode numbers identify them. Some file
//! systems change these numbers while a file is open; so if they differ, a nonce decides: the
//! process writes it to its own `LOCK` and reads it back by the path.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::open_dir::OpenDir;
use super::vfs::{FileId, Files};
use crate::StoreError;

/// The name of the lock file.
pub const LOCK: &str = "LOCK";

/// Maximum age of the last check while nothing is committed.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Maximum age of a check that the next append may rely on. Within this time, no other process can
/// start, open the directory and acknowledge data.
const FRESH_MAX: Duration = Duration::from_millis(10);

/// Size of the nonce, in bytes. `LOCK` contains one after a check that the numbers did not decide.
const NONCE_BYTES: usize = 16;

/// The result of the last check.
#[derive(Debug)]
struct Looked {
    lock: FileId,
    dir: FileId,
    at: Instant,
}

/// The lock of one process on a data directory.
#[derive(Debug)]
pub(crate) struct DirLock {
    lock: File,
    /// `None` if the file system does not lock directories.
    _dir: Option<File>,
    /// The paths at which the directory and its `LOCK` must be found.
    path: PathBuf,
    lock_path: PathBuf,
    looked: Mutex<Looked>,
}

impl DirLock {
    /// Locks the directory for this process.
    ///
    /// # Errors
    /// [`StoreError::InUse`] when another process has it, [`StoreError::Displaced`] when the path
    /// already refers to another directory, and [`StoreError::Io`].
    pub(crate) fn take(dir: &OpenDir) -> Result<Self, StoreError> {
        let path = dir.dir_path().to_owned();
        let lock_path = path.join(LOCK);
        let flags = OFlags::WRONLY | OFlags::CREATE;
        let lock = dir.open_file_at(LOCK, flags);
        let lock = lock.map_err(StoreError::io("open", &lock_path))?;
        locked(lock.try_lock(), &path, &lock_path)?;
        let itself = lock_itself(dir, File::try_lock)?;
        let of_lock = lock
            .metadata()
            .map_err(StoreError::io("check", &lock_path))?;
        let of_dir = dir.metadata().map_err(StoreError::io("check", &path))?;
        let hold = Self {
            lock,
            _dir: itself,
            path,
            lock_path,
            looked: Mutex::new(Looked {
                lock: FileId::of(&of_lock),
                dir: FileId::of(&of_dir),
                at: Instant::now(),
            }),
        };
        hold.check_dir()?;
        Ok(hold)
    }

    /// Checks that the paths still lead to this `LOCK` and to this directory. It takes about a
    /// microsecond if the system has the paths in its cache.
    ///
    /// # Errors
    /// [`StoreError::Displaced`] when they do not.
    pub(crate) fn check_dir(&self) -> Result<(), StoreError> {
        let mut looked = self.looked.lock();
        self.look_at(&self.lock_path, &mut looked.lock)?;
        self.look_at(&self.path, &mut looked.dir)?;
        looked.at = Instant::now();
        Ok(())
    }

    /// Does the same as [`Self::check_dir`] if the lock still lives.
    pub(crate) fn look_if_held(hold: &Weak<Self>) -> Result<(), StoreError> {
        hold.upgrade().map_or(Ok(()), |hold| hold.check_dir())
    }

    /// Does the same as [`Self::check_dir`] if the lock still lives and its last check is older
    /// than [`FRESH_MAX`].
    pub(crate) fn look_if_stale(hold: &Weak<Self>) -> Result<(), StoreError> {
        hold.upgrade()
            .filter(|hold| hold.looked.lock().at.elapsed() >= FRESH_MAX)
            .map_or(Ok(()), |hold| hold.check_dir())
    }

    /// Whether the last check is at least [`LOOK_INTERVAL`] old.
    pub(crate) fn is_look_due(&self) -> bool {
        self.looked.lock().at.elapsed() >= LOOK_INTERVAL
    }

    fn look_at(&self, place: &Path, known: &mut FileId) -> Result<(), StoreError> {
        let found = fs::metadata(place);
        let is_known = |metadata: &fs::Metadata| FileId::of(metadata) == *known;
        if !found.as_ref().is_ok_and(is_known) {
            *known = self.prove(found)?;
        }
        Ok(())
    }

    /// Handles a path that is missing or has another identity than before. Returns the new identity
    /// if only the numbers have changed.
    #[cold]
    fn prove(&self, found: io::Result<fs::Metadata>) -> Result<FileId, StoreError> {
        let proven = found.and_then(|found| Ok((FileId::of(&found), self.shows_nonce()?)));
        let what = match proven {
            Ok((id, true)) => return Ok(id),
            Ok((_, false)) => "another directory, or another LOCK file, has replaced it".to_owned(),
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
                    "the directory, one of its parents, or its LOCK file was moved or deleted"
                        .to_owned()
                }
                _ => format!("the directory could not be checked ({error})"),
            },
        };
        let path = self.path.clone();
        Err(StoreError::Displaced { path, what })
    }

    /// Whether the path leads to a file that contains the nonce written to our `LOCK` and has only
    /// one name. A copy does not contain the nonce; the link count detects a directory of hard
    /// links to our files.
    fn shows_nonce(&self) -> io::Result<bool> {
        let found = fs::metadata(&self.lock_path)?;
        if !found.is_file() || found.nlink() != 1 {
            return Ok(false);
        }
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
        self.lock.write_all_at(&nonce, 0)?;
        self.lock.sync_data()?;
        let mut shown = [0; NONCE_BYTES];
        match File::open(&self.lock_path)?.read_exact_at(&mut shown, 0) {
            Ok(()) => Ok(shown == nonce),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Prevents a [`DirLock`] of the directory while it lives, as far as that is possible without
/// writing.
#[derive(Debug)]
pub(crate) struct SharedHold {
    _lock: Option<File>,
    _dir: Option<File>,
}

impl SharedHold {
    /// Locks the directory for reading, shared with other readers. It creates and writes nothing.
    /// It ignores a missing `LOCK` (a copy may have none), missing permission to read it, and a
    /// file system without locks.
    ///
    /// # Errors
    /// [`StoreError::InUse`] when a process has the directory, and [`StoreError::Io`].
    pub(crate) fn take(dir: &OpenDir) -> Result<Self, StoreError> {
        let path = dir.dir_path();
        let lock_path = path.join(LOCK);
        let lock = match dir.open_file_at(LOCK, OFlags::RDONLY) {
            Ok(lock) => match lock.try_lock_shared() {
                Err(TryLockError::Error(error)) if is_not_lockable(&error) => None,
                done => locked(done, path, &lock_path).map(|()| Some(lock))?,
            },
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied => None,
                _ => return Err(StoreError::io("open", &lock_path)(error)),
            },
        };
        Ok(Self {
            _lock: lock,
            _dir: lock_itself(dir, File::try_lock_shared)?,
        })
    }
}

/// Locks the directory itself; `None` if the file system does not support that.
fn lock_itself(
    dir: &OpenDir,
    lock: fn(&File) -> Result<(), TryLockError>,
) -> Result<Option<File>, StoreError> {
    let path = dir.dir_path();
    let itself = dir.again().map_err(StoreError::io("open", path))?;
    match lock(&itself) {
        Err(TryLockError::Error(error)) if is_not_lockable(&error) => Ok(None),
        done => locked(done, path, path).map(|()| Some(itself)),
    }
}

/// Whether the error means that the file system does not support this lock.
fn is_not_lockable(error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    matches!(
        errno,
        Some(Errno::BADF | Errno::INVAL | Errno::NOTSUP | Errno::NOSYS)
    )
}

pub(crate) fn locked(
    done: Result<(), TryLockError>,
    dir: &Path,
    what: &Path,
) -> Result<(), StoreError> {
    done.map_err(|error| match error {
        TryLockError::WouldBlock => StoreError::InUse {
            path: dir.to_owned(),
        },
        TryLockError::Error(source) => StoreError::io("lock", what)(source),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::fs::open_dir::{Access, OpenDir};

    fn open(path: &Path) -> OpenDir {
        OpenDir::open(path, Access::Full).expect("there")
    }

    fn take(path: &Path) -> DirLock {
        DirLock::take(&open(path)).expect("free")
    }

    /// Makes a hold as on a file system that does not lock directories.
    fn take_lock_only(path: &Path) -> DirLock {
        let mut hold = take(path);
        hold._dir = None;
        hold
    }

    #[track_caller]
    fn assert_displaced(hold: &DirLock, what: &str) {
        for done in [hold.check_dir(), hold.check_dir()] {
            match done {
                Err(StoreError::Displaced { what: its, .. }) => {
                    assert!(its.contains(what), "{its}")
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// Creates a directory `data` in a temporary one, which is deleted at the end of the test.
    fn dir() -> (tempfile::TempDir, PathBuf) {
        let parent = tempfile::tempdir().expect("a directory");
        let path = parent.path().join("data");
        fs::create_dir(&path).expect("made");
        (parent, path)
    }

    fn copy(from: &Path, to: &Path, how: fn(&Path, &Path)) {
        fs::create_dir(to).expect("made");
        how(&from.join(LOCK), &to.join(LOCK));
    }

    #[test]
    fn the_directory_is_locked_without_its_lock() {
        let (_parent, path) = dir();
        let hold = take(&path);
        hold.check_dir().expect("in its place");
        fs::remove_file(path.join(LOCK)).expect("removed");
        let second = DirLock::take(&open(&path));
        assert!(
            matches!(second, Err(StoreError::InUse { .. })),
            "{second:?}"
        );
        let reader = SharedHold::take(&open(&path));
        assert!(
            matches!(reader, Err(StoreError::InUse { .. })),
            "{reader:?}"
        );
        drop(hold);
        take(&path);
    }

    #[test]
    fn where_directories_are_not_locked_the_first_process_notices() {
        let (_parent, path) = dir();
        let first = take_lock_only(&path);
        let second = DirLock::take(&open(&path));
        assert!(
            matches!(second, Err(StoreError::InUse { .. })),
            "{second:?}"
        );
        fs::remove_file(path.join(LOCK)).expect("removed");
        assert_displaced(&first, "moved or deleted");
        let second = take_lock_only(&path);
        assert_displaced(&first, "has replaced it");
        second.check_dir().expect("it has the directory");
    }

    #[test]
    fn the_lock_error_names_a_remedy() {
        let (_parent, path) = dir();
        let hold = take(&path);
        fs::remove_file(path.join(LOCK)).expect("removed");
        let error = hold.check_dir().expect_err("it is gone");
        let told = error.to_string();
        assert!(told.starts_with(&path.display().to_string()), "{told}");
        assert!(told.contains("start again"), "{told}");
    }

    #[test]
    fn a_copy_in_its_place_is_another_directory() {
        let (parent, path) = dir();
        let hold = take(&path);
        hold.shows_nonce().expect("asked for once");
        let copied = parent.path().join("copy");
        copy(&path, &copied, |from, to| {
            fs::copy(from, to).expect("copied");
        });
        fs::rename(&path, parent.path().join("moved")).expect("moved");
        assert_displaced(&hold, "moved or deleted");
        fs::rename(&copied, &path).expect("moved");
        assert_displaced(&hold, "has replaced it");
        fs::rename(&path, &copied).expect("moved");
        fs::rename(parent.path().join("moved"), &path).expect("moved");
        hold.check_dir().expect("it is back");
    }

    #[test]
    fn a_directory_of_links_to_its_files_is_another_directory() {
        let (parent, path) = dir();
        let hold = take(&path);
        let linked = parent.path().join("links");
        copy(&path, &linked, |from, to| {
            fs::hard_link(from, to).expect("linked");
        });
        hold.check_dir().expect("the links are elsewhere");
        fs::rename(&path, parent.path().join("moved")).expect("moved");
        fs::rename(&linked, &path).expect("moved");
        assert_displaced(&hold, "has replaced it");
    }

    #[test]
    fn numbers_that_change_are_no_other_directory() {
        let (_parent, path) = dir();
        let hold = take(&path);
        let other = FileId {
            device: 0,
            number: 0,
        };
        hold.looked.lock().lock = other;
        hold.looked.lock().dir = other;
        hold.check_dir().expect("the nonce decides");
        let looked = hold.looked.lock();
        assert!(looked.lock != other && looked.dir != other, "{looked:?}");
    }

    #[test]
    fn readers_share_a_directory_and_make_nothing() {
        let (_parent, path) = dir();
        let first = SharedHold::take(&open(&path)).expect("free");
        let second = SharedHold::take(&open(&path)).expect("shared");
        assert_eq!(fs::read_dir(&path).expect("read").count(), 0);
        let writer = DirLock::take(&open(&path));
        assert!(
            matches!(writer, Err(StoreError::InUse { .. })),
            "{writer:?}"
        );
        drop((first, second));
        let writer = take(&path);
        let reader = SharedHold::take(&open(&path));
        assert!(
            matches!(reader, Err(StoreError::InUse { .. })),
            "{reader:?}"
        );
        drop(writer);
    }
}
