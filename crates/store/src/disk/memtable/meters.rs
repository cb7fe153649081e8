//! The readings of a memtable, and what they add to meters and take off them.
//!
//! Invariant: the versions of an id are the union of its record here and those of older places. The
//! tallies are what its commits have changed.
//!
//! Shapes and totals are kept added up, so that a quota check walks nothing. Groups and points are
//! made of a log of shares when they are read or flushed, without any lock.

use std::collections::BTreeMap;
use std::ops::Bound;

use hashbrown::HashMap;

use crate::StoreError;
use crate::disk::run::meter_row::{Section, Share, Tally, past, put_record_key, put_versions};
use crate::disk::run::row::put_quarter;
use crate::disk::run::row_merge::{RowBuffer, RowMerge};
use crate::disk::run::writer::RunWriter;
use headcount_model::{ErasedTenants, ItemHash, PageOf, TenantName, Version, Versions};

/// Memory of a tenant, a record, a share and a sum, each without its text. Tables count as half
/// full. All but the first include their rows during a flush.
const TENANT_BYTES: usize = 450;
const RECORD_BYTES: usize = 120;
const SHARE_BYTES: usize = 130;
const SUM_BYTES: usize = 170;
/// What a second version adds to a record, which then has a tree of its meters.
const TREE_BYTES: usize = 400;
/// What a row takes in a run besides the texts in it.
const ROW_BYTES: usize = 24;

/// A version that begins or stops to count in the meter with this place among its own.
#[derive(Clone)]
pub(crate) struct Logged {
    version: Version,
    meter: u8,
    sign: i8,
}

impl Logged {
    pub(crate) fn new(meter: &str, version: &Version, sign: i8) -> Self {
        let place = version.meters().position(|it| it == meter);
        Self {
            version: version.clone(),
            meter: place.unwrap_or_default() as u8,
            sign,
        }
    }

    fn meter(&self) -> &str {
        self.version
            .meters()
            .nth(self.meter.into())
            .unwrap_or_default()
    }
}

#[derive(Clone, Default)]
struct OfTenant {
    records: HashMap<ItemHash, Versions>,
    shares: Vec<Logged>,
}

/// See the module documentation.
#[derive(Clone, Default)]
pub(crate) struct Meters {
    tenants: BTreeMap<TenantName, OfTenant>,
    /// The rows of shapes and totals.
    sums: BTreeMap<Box<[u8]>, Tally>,
    bytes: usize,
    run_bytes: usize,
    key: Vec<u8>,
}

/// A version of an id.
#[derive(Debug, Clone)]
pub(crate) struct Fact {
    pub(crate) tenant: TenantName,
    pub(crate) hash: ItemHash,
    pub(crate) version: Version,
}

impl Fact {
    pub(crate) fn id(&self) -> (&TenantName, ItemHash) {
        (&self.tenant, self.hash)
    }
}

impl Meters {
    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Its memory while it is flushed, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// About the most bytes that it takes in a run.
    pub(crate) fn run_bytes(&self) -> usize {
        self.run_bytes
    }

    pub(crate) fn record(&self, tenant: &str, hash: &ItemHash) -> Option<&Versions> {
        self.tenants.get(tenant)?.records.get(hash)
    }

    fn of(&mut self, tenant: &TenantName) -> &mut OfTenant {
        self.tenants.entry(tenant.clone()).or_insert_with(|| {
            self.bytes += TENANT_BYTES + tenant.as_str().len();
            OfTenant::default()
        })
    }

    /// Adds a fact to its record, and nothing to meters.
    pub(crate) fn keep(
        &mut self,
        Fact {
            tenant,
            hash,
            version,
        }: &Fact,
    ) {
        let record = self.of(tenant).records.entry(*hash).or_default();
        let tree = if record.is_empty() { 0 } else { TREE_BYTES };
        record.extend([version.clone()]);
        self.bytes += RECORD_BYTES + tree + tenant.as_str().len() + 2 * version.as_str().len();
        self.run_bytes += ROW_BYTES + tenant.as_str().len() + version.as_str().len();
    }

    pub(crate) fn count_logged(&mut self, tenant: &TenantName, share: &Logged) {
        self.count(tenant, share.meter(), &share.version, share.sign);
    }

    /// Adds a version to a meter, or takes it off.
    pub(crate) fn count(&mut self, tenant: &TenantName, meter: &str, version: &Version, sign: i8) {
        let share = Share::new(tenant.as_str(), meter, version, sign);
        for section in [Section::Shape, Section::Total] {
            let tally = share.row(section, &mut self.key);
            match self.sums.get_mut(&self.key[..]) {
                Some(sum) => sum.add(tally),
                None => {
                    self.bytes += SUM_BYTES + 2 * self.key.len();
                    self.run_bytes += ROW_BYTES + self.key.len();
                    self.sums.insert(self.key[..].into(), tally);
                }
            }
        }
        // Its group and its point.
        let rows_bytes = 2 * (tenant.as_str().len() + version.as_str().len());
        self.bytes += SHARE_BYTES + rows_bytes;
        self.run_bytes += rows_bytes;
        let logged = Logged::new(meter, version, sign);
        self.of(tenant).shares.push(logged);
    }

    /// Adds those of another memtable that `erased` does not hide.
    pub(crate) fn absorb(&mut self, other: &Self, erased: &ErasedTenants) {
        for (tenant, own) in other.tenants.iter().filter(|(it, _)| !erased.hides(it)) {
            for (hash, versions) in &own.records {
                for version in versions.all().into_iter().cloned() {
                    self.keep(&Fact {
                        tenant: tenant.clone(),
                        hash: *hash,
                        version,
                    });
                }
            }
            for share in &own.shares {
                self.count_logged(tenant, share);
            }
        }
    }

