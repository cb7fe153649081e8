//! The versions that a reservation stores: its estimate, and the release that ends the estimate
//! (docs/internals/spends.md#reservations). Both are *provisional*: any reading of the id replaces
//! them.
//!
//! Invariant: the deadline is stored with the estimate, but affects no order. The names of the
//! marks and the spelling of a trace are a stored format.

use std::borrow::Cow;

use smallvec::SmallVec;
use twox_hash::XxHash3_128;

use super::{Labels, ReadingError, Version, VersionParts, names_in, push_names, push_text};
use crate::Decimal;

/// The dimension that is `true` in an estimate.
pub const RESERVED_DIMENSION: &str = "headcount_reserved";
/// The dimension with an estimate's deadline, in Unix milliseconds. An estimate that its sender has
/// marked by hand lacks it, and ranks like any reading of revision 0.
pub const RELEASE_AT_DIMENSION: &str = "headcount_release_at";
/// The only dimension of a release.
const RELEASED_DIMENSION: &str = "headcount_released";
/// What the names of the last two begin with.
const PROVISIONAL_PREFIX: &str = "headcount_release";
/// What the meters of a [trace](Version::trace) begin with.
const TRACE_PREFIX: &str = "headcount_trace.";
/// The dimensions that an estimate has besides its sender's.
pub(super) const MARKS_MAX: usize = 2;
/// The revisions with which senders cancel a spend, or an estimate that they have marked by hand.
const CANCELLING_REVISIONS: [u64; 2] = [1, 2];

/// What decides first between two versions of an id. The greater one counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Precedence {
    /// The estimate of a reservation.
    Estimate,
    /// The release of an estimate. It is in no list and no total.
    Release,
    /// A reading with this revision.
    Revision(u64),
}

impl Precedence {
    /// The precedence of a version with this revision and these comma-separated dimension names.
    #[inline]
    pub fn of(revision: u64, names: &str) -> Self {
        if revision > 0 || !names.contains(PROVISIONAL_PREFIX) {
            Self::Revision(revision)
        } else if names == RELEASED_DIMENSION {
            Self::Release
        } else if names_in(names).filter(|name| is_mark(name)).count() == MARKS_MAX {
            Self::Estimate
        } else {
            Self::Revision(0)
        }
    }

    /// Whether any reading replaces the version.
    pub fn is_provisional(self) -> bool {
        self < Self::Revision(0)
    }
}

/// Whether the service adds the dimension with this name to estimates.
#[inline]
pub fn is_mark(name: &str) -> bool {
    matches!(name, RESERVED_DIMENSION | RELEASE_AT_DIMENSION)
}

/// Whether a version with these comma-separated dimension names may be an estimate.
#[inline]
pub fn has_mark(names: &str) -> bool {
    names.contains(RESERVED_DIMENSION)
}

/// Gives the dimensions of a posted reading their stored form. A correction loses its marks, since
/// it often repeats the dimensions that an estimate was listed with. An exported estimate keeps
/// them. Zeros with only `headcount_reserved=false` become a release, which is how a client cancels
/// without beating another attempt's settlement.
#[inline]
pub fn normalize_marks<'t, const N: usize>(
    revision: u64,
    are_zeros: impl FnOnce() -> bool,
    dimensions: &mut SmallVec<(Cow<'t, str>, Cow<'t, str>), N>,
) {
    let is_ours = |name: &str| is_mark(name) || name == RELEASED_DIMENSION;
    if !dimensions.iter().any(|(name, _)| is_ours(name)) {
        return;
    }
    let is_reserved = |wanted: &str| {
        let mut all = dimensions.iter();
        revision == 0 && all.any(|(name, text)| name == RESERVED_DIMENSION && text == wanted)
    };
    let is_estimate = is_reserved("true");
    if dimensions.len() == 1 && is_reserved("false") && are_zeros() {
        dimensions[0] = (RELEASED_DIMENSION.into(), "true".into());
        return;
    }
    dimensions.retain(|(name, text)| match &**name {
        RESERVED_DIMENSION => revision == 0,
        RELEASE_AT_DIMENSION => is_estimate && text.parse::<u64>().is_ok(),
        name => name != RELEASED_DIMENSION,
    });
}

/// Whether a version is an estimate, with or without a deadline.
#[inline]
pub fn is_estimate(revision: u64, labels: Labels<'_>) -> bool {
    revision == 0 && has_mark(labels.names) && labels.dimension(RESERVED_DIMENSION) == "true"
}

/// Whether a version with this revision and these names is a [cancellation](is_cancellation) if
/// its amounts are 0.
#[inline]
pub fn may_be_cancellation(revision: u64, names: &str) -> bool {
    names.is_empty() && CANCELLING_REVISIONS.contains(&revision)
}

/// Whether a version cancels a spend by a revision. Such zeros report no level.
pub fn is_cancellation(
    revision: u64,
    names: &str,
    mut amounts: impl Iterator<Item = Decimal>,
) -> bool {
    may_be_cancellation(revision, names) && amounts.all(|amount| amount == Decimal::ZERO)
}

/// Whether the text of a version is that of an estimate with a deadline, or of a release.
#[inline]
fn is_provisional(version: &str) -> bool {
    version.contains(PROVISIONAL_PREFIX)
        && VersionParts::of(version).is_some_and(|parts| parts.precedence().is_provisional())
}

