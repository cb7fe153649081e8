//! `RESULTS.md`: a table of measurements for each work.
//!
//! Invariant: the same results give the same text. A work that was not measured is left out.

use super::plan::{Plan, Work};
use super::results::{Results, summary};

/// The complete report.
pub fn markdown(plan: &Plan, results: &Results) -> String {
    let mut text = format!(
        "# Results\n\nWritten by `cargo xtask bench`. {}\n\
         docs/performance/method.md describes the method.\n\n\
         | machine | |\n|---|---|\n",
        main_run(results),
    );
    for (name, value) in &results.machine {
        text += &format!("| {name} | {value} |\n");
    }
    text += "\n## Measurements\n\n\
         Each number is the median of the rounds, with the lowest and the highest value.\n\
         docs/internals/serving.md explains what limits the results.\n";
    for work in &plan.works {
        let prefix = format!("{}/", work.name);
        let mut keys: Vec<&str> = Vec::new();
        for run in &results.runs {
            if run.key.starts_with(&prefix) && !keys.contains(&run.key.as_str()) {
                keys.push(&run.key);
            }
        }
        // Contenders that are values of an option sort numerically.
        keys.sort_by_key(|key| (key[prefix.len()..].parse::<u64>().ok(), *key));
        if let Some(table) = table(results, &keys) {
            text += &format!("\n### {}\n\n{}\n{table}", work.title, origin(work, results));
        }
    }
    text
}

/// Describes the main run, unless later runs have replaced all its figures.
fn main_run(results: &Results) -> String {
    if (results.runs.iter()).all(|run| results.updates.contains_key(run.work())) {
        return "Each table names the run that measured it.".to_owned();
    }
    format!(
        "The main run was `{}`\non {} (UTC) from commit `{}`, and took {} minutes and {} seconds \
         without the build.",
        results.command,
        results.started,
        results.commit,
        results.seconds / 60,
        results.seconds % 60,
    )
}

/// How to measure `work` again, whether it had only one round, and which run measured it if that
/// was not the main run.
fn origin(work: &Work, results: &Results) -> String {
    let rows: Vec<String> = work.rows().iter().map(u8::to_string).collect();
    let mut text = format!("Selected by `--rows {}`.\n", rows.join(","));
    let mut runs = results.runs.iter().filter(|run| run.work() == work.name);
    if runs.all(|run| run.round == 1) {
        text += "All figures are from a single round.\n";
    }
    if let Some(run) = results.updates.get(&work.name) {
        text += &format!("From a separate run: {run}.\n");
    }
    text
}

/// A number with its digits in groups of three.
fn grouped(value: f64) -> String {
    let digits = format!("{value:.0}");
    let groups = digits.as_bytes().rchunks(3).rev();
    let groups: Vec<_> = groups.map(String::from_utf8_lossy).collect();
    groups.join(",")
}

