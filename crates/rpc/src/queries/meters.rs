//! The query about readings.
//!
//! Invariant: an answer that fits has a cell for each bucket, and a dimension for each name in
//! `by`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use crate::query::{Grouping, Query, SCAN_TIME_MAX, Share, Subject};
use crate::requirement::ReadRequirement;
use crate::sizes;
use headcount_model::{
    Aggregate, DISTINCT_PAIRS_MAX, Decimal, ItemHash, MeterAnswer, MeterQuestion, Partition,
    Partitioning, Scope, TenantName, TotalsOf,
};

/// Requests a page of a meter or of a list, the meters of a tenant, or the versions of an id.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "QueryJson<'static>")]
pub struct MeterQuery {
    /// The kind of query, with its parameters.
    pub question: MeterQuestion,
    /// The name of the API key that asks.
    pub key: Option<String>,
}

/// [`MeterQuestion::Totals`] travels as a look-up of its ids, with the scopes in `totals`.
#[derive(Serialize, Deserialize)]
struct QueryJson<'a> {
    question: Cow<'a, MeterQuestion>,
    key: Option<Cow<'a, str>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    totals: Option<Vec<Cow<'a, Scope>>>,
}

impl Serialize for MeterQuery {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (question, totals) = match &self.question {
            MeterQuestion::Totals(asked) => {
                let ids = MeterQuestion::ById(asked.tenant.clone(), asked.ids.clone());
                let scopes = asked.scopes.iter().map(|scope| Cow::Borrowed(&**scope));
                (Cow::Owned(ids), Some(scopes.collect()))
            }
            question => (Cow::Borrowed(question), None),
        };
        let key = self.key.as_deref().map(Cow::Borrowed);
        QueryJson {
            question,
            key,
            totals,
        }
        .serialize(to)
    }
}

impl From<QueryJson<'_>> for MeterQuery {
    fn from(json: QueryJson<'_>) -> Self {
        let question = match (json.question.into_owned(), json.totals) {
            (MeterQuestion::ById(tenant, ids), Some(scopes)) => {
                let scopes = scopes.into_iter().map(Cow::into_owned).map(Arc::new);
                MeterQuestion::Totals(Arc::new(TotalsOf::new(tenant, scopes.collect(), ids)))
            }
            (question, _) => question,
        };
        let key = json.key.map(Cow::into_owned);
        Self { question, key }
    }
}

impl MeterQuery {
    /// How a node answers several of these queries in one request.
    pub const GROUPS: Grouping = Grouping {
        path: "/internal/v1/node/meters",
        tick: Duration::from_millis(5),
        // A cold tenant is scanned in every partition, and deferring a scan wastes its work.
        extension_max: Duration::from_secs(1),
    };

    /// The fair-share bucket that this query's long scans are charged to.
    pub fn share(&self) -> Share {
        let tenant = self.question.tenant();
        let of_tenant = || tenant.cloned().map_or(Share::Listing, Share::Tenant);
        self.key.clone().map_or_else(of_tenant, Share::Key)
    }
}

/// Those of a tenant's `ids` that belong to `partition`.
fn ids_in(
    (partitioning, partition): (Partitioning, Partition),
    tenant: &TenantName,
    ids: &BTreeSet<ItemHash>,
) -> BTreeSet<ItemHash> {
    let partitioning = partitioning.of_tenant(tenant.as_str());
    let own = ids.iter().filter(|id| partitioning.of(id) == partition);
    own.copied().collect()
}

impl Query for MeterQuery {
    type Value = MeterAnswer;

    const PATH: &'static str = "/internal/v1/meters";
    const GROUPING: Option<Grouping> = Some(Self::GROUPS);
    const WORK_TIME_MAX: Duration = SCAN_TIME_MAX;

    fn fits(&self, answer: &MeterAnswer) -> bool {
        let Some(asked) = self.question.page() else {
            return true;
        };
        let buckets = asked.period.buckets();
        let by = asked.by.len();
        answer.page.tenants.values().all(|tenant| {
            let mut groups = tenant.groups.iter();
            tenant.buckets.len() == buckets
                && tenant.values.is_within(buckets, groups.len())
                && (asked.allows_counts() || !tenant.values.is_counted())
                && groups
                    .all(|(key, cells)| (key.split('\0').count(), cells.len()) == (by, buckets))
        })
    }

    /// Picks the answer with the most ids, not the highest sum: a correction may lower a sum.
    fn combine(&self, chosen: Vec<MeterAnswer>, others: &[MeterAnswer]) -> MeterAnswer {
        let horizons = chosen.iter().chain(others).map(|answer| answer.horizon);
        let horizon = horizons.max().unwrap_or_default();
        let fullest = (chosen.into_iter()).max_by_key(|answer| (answer.ids, answer.horizon));
        MeterAnswer {
            horizon,
            ..fullest.unwrap_or_default()
        }
    }

    fn concerns(&self, partitioning: Partitioning, partition: Partition) -> bool {
        match &self.question {
            MeterQuestion::Versions(tenant, hash) => {
                partitioning.of_tenant(tenant.as_str()).of(hash) == partition
            }
            MeterQuestion::ById(tenant, ids) => {
                ids.is_empty() || !ids_in((partitioning, partition), tenant, ids).is_empty()
            }
            MeterQuestion::Page(_)
            | MeterQuestion::PageBetween(_)
            | MeterQuestion::Names(_)
            | MeterQuestion::NamesIn(_)
            | MeterQuestion::ByIds(_)
            | MeterQuestion::Totals(_)
            | MeterQuestion::Reserving(..)
            | MeterQuestion::Flushed(_)
            | MeterQuestion::Lists(_)
            | MeterQuestion::List(_) => true,
        }
    }