/// Whether a version with this text has a list entry while it is the only one of its id.
#[inline]
pub fn is_listed_alone(version: &str) -> bool {
    let is_release = || VersionParts::of(version).is_some_and(VersionParts::is_release);
    !(version.is_empty() || version.contains(RELEASED_DIMENSION) && is_release())
}

/// Whether each version with this shape [is listed alone](is_listed_alone).
pub fn is_always_listed(shape: &str) -> bool {
    (shape.split_once('/')).is_some_and(|(_, names)| names != RELEASED_DIMENSION)
}

/// The meter in which the trace of `meter` counts.
pub fn trace_meter(meter: &str) -> String {
    let hash = XxHash3_128::oneshot(meter.as_bytes()) as u64;
    format!("{TRACE_PREFIX}{hash:016x}")
}

impl<'v> VersionParts<'v> {
    /// What decides first between this version and another.
    #[inline]
    pub fn precedence(self) -> Precedence {
        Precedence::of(self.revision, self.names)
    }

    /// Whether the version is a release.
    pub fn is_release(self) -> bool {
        self.precedence() == Precedence::Release
    }

    /// When the service releases the version, in Unix milliseconds; `None` if it never does.
    pub fn release_at_ms(self) -> Option<u64> {
        (self.precedence() == Precedence::Estimate).then_some(())?;
        let labels = Labels::of(self.labels);
        labels.dimension(RELEASE_AT_DIMENSION).parse().ok()
    }

    /// The dimensions that a retry repeats. Those are not an estimate's deadline, nor the mark that
    /// release 0.11 kept in a correction.
    pub fn dimensions_as_sent(self) -> impl Iterator<Item = (&'v str, &'v str)> {
        self.dimensions().filter(move |(name, _)| match *name {
            RESERVED_DIMENSION => self.revision == 0,
            name => name != RELEASE_AT_DIMENSION,
        })
    }
}

impl Version {
    /// Whether the version is an estimate with a deadline, or a release.
    #[inline]
    pub fn is_provisional(&self) -> bool {
        is_provisional(self.as_str())
    }

    /// This reading as an estimate that the service releases at `release_at_ms`.
    ///
    /// # Errors
    /// [`ReadingError::Values`] for a void.
    pub fn as_estimate(&self, release_at_ms: u64) -> Result<Self, ReadingError> {
        let parts = self.parts();
        let mut digits = itoa::Buffer::new();
        let marks = [
            (RESERVED_DIMENSION, "true"),
            (RELEASE_AT_DIMENSION, digits.format(release_at_ms)),
        ];
        let own = parts.dimensions().filter(|(name, _)| !is_mark(name));
        Self::new(
            (0, parts.time_ms),
            &mut SmallVec::<_, 4>::from_iter(parts.values()),
            &mut SmallVec::<_, 4>::from_iter(own.chain(marks)),
        )
    }

    /// The release of this estimate.
    pub fn release(&self) -> Self {
        let meters = SmallVec::<_, 4>::from_iter(self.meters());
        Self::release_of(self.parts().time_ms, &meters)
    }

    /// The release of up to [`VALUES_MAX`](super::VALUES_MAX) ascending meters.
    pub(super) fn release_of(time_ms: u64, meters: &[impl AsRef<str>]) -> Self {
        let mut text = String::with_capacity(128);
        push_names(&mut text, meters.iter().map(AsRef::as_ref));
        push_names(&mut text, [RELEASED_DIMENSION].into_iter());
        push_text(&mut text, "true");
        Self::with_numbers(&mut text, 0, time_ms, meters.iter().map(|_| Decimal::ZERO))
    }

    /// What remains of a provisional version once a reading has replaced it: a release in a
    /// [meter of its own](trace_meter) for each of the version's meters. The trace tells the zeros
    /// that cancel a reservation from a report of 0. `None` for other versions, and for a trace.
    pub(super) fn trace(&self) -> Option<Self> {
        self.is_provisional().then_some(())?;
        let traced = self.meters().filter(|it| !it.starts_with(TRACE_PREFIX));
        let mut meters = SmallVec::<_, 4>::from_iter(traced.map(trace_meter));
        meters.sort_unstable();
        meters.dedup();
        (!meters.is_empty()).then(|| Self::release_of(0, &meters))
    }
}

#[cfg(test)]
mod tests {
    use crate::reading::tests::version;

    #[test]
    fn the_stored_texts_do_not_change() {
        let reading = version((0, 5), &[("tokens", 9)], &[("user", "ann")]);
        let estimate = reading.as_estimate(7).expect("valid");
        let texts = [
            estimate.release(),
            estimate.trace().expect("a trace"),
            estimate,
        ];
        let expected = [
            "tokens/headcount_released/\u{4}true/0,5,0",
            "headcount_trace.7ceb94121bd3364b/headcount_released/\u{4}true/0,0,0",
            "tokens/headcount_release_at,headcount_reserved,user/\u{1}7\u{4}true\u{3}ann/0,5,9",
        ];
        assert_eq!(texts.each_ref().map(|it| it.as_str()), expected);
    }
}
