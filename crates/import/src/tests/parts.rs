//! Folders and zip archives.
//!
//! Invariant: each case lists every event of all its parts.

use std::io::{Cursor, Write};
use std::os::unix::fs::symlink;

use zip::write::{SimpleFileOptions, ZipWriter};

use super::*;

const ZIP: &[u8] = include_bytes!("../../samples/export.zip");
const XLSX: &[u8] = include_bytes!("../../samples/book.xlsx");

/// A folder with these files.
fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    dir
}

/// The events of the folder `below` in `dir`, whose own path they leave out.
fn events_below(dir: &tempfile::TempDir, below: &str, words: &str) -> Vec<String> {
    let root = format!("{}/", dir.path().display());
    let of_part = |part: &FolderFile| {
        let file = File::open(&part.path).unwrap();
        let input = Input {
            name: part.path.to_str().unwrap(),
            bytes: Box::new(&file),
            file: Some(&file),
        };
        events_of(input, Some(part), words)
    };
    let told = match parts(&format!("{root}{below}")) {
        Ok(parts) => parts.iter().flat_map(of_part).collect(),
        Err(error) => vec![format!("! {error}")],
    };
    told.iter().map(|line| line.replace(&root, "")).collect()
}

/// An archive whose members are not compressed.
fn zip(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    let options = SimpleFileOptions::default().compression_method(zip::CompressionMethod::Stored);
    for (name, content) in members {
        archive.start_file(name, options).unwrap();
        archive.write_all(content).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

#[test]
fn the_folders_below_the_argument_are_columns() {
    let dir = folder(&[
        ("out/tenant=caf%C3%A9%2F1+1/x/b.json", "{\"id\":2}"),
        ("out/tenant=caf%C3%A9%2F1+1/a.csv", "id\n1\n"),
        ("out/Tenant=a/tenant=z.csv", "id\n0\n"),
        ("out/tenant=__HIVE_DEFAULT_PARTITION__/a.csv", "id\n3\n"),
        ("out/tenant=d/a.csv", "id,tenant\n4,d\n5,e\n"),
        ("out/tenant=d/.a.csv.crc", "\0"),
        ("out/_temporary/a.csv", "id,tenant\n9,x\n"),
        ("out/_SUCCESS", ""),
    ]);
    symlink("gone", dir.path().join("out/.lock")).unwrap();
    let told = [
        "0@a",
        "null",
        "1@café/1+1",
        "2@café/1+1",
        "4@d",
        "3? OtherInPath",
        "5@e",
    ];
    assert_eq!(events_below(&dir, "out", "null="), told);
    let told = events_below(&dir, "out/Tenant=a", "");
    let hint = "Try: headcount load out/ --id-column id --tenant-column tenant --dry-run";
    assert!(told[0].ends_with(hint), "{told:?}");
    assert_eq!(events_below(&dir, "out/_temporary", ""), ["9@x"]);
}

#[test]
fn a_path_may_have_any_column() {
    let dir = folder(&[("o/org=a/year=2025/month=5/day=1/a", "1,x\n")]);
    let words = "no-header id=1,org tenant=org time=year,month,day tz=UTC as=%Y_%m_%d";
    assert_eq!(
        events_below(&dir, "o", words),
        ["1,a@a 2025-05-01T00:00:00Z"]
    );
    let dir = folder(&[("o/org=a/a", "id\n1\n")]);
    let hint = "Try: headcount load o --id-column id --tenant-column org --dry-run";
    assert!(events_below(&dir, "o", "")[0].ends_with(hint));
}

#[test]
fn a_folder_that_cannot_be_listed_whole_is_refused() {
    let dir = folder(&[
        ("empty/_SUCCESS", ""),
        ("link/a", ""),
        ("loop/a", ""),
        ("two/t=1/t=2/a", ""),
    ]);
    symlink(".", dir.path().join("loop/b")).unwrap();
    symlink("gone", dir.path().join("link/b")).unwrap();
    for (below, why) in [
        ("empty", "has no files"),
        ("link", "link/b: No such file"),
        ("loop", "loop"),
        ("two", "two values"),
    ] {
        let told = events_below(&dir, below, "");
        assert!(told.len() == 1 && told[0].contains(why), "{told:?}");
    }
}

#[test]
fn a_zip_is_read_like_a_folder() {
    let told = [
        "> my file/tenant=a/rows.csv",
        "1@a",
        "> my file/tenant=b/rows.json",
        "2@b",
    ];
    check(ZIP, "", &told);
    assert_eq!(events_of_file(ZIP, ""), told);
    let packed = super::containers::gzip(CLEAN.as_bytes());
    let told = ["> my file/d/a.gz", TWO[0], TWO[1]];
    check(zip(&[(".\\d\\a.gz", &packed)]), "format=csv", &told);
    if cfg!(feature = "xlsx") {
        let told = events_of_file(zip(&[("a", XLSX)]), "id=user");
        assert_eq!(told, ["> my file/a", "u@c"]);
    }
}

#[test]
fn a_zip_that_is_damaged_or_nested_yields_no_row() {
    let mut damaged = zip(&[("a", CLEAN.as_bytes())]);
    let at = memchr::memmem::find(&damaged, b"2,caf").unwrap();
    damaged[at] = b'3';
    check(damaged, "", &["> my file/a", "! it is damaged…"]);
    let told = events_of_file(zip(&[("a", ZIP)]), "");
    assert!(
        told.len() == 2 && told[1].contains("archive in an archive"),
        "{told:?}"
    );
    check(zip(&[]), "", &["! it has no files…"]);
    check(&ZIP[..300], "", &["! it can't be read as xlsx or zip…"]);
    let mut overlapping = zip(&[("a", b"id\n1\n"), ("b", b"id\n1\n")]);
    // The offset of the second member, in the central directory.
    let at = memchr::memmem::rfind(&overlapping, b"PK\x01\x02").unwrap();
    overlapping[at + 42] = 0;
    check(overlapping, "", &["! its members overlap…"]);
}

#[test]
fn the_files_of_a_table_with_a_log_are_refused() {
    for log in ["_delta_log", ".hoodie", "_spark_metadata"] {
        let entry = format!("o/t/{log}/0");
        let files = [("o/s/a", "id\n1\n"), ("o/t/D=1/a", "id\n2\n"), (&entry, "")];
        let why = format!("! it belongs to a table with the log {log}, …name its current files");
        let dir = folder(&files);
        let told = ["1@a", &why];
        compare(b"o", &events_below(&dir, "o", "for=a"), &told);
        for below in ["o/t", "o/t/", "o/t/D=1"] {
            compare(
                below.as_bytes(),
                &events_below(&dir, below, "for=a"),
                &told[1..],
            );
        }
        let archive = zip(&files.map(|(name, content)| (name, content.as_bytes())));
        check(archive, "for=a", &["> …", told[0], "> …", told[1]]);
    }
}

#[test]
fn a_part_is_skipped_only_if_its_name_is_a_companions_and_it_lacks_the_columns() {
    let prose = "# Usage\n\nExported in May, by tenant.\n";
    let skipped = "1? Skipped";
    for (name, content, told) in [
        ("README.md", prose, skipped),
        ("readme.txt", prose, skipped),
        ("LICENSE", prose, skipped),
        (
            "may-Manifest.json",
            "{\"files\":[\"a.csv\"],\"rows\":1}",
            skipped,
        ),
        ("manifest.csv", "file,rows\na.csv,1\n", skipped),
        ("~$book.xlsx", "\u{3}ann", skipped),
        ("manifest.csv", "id,tenant\n1,a\n", "1@a"),
        ("metadata.json", "{\"id\":1,\"tenant\":\"a\"}", "1@a"),
        (
            "manifest.csv",
            "id,tenant\n,a\n",
            "2: id must not be empty…",
        ),
        (
            "licenses-may.csv",
            "file,rows\na.csv,1\n",
            "! line 1: the header has no column id…",
        ),
    ] {
        let dir = folder(&[(&format!("o/{name}"), content)]);
        compare(name.as_bytes(), &events_below(&dir, "o", ""), &[told]);
        let archive = zip(&[(name, content.as_bytes()), ("~z", b"id,tenant\n2,b\n")]);
        let all = ["> …", told, "> …", "2@b"];
        check(
            archive,
            "",
            &all[..if told.starts_with('!') { 2 } else { 4 }],
        );
    }
}

#[test]
fn a_given_tenant_that_differs_from_the_path_is_pointed_out() {
    let dir = folder(&[("o/tenant=a/a", "id\n1\n"), ("o/tenant=b/a", "id\n2\n")]);
    let told = ["1@a", "2? MergedTenant", "2@a"];
    assert_eq!(events_below(&dir, "o", "for=a"), told);
}
