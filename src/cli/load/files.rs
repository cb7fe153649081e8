//! The files that the arguments of a load name.
//!
//! Invariant: listing opens no named pipe, whose writer would notice.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use headcount_import::{FileReadError, FolderFile, parts};
use thiserror::Error;

/// An argument, with its files.
pub(super) struct Argument<'a> {
    pub name: &'a str,
    pub files: Result<Vec<UnopenedFile>, FileReadError>,
    /// Whether it exists, but is neither a regular file nor a folder.
    pub is_pipe: bool,
}

/// A file that is not opened yet.
pub(super) struct UnopenedFile {
    pub name: String,
    /// The file's position in the folder, if the argument is a folder.
    pub part: Option<FolderFile>,
}

impl<'a> Argument<'a> {
    pub(super) fn list(name: &'a str) -> Self {
        let of_part = |part: FolderFile| UnopenedFile {
            name: part.path.display().to_string(),
            part: Some(part),
        };
        let metadata = match name {
            "-" => standard_input().and_then(|file| file.metadata()),
            path => std::fs::metadata(path),
        };
        let kind = metadata.map(|metadata| metadata.file_type()).ok();
        let files = if name != "-" && kind.is_some_and(|kind| kind.is_dir()) {
            parts(name).map(|parts| parts.into_iter().map(of_part).collect())
        } else {
            Ok(vec![UnopenedFile {
                name: name.to_owned(),
                part: None,
            }])
        };
        let is_pipe = kind.is_some_and(|kind| !kind.is_file() && !kind.is_dir());
        Self {
            name,
            files,
            is_pipe,
        }
    }
}

impl UnopenedFile {
    pub(super) fn open(&self) -> io::Result<File> {
        match (&self.part, self.name.as_str()) {
            (Some(part), _) => File::open(&part.path),
            (None, "-") => standard_input(),
            (None, path) => File::open(path),
        }
    }
}

fn standard_input() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

/// The reason why a file can't be read to its end.
#[derive(Debug, Error)]
#[error("{file}{} {error}", if matches!(.error, FileReadError::Line(..)) { ',' } else { ':' })]
pub(crate) struct SourceError {
    pub(super) file: String,
    pub(super) error: FileReadError,
}

impl SourceError {
    pub(super) fn new(file: &str, error: FileReadError) -> Self {
        let file = file.to_owned();
        Self { file, error }
    }
}
