//! The tables of the README and the manual, between `<!-- bench: NAME -->` and `<!-- end -->`.
//!
//! Invariant: it is pure; a page has only figures of the given results, and names a winner only
//! if the lead exceeds the noise and holds in nearly every round.

use std::collections::BTreeSet;

use super::plan::{Line, Plan, Table};
use super::results::{Results, Series, Summary, list_facts, summary};

/// The pages that have tables.
pub const PAGES: [&str; 3] = [
    "README.md",
    "docs/performance/README.md",
    "docs/performance/method.md",
];

/// Explains the sign that [`marked`] adds.
pub const FOOTNOTE: &str = "† From a single round.";

const START: &str = "<!-- bench: ";
const END: &str = "<!-- end -->";

/// Two figures that differ by less than this factor are level.
const NOISE: f64 = 1.1;
/// A winner may lose one of this many rounds.
const ROUNDS_PER_LOSS: usize = 6;
/// With fewer rounds, a lead in speed must be at least [`ROUND_NOISE`].
const ROUNDS_MIN: usize = 3;
/// The factor by which two rounds of one contender often differ on a virtual machine.
const ROUND_NOISE: f64 = 2.0;

/// `page` with the present content of all its tables.
///
/// # Errors
/// It asks for no table or for one that the plan does not have, or one has no end.
pub fn fill(page: &str, plan: &Plan, results: &Results) -> Result<String, String> {
    if !page.contains(START) {
        return Err(format!("the page has no {START}NAME -->"));
    }
    let mut parts = page.split(START);
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name = part.split(' ').next().unwrap_or_default();
        let (_, rest) = part
            .split_once(END)
            .ok_or_else(|| format!("the table {name} has no {END}"))?;
        let content = match name {
            "machine" => machine(results),
            name => markdown(plan.table(name)?, results),
        };
        filled += &format!("{START}{name} -->\n{content}{END}{rest}");
    }
    Ok(filled)
}

/// The commits, the machine and the versions of the contenders.
fn machine(results: &Results) -> String {
    let facts = list_facts(results.machine.iter());
    let mut text = format!(
        "The figures are from commit `{}`, for: {facts}.\n",
        results.commit
    );
    for later in BTreeSet::from_iter(results.updates.values()) {
        text += &format!("These rows have other conditions: {later}.\n");
    }
    text
}

/// A table with texts, and the median and range of each figure. It omits lines that were not
/// measured, and says which figures are from a single round.
pub fn markdown(table: &Table, results: &Results) -> String {
    let keys = || table.columns.iter().map(|(_, key)| key);
    let figures = |line| keys().map(move |key| series(table, line, key, results));
    let all = Vec::from_iter(table.lines.iter().flat_map(figures));
    let has_single = all.iter().any(|rounds| rounds.len() == 1);
    let is_mixed = has_single && all.iter().any(|rounds| rounds.len() > 1);
    let mut rows = String::new();
    for line in &table.lines {
        let mut cells = vec![line.what.clone()];
        for (key, rounds) in keys().zip(figures(line)) {
            let of = line.of(key);
            let written = match summary(&rounds) {
                Some(found) if table.baseline.is_some() => ratio(found),
                Some(found) => cell(&of, found),
                None => results.text(&of).unwrap_or_default().to_owned(),
            };
            cells.push(marked(written, is_mixed && rounds.len() == 1));
        }
        if cells[1..].iter().all(String::is_empty) {
            continue;
        }
        cells.extend(table.ahead.then(|| ahead(table, line, results)));
        rows += &format!("| {} |\n", cells.join(" | "));
    }
    if rows.is_empty() {
        return "The published run did not measure this table.\n".to_owned();
    }
    let mut text = head(table) + &rows;
    if is_mixed {
        text += &format!("\n{FOOTNOTE}\n");
    } else if has_single {
        text += "\nAll figures in this table are from a single round.\n";
    }
    text
}

