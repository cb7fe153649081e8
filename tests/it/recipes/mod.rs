//! The manual's configurations of syslog-ng and nginx, in the real programs.
//!
//! Invariant: each configuration is read from its page, and only addresses and paths are replaced.

pub(crate) mod nginx;
mod syslog_ng;

/// The first block of a page that has this text.
#[track_caller]
fn block(page: &'static str, text: &str) -> &'static str {
    let mut blocks = page.split("```").skip(1).step_by(2);
    let found = blocks.find(|block| block.contains(text)).expect("a block");
    found.split_once('\n').expect("a line with the language").1
}
