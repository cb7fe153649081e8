//! The file with the keys of a service.
//!
//! Invariant: the file is always complete: a change replaces it. Two changes at the same time do
//! not undo each other.
//!
//! The format is JSON, so that an operator can read it. It has no checksum: a damaged hash is that
//! of no key, and anything else that is damaged is not valid JSON or names an unknown field.
//!
//! ```json
//! {
//!   "version": 1,
//!   "keys": [
//!     {"name": "importer", "scopes": ["write"], "tenants": ["asd"], "prefixes": ["eu-"],
//!      "expires_at_ms": 1798761600000, "limits": {"items_per_s": 5000}, "hash": "0f2f…"}
//!   ]
//! }
//! ```

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, OFlags, flock};
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::key::{AccessKey, WrongKey};

/// The version of the format.
const VERSION: u32 = 1;

/// Maximum number of keys in a file.
const KEYS_MAX: usize = 10_000;

/// Maximum size of a file, in bytes.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Why the file can't be used or changed.
#[derive(Debug, Error)]
pub enum KeyFileError {
    /// The operating system refused something.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// It is not a file of keys, or one of a later release.
    #[error("{}: {why}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// A file is where the path needs a directory.
    #[error(
        "{}: is a file, where a directory is needed; name the data directory with --data-dir, or \
         the file of keys with --keys-file",
        .0.display()
    )]
    NoDirectory(PathBuf),
    /// Another key has the name.
    #[error("there is a key called {0} already; revoke it first, or choose another name")]
    Taken(String),
    /// No key has the name.
    #[error("no key is called {0}; headcount key list shows the names")]
    Unknown(String),
    /// There is no file.
    #[error(
        "{} does not exist: no key was made there; if the service has another data directory, name \
         it with --data-dir",
        .0.display()
    )]
    Missing(PathBuf),
    /// The file has as many keys as it may have.
    #[error(
        "the file is full: revoke keys that nobody needs; headcount key list shows the expired ones"
    )]
    Full,
    /// The new key is not valid.
    #[error(transparent)]
    Wrong(#[from] WrongKey),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    version: u32,
    keys: Vec<AccessKey>,
}

/// What identifies the present content of a file without reading it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Revision {
    inode: u64,
    bytes: u64,
    changed_at: (i64, i64),
}

/// The file with the keys of a service.
#[derive(Debug, Clone)]
pub struct KeyFile(PathBuf);

