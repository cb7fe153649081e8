//! A load's output while running: progress, warnings, rejected rows and the dry run's preview.
//!
//! Invariant: as text, the output is bounded however many rows are rejected. As JSON, every
//! rejected row is named.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use headcount_client::ClientError;
use headcount_import::{Detected, Warning};
use headcount_model::plural::agree;
use indicatif::{HumanCount, ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::LoadArgs;
use crate::cli::output::print::{print, print_error, print_json_error};
use crate::telemetry::terminal::shown_on;

/// Rejected rows of one kind that get a line of their own.
const SHOWN_ROWS_MAX: u64 = 10;
/// Maximum number of line ranges listed for the remaining rejected rows of a kind.
const LISTED_RANGES_MAX: usize = 20;
/// Maximum number of erased tenants that are named.
const NAMED_TENANTS_MAX: usize = 100;
/// Minimum interval between messages about retries when no progress bar shows them.
const NOTICE_EVERY: Duration = Duration::from_secs(10);

pub(super) struct LoadReport {
    /// In bytes of input, and then in the rows that are posted.
    pub progress: ProgressBar,
    json: bool,
    rejected: Mutex<BTreeMap<String, Rejected>>,
    /// The reported kinds, each with its column if the warning is about a dimension.
    warned: Mutex<Vec<(Warning, Option<String>)>>,
    /// The flags of the reported decisions.
    decided: Mutex<Vec<String>>,
    /// The erased tenants that were named.
    erased: Mutex<Vec<String>>,
    noticed_at: Mutex<Option<Instant>>,
}

impl LoadReport {
    pub(super) fn new(args: &LoadArgs) -> Self {
        Self {
            progress: progress_bar(&args.files),
            json: args.json,
            rejected: Mutex::default(),
            warned: Mutex::default(),
            decided: Mutex::default(),
            erased: Mutex::default(),
            noticed_at: Mutex::default(),
        }
    }

    /// Writes to standard error.
    fn tell(&self, text: &str, event: &Value) {
        self.progress.suspend(|| {
            if self.json {
                print_json_error(event);
            } else {
                print_error(text);
            }
        });
    }

    /// Writes a result of a dry run. With JSON, standard output has only the summary.
    fn show(&self, text: &str, event: &Value) {
        self.progress.suspend(|| {
            if self.json {
                print_json_error(event);
            } else {
                let _ = print(text);
            }
        });
    }

    pub(super) fn error(&self, text: &str) {
        self.tell(text, &json!({"error": text}));
    }

    pub(super) fn note(&self, text: &str) {
        self.tell(text, &json!({"warning": text}));
    }

    /// Prints a free-form warning.
    pub(super) fn caution(&self, text: &str) {
        // Omit `file` and `line`: scripts recognize rejected rows by those fields.
        self.tell(&format!("warning: {text}"), &json!({"warning": text}));
    }

    pub(super) fn detected(&self, file: &str, detected: &Detected) {
        let event = json!({"file": file, "detected": detected});
        self.show(&format!("{file}: {detected}\n"), &event);
    }

    /// Reports how a column is read, once for each flag.
    pub(super) fn decided(&self, file: &str, line: u64, example: &str, flag: &str) {
        let mut decided = self.decided.lock();
        if !decided.iter().any(|earlier| earlier == flag) {
            decided.push(flag.to_owned());
            let text = format!(
                "{file}, line {line}: {example} shows that the file needs {flag}, which is used"
            );
            self.tell(&text, &json!({"file": file, "decided": flag}));
        }
    }

    pub(super) fn waiting(&self, file: &str, line: u64, doubt: &str) {
        self.note(&format!(
            "{file}, line {line}: the rows wait, because {doubt}"
        ));
    }

    /// Previews an item as it would be posted, with `time` in place of the Unix time.
    pub(super) fn item(&self, file: &str, line: u64, posted: &[u8], time: Option<String>) {
        let mut item: Value = serde_json::from_slice(posted).unwrap_or_default();
        if let Some(time) = time {
            item["time"] = time.into();
        }
        let event = json!({"file": file, "line": line, "item": item});
        self.show(&format!("  line {line}: {item}\n"), &event);
    }

    /// Prints only the first warning of each kind, except those that leave a file or a row out.
    pub(super) fn warning(&self, file: &str, line: u64, kind: Warning, example: &str) {
        if matches!(kind, Warning::Empty | Warning::Totals) || self.is_first(kind) {
            self.caution(&format!("{file}, line {line}: {}", kind.message(example)));
        }
    }

    /// Reports the first warning of its kind in the column of a dimension.
    pub(super) fn dimension_warning(
        &self,
        file: &str,
        line: u64,
        column: &str,
        kind: Warning,
        value: &str,
    ) {
        if self.is_first_in(kind, Some(column)) {
            let message = kind.dimension_message(column, value);
            self.caution(&format!("{file}, line {line}: {message}"));
        }
    }

    /// Notes a warning. Returns whether it is the first of its kind.
    fn is_first(&self, kind: Warning) -> bool {
        self.is_first_in(kind, None)
    }

    fn is_first_in(&self, kind: Warning, column: Option<&str>) -> bool {
        let key = (kind, column.map(str::to_owned));
        let mut warned = self.warned.lock();
        let is_first = !warned.contains(&key);
        warned.extend(is_first.then_some(key));
        is_first
    }

    pub(super) fn rejected(&self, file: &str, line: u64, kind: &str, detail: &str) {
        if self.json
            || self
                .rejected
                .lock()
                .entry(kind.to_owned())
                .or_default()
                .add(file, line)
        {
            let event = json!({"file": file, "line": line, "detail": detail});
            self.tell(&format!("{file}, line {line}: {detail}"), &event);
        }
    }

    /// Names an erased tenant once.
    pub(super) fn erased(&self, file: &str, line: u64, tenant: String) {
        let mut named = self.erased.lock();
        if named.len() < NAMED_TENANTS_MAX && !named.contains(&tenant) {
            self.caution(&format!(
                "{file}, line {line}: the tenant {tenant:?} is erased, so its rows are left out; \
                 see headcount erase --reopen"
            ));
            named.push(tenant);
        }
    }

    /// Reports a retry on the progress bar, or in an occasional line if the bar is hidden.
    pub(super) fn retry(&self, error: &ClientError) {
        let text = format!("retrying: {error}");
        if !self.progress.is_hidden() {
            let text = shown_on(&std::io::stderr(), &text).into_owned();
            return self.progress.set_message(text);
        }
        let mut noticed_at = self.noticed_at.lock();
        if noticed_at.is_none_or(|at| at.elapsed() >= NOTICE_EVERY) {
            *noticed_at = Some(Instant::now());
            self.tell(&text, &json!({"trying_again": error.to_string()}));
        }
    }

    /// Stops showing progress in bytes, for a file that is not read sequentially.
    pub(super) fn without_bytes(&self) {
        self.progress.set_style(ProgressStyle::default_spinner());
    }

    /// Shows the progress in `rows` that were checked, and are now posted.
    pub(super) fn begin_posting(&self, rows: u64) {
        let style = ProgressStyle::with_template("{bar:40} {percent}% posted, {eta} left, {msg}");
        self.progress
            .set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        self.progress.set_length(rows);
        self.progress.reset();
    }

    /// Ends the progress bar, and sums up the rejected rows that were not shown.
    pub(super) fn finish(&self) {
        self.progress.finish_and_clear();
        for (kind, rejected) in &*self.rejected.lock() {
            if rejected.rows > SHOWN_ROWS_MAX {
                print_error(&format!("{}: {kind}", rejected.others()));
            }
        }
    }
}

/// The rejected rows of one kind.
#[derive(Default)]
struct Rejected {
    rows: u64,
    /// File, first line and last line of each range of rows that were not shown.
    ranges: Vec<(String, u64, u64)>,
    has_unlisted: bool,
}

impl Rejected {
    /// Returns whether to show the row.
    fn add(&mut self, file: &str, line: u64) -> bool {
        self.rows += 1;
        let is_full = self.ranges.len() == LISTED_RANGES_MAX;
        match self.ranges.last_mut() {
            _ if self.rows <= SHOWN_ROWS_MAX => return true,
            Some((name, _, last)) if name == file && (*last..=*last + 1).contains(&line) => {
                *last = line
            }
            _ if is_full => self.has_unlisted = true,
            _ => self.ranges.push((file.to_owned(), line, line)),
        }
        false
    }

    fn others(&self) -> String {
        let range = |(_, first, last): &(String, u64, u64)| {
            if first == last {
                first.to_string()
            } else {
                format!("{first} to {last}")
            }
        };
        let files = self.ranges.chunk_by(|a, b| a.0 == b.0).map(|ranges| {
            let lines: Vec<String> = ranges.iter().map(range).collect();
            let count: u64 = ranges.iter().map(|(_, first, last)| last - first + 1).sum();
            let noun = agree(count, "line", "lines");
            format!("{}, {noun} {}", ranges[0].0, lines.join(", "))
        });
        let rest = self.has_unlisted.then(|| "--json lists all".to_owned());
        let places = files.chain(rest).collect::<Vec<_>>().join("; ");
        format!("{} more ({places})", HumanCount(self.rows - SHOWN_ROWS_MAX))
    }
}

fn progress_bar(files: &[String]) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let sizes = files.iter().map(|file| {
        let metadata = std::fs::metadata(file).ok()?;
        metadata.is_file().then_some(metadata.len())
    });
    let (bar, template) = match sizes.sum() {
        Some(total) => (
            ProgressBar::new(total),
            "{bar:40} {percent}% {bytes}/{total_bytes}, {bytes_per_sec}, {eta} left, {msg}",
        ),
        None => (
            ProgressBar::no_length(),
            "{spinner} {bytes}, {bytes_per_sec}, {msg}",
        ),
    };
    let style = ProgressStyle::with_template(template);
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
