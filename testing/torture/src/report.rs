//! The report of a run, in Markdown.
//!
//! Invariant: it names everything that was wrong, and every kind of fault that was left out.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use crate::analysis::{Analysis, STRONG_READ_AFTER_FAULTS_MAX_MS};
use crate::faults::Kind;
use crate::plot;

/// The most findings that are listed.
const FINDINGS_MAX: usize = 20;

/// Writes the report and its plot to `dir`, and returns the text.
pub(crate) fn write(analysis: &Analysis, dir: &Path) -> String {
    fs::create_dir_all(dir).expect("a directory");
    let name = format!("torture-{}", analysis.start.rabbitmq);
    let plot = format!("{name}.svg");
    plot::draw(analysis, &dir.join(&plot)).expect("a plot");
    let text = text(analysis, &plot);
    fs::write(dir.join(format!("{name}.md")), &text).expect("written");
    text
}

fn seconds(ms: u64) -> String {
    format!("{:.1} s", ms as f64 / 1e3)
}

fn verdict(analysis: &Analysis) -> &'static str {
    if analysis.holds() {
        "Nothing was lost or doubled, and every exact answer was right."
    } else if analysis.over_ms > 0 && !analysis.has_recovered() {
        "**No strong read was exact in time after the last fault.** See below for more."
    } else {
        "**A promise was broken, a process ended by itself, or the run did not reach its end.**"
    }
}

fn text(analysis: &Analysis, plot: &str) -> String {
    let start = &analysis.start;
    let verdict = verdict(analysis);
    let nodes = match start.broker_nodes {
        1 => "one node".to_owned(),
        count => format!("{count} nodes"),
    };
    let sightings = analysis.sightings;
    let reads = analysis.exact_usage_reads;
    let events = format!("{sightings} sightings, {reads} exact answers about usage");
    let mut text = format!(
        "# Torture with RabbitMQ {}\n\n{verdict}\n\n```sh\n{}\n```\n\n| | |\n|---|---|\n",
        start.rabbitmq, start.command
    );
    for (name, value) in [
        ("commit", start.commit.clone()),
        ("program", start.headcount.clone()),
        (
            "broker",
            format!(
                "RabbitMQ {} (Erlang {}), {nodes}",
                start.rabbitmq, start.erlang
            ),
        ),
        (
            "cluster",
            format!(
                "{} coordinators and {} counters, on one machine with {} cores",
                start.coordinators, start.counters, start.cores
            ),
        ),
        (
            "duration of the faults",
            format!("{} s", analysis.over_ms / 1_000),
        ),
        ("faults", analysis.faults.len().to_string()),
        ("acknowledged posts", analysis.posts.to_string()),
        ("acknowledged items", analysis.items.to_string()),
        (
            "checked answers",
            format!(
                "{} exact, {} not exact",
                analysis.exact_reads, analysis.other_reads
            ),
        ),
        ("events", events),
        ("**lost items**", compared(analysis, analysis.lost)),
        ("**doubled items**", compared(analysis, analysis.doubled)),
        (
            "**wrong exact answers**",
            analysis.wrong_exact_answers.to_string(),
        ),
    ] {
        // Writing to a `String` can't fail.
        let _ = writeln!(text, "| {name} | {value} |");
    }
    text += &spends(analysis);
    text += &recovery(analysis);
    text += &end(analysis);
    text += &faults(analysis);
    format!("{text}\n![Posts and exact reads a second, and the faults]({plot})\n")
}

/// The table's rows about hard limits.
fn spends(analysis: &Analysis) -> String {
    let figures = analysis.spends.figures;
    format!(
        "| spends | {} new, {} repeats, {} refused, {} with an unknown outcome |\n\
         | limits compared with the stored readings | {} |\n\
         | **wrong spends** | {} |\n",
        figures.new,
        figures.repeats,
        figures.refused,
        figures.unknown,
        figures.verified,
        analysis.wrong_spends,
    )
}

/// The last row of the table.
fn recovery(analysis: &Analysis) -> String {
    let time = analysis.recovery_ms.map_or("none".to_owned(), seconds);
    let limit = seconds(STRONG_READ_AFTER_FAULTS_MAX_MS);
    format!("| exact strong read after the last fault | {time} (limit: {limit}) |\n")
}

/// A number of items that were found by comparing all nodes at the end.
fn compared(analysis: &Analysis, items: u64) -> String {
    if items == 0 && analysis.verified.is_none() {
        "unknown: the nodes were not all compared".to_owned()
    } else {
        items.to_string()
    }
}

