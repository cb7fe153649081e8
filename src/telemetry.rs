//! Logging, and installation of the metrics recorder.
//!
//! Invariant: no log line and no metric label contains a secret.

mod logs;
pub(crate) mod terminal;

pub(crate) use headcount_telemetry::*;
pub(crate) use logs::{LogFormat, LogLine, set_log_filter, start_logs};

use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
#[cfg(target_os = "linux")]
use metrics_process::Collector;

const ITEMS_BUCKETS: [f64; 9] = [
    1.0, 4.0, 16.0, 64.0, 256.0, 1_024.0, 4_096.0, 16_384.0, 65_536.0,
];

/// Installs the metrics recorder of the process and returns the handle that renders the metrics.
/// [`report_process`] adds those of the process itself.
///
/// # Errors
/// A recorder is already installed.
pub(crate) fn start_metrics() -> Result<PrometheusHandle, BuildError> {
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Full(BATCH_ITEMS.into()), &ITEMS_BUCKETS)?
        .install_recorder()?;
    describe();
    #[cfg(target_os = "linux")]
    Collector::default().describe();
    metrics::gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    Ok(handle)
}

/// Sets the metrics of the process itself: `process_resident_memory_bytes` and the others that
/// Prometheus' client libraries have.
pub(crate) fn report_process() {
    #[cfg(target_os = "linux")]
    Collector::default().collect();
}
