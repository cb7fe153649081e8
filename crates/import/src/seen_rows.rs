//! Remembers how often each row has occurred: a list in a temporary file, and its index in memory.
//!
//! Invariant: memory is at most 128 MiB for the index, plus [`RECENT_ROWS_MAX`] entries. A sort
//! would need less, but could not number a pipe's rows as they arrive.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// Maximum number of different rows. Their positions must fit into [`POSITION_BITS`].
pub(crate) const ROWS_MAX: usize = 20_000_000;
const POSITION_BITS: u32 = 25;
/// The entries that are written at once. A load with fewer rows needs no disk.
const RECENT_ROWS_MAX: usize = 1 << 17;
const SLOTS_MIN: usize = 1 << 10;

/// A row's hash, then the fields of its [`Seen`].
type Entry = [u8; 32];

/// How often a row has occurred.
#[derive(Clone, Copy, Default)]
pub(crate) struct Seen {
    /// The last command-line argument in which the row occurred.
    pub argument: u32,
    /// The occurrences in that argument.
    pub times: u32,
    /// The most occurrences in any one argument.
    pub most: u32,
    /// The first file of `argument` in which the row occurred.
    pub file: u32,
}

#[derive(Default)]
pub(crate) struct SeenRows {
    /// A hash table with linear probing. A slot is 0, or has an entry's position plus 1, below some
    /// bits of its hash that spare most reads of the file.
    slots: Vec<u32>,
    /// The first `written` entries.
    file: Option<File>,
    written: usize,
    recent: Vec<Entry>,
}

fn key_of(entry: &Entry) -> u128 {
    u128::from_ne_bytes(std::array::from_fn(|at| entry[at]))
}

/// The slot of the entry with `key` at `position`.
fn slot(key: u128, position: usize) -> u32 {
    ((key >> 96) as u32) << POSITION_BITS | (position as u32 + 1)
}

impl SeenRows {
    fn len(&self) -> usize {
        self.written + self.recent.len()
    }

    /// The position of a row and its occurrences. A new row must be [set](Self::set) before the
    /// next call. `None` if there are too many rows.
    pub(crate) fn find(&mut self, key: u128) -> io::Result<Option<(usize, Seen)>> {
        if self.len() * 4 >= self.slots.len() * 3 {
            self.grow()?;
        }
        let mask = self.slots.len() - 1;
        let mut at = key as usize;
        while let found @ 1.. = self.slots[at & mask] {
            let position = (found & ((1 << POSITION_BITS) - 1)) as usize - 1;
            if found == slot(key, position) {
                let entry = self.entry(position)?;
                if key_of(&entry) == key {
                    let fields = entry[16..].as_chunks().0;
                    let [argument, times, most, file] =
                        std::array::from_fn(|at| u32::from_ne_bytes(fields[at]));
                    return Ok(Some((
                        position,
                        Seen {
                            argument,
                            times,
                            most,
                            file,
                        },
                    )));
                }
            }
            at = at.wrapping_add(1);
        }
        if self.len() == ROWS_MAX {
            return Ok(None);
        }
        self.slots[at & mask] = slot(key, self.len());
        self.recent.push(Entry::default());
        Ok(Some((self.len() - 1, Seen::default())))
    }

    pub(crate) fn set(&mut self, position: usize, key: u128, seen: Seen) -> io::Result<()> {
        let fields = [seen.argument, seen.times, seen.most, seen.file].map(u32::to_ne_bytes);
        let mut entry = Entry::default();
        entry[..16].copy_from_slice(&key.to_ne_bytes());
        entry[16..].copy_from_slice(fields.as_flattened());
        match (&self.file, position.checked_sub(self.written)) {
            (Some(file), None) => file.write_all_at(&entry, offset(position))?,
            (_, at) => self.recent[at.unwrap_or_default()] = entry,
        }
        if self.recent.len() == RECENT_ROWS_MAX {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(tempfile::tempfile()?),
            };
            file.write_all_at(self.recent.as_flattened(), offset(self.written))?;
            self.written += RECENT_ROWS_MAX;
            self.recent.clear();
        }
        Ok(())
    }

    fn entry(&self, position: usize) -> io::Result<Entry> {
        let mut entry = Entry::default();
        match (&self.file, position.checked_sub(self.written)) {
            (Some(file), None) => file.read_exact_at(&mut entry, offset(position))?,
            (_, at) => entry = self.recent[at.unwrap_or_default()],
        }
        Ok(entry)
    }

    /// Doubles the index. It is rebuilt from the entries, so the old one is freed first.
    fn grow(&mut self) -> io::Result<()> {
        let count = (std::mem::take(&mut self.slots).len() * 2).max(SLOTS_MIN);
        let mut slots = vec![0; count];
        let mut index = |entries: &[Entry], start: usize| {
            for (position, key) in (start..).zip(entries.iter().map(key_of)) {
                let mut at = key as usize % count;
                while slots[at] != 0 {
                    at = (at + 1) % count;
                }
                slots[at] = slot(key, position);
            }
        };
        if let Some(file) = &self.file {
            let mut entries = vec![Entry::default(); RECENT_ROWS_MAX];
            for start in (0..self.written).step_by(RECENT_ROWS_MAX) {
                file.read_exact_at(entries.as_flattened_mut(), offset(start))?;
                index(&entries, start);
            }
        }
        index(&self.recent, self.written);
        self.slots = slots;
        Ok(())
    }
}

fn offset(position: usize) -> u64 {
    (position * size_of::<Entry>()) as u64
}
