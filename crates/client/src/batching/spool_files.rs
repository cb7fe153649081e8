//! The files in a spool's folder, which the clients of all languages share without locks.
//! docs/internals/spool.md has the format.
//!
//! Invariant: a file is renamed before it is read, and an append counts only if its file still has
//! its name afterwards. So a reader sees every record that counts.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use super::types::{Item, QueuedItem, QueuedKind, Spooled};
use super::warnings::log;

const VERSION: u64 = 1;
const MANIFEST: &str = "spool.json";

/// The size at which a file ends. A delivery holds one file in memory.
const FILE_BYTES_MAX: usize = 1024 * 1024;

/// How often an append is repeated because a reader came between.
const RACES_MAX: usize = 100;

/// Whether a file has items that wait, or items that were refused.
#[derive(Clone, Copy)]
pub(super) enum Shelf {
    Waiting,
    Refused,
}

/// The kinds of files with records: for items and events, and for readings.
const WAITING: [&str; 2] = ["items", "readings"];
const REFUSED: [&str; 2] = ["refused", "refused.readings"];

/// The kind of the items that are forbidden to some keys begins with this. Their tags follow.
const FORBIDDEN: &str = "refused.for-";

/// The most keys that such a kind names. The name of a file has at most 255 bytes.
const TAGS_MAX: usize = 20;

/// The URLs that a folder belongs to, if it is a spool of this version.
pub(super) fn urls_of(folder: &Path) -> Option<BTreeSet<String>> {
    #[derive(Deserialize)]
    struct Manifest {
        version: u64,
        urls: BTreeSet<String>,
    }
    let manifest: Manifest = serde_json::from_slice(&fs::read(folder.join(MANIFEST)).ok()?).ok()?;
    (manifest.version == VERSION).then_some(manifest.urls)
}

/// Whether a folder has no manifest, as after a crash during its removal.
pub(super) fn is_unbound(folder: &Path) -> bool {
    !folder.join(MANIFEST).exists()
}

/// Makes a folder a spool, unless it is one.
pub(super) fn bind(folder: &Path, urls: &BTreeSet<String>) -> io::Result<()> {
    if !is_unbound(folder) {
        return Ok(());
    }
    let manifest = json!({"version": VERSION, "urls": urls});
    write_whole(&folder.join(MANIFEST), &format!("{manifest}\n"))
}

pub(super) fn remove_if_empty(folder: &Path) {
    let is_empty = fs::read_dir(folder).is_ok_and(|mut files| files.nth(1).is_none());
    if is_empty
        && let Some(urls) = urls_of(folder)
        && fs::remove_file(folder.join(MANIFEST)).is_ok()
        && fs::remove_dir(folder).is_err()
    {
        // A writer came between.
        let _ = bind(folder, &urls);
    }
}

/// Writes `entries` durably to new files, and returns those.
pub(super) fn write(
    folder: &Path,
    shelf: Shelf,
    entries: &[&QueuedItem],
) -> io::Result<Vec<PathBuf>> {
    let kinds = match shelf {
        Shelf::Waiting => WAITING,
        Shelf::Refused => REFUSED,
    };
    let mut files = Vec::new();
    for (kind, has_readings) in kinds.into_iter().zip([false, true]) {
        let of_kind =
            (entries.iter()).filter(|it| (it.kind() == QueuedKind::Reading) == has_readings);
        let mut records = of_kind.map(|entry| record(entry)).peekable();
        while let Some(mut text) = records.next() {
            while let Some(next) = records.next_if(|_| text.len() < FILE_BYTES_MAX) {
                text += &next;
            }
            files.push(folder.join(new_name(kind, files.len())));
            write_whole(&files[files.len() - 1], &text)?;
        }
    }
    File::open(folder)?.sync_all()?;
    Ok(files)
}

/// Appends `entries` durably to the open file of a kind, so that small files do not pile up.
pub(super) fn append(folder: &Path, kind: &str, entries: &[&QueuedItem]) -> io::Result<()> {
    let records = String::from_iter(entries.iter().map(|entry| record(entry)));
    if records.is_empty() {
        return Ok(());
    }
    let path = folder.join(format!("{kind}.open"));
    for _ in 0..RACES_MAX {
        let mut options = File::options();
        let mut file = options.append(true).create(true).mode(0o600).open(&path)?;
        file.write_all(records.as_bytes())?;
        file.sync_all()?;
        let written = file.metadata()?;
        if fs::metadata(&path).is_ok_and(|named| named.ino() == written.ino()) {
            if written.len() >= FILE_BYTES_MAX as u64 {
                // A reader may have been faster.
                let _ = fs::rename(&path, folder.join(new_name(kind, 0)));
            }
            return File::open(folder)?.sync_all();
        }
    }
    Err(io::Error::other("the files keep changing"))
}

