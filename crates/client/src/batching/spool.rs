//! The default spool of a service and a key: the folder where a client leaves what it could not
//! deliver. The clients for Python and TypeScript share it; docs/internals/spool.md has the format.
//!
//! Invariant: this client only writes whole files, and nobody appends to a file that it has read.
//! The folder is private to its user, and has no secret.

use std::collections::BTreeSet;
use std::env;
use std::fmt::Write as _;
use std::fs::{self, DirBuilder, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use percent_encoding::percent_decode_str;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::types::{Entry, Item, Kind, Spooled};
use crate::node_url::NodeUrl;

const VERSION: u64 = 1;
const MANIFEST: &str = "spool.json";

/// The size at which a file ends. A delivery holds one file in memory.
const FILE_BYTES_MAX: usize = 1024 * 1024;

/// The bytes of the hash that name a folder.
const NAME_BYTES: usize = 16;

/// Whether a file has items that wait, or items that were refused.
#[derive(Clone, Copy)]
pub(super) enum Shelf {
    Waiting,
    Refused,
}

/// The kinds of files with records: for items and events, and for readings.
const WAITING: [&str; 2] = ["items", "readings"];
const REFUSED: [&str; 2] = ["refused", "refused.readings"];

pub(super) struct Spool {
    urls: BTreeSet<String>,
    name: String,
    /// The user's folder of spools, if the user has a home.
    in_home: Option<PathBuf>,
    /// The folder for when the home cannot be written.
    in_temporary: PathBuf,
}

impl Spool {
    /// Touches no file. `urls` must be valid.
    pub(super) fn new(urls: &[String], key: Option<&str>) -> Self {
        let variable = |name| {
            env::var_os(name)
                .map(PathBuf::from)
                .filter(|it| it.is_absolute())
        };
        let state =
            variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
        Self::below(state, &env::temp_dir(), urls, key)
    }

    pub(super) fn below(
        state: Option<PathBuf>,
        temporary: &Path,
        urls: &[String],
        key: Option<&str>,
    ) -> Self {
        let parsed = urls.iter().filter_map(|url| NodeUrl::parse(url).ok());
        let parsed = BTreeSet::from_iter(parsed.map(split_login));
        let key = key.map(str::trim).filter(|key| !key.is_empty());
        let secret = key.or_else(|| parsed.iter().find_map(|(_, login)| login.as_deref()));
        let urls = BTreeSet::from_iter(parsed.iter().map(|(url, _)| url.clone()));
        let lines = String::from_iter(urls.iter().flat_map(|url| [url, "\n"]));
        let hash = digest(&SHA256, (lines + secret.unwrap_or_default()).as_bytes());
        let hex = |name: String, byte| name + &format!("{byte:02x}");
        Self {
            urls,
            name: hash.as_ref()[..NAME_BYTES].iter().fold(String::new(), hex),
            in_home: state.map(|state| state.join("headcount")),
            in_temporary: temporary.join(format!("headcount-{}", user())),
        }
    }

    /// Writes `entries` durably, and returns their files.
    pub(super) fn write(&self, shelf: Shelf, entries: &[&Entry]) -> io::Result<Vec<PathBuf>> {
        let write_in = |parent: &Path| self.write_in(&parent.join(&self.name), shelf, entries);
        if let Some(Ok(files)) = self.in_home.as_deref().map(write_in) {
            return Ok(files);
        }
        create_private(&self.in_temporary)?;
        if !is_private(&self.in_temporary) {
            let folder = self.in_temporary.display();
            return Err(io::Error::other(format!(
                "{folder} is not private to this user"
            )));
        }
        write_in(&self.in_temporary)
    }

    fn write_in(
        &self,
        folder: &Path,
        shelf: Shelf,
        entries: &[&Entry],
    ) -> io::Result<Vec<PathBuf>> {
        create_private(folder)?;
        if !folder.join(MANIFEST).exists() {
            let manifest = json!({"version": VERSION, "urls": self.urls});
            write_whole(&folder.join(MANIFEST), &format!("{manifest}\n"))?;
        }
        let kinds = match shelf {
            Shelf::Waiting => WAITING,
            Shelf::Refused => REFUSED,
        };
        let mut files = Vec::new();
        for (kind, has_readings) in kinds.into_iter().zip([false, true]) {
            let of_kind =
                (entries.iter()).filter(|it| (it.kind() == Kind::Reading) == has_readings);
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

    /// The files with records, the oldest of each kind first.
    pub(super) fn files(&self) -> BTreeSet<PathBuf> {
        let temporary = Some(&self.in_temporary).filter(|folder| is_private(folder));
        let folders = self.in_home.iter().chain(temporary);
        let folders = folders
            .map(|parent| parent.join(&self.name))
            .filter(|it| has_version(it));
        let paths = folders.flat_map(|folder| fs::read_dir(folder).into_iter().flatten().flatten());
        (paths.map(|entry| entry.path()))
            .filter(|path| kind_of(path).is_some())
            .collect()
    }
}

/// A file that was taken for delivery.
pub(super) struct Taken {
    pub path: PathBuf,
    pub shelf: Shelf,
    pub entries: Vec<Entry>,
    /// The number of records that are torn or damaged.
    pub damaged: usize,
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
        path: taken,
        shelf: if REFUSED.contains(&kind) {
            Shelf::Refused
        } else {
            Shelf::Waiting
        },
        damaged: lines.count() - entries.len(),
        entries,
    }))
}

