//! Hashes the ids of a post several at a time.
//!
//! Invariant: the hashes equal the results of [`ItemHash::of_id`], in the order of the ids.
//!
//! An id of at most 64 bytes takes a single call of BLAKE3's compression function, whose steps
//! depend on each other. Hashing several ids side by side fills the SIMD lanes instead. The
//! `blake3` crate does that only for whole blocks, so the function is reimplemented here, following
//! section 2.2 of the [specification](https://github.com/BLAKE3-team/BLAKE3-specs).

use std::array;

use smallvec::SmallVec;

use crate::{ITEM_HASH_BYTES, ItemHash};

/// Number of ids that are hashed together.
const LANES: usize = 16;

const BLOCK_WORDS: usize = 16;
const BLOCK_BYTES: usize = 4 * BLOCK_WORDS;
const HASH_WORDS: usize = ITEM_HASH_BYTES / 4;

const IV: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

/// `CHUNK_START`, `CHUNK_END` and `ROOT`: the block is the whole input.
const FLAGS: u32 = 1 | 2 | 8;

/// Collects ids and returns their hashes.
#[derive(Default)]
pub(crate) struct IdHasher {
    hashes: SmallVec<ItemHash, 1>,
    /// Allocated at the second id, because most posts have only one.
    waiting: Option<Box<Waiting>>,
}

/// Ids that are not hashed yet.
struct Waiting {
    count: usize,
    /// The bytes of each id, padded with zeros.
    blocks: [[u8; BLOCK_BYTES]; LANES],
    lengths: [u32; LANES],
    /// The index of each id's hash in the output.
    indexes: [usize; LANES],
}

impl ItemHash {
    /// Hashes many ids, several times faster than calling [`Self::of_id`] for each.
    pub fn of_ids<'i>(ids: impl IntoIterator<Item = &'i str>) -> SmallVec<Self, 1> {
        let mut hasher = IdHasher::default();
        ids.into_iter().for_each(|id| hasher.push(id));
        hasher.finish()
    }
}

impl IdHasher {
    /// The number of ids so far.
    pub(crate) fn len(&self) -> usize {
        self.hashes.len()
    }

    pub(crate) fn push(&mut self, id: &str) {
        if id.len() > BLOCK_BYTES || self.hashes.is_empty() {
            return self.hashes.push(ItemHash::of_id(id));
        }
        let waiting = self.waiting.get_or_insert_with(Waiting::new);
        let lane = waiting.count;
        waiting.blocks[lane] = [0; BLOCK_BYTES];
        waiting.blocks[lane][..id.len()].copy_from_slice(id.as_bytes());
        waiting.lengths[lane] = id.len() as u32;
        waiting.indexes[lane] = self.hashes.len();
        waiting.count += 1;
        self.hashes.push(ItemHash([0; ITEM_HASH_BYTES]));
        if waiting.count == LANES {
            waiting.hash_into(&mut self.hashes);
        }
    }

    pub(crate) fn finish(mut self) -> SmallVec<ItemHash, 1> {
        if let Some(mut waiting) = self.waiting.filter(|waiting| waiting.count > 0) {
            waiting.hash_into(&mut self.hashes);
        }
        self.hashes
    }
}

impl Waiting {
    fn new() -> Box<Self> {
        Box::new(Self {
            count: 0,
            blocks: [[0; BLOCK_BYTES]; LANES],
            lengths: [0; LANES],
            indexes: [0; LANES],
        })
    }

    fn hash_into(&mut self, hashes: &mut [ItemHash]) {
        let mut words = [[0; LANES]; BLOCK_WORDS];
        for (lane, block) in self.blocks.iter().enumerate() {
            for (word, bytes) in words.iter_mut().zip(block.as_chunks().0) {
                word[lane] = u32::from_le_bytes(*bytes);
            }
        }
        let mut output = [[0; LANES]; HASH_WORDS];
        compress_all(&words, &self.lengths, &mut output);
        for (lane, index) in self.indexes[..self.count].iter().enumerate() {
            for (bytes, word) in hashes[*index].0.as_chunks_mut().0.iter_mut().zip(&output) {
                *bytes = word[lane].to_le_bytes();
            }
        }
        self.count = 0;
    }
}

