//! The format of errors: text, a JSON line in the format of the log, or a JSON object.
//!
//! Invariant: the format is determined before the command line and the settings are checked, so
//! that errors in them have the same format as all later errors.

use super::print::{print_aside, print_error, print_json_error};
use crate::config::Sources;
use crate::telemetry::LogLine;

/// Exit status for an invalid command line or setting.
pub(crate) const EXIT_USAGE: u8 = 2;

/// Format of errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorFormat {
    /// Text.
    Text,
    /// A JSON line in the format of the log.
    LogLine,
    /// A JSON object, for commands that print JSON.
    Object,
}

impl ErrorFormat {
    pub(crate) fn of(sources: &Sources, terminal: bool) -> Self {
        let is_json = match sources.value("log-format").as_deref() {
            Some("json") => true,
            None | Some("auto") => !terminal,
            _ => false,
        };
        let runs_node = sources.runs_node();
        if runs_node && is_json {
            Self::LogLine
        } else if !runs_node && sources.args().iter().any(|arg| arg == "--json") {
            Self::Object
        } else {
            Self::Text
        }
    }

    /// Prints an error.
    pub(crate) fn error(self, text: &str) {
        match self {
            Self::Text => print_error(text),
            Self::LogLine => print_aside(&LogLine::error(text).to_string()),
            Self::Object => print_json_error(&serde_json::json!({ "error": text })),
        }
    }

    /// Prints a warning of a command that runs no node.
    pub(crate) fn warning(self, text: &str) {
        match self {
            Self::Object => print_json_error(&serde_json::json!({ "warning": text })),
            Self::Text | Self::LogLine => print_error(&format!("warning: {text}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_of(args: &str, variable: Option<(&str, &str)>, terminal: bool) -> ErrorFormat {
        let args = format!("headcount {args}");
        let args = crate::cli::with_command(args.split_whitespace().map(Into::into).collect());
        let variables = variable.map(|(name, value)| (name.into(), value.into()));
        ErrorFormat::of(&Sources::new(args, variables), terminal)
    }

    #[test]
    fn node_errors_use_the_log_format() {
        for (args, on_terminal, elsewhere) in [
            ("", ErrorFormat::Text, ErrorFormat::LogLine),
            ("--listen x", ErrorFormat::Text, ErrorFormat::LogLine),
            (
                "serve --log-format auto",
                ErrorFormat::Text,
                ErrorFormat::LogLine,
            ),
            (
                "counter --log-format json",
                ErrorFormat::LogLine,
                ErrorFormat::LogLine,
            ),
            (
                "--log-format=json --nonsense",
                ErrorFormat::LogLine,
                ErrorFormat::LogLine,
            ),
            (
                "serve --log-format text",
                ErrorFormat::Text,
                ErrorFormat::Text,
            ),
            (
                "serve --log-format json --log-format=text",
                ErrorFormat::Text,
                ErrorFormat::Text,
            ),
            (
                "serve --log-format xml",
                ErrorFormat::Text,
                ErrorFormat::Text,
            ),
        ] {
            assert_eq!(format_of(args, None, true), on_terminal, "{args}");
            assert_eq!(format_of(args, None, false), elsewhere, "{args}");
        }
        let json = Some(("HEADCOUNT_LOG_FORMAT", "json"));
        assert_eq!(format_of("serve", json, true), ErrorFormat::LogLine);
        assert_eq!(
            format_of("serve --log-format text", json, true),
            ErrorFormat::Text
        );
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "log_format = \"json\"\nitems_max = 0\n").expect("written");
        let path = file.path().display().to_string();
        assert_eq!(
            format_of(&format!("serve --config {path}"), None, true),
            ErrorFormat::LogLine
        );
        let named = Some(("HEADCOUNT_CONFIG", path.as_str()));
        assert_eq!(format_of("coordinator", named, true), ErrorFormat::LogLine);
    }

    #[test]
    fn client_errors_are_text_unless_json_is_requested() {
        for terminal in [true, false] {
            assert_eq!(
                format_of("load a --json", None, terminal),
                ErrorFormat::Object
            );
            assert_eq!(format_of("load a", None, terminal), ErrorFormat::Text);
            assert_eq!(
                format_of("verify --log-format json", None, terminal),
                ErrorFormat::Text
            );
        }
    }
}
