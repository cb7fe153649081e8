//! Parses the log filter: a default level, and levels for single crates and modules.
//!
//! Invariant: an unknown level never silences the log: the filter is rejected. Crates and modules
//! without a level of their own use the default.

use tracing_subscriber::filter::{Directive, LevelFilter};

/// Paths of modules that have since become crates. Longer paths must precede their prefixes.
const RENAMED: [(&str, &str); 11] = [
    ("headcount::counter::exchange", "headcount_rpc::messages"),
    ("headcount::log::amqp", "headcount_log_amqp"),
    ("headcount::client", "headcount_client"),
    ("headcount::coordinator", "headcount_coordinator"),
    ("headcount::counter", "headcount_counter"),
    ("headcount::http", "headcount_http"),
    ("headcount::log", "headcount_log"),
    ("headcount::model", "headcount_model"),
    ("headcount_net", "headcount_net"),
    ("headcount::store", "headcount_store"),
    (
        "headcount_runtime::supervisor",
        "headcount_runtime::supervisor",
    ),
];

/// Rewrites a directive for a former module to the crate that replaced it.
fn renamed(directive: &str) -> String {
    let found = RENAMED
        .iter()
        .find_map(|(from, to)| Some((to, directive.strip_prefix(from)?)));
    match found {
        Some((to, rest)) => format!("{to}{rest}"),
        None => directive.to_owned(),
    }
}

/// The level of everything that a filter does not name.
pub(super) const DEFAULT: &str = "info";

/// Checks a filter in the syntax of `EnvFilter`, and returns it with a level for everything that it
/// does not name. A directive without `=` or `[` must be a level.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let mut directives: Vec<String> = text
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty())
        .map(renamed)
        .collect();
    let is_level = |directive: &String| !directive.contains(['=', '[']);
    let is_right = |directive: &String| {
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
        directives.push(DEFAULT.to_owned());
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
                "warn, headcount::http::front=debug",
                &["headcount_http::front=debug", "warn"],
            ),
            (
                "headcount::log=debug,headcount::log::amqp=trace",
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
