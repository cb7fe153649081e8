//! The policies of the broker: which one is in effect for a queue, and which settings do harm.
//!
//! Invariant: this module is pure. If policies tie on priority, the harmful one is assumed to
//! apply.

use serde::Deserialize;
use serde_json::{Map, Value};

const DELIVERY_LIMIT: &str = "delivery-limit";

/// The first major release of RabbitMQ in which a negative delivery limit means no limit. 3.10
/// drops a message at its first redelivery instead.
const UNLIMITED_SINCE_MAJOR: u32 = 4;

/// What a policy must not set for the queues of counters (docs/cluster/rabbitmq.md, "What must not
/// be set on the broker").
const HARMFUL: [&str; 6] = [
    "delayed-retry-max",
    "delayed-retry-min",
    "delayed-retry-type",
    DELIVERY_LIMIT,
    "expires",
    "message-ttl",
];

/// The limits at which a queue drops its oldest messages, unless it refuses new ones.
const LIMITS: [&str; 2] = ["max-length", "max-length-bytes"];

/// The settings of `definition` by which the broker drops messages, or changes their order.
pub(super) fn harmful(definition: &Value) -> Vec<String> {
    // `reject-publish` is safe, because a rejected batch is never acknowledged to a client. Quorum
    // queues do not support `reject-publish-dlx`.
    let drops = definition["overflow"] != "reject-publish";
    let is_harmful = |name: &str| HARMFUL.contains(&name) || (drops && LIMITS.contains(&name));
    let names = definition.as_object().into_iter().flat_map(Map::keys);
    names.filter(|name| is_harmful(name)).cloned().collect()
}

/// Whether the effect of `definition` depends on the broker's release.
pub(super) fn has_negative_limit(definition: &Value) -> bool {
    let limit = definition[DELIVERY_LIMIT].as_i64();
    limit.is_some_and(i64::is_negative)
}

/// Removes a delivery limit that limits nothing on a broker of `release`, such as `4.2.5`.
pub(super) fn remove_unlimited(definition: &mut Value, release: &str) {
    let major = release
        .split('.')
        .next()
        .and_then(|major| major.parse().ok());
    if major >= Some(UNLIMITED_SINCE_MAJOR)
        && has_negative_limit(definition)
        && let Some(settings) = definition.as_object_mut()
    {
        settings.remove(DELIVERY_LIMIT);
    }
}

/// The settings of `definition` that can take the spend lock from its holder. Tokens are never
/// redelivered.
pub(super) fn harmful_to_spend_lock(definition: &Value) -> Vec<String> {
    let mut names = harmful(definition);
    let drops_tokens = |name: &str| name == "message-ttl" || LIMITS.contains(&name);
    names.retain(|name| name == "expires" || drops_tokens(name));
    names
}

/// A policy or an operator policy, as the management API lists it.
#[derive(Debug, Deserialize)]
pub(super) struct Policy {
    pattern: String,
    #[serde(rename = "apply-to")]
    apply_to: String,
    priority: i64,
    pub(super) definition: Value,
    /// The queues whose names match the pattern.
    #[serde(skip)]
    pub(super) matches: Vec<String>,
}

impl Policy {
    /// Whether the policy can do harm, alone or combined with another policy.
    pub(super) fn is_suspect(&self) -> bool {
        let overflow = self.definition.get("overflow");
        !harmful(&self.definition).is_empty()
            || overflow.is_some_and(|mode| mode != "reject-publish")
    }

    /// Builds a regex for the API's queue list that selects the `queues` matching this policy. The
    /// broker must evaluate the pattern, which uses its regex dialect and often has look-aheads.
    pub(super) fn filter(&self, queues: &[String]) -> String {
        // Filters ignore case, and policies do not.
        let names = queues.join(r"\E|\Q");
        let pattern = &self.pattern;
        format!(r"(?-i)^(?=(?:\Q{names}\E)$).*?(?:{pattern})")
    }

    fn applies_to(&self, queue: &str, kind: &str) -> bool {
        let is_for_kind = matches!(self.apply_to.as_str(), "all" | "queues")
            || self.apply_to.strip_suffix("_queues") == Some(kind);
        is_for_kind && self.matches.iter().any(|name| name == queue)
    }
}

/// The effective settings for a queue of type `kind`: the highest-priority policy, overridden by
/// the highest-priority operator policy.
pub(super) fn effective(layers: &[Vec<Policy>], queue: &str, kind: &str) -> Value {
    let chosen = layers.iter().filter_map(|policies| {
        let applying = policies
            .iter()
            .filter(|policy| policy.applies_to(queue, kind));
        let first = applying.max_by_key(|policy| (policy.priority, policy.is_suspect()))?;
        first.definition.as_object().cloned()
    });
    Value::Object(chosen.flatten().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_dropped_tokens_and_expiry_harm_the_spend_lock() {
        let policy = json!({"delivery-limit": 1, "expires": 1, "max-length": 1, "message-ttl": 1});
        assert_eq!(
            harmful_to_spend_lock(&policy),
            ["expires", "max-length", "message-ttl"]
        );
    }

    #[test]
    fn a_limit_is_harmful_unless_the_queue_refuses_messages() {
        let limit = |overflow| harmful(&json!({"max-length": 9, "overflow": overflow}));
        assert_eq!(limit("reject-publish"), [""; 0]);
        assert_eq!(limit("reject-publish-dlx"), ["max-length"]);
        assert_eq!(limit("drop-head"), ["max-length"]);
        let ttl = json!({"message-ttl": 9, "overflow": "reject-publish"});
        assert_eq!(harmful(&ttl), ["message-ttl"]);
    }

    #[test]
    fn a_negative_delivery_limit_is_harmless_from_release_4_on() {
        for (limit, release, is_harmful) in [
            (-1, "4.0.1", false),
            (-1, "10.0.0", false),
            (-1, "3.10.8", true),
            (-1, "", true),
            (0, "4.2.5", true),
            (5, "4.2.5", true),
        ] {
            let mut policy = json!({"delivery-limit": limit});
            remove_unlimited(&mut policy, release);
            assert_eq!(!harmful(&policy).is_empty(), is_harmful, "{release}");
        }
    }

    #[test]
    fn one_policy_and_one_operator_policy_are_in_effect() {
        let policy = |apply_to: &str, priority, setting: &str| Policy {
            pattern: String::new(),
            apply_to: apply_to.into(),
            priority,
            definition: json!({setting: 1}),
            matches: vec!["q".into()],
        };
        let policies = vec![
            policy("all", 0, "delivery-limit"),
            policy("queues", 1, "message-ttl"),
            policy("queues", 1, "harmless"),
            policy("classic_queues", 2, "harmless"),
            policy("exchanges", 3, "harmless"),
        ];
        let layers = [policies, vec![policy("queues", 0, "expires")]];
        let of = |queue, kind| harmful(&effective(&layers, queue, kind));
        let mut both = of("q", "quorum");
        both.sort();
        assert_eq!(both, ["expires", "message-ttl"]);
        assert_eq!(of("q", "classic"), ["expires"]);
        assert_eq!(of("other", "quorum"), [""; 0]);
    }
}
