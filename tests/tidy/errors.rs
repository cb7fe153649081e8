//! Every error that a node can log, and every alert, is explained to its operators.
//!
//! Invariant: the tables in the manual have each message as it is in the code, and each
//! alert by its name.

use std::collections::BTreeSet;

use super::files;

/// The messages of `tracing::error!` in product code.
fn messages(text: &str) -> Vec<String> {
    let product = text.split("\nmod tests {").next().unwrap_or_default();
    let logged = product.split("tracing::error!(").skip(1);
    logged.filter_map(message).collect()
}

/// The last string of a macro call, whose text begins after its parenthesis.
fn message(call: &str) -> Option<String> {
    let mut depth = 1;
    let mut is_text = false;
    let mut last = None;
    let mut letters = call.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '"' if is_text => is_text = false,
            '"' => (is_text, last) = (true, Some(String::new())),
            '\\' if is_text => {
                let escaped = letters.next();
                // A line that continues without its indentation, or one escaped letter.
                letters = match escaped {
                    Some('\n') => letters.as_str().trim_start().chars(),
                    _ => letters,
                };
            }
            letter if is_text => last.as_mut()?.push(letter),
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    last
}

#[test]
fn every_error_in_the_log_is_explained() {
    let files = files();
    let is_product = |path: &str| {
        let is_code = path.starts_with("src/") || path.starts_with("crates/");
        is_code && path.ends_with(".rs") && !path.contains("test")
    };
    let sources = files.iter().filter(|(path, _)| is_product(path));
    let logged: BTreeSet<String> = sources.flat_map(|(_, text)| messages(text)).collect();
    assert!(logged.len() > 15, "{logged:?}");
    let table = &files["docs/reference/logs.md"];
    let explained = |message: &&String| table.contains(&format!("| `{message}` |"));
    let missing: Vec<_> = logged
        .iter()
        .filter(|message| !explained(message))
        .collect();
    assert!(
        missing.is_empty(),
        "docs/reference/logs.md does not explain: {missing:#?}"
    );
}

#[test]
fn every_alert_is_explained() {
    let files = files();
    let rules = &files["deploy/prometheus-rules.yml"];
    let alerts = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "));
    let table = &files["docs/operating/monitoring.md"];
    let explained = |alert: &&str| table.contains(&format!("| `{alert}`: "));
    let missing: Vec<_> = alerts.filter(|alert| !explained(alert)).collect();
    assert!(
        missing.is_empty(),
        "docs/operating/monitoring.md does not explain: {missing:?}"
    );
}