/// A URL as the manifest has it, and its user and password.
fn split_login(NodeUrl { mut base, socket }: NodeUrl) -> (String, Option<String>) {
    if let Some(path) = socket {
        return (format!("unix:{}", path.display()), None);
    }
    let login = format!(
        "{}:{}",
        base.username(),
        base.password().unwrap_or_default()
    );
    let decoded = percent_decode_str(&login).decode_utf8_lossy().into_owned();
    let _ = (base.set_username(""), base.set_password(None));
    let url = base.as_str().trim_end_matches('/').to_owned();
    (url, (login != ":").then_some(decoded))
}

fn user() -> u32 {
    rustix::process::geteuid().as_raw()
}

fn create_private(folder: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Anyone can make a folder or a link in the temporary directory.
fn is_private(folder: &Path) -> bool {
    let status = fs::symlink_metadata(folder);
    status.is_ok_and(|it| it.is_dir() && it.uid() == user() && it.mode() & 0o777 == 0o700)
}

fn has_version(folder: &Path) -> bool {
    let manifest = fs::read(folder.join(MANIFEST)).unwrap_or_default();
    serde_json::from_slice::<Value>(&manifest).is_ok_and(|it| it["version"] == VERSION)
}

fn kind_of(path: &Path) -> Option<&'static str> {
    let (kind, _) = path.file_name()?.to_str()?.rsplit_once('.')?;
    WAITING.into_iter().chain(REFUSED).find(|it| *it == kind)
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
fn record(entry: &Entry) -> String {
    let mut fields = json!(entry);
    if let Some(fields) = fields.as_object_mut() {
        for field in fields.values_mut().filter(|field| field.is_number()) {
            *field = field.to_string().into();
        }
        if entry.kind() == Kind::Reading {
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
fn entry(line: &[u8]) -> Option<Entry> {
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
        (Some(_), _) => Kind::Reading,
        (None, Some(_)) => Kind::Event,
        (None, None) => Kind::Item,
    };
    let json = RawValue::from_string(json.to_owned()).ok()?;
    let item = Item::new(fields.tenant, fields.id, None);
    Some(Entry::Spooled(Box::new(Spooled { item, kind, json })))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::Duration;

    use super::*;
    use crate::Reading;

    fn spool(state: &Path, temporary: &Path, url: &str, key: Option<&str>) -> Spool {
        Spool::below(Some(state.to_owned()), temporary, &[url.to_owned()], key)
    }

    #[test]
    fn records_come_back_for_the_same_url_and_key_only() {
        let dir = tempfile::tempdir().expect("made");
        let open = |url, key| spool(dir.path(), dir.path(), url, key);
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_746_100_800);
        let reading = Reading::new("a", "3")
            .value("n", "0.1")
            .revision(2)
            .at(time);
        let entries = [
            Entry::Item(Item::new("é😀", "1", None)),
            Entry::Item(Item::new("a", "2", Some(time))),
            Entry::of_reading(reading),
        ];
        let written = open("http://h:1", Some("k")).write(Shelf::Waiting, &entries.each_ref());
        let mut text = fs::read(&written.expect("written")[0]).expect("read");
        assert!(text.is_ascii());
        text.extend(b"\n00000000 {\"tenant\":\"a\",\"id\":\"4\"}\n");
        let files = open("h:1/", Some(" k\n")).files();
        fs::write(files.first().expect("a file"), text).expect("written");

        let taken = files
            .iter()
            .map(|path| take(path).expect("read").expect("free"));
        let taken = taken.map(|it| (it.damaged, json!(it.entries)));
        let items =
            json!([{"tenant": "é😀", "id": "1"}, {"tenant": "a", "id": "2", "time": "1746100800"}]);
        let readings = json!([{
            "tenant": "a", "id": "3", "time": "1746100800000", "values": {"n": "0.1"},
            "dimensions": {}, "revision": "2",
        }]);
        assert_eq!(Vec::from_iter(taken), [(1, items), (0, readings)]);
        assert!(open("http://h:1", None).files().is_empty());
        assert!(open("http://h:2", Some("k")).files().is_empty());
    }

    #[test]
    fn without_a_home_only_a_private_temporary_folder_is_used() {
        let dir = tempfile::tempdir().expect("made");
        let spool = spool(
            Path::new("/dev/null"),
            dir.path(),
            "http://u:secret@h",
            None,
        );
        let entry = Entry::Item(Item::new("a", "1", None));
        let files = spool.write(Shelf::Waiting, &[&entry]).expect("written");
        let manifest = fs::read_to_string(files[0].with_file_name(MANIFEST)).expect("read");
        assert_eq!(
            manifest.parse::<Value>().ok(),
            Some(json!({"version": 1, "urls": ["http://h"]}))
        );
        assert_eq!(Vec::from_iter(spool.files()), files);
        fs::set_permissions(&spool.in_temporary, fs::Permissions::from_mode(0o777)).expect("set");
        assert!(spool.files().is_empty() && spool.write(Shelf::Waiting, &[&entry]).is_err());
    }
}