    fn narrowed(&self, partitioning: Partitioning, partition: Partition) -> Option<Self> {
        let own = |tenant, ids| ids_in((partitioning, partition), tenant, ids);
        let question = match &self.question {
            MeterQuestion::ById(tenant, ids) => {
                MeterQuestion::ById(tenant.clone(), own(tenant, ids))
            }
            MeterQuestion::ByIds(all) => {
                let each = all.iter().map(|(of, ids)| (of.clone(), own(of, ids)));
                MeterQuestion::ByIds(each.filter(|(_, ids)| !ids.is_empty()).collect())
            }
            MeterQuestion::Totals(asked) => {
                let TotalsOf {
                    tenant,
                    scopes,
                    ids,
                    ..
                } = &**asked;
                let own = TotalsOf::new(tenant.clone(), scopes.clone(), own(tenant, ids));
                MeterQuestion::Totals(Arc::new(own))
            }
            _ => return None,
        };
        let key = self.key.clone();
        Some(Self { question, key })
    }

    fn is_sequential(&self) -> bool {
        self.question
            .page()
            .is_some_and(|asked| asked.members_max() == DISTINCT_PAIRS_MAX)
    }

    fn is_settled(&self, found: &MeterAnswer) -> bool {
        self.question.tenant().is_some() && found.page.too_large.is_some()
    }

    fn counts_any(&self, found: &MeterAnswer, is_selected: impl Fn(&TenantName) -> bool) -> bool {
        match &self.question {
            MeterQuestion::Page(_) | MeterQuestion::PageBetween(_) => found
                .page
                .tenants
                .keys()
                .chain(&found.page.too_large)
                .any(is_selected),
            MeterQuestion::List(asked) => !found.list.is_blank() && is_selected(&asked.tenant),
            MeterQuestion::Lists(_) => found.lists.0.keys().any(is_selected),
            MeterQuestion::ById(tenant, _) => !found.by_id.is_empty() && is_selected(tenant),
            MeterQuestion::ByIds(_) => found.of_tenants.keys().any(is_selected),
            MeterQuestion::Totals(asked) => {
                let mut totals = found.totals.iter().flatten();
                (!found.by_id.is_empty() || totals.any(|total| *total != Decimal::ZERO))
                    && is_selected(&asked.tenant)
            }
            // The answer does not say which tenant each name belongs to.
            MeterQuestion::NamesIn(_) | MeterQuestion::Flushed(_) => false,
            MeterQuestion::Reserving(..) => found.reserving.iter().any(is_selected),
            MeterQuestion::Names(tenant) => !found.names.is_empty() && is_selected(tenant),
            MeterQuestion::Versions(tenant, _) => {
                !(found.versions.is_empty() && found.expired.is_empty()) && is_selected(tenant)
            }
        }
    }

    fn sum(&self, answers: Vec<MeterAnswer>) -> MeterAnswer {
        MeterAnswer::sum(answers, &self.question)
    }

    /// Whether the answer normally needs no scan: a look-up of ids, or plain totals of one tenant.
    /// The first read of a running total does scan.
    fn is_quick(&self) -> bool {
        match &self.question {
            MeterQuestion::Versions(..) | MeterQuestion::ById(..) | MeterQuestion::Totals(_) => {
                true
            }
            MeterQuestion::Page(asked) | MeterQuestion::PageBetween(asked) => {
                matches!(asked.aggregate, Aggregate::Sum | Aggregate::Count)
                    && asked.by.is_empty()
                    && asked.filter.is_empty()
                    && self.question.tenant().is_some()
            }
            MeterQuestion::Names(_)
            | MeterQuestion::NamesIn(_)
            | MeterQuestion::ByIds(_)
            | MeterQuestion::Reserving(..)
            | MeterQuestion::Flushed(_)
            | MeterQuestion::Lists(_)
            | MeterQuestion::List(_) => false,
        }
    }

    fn is_large(&self) -> bool {
        self.question.is_large()
    }

    fn rows(answer: &MeterAnswer) -> usize {
        sizes::rows_of_page(&answer.page) + answer.list.entries.len() + sizes::names(&answer.names)
    }

    fn subject(&self, requirement: &ReadRequirement) -> Option<Subject> {
        let is_grouped = self.is_quick() && requirement.barriers.is_empty();
        let tenant = self.question.tenant().filter(|_| is_grouped);
        tenant.cloned().map(Subject::Meters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::Message;
    use headcount_model::LimitMeasure;

    #[test]
    fn a_question_for_totals_travels_as_a_look_up_of_its_ids() {
        #[derive(Serialize, Deserialize)]
        struct Released {
            question: MeterQuestion,
        }
        let tenant = TenantName::new("t").expect("valid");
        let ids = [ItemHash::of_id("a")];
        let filter = [("user".to_owned(), ["ann".to_owned()].into())];
        let scope = Scope::new("m".into(), LimitMeasure::Sum, [1, 2], filter.into());
        let asked = TotalsOf::new(tenant.clone(), vec![scope.into()], ids.into());
        let query = MeterQuery {
            question: MeterQuestion::Totals(asked.into()),
            key: Some("app".into()),
        };
        assert_eq!(MeterQuery::decode(&query.encode()).expect("valid"), query);
        let released = Released::decode(&query.encode()).expect("valid");
        assert_eq!(released.question, MeterQuestion::ById(tenant, ids.into()));
    }
}
