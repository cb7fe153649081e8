//! The certificate for HTTPS: read at the start of a node, and again when its files change.
//!
//! Invariant: a certificate that can't be used is reported, and the present one stays.

use std::convert::Infallible;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::NodeError;
use crate::config::{TlsArgs, check_private};
use headcount_http::Certificate;
use headcount_runtime::supervisor::{Supervisor, Task};

/// Interval at which the files are read. They are small, and their times and numbers may stay the
/// same when a directory of them is replaced.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of both files.
type Pair = [Vec<u8>; 2];

/// The certificate that the settings name, if they name one.
pub(super) fn open_certificate(
    config: &TlsArgs,
    supervisor: &Supervisor,
) -> Result<Option<Certificate>, NodeError> {
    let Some((chain, key)) = config.files() else {
        return Ok(None);
    };
    let files = [chain, key].map(Path::to_owned);
    let fault = |detail: String| NodeError::Setting {
        key: "tls-cert-file",
        detail,
    };
    let present = read(&files).map_err(fault)?;
    let certificate = Certificate::new(&present[0], &present[1]);
    let certificate = certificate.map_err(|error| fault(error.to_string()))?;
    // A machine may start with a wrong clock.
    if let Err(error) = Certificate::check_period(&present[0]) {
        tracing::warn!(%error, "certificate is not valid at this time; clients will refuse it");
    }
    supervisor.spawn(
        Task::Certificate,
        follow(files, present, certificate.clone()),
    );
    Ok(Some(certificate))
}

fn read(files: &[PathBuf; 2]) -> Result<Pair, String> {
    let content = |path: &PathBuf| {
        let why = |error: io::Error| format!("{}: {error}", path.display());
        fs::read(path).map_err(why)
    };
    check_private(&files[1])?;
    Ok([content(&files[0])?, content(&files[1])?])
}

/// Applies each change of the files after `applied`. What can't be used is tried again, and
/// reported once.
async fn follow(files: [PathBuf; 2], mut applied: Pair, certificate: Certificate) -> Infallible {
    let mut ticks = tokio::time::interval(LOOK_INTERVAL);
    let mut failed = None;
    loop {
        ticks.tick().await;
        let replaced = read(&files).and_then(|now| {
            if now == applied {
                return Ok(false);
            }
            let replaced = certificate.replace(&now[0], &now[1]);
            replaced.map_err(|error| error.to_string())?;
            applied = now;
            Ok(true)
        });
        match replaced {
            Ok(true) => tracing::info!("certificate reloaded"),
            Ok(false) => {}
            Err(error) if failed.as_ref() != Some(&error) => {
                tracing::error!(
                    error,
                    "certificate not reloaded; the previous one stays in use"
                );
                failed = Some(error);
                continue;
            }
            Err(_) => continue,
        }
        failed = None;
    }
}