impl KeyFile {
    /// The file at `path`, which may be missing.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Identifies the present content; `None` if the file is missing.
    ///
    /// # Errors
    /// The operating system refuses it.
    pub fn revision(&self) -> Result<Option<Revision>, KeyFileError> {
        match fs::metadata(&self.0) {
            Ok(metadata) => Ok(Some(Revision {
                inode: metadata.ino(),
                bytes: metadata.len(),
                changed_at: (metadata.ctime(), metadata.ctime_nsec()),
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.io(error)),
        }
    }

    /// Reads the keys; `None` if the file is missing.
    ///
    /// # Errors
    /// It can't be read, or a part of it is not valid: then none of its keys is.
    pub fn read(&self) -> Result<Option<Vec<AccessKey>>, KeyFileError> {
        let text = match fs::metadata(&self.0) {
            Ok(metadata) if metadata.len() > FILE_BYTES_MAX => {
                Err(io::ErrorKind::FileTooLarge.into())
            }
            Ok(metadata) if metadata.mode() & 0o002 != 0 => Err(io::Error::other(
                "every user can add a key to it: check its content, and run chmod o-w on it",
            )),
            Ok(_) => fs::read(&self.0),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => Err(error),
        };
        let text = text.map_err(|error| self.io(error))?;
        let keys = parse(&text).map_err(|why| KeyFileError::Content {
            path: self.0.clone(),
            why,
        })?;
        Ok(Some(keys))
    }

    /// Reads the keys.
    ///
    /// # Errors
    /// The same, or the file is missing.
    pub fn existing(&self) -> Result<Vec<AccessKey>, KeyFileError> {
        self.read()?
            .ok_or_else(|| KeyFileError::Missing(self.0.clone()))
    }

    /// Adds a key. Makes the file, and its directory, if they are missing.
    ///
    /// # Errors
    /// [`KeyFileError`]; nothing has changed then.
    pub fn add(&self, key: AccessKey) -> Result<(), KeyFileError> {
        self.change(|keys| {
            if keys.iter().any(|other| other.name == key.name) {
                return Err(KeyFileError::Taken(key.name));
            }
            keys.push(key);
            Ok(())
        })
    }

    /// Removes the key with a name. Returns how many are left.
    ///
    /// # Errors
    /// [`KeyFileError`]; nothing has changed then.
    pub fn revoke(&self, name: &str) -> Result<usize, KeyFileError> {
        // Otherwise a wrong path would get a directory.
        self.existing()?;
        let mut left = 0;
        self.change(|keys| {
            let before = keys.len();
            keys.retain(|key| key.name != name);
            left = keys.len();
            if left < before {
                Ok(())
            } else {
                Err(KeyFileError::Unknown(name.to_owned()))
            }
        })?;
        Ok(left)
    }

    /// Replaces the keys by what `change` makes of them, while no other process changes them.
    fn change(
        &self,
        change: impl FnOnce(&mut Vec<AccessKey>) -> Result<(), KeyFileError>,
    ) -> Result<(), KeyFileError> {
        // A link stays a link: other services may have one to the same file.
        let path = fs::canonicalize(&self.0).unwrap_or_else(|_| self.0.clone());
        let parent = match path.parent() {
            Some(parent) if parent != Path::new("") => parent,
            _ => Path::new("."),
        };
        let in_parent = |source| io_error(parent, source);
        make_dir(parent).map_err(in_parent)?;
        let _lock = lock(parent, &path).map_err(in_parent)?;
        let mut keys = self.read()?.unwrap_or_default();
        change(&mut keys)?;
        let are_too_many = keys.len() > KEYS_MAX;
        let content = Content {
            version: VERSION,
            keys,
        };
        let text = serde_json::to_vec_pretty(&content).map_err(|error| self.io(error.into()))?;
        if are_too_many || text.len() as u64 > FILE_BYTES_MAX {
            return Err(KeyFileError::Full);
        }
        let next = beside(&path, "tmp");
        let written = write_like(&path, parent, &next, &text);
        let replaced = written.and_then(|()| fs::rename(&next, &path));
        replaced.map_err(|error| self.io(error))?;
        let synced = File::open(parent).and_then(|dir| dir.sync_all());
        synced.map_err(in_parent)
    }

    fn io(&self, source: io::Error) -> KeyFileError {
        io_error(&self.0, source)
    }
}

fn io_error(path: &Path, source: io::Error) -> KeyFileError {
    // The operating system does not say which part of the path it means.
    if source.kind() == io::ErrorKind::NotADirectory
        && let Some(file) = path.ancestors().find(|part| part.is_file())
    {
        return KeyFileError::NoDirectory(file.to_owned());
    }
    let path = path.to_owned();
    KeyFileError::Io { path, source }
}

/// Reads the keys of a file, or returns what is wrong with it.
fn parse(text: &[u8]) -> Result<Vec<AccessKey>, String> {
    let content: Content =
        serde_json::from_slice(text).map_err(|error| format!("not a file of keys: {error}"))?;
    if content.version != VERSION {
        let version = content.version;
        return Err(format!("version {version} needs a later release"));
    }
    if content.keys.len() > KEYS_MAX {
        return Err(format!("more than {KEYS_MAX} keys"));
    }
    for key in &content.keys {
        key.check().map_err(|error| error.to_string())?;
    }
    Ok(content.keys)
}

/// Reads the content of a file and writes it again; `None` if it is not valid.
#[cfg(feature = "test-util")]
pub fn keys_again(text: &[u8]) -> Option<Vec<u8>> {
    let content = Content {
        version: VERSION,
        keys: parse(text).ok()?,
    };
    serde_json::to_vec_pretty(&content).ok()
}

/// Makes a directory where it is missing, with the owner of the one above it. Only the owner has
/// access, because it has names of tenants.
fn make_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let above = match path.parent() {
        Some(above) if above != Path::new("") => above,
        _ => Path::new("."),
    };
    make_dir(above)?;
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        made => made?,
    }
    give(&File::open(path)?, above)
}

