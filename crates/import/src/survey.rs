//! Finds the time formats that parse all rows of some files, not only the first.
//!
//! Invariant: a time rules a format out only if another format parses it, so a row that is simply
//! invalid decides nothing. Memory does not grow with the files.

use std::fmt;

use headcount_calendar::event_quarter;
use jiff::Timestamp;

use crate::Options;
use crate::quote::shown;
use crate::time::{Candidate, as_flags, fitting, simplest};

/// A time value and its location, kept as evidence for a message.
#[derive(Debug, Clone, Default)]
struct Witness {
    file: String,
    line: u64,
    /// The quoted value.
    time: String,
}

#[derive(Debug, Clone)]
struct Tried {
    candidate: Candidate,
    /// The first time value that this format can't parse.
    misfit: Option<Witness>,
    /// The first value that this format dates before 1980 or in the future. The row itself may be
    /// wrong, so outliers only break ties among formats that parse every value.
    outlier: Option<Witness>,
}

/// Tracks which formats fit the times seen so far. [`crate::survey()`] adds the times of a file.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    tried: Vec<Tried>,
    /// The value that started the search for a format. If `None`, `tried` holds `--time-format` and
    /// its variant with day and month swapped.
    first: Option<Witness>,
    /// The value that proves that only the swapped format fits a file.
    refusal: Option<Witness>,
    now: i64,
}

impl Survey {
    /// A check of `--time-format`, if its day and month could be swapped.
    #[must_use]
    pub fn of_order(options: &Options) -> Option<Self> {
        let given = options.time.as_ref()?.format.as_ref()?;
        let formats = [given.clone(), given.swapped()?];
        Some(Self::of(formats.map(|format| Candidate {
            date: format.as_str().to_owned(),
            format,
        })))
    }

    /// A search for the format of a file whose first time is `text`.
    pub(crate) fn of_formats(file: &str, line: u64, text: &str) -> Self {
        let mut candidates = fitting(text);
        // Also try the swapped formats that `text` rules out, to detect a file with both orders.
        for swap in Vec::from_iter(candidates.iter().filter_map(Candidate::swapped)) {
            if candidates
                .iter()
                .all(|candidate| candidate.format != swap.format)
            {
                candidates.push(swap);
            }
        }
        let mut survey = Self::of(candidates);
        survey.first = Some(witness(file, line, text));
        survey.take(file, line, text);
        survey
    }

    fn of(candidates: impl IntoIterator<Item = Candidate>) -> Self {
        let tried = candidates.into_iter().map(|candidate| Tried {
            candidate,
            misfit: None,
            outlier: None,
        });
        Self {
            tried: tried.collect(),
            now: Timestamp::now().as_second(),
            ..Self::default()
        }
    }

    pub(crate) fn take(&mut self, file: &str, line: u64, text: &str) {
        let is_likely = |seconds| event_quarter(seconds, self.now).is_ok();
        let formats = self.tried.iter().map(|tried| &tried.candidate.format);
        let read = formats.map(|format| Some(is_likely(format.read(text).ok()?.roughly())));
        let mut fits: Vec<Option<bool>> = read.collect();
        if fits.iter().all(Option::is_none) {
            // No format fits the time of day, but the date still shows the day/month order.
            let dates = self
                .tried
                .iter()
                .map(|tried| tried.candidate.format.has_date(text));
            fits = dates.map(|has_date| has_date.then_some(false)).collect();
        }
        let best = fits.iter().max().copied().flatten();
        for (tried, fit) in self.tried.iter_mut().zip(fits) {
            let against = match (fit, best) {
                (None, Some(_)) => &mut tried.misfit,
                (Some(false), Some(true)) => &mut tried.outlier,
                _ => continue,
            };
            against.get_or_insert_with(|| witness(file, line, text));
        }
    }

    /// Whether the rest of the file can't change the result.
    pub(crate) fn is_settled(&self) -> bool {
        match (&self.first, &self.tried[..]) {
            (None, [_, swap]) => swap.misfit.is_some() || self.refusal.is_some(),
            (_, tried) => tried.iter().all(|tried| tried.misfit.is_some()),
        }
    }

    /// Judges the day/month order per file, so that a correct file can't mask a swapped one.
    pub(crate) fn end_file(&mut self) {
        if self.first.is_some() {
            return;
        }
        if let ([given, swap], [only]) = (&self.tried[..], &self.allowed()[..])
            && only.format == swap.candidate.format
        {
            let against = given.misfit.clone().or(given.outlier.clone());
            self.refusal = self.refusal.take().or(against);
        }
        for tried in &mut self.tried {
            (tried.misfit, tried.outlier) = (None, None);
        }
    }

    fn allowed(&self) -> Vec<&Candidate> {
        let fitting = self.tried.iter().filter(|tried| tried.misfit.is_none());
        let has_likely = fitting.clone().any(|tried| tried.outlier.is_none());
        let allowed = fitting.filter(|tried| tried.outlier.is_none() || !has_likely);
        allowed.map(|tried| &tried.candidate).collect()
    }

    /// The file that can't be loaded with the present flags, if there is one. The survey's
    /// [`fmt::Display`] names the line and says why.
    #[must_use]
    pub fn refused_file(&self) -> Option<&str> {
        Some(&self.first.as_ref().or(self.refusal.as_ref())?.file)
    }

    fn advise(&self, first: &Witness, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: time {} is not guessed", first.line, first.time)?;
        let formats = simplest(self.allowed());
        if !formats.is_empty() {
            if formats.len() > 1 {
                f.write_str(", and the times that were read fit more than one order")?;
            }
            return write!(f, "; name its form with {}", as_flags(&formats));
        }
        f.write_str(", and no one format fits all times: compare it with")?;
        let others = self.tried.iter().filter_map(|tried| tried.misfit.as_ref());
        let mut others =
            Vec::from_iter(others.map(|misfit| (&misfit.file, misfit.line, &misfit.time)));
        others.retain(|(file, line, _)| (*file, *line) != (&first.file, first.line));
        others.sort();
        others.dedup();
        for (file, line, time) in others {
            write!(f, " {time} ({file}, line {line})")?;
        }
        f.write_str("; correct such rows, or load them apart from each other")
    }
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.first, &self.refusal, self.tried.last()) {
            (Some(first), ..) => self.advise(first, f),
            (_, Some(Witness { line, time, .. }), Some(swap)) => write!(
                f,
                "line {line}: time {time} is valid only with day and month swapped, and no row of \
                 the file speaks against that, so nothing was posted; use {}, or correct the row",
                as_flags(&simplest([&swap.candidate]))
            ),
            _ => Ok(()),
        }
    }
}

fn witness(file: &str, line: u64, text: &str) -> Witness {
    Witness {
        file: file.to_owned(),
        line,
        time: shown(text),
    }
}
