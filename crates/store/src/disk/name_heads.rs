//! Heads of names: the eight bytes after a common prefix, as a number. Searches and sorts compare
//! these, which are dense and need no call ("poor man's normalized keys": Graefe and Larson,
//! "B-tree indexes and CPU caches", 2001).
//!
//! Invariant: of two names with the prefix, that with the lesser head is the lesser one. Only the
//! names decide between equal heads.

use super::block::common;
use headcount_model::TenantName;

/// The bytes with which all names begin.
pub(super) fn common_prefix(names: &[TenantName]) -> &[u8] {
    let names = names.iter().map(|name| name.as_str().as_bytes());
    let prefix = names.reduce(|prefix, name| &prefix[..common(prefix, name)]);
    prefix.unwrap_or_default()
}

/// The head of a name after a prefix of `skipped` bytes.
#[inline]
pub(super) fn head(name: &str, skipped: usize) -> u64 {
    let bytes = name.bytes().skip(skipped).zip((0..8).rev());
    bytes.fold(0, |head, (byte, at)| head | u64::from(byte) << (8 * at))
}

/// The heads of ascending names.
#[derive(Default)]
pub(super) struct NameHeads {
    prefix: Box<[u8]>,
    heads: Box<[u64]>,
}

impl NameHeads {
    pub(super) fn of(names: &[TenantName]) -> Self {
        let prefix = common_prefix(names);
        let heads = names.iter().map(|name| head(name.as_str(), prefix.len()));
        Self {
            heads: heads.collect(),
            prefix: prefix.into(),
        }
    }

    /// How many of `names`, whose heads these are, are not greater than `name`.
    pub(super) fn up_to(&self, names: &[TenantName], name: &TenantName) -> usize {
        debug_assert_eq!(names.len(), self.heads.len());
        let bytes = name.as_str().as_bytes();
        if !bytes.starts_with(&self.prefix) {
            return if *bytes < *self.prefix {
                0
            } else {
                names.len()
            };
        }
        let wanted = head(name.as_str(), self.prefix.len());
        let first = self.heads.partition_point(|head| *head < wanted);
        // This takes nearly the same path, which is in the processor's cache now.
        let end = self.heads.partition_point(|head| *head <= wanted);
        first + names[first..end].partition_point(|other| other <= name)
    }

    /// Its memory in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.prefix.len() + size_of_val(&*self.heads)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Names that often have a common prefix, the same head, or half of a character in common.
    pub(in crate::disk) fn name() -> impl Strategy<Value = TenantName> {
        "[aéè](-{7,9})?[aéè]{0,2}".prop_map(|name| TenantName::new(&name).expect("valid"))
    }

    proptest! {
        #[test]
        fn a_search_by_heads_finds_what_one_by_names_does(
            names in prop::collection::btree_set(name(), 0..6),
            wanted in name(),
        ) {
            let names = Vec::from_iter(names);
            let heads = NameHeads::of(&names);
            for wanted in names.iter().chain([&wanted]) {
                let expected = names.partition_point(|name| name <= wanted);
                prop_assert_eq!(heads.up_to(&names, wanted), expected);
            }
        }
    }
}
