//! Files with secrets.
//!
//! Invariant: only the user of the tests can read them, because nodes refuse any other.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Writes a file that only its owner can read.
pub fn write_private(path: impl AsRef<Path>, text: impl AsRef<[u8]>) {
    let mut options = File::options();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(path).expect("a file");
    file.write_all(text.as_ref()).expect("written");
}
