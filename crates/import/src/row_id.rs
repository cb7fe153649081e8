//! The ids of `--id-from-row`: the hash of a row's cells, plus its ordinal among identical rows.
//!
//! Invariant: an id depends only on the flags that split the file into cells. Its encoding (see
//! docs/internals/hashes.md) is frozen: changing it would count every row again.

use std::borrow::Cow;
use std::ops::Range;

use headcount_model::BYTE_ORDER_MARK;

use crate::rows::RowValidator;
use crate::seekable::no_copy;
use crate::seen_rows::{ROWS_MAX, SeenRows};
use crate::total::says_total;
use crate::value::Value;
use crate::{FileReadError, ROW_BYTES_MAX};

/// Maximum size in bytes of a row's names and texts. JSON repeats the outer names in each path.
const HASHED_BYTES_MAX: usize = 8 * ROW_BYTES_MAX;
const HASH_DIGITS: usize = 32;
/// The size of most rows, which is allocated at once.
const USUAL_BYTES: usize = 512;

/// Decoding makes the two alike, but they have different hashes.
const UNDECODED: &str = "can't be made of UTF-16 with U+FFFD or half a surrogate pair; convert the \
    file to UTF-8, which keeps the ids of whole characters";

/// The cells of a row.
#[derive(Default)]
pub(crate) struct Cells {
    /// The names and texts, one after the other.
    all: Vec<u8>,
    /// The places of each name and its text in `all`.
    cells: Vec<[Range<usize>; 2]>,
    bytes: usize,
    /// Why the row has no hash.
    pub fault: Option<&'static str>,
}

/// A name without what the hash ignores, except for letter case.
fn plain_name(name: &[u8]) -> &[u8] {
    let unmarked = name.strip_prefix(BYTE_ORDER_MARK.as_bytes());
    unmarked.unwrap_or(name).trim_ascii()
}

impl Cells {
    pub(crate) fn add(&mut self, name: &[u8], value: &Value<'_>) {
        match value.spelt() {
            Ok(text) if self.has_room(name.len() + text.len()) => {
                self.all.reserve(USUAL_BYTES.saturating_sub(self.all.len()));
                let [name, text] = [plain_name(name), text.trim_ascii()].map(|part| {
                    self.all.extend_from_slice(part);
                    self.all.len() - part.len()..self.all.len()
                });
                self.all[name.clone()].make_ascii_lowercase();
                self.cells.push([name, text]);
            }
            Ok(_) => {}
            Err(why) => self.fault = Some(why),
        }
    }

    /// The names and texts.
    fn iter(&self) -> impl Iterator<Item = [&[u8]; 2]> {
        (self.cells.iter()).map(|cell| cell.clone().map(|place| &self.all[place]))
    }

    /// Adds `bytes` to the row's size, and returns whether the row can still be hashed.
    pub(crate) fn has_room(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        if self.bytes > HASHED_BYTES_MAX {
            self.fault = Some("can't be made of a row with more than 8 MiB of names and cells");
        }
        self.fault.is_none()
    }

    /// With `is_legacy`, the text was decoded from an encoding other than Unicode's.
    fn hash(&self, is_legacy: bool) -> Value<'static> {
        if let Some(why) = self.fault {
            return Value::Unusable(why);
        }
        let mut cells = Vec::from_iter(self.iter().filter(|[_, text]| !text.is_empty()));
        cells.sort_by_key(|[name, _]| *name);
        let mut bytes = Vec::with_capacity(self.bytes + 10 * cells.len());
        for part in cells.into_iter().flatten() {
            let part = if is_legacy {
                with_invalid_bytes(part).into()
            } else {
                Cow::from(part)
            };
            bytes.extend_from_slice(itoa::Buffer::new().format(part.len()).as_bytes());
            bytes.push(b':');
            bytes.extend_from_slice(&part);
        }
        Value::Joined(blake3::hash(&bytes).to_hex().as_bytes()[..HASH_DIGITS].to_vec())
    }
}

/// In the hash, the byte 0xff stands for what a legacy encoding can't decode.
fn with_invalid_bytes(decoded: &[u8]) -> Vec<u8> {
    let decoded = String::from_utf8_lossy(decoded);
    Vec::from_iter(
        decoded
            .split(char::REPLACEMENT_CHARACTER)
            .map(str::as_bytes),
    )
    .join(&0xff)
}

impl RowValidator<'_> {
    /// Hashes the cells of the next row, plus the path columns whose names the row lacks.
    pub(crate) fn hash_row(&mut self, mut cells: Cells) {
        self.context.says_total = cells.iter().any(|[_, text]| says_total(text));
        for (name, value) in self.path.all() {
            let name = plain_name(name.as_bytes());
            if cells.iter().all(|[own, _]| !own.eq_ignore_ascii_case(name)) {
                cells.add(name, &value);
            }
        }
        let has_undecoded = || memchr::memmem::find(&cells.all, "\u{fffd}".as_bytes()).is_some();
        if (self.detected.encoding).is_some_and(|name| name.starts_with("UTF-16"))
            && has_undecoded()
        {
            cells.fault = Some(UNDECODED);
        }
        let is_legacy = (self.detected.encoding).is_some_and(|name| !name.starts_with("UTF-"));
        self.row_hash = cells.hash(is_legacy);
    }
}

/// The id of a row, and where else the row occurs.
pub struct RowId {
    /// The hash and the ordinal.
    pub id: String,
    /// Whether an earlier argument had this id.
    pub is_shared: bool,
    /// The number of an earlier file of the same argument that has an identical row.
    pub other_file: Option<u32>,
}

/// Numbers identical rows within each argument (file, folder or archive) of a load.
#[derive(Default)]
pub struct RowIds {
    seen: SeenRows,
    argument: u32,
}

impl RowIds {
    /// Ends an argument. The next argument is a separate export, whose numbering restarts.
    pub fn end_argument(&mut self) {
        self.argument += 1;
    }

    /// The id of the next row with this hash, which is on `line` of the file with the number
    /// `file`.
    ///
    /// # Errors
    /// There are too many different or equal rows, or the temporary file can't be used.
    pub fn next(&mut self, file: u32, line: u64, hash: &str) -> Result<RowId, FileReadError> {
        let too_many = || {
            let why = format!(
                "--id-from-row numbers at most {ROWS_MAX} different rows in one run; split the \
                 rows by time and load each part, which keeps their ids"
            );
            FileReadError::Line(line, why)
        };
        let key = u128::from_str_radix(hash, 16).unwrap_or_default();
        let (place, mut seen) = self.seen.find(key).map_err(no_copy)?.ok_or_else(too_many)?;
        if seen.argument != self.argument || seen.times == 0 {
            (seen.argument, seen.times, seen.file) = (self.argument, 0, file);
        }
        seen.times = seen.times.checked_add(1).ok_or_else(too_many)?;
        let is_shared = seen.times <= seen.most;
        seen.most = seen.most.max(seen.times);
        self.seen.set(place, key, seen).map_err(no_copy)?;
        Ok(RowId {
            id: [hash, "-", itoa::Buffer::new().format(seen.times)].concat(),
            is_shared,
            other_file: (seen.file != file).then_some(seen.file),
        })
    }
}
