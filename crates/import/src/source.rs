//! The name, path and options of an input file, and how to read it ahead.
//!
//! Invariant: reading ahead yields no rows, and can be stopped.

use crate::path_columns::PathColumns;
use crate::{FileReadError, ImportOptions, Sink};

/// How to read ahead for a plain row, which is a row that is valid by its own columns. If a file
/// has one, no row is read as a CloudEvent or as a wrapper around an array, so that rerunning an
/// old load counts the same ids.
#[derive(Clone, Copy)]
pub(crate) enum Earlier<'a> {
    /// A pipe can't be read ahead.
    Unknown,
    /// The function reads the file again from its start, in the mode [`Self::Asked`].
    Ask(&'a dyn Fn(Sink<'_>) -> Result<(), FileReadError>),
    /// This is the read-ahead pass, which accepts only plain rows.
    Asked,
    /// This pass only asks whether the file has the wanted columns, and stops at a row that does.
    Probe,
}

/// Everything about an input file except its bytes.
#[derive(Clone, Copy)]
pub(crate) struct InputSource<'a> {
    pub name: &'a str,
    pub options: &'a ImportOptions,
    /// [`ImportOptions::for_readings`].
    pub for_readings: Option<&'a ImportOptions>,
    pub path: &'a PathColumns,
    /// Whether the file is in an archive.
    pub is_member: bool,
    pub earlier: Earlier<'a>,
}
