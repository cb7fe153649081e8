//! Logging: lines of text for people, or JSON.
//!
//! Invariant: in JSON format, each line is one object, whatever it reports; no line contains a
//! secret.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::panic;
use std::sync::OnceLock;

use serde::Serialize;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::reload::Handle;

use super::terminal::LogStream;

/// Replaces the filter of the log.
type ReplaceFilter = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>;

static REPLACE_FILTER: OnceLock<ReplaceFilter> = OnceLock::new();

/// Format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogFormat {
    /// Text on a terminal, JSON elsewhere.
    Auto,
    /// Text.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    /// Whether lines are JSON on an output that is or is not a terminal.
    pub(crate) fn is_json(self, terminal: bool) -> bool {
        match self {
            Self::Auto => !terminal,
            Self::Text => false,
            Self::Json => true,
        }
    }
}

/// A JSON line in the format of the log, written without the log: before logging starts, or
/// regardless of the log filter.
#[derive(Serialize)]
pub(crate) struct LogLine<'a> {
    timestamp: String,
    level: &'static str,
    message: &'a str,
    #[serde(flatten)]
    fields: BTreeMap<&'static str, String>,
}

impl<'a> LogLine<'a> {
    /// Creates a line of level INFO.
    pub(crate) fn info(message: &'a str) -> Self {
        Self::new("INFO", message)
    }

    /// Creates a line of level ERROR.
    pub(crate) fn error(message: &'a str) -> Self {
        Self::new("ERROR", message)
    }

    fn new(level: &'static str, message: &'a str) -> Self {
        let mut timestamp = String::new();
        // Writing to a `String` can't fail.
        let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
        Self {
            timestamp,
            level,
            message,
            fields: BTreeMap::new(),
        }
    }

    /// Adds a field.
    pub(crate) fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.fields.insert(name, value.into());
        self
    }
}

impl fmt::Display for LogLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = serde_json::to_string(self).map_err(|_| fmt::Error)?;
        f.write_str(&text)
    }
}

/// Logs panics as JSON lines.
fn log_panics() {
    panic::set_hook(Box::new(|panic| {
        let message = panic.payload_as_str().unwrap_or("no message");
        let place = panic.location().map(ToString::to_string);
        let thread = std::thread::current();
        let mut line = LogLine::error("a thread panicked")
            .with("panic", message)
            .with("place", place.unwrap_or_default())
            .with("thread", thread.name().unwrap_or_default());
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            line = line.with("backtrace", backtrace.to_string());
        }
        // If standard error is closed, the panic can't be reported.
        let _ = writeln!(io::stderr().lock(), "{line}");
    }));
}

/// Adds `lapin=off` to a filter that does not name the broker's client. The client logs every
/// refusal as an error, including expected ones: Headcount checks whether a queue exists by an
/// operation that the broker refuses if it does not. Headcount logs the relevant refusals itself.
fn without_client_noise(filter: EnvFilter) -> EnvFilter {
    if filter.to_string().contains("lapin") {
        return filter;
    }
    match "lapin=off".parse() {
        Ok(directive) => filter.add_directive(directive),
        Err(_) => filter,
    }
}

/// Starts logging to standard error. The settings have already validated `filter`, which uses the
/// syntax of `tracing_subscriber::EnvFilter`.
pub(crate) fn start_logs(filter: EnvFilter, format: LogFormat) {
    let terminal = io::stderr().is_terminal();
    let filter = without_client_noise(filter);
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(move || LogStream {
            is_terminal: terminal,
        })
        // A line that can't be written is dropped: reporting that on standard error too would
        // panic.
        .log_internal_errors(false)
        .with_target(false);
    // A second start in the same process (in tests) keeps the first logger.
    let (replace, _): (ReplaceFilter, _) = if format.is_json(terminal) {
        log_panics();
        let builder = builder.json().flatten_event(true).with_filter_reloading();
        (replacing(builder.reload_handle()), builder.try_init())
    } else {
        let builder = builder.with_ansi(terminal).with_filter_reloading();
        (replacing(builder.reload_handle()), builder.try_init())
    };
    let _ = REPLACE_FILTER.set(replace);
}

fn replacing<S: 'static>(handle: Handle<EnvFilter, S>) -> ReplaceFilter {
    Box::new(move |filter| handle.reload(filter).map_err(|error| error.to_string()))
}

/// Replaces the filter of the running log by one that the settings have validated.
///
/// # Errors
/// Logging has not started.
pub(crate) fn set_log_filter(filter: &str) -> Result<(), String> {
    let replace = REPLACE_FILTER.get().ok_or("logging has not started")?;
    replace(without_client_noise(EnvFilter::new(filter)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standalone_line_matches_the_log_format() {
        let line = LogLine::error("no \"x\"\nat all")
            .with("place", "here")
            .to_string();
        assert_eq!(line.lines().count(), 1);
        let json: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        assert_eq!(json["level"], "ERROR");
        assert_eq!(json["message"], "no \"x\"\nat all");
        assert_eq!(json["place"], "here");
        let time = json["timestamp"].as_str().expect("a text");
        assert!(time.ends_with('Z') && time.len() == "2026-01-01T00:00:00.000000Z".len());
    }

    #[test]
    fn auto_format_is_json_without_a_terminal() {
        let formats = [LogFormat::Auto, LogFormat::Text, LogFormat::Json];
        assert_eq!(
            formats.map(|format| format.is_json(true)),
            [false, false, true]
        );
        assert_eq!(
            formats.map(|format| format.is_json(false)),
            [true, false, true]
        );
    }
}
