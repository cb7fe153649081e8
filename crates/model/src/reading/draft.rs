//! The checked fields of a version, before they are written as a text or as a row.
//!
//! Invariant: the values and the dimensions of a draft are sorted by name, and within their limits.

use std::cmp::Ordering;

use super::{
    DIMENSIONS_MAX, REVISION_MAX, ReadingError, VALUES_MAX, Version, check_dimension,
    check_meter_name, push_names, push_text,
};
use crate::{Decimal, Quarter, is_mark};

/// The fields of a valid version.
pub struct VersionDraft<'d, S> {
    pub(crate) revision: u64,
    pub(crate) time_ms: u64,
    pub(crate) values: &'d [(S, Decimal)],
    dimensions: &'d [(S, S)],
}

impl<'d, S: AsRef<str>> VersionDraft<'d, S> {
    /// Sorts `values` and `dimensions`. All names and texts must be valid, and no text empty.
    ///
    /// # Errors
    /// The first rule that the arguments break together.
    #[inline]
    pub fn new(
        (revision, time_ms): (u64, u64),
        values: &'d mut [(S, Decimal)],
        dimensions: &'d mut [(S, S)],
    ) -> Result<Self, ReadingError> {
        let is_name = |name: &S| check_meter_name(name.as_ref()).is_ok();
        let is_text = |text: &str| !text.is_empty() && check_dimension(text).is_ok();
        debug_assert!(values.iter().all(|(name, _)| is_name(name)));
        debug_assert!(
            (dimensions.iter()).all(|(name, text)| is_name(name) && is_text(text.as_ref()))
        );
        sort_by_name(values)?;
        sort_by_name(dimensions)?;
        let own = dimensions
            .iter()
            .filter(|(name, _)| !is_mark(name.as_ref()));
        if !(1..=VALUES_MAX).contains(&values.len()) {
            Err(ReadingError::Values)
        } else if dimensions.len() > DIMENSIONS_MAX && own.count() > DIMENSIONS_MAX {
            Err(ReadingError::Dimensions)
        } else if !values.iter().all(|(_, value)| value.is_value()) {
            Err(ReadingError::Range)
        } else {
            check_rank(revision, time_ms).map(|()| Self {
                revision,
                time_ms,
                values,
                dimensions,
            })
        }
    }

    /// The version, with a text of its own.
    pub fn to_version(&self) -> Version {
        let mut text = String::with_capacity(512);
        self.write_labels(&mut text);
        let values = self.values.iter().map(|(_, value)| *value);
        Version::with_numbers(&mut text, self.revision, self.time_ms, values)
    }

    /// Writes `meters/names/dimensions` into the empty `text`. Returns the length of the shape.
    #[inline]
    pub(crate) fn write_labels(&self, text: &mut String) -> usize {
        push_names(text, self.values.iter().map(|(name, _)| name.as_ref()));
        push_names(text, self.dimensions.iter().map(|(name, _)| name.as_ref()));
        let shape_bytes = text.len() - 1;
        for (_, dimension) in self.dimensions {
            push_text(text, dimension.as_ref());
        }
        shape_bytes
    }
}

/// Checks the ranges of a revision and a time.
#[inline]
pub(crate) fn check_rank(revision: u64, time_ms: u64) -> Result<(), ReadingError> {
    let is_in_time = time_ms / 1_000 < Quarter::LAST.start_seconds() as u64;
    (revision <= REVISION_MAX && is_in_time).ok_or(ReadingError::Range)
}

/// Sorts by name, and checks that no name is repeated.
#[inline]
pub(super) fn sort_by_name<T>(named: &mut [(impl AsRef<str>, T)]) -> Result<(), ReadingError> {
    named.sort_unstable_by(|(one, _), (other, _)| compare(one.as_ref(), other.as_ref()));
    let differ =
        named.is_sorted_by(|(one, _), (next, _)| compare(one.as_ref(), next.as_ref()).is_lt());
    differ.ok_or(ReadingError::Repeated)
}

/// The order of texts. Most names differ in their first byte, which spares a call of `memcmp`.
#[inline]
fn compare(one: &str, other: &str) -> Ordering {
    let first = |name: &str| name.bytes().next();
    first(one).cmp(&first(other)).then_with(|| one.cmp(other))
}
