//! `entries.ndjson.gz`: the signed entries of a closing.
//!
//! Invariant: any gzip reader can read the file, yet one tenant's entries can be found without
//! decompressing the rest. The file is a series of gzip members (RFC 1952), here called blocks.
//! Each block holds lines of one tenant and period, named in the subfield `HC` of its header:
//!
//! | bytes | content, little-endian |
//! |---|---|
//! | 4 | the length of the whole block |
//! | 4 | the number of its period in the folder, from 0 |
//! | 1 | 1 if a line is voided, otherwise 0 |
//! | rest | the tenant |

use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

use flate2::read::GzDecoder;
use flate2::{Compression, GzBuilder};

/// The uncompressed size at which a block is full.
pub(crate) const BLOCK_BYTES: usize = 1 << 20;
/// The offset of the subfield's data in a block.
const HEAD_BYTES: usize = 16;
const SUBFIELD: &[u8; 2] = b"HC";
/// The offset of the tenant in the subfield's data.
const NUMBERS_BYTES: usize = 9;
/// Level 1 lacks the dynamic Huffman codes that hex ids need; higher levels gain little.
const LEVEL: u32 = 2;
/// How much is inflated at a time.
const INFLATED_BYTES: usize = 128 << 10;

/// The fields of a block's header.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Header<'a> {
    pub tenant: &'a str,
    pub period: usize,
    pub has_voids: bool,
}

impl Header<'_> {
    /// Compresses `lines` into a block with this header.
    pub(crate) fn block(self, lines: &[u8]) -> io::Result<Vec<u8>> {
        let mut extra = SUBFIELD.to_vec();
        extra.extend(((NUMBERS_BYTES + self.tenant.len()) as u16).to_le_bytes());
        extra.extend([0, self.period as u32].map(u32::to_le_bytes).as_flattened());
        extra.push(self.has_voids.into());
        extra.extend(self.tenant.as_bytes());
        let builder = GzBuilder::new().extra(extra);
        let mut encoder = builder.write(Vec::new(), Compression::new(LEVEL));
        encoder.write_all(lines)?;
        let mut block = encoder.finish()?;
        let length = (block.len() as u32).to_le_bytes();
        block[HEAD_BYTES..][..length.len()].copy_from_slice(&length);
        Ok(block)
    }
}

/// A block's header and its byte range in the file.
pub(crate) struct Indexed<'a> {
    pub header: Header<'a>,
    pub range: Range<u64>,
}

/// Visits the blocks of a file.
pub(crate) fn index(
    mut file: impl Read + Seek,
    mut each: impl FnMut(Indexed<'_>),
) -> io::Result<()> {
    let invalid = || io::Error::new(ErrorKind::InvalidData, "a block has no valid header");
    let end = file.seek(SeekFrom::End(0))?;
    let mut start = 0;
    while start < end {
        let mut head = [0; HEAD_BYTES];
        file.seek(SeekFrom::Start(start))?;
        file.read_exact(&mut head)?;
        let mut data = vec![0; u16::from_le_bytes([head[14], head[15]]).into()];
        file.read_exact(&mut data)?;
        let (length, rest) = data.split_first_chunk().ok_or_else(invalid)?;
        let (period, rest) = rest.split_first_chunk().ok_or_else(invalid)?;
        let (has_voids, tenant) = rest.split_first().ok_or_else(invalid)?;
        let length = u64::from(u32::from_le_bytes(*length));
        if head[12..14] != *SUBFIELD || length < HEAD_BYTES as u64 {
            return Err(invalid());
        }
        let header = Header {
            tenant: str::from_utf8(tenant).map_err(|_| invalid())?,
            period: u32::from_le_bytes(*period) as usize,
            has_voids: *has_voids == 1,
        };
        let range = start..start + length;
        start = range.end;
        each(Indexed { header, range });
    }
    Ok(())
}

/// Reads the lines of the block at `range`, each the JSON of an entry.
pub(crate) fn read_block(
    path: &Path,
    range: &Range<u64>,
) -> Box<dyn Iterator<Item = io::Result<String>>> {
    let opened = File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(range.start))?;
        Ok(GzDecoder::new(file.take(range.end - range.start)))
    });
    match opened {
        Ok(inflated) => Box::new(BufReader::with_capacity(INFLATED_BYTES, inflated).lines()),
        Err(error) => Box::new(std::iter::once(Err(error))),
    }
}

#[cfg(test)]
mod tests {
    use headcount_model::Version;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::format::line::Line;

    fn line() -> impl Strategy<Value = Line> {
        let id = prop::option::of("\\PC{1,5}");
        let rank = (0..=i64::MAX as u64, 1_u64 << 39..1 << 41);
        (id, rank, any::<i64>(), "[^\0]{0,9}", any::<bool>()).prop_map(
            |(id, rank, value, text, voided)| Line {
                id,
                version: Version::new(rank, &mut [("m\"", value.into())], &mut [("d", text)])
                    .expect("valid"),
                sign: if voided { -1 } else { 1 },
                voided,
                missing: value % 3 == 0,
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 40,
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn blocks_are_found_by_their_headers_and_are_one_gzip_file(
            blocks in vec(("\\PC{1,9}", vec(line(), 0..4)), 1..4)
        ) {
            let mut file = tempfile::NamedTempFile::new()?;
            let mut plain = Vec::new();
            for (period, (tenant, lines)) in blocks.iter().enumerate() {
                let start = plain.len();
                let has_voids = period == 1;
                lines.iter().for_each(|line| line.entry().encode(tenant, &mut plain));
                file.write_all(&Header { tenant, period, has_voids }.block(&plain[start..])?)?;
            }
            let mut found = Vec::new();
            index(file.reopen()?, |Indexed { header, range }| {
                assert_eq!((header.period, header.has_voids), (found.len(), found.len() == 1));
                let lines = read_block(file.path(), &range);
                let lines = lines.map(|json| Line::decode(&json.unwrap()).unwrap());
                found.push((header.tenant.to_owned(), lines.collect()));
            })?;
            prop_assert_eq!(found, blocks);
            let mut inflated = Vec::new();
            flate2::read::MultiGzDecoder::new(file.reopen()?).read_to_end(&mut inflated)?;
            prop_assert_eq!(inflated, plain);
        }
    }
}
