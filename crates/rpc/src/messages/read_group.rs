//! Reports, meter reads or listings that are sent to one node together, and their outcomes.
//!
//! Invariant: the parts of a group share nothing. Each part is encoded and decoded separately, and
//! has its own counter, requirement, coverage and error.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::{GROUP_QUERIES_MAX, Message};
use crate::{Answer, Coverage, QueryError, ReadRequirement};
use headcount_model::Horizon;
use headcount_replication::CounterName;

/// A JSON array of [`GroupedQuery`] in a request, and of [`QueryOutcome`] in the response, in the
/// same order:
///
/// ```json
/// [{"counter": "c1-p0", "query": …, "demand": {…}}, {"counter": "c1-p3", …}]
/// [{"answer": {"cover": {…}, "value": …}}, null]
/// ```
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(try_from = "Vec<GroupPart>")]
pub struct ReadGroup(pub Vec<GroupPart>);

impl TryFrom<Vec<GroupPart>> for ReadGroup {
    type Error = &'static str;

    fn try_from(parts: Vec<GroupPart>) -> Result<Self, Self::Error> {
        if parts.len() > GROUP_QUERIES_MAX {
            return Err("too many queries in one request");
        }
        Ok(Self(parts))
    }
}

/// An encoded query or outcome, whose size is therefore known before it joins a group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GroupPart(Box<RawValue>);

impl GroupPart {
    /// Encodes a message.
    pub fn new(message: &impl Message) -> Self {
        Self(to_raw_value(message).unwrap_or_default())
    }

    /// `null`, in place of an outcome that is too slow or too large for its group. The client
    /// repeats the query alone.
    pub fn deferred() -> Self {
        Self(RawValue::NULL.to_owned())
    }

    /// Whether this part is [`Self::deferred`].
    pub fn is_deferred(&self) -> bool {
        self.0.get() == RawValue::NULL.get()
    }

    /// The encoded message.
    pub fn bytes(&self) -> &[u8] {
        self.0.get().as_bytes()
    }
}

/// One query of a [`ReadGroup`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupedQuery<'a, Q: Clone> {
    /// The counter that must answer.
    pub counter: Cow<'a, CounterName>,
    /// The query.
    pub query: Cow<'a, Q>,
    /// What the answer must cover.
    #[serde(rename = "demand")]
    pub requirement: ReadRequirement,
}

/// The result of one query of a [`ReadGroup`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryOutcome<V> {
    /// An [`Answer`].
    Answer {
        /// What the answer includes.
        cover: Coverage,
        /// The answer itself.
        value: V,
    },
    /// [`QueryError::Busy`].
    Busy,
    /// [`QueryError::Expired`].
    Expired(Horizon),
    /// [`QueryError::Store`].
    Store(String),
    /// [`QueryError::Unknown`].
    Unknown,
    /// [`QueryError::Unreachable`].
    Unreachable(String),
}

impl<V> From<Result<Answer<V>, QueryError>> for QueryOutcome<V> {
    fn from(result: Result<Answer<V>, QueryError>) -> Self {
        match result {
            Ok(Answer { coverage, value }) => Self::Answer {
                cover: coverage,
                value,
            },
            Err(QueryError::Busy) => Self::Busy,
            Err(QueryError::Expired(horizon)) => Self::Expired(horizon),
            Err(QueryError::Store(detail)) => Self::Store(detail),
            Err(QueryError::Unknown) => Self::Unknown,
            Err(QueryError::Unreachable(detail)) => Self::Unreachable(detail),
        }
    }
}

impl<V> From<QueryOutcome<V>> for Result<Answer<V>, QueryError> {
    fn from(outcome: QueryOutcome<V>) -> Self {
        match outcome {
            QueryOutcome::Answer { cover, value } => Ok(Answer {
                coverage: cover,
                value,
            }),
            QueryOutcome::Busy => Err(QueryError::Busy),
            QueryOutcome::Expired(horizon) => Err(QueryError::Expired(horizon)),
            QueryOutcome::Store(detail) => Err(QueryError::Store(detail)),
            QueryOutcome::Unknown => Err(QueryError::Unknown),
            QueryOutcome::Unreachable(detail) => Err(QueryError::Unreachable(detail)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::CountsQuery;
    use headcount_model::TenantName;
    use headcount_replication::Epoch;

    fn sent(parts: impl Iterator<Item = GroupPart>) -> Vec<GroupPart> {
        let encoded = ReadGroup(parts.collect()).encode();
        ReadGroup::decode(&encoded).expect("valid").0
    }

    fn results() -> impl Strategy<Value = Result<Answer<u64>, QueryError>> {
        let answer = |(life, barriers, value)| {
            let coverage = Coverage {
                life,
                barriers,
                ..Coverage::default()
            };
            Ok(Answer { coverage, value })
        };
        prop_oneof![
            any::<(u64, bool, u64)>().prop_map(answer),
            Just(Err(QueryError::Busy)),
            Just(Err(QueryError::Unknown)),
            Just(Err(QueryError::Expired(Horizon::at_ms(1 << 40)))),
            ".*".prop_map(|detail| Err(QueryError::Store(detail))),
            ".*".prop_map(|detail| Err(QueryError::Unreachable(detail))),
        ]
    }

    fn queries() -> impl Strategy<Value = GroupedQuery<'static, CountsQuery>> {
        ("c[0-9]", "[a-z\"é]{1,9}", any::<u128>()).prop_map(|(counter, tenant, epoch)| {
            let mut requirement = ReadRequirement::default();
            requirement.batches.add(Epoch(epoch), 7);
            let tenant = TenantName::new(&tenant).expect("valid");
            GroupedQuery {
                counter: Cow::Owned(CounterName::new(&counter).expect("valid")),
                query: Cow::Owned(CountsQuery([tenant].into())),
                requirement,
            }
        })
    }

    proptest! {
        #[test]
        fn queries_survive_the_round_trip(all in prop::collection::vec(queries(), 0..9)) {
            let parts = sent(all.iter().map(GroupPart::new));
            let decode = |part: &GroupPart| GroupedQuery::decode(part.bytes()).expect("valid");
            prop_assert_eq!(parts.iter().map(decode).collect::<Vec<_>>(), all);
        }

        #[test]
        fn outcomes_survive_the_round_trip(
            all in prop::collection::vec(prop::option::of(results()), 0..9),
        ) {
            let encode = |result| GroupPart::new(&QueryOutcome::<u64>::from(result));
            let parts = all.iter().map(|one| one.clone().map_or_else(GroupPart::deferred, encode));
            let decoded = sent(parts).into_iter().map(|part| {
                let outcome = || QueryOutcome::<u64>::decode(part.bytes()).expect("valid");
                (!part.is_deferred()).then(|| Result::from(outcome()))
            });
            prop_assert_eq!(decoded.collect::<Vec<_>>(), all);
        }
    }

    #[test]
    fn a_group_with_too_many_parts_is_rejected() {
        let encoded = |parts| ReadGroup(vec![GroupPart::deferred(); parts]).encode();
        assert!(ReadGroup::decode(&encoded(GROUP_QUERIES_MAX)).is_ok());
        assert!(ReadGroup::decode(&encoded(GROUP_QUERIES_MAX + 1)).is_err());
    }
}
