//! The members of a zip archive, which is read like a folder.
//!
//! Invariant: a member has passed its checksum before any of its bytes is handed on. No byte of the
//! archive belongs to two members, so what is unpacked is bounded by deflate's 1,032 to 1.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;

use zip::ZipArchive;

use crate::folder::check_number;
use crate::path_columns::{LOGS, is_hidden};
use crate::quote::shown;
use crate::seekable::ReadAt;
use crate::{FileReadError, ReaderEvent, Sink};

/// Member names, in lower case, that identify a workbook or another office document.
const OF_DOCUMENTS: [&str; 4] = [
    "[content_types].xml",
    "_rels/.rels",
    "xl/workbook.xml",
    "meta-inf/manifest.xml",
];
/// Bytes of a member that are verified between two cancellation points.
const CHECKED_BYTES: u64 = 1024 * 1024;

#[derive(Clone)]
pub(crate) struct Archive<'f>(ZipArchive<ReadAt<'f>>);

/// A file in an archive.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ArchiveMember {
    /// Its folders, then its name.
    pub path: Vec<String>,
    index: usize,
    /// The transaction log folder of the member's table, such as `_delta_log`.
    pub log: Option<&'static str>,
}

/// Whether a file that begins with `head` is a zip archive. That includes workbooks.
pub(crate) fn begins(head: &[u8]) -> bool {
    matches!(head, [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..])
}

impl<'f> Archive<'f> {
    pub(crate) fn open(file: &'f File) -> Result<Self, FileReadError> {
        let archive = ZipArchive::new(ReadAt::new(file, 0));
        archive.map(Self).map_err(unreadable)
    }

    pub(crate) fn is_document(&self) -> bool {
        self.0.file_names().flatten().any(|name| {
            let name = name.to_ascii_lowercase().replace('\\', "/");
            OF_DOCUMENTS.contains(&name.trim_start_matches('/'))
        })
    }

    /// Where the packed bytes begin of each member whose name ends with `end`, in lower case.
    #[cfg(feature = "xlsx")]
    pub(crate) fn starts_of(&mut self, end: &str) -> Vec<u64> {
        let names = self.0.file_names_raw().enumerate();
        let named = names.filter(|(_, name)| name.to_ascii_lowercase().ends_with(end.as_bytes()));
        let indexes = Vec::from_iter(named.map(|(index, _)| index));
        let start = |index| self.0.by_index_raw(index).ok()?.data_start();
        indexes.into_iter().filter_map(start).collect()
    }

    /// The files sorted by name, except hidden files.
    pub(crate) fn members(&mut self) -> Result<Vec<ArchiveMember>, FileReadError> {
        if self.0.has_overlapping_entries().map_err(unreadable)? {
            let why = "its members overlap, as in a zip bomb; ask for another copy";
            return Err(FileReadError::File(why.to_owned()));
        }
        let mut members = Vec::new();
        let mut logs = BTreeMap::new();
        for (index, name) in self.0.file_names().enumerate() {
            let name = name.map_err(unreadable)?;
            // Windows tools use either separator.
            let path = name
                .split(['/', '\\'])
                .filter(|segment| !["", "."].contains(segment));
            let path: Vec<String> = path.map(str::to_owned).collect();
            if let Some(at) = path
                .iter()
                .position(|segment| is_hidden(segment.as_bytes()))
            {
                let log = LOGS.into_iter().find(|log| *log == path[at]);
                logs.extend(log.map(|log| (path[..at].to_vec(), log)));
            } else if !name.ends_with(['/', '\\']) {
                let log = None;
                members.push(ArchiveMember { path, index, log });
            }
        }
        for ArchiveMember { path, log, .. } in &mut members {
            *log = (0..path.len()).find_map(|depth| logs.get(&path[..depth]).copied());
        }
        members.sort();
        check_number(members.len()).map(|()| members)
    }

    /// Unpacks a member to its end, where its checksum is compared.
    pub(crate) fn check(
        &mut self,
        member: &ArchiveMember,
        sink: Sink<'_>,
    ) -> Result<(), FileReadError> {
        let mut bytes = self.bytes(member)?;
        loop {
            match std::io::copy(
                &mut bytes.by_ref().take(CHECKED_BYTES),
                &mut std::io::sink(),
            ) {
                Ok(0) => return Ok(()),
                Ok(_) => sink(ReaderEvent::Checking)?,
                Err(error) => {
                    return Err(FileReadError::File(format!(
                        "it is damaged ({error}); check the archive with unzip -t"
                    )));
                }
            }
        }
    }

    pub(crate) fn bytes(&mut self, member: &ArchiveMember) -> Result<impl Read, FileReadError> {
        let bytes = self.0.by_index(member.index).map_err(unreadable)?;
        if bytes.is_symlink() {
            Err(FileReadError::File(format!(
                "{} is a link; unpack the archive first",
                shown(member.path.join("/"))
            )))
        } else {
            Ok(bytes)
        }
    }
}

fn unreadable(error: zip::result::ZipError) -> FileReadError {
    FileReadError::File(format!(
        "it can't be read as xlsx or zip ({error}); if it is complete, pipe it through unzip -p"
    ))
}