/// Gives what root has made to the owner of a directory: the service may have another user than the
/// operator.
fn give(made: &File, dir: &Path) -> io::Result<()> {
    if geteuid().is_root() {
        let owner = fs::metadata(dir)?;
        fchown(made, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

/// The path of a file that belongs to the one at `path`, and to no other. Hidden files do not
/// hinder the first start of a service.
fn beside(path: &Path, suffix: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.{suffix}"))
}

/// Waits until no other process changes the file at `path`, until the returned file is closed.
///
/// A service holds a lock on its data directory itself, and a lock on the file with the keys would
/// end at its replacement.
fn lock(parent: &Path, path: &Path) -> io::Result<File> {
    let mut options = File::options();
    let options = options.write(true).create(true).truncate(false).mode(0o600);
    // Root must not be led to another file.
    let options = options.custom_flags(OFlags::NOFOLLOW.bits().cast_signed());
    let lock = options.open(beside(path, "lock"))?;
    give(&lock, parent)?;
    flock(&lock, FlockOperation::LockExclusive)?;
    Ok(lock)
}

/// Writes the file `next`, which those can read who can read the file at `path`. If there is none,
/// only the owner of the directory can.
fn write_like(path: &Path, parent: &Path, next: &Path, text: &[u8]) -> io::Result<()> {
    match fs::remove_file(next) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(next)?;
    file.write_all(text)?;
    let own = file.metadata()?;
    match fs::metadata(path) {
        Ok(present) => {
            if (own.uid(), own.gid()) != (present.uid(), present.gid()) {
                fchown(&file, Some(present.uid()), Some(present.gid()))?;
            }
            file.set_permissions(present.permissions())?;
        }
        Err(_) => give(&file, parent)?,
    }
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use proptest::prelude::*;

    use super::*;
    use crate::key::{KeyScope, NewKey};
    use headcount_model::TenantName;

    fn key(name: &str) -> AccessKey {
        let new = NewKey {
            name: name.into(),
            scopes: vec![KeyScope::Read],
            tenants: vec![TenantName::new("a").expect("a name")],
            ..NewKey::default()
        };
        new.make().expect("a key").0
    }

    #[test]
    fn keys_are_added_and_revoked_by_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path().join("new/KEYS"));
        assert!(matches!(file.read(), Ok(None)));
        assert!(matches!(file.revision(), Ok(None)));
        let one = key("one");
        let two = key("two");
        file.add(one.clone()).expect("added");
        let first = file.revision().expect("there");
        file.add(two.clone()).expect("added");
        assert_ne!(file.revision().expect("there"), first);
        assert!(matches!(file.add(key("one")), Err(KeyFileError::Taken(_))));
        assert_eq!(file.read().expect("read"), Some(vec![one, two.clone()]));
        assert_eq!(file.revoke("one").expect("revoked"), 1);
        assert!(matches!(file.revoke("one"), Err(KeyFileError::Unknown(_))));
        assert_eq!(file.read().expect("read"), Some(vec![two]));
    }

    #[test]
    fn a_change_leaves_files_with_similar_names_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = ["tmp", "prod", "stage"].map(|name| {
            let file = KeyFile::new(dir.path().join(format!("keys.{name}")));
            let key = key(name);
            file.add(key.clone()).expect("added");
            (file, key)
        });
        for (file, key) in files {
            assert_eq!(file.read().expect("read"), Some(vec![key]));
        }
    }

    /// A service with another user continues to read the file, by whatever path.
    #[test]
    fn a_change_preserves_file_permissions_and_links() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path().join("KEYS"));
        file.add(key("one")).expect("added");
        let mode = |path: &Path| fs::metadata(path).expect("there").permissions().mode() & 0o777;
        assert_eq!(mode(file.path()), 0o600);
        fs::set_permissions(file.path(), fs::Permissions::from_mode(0o640)).expect("changed");
        let link = KeyFile::new(dir.path().join("link"));
        std::os::unix::fs::symlink(file.path(), link.path()).expect("linked");
        link.add(key("two")).expect("added");
        assert_eq!(mode(file.path()), 0o640);
        assert_eq!(file.read().expect("read").map(|keys| keys.len()), Some(2));
        assert!(link.path().is_symlink());
    }

    #[test]
    fn a_full_file_takes_no_key_and_gives_up_old_ones() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path().join("KEYS"));
        let some = key("some");
        let fill = |keys: &mut Vec<AccessKey>| {
            keys.extend((0..KEYS_MAX).map(|number| AccessKey {
                name: number.to_string(),
                ..some.clone()
            }));
            Ok(())
        };
        file.change(fill).expect("filled");
        assert!(matches!(file.add(key("more")), Err(KeyFileError::Full)));
        assert_eq!(file.revoke("7").expect("revoked"), KEYS_MAX - 1);
        file.add(key("more")).expect("added");
    }

    #[test]
    fn changes_at_the_same_time_are_all_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path().join("KEYS"));
        std::thread::scope(|scope| {
            for number in 0..16 {
                let file = &file;
                scope.spawn(move || file.add(key(&format!("k{number}"))).expect("added"));
            }
        });
        assert_eq!(file.read().expect("read").map(|keys| keys.len()), Some(16));
    }

    #[test]
    fn nothing_of_a_damaged_or_later_file_is_used() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = KeyFile::new(dir.path().join("KEYS"));
        file.add(key("one")).expect("added");
        let text = fs::read_to_string(file.path()).expect("read");
        for (from, to) in [
            ("\"version\": 1", "\"version\": 2"),
            ("\"read\"", "\"reed\""),
            ("\"one\"", "\"one two\""),
            ("\"tenants\"", "\"tenant\""),
            ("}", ""),
        ] {
            fs::write(file.path(), text.replacen(from, to, 1)).expect("written");
            assert!(
                matches!(file.read(), Err(KeyFileError::Content { .. })),
                "{to}"
            );
            assert!(file.add(key("two")).is_err(), "{to}");
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_without_a_panic(bytes: Vec<u8>) {
            let dir = tempfile::tempdir().expect("a directory");
            let file = KeyFile::new(dir.path().join("KEYS"));
            fs::write(file.path(), bytes).expect("written");
            let _ = file.read();
        }
    }
}
