//! Keeps what a failed run left.
//!
//! Invariant: no later run overwrites it, because a rare failure may not come again.

use std::fs;
use std::path::{Path, PathBuf};

/// Puts the history, the logs in `state` and the report into a new directory. Returns that.
pub(crate) fn keep(state: &Path, history: &Path, report: &str) -> PathBuf {
    let mut dirs = (1..=u32::MAX).map(|number| state.join(format!("failed-{number}")));
    let dir = dirs.find(|dir| !dir.exists()).expect("a free name");
    fs::create_dir(&dir).expect("a directory");
    fs::write(dir.join("report.md"), report).expect("written");
    fs::copy(history, dir.join("history.jsonl")).expect("copied");
    fs::rename(state.join("logs"), dir.join("logs")).expect("moved");
    dir
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failed_run_keeps_its_own_logs() {
        let state = tempfile::tempdir().expect("a directory");
        let state = state.path();
        let kept = ["first", "second"].map(|run| {
            fs::create_dir(state.join("logs")).expect("made");
            for file in ["logs/c1.log", "history.jsonl"] {
                fs::write(state.join(file), run).expect("written");
            }
            (run, keep(state, &state.join("history.jsonl"), run))
        });
        for (run, dir) in kept {
            for file in ["logs/c1.log", "history.jsonl", "report.md"] {
                assert_eq!(fs::read_to_string(dir.join(file)).expect("kept"), run);
            }
        }
    }
}
