//! Writes the text of a version from its fields, and notes where the parts of the text are.
//!
//! Invariant: a [`VersionLayout`] yields the parts that [`VersionParts::of`] finds in the text.

use std::cmp::Ordering;

use super::{
    DIMENSIONS_MAX, REVISION_MAX, ReadingError, VALUES_MAX, Version, VersionParts, check_dimension,
    check_meter_name, push_names, push_rank, push_text,
};
use crate::{Amount, Quarter, is_mark};

/// The fields of a valid version, before they are written as its text.
pub struct VersionDraft<'d, S> {
    revision: u64,
    time_ms: u64,
    values: &'d [(S, Amount<'d>)],
    dimensions: &'d [(S, S)],
}

/// The numbers of a version, and the offsets of its parts in its text, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct VersionLayout {
    revision: u64,
    time_ms: u64,
    names: u16,
    texts: u16,
    labels_end: u16,
    values: u16,
    /// The length of the text.
    pub(crate) end: u16,
    /// The number of meters.
    pub(crate) meters: u8,
}

impl<'d, S: AsRef<str>> VersionDraft<'d, S> {
    /// Sorts `values` and `dimensions`. All names and texts must be valid, and no text empty.
    ///
    /// # Errors
    /// The first rule that the arguments break together.
    #[inline]
    pub fn new(
        (revision, time_ms): (u64, u64),
        values: &'d mut [(S, Amount<'_>)],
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
        let is_in_time = time_ms / 1_000 < Quarter::LAST.start_seconds() as u64;
        let are_values = values.iter().all(|(_, value)| value.is_value());
        let own = dimensions
            .iter()
            .filter(|(name, _)| !is_mark(name.as_ref()));
        if !(1..=VALUES_MAX).contains(&values.len()) {
            Err(ReadingError::Values)
        } else if dimensions.len() > DIMENSIONS_MAX && own.count() > DIMENSIONS_MAX {
            Err(ReadingError::Dimensions)
        } else if revision > REVISION_MAX || !is_in_time || !are_values {
            Err(ReadingError::Range)
        } else {
            Ok(Self {
                revision,
                time_ms,
                values,
                dimensions,
            })
        }
    }

    /// The revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The version, with a text of its own.
    pub fn to_version(&self) -> Version {
        let mut text = String::with_capacity(512);
        self.write_to(&mut text);
        Version(text.into())
    }

    /// Appends the text of the version.
    #[inline]
    pub(crate) fn write_to(&self, text: &mut String) -> VersionLayout {
        let start = text.len();
        let offset = |text: &str| (text.len() - start) as u16;
        push_names(text, self.values.iter().map(|(name, _)| name.as_ref()));
        let names = offset(text);
        push_names(text, self.dimensions.iter().map(|(name, _)| name.as_ref()));
        let texts = offset(text);
        for (_, dimension) in self.dimensions {
            push_text(text, dimension.as_ref());
        }
        let labels_end = offset(text);
        push_rank(text, self.revision, self.time_ms);
        let values = offset(text) + 1;
        for (_, value) in self.values {
            text.push(',');
            value.write_to(text);
        }
        VersionLayout {
            revision: self.revision,
            time_ms: self.time_ms,
            names,
            texts,
            labels_end,
            values,
            end: offset(text),
            meters: self.values.len() as u8,
        }
    }
}

impl VersionLayout {
    /// Splits the `text` that was written with this layout.
    #[inline]
    pub(crate) fn parts<'v>(&self, text: &'v str) -> VersionParts<'v> {
        let [names, texts, labels_end, values] =
            [self.names, self.texts, self.labels_end, self.values].map(usize::from);
        VersionParts {
            labels: &text[..labels_end],
            meters: &text[..names - 1],
            names: &text[names..texts - 1],
            texts: &text[texts..labels_end],
            revision: self.revision,
            time_ms: self.time_ms,
            values: &text[values..],
        }
    }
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
