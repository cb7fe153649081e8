//! Hive partition columns in the path of a file, such as `tenant=acme/`.
//!
//! Invariant: only folders below the path given on the command line are columns, so that moving an
//! export does not change what it counts.

use percent_encoding::percent_decode;

use crate::quote::shown;
use crate::value::Value;
use crate::{FileReadError, names};

/// What Hive, Spark and DuckDB write for a null.
const NULL: &[u8] = b"__HIVE_DEFAULT_PARTITION__";

/// The transaction log folders of Delta Lake, Hudi and Spark streaming, which list a table's files.
pub(crate) const LOGS: [&str; 3] = ["_delta_log", ".hoodie", "_spark_metadata"];

#[derive(Debug, Clone, Default)]
pub(crate) struct PathColumns {
    /// The folder or archive as given on the command line; `None` if the file itself was given.
    pub argument: Option<String>,
    /// The first arguments of the load, which a suggested command must keep.
    pub arguments: Vec<String>,
    /// The transaction log folder of the file's table, such as `_delta_log`.
    pub log: Option<&'static str>,
    /// Names and values, the outermost folder first.
    columns: Vec<(String, Option<Vec<u8>>)>,
}

/// Whether a file or folder is a writer's bookkeeping, such as `_SUCCESS`, `.crc` or `__MACOSX`.
pub(crate) fn is_hidden(name: &[u8]) -> bool {
    matches!(name, [b'_' | b'.', ..])
}

/// The name and the value of a folder such as `tenant=acme`.
pub(crate) fn column(folder: &[u8]) -> Option<(String, Option<Vec<u8>>)> {
    let at = folder.iter().position(|byte| *byte == b'=');
    let (name, value) = folder.split_at(at.filter(|at| *at > 0)?);
    let value = (&value[1..] != NULL).then(|| percent_decode(&value[1..]).collect());
    Some((percent_decode(name).decode_utf8_lossy().into(), value))
}

impl PathColumns {
    /// Returns these columns plus the columns in `folders`, which lie below `argument`.
    pub(crate) fn below<'f>(
        &self,
        argument: &str,
        folders: impl Iterator<Item = &'f [u8]>,
    ) -> Result<Self, FileReadError> {
        let mut below = self.clone();
        below.argument.get_or_insert_with(|| argument.to_owned());
        for (name, value) in folders.filter_map(column) {
            match below.columns.iter().find(|(other, _)| *other == name) {
                None => below.columns.push((name, value)),
                Some((_, other)) if *other == value => {}
                Some(_) => {
                    return Err(FileReadError::File(format!(
                        "a path has two values for the column {}; rename one of the folders",
                        shown(name)
                    )));
                }
            }
        }
        Ok(below)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.columns.is_empty()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.columns.iter().map(|(name, _)| name.as_str())
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, Value<'_>)> {
        self.columns.iter().map(|(name, text)| {
            let text = text.as_deref().map(|text| Value::Text(text.into()));
            (name.as_str(), text.unwrap_or(Value::Null))
        })
    }

    /// The value of a column; [`Value::Missing`] if the path has none.
    pub(crate) fn value(&self, name: &str) -> Value<'_> {
        match names::find(self.names().map(str::as_bytes), name) {
            names::NamePosition::Nowhere => Value::Missing,
            names::NamePosition::Twice => Value::Unusable("is in the path twice"),
            names::NamePosition::At(at) => match &self.columns[at].1 {
                Some(text) => Value::Text(text.into()),
                None => Value::Null,
            },
        }
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !matches!(self.value(name), Value::Missing)
    }
}
