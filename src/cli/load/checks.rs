//! The checks that compare the rows of a load with each other: repeated ids, overlapping exports,
//! currencies, and tenants that are spelt in two ways.
//!
//! Invariant: a check refuses only rows that would give a wrong total under one of their two
//! meanings, and names the flag for the other meaning. Memory is bounded.

use std::io;
use std::sync::Arc;

use headcount_import::{ONE_CURRENCY, ReadError, Reading, RowIds};
use indicatif::HumanCount;

use super::files::SourceError;
use super::overlaps::{Differing, Overlaps};
use super::repeats::{Firsts, Repeats};
use super::sorting::{Clash, RowPlace};
use super::tenants::Tenants;
use super::{Load, LoadError};

const SHARED_ROW: &str = ". If the files are overlapping exports, give them as separate \
    arguments, as in exports/*, so that a shared row counts once. If they are the parts of one \
    export, add --parts, so that each row counts";

const BY_CURRENCY: &str = ". Or name the column of currencies with --dimension-column, and group \
    every total by it";

pub(super) struct Checks<'a> {
    load: &'a Load,
    /// The name of each file, and the first file of each argument, by their numbers.
    files: Vec<Arc<str>>,
    arguments: Vec<usize>,
    tenants: Option<Tenants>,
    /// The currency of each meter, or of a column of currencies, and the first row that shows it.
    currencies: Vec<(Option<String>, String, RowPlace)>,
    row_ids: RowIds,
    /// The rows since the last [`Self::check`], if there are any that need the check.
    repeats: Option<Repeats>,
    overlaps: Option<Overlaps>,
}

fn temporary(error: io::Error) -> ReadError {
    ReadError::File(LoadError::Temporary(error).to_string())
}

impl<'a> Checks<'a> {
    pub(super) fn new(load: &'a Load) -> Self {
        let has_tenants = load.args.tenant.is_none() && !load.args.distinct_tenants;
        Self {
            load,
            files: Vec::new(),
            arguments: Vec::new(),
            tenants: has_tenants.then(Tenants::new),
            currencies: Vec::new(),
            row_ids: RowIds::default(),
            repeats: None,
            overlaps: None,
        }
    }

    pub(super) fn begin_argument(&mut self) {
        self.arguments.push(self.files.len());
        self.row_ids.end_argument();
    }

    pub(super) fn begin_file(&mut self, name: &Arc<str>) {
        self.files.push(Arc::clone(name));
    }

    fn place(&self, line: u64) -> RowPlace {
        let [argument, file] =
            [self.arguments.len(), self.files.len()].map(|count| count as u32 - 1);
        RowPlace {
            argument,
            file,
            line,
        }
    }

    #[inline]
    pub(super) fn add_tenant(&mut self, line: u64, tenant: &str) -> Result<(), ReadError> {
        let place = self.place(line);
        let Some(tenants) = &mut self.tenants else {
            return Ok(());
        };
        match tenants.add(tenant, place).map_err(temporary)? {
            Some(clash) => Err(self.refusal(&clash).error),
            None => Ok(()),
        }
    }

    pub(super) fn add_currency(
        &mut self,
        line: u64,
        meter: Option<&str>,
        currency: &str,
    ) -> Result<(), ReadError> {
        let place = self.place(line);
        let mut known = self.currencies.iter();
        match known.find(|(name, ..)| name.as_deref() == meter) {
            None => (self.currencies).push((meter.map(str::to_owned), currency.to_owned(), place)),
            Some((_, first, _)) if *first == currency => {}
            Some((_, first, other)) => {
                let words = [
                    format!("the currency is {currency}, but {first}"),
                    format!("; {ONE_CURRENCY}{}", meter.map_or(BY_CURRENCY, |_| "")),
                ];
                return Err(self
                    .refusal(&Clash {
                        places: [place, *other],
                        words,
                    })
                    .error);
            }
        }
        Ok(())
    }

