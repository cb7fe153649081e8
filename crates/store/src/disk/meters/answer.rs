//! Answers questions about readings from the rows of one commit.
//!
//! Invariant: a page reads only the tallies of its meter and period, and holds only the groups that
//! it answers. Rows are merged before they are looked at, so what was taken off is not seen.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::staged::read_record;
use crate::StoreError;
use crate::disk::memtable::meters::{Excerpt, Meters};
use crate::disk::run::Run;
use crate::disk::run::meter_row::{Dated, Section, Tally, past, tenant_of};
use crate::disk::run::row::{SEPARATOR, put_quarter, split};
use crate::disk::run::row_merge::{RowBuffer, RowMerge};
use crate::disk::run::row_reader::RowReader;
use headcount_model::{
    Aggregate, Cell, ErasedTenants, METER_NAMES_MAX, MeterPage, MeterQuestion, Metered, PageEnd,
    PageOf, TenantCells, TenantName, names_in, texts_in,
};

/// Gets the number of rows that were read so far, and tells whether to give up.
pub(crate) type GivesUp<'g> = &'g dyn Fn(u64) -> bool;

/// A question, with what memtables have of its answer.
pub(crate) struct Begun {
    question: MeterQuestion,
    erased: Arc<ErasedTenants>,
    /// They become `memory` at the first attempt.
    excerpts: Vec<Excerpt>,
    memory: Vec<RowBuffer>,
    /// The last tenant that all excerpts are whole for.
    horizon: Option<TenantName>,
    found: Metered,
}

/// The section from which a page is read: the coarsest that has what it needs.
fn section_of(asked: &PageOf) -> Section {
    match asked.aggregate.adds() {
        true if asked.by.is_empty() && asked.filter.is_empty() => Section::Total,
        true => Section::Group,
        false => Section::Point,
    }
}

impl Begun {
    /// `ids` is the number of ids of all readings.
    pub(crate) fn new(question: MeterQuestion, erased: Arc<ErasedTenants>, ids: u64) -> Self {
        Self {
            question,
            erased,
            excerpts: Vec::new(),
            memory: Vec::new(),
            horizon: None,
            found: Metered {
                ids,
                ..Metered::default()
            },
        }
    }

    /// Copies what it needs of a memtable.
    pub(crate) fn add(&mut self, meters: &Meters) {
        match &self.question {
            MeterQuestion::Page(asked) => {
                let (excerpt, last) = meters.for_page(asked, section_of(asked), &self.erased);
                self.horizon = self.horizon.take().into_iter().chain(last).min();
                self.excerpts.push(excerpt);
            }
            MeterQuestion::Names(tenant) => self.excerpts.push(meters.shapes(tenant)),
            MeterQuestion::Versions(tenant, hash) => {
                let record = meters.record(tenant.as_str(), hash);
                record
                    .into_iter()
                    .for_each(|it| self.found.versions.absorb(it));
            }
        }
    }

    /// Reads the rest; `None` if it gave up. It may be tried again.
    pub(crate) fn finish(
        &mut self,
        runs: &[Arc<Run>],
        gives_up: GivesUp<'_>,
    ) -> Result<Option<Metered>, StoreError> {
        self.memory
            .extend(self.excerpts.drain(..).flat_map(Excerpt::into_rows));
        let (mut found, shapes) = (self.found.clone(), RowMerge::sparse(runs, &self.memory));
        match &self.question {
            MeterQuestion::Names(tenant) | MeterQuestion::Versions(tenant, _)
                if self.erased.hides(tenant) =>
            {
                found.versions = Default::default()
            }
            MeterQuestion::Names(tenant) => add_names(shapes, tenant, &mut found)?,
            MeterQuestion::Versions(tenant, hash) => {
                for run in runs {
                    read_record(
                        &mut RowReader::new(run, 1),
                        tenant,
                        hash,
                        &mut found.versions,
                    )?;
                }
            }
            MeterQuestion::Page(asked) => {
                let quarters = asked.period.quarters();
                let dated = runs
                    .iter()
                    .filter(|run| run.rows.may_have_totals(&quarters));
                let mut tallies = Tallies {
                    asked,
                    rows: RowMerge::sparse(dated, &self.memory),
                    read: 0,
                    gives_up,
                };
                match self.page(shapes, &mut tallies) {
                    Ok(page) => found.page = page,
                    Err(Stop::GaveUp) => return Ok(None),
                    Err(Stop::Failed(error)) => return Err(error),
                }
            }
        }
        Ok(Some(found))
    }

