//! Sorts many names by numbers, which costs a fraction of comparing their bytes.
//!
//! Invariant: the order is that of the bytes, and equal names stay in the order of their places.

/// Bytes of a name that its key has. The other four bytes of the key are the name's place.
const HEAD_BYTES: usize = 12;

/// Calls `each` for every distinct name, in ascending order, with the places that have it.
///
/// There are at most `u32::MAX` names, and none has a zero byte.
pub(crate) fn each_ascending(names: &[&str], mut each: impl FnMut(&mut [usize])) {
    // Names tend to begin alike: `tenant-17`, `tenant-4`.
    let skipped = common_bytes(names);
    let key = |(place, name): (usize, &&str)| head(&name.as_bytes()[skipped..]) | place as u128;
    let mut keys: Vec<u128> = names.iter().enumerate().map(key).collect();
    keys.sort_unstable();
    let mut places = Vec::new();
    for alike in keys.chunk_by(|one, next| one >> u32::BITS == next >> u32::BITS) {
        places.clear();
        places.extend(alike.iter().map(|key| *key as u32 as usize));
        // A head that ends with a zero is all the rest of its name.
        if (alike[0] >> u32::BITS) as u8 == 0 {
            each(&mut places);
            continue;
        }
        places.sort_by_key(|place| names[*place]);
        places
            .chunk_by_mut(|one, next| names[*one] == names[*next])
            .for_each(&mut each);
    }
}

/// The number of bytes with which all names begin.
fn common_bytes(names: &[&str]) -> usize {
    let mut names = names.iter().map(|name| name.as_bytes());
    let mut common = names.next().unwrap_or_default();
    for name in names {
        while !name.starts_with(common) {
            common = &common[..common.len() - 1];
        }
    }
    common.len()
}

/// The first bytes as the high bits of a number, padded with zeros.
fn head(bytes: &[u8]) -> u128 {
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
            ends in prop::collection::vec("[ab]?(x{9,12})?[\x01aèé]{0,2}", 0..40),
        ) {
            let names: Vec<String> = ends.iter().map(|end| format!("{start}{end}")).collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let mut map = BTreeMap::<_, Vec<_>>::new();
            for (place, name) in names.iter().enumerate() {
                map.entry(name).or_default().push(place);
            }
            let mut found = Vec::new();
            each_ascending(&names, |places| found.push(places.to_vec()));
            prop_assert_eq!(found, map.into_values().collect::<Vec<_>>());
        }
    }
}