/// What was checked at the end, and what was wrong.
fn end(analysis: &Analysis) -> String {
    let mut text = String::new();
    if let Some(items) = analysis.verified {
        let _ = write!(
            text,
            "\nAt the end, every coordinator and every single counter had exactly the {items} \
             posted items, and `headcount verify` recounted the same number in every data \
             directory.\n"
        );
    }
    if let Some(closings) = analysis.closings {
        let _ = write!(
            text,
            "\nThe sums, lists, distinct users and digests of the readings were right, and \
             {closings} closings together billed exactly those sums.\n"
        );
    }
    for (heading, lines) in [
        ("Wrong", &analysis.findings),
        ("Processes that ended by themselves", &analysis.ended),
    ] {
        if lines.is_empty() {
            continue;
        }
        let _ = write!(text, "\n## {heading}\n\n```text\n");
        for line in lines.iter().take(FINDINGS_MAX) {
            let _ = writeln!(text, "{line}");
        }
        let more = lines.len().saturating_sub(FINDINGS_MAX);
        if more > 0 {
            let _ = writeln!(text, "and {more} more");
        }
        text += "```\n";
    }
    text
}

fn faults(analysis: &Analysis) -> String {
    let mut text = "\n## Faults\n\nThe longest times without an acknowledged post, an exact \
                    read, an exact strong read, and a decided spend\nfor any client, from the \
                    start of a fault to the start of the next. They include the fault itself.\n\
                    Answers with 503 are those to posts, and to reads with a timeout of two \
                    seconds.\n\n\
                    | fault | \
                    what is done | count | no write | no exact read | no strong read \
                    | no spend | answers with 503 |\n|---|---|---|---|---|---|---|---|\n"
        .to_owned();
    let kinds = analysis.kinds();
    for (kind, (count, without)) in &kinds {
        let name = kind.name();
        let description = kind.description();
        let write = seconds(without.write_ms);
        let read = seconds(without.read_ms);
        let strong = seconds(without.strong_read_ms);
        let spend = without.spend_ms.map_or("none sent".to_owned(), seconds);
        let of_kind = analysis.faults.iter().filter(|fault| fault.kind == *kind);
        let unavailable: u64 = of_kind.map(|fault| fault.unavailable).sum();
        let _ = writeln!(
            text,
            "| {name} | {description} | {count} | {write} | {read} | {strong} | {spend} \
             | {unavailable} |"
        );
    }
    let is_left_out = |kind: &Kind| analysis.start.left_out.iter().any(|(left, _)| left == kind);
    let missing = Kind::ALL
        .into_iter()
        .filter(|kind| !kinds.contains_key(kind) && !is_left_out(kind));
    let missing: Vec<_> = missing.map(Kind::name).collect();
    if !missing.is_empty() {
        let _ = write!(
            text,
            "\nDid not happen in this run: {}.\n",
            missing.join(", ")
        );
    }
    for (kind, why) in &analysis.start.left_out {
        let _ = write!(text, "\nLeft out: {}, because {why}.\n", kind.name());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::{Fault, Second, Times};

    fn analysis() -> Analysis {
        let fault = |kind, begin_ms| Fault {
            unavailable: 7,
            kind,
            begin_ms,
            end_ms: begin_ms + 900,
            without: Times {
                write_ms: 1_250,
                read_ms: 40,
                strong_read_ms: 2_000,
                spend_ms: Some(3_000),
            },
        };
        let mut analysis = Analysis {
            faults: vec![
                fault(Kind::CounterKilled, 1_000),
                fault(Kind::QueuePurged, 3_000),
            ],
            seconds: vec![Second::default(); 5],
            verified: Some(7),
            recovery_ms: Some(300),
            items: 7,
            ..Analysis::default()
        };
        analysis.spends.figures.refused = 9;
        analysis.start.rabbitmq = "3.10.8".to_owned();
        analysis.start.left_out = vec![(Kind::ClockWrong, "it is not installed".to_owned())];
        analysis
    }

    #[test]
    fn a_report_tells_what_happened_and_shows_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let text = write(&analysis(), dir.path());
        for part in [
            "Nothing was lost or doubled",
            "| queue purged | with what it holds for a counter that is down | 1 | 1.2 s | 0.0 s |",
            "| 2.0 s | 3.0 s | 7 |",
            "| spends | 0 new, 0 repeats, 9 refused, 0 with an unknown outcome |",
            "| exact strong read after the last fault | 0.3 s (limit: 30.0 s) |",
            "Left out: clock wrong, because it is not installed.",
            "(torture-3.10.8.svg)",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        let report = fs::read_to_string(dir.path().join("torture-3.10.8.md"));
        assert_eq!(report.expect("a report"), text);
        let plot = fs::read_to_string(dir.path().join("torture-3.10.8.svg"));
        assert!(plot.expect("a plot").contains("queue purged"));
    }

    #[test]
    fn a_report_tells_that_strong_reads_came_back_late() {
        let mut analysis = analysis();
        (analysis.over_ms, analysis.recovery_ms) = (50_000, Some(45_000));
        let text = text(&analysis, "");
        for part in ["No strong read was exact in time", "| 45.0 s (limit"] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn a_report_tells_what_was_wrong() {
        let mut analysis = analysis();
        analysis.findings = vec!["t: 1 of 2".to_owned(); FINDINGS_MAX + 3];
        let text = text(&analysis, "");
        for part in ["A promise was broken", "t: 1 of 2\n", "and 3 more"] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