    fn page(&self, mut shapes: RowMerge<'_>, tallies: &mut Tallies<'_>) -> Result<MeterPage, Stop> {
        let (asked, mut page) = (tallies.asked, MeterPage::default());
        let (tenants_max, mut groups_left) = asked.limits();
        let whole = |tenant| PageEnd {
            tenant,
            group: None,
        };
        for span in &asked.tenants {
            let start = asked.start_in(span).as_bytes();
            shapes.seek(&[&[Section::Shape as u8], start].concat())?;
            while let Some(tenant) = next_tenant(&shapes)?.filter(|it| span.has(it.as_str())) {
                tallies.count_row()?;
                if self.horizon.as_ref().is_some_and(|last| tenant > *last) {
                    break;
                }
                let prefix = Section::Shape.prefix(&[tenant.as_str(), &asked.meter]);
                shapes.seek(&prefix)?;
                let has_meter = shapes.within(&prefix).is_some() && !self.erased.hides(&tenant);
                shapes.seek(&past(Section::Shape.prefix(&[tenant.as_str()])))?;
                let after = asked.after.as_ref().filter(|it| it.tenant == tenant);
                if !has_meter || after.is_some_and(|it| it.group.is_none()) {
                    continue;
                } else if page.tenants.len() == tenants_max || groups_left == 0 {
                    page.end = page.tenants.keys().next_back().cloned().map(whole);
                    return Ok(page);
                }
                // One more tells whether the tenant continues.
                let cells = tallies.of(&tenant, after, groups_left + 1)?;
                let left = groups_left.checked_sub(cells.groups.len());
                page.tenants.insert(tenant, cells);
                let Some(left) = left else {
                    page.truncate(asked.limits());
                    return Ok(page);
                };
                groups_left = left;
            }
        }
        page.end = self.horizon.clone().map(whole);
        Ok(page)
    }
}

/// The tenant of the present row, if that is a shape.
fn next_tenant(shapes: &RowMerge<'_>) -> Result<Option<TenantName>, StoreError> {
    let key = shapes
        .row()
        .filter(|(key, _)| Section::of(key) == Some(Section::Shape));
    let name = |(key, _)| TenantName::new(str::from_utf8(tenant_of(key)).ok()?).ok();
    key.map(|row| name(row).ok_or_else(|| shapes.bad_row()))
        .transpose()
}

fn add_names(
    mut shapes: RowMerge<'_>,
    tenant: &TenantName,
    to: &mut Metered,
) -> Result<(), StoreError> {
    let (prefix, mut count) = (Section::Shape.prefix(&[tenant.as_str()]), 0);
    shapes.seek(&prefix)?;
    while let Some((rest, _)) = shapes.within(&prefix) {
        if count >= METER_NAMES_MAX {
            to.has_more_names = true;
            break;
        }
        let fields = str::from_utf8(rest)
            .ok()
            .and_then(|it| it.split_once(char::from(SEPARATOR)));
        let (meter, names) = fields.ok_or_else(|| shapes.bad_row())?;
        count += usize::from(!to.names.contains_key(meter));
        let known = to.names.entry(meter.to_owned()).or_default();
        count += names_in(names)
            .filter(|it| known.insert((*it).to_owned()))
            .count();
        shapes.advance()?;
    }
    Ok(())
}

enum Stop {
    GaveUp,
    Failed(StoreError),
}

impl From<StoreError> for Stop {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// Reads the tallies of ascending tenants.
struct Tallies<'t> {
    asked: &'t PageOf,
    rows: RowMerge<'t>,
    read: u64,
    gives_up: GivesUp<'t>,
}