fn head(table: &Table) -> String {
    let mut heads = vec![table.head.as_str()];
    heads.extend(table.columns.iter().map(|(head, _)| head.as_str()));
    heads.extend(table.ahead.then_some("Ahead"));
    let rule = "---|".repeat(heads.len());
    format!("| {} |\n|{rule}\n", heads.join(" | "))
}

/// The rounds of a cell. In a table with a baseline, each is divided by the baseline's same round.
fn series(table: &Table, line: &Line, key: &str, results: &Results) -> Series {
    let own = results.series(&line.of(key));
    let Some(baseline) = &table.baseline else {
        return own;
    };
    let baseline = results.series(&line.of(baseline));
    let divided = |(round, own)| Some((round, own / baseline.get(&round)?));
    own.into_iter().filter_map(divided).collect()
}

/// Adds the sign of [`FOOTNOTE`] to a figure from a single round.
pub fn marked(figure: String, is_single: bool) -> String {
    if is_single { figure + " †" } else { figure }
}

fn ratio(found: Summary) -> String {
    found.written(|median| format!("{} ×", digits(median)), digits)
}

fn cell(of: &str, found: Summary) -> String {
    let (scale, unit) = unit(of, found.median);
    let number = |value: f64| {
        if of.ends_with("_count") {
            format!("{value:.0}")
        } else {
            digits(value / scale)
        }
    };
    found.written(|median| format!("{}{unit}", number(median)), number)
}

/// A figure with its unit, which follows from the name of its field.
pub fn figure(of: &str, value: f64) -> String {
    let (scale, unit) = unit(of, value);
    format!("{}{unit}", digits(value / scale))
}

fn unit(of: &str, value: f64) -> (f64, &'static str) {
    match of {
        _ if is_rate(of) && value >= 1e6 => (1e6, "M/s"),
        _ if is_rate(of) && value >= 1e3 => (1e3, "k/s"),
        _ if is_rate(of) => (1.0, "/s"),
        _ if of.ends_with("_us") || of.contains("_us/") => (1e3, " ms"),
        _ if of.ends_with("_ns") => (1e3, " µs"),
        _ if of.ends_with("_seconds") && value < 0.1 => (1e-3, " ms"),
        _ if of.ends_with("_seconds") => (1.0, " s"),
        _ if of.ends_with("_bytes") && value >= 1e9 => (1e9, " GB"),
        _ if of.ends_with("_bytes") => (1e6, " MB"),
        _ if of.contains("_bytes_per_") => (1.0, " B"),
        _ => (1.0, ""),
    }
}

/// Of a rate more is better, of all other figures less.
pub fn is_rate(of: &str) -> bool {
    of.ends_with("_per_s")
}

