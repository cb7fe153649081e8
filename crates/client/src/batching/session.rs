//! What a read must ask for to include all posts of a client.
//!
//! Invariant: the latest token stands alone only if it covers all earlier ones. A token names one
//! run (epoch) of one coordinator and the partitions of its post, and a read takes one token.

use std::collections::BTreeMap;

use data_encoding::BASE64URL_NOPAD;

const VERSION: u8 = 1;
const EPOCH_BYTES: usize = 16;
const ENTRY_BYTES: usize = 10;

#[derive(Default)]
pub(super) struct Session {
    pub token: Option<String>,
    /// Whether only a strong read includes all posts.
    pub needs_strong: bool,
    epoch: Option<[u8; EPOCH_BYTES]>,
    has_other_epochs: bool,
    /// The highest sequence of each partition.
    sequences: BTreeMap<[u8; 2], u64>,
}

impl Session {
    /// Takes the token of a write. Those of concurrent writes may come in any order.
    pub(super) fn record(&mut self, token: String) {
        let bytes = BASE64URL_NOPAD.decode(token.as_bytes()).unwrap_or_default();
        let known = bytes.strip_prefix(&[VERSION]).unwrap_or_default();
        let (epoch, entries) = known.split_first_chunk().unzip();
        self.has_other_epochs |=
            self.token.is_some() && (epoch.is_none() || epoch != self.epoch.as_ref());
        // The checksum at the end is shorter than an entry.
        let (entries, _) = entries.unwrap_or_default().as_chunks::<ENTRY_BYTES>();
        let mut covered = 0;
        for &[low, high, ref sequence @ ..] in entries {
            let sequence = u64::from_le_bytes(*sequence);
            let highest = self.sequences.entry([low, high]).or_default();
            covered += usize::from(sequence >= *highest);
            *highest = sequence.max(*highest);
        }
        self.needs_strong = self.has_other_epochs || covered < self.sequences.len();
        self.epoch = epoch.copied();
        self.token = Some(token);
    }
}
