//! Finds bills that are wrong because a sender has omitted a dimension or a report.
//!
//! Invariant: only the closing that bills an omission warns of it, so a tenant that has left causes
//! one warning.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use headcount_model::Decimal;

use crate::bill::draft::Draft;
use crate::format::charge::ChargeMeasure;
use crate::format::index::StretchRecord;
use crate::schedule::periods::Periods;

/// The maximum number of tenants that a warning names.
const NAMED_TENANTS_MAX: usize = 20;

/// A number for each tenant.
type ByTenant = BTreeMap<String, Decimal>;

/// The omissions of a closing. A charge is identified by its text.
pub(crate) struct Omissions {
    /// The number of the period that is being closed.
    newest: usize,
    /// For each `latest` charge, the previous period's values of the tenants without a new reading.
    unreported: BTreeMap<String, ByTenant>,
    /// For each `distinct` charge, how many newly billed readings lack the dimension.
    uncounted: BTreeMap<String, ByTenant>,
}

fn add(tenants: &mut ByTenant, tenant: &str, amount: Decimal) {
    let sum = tenants.remove(tenant).unwrap_or_default() + amount;
    if sum != Decimal::ZERO {
        tenants.insert(tenant.to_owned(), sum);
    }
}

/// Names the tenants with the greatest numbers.
fn name_greatest(tenants: &ByTenant) -> String {
    let mut all: Vec<_> = tenants.iter().collect();
    all.sort_by_key(|(_, number)| Reverse(**number));
    let named: Vec<_> = (all.iter().take(NAMED_TENANTS_MAX))
        .map(|(tenant, number)| format!("{tenant:?} ({number})"))
        .collect();
    match all.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

impl Omissions {
    pub(crate) fn new(periods: &Periods) -> Self {
        let newest = periods.newest();
        let latest = periods[newest]
            .charges()
            .filter(|charge| charge.measure == ChargeMeasure::Latest);
        Self {
            newest,
            unreported: latest
                .map(|charge| (charge.text.to_owned(), ByTenant::new()))
                .collect(),
            uncounted: BTreeMap::new(),
        }
    }

    /// Adds a record of an earlier closing. Those must all precede the drafts.
    pub(crate) fn add_record(&mut self, record: &StretchRecord) {
        for (text, tenants) in &mut self.unreported {
            if record.period + 1 == self.newest
                && let Some(value) = record.measures.get(text)
            {
                add(tenants, &record.tenant, *value);
            }
        }
    }

    pub(crate) fn add_draft(&mut self, tenant: &str, draft: &Draft) {
        draft
            .records
            .iter()
            .for_each(|record| self.add_record(record));
        for charge in &draft.reported {
            if let Some(tenants) = self.unreported.get_mut(charge) {
                tenants.remove(tenant);
            }
        }
        for (charge, readings) in &draft.uncounted {
            add(
                self.uncounted.entry(charge.clone()).or_default(),
                tenant,
                (*readings).into(),
            );
        }
    }

    /// Expects no reading from a tenant that is erased.
    pub(crate) fn forget(&mut self, tenant: &str) {
        for tenants in self.unreported.values_mut() {
            tenants.remove(tenant);
        }
    }

    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let uncounted = self.uncounted.iter().map(|(charge, tenants)| {
            format!(
                "{charge:?} does not count readings that lack its dimension; check what the sender \
                 calls the dimension, and correct the readings. Such readings by tenant: {}",
                name_greatest(tenants)
            )
        });
        let unreported = self
            .unreported
            .iter()
            .filter(|(_, tenants)| !tenants.is_empty());
        let unreported = unreported.map(|(charge, tenants)| {
            format!(
                "{charge:?} bills 0 for tenants without a reading in this period; post the value \
                 in every period. Their values in the previous period: {}",
                name_greatest(tenants)
            )
        });
        uncounted.chain(unreported)
    }
}
