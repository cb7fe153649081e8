//! Queries for counts to several counters of one node, which holds a replica of several partitions.
//!
//! Invariant: each query names its counter. Queries that follow each other with the same tenants
//! send them once, and a group that is short to send but long to answer is rejected.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

use super::{GROUP_QUERIES_MAX, NODE_GROUP_TENANTS_MAX, Request};
use crate::{CountsQuery, ReadRequirement};
use headcount_model::TenantName;
use headcount_replication::CounterName;

/// Queries for counts, each with the counter that it is meant for. They are answered one by one,
/// with [`CountsAnswers`](super::CountsAnswers). In the JSON, `tenants` of a query is an index:
///
/// ```json
/// {
///   "tenants": [["asd", "acme"]],
///   "queries": [
///     {"counter": "c1-p0", "tenants": 0, "demand": {…}},
///     {"counter": "c1-p3", "tenants": 0, "demand": {…}}
///   ]
/// }
/// ```
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(try_from = "GroupJson<'static>")]
pub struct NodeCountsGroup(pub Vec<(CounterName, Request<CountsQuery>)>);

#[derive(Serialize, Deserialize)]
struct GroupJson<'a> {
    tenants: Vec<Cow<'a, [TenantName]>>,
    queries: Vec<QueryJson<'a>>,
}

#[derive(Serialize, Deserialize)]
struct QueryJson<'a> {
    counter: Cow<'a, CounterName>,
    tenants: usize,
    #[serde(rename = "demand")]
    requirement: Cow<'a, ReadRequirement>,
}

impl Serialize for NodeCountsGroup {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut tenants = Vec::new();
        let mut queries = Vec::with_capacity(self.0.len());
        let mut last = None;
        for (counter, Request { query, requirement }) in &self.0 {
            let is_same = |last| Arc::ptr_eq(last, &query.0) || *last == query.0;
            if !last.replace(&query.0).is_some_and(is_same) {
                tenants.push(Cow::Borrowed(&*query.0));
            }
            queries.push(QueryJson {
                counter: Cow::Borrowed(counter),
                tenants: tenants.len() - 1,
                requirement: Cow::Borrowed(requirement),
            });
        }
        GroupJson { tenants, queries }.serialize(to)
    }
}

impl TryFrom<GroupJson<'_>> for NodeCountsGroup {
    type Error = &'static str;

    fn try_from(GroupJson { tenants, queries }: GroupJson<'_>) -> Result<Self, Self::Error> {
        if queries.len() > GROUP_QUERIES_MAX {
            return Err("too many queries in one request");
        }
        let tenants: Vec<Arc<[TenantName]>> = tenants.into_iter().map(Arc::from).collect();
        let query = |json: QueryJson<'_>| -> Result<_, Self::Error> {
            let tenants = tenants
                .get(json.tenants)
                .ok_or("the tenants do not exist")?;
            let request = Request {
                query: CountsQuery(Arc::clone(tenants)),
                requirement: json.requirement.into_owned(),
            };
            Ok((json.counter.into_owned(), request))
        };
        let queries: Vec<_> = queries.into_iter().map(query).collect::<Result<_, _>>()?;
        let counts = queries.iter().map(|(_, asked)| asked.query.0.len());
        if queries.len() > 1 && counts.sum::<usize>() > NODE_GROUP_TENANTS_MAX {
            Err("too many tenants in one request")
        } else {
            Ok(Self(queries))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::Message;
    use super::*;
    use headcount_replication::Epoch;

    fn asked(counter: u8, tenants: &[u8]) -> (CounterName, Request<CountsQuery>) {
        let tenant = |number| TenantName::new(&format!("t{number}")).expect("valid");
        let mut requirement = ReadRequirement::default();
        let epoch = Epoch(counter.into());
        requirement.batches.add(epoch, 7);
        let query = CountsQuery(tenants.iter().map(tenant).collect());
        let name = CounterName::new(&format!("c1-p{counter}")).expect("valid");
        (name, Request { query, requirement })
    }

    proptest! {
        #[test]
        fn a_node_group_survives_the_round_trip(
            queries in prop::collection::vec((0_u8..4, prop::collection::vec(0_u8..2, 0..3)), 0..9),
        ) {
            let queries = queries.iter().map(|(counter, tenants)| asked(*counter, tenants));
            let group = NodeCountsGroup(queries.collect());
            let decoded = NodeCountsGroup::decode(&group.encode()).expect("valid");
            prop_assert_eq!(decoded.0, group.0);
        }
    }

    #[test]
    fn tenants_are_sent_once_and_count_for_each_query() {
        let tenants = [1; NODE_GROUP_TENANTS_MAX / 2];
        let encoded = |queries| {
            let queries = (0..queries).map(|counter| asked(counter, &tenants));
            NodeCountsGroup(queries.collect()).encode()
        };
        assert!(encoded(3).len() < encoded(1).len() + 1_000);
        assert!(NodeCountsGroup::decode(&encoded(2)).is_ok());
        let refused = NodeCountsGroup::decode(&encoded(3)).expect_err("too long to answer");
        assert!(
            refused.to_string().contains("too many tenants"),
            "{refused}"
        );
    }
}
