//! The records of readings in the intact blocks of a damaged run.
//!
//! Invariant: a record is passed on whole or not at all, and records ascend.

use std::sync::Arc;

use crate::StoreError;
use crate::disk::files::manifest::RunEntry;
use crate::disk::meters::records::{Record, Records};
use crate::disk::run::block::{self, BLOCK_BYTES};
use crate::disk::run::meter_row::Section;
use crate::disk::run::row_block::{RowCursor, VALUE_BYTES_MAX, piece_key};
use crate::disk::run::writer::RunWriter;
use crate::disk::run::{self, Run, block_at};
use crate::fs::vfs::Files;

/// Whether all records of a run can be read.
pub(super) fn has_all(files: &Arc<dyn Files>, entry: &RunEntry) -> bool {
    let run = Run::open(Arc::clone(files), entry.number, entry.keys);
    run.is_ok_and(|run| Records::new(vec![Arc::new(run)], Vec::new()).all(|it| it.is_ok()))
}

/// Appends them to `output`. A missing run has none.
pub(super) fn copy(from: &dyn Files, run: u64, output: &mut RunWriter) -> Result<(), StoreError> {
    if !from.has(&run::name(run))? {
        return Ok(());
    }
    let file = from.open_file(&run::name(run))?;
    let (mut bytes, mut row) = (vec![0; BLOCK_BYTES], RowCursor::default());
    // The last record that has begun, and the number of its pieces so far.
    let (mut key, mut value, mut pieces) = (Vec::new(), Vec::new(), 0);
    for number in 0..(file.len()? / BLOCK_BYTES as u64).saturating_sub(1) {
        let is_read = file.read_at(&mut bytes, block_at(number)).is_ok();
        if !is_read || !block::is_intact(&bytes, run, number) {
            continue;
        }
        row.rewind(&bytes);
        while row.next(&bytes) == Some(true) && Section::of(&row.key) <= Some(Section::Record) {
            if pieces > 0 && row.key == piece_key(&key, pieces) {
                value.extend_from_slice(&row.value);
            } else if row.key > key && !row.key.starts_with(&key[..]) || key.is_empty() {
                (key, value, pieces) = (row.key.clone(), row.value.clone(), 0);
            } else {
                continue;
            }
            pieces += 1;
            if row.value.len() < VALUE_BYTES_MAX && Record::decode(&key, &value).is_some() {
                output.push_bytes(&key, &value)?;
            }
        }
    }
    Ok(())
}
