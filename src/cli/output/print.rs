//! Output of commands to standard output and standard error.
//!
//! Invariant: a closed pipe stops the output, not the process. Control characters are escaped
//! before they reach a terminal.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::sync::LazyLock;

use parking_lot::Mutex;
use serde::Serialize;

use crate::node::SyncingWriter;
use crate::telemetry::terminal::shown_on;

/// Moves the cursor to the top and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Writes a result to standard output. Returns whether it was written. A failure is reported on
/// standard error, unless the reader closed the pipe, as `head` does.
pub(crate) fn print(text: &str) -> bool {
    write(&shown_on(&io::stdout(), text))
}

/// Does the same as [`print()`] on a cleared screen.
pub(crate) fn print_screen(text: &str) -> bool {
    write(&format!("{CLEAR}{}", shown_on(&io::stdout(), text)))
}

/// Standard output, if it is a regular file. An export there may share the service's disk.
static OUTPUT_FILE: LazyLock<Option<Mutex<SyncingWriter>>> = LazyLock::new(|| {
    let file = File::from(io::stdout().as_fd().try_clone_to_owned().ok()?);
    let is_regular = file.metadata().ok()?.is_file();
    is_regular.then(|| Mutex::new(SyncingWriter::new(file)))
});

/// Writes bytes to standard output, without buffering them.
pub(crate) fn write_output(bytes: &[u8]) -> io::Result<()> {
    let mut output = io::stdout().lock();
    match &*OUTPUT_FILE {
        Some(file) => output.flush().and_then(|()| file.lock().write_all(bytes)),
        None => output.write_all(bytes).and_then(|()| output.flush()),
    }
}

fn write(text: &str) -> bool {
    match write_output(text.as_bytes()) {
        Ok(()) => true,
        Err(error) => {
            if error.kind() != ErrorKind::BrokenPipe {
                print_error(&format!("standard output: {error}"));
            }
            false
        }
    }
}

/// Writes a result as one line of JSON to standard output. Returns whether it was written.
pub(crate) fn print_json(value: &impl Serialize) -> bool {
    // Serializing fails only for maps with keys that are not strings; no result has one.
    let text = serde_json::to_string(value).unwrap_or_default();
    print(&(text + "\n"))
}

/// Writes an error to standard error. If standard error is closed, the error is dropped.
pub(crate) fn print_error(text: &str) {
    print_aside(&format!("headcount: {text}"));
}

/// Writes a line to standard error, unless that is closed.
pub(crate) fn print_aside(text: &str) {
    let mut stderr = io::stderr().lock();
    let _ = writeln!(stderr, "{}", shown_on(&io::stderr(), text));
}

/// Writes an event as JSON to standard error.
pub(crate) fn print_json_error(value: &impl Serialize) {
    if let Ok(text) = serde_json::to_string(value) {
        print_aside(&text);
    }
}