/// The files with records, the oldest of each kind first.
pub(super) fn list(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(paths.map(|it| it.path()).filter(|it| kind_of(it).is_some()));
    files.sort();
    files
}

pub(super) fn refused_kind(entry: &QueuedItem) -> &'static str {
    REFUSED[usize::from(entry.kind() == QueuedKind::Reading)]
}

/// The kind that items get when one more key is refused for them.
pub(super) fn forbidden_kind(kind: &str, tag: &str) -> String {
    let tags = Vec::from_iter(kind.split('-').skip(1).chain([tag]));
    FORBIDDEN.to_owned() + &tags[tags.len().saturating_sub(TAGS_MAX)..].join("-")
}

pub(super) fn is_forbidden_to(path: &Path, tag: &str) -> bool {
    kind_of(path).is_some_and(|kind| kind.split('-').any(|it| it == tag))
}

/// A file that was taken for delivery.
pub(super) struct Taken {
    pub folder: PathBuf,
    pub kind: String,
    pub entries: Vec<QueuedItem>,
    /// The number of records that are torn or damaged.
    pub damaged: usize,
    path: PathBuf,
}

impl Taken {
    pub(super) fn delete(&self) -> io::Result<()> {
        if self.damaged > 0 {
            let damaged = self.damaged;
            let path = self.path.display();
            log(format_args!(
                "skipped {damaged} damaged record(s) in {path}"
            ));
        }
        match fs::remove_file(&self.path) {
            // Another client has taken the file meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}

/// Reads a file, unless it is gone or a live client holds it. The file is renamed first, so that a
/// writer appends its next record elsewhere.
pub(super) fn take(path: &Path) -> io::Result<Option<Taken>> {
    let kind = kind_of(path).unwrap_or(WAITING[0]);
    let taken = path.with_file_name(new_name(kind, 0));
    let opened = File::open(path).and_then(|file| match file.try_lock_shared() {
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        _ => fs::rename(path, &taken).and_then(|()| File::open(&taken).map(Some)),
    });
    let mut file = match opened {
        Ok(Some(file)) => file,
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => return Ok(None),
    };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let lines = (bytes.split(|byte| *byte == b'\n')).filter(|line| !line.is_empty());
    let entries = Vec::from_iter(lines.clone().filter_map(entry));
    Ok(Some(Taken {
        folder: path.parent().unwrap_or(path).to_owned(),
        kind: kind.to_owned(),
        damaged: lines.count() - entries.len(),
        entries,
        path: taken,
    }))
}

fn kind_of(path: &Path) -> Option<&str> {
    let (kind, _) = path.file_name()?.to_str()?.rsplit_once('.')?;
    let is_known = WAITING.contains(&kind) || REFUSED.contains(&kind);
    (is_known || kind.starts_with(FORBIDDEN)).then_some(kind)
}

fn new_name(kind: &str, serial: usize) -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let client = RandomState::new().hash_one(std::process::id());
    format!("{kind}.{}-{client:016x}-{serial}", now.as_millis())
}

fn write_whole(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_file_name(new_name("temporary", 0));
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&temporary)?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all());
    let renamed = written.and_then(|()| fs::rename(&temporary, path));
    renamed.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// The record of an entry: its JSON in ASCII, with numbers as strings, after a checksum.
fn record(entry: &QueuedItem) -> String {
    let mut fields = json!(entry);
    if let Some(fields) = fields.as_object_mut() {
        for field in fields.values_mut().filter(|field| field.is_number()) {
            *field = field.to_string().into();
        }
        if entry.kind() == QueuedKind::Reading {
            fields.entry("dimensions").or_insert(json!({}));
        }
    }
    let mut json = String::new();
    for unit in fields.to_string().encode_utf16() {
        match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(byte) => json.push(byte.into()),
            None => drop(write!(json, "\\u{unit:04x}")),
        }
    }
    format!("\n{:08x} {json}\n", crc32fast::hash(json.as_bytes()))
}

/// Reads a record, unless it is torn or damaged.
fn entry(line: &[u8]) -> Option<QueuedItem> {
    #[derive(Deserialize)]
    struct Fields {
        tenant: String,
        id: String,
        time: Option<IgnoredAny>,
        values: Option<IgnoredAny>,
    }
    let (checksum, json) = str::from_utf8(line).ok()?.split_once(' ')?;
    (checksum == format!("{:08x}", crc32fast::hash(json.as_bytes()))).then_some(())?;
    let fields: Fields = serde_json::from_str(json).ok()?;
    let kind = match (fields.values, fields.time) {
        (Some(_), _) => QueuedKind::Reading,
        (None, Some(_)) => QueuedKind::Event,
        (None, None) => QueuedKind::Item,
    };
    let json = RawValue::from_string(json.to_owned()).ok()?;
    let item = Item::new(fields.tenant, fields.id, None);
    Some(QueuedItem::Spooled(Box::new(Spooled { item, kind, json })))
}
