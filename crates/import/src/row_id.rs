//! The ids of `--id-from-row`: the hash of a row's cells, plus its ordinal among identical rows.
//!
//! Invariant: an id depends only on the flags that split the file into cells. Its encoding (see
//! docs/guides/loading.md) is frozen: changing it would count every row again.

use std::collections::HashMap;
use std::io::Write;

use headcount_model::BYTE_ORDER_MARK;

use crate::rows::Rows;
use crate::value::Value;
use crate::{ROW_BYTES_MAX, ReadError};

/// Maximum number of distinct rows that a load tracks. Each takes up to 100 bytes.
pub const NUMBERED_ROWS_MAX: usize = 20_000_000;
/// Maximum size in bytes of a row's names and texts. JSON repeats the outer names in each path.
const HASHED_BYTES_MAX: usize = 8 * ROW_BYTES_MAX;
const HASH_DIGITS: usize = 32;

/// The cells of a row.
#[derive(Default)]
pub(crate) struct Cells {
    /// Names and texts.
    cells: Vec<(Vec<u8>, Vec<u8>)>,
    bytes: usize,
    /// Why the row has no hash.
    pub fault: Option<&'static str>,
}

fn plain_name(name: &[u8]) -> Vec<u8> {
    let name = name
        .strip_prefix(BYTE_ORDER_MARK.as_bytes())
        .unwrap_or(name);
    name.trim_ascii().to_ascii_lowercase()
}

impl Cells {
    pub(crate) fn add(&mut self, name: &[u8], value: &Value<'_>) {
        match value.spelt() {
            Ok(text) if self.has_room(name.len() + text.len()) => {
                (self.cells).push((plain_name(name), text.trim_ascii().to_vec()));
            }
            Ok(_) => {}
            Err(why) => self.fault = Some(why),
        }
    }

    /// Adds `bytes` to the row's size, and returns whether the row can still be hashed.
    pub(crate) fn has_room(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        if self.bytes > HASHED_BYTES_MAX {
            self.fault = Some("can't be made of a row with more than 8 MiB of names and cells");
        }
        self.fault.is_none()
    }

    fn hash(mut self) -> Value<'static> {
        if let Some(why) = self.fault {
            return Value::Unusable(why);
        }
        self.cells.retain(|(_, text)| !text.is_empty());
        self.cells.sort_by(|(one, _), (other, _)| one.cmp(other));
        let mut bytes = Vec::with_capacity(self.bytes + 10 * self.cells.len());
        for part in self.cells.iter().flat_map(|(name, text)| [name, text]) {
            // Writing to memory can't fail.
            let _ = write!(bytes, "{}:", part.len());
            bytes.extend_from_slice(part);
        }
        Value::Joined(blake3::hash(&bytes).to_hex().as_bytes()[..HASH_DIGITS].to_vec())
    }
}

impl Rows<'_> {
    /// Hashes the cells of the next row, plus the path columns whose names the row lacks.
    pub(crate) fn hash_row(&mut self, line: u64, mut cells: Cells) -> Result<(), ReadError> {
        // Every row gets an id here, so a subtotal row can be recognised only by its label.
        for (_, text) in &cells.cells {
            self.warn_of_label(line, text)?;
        }
        for (name, value) in self.path.all() {
            let name = plain_name(name.as_bytes());
            if cells.cells.iter().all(|(own, _)| *own != name) {
                cells.add(&name, &value);
            }
        }
        self.row_hash = cells.hash();
        Ok(())
    }
}

/// How often a row has occurred.
#[derive(Default)]
struct Seen {
    /// The last command-line argument in which the row occurred.
    argument: u32,
    /// The occurrences in that argument.
    times: u32,
    /// The most occurrences in any one argument.
    most: u32,
    /// The first file of `argument` in which the row occurred.
    file: u32,
}

/// Numbers identical rows within each argument (file, folder or archive) of a load.
#[derive(Default)]
pub struct RowIds {
    seen: HashMap<[u8; HASH_DIGITS / 2], Seen>,
    argument: u32,
    file: u32,
    in_other_files: u64,
}

impl RowIds {
    /// Starts the next file.
    pub fn begin_file(&mut self) {
        self.file += 1;
    }

    /// How many rows repeat a row from an earlier file of the same argument. They count again.
    #[must_use]
    pub fn in_other_files(&self) -> u64 {
        self.in_other_files
    }

    /// Ends an argument. The next argument is a separate export, whose numbering restarts.
    pub fn end_argument(&mut self) {
        self.argument += 1;
    }

    /// The id of the next row with this hash, and whether an earlier argument had that id.
    ///
    /// # Errors
    /// There are more than [`NUMBERED_ROWS_MAX`] different rows, or 2^32 equal ones.
    pub fn next(&mut self, line: u64, hash: &str) -> Result<(String, bool), ReadError> {
        let too_many = || {
            let why = format!(
                "--id-from-row numbers at most {NUMBERED_ROWS_MAX} different rows in one run; \
                 split the rows by time and load each part, which keeps their ids"
            );
            ReadError::Line(line, why)
        };
        let key = u128::from_str_radix(hash, 16).unwrap_or_default();
        let key = key.to_be_bytes();
        if self.seen.len() >= NUMBERED_ROWS_MAX && !self.seen.contains_key(&key) {
            return Err(too_many());
        }
        let seen = self.seen.entry(key).or_default();
        if seen.argument != self.argument {
            (seen.argument, seen.times) = (self.argument, 0);
        }
        if seen.times == 0 {
            seen.file = self.file;
        }
        self.in_other_files += u64::from(seen.file != self.file);
        seen.times = seen.times.checked_add(1).ok_or_else(too_many)?;
        let is_shared = seen.times <= seen.most;
        seen.most = seen.most.max(seen.times);
        Ok((format!("{hash}-{}", seen.times), is_shared))
    }
}
