//! Cohorts as a triangle: a line for each cohort, and a column for each later bucket.
//!
//! Invariant: nothing is rounded to 0% or 100%. Counts of partial buckets are marked, and excluded
//! from averages.

use std::fmt::Write;

use headcount_calendar::{Asked, Resolution, Schedule};
use headcount_client::{Cohort, TenantCohorts};
use indicatif::HumanCount;
use jiff::{SignedDuration, Timestamp};

use super::args::PeriodArgs;
use super::cohorts_args::CohortsArgs;
use super::table::{date, in_steps, span};
use crate::cli::counts::listing::visible;

const PARTIAL: &str = "* in a bucket that is not over, or that --to cuts short";

/// A formatted number, and whether its bucket is partial.
type Cell = (String, bool);
/// A label, then the cells: the cohort's size and its retention in each later bucket.
type Row = (String, Vec<Cell>);

pub(super) struct Triangle<'a> {
    args: &'a CohortsArgs,
    answer: &'a TenantCohorts,
    /// The number of leading buckets that have ended and span a full step.
    whole: usize,
    /// The number of numeric columns, including the size.
    columns: usize,
}

impl<'a> Triangle<'a> {
    pub(super) fn new(args: &'a CohortsArgs, answer: &'a TenantCohorts, now: Timestamp) -> Self {
        let cohorts = &answer.cohorts;
        let is_over = |cohort: &&Cohort| cohort.to.parse().is_ok_and(|end: Timestamp| end <= now);
        let over = cohorts.iter().take_while(is_over).count();
        let is_cut = is_last_cut(&args.period, cohorts, now).unwrap_or(false);
        Self {
            args,
            answer,
            whole: over.min(cohorts.len() - usize::from(is_cut)),
            columns: cohorts.len().min(args.columns as usize + 1),
        }
    }

    pub(super) fn text(&self, terminal: bool) -> String {
        let TenantCohorts {
            tenant,
            tz,
            cohorts,
            ..
        } = self.answer;
        let from = cohorts.first().map_or("", |cohort| &cohort.from);
        let to = cohorts.last().map_or("", |cohort| &cohort.to);
        let step = self.args.period.step.as_deref();
        let mark = if self.answer.exact { "" } else { ", not exact" };
        let heading = format!("{tenant}: retention{}{mark}", span([from, to], step, tz));
        let rows = self.rows(terminal);
        let mut text = format!("{}\n{}", visible(&heading, terminal), aligned(&rows));
        if rows.iter().flat_map(|row| &row.1).any(|cell| cell.1) {
            let _ = writeln!(text, "{PARTIAL}");
        }
        if let (Some(step), hidden @ 1..) = (step, cohorts.len() - self.columns) {
            let hidden = in_steps(hidden, step);
            let all = cohorts.len() - 1;
            let _ = writeln!(text, "{hidden} more with --columns {all}");
        }
        text
    }

    fn rows(&self, terminal: bool) -> Vec<Row> {
        let cohorts = &self.answer.cohorts;
        let title = |later| match later {
            0 => ("size".to_owned(), false),
            _ => (format!("+{later}"), false),
        };
        let mut rows: Vec<Row> = vec![("cohort".into(), (0..self.columns).map(title).collect())];
        let are_dates = cohorts.iter().all(|cohort| date(&cohort.from).is_some());
        for (at, cohort) in cohorts.iter().enumerate() {
            let label = date(&cohort.from).filter(|_| are_dates);
            let label = visible(label.unwrap_or(&cohort.from), terminal).into_owned();
            let size = cohort.active.first().copied().unwrap_or(0);
            // The retention of an empty cohort is undefined, not 0%.
            let shown = if size == 0 { 1 } else { self.columns };
            let cells = cohort.active.iter().take(shown).enumerate();
            let cells = cells.map(|(later, active)| {
                let number = self.number(later, *active, size);
                (number, at + later >= self.whole)
            });
            rows.push((label, cells.collect()));
        }
        if self.whole > 1 && !self.args.counts {
            let averages = (0..self.columns).map(|later| (self.average(later), false));
            rows.push(("average".into(), averages.collect()));
        }
        rows
    }

    /// The size-weighted retention after `later` steps, over cohorts for which that bucket is
    /// complete.
    fn average(&self, later: usize) -> String {
        let cohorts = self.answer.cohorts.iter();
        let cohorts = cohorts.take(self.whole.saturating_sub(later));
        let sum = |at: usize| {
            let counts = cohorts.clone().filter_map(|cohort| cohort.active.get(at));
            counts.fold(0, |sum: u64, count| sum.saturating_add(*count))
        };
        match (later, sum(0)) {
            (0, _) | (_, 0) => String::new(),
            (_, size) => percentage(sum(later), size),
        }
    }

    fn number(&self, later: usize, active: u64, size: u64) -> String {
        if later == 0 || self.args.counts {
            HumanCount(active).to_string()
        } else {
            percentage(active, size)
        }
    }
}

/// Whether the end of the period truncates the last bucket.
fn is_last_cut(period: &PeriodArgs, cohorts: &[Cohort], now: Timestamp) -> Option<bool> {
    let end: Timestamp = cohorts.last()?.to.parse().ok()?;
    let later = end.checked_add(SignedDuration::from_mins(15)).ok()?;
    let from = period.start(now);
    let to = later.to_string();
    let asked = Asked {
        from: &from,
        to: Some(&to),
        step: Some(period.step.as_deref()?.parse().ok()?),
        zone: period.tz.as_ref(),
    };
    let longer = Schedule::new(Resolution::Quarter, asked, now.as_second());
    Some(longer.ok()?.boundaries().len() == cohorts.len() + 1)
}

fn percentage(active: u64, size: u64) -> String {
    let active = u128::from(active);
    let size = u128::from(size.max(1));
    match (200 * active + size) / (2 * size) {
        0 if active > 0 => "<1%".to_owned(),
        100 if active < size => ">99%".to_owned(),
        rounded => format!("{rounded}%"),
    }
}

/// Aligns the rows. Partial-bucket marks use the gap between columns, so that twelve months fit in
/// 80 characters.
fn aligned(rows: &[Row]) -> String {
    let labels = rows.iter().map(|(label, _)| label.chars().count());
    let labels = labels.max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|(_, cells)| cells.get(column));
        cells.map(|(number, _)| number.len()).max().unwrap_or(0)
    };
    let columns = rows.iter().map(|(_, cells)| cells.len()).max();
    let widths = Vec::from_iter((0..columns.unwrap_or(0)).map(width));
    let mut text = String::new();
    for (label, cells) in rows {
        let mut line = format!("{label:<labels$} ");
        for ((number, is_partial), width) in cells.iter().zip(&widths) {
            let mark = if *is_partial { '*' } else { ' ' };
            let _ = write!(line, " {number:>width$}{mark}");
        }
        let _ = writeln!(text, "{}", line.trim_end());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_never_round_to_0_or_100() {
        let of_1000 = [0, 1, 5, 334, 994, 999, 1000].map(|count| percentage(count, 1000));
        assert_eq!(of_1000, ["0%", "<1%", "1%", "33%", "99%", ">99%", "100%"]);
        assert_eq!(percentage(u64::MAX / 2, u64::MAX), "50%");
    }
}
