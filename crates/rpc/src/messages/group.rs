//! Queries for counts that are sent together, and their answers.
//!
//! Invariant: equal requirements and equal coverages of a group are sent once. A group that is
//! short to send but large in memory is rejected.

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};

use super::{GROUP_EPOCHS_MAX, GROUP_QUERIES_MAX, Request};
use crate::requirement::wait_ms;
use crate::{
    AllEpochs, Answer, Counts, CountsQuery, Coverage, QueryError, ReadRequirement, Revision,
};
use headcount_model::TenantName;
use headcount_replication::{BatchId, Requirement};

/// How many of the previous coverages are compared to find an equal one: queries that are answered
/// together usually see the same commit.
const COVERAGES_COMPARED: usize = 8;

/// Queries for counts that are sent together and answered one by one. In the JSON, `requirement` is
/// an index:
///
/// ```json
/// {
///   "requirements": [[{"partition": 0, "epoch": "…", "prefix": 4, "beyond": [[6, 7]]}]],
///   "queries": [
///     {
///       "tenants": ["asd"], "requirement": 0, "barriers": [], "wait_ms": 0,
///       "whole_position": false
///     }
///   ]
/// }
/// ```
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(try_from = "GroupJson<'static>")]
pub struct CountsGroup(pub Vec<Request<CountsQuery>>);

#[derive(Serialize, Deserialize)]
struct GroupJson<'a> {
    requirements: Vec<Cow<'a, Requirement>>,
    queries: Vec<QueryJson<'a>>,
}

#[derive(Serialize, Deserialize)]
struct QueryJson<'a> {
    tenants: Cow<'a, [TenantName]>,
    requirement: usize,
    barriers: Cow<'a, [BatchId]>,
    #[serde(rename = "wait_ms", with = "wait_ms")]
    wait: Duration,
    whole_position: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since: Option<Revision>,
    #[serde(rename = "cold", default, skip_serializing_if = "AllEpochs::is_listed")]
    all_epochs: AllEpochs,
}

impl Serialize for CountsGroup {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut requirements = Vec::new();
        let queries = self
            .0
            .iter()
            .map(|Request { query, requirement }| QueryJson {
                tenants: Cow::Borrowed(&query.0),
                requirement: index_of(&requirement.batches, &mut requirements, usize::MAX),
                barriers: Cow::Borrowed(&requirement.barriers),
                wait: requirement.wait,
                whole_position: requirement.whole_position,
                since: requirement.since,
                all_epochs: requirement.all_epochs,
            });
        let queries = queries.collect();
        GroupJson {
            requirements,
            queries,
        }
        .serialize(to)
    }
}

/// The index of `value` in `all`, where it is added unless it equals one of the `last` entries.
fn index_of<'a, T: Clone + PartialEq>(
    value: &'a T,
    all: &mut Vec<Cow<'a, T>>,
    last: usize,
) -> usize {
    let mut recent = all.iter().enumerate().rev().take(last);
    match recent.find(|(_, other)| other.as_ref() == value) {
        Some((at, _)) => at,
        None => {
            all.push(Cow::Borrowed(value));
            all.len() - 1
        }
    }
}

impl TryFrom<GroupJson<'_>> for CountsGroup {
    type Error = &'static str;

    fn try_from(group: GroupJson<'_>) -> Result<Self, Self::Error> {
        if group.queries.len() > GROUP_QUERIES_MAX {
            return Err("too many queries in one request");
        }
        let required = |query: &QueryJson<'_>| group.requirements.get(query.requirement);
        check_epochs(
            group
                .queries
                .iter()
                .map(|query| required(query).map(AsRef::as_ref)),
        )?;
        let query = |json: QueryJson<'_>| {
            let batches = group.requirements.get(json.requirement);
            Ok(Request {
                query: CountsQuery(json.tenants.into()),
                requirement: ReadRequirement {
                    batches: batches
                        .ok_or("the requirement does not exist")?
                        .clone()
                        .into_owned(),
                    barriers: json.barriers.into_owned(),
                    wait: json.wait,
                    whole_position: json.whole_position,
                    since: json.since,
                    all_epochs: json.all_epochs,
                },
            })
        };
        let queries = group.queries.into_iter().map(query);
        queries.collect::<Result<_, _>>().map(Self)
    }
}

/// Rejects a group whose queries or answers use requirements that have too many epochs together.
fn check_epochs<'a>(
    used: impl ExactSizeIterator<Item = Option<&'a Requirement>>,
) -> Result<(), &'static str> {
    let is_alone = used.len() <= 1;
    let total = used.flatten().try_fold(0_usize, |total, requirement| {
        let total = total + requirement.iter().count();
        (total <= GROUP_EPOCHS_MAX).then_some(total)
    });
    if is_alone || total.is_some() {
        Ok(())
    } else {
        Err("too many epochs in one group")
    }
}

/// The answers to a [`CountsGroup`], in its order. In the JSON, `cover` is an index:
///
/// ```json
/// {
///   "covers": [{"life": 7, "barriers": true, "partitions": [[0, true]], "covered": []}],
///   "answers": [{"counts": {"cover": 0, "counts": [[3]]}}, {"error": {"store": "…"}}]
/// }
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "AnswersJson<'static>")]
pub struct CountsAnswers(pub Vec<Result<Answer<Counts>, QueryError>>);

#[derive(Serialize, Deserialize)]
struct AnswersJson<'a> {
    covers: Vec<Cow<'a, Coverage>>,
    answers: Vec<AnswerJson<'a>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AnswerJson<'a> {
    Counts {
        cover: usize,
        counts: Cow<'a, Counts>,
    },
    Error(QueryError),
}

impl Serialize for CountsAnswers {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut covers = Vec::new();
        let answers = self.0.iter().map(|answer| match answer {
            Ok(Answer { coverage, value }) => AnswerJson::Counts {
                cover: index_of(coverage, &mut covers, COVERAGES_COMPARED),
                counts: Cow::Borrowed(value),
            },
            Err(busy @ QueryError::Busy) => {
                AnswerJson::Error(QueryError::Unreachable(busy.to_string()))
            }
            Err(error) => AnswerJson::Error(error.clone()),
        });
        let answers = answers.collect();
        AnswersJson { covers, answers }.serialize(to)
    }
}

impl TryFrom<AnswersJson<'_>> for CountsAnswers {
    type Error = &'static str;

    fn try_from(AnswersJson { covers, answers }: AnswersJson<'_>) -> Result<Self, Self::Error> {
        check_epochs(answers.iter().map(|answer| match answer {
            AnswerJson::Counts { cover, .. } => covers.get(*cover).map(|cover| &cover.covered),
            AnswerJson::Error(_) => None,
        }))?;
        let answer = |json: AnswerJson<'_>| match json {
            AnswerJson::Error(error) => Ok(Err(error)),
            AnswerJson::Counts { cover, counts } => {
                let coverage = covers.get(cover).ok_or("the cover does not exist")?;
                Ok(Ok(Answer {
                    coverage: coverage.clone().into_owned(),
                    value: counts.into_owned(),
                }))
            }
        };
        let answers = answers.into_iter().map(answer);
        answers.collect::<Result<_, _>>().map(Self)
    }
}