/// No more digits than a shared machine reproduces.
fn digits(value: f64) -> String {
    match value {
        9.95.. => format!("{value:.0}"),
        0.995.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// The first column against the best of the others, without the reference.
fn ahead(table: &Table, line: &Line, results: &Results) -> String {
    let [(ours, key), peers @ ..] = table.columns.as_slice() else {
        return String::new();
    };
    let of = line.of(key);
    let own = results.series(&of);
    let peers = peers
        .iter()
        .filter(|(_, key)| table.reference.as_ref() != Some(key));
    let lead = |own: f64, other: f64| {
        if is_rate(&of) {
            own / other
        } else {
            other / own
        }
    };
    // The ratio of the medians that the table shows, so that a reader can check it.
    let leads = peers.filter_map(|(peer, key)| {
        let other = results.series(&line.of(key));
        Some((
            lead(summary(&own)?.median, summary(&other)?.median),
            peer,
            other,
        ))
    });
    let Some((overall, peer, other)) = leads.min_by(|a, b| a.0.total_cmp(&b.0)) else {
        return String::new();
    };
    let rounds = own
        .iter()
        .filter_map(|(round, own)| Some(lead(*own, *other.get(round)?)));
    let upsets = rounds
        .clone()
        .filter(|lead| lead.total_cmp(&1.0) != overall.total_cmp(&1.0));
    let factor = overall.max(1.0 / overall);
    let rounds = rounds.count();
    // Sizes hardly depend on the machine's speed.
    let is_unproven = rounds < ROUNDS_MIN && factor < ROUND_NOISE && !of.contains("_bytes");
    if factor < NOISE {
        format!("level with {peer}")
    } else if upsets.count() * ROUNDS_PER_LOSS > rounds || is_unproven {
        "no clear lead".to_owned()
    } else if overall > 1.0 {
        format!("{ours}, {} ×", digits(factor))
    } else {
        format!("**{peer}**, {} ×", digits(factor))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;
    use crate::bench::published;
    use crate::workspace::{PUBLISHED_RESULTS, Workspace};

    fn plan() -> Plan {
        let table = r#"work = []
            [[table]]
            name = "t"
            head = "What"
            ahead = true
            columns = [["We", "we"], ["A", "a"], ["B", "b"]]
            lines = [
                { what = "rate", of = "w/* items_per_s" },
                { what = "memory", of = "w/* rss_bytes" },
                { what = "p99", of = "w/* latency_us/p99" },
                { what = "absent", of = "x/* items_per_s" },
            ]"#;
        toml::from_str(table).expect("a plan")
    }

    #[test]
    fn a_short_time_keeps_its_digits() {
        let written = [0.0011, 0.042, 0.49].map(|seconds| figure("w/we new_seconds", seconds));
        assert_eq!(written, ["1.1 ms", "42 ms", "0.49 s"]);
    }

    #[test]
    fn a_table_names_who_is_ahead() {
        let mut results = Results::default();
        for (key, rate, bytes, p99) in [
            ("w/we", 2_440_000, 3_000_000_000_u64, 2_100),
            ("w/a", 813_000, 4_000_000_000, 2_000),
            ("w/b", 3_100, 150_000_000, 90_000),
        ] {
            let result =
                json!({"items_per_s": rate, "rss_bytes": bytes, "latency_us": {"p99": p99}});
            results.add(key, 1, result);
        }
        let page = fill(
            "a\n<!-- bench: t -->\nold\n<!-- end -->\nb",
            &plan(),
            &results,
        );
        let expected = "a\n<!-- bench: t -->\n\
            | What | We | A | B | Ahead |\n|---|---|---|---|---|\n\
            | rate | 2.4M/s | 813k/s | 3.1k/s | We, 3.0 × |\n\
            | memory | 3.0 GB | 4.0 GB | 150 MB | **B**, 20 × |\n\
            | p99 | 2.1 ms | 2.0 ms | 90 ms | level with A |\n\
            \nAll figures in this table are from a single round.\n\
            <!-- end -->\nb";
        assert_eq!(page.as_deref(), Ok(expected));
    }

    #[test]
    fn a_winner_leads_in_nearly_every_round() {
        for (rates, expected) in [
            (&[15, 15, 15, 15, 15, 15, 9][..], "We, 1.5 ×"),
            (&[15, 15, 15, 15, 15, 9, 9], "no clear lead"),
            (&[5, 5, 11], "no clear lead"),
            (&[5, 5, 9], "**A**, 2.0 ×"),
            (&[15], "no clear lead"),
        ] {
            let mut results = Results::default();
            let table = plan().tables.remove(0);
            for (round, rate) in (1..).zip(rates) {
                results.add("w/we", round, json!({ "items_per_s": rate }));
                results.add("w/a", round, json!({ "items_per_s": 10 }));
            }
            assert_eq!(
                ahead(&table, &table.lines[0], &results),
                expected,
                "{rates:?}"
            );
        }
    }

    #[test]
    fn a_reference_is_shown_but_never_ahead() {
        let mut results = Results::default();
        for (key, rate) in [("w/we", 20), ("w/a", 10), ("w/b", 40)] {
            results.add(key, 1, json!({ "items_per_s": rate }));
        }
        let mut table = plan().tables.remove(0);
        table.reference = Some("b".to_owned());
        let text = markdown(&table, &results);
        assert!(text.contains("| 40/s | We, 2.0 × |\n"), "{text}");
    }

    #[test]
    fn only_figures_from_a_single_round_are_marked() {
        let mut results = Results::default();
        let table = plan().tables.remove(0);
        results.add("w/we", 1, json!({"items_per_s": 20}));
        results.add("w/we", 2, json!({"items_per_s": 40}));
        let repeated = "| rate | 30/s (20–40) |  |  |  |\n";
        assert_eq!(markdown(&table, &results), head(&table) + repeated);
        results.add("x/we", 1, json!({"items_per_s": 50}));
        let single = "| absent | 50/s † |  |  |  |\n\n† From a single round.\n";
        assert_eq!(markdown(&table, &results), head(&table) + repeated + single);
    }

    #[test]
    fn a_ratio_compares_figures_of_the_same_round() {
        let mut results = Results::default();
        let mut table = plan().tables.remove(0);
        (table.ahead, table.baseline) = (false, Some("direct".to_owned()));
        for (round, (own, direct)) in (1..).zip([(10, 20), (90, 100), (40, 50)]) {
            results.add("w/we", round, json!({ "items_per_s": own }));
            results.add("w/direct", round, json!({ "items_per_s": direct }));
        }
        let line = "| rate | 0.80 × (0.50–0.90) |  |  |\n";
        assert_eq!(markdown(&table, &results), head(&table) + line);
    }

    #[test]
    fn a_table_without_results_says_so() {
        let text = markdown(&plan().tables[0], &Results::default());
        assert_eq!(text, "The published run did not measure this table.\n");
    }

    #[test]
    fn a_range_is_shown_only_if_its_ends_read_differently() {
        let median = 610.0;
        let min = 609.9;
        let shown = |max| cell("w/a items_per_s", Summary { median, min, max });
        assert_eq!([610.2, 701.0].map(shown), ["610/s", "610/s (610–701)"]);
    }

    #[test]
    fn a_ranking_names_what_it_measured() {
        let mut results = Results::default();
        let worst = json!({"limits": "a × b", "request": "`GET /`", "longest_us": 61_000});
        results.add("stalls/headcount", 1, json!({ "worst": [worst] }));
        let plan = Plan::read().expect("a plan");
        let text = markdown(plan.table("stalls").expect("a table"), &results);
        let line = "---|\n| 1 | a × b | `GET /` | 61 ms |  |  |\n\nAll figures";
        assert!(text.contains(line), "{text}");
    }

    #[test]
    fn a_count_has_no_decimals() {
        let median = 0.0;
        let min = 0.0;
        let shown = |max| cell("w/a failed_count", Summary { median, min, max });
        assert_eq!([0.0, 3.0].map(shown), ["0", "0 (0–3)"]);
    }

    #[test]
    fn a_wrong_marker_is_an_error() {
        for page in ["<!-- bench: u -->\n<!-- end -->", "<!-- bench: t -->\n", ""] {
            assert!(fill(page, &plan(), &Results::default()).is_err(), "{page}");
        }
    }

    #[test]
    fn the_pages_have_the_figures_of_the_committed_run() {
        let root = Workspace::find().expect("built here").root;
        let results = Results::read(&root.join(PUBLISHED_RESULTS)).expect("results");
        let plan = Plan::read().expect("a plan");
        for table in &plan.tables {
            // The first column's contender needs a figure, in any of its columns.
            let is_measured = |line: &&Line| {
                let contender = |of: &str| of.split(' ').next().map(str::to_owned);
                let first = contender(&line.of(&table.columns[0].1));
                let mut cells = table.columns.iter().map(|(_, key)| line.of(key));
                cells.any(|of| contender(&of) == first && !results.series(&of).is_empty())
            };
            let (measured, lacking): (Vec<_>, Vec<_>) = table.lines.iter().partition(is_measured);
            // A new table stays empty until its first run.
            let is_whole = lacking.is_empty() || measured.is_empty();
            assert!(is_whole, "the run lacks {lacking:?}");
        }
        for (path, text) in published(&root, &plan, &results).expect("pages") {
            let is_current = fs::read_to_string(&path).is_ok_and(|found| found == text);
            assert!(is_current, "{path:?}: run `cargo xtask bench --render`");
        }
    }
}