impl Tallies<'_> {
    #[inline]
    fn count_row(&mut self) -> Result<(), Stop> {
        self.read += 1;
        match self.read.is_multiple_of(1 << 10) && (self.gives_up)(self.read) {
            true => Err(Stop::GaveUp),
            false => Ok(()),
        }
    }

    /// The buckets of a tenant, and its first groups after a page.
    fn of(
        &mut self,
        tenant: &TenantName,
        after: Option<&PageEnd>,
        groups_max: usize,
    ) -> Result<TenantCells, Stop> {
        let (asked, section) = (self.asked, section_of(self.asked));
        let mut sums = Sums {
            asked,
            buckets: vec![None; asked.period.buckets()],
            groups: BTreeMap::new(),
            groups_max,
            after: after
                .and_then(|it| it.group.as_ref())
                .map(|it| it.join("\0")),
            key: String::new(),
        };
        let prefix = section.prefix(&[tenant.as_str(), &asked.meter]);
        if section == Section::Total {
            self.add_shape(&prefix, &Selection::default(), &mut sums)?;
            return Ok(sums.finish());
        }
        self.rows.seek(&prefix)?;
        while let Some((rest, _)) = self.rows.within(&prefix) {
            let names = str::from_utf8(split(rest).0).map_err(|_| self.rows.bad_row())?;
            let shape = section.prefix(&[tenant.as_str(), &asked.meter, names]);
            if let Some(selection) = Selection::of(names, asked) {
                self.add_shape(&shape, &selection, &mut sums)?;
            }
            self.rows.seek(&past(shape))?;
            self.count_row()?;
        }
        Ok(sums.finish())
    }

    /// Adds the rows of the period whose keys begin with `prefix`.
    fn add_shape(
        &mut self,
        prefix: &[u8],
        selection: &Selection<'_>,
        sums: &mut Sums<'_>,
    ) -> Result<(), Stop> {
        let (period, mut first) = (&self.asked.period, prefix.to_vec());
        put_quarter(&mut first, period.quarters().start);
        self.rows.seek(&first)?;
        let (ends, mut bucket) = (&period.boundaries()[1..], 0);
        while let Some((rest, value)) = self.rows.within(prefix) {
            let row = Dated::decode(rest).zip(Tally::decode(value));
            let row = row.and_then(|(it, tally)| Some((str::from_utf8(it.texts).ok()?, it, tally)));
            let (texts, dated, tally) = row.ok_or_else(|| self.rows.bad_row())?;
            while ends.get(bucket).is_some_and(|end| *end <= dated.quarter) {
                bucket += 1;
            }
            if bucket == ends.len() {
                break;
            }
            let cell = match self.asked.aggregate {
                Aggregate::Sum => Some((0, tally.sum)),
                Aggregate::Count => Some((0, tally.count.into())),
                Aggregate::Max => dated.point.map(|(_, value)| (0, value)),
                Aggregate::Latest => dated.point,
            };
            sums.add(selection, texts, (bucket, cell));
            self.rows.advance()?;
            self.count_row()?;
        }
        Ok(())
    }
}

/// Where the readings of one shape have the dimensions that are asked for.
#[derive(Default)]
struct Selection<'s> {
    by: Vec<Option<usize>>,
    filter: Vec<(usize, &'s BTreeSet<String>)>,
}

impl<'s> Selection<'s> {
    /// `None` if no reading with these names passes the filter.
    fn of(names: &str, asked: &'s PageOf) -> Option<Self> {
        let place = |name: &String| names_in(names).position(|it| it == name);
        let mut filter = Vec::new();
        for (name, wanted) in &asked.filter {
            match place(name) {
                Some(at) => filter.push((at, wanted)),
                None => wanted.contains("").then_some(())?,
            }
        }
        let by = asked.by.iter().map(place).collect();
        Some(Self { by, filter })
    }
}

/// The buckets of a tenant and of its least groups. The key of a group has zeros between its
/// dimensions, so it sorts as they do.
struct Sums<'s> {
    asked: &'s PageOf,
    buckets: Vec<Cell>,
    groups: BTreeMap<String, Vec<Cell>>,
    groups_max: usize,
    after: Option<String>,
    key: String,
}

impl Sums<'_> {
    #[inline]
    fn add(&mut self, selection: &Selection<'_>, texts: &str, (bucket, cell): (usize, Cell)) {
        let text = |at: usize| texts_in(texts).nth(at).unwrap_or_default();
        if !selection
            .filter
            .iter()
            .all(|(at, wanted)| wanted.contains(text(*at)))
        {
            return;
        }
        let add =
            |cells: &mut [Cell]| cells[bucket] = self.asked.aggregate.of_both(cells[bucket], cell);
        add(&mut self.buckets);
        if selection.by.is_empty() {
            return;
        }
        self.key.clear();
        self.key.extend(
            selection
                .by
                .iter()
                .flat_map(|at| [at.map_or("", text), "\0"]),
        );
        self.key.pop();
        if let Some(cells) = self.groups.get_mut(&self.key) {
            return add(cells);
        }
        // A group that is displaced never returns: the greatest key only falls.
        let is_full = self.groups.len() >= self.groups_max;
        let is_beyond = is_full && self.groups.keys().next_back() < Some(&self.key);
        if !is_beyond && self.after.as_ref() < Some(&self.key) {
            is_full.then(|| self.groups.pop_last());
            add(self
                .groups
                .entry(self.key.clone())
                .or_insert(vec![None; self.buckets.len()]));
        }
    }

    fn finish(self) -> TenantCells {
        let key = |joined: String| joined.split('\0').map(str::to_owned).collect();
        TenantCells {
            buckets: self.buckets,
            groups: self
                .groups
                .into_iter()
                .map(|(it, cells)| (key(it), cells))
                .collect(),
        }
    }
}
