//! Parses the log filter: a default level, and levels for single crates and modules.
//!
//! Invariant: an unknown level never silences the log: the filter is rejected. Crates and modules
//! without a level of their own use the default.

use tracing_subscriber::filter::{Directive, LevelFilter};

/// The level of everything that a filter does not name.
pub(super) const DEFAULT: &str = "info";

/// Checks a filter in the syntax of `EnvFilter`, and returns it with a level for everything that it
/// does not name. A directive without `=` or `[` must be a level.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let mut directives: Vec<&str> = text
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty())
        .collect();
    let is_level = |directive: &&str| !directive.contains(['=', '[']);
    let is_right = |directive: &&str| {
        if is_level(directive) {
            directive.parse::<LevelFilter>().is_ok()
        } else {
            directive.parse::<Directive>().is_ok()
        }
    };
    if directives.is_empty() || !directives.iter().all(is_right) {
        return Err(
            "it must be a level (off, error, warn, info, debug or trace), optionally with levels \
             of crates, such as info,headcount_http=debug",
        );
    }
    if !directives.iter().any(is_level) {
        directives.push(DEFAULT);
    }
    Ok(directives.join(","))
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::EnvFilter;

    use super::*;

    /// The directives of a parsed filter, sorted.
    fn shown(text: &str) -> Option<Vec<String>> {
        let filter = EnvFilter::new(parse(text).ok()?).to_string();
        let mut parts: Vec<String> = filter.split(',').map(str::to_owned).collect();
        parts.sort();
        Some(parts)
    }

    #[test]
    fn bare_word_must_be_a_level() {
        for (text, level) in [
            ("warn", "warn"),
            ("DEBUG", "debug"),
            ("off", "off"),
            (" trace ", "trace"),
        ] {
            assert_eq!(shown(text), Some(vec![level.to_owned()]), "{text}");
        }
        for text in [
            "",
            ",",
            "warning",
            "err",
            "verbose",
            "headcount",
            "info,headcount",
            "=",
            "a=b",
            "a=warning",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn default_level_applies_unless_overridden() {
        for (text, parts) in [
            ("headcount=debug", &["headcount=debug", "info"][..]),
            (
                "warn, headcount_http::front=debug",
                &["headcount_http::front=debug", "warn"],
            ),
            (
                "headcount_log=debug,headcount_log_amqp=trace",
                &["headcount_log=debug", "headcount_log_amqp=trace", "info"],
            ),
            ("headcount=debug,error,", &["error", "headcount=debug"]),
            ("[a{b=1}]=debug", &["[a{b=1}]=debug", "info"]),
        ] {
            let parts = parts.iter().map(|&part| part.to_owned()).collect();
            assert_eq!(shown(text), Some(parts), "{text}");
        }
    }
}