/// Each column's heading and its candidate fields. A cell shows the first field that a result has.
const COLUMNS: [(&str, &[&str]); 129] = [
    ("items/s", &["items_per_s"]),
    ("first tenth", &["part_items_per_s/0"]),
    ("last tenth", &["part_items_per_s/9"]),
    ("items/s in month 1", &["month_1_items_per_s"]),
    ("items/s in month 12", &["month_12_items_per_s"]),
    ("requests/s", &["requests_per_s"]),
    ("settled items/s", &["settled_items_per_s"]),
    ("p50 µs", &["latency_us/p50", "commit_us/p50"]),
    ("p99 µs", &["latency_us/p99", "commit_us/p99"]),
    ("p99.9 µs", &["latency_us/p999", "commit_us/p999"]),
    ("max µs", &["latency_us/max", "commit_us/max"]),
    ("p99 µs during compaction", &["commit_merging_us/p99"]),
    ("p99.9 µs during compaction", &["commit_merging_us/p999"]),
    ("max µs of reads meanwhile", &["meanwhile_us/max"]),
    ("max µs of a sleep of 10 ms meanwhile", &["sleep_us/max"]),
    ("p99 µs of a count", &["reads/count_us/p99"]),
    ("the same, not cached", &["reads/cold_count_us/p99"]),
    ("p99 µs of a page", &["reads/page_us/p99"]),
    ("the same, not cached", &["reads/cold_page_us/p99"]),
    ("old duplicates/s", &["replayed/items_per_s"]),
    ("opened after s", &["open_seconds"]),
    ("distinct by day, s", &["distinct_seconds"]),
    ("new by day, s", &["new_seconds"]),
    ("the month, s", &["month_seconds"]),
    ("rolling window, s", &["rolling_seconds"]),
    ("cohorts, s", &["cohorts_seconds"]),
    ("largest tenant, µs", &["month_12_largest_us", "sum_us"]),
    ("during posts, µs", &["month_12_busy_us", "busy_us"]),
    ("by day and model, µs", &["grouped_us"]),
    ("all tenants, µs", &["month_12_invoice_us", "invoice_us"]),
    ("largest tenant in month 1, µs", &["month_1_largest_us"]),
    ("all tenants in month 1, µs", &["month_1_invoice_us"]),
    ("a month's distinct ids, s", &["distinct_month_seconds"]),
    ("the year's distinct ids, s", &["distinct_year_seconds"]),
    ("by model, µs", &["models_us"]),
    ("max, µs", &["max_us"]),
    ("one user, µs", &["user_us"]),
    ("distinct users, µs", &["users_us"]),
    ("top 10 users, µs", &["top_us"]),
    ("largest tenant, first read, µs", &["first_sum_us"]),
    ("by model, first read, µs", &["first_models_us"]),
    ("one user, first read, µs", &["first_user_us"]),
    ("distinct users, first read, µs", &["first_users_us"]),
    ("top 10 users, first read, µs", &["first_top_us"]),
    ("between odd instants, µs", &["odd_us"]),
    ("the same, first read, µs", &["first_odd_us"]),
    ("first closing, s", &["first_closing_seconds"]),
    ("twelfth closing, s", &["last_closing_seconds"]),
    ("client's CPU ns a reading", &["client_cpu_ns"]),
    ("largest tenant's page, µs", &["largest_page_us"]),
    ("from daily totals, µs", &["daily_page_us"]),
    ("typical tenant's page, µs", &["typical_page_us"]),
    ("a limit's first spend, µs", &["first_spend_us"]),
    ("closing, s", &["closing_seconds"]),
    ("with evidence, s", &["evidence_closing_seconds"]),
    ("its adjustments", &["adjustments"]),
    ("p50 µs of spends meanwhile", &["spend_p50_us"]),
    ("their p99 µs", &["spend_p99_us"]),
    ("their max µs", &["spend_max_us"]),
    ("p99 µs of spends during a backup", &["backup_spend_p99_us"]),
    ("during an expiry", &["expiry_spend_p99_us"]),
    ("MB of closings", &["books_bytes"]),
    ("spends/s, largest tenant", &["largest/spends_per_s"]),
    ("their p99 µs", &["largest/p99_us"]),
    ("spends/s, 1,000 tenants", &["tenants/spends_per_s"]),
    ("their p99 µs", &["tenants/p99_us"]),
    ("spends/s, 50,000 users", &["users/spends_per_s"]),
    ("their p99 µs", &["users/p99_us"]),
    ("spends/s, users and models", &["models/spends_per_s"]),
    ("their p99 µs", &["models/p99_us"]),
    ("spends/s, seats", &["seats/spends_per_s"]),
    ("their p99 µs", &["seats/p99_us"]),
    ("spends/s, one connection", &["serial/spends_per_s"]),
    ("their p99 µs", &["serial/p99_us"]),
    ("settled spends/s", &["settled/spends_per_s"]),
    ("their p99 µs", &["settled/p99_us"]),
    ("their max µs", &["settled/max_us"]),
    ("counts/s, idle", &["idle_counts/requests_per_s"]),
    ("beside posts", &["busy_counts/requests_per_s"]),
    ("those posts/s", &["busy_counts/posts_per_s"]),
    ("p50 µs of a count after its post", &["own_counts/p50_us"]),
    ("p50 µs of spends, idle", &["idle/p50_us"]),
    ("p99 µs of spends, idle", &["idle/p99_us"]),
    ("failed", &["idle/failed_count"]),
    ("p50 µs during a closing", &["closing/p50_us"]),
    ("p99 µs during a closing", &["closing/p99_us"]),
    ("failed", &["closing/failed_count"]),
    ("that closing, s", &["closing/job_seconds"]),
    ("p99 µs during a backup", &["backup/p99_us"]),
    ("that backup, s", &["backup/job_seconds"]),
    ("p99 µs during a replacement", &["replacement/p99_us"]),
    ("that replacement, s", &["replacement/job_seconds"]),
    ("backfilled readings/s", &["backfill/items_per_s"]),
    ("p99 µs of spends meanwhile", &["backfill/p99_us"]),
    ("failed", &["backfill/failed_count"]),
    ("readings/s in small posts", &["small_posts/items_per_s"]),
    ("p99 µs of spends meanwhile", &["small_posts/p99_us"]),
    ("failed", &["small_posts/failed_count"]),
    ("single readings/s", &["single_posts/items_per_s"]),
    ("p99 µs of spends meanwhile", &["single_posts/p99_us"]),
    ("failed", &["single_posts/failed_count"]),
    ("kinds of requests", &["rows_count"]),
    ("with a stall over 50 ms", &["over_target_count"]),
    ("longest stall, µs", &["worst/0/longest_us"]),
    ("at a tenth of the size", &["worst/0/tenth_us"]),
    ("exported/s", &["exported_per_s"]),
    ("disk B for each reading", &["disk_bytes_per_reading"]),
    ("again, µs", &["again_us"]),
    ("post, µs", &["post_us"]),
    ("erase, µs", &["erase_us"]),
    ("purge, s", &["purge_seconds"]),
    ("all tenants, s", &["invoice_seconds"]),
    ("MB of scans", &["scan_bytes"]),
    ("resident MB", &["rss_max_bytes", "rss_bytes"]),
    ("disk B for each id", &["disk_bytes_per_id"]),
    ("rewrites of each id", &["rewritten_per_id"]),
    ("disk MB", &["disk_bytes"]),
    ("MB of runs", &["runs_bytes"]),
    ("CPU ns an item", &["cpu_ns"]),
    ("of the broker", &["broker_cpu_ns"]),
    ("of the coordinator", &["coordinator_cpu_ns"]),
    ("of the counters", &["counters_cpu_ns"]),
    ("then single items/s", &["single/items_per_s"]),
    ("their p99 µs", &["single/latency_us/p99"]),
    ("then counts/s", &["counts/requests_per_s"]),
    ("command, s", &["command_seconds"]),
    ("not exact", &["not_exact"]),
    ("refused", &["refused"]),
    ("in doubt", &["in_doubt"]),
];

