//! Short forms of events for the checker's own tests.
//!
//! Invariant: the default is a session read of coordinator 0 in its first incarnation.

use std::ops::Range;

use super::*;

pub fn item(tenant: &str, id: &str) -> Item {
    Item {
        tenant: tenant.to_owned(),
        id: id.to_owned(),
    }
}

/// An event of the tenant `t` at the end of a quarter-hour.
pub fn event(id: &str, quarter: u32) -> Dated {
    Dated {
        item: item("t", id),
        second: (quarter + 1) * QUARTER_S - 1,
    }
}

impl Ledger {
    /// Posts events of the tenant `t` and returns the token.
    pub fn posts_events(&mut self, coordinator: usize, events: &[(&str, u32)]) -> Token {
        let events = events.iter().map(|(id, quarter)| event(id, *quarter));
        let post = Post::Events(events.collect());
        self.attempt_post(&post);
        self.acknowledge_post(coordinator, &post, "a token");
        self.tokens.back().expect("just kept").clone()
    }

    pub fn attempts(&mut self, tenant: &str, ids: &[&str]) {
        for id in ids {
            self.attempt(&item(tenant, id));
        }
    }

    /// Posts items and returns the token.
    pub fn posts(&mut self, coordinator: usize, tenant: &str, ids: &[&str]) -> Token {
        self.attempts(tenant, ids);
        let items: Vec<_> = ids.iter().map(|id| item(tenant, id)).collect();
        self.acknowledge(coordinator, &items, "a token");
        self.tokens.back().expect("just kept").clone()
    }

    /// A session read of coordinator 0 in its first incarnation, begun and answered.
    pub fn reads(&mut self, what: What, shown: Shown) -> Result<bool, Violation> {
        self.reads_as(read(what), shown)
    }

    pub fn reads_as(&mut self, read: Read, shown: Shown) -> Result<bool, Violation> {
        let begun = self.begin(read);
        self.judge(&begun, &exact(shown))
    }
}

pub fn exact(shown: Shown) -> Answer {
    Answer { exact: true, shown }
}

pub fn inexact(shown: Shown) -> Answer {
    Answer {
        exact: false,
        shown,
    }
}

pub fn read(what: What) -> Read {
    Read {
        face: 0,
        life: 1,
        what,
        consistency: Consistency::Session,
        after: None,
        timeout_ms: 0,
    }
}

impl Read {
    pub fn at(self, coordinator: usize, life: u64) -> Self {
        Self {
            face: coordinator,
            life,
            ..self
        }
    }

    pub fn consistency(self, consistency: Consistency) -> Self {
        Self {
            consistency,
            ..self
        }
    }

    pub fn after(self, token: &Token) -> Self {
        let after = Some(token.clone());
        Self { after, ..self }
    }
}

pub fn count_of(tenant: &str) -> What {
    What::Counts(vec![tenant.to_owned()])
}

/// Usage by quarter-hour.
pub fn usage_of(tenant: &str, measure: Measure, period: Range<u32>) -> Usage {
    Usage {
        tenant: tenant.to_owned(),
        measure,
        period,
        step: Some(Step::Quarter),
        is_listed: false,
    }
}

pub fn usage(total: u64, buckets: &[u64]) -> Shown {
    let buckets = buckets.to_vec();
    Shown::Usage { total, buckets }
}

pub fn count(count: u64) -> Shown {
    Shown::Counts(vec![count])
}
