//! Keeps the batches of a void until all of its input is checked.
//!
//! Invariant: the batches come back unchanged and in order. Beyond [`MEMORY_BYTES_MAX`] they are in
//! a temporary file that has no name, so no process leaves it behind.

use std::io::{self, BufRead, BufReader, Read, Seek, Write};

use serde::{Deserialize, Serialize};
use tempfile::SpooledTempFile;

use super::batch::SourceBatch;
use crate::cli::client::target::Target;

/// A void of this size needs no disk.
const MEMORY_BYTES_MAX: usize = 8 << 20;

/// The line of JSON before a batch's body.
#[derive(Serialize, Deserialize)]
struct Head {
    file: String,
    lines: Vec<u64>,
    body_bytes: usize,
}

pub(super) struct Held(SpooledTempFile);

impl Held {
    pub(super) fn new() -> Self {
        Self(SpooledTempFile::new(MEMORY_BYTES_MAX))
    }

    pub(super) fn add(&mut self, batch: SourceBatch) -> io::Result<()> {
        let mut head = serde_json::to_vec(&Head {
            file: batch.file.to_string(),
            lines: batch.lines,
            body_bytes: batch.body.len(),
        })?;
        head.push(b'\n');
        self.0.write_all(&head)?;
        self.0.write_all(&batch.body)
    }

    pub(super) fn into_batches(
        mut self,
        target: Target,
    ) -> io::Result<impl Iterator<Item = io::Result<SourceBatch>>> {
        self.0.rewind()?;
        let mut input = BufReader::new(self.0);
        let mut next = move || {
            let mut head = String::new();
            if input.read_line(&mut head)? == 0 {
                return Ok(None);
            }
            let head: Head = serde_json::from_str(&head)?;
            let mut body = vec![0; head.body_bytes];
            input.read_exact(&mut body)?;
            Ok(Some(SourceBatch {
                file: head.file.into(),
                target,
                lines: head.lines,
                body: body.into(),
            }))
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }
}