    /// Copies the rows of the tenants that `erased` does not hide: the records, or everything.
    pub(crate) fn excerpt(&self, erased: &ErasedTenants, with_tallies: bool) -> Excerpt {
        let mut excerpt = Excerpt::default();
        let tenants = || self.tenants.iter().filter(|(it, _)| !erased.hides(it));
        for (tenant, OfTenant { records, .. }) in tenants() {
            let records = records.iter().map(|(hash, it)| (*hash, it.clone()));
            excerpt.records.push((tenant.clone(), records.collect()));
        }
        if with_tallies {
            for section in [Section::Shape, Section::Total] {
                for (tenant, _) in tenants() {
                    self.copy_sums(section.prefix(&[tenant.as_str()]), None, &mut excerpt);
                }
            }
            excerpt.sections = &[Section::Group, Section::Point];
            excerpt
                .shares
                .extend(tenants().map(|(it, own)| (it.clone(), own.shares.clone())));
        }
        excerpt
    }

    /// Copies the shapes of a tenant.
    pub(crate) fn shapes(&self, tenant: &TenantName) -> Excerpt {
        let mut excerpt = Excerpt::default();
        self.copy_sums(
            Section::Shape.prefix(&[tenant.as_str()]),
            None,
            &mut excerpt,
        );
        excerpt
    }

    /// Copies what a page needs, whose buckets are read from `section`. It stops at a tenant beyond
    /// the page's limit, and then returns that one too.
    pub(crate) fn for_page(
        &self,
        asked: &PageOf,
        section: Section,
        erased: &ErasedTenants,
    ) -> (Excerpt, Option<TenantName>) {
        let (mut excerpt, mut found) = (Excerpt::default(), Vec::new());
        let of_spans = asked.tenants.iter().flat_map(|span| {
            let from = (Bound::Included(asked.start_in(span)), Bound::Unbounded);
            self.tenants
                .range::<str, _>(from)
                .take_while(|(it, _)| span.has(it.as_str()))
        });
        for (tenant, own) in of_spans.filter(|(it, _)| !erased.hides(it)) {
            let prefix = Section::Shape.prefix(&[tenant.as_str(), &asked.meter]);
            if self.copy_sums(prefix, None, &mut excerpt) {
                found.push((tenant, own));
            }
            if found.len() > asked.limits().0 {
                break;
            }
        }
        for (tenant, own) in &found {
            if section == Section::Total {
                let prefix = section.prefix(&[tenant.as_str(), &asked.meter]);
                self.copy_sums(prefix, Some(asked), &mut excerpt);
            } else {
                let shares = own.shares.iter().filter(|it| it.meter() == asked.meter);
                excerpt
                    .shares
                    .push(((*tenant).clone(), shares.cloned().collect()));
            }
        }
        excerpt.sections = match section {
            Section::Point => &[Section::Point],
            _ => &[Section::Group],
        };
        let last = found.get(asked.limits().0).map(|(it, _)| (*it).clone());
        (excerpt, last)
    }

    /// Copies the sums whose keys begin with `prefix`, and then have a time in the period that is
    /// `asked` for. Returns whether there are any.
    fn copy_sums(&self, mut prefix: Vec<u8>, asked: Option<&PageOf>, to: &mut Excerpt) -> bool {
        let mut end = prefix.clone();
        match asked.map(|it| it.period.quarters()) {
            Some(quarters) => {
                put_quarter(&mut prefix, quarters.start);
                put_quarter(&mut end, quarters.end);
            }
            None => end = past(end),
        }
        let before = to.sums.len();
        let range = (Bound::Included(&prefix[..]), Bound::Excluded(&end[..]));
        for (key, tally) in self.sums.range::<[u8], _>(range) {
            to.sums.push(key, |value| tally.put(value));
        }
        to.sums.len() > before
    }
}

/// A copy of a part of [`Meters`], by ascending tenants. It is quick to make; its rows are not.
#[derive(Default)]
pub(crate) struct Excerpt {
    records: Vec<(TenantName, Vec<(ItemHash, Versions)>)>,
    sums: RowBuffer,
    shares: Vec<(TenantName, Vec<Logged>)>,
    /// The sections in which the shares are wanted.
    sections: &'static [Section],
}

impl Excerpt {
    /// Whether it has no records.
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Its rows, in parts that each ascend.
    pub(crate) fn into_rows(self) -> [RowBuffer; 2] {
        let (mut rows, mut key) = (RowBuffer::default(), Vec::new());
        for (tenant, mut records) in self.records {
            records.sort_unstable_by_key(|(hash, _)| *hash);
            for (hash, versions) in records {
                put_record_key(tenant.as_str(), &hash, &mut key);
                rows.push(&key, |value| put_versions(&versions, value));
            }
        }
        for section in self.sections {
            for (tenant, shares) in &self.shares {
                let first = rows.len();
                for it in shares {
                    let share = Share::new(tenant.as_str(), it.meter(), &it.version, it.sign);
                    let tally = share.row(*section, &mut key);
                    rows.push(&key, |value| tally.put(value));
                }
                rows.sort_from(first);
            }
        }
        [rows, self.sums]
    }

    /// Appends its rows to a run.
    pub(crate) fn write(self, run: &mut RunWriter) -> Result<(), StoreError> {
        RowMerge::from(&[], &[], &self.into_rows())?.write(run)
    }
}
