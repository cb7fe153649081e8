//! Closes billing periods into a folder: the books (docs/guides/closing.md).
//!
//! Invariant: a closing is the difference between what counts in the folder's open periods and what
//! the earlier closings have billed. So all closings add up to the service's answers, and none is
//! ever rewritten.
//!
//! A `survey` compares the service's digests with the `accounts`, which come from each closing's
//! `index`. For each `tenant` that differs, a `search` finds the periods that have changed, and
//! each `stretch` in them that must be listed. `diff` matches the list with what is billed, a
//! `tally` computes the totals, and a `draft` buffers the output.

mod bill;
mod checks;
mod close;
mod compare;
mod error;
mod folder;
mod format;
mod names;
mod reads;
mod schedule;
mod spool;

pub use close::{CloseOptions, ClosingEvent, close};
pub use error::Error;
pub use folder::Closing;
pub use format::charge::Charge;
pub use format::manifest::{ClosingManifest, FolderTenants, Period};
pub use format::totals::{BilledTotal, escape_lookalikes};
pub use names::{NameList, confirm_names, divide_names};
pub use schedule::plan::Request;

/// Reads bytes as each format of a closing, for the fuzz target.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    if let Ok(manifest) = ClosingManifest::decode(bytes) {
        assert_eq!(ClosingManifest::decode(&manifest.encode()), Ok(manifest));
    }
    let decode = |json: &[u8]| format::line::Line::decode(&String::from_utf8_lossy(json));
    if let Ok(line) = decode(bytes) {
        let mut again = Vec::new();
        line.entry().encode("t", &mut again);
        assert_eq!(decode(&again).as_ref(), Ok(&line));
        again.clear();
        line.entry().encode_as_memo("t", &mut again);
        assert_eq!(decode(&again), Ok(line));
    }
    if let Ok(record) = serde_json::from_slice::<format::index::StretchRecord>(bytes) {
        let mut again = Vec::new();
        let _ = record.write(&mut again);
        assert_eq!(serde_json::from_slice(&again).ok(), Some(record));
    }
    let _ = bill::accounts::Account::read(bytes.to_vec(), &(0..2));
    let _ = format::entries::index(std::io::Cursor::new(bytes), |_| {});
}
