//! Encodes and decodes the little-endian fields of files.
//!
//! Invariant: no input causes a panic or an allocation. A field that is missing or incomplete
//! decodes to `None`.
//!
//! Messages, snapshots and tokens have a decoder of their own, `headcount_model::Fields`, which
//! says what is wrong with them. The error for a damaged file needs its path and an offset, which
//! only the caller knows. Both decoders share no more than the taking of bytes.

use headcount_model::{take_signed, take_signed_64, take_varint};

use headcount_model::SolePartition;

/// Declares a struct of numbers and its layout: the fields one after the other, little-endian.
macro_rules! layout {
    ($(#[$meta:meta])* $vis:vis struct $name:ident {
        $($(#[$doc:meta])* $field:ident: $type:ty,)+
    }) => {
        $(#[$meta])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        $vis struct $name {
            $($(#[$doc])* $vis $field: $type,)+
        }

        impl $name {
            /// Size of the fields in bytes.
            $vis const BYTES: usize = $(size_of::<$type>() +)+ 0;

            /// Encodes the fields.
            #[allow(dead_code, reason = "former formats are only read")]
            #[inline]
            $vis fn encode(&self) -> [u8; Self::BYTES] {
                let mut bytes = [0; Self::BYTES];
                let mut at = 0;
                $(
                    let field = self.$field.to_le_bytes();
                    bytes[at..at + field.len()].copy_from_slice(&field);
                    at += field.len();
                )+
                assert_eq!(at, Self::BYTES, "the fields must fill their layout");
                bytes
            }

            /// Decodes the next fields of `cursor`.
            #[inline]
            $vis fn decode(cursor: &mut $crate::util::bytes::ByteCursor<'_>) -> Option<Self> {
                Some(Self {
                    $($field: <$type>::from_le_bytes(cursor.array()?),)+
                })
            }
        }
    };
}
pub(crate) use layout;

/// How a kind of file starts: magic bytes, then the version (u32).
pub(crate) struct FileSignature {
    pub(crate) magic: &'static [u8],
    pub(crate) version: u32,
    /// The kind of file in errors, for example "a manifest".
    pub(crate) what: &'static str,
}

impl FileSignature {
    /// The first bytes of the file.
    pub(crate) fn start(&self) -> Vec<u8> {
        [self.magic, &self.version.to_le_bytes()].concat()
    }

    /// The header of a file with a number: its start, the number (u64), CRC-32 of these.
    pub(crate) fn numbered_head(&self, number: u64) -> Vec<u8> {
        let mut head = [self.start().as_slice(), &number.to_le_bytes()].concat();
        append_checksum(&mut head);
        head
    }

    /// The fields after the start of a file that ends in a checksum (see [`append_checksum`]).
    pub(crate) fn fields<'a>(&self, bytes: &'a [u8]) -> Option<ByteCursor<'a>> {
        let mut cursor = ByteCursor::checked(bytes)?;
        let is_ours = cursor.take(self.magic.len())? == self.magic && cursor.u32()? == self.version;
        is_ours.then_some(cursor)
    }
}

/// Appends the CRC-32 (IEEE) of `out`, by which [`ByteCursor::checked`] checks it.
pub(crate) fn append_checksum(out: &mut Vec<u8>) {
    let crc = crc32fast::hash(out);
    out.extend_from_slice(&crc.to_le_bytes());
}

/// The bytes that are not decoded yet.
pub(crate) struct ByteCursor<'a> {
    rest: &'a [u8],
}

impl<'a> ByteCursor<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// The fields of `bytes`, which end in the CRC-32 of all before (see [`append_checksum`]).
    /// Returns `None` if it does not match.
    pub(crate) fn checked(bytes: &'a [u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk::<4>()?;
        (crc32fast::hash(body) == u32::from_le_bytes(*crc)).then(|| Self::new(body))
    }

    /// The number of bytes that are not decoded yet.
    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// The next `count` bytes.
    #[inline]
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    /// The next `N` bytes.
    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (taken, rest) = self.rest.split_first_chunk::<N>()?;
        self.rest = rest;
        Some(*taken)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    /// Reads the number of a store's partitions, which must be [`SolePartition::COUNT`].
    pub(crate) fn partition_count(&mut self) -> Option<()> {
        (self.u16()? == SolePartition::COUNT).then_some(())
    }

    /// A byte that is 0 or 1.
    pub(crate) fn bool(&mut self) -> Option<bool> {
        let byte = self.u8()?;
        (byte <= 1).then_some(byte == 1)
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn u128(&mut self) -> Option<u128> {
        self.array().map(u128::from_le_bytes)
    }

    /// Decodes the number of elements that follow, each of at least `each_bytes`. `None` when the
    /// remaining bytes cannot hold them, so the caller may allocate space for that number.
    pub(crate) fn count(&mut self, each_bytes: usize) -> Option<usize> {
        let count = self.u32()? as usize;
        (count <= self.rest.len() / each_bytes).then_some(count)
    }

    /// Decodes an unsigned LEB128 integer (seven bits per byte, least significant first).
    #[inline]
    pub(crate) fn varint(&mut self) -> Option<u64> {
        take_varint(&mut self.rest)
    }

    /// Decodes what [`put_signed`](headcount_model::put_signed) appends.
    #[inline]
    pub(crate) fn signed(&mut self) -> Option<i128> {
        take_signed(&mut self.rest)
    }

    /// Like `signed`, for a number that fits in 64 bits.
    #[inline]
    pub(crate) fn signed_64(&mut self) -> Option<i64> {
        take_signed_64(&mut self.rest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use headcount_model::put_varint;

    proptest! {
        #[test]
        fn varints_survive_the_round_trip(value: u64, shift in 0_u32..64) {
            let value = value >> shift;
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value);
            let mut cursor = ByteCursor::new(&bytes);
            prop_assert_eq!(cursor.varint(), Some(value));
            prop_assert_eq!(cursor.remaining(), 0);
        }
    }

    #[test]
    fn an_overlong_varint_is_refused() {
        assert_eq!(ByteCursor::new(&[0xff; 11]).varint(), None);
        assert_eq!(ByteCursor::new(&[0x80]).varint(), None);
    }
}
