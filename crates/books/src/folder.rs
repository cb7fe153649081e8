//! The folder of closings: reads and checks them, and adds one atomically.
//!
//! Invariant: a closing gets its name by a rename, after its files are synced, and while the folder
//! is locked. Until then its name begins with a dot. Only its owner can ever read it.

use std::fs::{self, DirBuilder, File, Permissions, TryLockError};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use headcount_runtime::writeback::SyncingWriter;
use ring::digest::{Context, SHA256};
use tempfile::TempDir;

use crate::bill::draft::Draft;
use crate::error::{At, Error};
use crate::format::entries::Header;
use crate::format::index;
use crate::format::manifest::{ClosingManifest, sha256};
use crate::format::totals::{self, BilledTotal};

pub(crate) const ENTRIES: &str = "entries.ndjson.gz";
pub(crate) const TOTALS: &str = "totals.ndjson";
const TOTALS_CSV: &str = "totals.csv";
pub(crate) const INDEX: &str = "index.ndjson";
const MANIFEST: &str = "closing.json";
/// The files whose hashes are in the manifest.
const HASHED: [&str; 4] = [ENTRIES, TOTALS, TOTALS_CSV, INDEX];
/// The prefix of an unfinished closing's directory name.
const UNFINISHED: &str = ".unfinished-";
/// Keeps git from converting the line ends in closings, which would change their hashes.
const GIT_ATTRIBUTES: (&str, &str) = (".gitattributes", "*Z/* -text");
const BUFFER_BYTES: usize = 256 << 10;
/// Closings have the ids and dimensions of readings, so they are as private as a data directory.
const DIRECTORY_MODE: u32 = 0o700;
/// Prevents accidental edits too: saving `totals.csv` from a spreadsheet would change its hash and
/// block all later closings.
const FILE_MODE: u32 = 0o400;

/// A closing on disk.
#[derive(Debug)]
pub struct Closing {
    /// The closing's directory.
    pub dir: PathBuf,
    /// The content of `closing.json`.
    pub manifest: ClosingManifest,
    /// In the result of [`crate::close()`]: the charges that the previous closing did not have.
    pub added: Vec<String>,
    /// The SHA-256 of `closing.json`.
    pub(crate) hash: String,
    /// Removes a dry run's directory on drop.
    _temporary: Option<TempDir>,
}

fn missing_is_damage<T>(result: io::Result<T>, path: &Path) -> Result<T, Error> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(Error::damaged(path, "it is missing"))
        }
        result => result.at(path),
    }
}

fn hash_file(path: &Path) -> io::Result<String> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    let mut hash = Context::new(&SHA256);
    while let read @ [_, ..] = file.fill_buf()? {
        hash.update(read);
        let bytes = read.len();
        file.consume(bytes);
    }
    Ok(HEXLOWER.encode(hash.finish().as_ref()))
}

impl Closing {
    /// Reads the totals, ordered by tenant, period, meter and group.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn totals(
        &self,
    ) -> Result<impl Iterator<Item = Result<BilledTotal, Error>> + use<>, Error> {
        let path = self.dir.join(TOTALS);
        Ok(totals::read(&path)
            .at(&path)?
            .map(move |total| total.at(&path)))
    }

    /// Checks the files against their hashes. A final period's entries file may be missing.
    pub(crate) fn verify(&self, is_final: bool) -> Result<(), Error> {
        let is_needed = |name: &&str| match *name {
            INDEX => self.manifest.has_index(),
            ENTRIES => !is_final || self.dir.join(name).exists(),
            _ => true,
        };
        HASHED.into_iter().filter(is_needed).try_for_each(|name| {
            let path = &self.dir.join(name);
            let hash = missing_is_damage(hash_file(path), path)?;
            let is_intact = self.manifest.files.get(name) == Some(&hash);
            (is_intact.then_some(())).ok_or_else(|| Error::damaged(path, "it was changed"))
        })
    }

    fn open(dir: PathBuf, previous: Option<&Self>) -> Result<Self, Error> {
        let path = &dir.join(MANIFEST);
        let bytes = missing_is_damage(fs::read(path), path)?;
        let manifest = ClosingManifest::decode(&bytes).map_err(|why| Error::damaged(path, why))?;
        let name = manifest.period.name();
        let from = &manifest.period.from;
        if !dir.ends_with(&name) {
            return Err(Error::damaged(&dir, format!("its name must be {name}")));
        } else if manifest.previous.as_ref() != previous.map(|closing| &closing.hash) {
            return Err(
                match previous.filter(|closing| closing.manifest.period.to == *from) {
                    Some(closing) => Error::damaged(&closing.dir.join(MANIFEST), "it was replaced"),
                    None => {
                        Error::damaged(&dir, format!("the closing that ends at {from} is missing"))
                    }
                },
            );
        }
        Ok(Self {
            added: Vec::new(),
            hash: sha256(&bytes),
            dir,
            manifest,
            _temporary: None,
        })
    }
}