    /// Adds a reading. Returns its id, if that is made of its row.
    pub(super) fn add_reading(
        &mut self,
        line: u64,
        reading: &Reading<'_>,
    ) -> Result<Option<String>, ReadError> {
        self.add_tenant(line, reading.tenant)?;
        let (
            Load {
                args,
                target,
                amounts,
                ..
            },
            place,
        ) = (self.load, self.place(line));
        if !args.id_from_row {
            amounts.lock().add(reading);
            if !target.is_void() {
                let repeats = self.repeats.get_or_insert_with(Repeats::new);
                repeats.add(reading, place).map_err(temporary)?;
            }
            return Ok(None);
        }
        let row = self.row_ids.next(place.file, line, reading.id)?;
        if let Some(other) = row.other_file.filter(|_| !args.parts) {
            let other = &self.files[other as usize];
            return Err(ReadError::Line(
                line,
                format!("{other} has the same row{SHARED_ROW}"),
            ));
        }
        if row.is_shared {
            amounts.lock().shared += 1;
        } else {
            amounts.lock().add(reading);
        }
        if let Some(ms) = reading
            .time_ms
            .filter(|_| args.files.len() > 1 && !target.is_void())
        {
            let overlaps = self.overlaps.get_or_insert_with(Overlaps::new);
            (overlaps.add(place.argument, reading.tenant, ms, &row.id)).map_err(temporary)?;
        }
        Ok(Some(row.id))
    }

    /// Compares the rows since the last call.
    pub(super) fn check(&mut self) -> Result<(), SourceError> {
        self.load.report.progress.set_message("comparing the rows");
        let clash = self.find_clash();
        self.load.report.progress.set_message("");
        match clash.map_err(|error| SourceError::new("the comparison of rows", temporary(error)))? {
            Some(clash) => Err(self.refusal(&clash)),
            None => Ok(()),
        }
    }

    fn find_clash(&mut self) -> io::Result<Option<Clash>> {
        let (load, mut repeat) = (self.load, None);
        if let Some(repeats) = self.repeats.take() {
            let mut amounts = load.amounts.lock().clone();
            let firsts = repeats.finish(&mut amounts, || load.check_stop().is_err())?;
            // Rows that were compared apart, a pipe's after the files', may still share ids.
            amounts.all_compared = Some(firsts.is_some() && amounts.all_compared.is_none());
            *load.amounts.lock() = amounts;
            repeat = firsts.and_then(|firsts| self.judge(firsts));
        }
        let overlaps = self.overlaps.take().filter(|_| load.check_stop().is_ok());
        if let Some(Differing {
            times,
            first,
            argument,
        }) = overlaps.map_or(Ok(None), Overlaps::finish)?
        {
            load.report.caution(&format!(
                "{}: it and an earlier argument have different rows at {} of their common times, \
                 first at {}. All of these count, so a row with a restated cell counts twice; if \
                 there are such, load only the latest export of each time",
                self.files[self.arguments[argument as usize]],
                HumanCount(times),
                load.args.shown_time(first)
            ));
        }
        match &mut self.tenants {
            Some(tenants) if repeat.is_none() => tenants.check(),
            _ => Ok(repeat),
        }
    }

    /// Refuses differing readings of one id, and warns of those that `--allow-conflicts` lets pass,
    /// or else of exact copies.
    fn judge(&self, Firsts { copy, differing }: Firsts) -> Option<Clash> {
        let (args, is_differing) = (&self.load.args, differing.is_some());
        let (id, places) = differing.or(copy)?;
        let left_out = self.load.amounts.lock().left_out_text();
        let other_ids = if args.as_posted.0 {
            "give each its own id"
        } else {
            "use --id-from-row, or an id of several columns, as in --id-column invoice,line"
        };
        let remedy = if is_differing {
            format!(
                "If each row is to count, {other_ids}. If one row corrects the other, it needs a \
                 greater revision, as by --revision-column. --allow-conflicts keeps the earliest \
                 reading, or the least"
            )
        } else {
            "All of them are exact copies, so the totals are right unless equal rows are \
             different readings"
                .to_owned()
        };
        let kind = if is_differing {
            "differs from"
        } else {
            "equals"
        };
        let words = [
            format!("the id {id:?} repeats, and its reading {kind} that"),
            format!(". An id counts once, which leaves out {left_out}. {remedy}"),
        ];
        let clash = Clash { places, words };
        if is_differing && !args.allow_conflicts {
            return Some(clash);
        }
        self.load.report.caution(&self.refusal(&clash).to_string());
        None
    }

    fn refusal(
        &self,
        Clash {
            places: [place, other],
            words: [before, after],
        }: &Clash,
    ) -> SourceError {
        let file = |place: &RowPlace| &*self.files[place.file as usize];
        let of_file = (place.file != other.file).then(|| format!(" of {}", file(other)));
        let why = format!(
            "{before} on line {}{}{after}",
            other.line,
            of_file.unwrap_or_default()
        );
        SourceError::new(file(place), ReadError::Line(place.line, why))
    }
}
