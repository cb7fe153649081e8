//! The checks that compare the rows of a load with each other: repeated ids, overlapping exports,
//! totals, currencies, and names that are spelt in two ways.
//!
//! Invariant: a check refuses only rows that would give a wrong total under one of their two
//! meanings, and names the flag for the other meaning. Memory is bounded.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use headcount_import::{FileReadError, ImportedReading, RowIds, Unit, says_total};
use indicatif::HumanCount;

use super::agreement::{Agreement, Disagreement};
use super::dated_totals::DatedTotals;
use super::files::SourceError;
use super::overlaps::{Differing, Overlaps};
use super::repeats::{Firsts, Repeats};
use super::sorting::{Clash, RowPlace};
use super::spellings::{self, NumericIds};
use super::{Load, LoadError};

const SHARED_ROW: &str = ". If the files are overlapping exports, give them as separate \
    arguments, as in exports/*, so that a shared row counts once. If they are the parts of one \
    export, add --parts, so that each row counts";

pub(super) struct Checks<'a> {
    load: &'a Load,
    /// The name of each file, and the first file of each argument, by their numbers.
    files: Vec<Arc<str>>,
    arguments: Vec<usize>,
    /// The spelling of each tenant, by its folded name.
    tenants: Agreement,
    ids: NumericIds,
    /// The unit of each tenant and meter, and the remedy for the latest one.
    units: (Agreement, &'static str),
    /// Of the current file.
    dated_totals: DatedTotals,
    /// The error for the first row of totals.
    total: Option<SourceError>,
    /// The number of files that had rows.
    files_with_rows: usize,
    /// For each named field, how many files lack it, and the error for the first.
    lacking_fields: BTreeMap<String, (usize, SourceError)>,
    row_ids: RowIds,
    /// The rows since the last [`Self::check`], if there are any that need the check.
    repeats: Option<Repeats>,
    overlaps: Option<Overlaps>,
}

fn temporary(error: io::Error) -> FileReadError {
    FileReadError::File(LoadError::Temporary(error).to_string())
}

