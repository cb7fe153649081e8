//! Converts spends and decisions to and from the messages between coordinators.
//!
//! Invariant: forwarding changes neither a spend nor its decision.

use super::decide::{Decision, Standing};
use super::limit::{Spend, SpendLimit};
use super::turn::Decided;
use headcount_model::Scope;
use headcount_replication::Token;
use headcount_rpc::messages::{ForwardedLimit, ForwardedSpend, SpendDecision};

impl Spend {
    /// The message that forwards this spend for the API key with the name `key`.
    pub(crate) fn to_message(&self, key: Option<String>) -> ForwardedSpend {
        let limit = |SpendLimit { scope, max }: &SpendLimit| ForwardedLimit {
            meter: scope.meter.clone(),
            measure: scope.measure.clone(),
            bounds_ms: scope.bounds_ms,
            filter: scope.filter.clone(),
            max: *max,
        };
        ForwardedSpend {
            tenant: self.tenant.clone(),
            id: self.id.clone(),
            version: self.version.clone(),
            limits: self.limits.iter().map(limit).collect(),
            key,
            keeps_id: self.keeps_id,
        }
    }
}

impl From<ForwardedSpend> for Spend {
    fn from(spend: ForwardedSpend) -> Self {
        let limits = spend.limits.into_iter().map(|limit| {
            let scope = Scope::new(limit.meter, limit.measure, limit.bounds_ms, limit.filter);
            SpendLimit::new(scope, limit.max)
        });
        Self::new(spend.tenant, spend.id, spend.version, limits.collect())
            .keeping_id(spend.keeps_id)
    }
}

impl Decided {
    /// The message that answers a forwarded spend.
    pub fn to_message(&self) -> SpendDecision {
        let limits = self.decision.limits.iter();
        SpendDecision {
            verdict: self.decision.verdict,
            limits: limits.map(|limit| (limit.total, limit.exceeded)).collect(),
            token: self.token.to_string(),
        }
    }

    /// Returns `None` if `answer` cannot be a decision about `spend`.
    pub(super) fn from_message(spend: &ForwardedSpend, answer: &SpendDecision) -> Option<Self> {
        let token = Token::decode(&answer.token).ok()?;
        let limits = spend.limits.iter().zip(&answer.limits);
        let limits = limits.map(|(limit, &(total, exceeded))| Standing {
            total,
            remaining: limit.max + -total,
            exceeded,
        });
        let decision = Decision {
            verdict: answer.verdict,
            limits: limits.collect(),
        };
        (spend.limits.len() == answer.limits.len()).then_some(Self { decision, token })
    }
}
