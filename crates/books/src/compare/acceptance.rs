//! Decides whether a tenant's draft is billed. Does no I/O.
//!
//! Invariant: a draft is billed only if it is confirmed or of the last attempt, and never with a
//! loss that the user has not accepted.

use crate::format::index::Digests;

/// The losses of an attempt.
#[derive(Default)]
pub(super) struct Losses {
    pub has_any: bool,
    /// Empty if `--refund-missing` accepts the losses.
    pub remedies: Vec<String>,
}

/// What an attempt has learnt besides its draft.
#[derive(Default)]
pub(super) struct Findings {
    pub losses: Losses,
    /// Whether a reading that the list lacked has been posted again since.
    pub is_outdated: bool,
    /// Whether a lookup found a version of an unlisted reading. That version may be newer than the
    /// list, and than the digests that were read before the list. An expired version may even be
    /// the billed one, if the horizon has risen; the service then refuses the digests.
    pub has_unlisted_versions: bool,
}

/// The source of the digests that a draft is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DigestSource {
    /// The service, before this attempt listed anything.
    ServiceBeforeList,
    /// The service, after this attempt's lists and lookups.
    ServiceAfterList,
}

/// What becomes of a draft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DraftVerdict {
    /// Bill the draft.
    Confirmed,
    /// Bill the draft, and report the tenant as busy.
    Busy,
    /// Bill nothing, and report the losses.
    Lost,
    /// List the same periods again.
    Outdated,
    /// List again, and include the periods that have changed meanwhile.
    Differs,
}

/// Judges a draft. `drafted` has the digests of the books plus the draft, over all open periods.
/// Returns `None` if only digests from [`DigestSource::ServiceAfterList`] can decide.
///
/// A list is no snapshot. For example, a reading that is corrected between two pages may be listed
/// twice, or not at all. Billing is safe nevertheless, for these reasons:
///
/// 1. A reading that the list lacked and that counts again looks like a loss, but is none. So the
///    list is repeated before losses are reported, while attempts are left.
/// 2. A loss that the user has not accepted stops the closing, whatever the digests say. The
///    digests of a service that has lost a reading agree with a draft that refunds the reading.
/// 3. Equal digests show that the books plus the draft have exactly the entries that the service
///    had when it answered. That includes the stretches that were not listed. The answer may
///    precede the list, because the next closing bills all later changes.
/// 4. Digests from before the list cannot confirm a draft if a lookup found a version that the list
///    lacked. That version explains a refund, but may be newer than those digests. The draft would
///    then refund a lost reading without a report, and not bill the reading's successor.
/// 5. The last attempt is billed even without a confirmation, so that a tenant that keeps changing
///    cannot prevent a closing. The caller must draft that attempt on the complete path, which
///    bills each id once. The next closing bills the difference.
pub(super) fn judge_draft(
    findings: &Findings,
    drafted: &Digests,
    expected: &Digests,
    source: DigestSource,
    is_last_attempt: bool,
) -> Option<DraftVerdict> {
    if findings.is_outdated && !is_last_attempt {
        return Some(DraftVerdict::Outdated);
    }
    if !findings.losses.remedies.is_empty() {
        return Some(DraftVerdict::Lost);
    }
    let digests_agree = drafted == expected;
    if source == DigestSource::ServiceBeforeList
        && (!digests_agree || findings.has_unlisted_versions)
    {
        return None;
    }
    Some(match (digests_agree, is_last_attempt) {
        (true, _) => DraftVerdict::Confirmed,
        (false, true) => DraftVerdict::Busy,
        (false, false) => DraftVerdict::Differs,
    })
}

#[cfg(test)]
mod tests {
    use headcount_model::{Decimal, Digest};

    use super::DigestSource::{ServiceAfterList, ServiceBeforeList};
    use super::DraftVerdict::{Busy, Confirmed, Differs, Lost, Outdated};
    use super::*;

    /// A first attempt that has found nothing, and whose digests agree.
    struct Case {
        findings: Findings,
        expected: Digests,
        is_last_attempt: bool,
    }

    fn digests(number: i64) -> Digests {
        let mut digests = Digests::default();
        digests.add("cost", Digest::from(Decimal::from(number)));
        digests
    }

    impl Case {
        fn new() -> Self {
            Self {
                findings: Findings::default(),
                expected: digests(1),
                is_last_attempt: false,
            }
        }

        fn verdict(&self, source: DigestSource) -> Option<DraftVerdict> {
            let findings = &self.findings;
            let is_last = self.is_last_attempt;
            judge_draft(findings, &digests(1), &self.expected, source, is_last)
        }
    }

    #[test]
    fn an_outdated_list_is_repeated_before_a_loss_is_reported() {
        let mut case = Case::new();
        case.findings.is_outdated = true;
        assert_eq!(case.verdict(ServiceBeforeList), Some(Outdated));
        case.findings.losses.remedies.push("post it again".into());
        assert_eq!(case.verdict(ServiceBeforeList), Some(Outdated));
        case.is_last_attempt = true;
        assert_eq!(case.verdict(ServiceBeforeList), Some(Lost));
    }

    #[test]
    fn a_loss_is_billed_only_if_the_user_accepts_it() {
        for source in [ServiceBeforeList, ServiceAfterList] {
            let mut case = Case::new();
            case.findings.losses.has_any = true;
            assert_eq!(case.verdict(source), Some(Confirmed));
            case.findings.losses.remedies.push("post it again".into());
            assert_eq!(case.verdict(source), Some(Lost));
        }
    }

    #[test]
    fn the_digests_of_the_service_must_agree_before_or_after_the_list() {
        let mut case = Case::new();
        assert_eq!(case.verdict(ServiceBeforeList), Some(Confirmed));
        assert_eq!(case.verdict(ServiceAfterList), Some(Confirmed));
        case.expected = digests(2);
        assert_eq!(case.verdict(ServiceBeforeList), None);
        assert_eq!(case.verdict(ServiceAfterList), Some(Differs));
    }

    #[test]
    fn an_unlisted_version_needs_digests_from_after_the_list() {
        let mut case = Case::new();
        case.findings.has_unlisted_versions = true;
        assert_eq!(case.verdict(ServiceBeforeList), None);
        assert_eq!(case.verdict(ServiceAfterList), Some(Confirmed));
    }

    #[test]
    fn the_last_attempt_is_billed_as_busy_unless_it_is_confirmed() {
        let mut case = Case::new();
        case.is_last_attempt = true;
        assert_eq!(case.verdict(ServiceAfterList), Some(Confirmed));
        case.expected = digests(2);
        assert_eq!(case.verdict(ServiceBeforeList), None);
        assert_eq!(case.verdict(ServiceAfterList), Some(Busy));
    }
}
