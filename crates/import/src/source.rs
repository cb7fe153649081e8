//! The name, path and options of an input file, and how to read it ahead.
//!
//! Invariant: reading ahead yields no rows, and can be stopped.

use crate::path_columns::PathColumns;
use crate::{Options, ReadError, Sink};

/// How to learn whether a file has a plain row: one that is valid by its own columns. If so, no
/// other row is read as a CloudEvent or for its array, and a rerun of an old load counts the same.
#[derive(Clone, Copy)]
pub(crate) enum Earlier<'a> {
    /// A pipe can't be read ahead.
    Unknown,
    /// This reads the file from its start, as [`Self::Asked`].
    Ask(&'a dyn Fn(Sink<'_>) -> Result<(), ReadError>),
    /// This is that reading, which takes plain rows only.
    Asked,
}

/// A file, apart from its bytes.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub name: &'a str,
    pub options: &'a Options,
    pub path: &'a PathColumns,
    /// Whether it is in an archive.
    pub is_member: bool,
    pub earlier: Earlier<'a>,
}
