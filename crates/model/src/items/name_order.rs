//! Sorts many names by integer keys, which is much cheaper than comparing their bytes.
//!
//! Invariant: the result is in byte order, and the sort is stable.

/// Number of a name's bytes in its sort key (the head). The other four bytes hold the name's index.
const HEAD_BYTES: usize = 12;

/// Calls `each` for every distinct name, in ascending order, with the indexes at which it occurs.
///
/// Requires at most `u32::MAX` names, none of which ends with a zero byte or has two in a row.
pub(crate) fn each_ascending(names: &[&str], mut each: impl FnMut(&mut [usize])) {
    let mut keys = Vec::from_iter(0..names.len() as u128);
    each_after(names, &mut keys, 0, &mut Vec::new(), &mut each);
}

/// The recursive step of [`each_ascending`], for names that share their first `skipped` bytes.
/// Sorts `keys` by the bytes after the common prefix, and recurses to break ties.
fn each_after(
    names: &[&str],
    keys: &mut [u128],
    skipped: usize,
    indexes: &mut Vec<usize>,
    each: &mut impl FnMut(&mut [usize]),
) {
    let index = |key: &u128| *key as u32 as usize;
    let rest = |key: &u128| &names[index(key)].as_bytes()[skipped..];
    // Names often share a prefix: `tenant-17`, `tenant-4`.
    let common = common_prefix_len(keys.iter().map(rest));
    for key in &mut *keys {
        *key = head(&rest(key)[common..]) | index(key) as u128;
    }
    keys.sort_unstable();
    for tied in keys.chunk_by_mut(|one, next| one >> u32::BITS == next >> u32::BITS) {
        // Two trailing zeros are padding: the names end within the head, so they are equal.
        if tied.len() > 1 && (tied[0] >> u32::BITS) as u16 != 0 {
            each_after(
                names,
                tied,
                skipped + common + HEAD_BYTES - 1,
                indexes,
                each,
            );
        } else {
            indexes.clear();
            indexes.extend(tied.iter().map(index));
            each(indexes);
        }
    }
}

/// The length of the names' longest common prefix.
fn common_prefix_len<'n>(mut names: impl Iterator<Item = &'n [u8]>) -> usize {
    let mut common = names.next().unwrap_or_default();
    for name in names {
        if common.is_empty() {
            break;
        } else if !name.starts_with(common) {
            let equal = name
                .iter()
                .zip(common)
                .take_while(|(one, other)| one == other);
            common = &common[..equal.count()];
        }
    }
    common.len()
}

/// The first bytes as the high bits of a number, padded with zeros.
fn head(bytes: &[u8]) -> u128 {
    if let Some(long) = bytes.first_chunk() {
        return u128::from_be_bytes(*long) >> u32::BITS << u32::BITS;
    }
    let mut head = [0; size_of::<u128>()];
    for (to, byte) in head[..HEAD_BYTES].iter_mut().zip(bytes) {
        *to = *byte;
    }
    u128::from_be_bytes(head)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The names differ before, at and after the end of a head, and within a character.
        #[test]
        fn names_are_ordered_like_the_keys_of_a_map(
            start in "[aé]{0,3}",
            ends in prop::collection::vec("[ab]?(x{9,12})?(\0[ab]y{0,12})?[\x01aèé]{0,2}", 0..40),
        ) {
            let names: Vec<String> = ends.iter().map(|end| format!("{start}{end}")).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let mut map = BTreeMap::<_, Vec<_>>::new();
            for (index, name) in names.iter().enumerate() {
                map.entry(name).or_default().push(index);
            }
            let mut found = Vec::new();
            each_ascending(&names, |indexes| found.push(indexes.to_vec()));
            prop_assert_eq!(found, map.into_values().collect::<Vec<_>>());
        }
    }
}
