//! Recognises the names of files that come with an export, such as a README or a manifest.
//!
//! Invariant: a name alone skips no file. The reader also checks that the file lacks the columns.

/// Words anywhere in such a name.
const WORDS: [&str; 5] = ["readme", "read_me", "manifest", "checksums", "sha256sums"];
/// Whole names before the first dot. A longer name, such as `licenses-may`, may be an export's.
const STEMS: [&str; 8] = [
    "license",
    "licence",
    "metadata",
    "schema",
    "datapackage",
    "md5sums",
    "thumbs",
    "desktop",
];
const EXTENSIONS: [&str; 7] = ["md", "pdf", "html", "md5", "sha1", "sha256", "crc"];

/// Whether the last part of `path` is such a name.
pub(crate) fn is_named_so(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path).to_lowercase();
    let stem = name.split('.').next();
    let extension = name.rsplit('.').next();
    // Excel keeps `~$book.xlsx` beside a workbook that is open.
    name.starts_with("~$")
        || WORDS.iter().any(|word| name.contains(word))
        || stem.is_some_and(|stem| STEMS.contains(&stem))
        || extension.is_some_and(|extension| EXTENSIONS.contains(&extension))
}
