//! Decides when to warn of a certificate's expiry, and words the warning.
//!
//! Invariant: pure. The log, `headcount status` and the alert start warning at the same time.

use std::fmt::{self, Display, Formatter};

use jiff::Timestamp;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Days of warning before a certificate expires, as in the alert in `deploy/prometheus-rules.yml`.
const NOTICE_DAYS: u64 = 14;

/// A certificate expiry that is near or has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CertificateExpiry {
    at_ms: u64,
    /// Whole days until expiry; `None` once expired.
    days_left: Option<u64>,
}

impl CertificateExpiry {
    /// `None` before the warning period. The value changes once a day, and at expiry.
    pub(crate) fn if_near(at_ms: u64, now_ms: u64) -> Option<Self> {
        let days_left = at_ms.checked_sub(now_ms).map(|ms| ms / DAY_MS);
        let is_near = days_left.is_none_or(|days| days < NOTICE_DAYS);
        is_near.then_some(Self { at_ms, days_left })
    }

    pub(crate) fn has_passed(self) -> bool {
        self.days_left.is_none()
    }
}

pub(super) fn timestamp(at_ms: u64) -> Timestamp {
    let ms = i64::try_from(at_ms).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}

impl Display for CertificateExpiry {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let at = timestamp(self.at_ms);
        match self.days_left {
            None => write!(f, "it expired at {at}, so clients may refuse it"),
            Some(0) => write!(f, "it expires within a day, at {at}"),
            Some(1) => write!(f, "it expires in 1 day, at {at}"),
            Some(days) => write!(f, "it expires in {days} days, at {at}"),
        }?;
        f.write_str("; replace tls-cert-file and tls-key-file, which needs no restart")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_reported_from_two_weeks_ahead() {
        let end = 20 * DAY_MS;
        let told = |now_ms| {
            let text = CertificateExpiry::if_near(end, now_ms)?.to_string();
            Some(text.split_once(';')?.0.replace("1970-01-21T00:00:00Z", "T"))
        };
        assert_eq!(told(6 * DAY_MS), None);
        for (now_ms, expected) in [
            (6 * DAY_MS + 1, "it expires in 13 days, at T"),
            (19 * DAY_MS, "it expires in 1 day, at T"),
            (end, "it expires within a day, at T"),
            (end + 1, "it expired at T, so clients may refuse it"),
        ] {
            assert_eq!(told(now_ms).as_deref(), Some(expected));
        }
        let rules = include_str!("../../../deploy/prometheus-rules.yml");
        assert!(rules.contains(&format!("- time() < {NOTICE_DAYS} * 86400\n")));
    }
}