/// Reads a folder's closings in order, and checks their hash chain. Ignores unrelated files.
pub(crate) fn read(folder: &Path) -> Result<Vec<Closing>, Error> {
    if folder.join(MANIFEST).exists() {
        let why = format!(
            "{} is one closing; name the folder above it",
            folder.display()
        );
        return Err(Error::Flags(why));
    }
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.at(folder)?,
    };
    let mut dirs = Vec::new();
    for entry in entries {
        let entry = entry.at(folder)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_renamed = !name.starts_with('.') && entry.path().join(MANIFEST).exists();
        if is_renamed || is_name_of_closing(&name) {
            dirs.push(entry.path());
        }
    }
    dirs.sort();
    let mut closings = Vec::new();
    for dir in dirs {
        closings.push(Closing::open(dir, closings.last())?);
    }
    Ok(closings)
}

pub(crate) fn is_name_of_closing(name: &str) -> bool {
    name.replace(|character: char| character.is_ascii_digit(), "0") == "0000-00-00T000000.000Z"
}

fn sync(path: &Path) -> Result<(), Error> {
    File::open(path).and_then(|file| file.sync_all()).at(path)
}

/// Creates the folder if needed, locks it, and deletes the unfinished closings of killed runs.
pub(crate) fn lock(folder: &Path) -> Result<File, Error> {
    let mut builder = DirBuilder::new();
    builder.recursive(true).mode(DIRECTORY_MODE);
    builder.create(folder).at(folder)?;
    let lock = File::open(folder).at(folder)?;
    match lock.try_lock() {
        Err(TryLockError::WouldBlock) => return Err(Error::Locked(folder.to_owned())),
        locked => locked.at(folder)?,
    }
    for entry in fs::read_dir(folder).at(folder)? {
        let entry = entry.at(folder)?;
        if entry.file_name().to_string_lossy().starts_with(UNFINISHED) {
            fs::remove_dir_all(entry.path()).at(&entry.path())?;
        }
    }
    Ok(lock)
}

/// A closing that is being written. Its directory is removed on drop unless it was finished.
pub(crate) struct Unfinished {
    dir: TempDir,
    /// The destination folder; `None` in a dry run.
    folder: Option<PathBuf>,
    entries: BufWriter<SyncingWriter>,
    entries_bytes: u64,
    totals: BufWriter<SyncingWriter>,
    totals_bytes: u64,
    index: BufWriter<SyncingWriter>,
}

fn create(dir: &Path, name: &str) -> Result<BufWriter<SyncingWriter>, Error> {
    let path = &dir.join(name);
    let file = File::create_new(path).at(path)?;
    Ok(BufWriter::with_capacity(
        BUFFER_BYTES,
        SyncingWriter::new(file),
    ))
}

impl Unfinished {
    pub(crate) fn begin(folder: Option<&Path>) -> Result<Self, Error> {
        let parent = folder.map_or_else(std::env::temp_dir, Path::to_owned);
        let mut builder = tempfile::Builder::new();
        builder.permissions(Permissions::from_mode(DIRECTORY_MODE));
        let dir = builder.prefix(UNFINISHED).tempdir_in(&parent).at(&parent)?;
        Ok(Self {
            entries: create(dir.path(), ENTRIES)?,
            totals: create(dir.path(), TOTALS)?,
            entries_bytes: 0,
            totals_bytes: 0,
            index: create(dir.path(), INDEX)?,
            folder: folder.map(Path::to_owned),
            dir,
        })
    }

