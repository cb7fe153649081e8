//! The files that the arguments of a load name.
//!
//! Invariant: a folder is listed once, so the files that are checked are those that are loaded. An
//! argument that can't be read fails in its turn, after those before it are loaded.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use headcount_import::{Part, ReadError, parts};

/// An argument, with its files.
pub(super) struct Argument<'a> {
    pub name: &'a str,
    pub files: Result<Vec<Named>, ReadError>,
}

/// A file that is not opened yet.
pub(super) struct Named {
    pub name: String,
    /// The file's position in the folder, if the argument is a folder.
    pub part: Option<Part>,
}

impl<'a> Argument<'a> {
    pub(super) fn list(name: &'a str) -> Self {
        let of_part = |part: Part| Named {
            name: part.path.display().to_string(),
            part: Some(part),
        };
        let files = if name != "-" && Path::new(name).is_dir() {
            parts(name).map(|parts| parts.into_iter().map(of_part).collect())
        } else {
            Ok(vec![Named {
                name: name.to_owned(),
                part: None,
            }])
        };
        Self { name, files }
    }
}

impl Named {
    pub(super) fn open(&self) -> io::Result<File> {
        match (&self.part, self.name.as_str()) {
            (Some(part), _) => File::open(&part.path),
            (None, "-") => Ok(io::stdin().as_fd().try_clone_to_owned()?.into()),
            (None, path) => File::open(path),
        }
    }

    /// Opens the file if it can be read twice. Never opens a named pipe, whose writer would notice.
    pub(super) fn open_regular(&self) -> Option<File> {
        let may_be = self.part.is_some() || self.name == "-" || Path::new(&self.name).is_file();
        let file = may_be.then(|| self.open().ok()).flatten()?;
        file.metadata().ok()?.is_file().then_some(file)
    }
}
