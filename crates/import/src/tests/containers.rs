//! Encodings, compressions and binary formats.
//!
//! Invariant: the samples were written by other programs than the libraries that read them.

use super::*;

const ZSTD: &[u8] = include_bytes!("../../samples/items.csv.zst");
const PARQUET: &[u8] = include_bytes!("../../samples/types.parquet");
const XLSX: &[u8] = include_bytes!("../../samples/book.xlsx");
const CHECKED: &[u8] = include_bytes!("../../samples/checked.parquet");
const CELLS: &[u8] = include_bytes!("../../samples/cells.xlsx");

pub(super) fn gzip(content: &[u8]) -> Vec<u8> {
    let mut packed = Vec::new();
    let mut encoder = flate2::read::GzEncoder::new(content, flate2::Compression::none());
    encoder.read_to_end(&mut packed).unwrap();
    packed
}

#[test]
fn encodings_give_the_same_items() {
    for (order, name) in [
        (u16::to_le_bytes as fn(u16) -> [u8; 2], "encoding=utf-16le"),
        (u16::to_be_bytes, "encoding=utf-16be"),
    ] {
        let utf16 = |text: &str| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
        check(utf16(CLEAN), name, TWO);
        let unnamed = events(&utf16(CLEAN)[..], "");
        let is_hint = |told: &str| told.starts_with('!') && told.contains("--encoding utf-16");
        assert!(matches!(&unnamed[..], [one] if is_hint(one)), "{unnamed:?}");
        for flag in ["encoding=latin1", "encoding=utf-8", "encoding=utf-16le"] {
            check(utf16(&format!("\u{feff}{CLEAN}")), flag, TWO);
        }
        check(gzip(&utf16(&format!("\u{feff}{CLEAN}"))), "", TWO);
        let broken = [utf16("id\n"), order(0xd800).into(), utf16("\n😀\n")].concat();
        let undecoded = "2: id \"\u{fffd}\" has a character that could not be decoded…";
        check(broken, &format!("for=a {name}"), &[undecoded, "😀@a"]);
    }
    check(b"id,tenant\n1,caf\xe9\n2,caf\xe9", "encoding=cp1252", TWO);
    check(format!("\u{feff}{CLEAN}"), "encoding=latin-1", TWO);
    let garbled = "2: id \"Ã©\" looks like UTF-8 that --encoding garbles…";
    check("id\né", "for=a encoding=latin1", &[garbled]);
    check("id\né", "for=a encoding=latin1 literal=Ã©", &["Ã©@a"]);
    let unnamed = b"id,tenant,note\n1,a,M\xfcller\n2,M\xfcller,\n";
    check(
        unnamed,
        "",
        &["1@a", "3: it is not UTF-8…--encoding windows-1252"],
    );
    // UTF-32 is not supported, and begins like UTF-16.
    check(
        b"\xff\xfe\0\0i\0\0\0",
        "",
        &["! line 1: the header has no column id; …"],
    );
}

#[test]
fn joined_streams_are_read_to_their_end() {
    check(gzip(CLEAN.as_bytes()).repeat(2), "", &TWO.repeat(2));
    check(
        [b"\x50\x2a\x4d\x18\x01\0\0\0x", ZSTD].concat().repeat(2),
        "",
        &TWO.repeat(2),
    );
}

#[test]
fn a_stream_that_is_cut_off_or_damaged_is_an_error_and_invents_no_item() {
    for mut packed in [gzip(CLEAN.as_bytes()), ZSTD.to_vec()] {
        *packed.last_mut().unwrap() ^= 1;
        for length in 4..=packed.len() {
            let mut told = events(&packed[..length], "");
            assert!(
                told.pop().unwrap().contains("is cut off or damaged"),
                "{length}"
            );
            assert_eq!(told, TWO[..told.len()]);
        }
    }
}

#[test]
fn a_zstd_frame_with_a_wrong_size_or_a_huge_window_is_an_error() {
    let last = |frame: &[u8]| events(frame, "").pop().unwrap();
    // It has no checksum, and its sixth byte is the size of its content.
    let frame = zstd::bulk::compress(CLEAN.as_bytes(), 3).unwrap();
    check(frame.clone(), "", TWO);
    for size in [frame[5] - 1, frame[5] + 1] {
        let wrong = [&frame[..5], &[size], &frame[6..]].concat();
        assert!(last(&wrong).contains("is cut off or damaged"), "{size}");
    }
    let gibibyte = b"\x28\xb5\x2f\xfd\0\xa0\x09\0\0x";
    assert!(last(gibibyte).contains("zstd -dc --long=31"));
}

