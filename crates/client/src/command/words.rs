//! Parts of messages that several commands share.
//!
//! Invariant: a message stays short, however many names there are.

use crate::ClientError;

use super::service::INEXACT_STATUS;

/// The most names in a message.
const NAMES_MAX: usize = 20;

/// Advice to append to a retryable error's message; empty for other errors.
pub fn remedy(error: &ClientError) -> &'static str {
    match error {
        ClientError::Unavailable {
            status: INEXACT_STATUS,
            ..
        } => "; see `headcount status`, or accept an inexact result with --consistency eventual",
        _ if error.is_retryable() => {
            "; check --url and `headcount status`, then run the command again"
        }
        _ => "",
    }
}

/// Lists the first names, in quotes.
pub fn first_names<'n>(all: impl ExactSizeIterator<Item = &'n String>) -> String {
    let count = all.len();
    let shown = Vec::from_iter(all.take(NAMES_MAX).map(|name| format!("{name:?}"))).join(", ");
    match count {
        0 => "none".to_owned(),
        1..=NAMES_MAX => shown,
        _ => format!("{shown} and {} more", count - NAMES_MAX),
    }
}
