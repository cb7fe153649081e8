//! The time of the last complete backup, kept through restarts.
//!
//! Invariant: the time is stored in the name of an empty file, `.last-backup-UNIX_MS`, in the data
//! directory. The file needs no block on a full disk, cannot be torn, and is ignored by earlier
//! releases. A follower's time is in `.followed-backup-UNIX_MS`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

const PREFIX: &str = ".last-backup-";
const FOLLOWED_PREFIX: &str = ".followed-backup-";
/// A follower reports twice a second, but its time is stored only once in this interval.
const FOLLOWED_STEP_MS: u64 = 10 * 60 * 1_000;

/// The marker file whose name records the time of the last complete backup.
pub struct LastBackupFile {
    data_dir: PathBuf,
    prefix: &'static str,
    taken_at_ms: Mutex<Option<u64>>,
}

impl LastBackupFile {
    /// Reads the time that `data_dir` records, if any.
    pub fn open(data_dir: &Path) -> Self {
        Self::with_prefix(data_dir, PREFIX)
    }

    /// Like [`Self::open`], for the time up to which a follower has copied.
    pub fn of_follower(data_dir: &Path) -> Self {
        Self::with_prefix(data_dir, FOLLOWED_PREFIX)
    }

    fn with_prefix(data_dir: &Path, prefix: &'static str) -> Self {
        Self {
            prefix,
            data_dir: data_dir.to_owned(),
            taken_at_ms: Mutex::new(times_in(data_dir, prefix).max()),
        }
    }

    /// Copies the time to a data directory that succeeds `from`. Without a time, the alert for a
    /// missing backup can't fire.
    pub fn carry_over(from: &Path, to: &Path) {
        if let Some(taken_at_ms) = times_in(from, PREFIX).max() {
            Self::open(to).record(taken_at_ms);
        }
    }

    /// When the last complete backup began; `None` if there was none.
    pub fn taken_at_ms(&self) -> Option<u64> {
        *self.taken_at_ms.lock()
    }

    /// Records when a newly completed backup began.
    pub fn record(&self, taken_at_ms: u64) {
        let before_ms = self.taken_at_ms.lock().replace(taken_at_ms);
        let is_near = |before_ms| before_ms / FOLLOWED_STEP_MS == taken_at_ms / FOLLOWED_STEP_MS;
        if self.prefix == FOLLOWED_PREFIX && before_ms.is_some_and(is_near) {
            return;
        }
        if let Err(error) = self.write(taken_at_ms) {
            tracing::warn!(%error, "the time of the last backup is kept only until a restart");
        }
    }

    fn path(&self, taken_at_ms: u64) -> PathBuf {
        self.data_dir.join(format!("{}{taken_at_ms}", self.prefix))
    }

    fn write(&self, taken_at_ms: u64) -> io::Result<()> {
        let mut options = File::options();
        let options = options.write(true).create(true).truncate(true);
        options.mode(0o600).open(self.path(taken_at_ms))?;
        let mut others =
            times_in(&self.data_dir, self.prefix).filter(|time_ms| *time_ms != taken_at_ms);
        others.try_for_each(|time_ms| fs::remove_file(self.path(time_ms)))
    }
}

fn times_in(data_dir: &Path, prefix: &'static str) -> impl Iterator<Item = u64> + use<> {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        entry
            .file_name()
            .to_str()?
            .strip_prefix(prefix)?
            .parse()
            .ok()
    })
}
