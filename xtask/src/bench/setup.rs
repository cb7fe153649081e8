//! The programs and directories that measurements use.
//!
//! Invariant: all contenders of a run share one [`Tools`], so they get the same load for as long.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::workspace::Workspace;

/// The programs, and what all measurements share.
#[derive(Debug)]
pub struct Tools {
    /// The checkout.
    pub workspace: Workspace,
    /// The Headcount program, which also makes the load on itself.
    pub headcount: PathBuf,
    /// The program of the packages.
    pub package: PathBuf,
    /// The program of the contenders, which also makes the load on Valkey and Kvrocks.
    pub contenders: PathBuf,
    /// The directory of the programs of Valkey and Kvrocks.
    pub installed: PathBuf,
    /// Directory for files of the measurements.
    pub scratch: PathBuf,
    /// Duration of each measurement of a rate.
    pub seconds: f64,
    /// Set when everything must stop.
    pub stop: Arc<AtomicBool>,
}

/// Creates a directory and its parents, unless it exists.
///
/// # Errors
/// The operating system refuses.
pub fn create(dir: &Path) -> Result<(), String> {
    fs::create_dir_all(dir).map_err(|why| format!("can't make {}: {why}", dir.display()))
}

/// Removes a directory and its contents, if it exists.
///
/// # Errors
/// The operating system refuses.
pub fn remove(dir: &Path) -> Result<(), String> {
    if !dir.exists() {
        return Ok(());
    }
    fs::remove_dir_all(dir).map_err(|why| format!("can't remove {}: {why}", dir.display()))
}