#[test]
fn other_formats_are_named() {
    check(
        b"\xfd7zXZ\0\0\x04",
        "",
        &["! the file is compressed with xz…"],
    );
    check(
        b"\xd0\xcf\x11\xe0\xa1\xb1",
        "",
        &["! the file is an xls workbook…"],
    );
    check(b"PK\x03\x04\x14\0\0\0", "", &["! …unzip -p"]);
    check("PAR1,id\n7,1\n", "for=a", &["1@a"]);
}

#[test]
fn parquet_is_read_or_its_feature_is_named() {
    if !cfg!(feature = "parquet") {
        return check(
            PARQUET,
            "",
            &["! the file is Parquet, which needs the cargo feature parquet…"],
        );
    }
    check(gzip(PARQUET), "", &["a@café", "2: id is null…", "c@café"]);
    for (column, told) in [
        ("signed", &["-1@a", "null", "9223372036854775807@a"][..]),
        ("unsigned", &["1@a", "null", "18446744073709551615@a"]),
        (
            "double",
            &["1? Float", "17850@a", "null", "3: id is a number so long…"],
        ),
        (
            "decimal",
            &["-5@a", "null", "1000000000000000000000000000000@a"],
        ),
        ("cents", &["0.05@a", "null", "3? Respelt", "-12.5@a"]),
        (
            "uuid",
            &["00000000-0000-0000-0000-0000000000ff@a", "null", "null"],
        ),
        ("user.name", &["x@a", "null", "null"]),
        ("list.list.element", &["! the column…"]),
        ("day", &["! the column \"day\" is not…"]),
        (
            "other",
            &["! the header has no column other; it has \"ID\"…"],
        ),
    ] {
        check(PARQUET, &format!("for=a null= id={column}"), told);
    }
    check(PARQUET.repeat(2), "", &["! …as separate arguments"]);
    check(&PARQUET[..500], "", &["! it can't be read as Parquet…"]);
}

#[test]
fn xlsx_is_read_or_its_feature_is_named() {
    if !cfg!(feature = "xlsx") {
        return check(
            XLSX,
            "",
            &["! the file is xlsx, which needs the cargo feature xlsx…"],
        );
    }
    let may = [
        "1@café",
        "007@café",
        "123456789012345@b",
        "8: id is a number so long…",
        "9: id is a date…",
        "null",
    ];
    check(XLSX, "sheet=may null=", &may);
    check(XLSX.repeat(2), "", &["! …as separate arguments"]);
    check(
        XLSX,
        "id=plan sheet=May null=",
        &[
            "a@café",
            "6: id is a formula…",
            "null",
            "null",
            "null",
            "null",
        ],
    );
    check(XLSX, "id=user", &["u@c"]);
    check(XLSX, "sheet=June skip=1 no-header id=1 tenant=2", &["9@c"]);
    check(
        XLSX,
        "",
        &["! the sheets \"May\" \"June\" have the columns…--sheet"],
    );
    check(
        XLSX,
        "sheet=x",
        &["! --sheet must…\"Notes\" \"May\" \"June\""],
    );
    check(XLSX, "id=x", &["! line 1: the header has no column x…"]);
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn no_row_of_a_page_that_fails_its_checksum_is_read() {
    check(CHECKED, "for=a", &["ann@a", "bob@a", "cyd@a"]);
    let mut flipped = CHECKED.to_vec();
    flipped[memchr::memmem::find(CHECKED, b"bob").unwrap() + 1] ^= 2;
    check(flipped, "for=a", &["ann@a", "! …copy or export it again"]);
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn json_and_decimals_in_parquet_are_spelt_like_other_types_with_a_warning() {
    let told = ["1? Respelt", "ann@a", "7@a", "3: id is null…"];
    check(CHECKED, "for=a id=json", &told);
    let told = [
        "nancy@a",
        "2? Respelt",
        "2: id must be a string…",
        "3: id must be a string…",
    ];
    check(CHECKED, "for=a id=odd", &told);
    let told = ["1? Respelt", "ann@70", "bob@0", "cyd@-7.5"];
    check(CHECKED, "tenant=decimal", &told);
}

#[test]
#[cfg_attr(not(feature = "xlsx"), ignore = "needs the feature xlsx")]
fn errors_and_formulas_that_were_never_calculated_are_refused() {
    let refusal = "! line 2: \"formula\" has formulas whose stored result is 0…add --literal 0";
    check(CELLS, "for=a id=formula", &["0@a", "0@a", "0@a", refusal]);
    check(CELLS, "for=a id=formula literal=0", &["0@a"; 3]);
    check(CELLS, "for=a id=counted", &["0@a", "1@a", "2@a"]);
    let told = [2, 3, 4].map(|line| format!("{line}: id \"#NUM!\" looks like a spreadsheet's…"));
    check(
        CELLS,
        "for=a id=error",
        &told.each_ref().map(String::as_str),
    );
    check(CELLS, "for=a id=error literal=#NUM!", &["#NUM!@a"; 3]);
}