    /// The working directory, which is also used for temporary files.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the paths of the indexes that cover the earlier closings. If none has an index
    /// (version 1), their records are first written to this closing's index.
    pub(crate) fn earlier_indexes(&mut self, closings: &[Closing]) -> Result<Vec<PathBuf>, Error> {
        if let Some(first) = closings
            .iter()
            .position(|closing| closing.manifest.has_index())
        {
            return Ok(closings[first..]
                .iter()
                .map(|closing| closing.dir.join(INDEX))
                .collect());
        }
        let own = self.dir.path().join(INDEX);
        for (number, closing) in closings.iter().enumerate() {
            let path = &closing.dir.join(ENTRIES);
            for record in index::of_version_1(number, path, &closing.manifest.missing).at(path)? {
                record.at(path)?.write(&mut self.index).at(&own)?;
            }
        }
        self.index.flush().at(&own)?;
        Ok(vec![own])
    }

    /// Appends a tenant's draft.
    pub(crate) fn add(&mut self, draft: Draft) -> Result<(), Error> {
        let dir = self.dir.path();
        let shifted = |range: &Range<u64>, bytes| range.start + bytes..range.end + bytes;
        for mut record in draft.records {
            record.block = shifted(&record.block, self.entries_bytes);
            record.totals = shifted(&record.totals, self.totals_bytes);
            record.write(&mut self.index).at(&dir.join(INDEX))?;
        }
        // A dry run skips the entries: nothing reads them, and a kill would leave them on disk.
        if self.folder.is_some() {
            self.entries_bytes += draft
                .blocks
                .copy_to(&mut self.entries)
                .at(&dir.join(ENTRIES))?;
        }
        self.totals_bytes += draft
            .totals
            .copy_to(&mut self.totals)
            .at(&dir.join(TOTALS))?;
        Ok(())
    }

    pub(crate) fn finish(mut self, mut manifest: ClosingManifest) -> Result<Closing, Error> {
        let dir = &self.dir.path().to_owned();
        // End with an empty block, because an empty file is not valid gzip.
        let last = Header::default().block(&[]).at(dir)?;
        let ended = self.entries.write_all(&last);
        (ended.and_then(|()| self.entries.flush())).at(&dir.join(ENTRIES))?;
        self.totals.flush().at(&dir.join(TOTALS))?;
        self.index.flush().at(&dir.join(INDEX))?;
        let mut csv = create(dir, TOTALS_CSV)?;
        let written = totals::write_csv(&dir.join(TOTALS), &manifest.period.by, &mut csv);
        written
            .and_then(|()| csv.flush())
            .at(&dir.join(TOTALS_CSV))?;
        for name in HASHED {
            let hash = hash_file(&dir.join(name)).at(&dir.join(name))?;
            manifest.files.insert(name.to_owned(), hash);
        }
        let bytes = manifest.encode();
        fs::write(dir.join(MANIFEST), &bytes).at(&dir.join(MANIFEST))?;
        let (dir, _temporary) = match &self.folder {
            Some(folder) => (publish(self.dir, folder, &manifest.period.name())?, None),
            None => (dir.clone(), Some(self.dir)),
        };
        Ok(Closing {
            dir,
            manifest,
            added: Vec::new(),
            hash: sha256(&bytes),
            _temporary,
        })
    }
}

fn keep_line_ends(folder: &Path) -> Result<(), Error> {
    let (name, rule) = GIT_ATTRIBUTES;
    let path = &folder.join(name);
    let present = String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    if !present.lines().any(|line| line == rule) {
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(path)
            .at(path)?;
        writeln!(file, "{}{rule}", if present.is_empty() { "" } else { "\n" }).at(path)?;
    }
    Ok(())
}

fn publish(dir: TempDir, folder: &Path, name: &str) -> Result<PathBuf, Error> {
    for path in HASHED
        .into_iter()
        .chain([MANIFEST])
        .map(|name| dir.path().join(name))
    {
        // Some network file systems have no permissions.
        let _ = fs::set_permissions(&path, Permissions::from_mode(FILE_MODE));
        sync(&path)?;
    }
    sync(dir.path())?;
    keep_line_ends(folder)?;
    let closed = folder.join(name);
    fs::rename(dir.path(), &closed).at(&closed)?;
    let _ = dir.keep();
    sync(folder)?;
    // The folder may be new. Its parent need not be readable.
    let _ = sync(&folder.join(".."));
    Ok(closed)
}
