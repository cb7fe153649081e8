//! The ids of `--id-from-row` for undecodable rows, and for more rows than stay in memory.
//!
//! Invariant: the pinned hashes are those that release 0.10.0 posts.

use std::collections::HashMap;

use super::*;

const WORDS: &str = "for=t row time=time value=n";

#[test]
fn undecodable_bytes_in_an_ignored_column_keep_their_hash() {
    for (note, words, hash) in [
        (&b"M\xfcller"[..], "", "799edd72e67f0c7064248c438bc73a84"),
        (
            b"M\xfcller",
            "encoding=utf-8",
            "799edd72e67f0c7064248c438bc73a84",
        ),
        (
            b"M\xfcller",
            "encoding=latin1",
            "b94725f170aecb529e1e34e12b9b94af",
        ),
        (
            b"a\x81 b",
            "encoding=shift_jis",
            "abca1639221e96f6cfb080fe9322649a",
        ),
        (
            "a\u{fffd}b".as_bytes(),
            "",
            "4dfc78cff33d5439f04a91a14985e51e",
        ),
    ] {
        let content = [b"time,n,note\n1746100800,5,", note, b"\n"].concat();
        check(
            content,
            &format!("{WORDS} {words}"),
            &[&format!("{hash}@t +0 5")],
        );
    }
}

#[test]
fn half_a_surrogate_pair_is_refused_because_its_hash_would_change() {
    let start = "\u{feff}time,n,note\n1746100800,5,a".encode_utf16();
    let units = start.chain([0xd800]).chain("b\n".encode_utf16());
    let content = Vec::from_iter(units.flat_map(u16::to_le_bytes));
    check(content, WORDS, &["2: id can't be made of UTF-16 with…"]);
}

#[test]
fn rows_on_disk_are_numbered_like_those_in_memory() {
    // Two arguments of two files each. The index grows after the first 131,072 rows are written.
    let files = [
        (0..140_000, 1),
        (0..140_000, 97),
        (60_000..270_000, 1),
        (0..270_000, 89),
    ];
    let mut ids = RowIds::default();
    let mut earlier = HashMap::new();
    let mut own = HashMap::new();
    for (file, (rows, step)) in (0..).zip(files) {
        if file == 2 {
            ids.end_argument();
            earlier = std::mem::take(&mut own);
        }
        for row in rows.step_by(step) {
            // Pairs of rows differ only in a bit that the index does not keep.
            let key = u128::wrapping_mul(row / 2, 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            let hash = format!("{:032x}", key ^ (row % 2) << 64);
            let (times, first) = own.entry(row).or_insert((0, file));
            *times += 1;
            let is_shared = earlier.get(&row).is_some_and(|(most, _)| *most >= *times);
            let id = ids.next(file, 1, &hash).unwrap();
            assert_eq!(
                (id.id, id.is_shared, id.other_file),
                (
                    format!("{hash}-{times}"),
                    is_shared,
                    (*first != file).then_some(*first)
                )
            );
        }
    }
}