impl<'a> Checks<'a> {
    pub(super) fn new(load: &'a Load) -> Self {
        Self {
            load,
            files: Vec::new(),
            arguments: Vec::new(),
            tenants: Agreement::new(spellings::may_coexist),
            ids: NumericIds::default(),
            units: (Agreement::new(|one, other| one == other), ""),
            dated_totals: DatedTotals::default(),
            total: None,
            files_with_rows: 0,
            lacking_fields: BTreeMap::new(),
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

    /// Ends a file. Its totals are only noted here, so that [`Self::check`] holds a pipe's last
    /// rows back.
    pub(super) fn end_file(&mut self, has_rows: bool) {
        self.files_with_rows += usize::from(has_rows);
        let found = std::mem::take(&mut self.dated_totals).refusal();
        let mut literals = self.load.args.literals.iter();
        if let Some((line, why)) = found.filter(|_| !literals.any(|it| says_total(it.as_bytes()))) {
            let error = self.error_at(self.place(line), why);
            self.total.get_or_insert(error);
        }
    }

    fn error_at(&self, place: RowPlace, why: String) -> SourceError {
        SourceError::new(
            &self.files[place.file as usize],
            FileReadError::Line(place.line, why),
        )
    }

    /// Notes that no row of the current file has a named field.
    pub(super) fn add_lacking_field(&mut self, line: u64, name: &str, why: &str) {
        let error = self.error_at(self.place(line), why.to_owned());
        let field = self.lacking_fields.entry(name.to_owned());
        field.or_insert((0, error)).0 += 1;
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

    /// Adds the id and the tenant of a row that a spreadsheet or a person may have changed.
    #[inline]
    pub(super) fn add_names(
        &mut self,
        line: u64,
        id: &str,
        tenant: &str,
    ) -> Result<(), FileReadError> {
        let args = &self.load.args;
        let place = self.place(line);
        self.ids.add(id, place, &args.literals);
        if args.tenant.is_some() || args.distinct_tenants {
            return Ok(());
        }
        let added = (self.tenants).add(tenant, (|| spellings::folded(tenant), tenant), place);
        self.refuse(added.map_err(temporary)?.map(spellings::clash))
    }

    pub(super) fn add_unit(&mut self, line: u64, unit: Unit<'_>) -> Result<(), FileReadError> {
        let Unit {
            tenant,
            meter,
            name,
            remedy,
        } = unit;
        let place = self.place(line);
        let key = || format!("{tenant}\t{meter}");
        let added = (self.units.0).add((tenant, meter, name), (key, name), place);
        self.units.1 = remedy;
        self.refuse(
            added
                .map_err(temporary)?
                .map(|found| self.unit_clash(found)),
        )
    }

    fn unit_clash(&self, found: Disagreement) -> Clash {
        let Disagreement {
            key,
            values: [unit, other],
            places,
        } = found;
        let remedy = self.units.1;
        let tenant = key.split('\t').next().unwrap_or_default();
        let words = [
            format!("the tenant {tenant:?} has an amount in {unit}, but one in {other}"),
            format!("; {remedy}"),
        ];
        Clash { places, words }
    }

    fn refuse(&self, clash: Option<Clash>) -> Result<(), FileReadError> {
        clash.map_or(Ok(()), |clash| Err(self.refusal(&clash).error))
    }

    /// Adds a reading. Returns its id, if that is made of its row.
    pub(super) fn add_reading(
        &mut self,
        line: u64,
        reading: &ImportedReading<'_>,
    ) -> Result<Option<String>, FileReadError> {
        let Load { args, amounts, .. } = self.load;
        let place = self.place(line);
        let is_void = self.load.is_void();
        if !reading.has_exact_names {
            self.add_names(line, reading.id, reading.tenant)?;
        }
        if !reading.columns.as_posted && !is_void {
            self.dated_totals.add(line, reading);
        }
        if !args.id_from_row {
            amounts.lock().add(reading);
            if !is_void {
                let repeats = self.repeats.get_or_insert_with(Repeats::new);
                repeats.add(reading, place).map_err(temporary)?;
            }
            return Ok(None);
        }
        let row = self.row_ids.next(place.file, line, reading.id)?;
        if let Some(other) = row.other_file.filter(|_| !args.parts) {
            let other = &self.files[other as usize];
            return Err(FileReadError::Line(
                line,
                format!("{other} has the same row{SHARED_ROW}"),
            ));
        }
        if row.is_shared {
            amounts.lock().shared += 1;
        } else {
            amounts.lock().add(reading);
        }
        if let Some(ms) = reading.time_ms.filter(|_| args.files.len() > 1 && !is_void) {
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
            // A void must accept the files of a wrong load.
            None if self.load.is_void() => Ok(()),
            None => self.fault_of_files().map_or(Ok(()), Err),
        }
    }

    fn fault_of_files(&mut self) -> Option<SourceError> {
        let mut lacking = None;
        for (name, (files, error)) in std::mem::take(&mut self.lacking_fields) {
            if files >= self.files_with_rows {
                lacking.get_or_insert(error);
            } else {
                // Some exporters omit null fields, so a part may lack one for good reasons.
                self.load.report.caution(&format!(
                    "no row has the field {name:?} in {files} of the files, such as {}",
                    error.file
                ));
            }
        }
        lacking
            .or(self.total.take())
            .or_else(|| Some(self.refusal(&self.ids.clash()?)))
    }

    fn find_clash(&mut self) -> io::Result<Option<Clash>> {
        let load = self.load;
        let mut repeat = None;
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
        let tenant = self.tenants.check()?.map(spellings::clash);
        let unit = self.units.0.check()?.map(|found| self.unit_clash(found));
        Ok(repeat.or(tenant).or(unit))
    }

    /// Refuses differing readings of one id, and warns of those that `--allow-conflicts` lets pass,
    /// or else of copies.
    fn judge(&self, Firsts { copy, differing }: Firsts) -> Option<Clash> {
        let args = &self.load.args;
        let is_differing = differing.is_some();
        let (id, places) = differing.or(copy)?;
        let left_out = self.load.amounts.lock().left_out_text();
        let other_ids = if args.value_columns.is_empty() {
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
            "All of them are copies or retries, so the totals are right unless equal rows are \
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
        self.error_at(*place, why)
    }
}
