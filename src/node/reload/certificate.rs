//! The certificate for HTTPS: read at the start of a node, and again when its files change.
//!
//! Invariant: an unusable certificate is reported, and the current certificate stays in use. The
//! reported expiry describes the certificate in use, not the files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::expiry::{CertificateExpiry, timestamp};
use crate::config::{TlsArgs, check_private};
use crate::node::NodeError;
use headcount_http::Certificate;
use headcount_runtime::clock::now_ms;
use headcount_runtime::supervisor::{Supervisor, Task};
use headcount_telemetry as telemetry;

/// Polling interval. The files are small, and are read whole because timestamps and inode numbers
/// may stay the same when their directory is replaced.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of both files.
type Pair = [Vec<u8>; 2];

/// The certificate that the settings name, if they name one.
pub(crate) fn open_certificate(
    config: &TlsArgs,
    supervisor: &Supervisor,
) -> Result<Option<Certificate>, NodeError> {
    let Some((chain, key)) = config.files() else {
        return Ok(None);
    };
    let files = [chain, key].map(Path::to_owned);
    let present = read(&files)?;
    let certificate = Certificate::new(&present[0], &present[1]);
    let certificate = certificate.map_err(|error| fault(error.setting(), error.to_string()))?;
    // A machine may start with a wrong clock.
    if let Err(error) = Certificate::check_period(&present[0]) {
        tracing::warn!(%error, "certificate is not valid at this time; clients will refuse it");
    }
    let told = report_expiry(&certificate, None);
    let following = follow(files, present, certificate.clone(), told);
    supervisor.spawn(Task::Certificate, following);
    Ok(Some(certificate))
}

fn fault(key: &'static str, detail: String) -> NodeError {
    NodeError::Setting { key, detail }
}

fn read([chain, key]: &[PathBuf; 2]) -> Result<Pair, NodeError> {
    let content = |setting, path: &PathBuf| {
        fs::read(path).map_err(|error| fault(setting, format!("{}: {error}", path.display())))
    };
    let pair = [
        content("tls-cert-file", chain)?,
        content("tls-key-file", key)?,
    ];
    check_private(key).map_err(|why| fault("tls-key-file", why))?;
    Ok(pair)
}

/// Sets the expiry metric, and logs a near expiry unless it equals `told`. Returns the next `told`.
fn report_expiry(
    certificate: &Certificate,
    told: Option<CertificateExpiry>,
) -> Option<CertificateExpiry> {
    let at_ms = certificate.expires_ms()?;
    metrics::gauge!(telemetry::CERTIFICATE_EXPIRY).set((at_ms / 1_000) as f64);
    let expiry = CertificateExpiry::if_near(at_ms, now_ms())?;
    if told != Some(expiry) {
        if expiry.has_passed() {
            tracing::error!(%expiry, "certificate expired");
        } else {
            tracing::warn!(%expiry, "certificate expires soon");
        }
    }
    Some(expiry)
}

/// Logs once that an authority above the issuer has expired. Returns the next `told`.
fn report_above(certificate: &Certificate, told: Option<u64>) -> Option<u64> {
    let at_ms = certificate.expired_above_ms()?;
    if told != Some(at_ms) {
        tracing::warn!(
            since = %timestamp(at_ms),
            "an authority above the certificate's issuer is out of date; remove it from \
             tls-cert-file if it is a cross-signature, otherwise renew it"
        );
    }
    Some(at_ms)
}

/// Reloads the files whenever they differ from `applied`. An unusable pair is retried, and reported
/// once.
async fn follow(
    files: [PathBuf; 2],
    mut applied: Pair,
    certificate: Certificate,
    mut told: Option<CertificateExpiry>,
) -> ! {
    let mut ticks = tokio::time::interval(LOOK_INTERVAL);
    let mut failed = None;
    let mut told_above = None;
    loop {
        ticks.tick().await;
        let now = read(&files).map_err(|error| error.to_string());
        let replaced = now.and_then(|now| {
            if now == applied {
                return Ok(false);
            }
            let replaced = certificate.replace(&now[0], &now[1]);
            replaced.map_err(|error| error.to_string())?;
            applied = now;
            Ok(true)
        });
        told = report_expiry(&certificate, told);
        told_above = report_above(&certificate, told_above);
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