/// The numbers of a work, if it has any.
fn table(results: &Results, keys: &[&str]) -> Option<String> {
    let cell = |key: &str, fields: &[&str]| {
        let of = |field: &&str| summary(&results.series(&format!("{key} {field}")));
        fields.iter().find_map(of)
    };
    // Omits columns without values.
    let has_values = |fields| {
        keys.iter()
            .any(|key| cell(key, fields).is_some_and(|cell| cell.max > 0.0))
    };
    let columns = COLUMNS.iter().filter(|(_, fields)| has_values(fields));
    let columns: Vec<_> = columns.collect();
    columns.first()?;
    let heads: String = columns
        .iter()
        .map(|(name, _)| format!(" {name} |"))
        .collect();
    let mut text = format!(
        "| contender |{heads}\n|---|{}\n",
        "---|".repeat(columns.len())
    );
    for key in keys {
        text += &format!("| {} |", key.rsplit('/').next().unwrap_or(key));
        for (_, fields) in &columns {
            let write = |value: f64| match fields.first().and_then(|one| one.rsplit('_').next()) {
                Some("id") => format!("{value:.1}"),
                Some("seconds") if value < 0.1 => format!("{value:.4}"),
                Some("seconds") => format!("{value:.2}"),
                Some("bytes") => grouped(value / 1e6),
                _ => grouped(value),
            };
            let written = cell(key, fields).map(|summary| summary.written(write, write));
            text += &format!(" {} |", written.unwrap_or_default());
        }
        text += "\n";
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(ours: [f64; 3]) -> String {
        let mut results = Results::default();
        for (round, ours) in (1..).zip(ours) {
            let latency = json!({"p50": 100, "p99": 2000});
            let ours = json!({"items_per_s": ours, "latency_us": latency});
            results.add("one-64/headcount", round, ours);
            results.add("one-64/floor", round, json!({"items_per_s": 100_000.0}));
        }
        markdown(&Plan::read().expect("a plan"), &results)
    }

    #[test]
    fn a_table_from_a_separate_run_says_so() {
        let mut results = Results::default();
        results.add("files/csv", 1, json!({"command_seconds": 1.0}));
        results.updates.insert("files".into(), "later".into());
        let text = markdown(&Plan::read().expect("a plan"), &results);
        let origin = "Selected by `--rows 25`.\nAll figures are from a single round.\n\
            From a separate run: later.\n\n| contender |";
        assert!(text.contains(origin), "{text}");
        assert_eq!(text.matches("###").count(), 1, "{text}");
    }

    #[test]
    fn the_main_run_is_named_only_while_it_has_a_table() {
        let mut results = Results {
            commit: "abc123".into(),
            ..Results::default()
        };
        results.add("files/csv", 1, json!({}));
        results.add("engine/fjall", 1, json!({}));
        results.updates.insert("files".into(), "later".into());
        assert!(main_run(&results).contains("abc123"));
        results.updates.insert("engine".into(), "later".into());
        assert!(!main_run(&results).contains("abc123"));
    }

    #[test]
    fn a_contender_has_its_median_and_spread() {
        let text = report([20_000.0, 30_000.0, 25_000.0]);
        let ours = "| headcount | 25,000 (20,000–30,000) | 100 | 2,000 |";
        assert!(text.contains(ours), "{text}");
        assert!(text.contains("| floor | 100,000 |  |  |"), "{text}");
        assert!(!text.contains("single round"), "{text}");
    }

    #[test]
    fn digits_are_grouped() {
        assert_eq!(grouped(999.0), "999");
        assert_eq!(grouped(1_234_567.4), "1,234,567");
    }
}
