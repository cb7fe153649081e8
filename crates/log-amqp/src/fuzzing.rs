//! Entry points of the fuzz targets: announcements, and the messages of small queues.
//!
//! Invariant: this module is built only for fuzzing, and needs no broker.

use tokio::time::Instant;

use crate::discovery::scheme_watch;
use crate::identity::generation::GenerationMessage;
use crate::peers::Nodes;
use crate::peers::announcement::{known_counters, note, read};
use crate::spend_lock::entry::JournalMessage;

/// Decodes a message of the spends' journal and encodes it again; `None` if it does not decode.
pub fn journal_entry_again(bytes: &[u8]) -> Option<Vec<u8>> {
    JournalMessage::decode(bytes).map(|entry| entry.encode())
}

/// Decodes a message of a generation queue and encodes it again; `None` if it does not decode.
pub fn generation_again(bytes: &[u8]) -> Option<Vec<u8>> {
    GenerationMessage::decode(bytes).map(|message| message.encode())
}

/// Decodes the division of a cluster and encodes it again; `None` if it does not decode.
pub fn division_again(bytes: &[u8]) -> Option<Vec<u8>> {
    let division = scheme_watch::kept_division(bytes).or_else(|| scheme_watch::decode(bytes));
    division.map(|division| scheme_watch::encode(&division))
}

/// Decodes an announcement, records it, and encodes it again; `None` if it does not decode.
pub fn announcement_again(bytes: &[u8]) -> Option<Vec<u8>> {
    let message = read(bytes)?;
    let again = serde_json::to_vec(&message).ok();
    let mut nodes = Nodes::default();
    let now = Instant::now();
    note(&mut nodes, message, now, now);
    known_counters(&nodes);
    again
}
