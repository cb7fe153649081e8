//! What is known of a file apart from its bytes, and how to read it ahead.
//!
//! Invariant: reading ahead yields no rows, and can be stopped.

use crate::path_columns::PathColumns;
use crate::rows::Rows;
use crate::{Event, Options, ReadError, Sink};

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

impl Rows<'_> {
    /// Whether the file has a plain row, see [`Earlier`]; `None` if that can't be known.
    pub(crate) fn has_plain_rows(&mut self) -> Result<Option<bool>, ReadError> {
        let again = match self.earlier {
            _ if self.has_items => return Ok(Some(true)),
            Earlier::Asked => return Ok(Some(true)),
            Earlier::Unknown => return Ok(None),
            Earlier::Ask(again) => again,
        };
        let mut has_one = false;
        let read = again(&mut |event| {
            has_one |= matches!(event, Event::Item { .. } | Event::Reading { .. });
            match has_one {
                true => Err(ReadError::Stopped),
                false => self.tell(Event::Checking),
            }
        });
        match read {
            Err(ReadError::Stopped) if !has_one => Err(ReadError::Stopped),
            // Any other error has ended the earlier load at the same row.
            _ => Ok(Some(has_one)),
        }
    }
}
