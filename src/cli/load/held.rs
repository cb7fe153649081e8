//! Keeps batches until all files are checked, so that a refused load stores nothing.
//!
//! Invariant: the batches come back unchanged and in order: what was checked is what is posted,
//! even if a file grows meanwhile. Beyond [`MEMORY_BYTES_MAX`] they are in a temporary file that
//! has no name, so no process leaves it behind.

use std::io::{self, BufRead, BufReader, Seek, Write};

use headcount_model::PostKind;
use serde::{Deserialize, Serialize};
use tempfile::SpooledTempFile;
use tokio::sync::mpsc;

use super::batch::SourceBatch;
use super::{Load, LoadError};

/// Compressed batches of this size need no disk.
const MEMORY_BYTES_MAX: usize = 8 << 20;
/// zstd's fastest level that still encodes hexadecimal ids in half their size.
const LEVEL: i32 = 1;

/// What the reading thread sends.
pub(super) enum Message {
    Batch(SourceBatch),
    /// The batches so far have passed all checks. Later ones are a pipe's, and are posted at once.
    Checked,
}

/// The line of JSON before a batch's body.
#[derive(Serialize, Deserialize)]
struct Head {
    file: String,
    target: PostKind,
    lines: Vec<u64>,
    body_bytes: usize,
}

pub(super) struct HeldBatches {
    batches: zstd::Encoder<'static, SpooledTempFile>,
    rows: u64,
}

impl HeldBatches {
    /// Collects the batches before [`Message::Checked`]; `None` if the reader ends without that.
    pub(super) async fn until_checked(
        load: &Load,
        messages: &mut mpsc::Receiver<Message>,
    ) -> Option<Self> {
        let collected = async {
            let batches = zstd::Encoder::new(SpooledTempFile::new(MEMORY_BYTES_MAX), LEVEL)?;
            let mut held = Self { batches, rows: 0 };
            loop {
                match messages.recv().await {
                    Some(Message::Batch(batch)) => held.add(batch)?,
                    Some(Message::Checked) => return Ok(Some(held)),
                    None => return Ok(None),
                }
            }
        };
        or_fail(load, collected.await)
    }

    fn add(&mut self, batch: SourceBatch) -> io::Result<()> {
        self.rows += batch.lines.len() as u64;
        let mut head = serde_json::to_vec(&Head {
            file: batch.file.to_string(),
            target: batch.target,
            lines: batch.lines,
            body_bytes: batch.body.len(),
        })?;
        head.push(b'\n');
        self.batches.write_all(&head)?;
        self.batches.write_all(&batch.body)
    }

    /// The batches, until the load is stopped.
    pub(super) fn into_batches(self, load: &Load) -> impl Iterator<Item = SourceBatch> {
        let mut left = self.rows;
        if left > 0 {
            load.report.begin_posting(left);
        }
        let opened = self.batches.finish().and_then(|mut file| {
            file.rewind()?;
            Ok(Some(BufReader::new(zstd::Decoder::new(file)?)))
        });
        let mut input = or_fail(load, opened);
        std::iter::from_fn(move || {
            let input = input
                .as_mut()
                .filter(|_| left > 0 && load.check_stop().is_ok())?;
            let batch = or_fail(load, next_batch(input).map(Some))?;
            left -= batch.lines.len() as u64;
            load.report.progress.inc(batch.lines.len() as u64);
            Some(batch)
        })
    }
}

fn next_batch(input: &mut impl BufRead) -> io::Result<SourceBatch> {
    let mut head = String::new();
    input.read_line(&mut head)?;
    let head: Head = serde_json::from_str(&head)?;
    let mut body = vec![0; head.body_bytes];
    input.read_exact(&mut body)?;
    Ok(SourceBatch {
        file: head.file.into(),
        target: head.target,
        lines: head.lines,
        body: body.into(),
    })
}

fn or_fail<T>(load: &Load, result: io::Result<Option<T>>) -> Option<T> {
    let result = result.map_err(|error| load.fail(LoadError::Temporary(error)));
    result.ok().flatten()
}
