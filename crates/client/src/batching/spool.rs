//! The default spool: the folders where clients leave what they could not deliver. The clients for
//! Python and TypeScript share them; docs/internals/spool.md has the rule.
//!
//! Invariant: a folder is private to its user, and has no secret.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;
use ring::digest::{SHA256, digest};

use super::spool_files::{self, Shelf, urls_of};
use super::types::QueuedItem;
use crate::node_url::NodeUrl;

/// The digits of the hash with which the name of a folder begins.
const NAME_DIGITS: usize = 32;

/// The digits of that hash that stand for a key in the names of files.
const TAG_DIGITS: usize = 8;

/// Another client may remove an empty folder under a writer.
const ATTEMPTS_PER_FOLDER: usize = 3;

pub(super) struct Spool {
    urls: BTreeSet<String>,
    /// The hash of the URLs alone.
    keyless_name: String,
    /// The hash of the URLs and the key.
    own_name: String,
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
        Self {
            keyless_name: name(&urls, ""),
            own_name: name(&urls, secret.unwrap_or_default()),
            urls,
            in_home: state.map(|state| state.join("headcount")),
            in_temporary: temporary.join(format!("headcount-{}", user())),
        }
    }

    /// What stands for this client's key in the names of files.
    pub(super) fn tag(&self) -> &str {
        &self.own_name[..TAG_DIGITS]
    }

    /// Writes `entries` durably, and returns their files.
    pub(super) fn write(
        &self,
        service: Option<&str>,
        shelf: Shelf,
        entries: &[&QueuedItem],
    ) -> io::Result<Vec<PathBuf>> {
        let named = service.map(|id| format!("{}.{id}", self.keyless_name));
        let write_in = |parent: &Path| {
            let folder = parent.join(named.as_ref().unwrap_or(&self.own_name));
            let attempt = || {
                create_private(&folder)?;
                spool_files::bind(&folder, &self.urls)?;
                spool_files::write(&folder, shelf, entries)
            };
            (1..ATTEMPTS_PER_FOLDER).fold(attempt(), |written, _| written.or_else(|_| attempt()))
        };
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

    /// The folders that this client may deliver.
    pub(super) fn folders(&self) -> Vec<PathBuf> {
        let temporary = Some(&self.in_temporary).filter(|folder| is_private(folder));
        let parents = self.in_home.iter().chain(temporary);
        let folders =
            parents.flat_map(|parent| fs::read_dir(parent).into_iter().flatten().flatten());
        Vec::from_iter(
            folders
                .map(|it| it.path())
                .filter(|it| self.may_deliver(it)),
        )
    }

    /// The parameter `service` for the posts of a folder's items.
    pub(super) fn service_of<'f>(&self, folder: &'f Path) -> Option<&'f str> {
        let id = folder.extension().and_then(|it| it.to_str());
        id.or((!folder.ends_with(&self.own_name)).then_some("keyed"))
    }

    fn may_deliver(&self, folder: &Path) -> bool {
        let has_urls = || urls_of(folder).is_some_and(|urls| urls == self.urls);
        let hash = folder.file_stem().unwrap_or_default();
        let is_keyless = hash == self.keyless_name.as_str();
        let has_id = folder.extension().is_some();
        if folder.ends_with(&self.own_name) || (is_keyless && has_id) {
            return has_urls() || spool_files::is_unbound(folder);
        }
        // Without an id, only a key tells production's items from a test's.
        !has_id && !is_keyless && self.own_name != self.keyless_name && has_urls()
    }
}

fn name(urls: &BTreeSet<String>, secret: &str) -> String {
    let lines = String::from_iter(urls.iter().flat_map(|url| [url, "\n"]));
    let hash = digest(&SHA256, (lines + secret).as_bytes());
    let hex = |name: String, byte| name + &format!("{byte:02x}");
    hash.as_ref()[..NAME_DIGITS / 2]
        .iter()
        .fold(String::new(), hex)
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

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::time::{Duration, SystemTime};

    use serde_json::{Value, json};

    use super::super::spool_files::take;
    use super::super::types::Item;
    use super::*;
    use crate::Reading;

    impl Spool {
        pub(in super::super) fn files(&self) -> Vec<PathBuf> {
            Vec::from_iter(self.folders().iter().flat_map(|it| spool_files::list(it)))
        }
    }

    fn spool(state: &Path, temporary: &Path, url: &str, key: Option<&str>) -> Spool {
        Spool::below(Some(state.to_owned()), temporary, &[url.to_owned()], key)
    }

    #[test]
    fn records_of_a_key_come_back_for_the_same_url_and_any_key() {
        let dir = tempfile::tempdir().expect("made");
        let open = |url, key| spool(dir.path(), dir.path(), url, key);
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_746_100_800);
        let reading = Reading::new("a", "3")
            .value("n", "0.1")
            .revision(2)
            .at(time);
        let entries = [
            QueuedItem::Item(Item::new("é😀", "1", None)),
            QueuedItem::Item(Item::new("a", "2", Some(time))),
            QueuedItem::of_reading(reading),
        ];
        let written =
            open("http://h:1", Some("k")).write(None, Shelf::Waiting, &entries.each_ref());
        let mut text = fs::read(&written.expect("written")[0]).expect("read");
        assert!(text.is_ascii());
        text.extend(b"\n00000000 {\"tenant\":\"a\",\"id\":\"4\"}\n");
        let files = open("h:1/", Some(" other\n")).files();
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
        let entry = QueuedItem::Item(Item::new("a", "1", None));
        let files = spool
            .write(None, Shelf::Waiting, &[&entry])
            .expect("written");
        let manifest = fs::read_to_string(files[0].with_file_name("spool.json")).expect("read");
        assert_eq!(
            manifest.parse::<Value>().ok(),
            Some(json!({"version": 1, "urls": ["http://h"]}))
        );
        assert_eq!(spool.files(), files);
        fs::set_permissions(&spool.in_temporary, fs::Permissions::from_mode(0o777)).expect("set");
        assert!(spool.files().is_empty());
        assert!(spool.write(None, Shelf::Waiting, &[&entry]).is_err());
    }
}
