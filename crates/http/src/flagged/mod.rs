//! Reports faulty posts in metrics, in the log and in `GET /flagged`, because some senders never
//! read a response.
//!
//! Invariant: reports contain no ids or values of items. A tenant is recorded only if the posting
//! key may access it, so that no key can add entries for other keys' tenants.

mod conflicts;
mod table;

use std::time::Instant;

use parking_lot::Mutex;

use self::table::{FlaggedCount, FlaggedTable, Subject};
pub(crate) use self::table::{Outcome, Row, Viewer};
use crate::error::Problem;
use crate::request::grant::Grant;
use headcount_coordinator::CounterInfo;
use headcount_model::Conflict;
use headcount_parse::{ByReason, Findings, Reason};
use headcount_telemetry as telemetry;

/// Why valid items are refused.
const BATCH: Reason = Reason {
    name: "batch",
    advice: "They are valid, but other items of their post are not. Add partial=true to the URL.",
};

/// Why a post is refused before its items are known.
const PARAMETER: Reason = Reason {
    name: "parameter",
    advice: "A parameter of the URL is not valid. Post to it with curl to see which.",
};
const KEY: Reason = Reason {
    name: "key",
    advice: "The API key is missing, wrong, revoked or expired, or lacks the scope write. The log \
             has the sender's address.",
};
const BODY: Reason = Reason {
    name: "body",
    advice: "The body is not what Content-Type and Content-Encoding declare. Send lines of JSON \
             as application/x-ndjson.",
};
const SPEND: Reason = Reason {
    name: "spend",
    advice: "A spend is not one reading with valid limits. Its response names the fault.",
};
const TOO_LARGE: Reason = Reason {
    name: "too-large",
    advice: "The body is too large, or has too many items. Unless the sender splits it, as \
             Headcount's clients do, make its batches smaller.",
};

/// The flagged posts of this coordinator.
pub(crate) struct Flagged(Mutex<FlaggedTable>);

impl Flagged {
    /// Creates an empty table. Registers the metrics at 0, so that their first increase is
    /// visible.
    pub(crate) fn new() -> Self {
        for (outcome, reasons) in [
            (Outcome::Refused, Reason::INVALID),
            (Outcome::Refused, &[BATCH]),
            (Outcome::LeftOut, Reason::INVALID),
            (Outcome::Warned, Reason::DOUBTFUL),
        ] {
            reasons
                .iter()
                .for_each(|reason| count_items(outcome, *reason, 0));
        }
        for reason in [KEY, PARAMETER, BODY, SPEND, TOO_LARGE] {
            count_posts(reason, 0);
        }
        Self(Mutex::default())
    }

    /// Notes a post that was answered with 200.
    #[inline]
    pub(crate) fn accepted(&self, grant: &Grant, findings: &Findings) {
        if !(findings.invalid.is_empty() && findings.doubtful.is_empty()) {
            self.note_all(grant, Outcome::LeftOut, &findings.invalid);
            self.note_all(grant, Outcome::Warned, &findings.doubtful);
        }
    }

    /// Records a post that was rejected with `problem`, unless the error is retryable.
    #[cold]
    pub(crate) fn refused(&self, grant: &Grant, problem: &Problem, findings: &Findings) {
        if problem.is_cut_off() {
            // The sender has no acknowledgement, and so knows that it must post again.
            return;
        }
        let note = |reason, tally| self.note(grant, Outcome::Refused, reason, None, tally);
        let valid = FlaggedCount::of_items(findings.valid as u64, None);
        match (problem.status(), problem.kind_and_detail().0.as_str()) {
            (403, _) => note(Reason::FORBIDDEN, valid),
            (422, _) if !findings.invalid.is_empty() => {
                self.note_all(grant, Outcome::Refused, &findings.invalid);
                note(BATCH, valid);
            }
            (_, "invalid-parameter") => note(PARAMETER, FlaggedCount::of_post()),
            (400 | 415 | 422, _) => note(BODY, FlaggedCount::of_post()),
            (413, _) => note(TOO_LARGE, FlaggedCount::of_post()),
            _ => {}
        }
    }