/// The compiler turns this loop into vector instructions, as long as its body has no calls and no
/// loops, and the same word of all lanes is adjacent.
#[inline(never)]
fn compress_all(
    words: &[[u32; LANES]; BLOCK_WORDS],
    lengths: &[u32; LANES],
    output: &mut [[u32; LANES]; HASH_WORDS],
) {
    for lane in 0..LANES {
        let block = array::from_fn(|word| words[word][lane]);
        [output[0][lane], output[1][lane], output[2][lane]] = compress(block, lengths[lane]);
    }
}

/// The first words of the hash of one block.
#[inline(always)]
fn compress(block: [u32; BLOCK_WORDS], length: u32) -> [u32; HASH_WORDS] {
    let [a, b, c, d, e, f, g, h] = IV;
    let mut state = [a, b, c, d, e, f, g, h, a, b, c, d, 0, 0, length, FLAGS];
    let block = round(&mut state, block);
    let block = round(&mut state, block);
    let block = round(&mut state, block);
    let block = round(&mut state, block);
    let block = round(&mut state, block);
    let block = round(&mut state, block);
    round(&mut state, block);
    [
        state[0] ^ state[8],
        state[1] ^ state[9],
        state[2] ^ state[10],
    ]
}

/// Mixes the columns, then the diagonals. Returns the words in the order of the next round.
#[inline(always)]
fn round(state: &mut [u32; 16], m: [u32; BLOCK_WORDS]) -> [u32; BLOCK_WORDS] {
    mix(state, [0, 4, 8, 12], m[0], m[1]);
    mix(state, [1, 5, 9, 13], m[2], m[3]);
    mix(state, [2, 6, 10, 14], m[4], m[5]);
    mix(state, [3, 7, 11, 15], m[6], m[7]);
    mix(state, [0, 5, 10, 15], m[8], m[9]);
    mix(state, [1, 6, 11, 12], m[10], m[11]);
    mix(state, [2, 7, 8, 13], m[12], m[13]);
    mix(state, [3, 4, 9, 14], m[14], m[15]);
    [
        m[2], m[6], m[3], m[10], m[7], m[0], m[4], m[13], m[1], m[11], m[12], m[5], m[9], m[14],
        m[15], m[8],
    ]
}

/// The function G of the specification.
#[inline(always)]
fn mix(v: &mut [u32; 16], [a, b, c, d]: [usize; 4], x: u32, y: u32) {
    v[a] = v[a].wrapping_add(v[b]).wrapping_add(x);
    v[d] = (v[d] ^ v[a]).rotate_right(16);
    v[c] = v[c].wrapping_add(v[d]);
    v[b] = (v[b] ^ v[c]).rotate_right(12);
    v[a] = v[a].wrapping_add(v[b]).wrapping_add(y);
    v[d] = (v[d] ^ v[a]).rotate_right(8);
    v[c] = v[c].wrapping_add(v[d]);
    v[b] = (v[b] ^ v[c]).rotate_right(7);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assert_like_the_library(ids: &[String]) {
        let mut hasher = IdHasher::default();
        ids.iter().for_each(|id| hasher.push(id));
        let expected: Vec<_> = ids.iter().map(|id| ItemHash::of_id(id)).collect();
        assert_eq!(hasher.finish()[..], expected);
    }

    #[test]
    fn every_length_in_every_lane_has_the_hash_of_the_library() {
        let id = |length| ('!'..='~').cycle().take(length).collect();
        // Descending, so that a lane held a longer id before.
        let ids: Vec<String> = (0..=2 * BLOCK_BYTES + 1).rev().map(id).collect();
        for first in 0..ids.len() {
            assert_like_the_library(&ids[first..]);
        }
    }

    proptest! {
        #[test]
        fn any_ids_have_the_hashes_of_the_library(
            ids in prop::collection::vec("\\PC{0,40}", 0..3 * LANES),
        ) {
            assert_like_the_library(&ids);
        }
    }
}
