//! The query about readings.
//!
//! Invariant: an answer that fits has a cell for each bucket, and a dimension for each name in
//! `by`.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use crate::{Answer, Query, SCAN_TIME_MAX, Share};
use headcount_model::{Aggregate, MeterAnswer, MeterQuestion, Scope, TotalsOf};

/// Requests a page of a meter or of a list, the meters of a tenant, or the versions of an id.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "QueryJson<'static>")]
pub struct MeterQuery {
    /// The kind of query, with its parameters.
    pub question: MeterQuestion,
    /// The name of the API key that asks.
    pub key: Option<String>,
}

/// [`MeterQuestion::Totals`] travels as a look-up of its ids, with the scopes in `totals`. Release
/// 0.7 ignores that field, and so answers like a store that keeps none of the totals.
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
    /// The oldest release, as `(major, minor)`, whose counters can answer this query.
    #[must_use]
    pub fn min_version(&self) -> (u16, u16) {
        let page = self.question.page();
        let is_hashed = page.is_some_and(|page| page.aggregate.is_hashed());
        if is_hashed
            || matches!(
                self.question,
                MeterQuestion::ById(..) | MeterQuestion::Totals(_)
            )
        {
            (0, 6)
        } else if self.question.is_extended() {
            (0, 5)
        } else {
            (0, 4)
        }
    }

    /// Whether the answer normally needs no scan: a look-up of ids, or plain totals of one tenant.
    /// The first read of a running total does scan.
    #[must_use]
    pub fn is_quick(&self) -> bool {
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
            MeterQuestion::Names(_) | MeterQuestion::NamesIn(_) | MeterQuestion::List(_) => false,
        }
    }

    /// The fair-share bucket that this query's long scans are charged to.
    #[must_use]
    pub fn share(&self) -> Share {
        let tenant = self.question.tenant();
        let of_tenant = || tenant.cloned().map_or(Share::Listing, Share::Tenant);
        self.key.clone().map_or_else(of_tenant, Share::Key)
    }
}

impl Query for MeterQuery {
    type Value = MeterAnswer;

    const WORK_TIME_MAX: Duration = SCAN_TIME_MAX;

    fn fits(&self, answer: &Answer<MeterAnswer>) -> bool {
        let Some(asked) = self.question.page() else {
            return true;
        };
        let (buckets, by) = (asked.period.buckets(), asked.by.len());
        answer.value.page.tenants.values().all(|tenant| {
            let mut groups = tenant.groups.iter();
            tenant.buckets.len() == buckets
                && tenant.values.is_within(buckets, groups.len())
                && groups.all(|(key, cells)| (key.len(), cells.len()) == (by, buckets))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::Message;
    use headcount_model::{ItemHash, LimitMeasure, TenantName};

    #[test]
    fn release_0_7_takes_a_question_for_totals_as_a_look_up_of_its_ids() {
        #[derive(Serialize, Deserialize)]
        struct Released {
            question: MeterQuestion,
        }
        let (tenant, ids) = (TenantName::new("t").expect("valid"), [ItemHash::of_id("a")]);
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