    /// Does the same as [`Self::refused`] for a spend, whose limits may be at fault.
    #[cold]
    pub(crate) fn refused_spend(&self, grant: &Grant, problem: &Problem, findings: &Findings) {
        if problem.status() == 422 && findings.invalid.is_empty() {
            self.note(
                grant,
                Outcome::Refused,
                SPEND,
                None,
                FlaggedCount::of_post(),
            );
        } else {
            self.refused(grant, problem, findings);
        }
    }

    /// Notes a post that was answered with `problem` because of its API key.
    #[cold]
    pub(crate) fn denied(&self, problem: &Problem) {
        if matches!(problem.status(), 401 | 403) {
            self.note(
                &Grant::default(),
                Outcome::Refused,
                KEY,
                None,
                FlaggedCount::of_post(),
            );
        }
    }

    /// Notes a correction that has lost to a reading before it in its own post. The counters do
    /// not know that order.
    #[cold]
    pub(crate) fn outranked(&self, grant: &Grant, tenant: &str) {
        telemetry::count(telemetry::CORRECTIONS_LOST, 1);
        let subject = conflicts::subject(Conflict::Outranked, Some(tenant));
        self.add(grant, subject, &FlaggedCount::of_items(1, None));
    }

    /// What `viewer` may see, with the conflicts that `counters` report.
    pub(crate) fn rows(&self, viewer: Viewer<'_>, counters: &[CounterInfo]) -> Vec<Row> {
        let conflicts = conflicts::entries(counters);
        self.0.lock().rows(viewer, &conflicts, Instant::now())
    }

    #[cold]
    fn note_all(&self, grant: &Grant, outcome: Outcome, findings: &ByReason) {
        for (reason, finding) in findings.iter() {
            for (name, (items, field)) in &finding.tenants {
                let tenant = Some(name.as_str())
                    .filter(|name| grant.key().is_none_or(|key| key.allows(name)));
                let tally = FlaggedCount::of_items(
                    *items,
                    field.as_deref().filter(|field| is_harmless(field)),
                );
                self.note(grant, outcome, reason, tenant, tally);
            }
            self.note(
                grant,
                outcome,
                reason,
                None,
                FlaggedCount::of_items(finding.others, None),
            );
        }
    }

    fn note(
        &self,
        grant: &Grant,
        outcome: Outcome,
        reason: Reason,
        tenant: Option<&str>,
        tally: FlaggedCount,
    ) {
        match (tally.items, tally.posts) {
            (0, 0) => return,
            (0, posts) => count_posts(reason, posts),
            (items, _) => count_items(outcome, reason, items),
        }
        let subject = Subject {
            outcome,
            reason,
            tenant: tenant.map(str::to_owned),
            key: grant.key().map(|key| key.name.clone()),
        };
        self.add(grant, subject, &tally);
    }

    /// Adds to the table, and logs if a line is due.
    fn add(&self, grant: &Grant, subject: Subject, tally: &FlaggedCount) {
        let outcome = subject.outcome;
        let reason = subject.reason;
        let tenant = subject.tenant.clone();
        let key = grant.key().map(|key| key.name.as_str());
        let due = (self.0.lock()).add(grant.sender(), subject, tally, Instant::now());
        if let Some(FlaggedCount {
            items,
            posts,
            field,
        }) = due
        {
            let outcome = outcome.as_str();
            let advice = reason.advice;
            let reason = reason.name;
            tracing::warn!(
                outcome,
                reason,
                items,
                posts,
                last_tenant = tenant,
                last_key = key,
                field,
                advice,
                "post flagged"
            );
        }
    }
}

fn count_items(outcome: Outcome, reason: Reason, items: u64) {
    let labels = [("outcome", outcome.as_str()), ("reason", reason.name)];
    metrics::counter!(telemetry::ITEMS_FLAGGED, &labels).increment(items);
}

fn count_posts(reason: Reason, posts: u64) {
    metrics::counter!(telemetry::POSTS_UNREAD, "reason" => reason.name).increment(posts);
}

/// Whether a field name is safe to report. Some senders use ids or addresses as field names.
fn is_harmless(field: &str) -> bool {
    let words = field.strip_prefix('@').unwrap_or(field);
    words
        .bytes()
        .all(|byte| byte.is_ascii_alphabetic() || b"_-.".contains(&byte))
}
