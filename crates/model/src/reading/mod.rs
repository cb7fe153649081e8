//! A version of a reading: the data that one post reports for an id (docs/internals/readings.md).
//!
//! Invariant: a version has one canonical text, without a zero byte, and versions are totally
//! ordered. A void sorts first; other versions sort by descending [`Precedence`], then by ascending
//! time, values and dimensions.
//!
//! The text is `meters/names/dimensions/revision,time,values`, and empty for a void. Meters,
//! dimension names and values are comma-separated and sorted by name. Each dimension's text is
//! prefixed by a character whose code point is the length in bytes. The time is in Unix
//! milliseconds. The part before the last slash is the [`Labels`], which many readings share.

pub(crate) mod decimal;
pub(crate) mod digest;
pub(crate) mod distinct;
pub(crate) mod draft;
pub(crate) mod group_cells;
pub(crate) mod list;
pub(crate) mod lists;
pub(crate) mod marks;
pub(crate) mod meters;
pub(crate) mod misses;
pub(crate) mod page;
pub(crate) mod question;
pub(crate) mod reservation;
pub(crate) mod subset;
pub(crate) mod totals;
pub(crate) mod versions;

use std::cmp::{Ordering, Reverse};
use std::fmt;
use std::sync::Arc;

use smallvec::SmallVec;
use thiserror::Error;

use self::draft::{VersionDraft, sort_by_name};
use self::reservation::{MARKS_MAX, Precedence};
use crate::{Decimal, Quarter};

/// Maximum number of values in a reading.
pub const VALUES_MAX: usize = 16;
/// Maximum number of dimensions that a sender gives a reading.
pub const DIMENSIONS_MAX: usize = 8;
/// Maximum number of dimensions in a version: the sender's, and the marks of an estimate.
pub const STORED_DIMENSIONS_MAX: usize = DIMENSIONS_MAX + MARKS_MAX;
/// Maximum length of a meter's or a dimension's name, in bytes.
pub const METER_NAME_BYTES_MAX: usize = 64;
/// Maximum length of a dimension's text, in bytes.
pub const DIMENSION_BYTES_MAX: usize = 512;
/// The greatest revision.
pub const REVISION_MAX: u64 = i64::MAX as u64;
/// An upper bound on the length of a version's text, in bytes.
pub const VERSION_BYTES_MAX: usize = 6_400;

/// Why a part of a reading is not valid. Each message is worded to follow the part's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadingError {
    /// The name of a meter or a dimension is invalid.
    #[error(
        "must have a name of 1 to {METER_NAME_BYTES_MAX} bytes, without control characters and \
         any of ,:/= and other than . and .."
    )]
    Name,
    /// The text of a dimension is too long or contains a zero byte.
    #[error("must have at most {DIMENSION_BYTES_MAX} bytes, and no character U+0000")]
    Dimension,
    /// A name occurs twice.
    #[error("must not have a name twice")]
    Repeated,
    /// There are no values, or too many.
    #[error("must have 1 to {VALUES_MAX} amounts that are not null")]
    Values,
    /// There are too many dimensions.
    #[error("must have at most {DIMENSIONS_MAX} that are neither null nor empty")]
    Dimensions,
    /// The revision, the time or a value is out of range.
    #[error("has a revision, a time or a value that is too large")]
    Range,
}

/// Checks the name of a meter or a dimension.
///
/// # Errors
/// [`ReadingError::Name`].
#[inline]
pub fn check_meter_name(name: &str) -> Result<(), ReadingError> {
    /// Whether a byte is an ASCII character that is not reserved.
    const IS_PLAIN: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0_u8;
        while byte.is_ascii() {
            table[byte as usize] = !is_reserved(byte as char);
            byte += 1;
        }
        table
    };
    const fn is_reserved(character: char) -> bool {
        matches!(character, '\0'..' ' | '\x7f'..='\u{9f}' | ',' | ':' | '/' | '=')
    }
    let fits = (1..=METER_NAME_BYTES_MAX).contains(&name.len()) && !matches!(name, "." | "..");
    let is_plain = || (name.bytes()).fold(true, |all, byte| all & IS_PLAIN[usize::from(byte)]);
    (fits && (is_plain() || !name.contains(is_reserved))).ok_or(ReadingError::Name)
}

/// Checks the text of a dimension. An empty text is valid, and means that the dimension is absent.
///
/// # Errors
/// [`ReadingError::Dimension`].
pub fn check_dimension(text: &str) -> Result<(), ReadingError> {
    let fits = text.len() <= DIMENSION_BYTES_MAX && !text.contains('\0');
    fits.ok_or(ReadingError::Dimension)
}

/// A reading's revision, time, values and dimensions, held as canonical text; cheap to clone.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Version(Arc<str>);

/// The meters and dimensions of a version: `meters/names/dimensions`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Labels<'v> {
    /// The comma-separated meter names; see [`names_in`].
    pub meters: &'v str,
    /// The comma-separated dimension names; see [`names_in`].
    pub names: &'v str,
    /// The length-prefixed dimension texts; see [`texts_in`].
    pub texts: &'v str,
}

impl<'v> Labels<'v> {
    /// Splits [`VersionParts::labels`]. Parts that a malformed text lacks are empty.
    #[inline]
    pub fn of(text: &'v str) -> Self {
        let (meters, rest) = split_at(text, b'/').unwrap_or_default();
        let (names, texts) = split_at(rest, b'/').unwrap_or_default();
        Self {
            meters,
            names,
            texts,
        }
    }

    /// The dimension with this name; empty if there is none.
    pub fn dimension(self, name: &str) -> &'v str {
        let mut all = names_in(self.names).zip(texts_in(self.texts));
        all.find(|&(candidate, _)| candidate == name)
            .map_or("", |(_, text)| text)
    }
}

#[inline]
fn shape_in<'v>(text: &'v str, meters: &str, names: &str) -> &'v str {
    text.get(..meters.len() + 1 + names.len())
        .unwrap_or_default()
}

/// The parts of a [`Version`]. A void has no values.
#[derive(Debug, Clone, Copy, Default)]
pub struct VersionParts<'v> {
    /// The text of the [`Labels`].
    pub labels: &'v str,
    meters: &'v str,
    /// The comma-separated dimension names.
    pub names: &'v str,
    /// The length-prefixed dimension texts.
    pub texts: &'v str,
    /// The revision.
    pub revision: u64,
    /// The time, in Unix milliseconds.
    pub time_ms: u64,
    values: &'v str,
}

impl Version {
    /// The version that takes an id out of all meters.
    pub fn void() -> Self {
        Self(Arc::default())
    }

    /// Makes a version. Sorts `values` and `dimensions`, and leaves out empty dimensions.
    ///
    /// # Errors
    /// The first rule that the arguments break.
    pub fn new(
        (revision, time_ms): (u64, u64),
        values: &mut [(impl AsRef<str>, Decimal)],
        dimensions: &mut [(impl AsRef<str>, impl AsRef<str>)],
    ) -> Result<Self, ReadingError> {
        check_and_sort(values)?;
        check_and_sort(dimensions)?;
        let values = (values.iter()).map(|(name, value)| (name.as_ref(), *value));
        let mut values = SmallVec::<_, 8>::from_iter(values);
        let texts = (dimensions.iter()).map(|(name, text)| (name.as_ref(), text.as_ref()));
        let texts = texts.filter(|(_, text)| !text.is_empty());
        let mut texts = SmallVec::<_, DIMENSIONS_MAX>::from_iter(texts);
        texts.iter().try_for_each(|(_, it)| check_dimension(it))?;
        Ok(VersionDraft::new((revision, time_ms), &mut values, &mut texts)?.to_version())
    }

    /// Reassembles a valid version from its [parts](Self::parts), without validation. Invalid parts
    /// do not cause a panic.
    pub fn from_parts(
        labels: &str,
        revision: u64,
        time_ms: u64,
        values: impl Iterator<Item = Decimal>,
    ) -> Self {
        if labels.is_empty() {
            return Self::void();
        }
        let mut text = String::with_capacity(labels.len() + 64);
        text.push_str(labels);
        Self::with_numbers(&mut text, revision, time_ms, values)
    }

    /// Like [`Self::from_parts`], with the labels split into the
    /// [shape](VersionParts::shape) and the texts of the dimensions.
    pub fn from_shape(
        (shape, texts): (&str, &str),
        revision: u64,
        time_ms: u64,
        values: impl Iterator<Item = Decimal>,
    ) -> Self {
        if shape.is_empty() {
            return Self::void();
        }
        let mut text = String::with_capacity(shape.len() + texts.len() + 64);
        text.extend([shape, "/", texts]);
        Self::with_numbers(&mut text, revision, time_ms, values)
    }

    /// Like [`Self::from_shape`] and then [`Self::only_in`], with one allocation instead of four.
    /// `text` is a buffer.
    pub fn from_shape_in(
        (shape, texts): (&str, &str),
        (revision, time_ms): (u64, u64),
        values: impl Iterator<Item = Decimal>,
        is_kept: impl Fn(&str) -> bool,
        text: &mut String,
    ) -> Option<Self> {
        let (meters, names) = split_at(shape, b'/')?;
        let all = names_in(meters).zip(values);
        let kept = SmallVec::<_, 4>::from_iter(all.filter(|(meter, _)| is_kept(meter)));
        kept.first()?;
        text.clear();
        push_names(text, kept.iter().map(|(meter, _)| *meter));
        text.extend([names, "/", texts]);
        let values = kept.iter().map(|(_, value)| *value);
        Some(Self::with_numbers(text, revision, time_ms, values))
    }

    pub(crate) fn with_numbers(
        text: &mut String,
        revision: u64,
        time_ms: u64,
        values: impl Iterator<Item = Decimal>,
    ) -> Self {
        push_rank(text, revision, time_ms);
        for value in values {
            text.push(',');
            let _ = value.write_to(text);
        }
        Self(text.as_str().into())
    }

    /// What is kept of an expired version: its meters and its revision. With the time 0, a stub
    /// sorts before every retry, but after a void and after every greater revision. The stub of an
    /// estimate is a release.
    pub fn stub(&self) -> Self {
        Self::stub_of(
            self.parts().precedence(),
            &SmallVec::<_, 8>::from_iter(self.meters()),
        )
    }

    /// The stub of up to [`VALUES_MAX`] ascending meters.
    fn stub_of(precedence: Precedence, meters: &[&str]) -> Self {
        let Precedence::Revision(revision) = precedence else {
            return Self::release_of(0, meters);
        };
        let mut text = String::with_capacity(64);
        push_names(&mut text, meters.iter().copied());
        text.push('/');
        Self::with_numbers(&mut text, revision, 0, meters.iter().map(|_| Decimal::ZERO))
    }

    /// Keeps only the meters that satisfy `is_kept`; `None` if no meter does.
    pub fn only_in(&self, is_kept: impl Fn(&str) -> bool) -> Option<Self> {
        let (meters, rest) = split_at(&self.0, b'/')?;
        let kept: SmallVec<bool, VALUES_MAX> = names_in(meters).map(is_kept).collect();
        kept.contains(&true).then_some(())?;
        if !kept.contains(&false) {
            return Some(self.clone());
        }
        // The text is canonical, so the numbers are copied without parsing them.
        let from_end = rest.bytes().enumerate().rev();
        let (comma, _) = from_end
            .filter(|&(_, byte)| byte == b',')
            .nth(kept.len() - 1)?;
        let select = |list| {
            let each = names_in(list).zip(&kept);
            each.filter_map(|(text, is_kept)| is_kept.then_some(text))
        };
        let mut text = String::with_capacity(self.0.len());
        push_names(&mut text, select(meters));
        text.push_str(&rest[..comma]);
        for value in select(&rest[comma + 1..]) {
            text.push(',');
            text.push_str(value);
        }
        Some(Self(text.into()))
    }

    /// Parses the output of [`Self::as_str`]; `None` for any other text.
    pub fn read(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::void());
        }
        let parts = VersionParts::of(text)?;
        let mut values = SmallVec::<_, 4>::from_iter(parts.values());
        let mut dimensions = SmallVec::<_, 4>::from_iter(parts.dimensions());
        let again = Self::new(
            (parts.revision, parts.time_ms),
            &mut values,
            &mut dimensions,
        );
        again.ok().filter(|version| version.as_str() == text)
    }

    /// Like [`Self::read`], but without validation, for text that a checksum has verified. Invalid
    /// text does not cause a panic.
    pub fn trusted(text: &str) -> Self {
        Self(text.into())
    }

    /// The canonical text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the version is a void.
    pub fn is_void(&self) -> bool {
        self.0.is_empty()
    }

    /// The meter names, ascending. Cheaper than [`Self::parts`].
    #[inline]
    pub fn meters(&self) -> impl Iterator<Item = &str> {
        meters_in(&self.0)
    }

    /// Splits the version into its parts.
    pub fn parts(&self) -> VersionParts<'_> {
        VersionParts::of(&self.0).unwrap_or_default()
    }
}

fn check_and_sort<T>(named: &mut [(impl AsRef<str>, T)]) -> Result<(), ReadingError> {
    (named.iter()).try_for_each(|(name, _)| check_meter_name(name.as_ref()))?;
    sort_by_name(named)
}

#[inline]
fn push_rank(text: &mut String, revision: u64, time_ms: u64) {
    let mut digits = itoa::Buffer::new();
    match revision {
        0 => text.push_str("/0"),
        _ => text.extend(["/", digits.format(revision)]),
    }
    text.push(',');
    text.push_str(digits.format(time_ms));
}

#[inline]
fn push_names<'n>(text: &mut String, names: impl Iterator<Item = &'n str>) {
    for (at, name) in names.enumerate() {
        if at > 0 {
            text.push(',');
        }
        text.push_str(name);
    }
    text.push('/');
}

/// The meters in the text of a version.
#[inline]
pub(crate) fn meters_in(version: &str) -> impl Iterator<Item = &str> {
    names_in(split_at(version, b'/').map_or("", |(meters, _)| meters))
}

/// Splits [`VersionParts::names`].
#[inline]
pub fn names_in(mut names: &str) -> impl Iterator<Item = &str> + Clone {
    std::iter::from_fn(move || {
        let name;
        (name, names) = split_at(names, b',').or((!names.is_empty()).then_some((names, "")))?;
        Some(name)
    })
}

/// [`str::split_once`] for an ASCII separator. On texts this short, a plain loop is faster.
#[inline]
pub(crate) fn split_at(text: &str, separator: u8) -> Option<(&str, &str)> {
    let at = text.bytes().position(|byte| byte == separator)?;
    Some((text.get(..at)?, text.get(at + 1..)?))
}

/// Appends a dimension to [`VersionParts::texts`].
#[inline]
pub fn push_text(texts: &mut String, dimension: &str) {
    texts.push(char::from_u32(dimension.len() as u32).unwrap_or(char::MAX));
    texts.push_str(dimension);
}

/// Splits [`VersionParts::texts`].
#[inline]
pub fn texts_in(mut texts: &str) -> impl Iterator<Item = &str> + Clone {
    std::iter::from_fn(move || {
        let mut chars = texts.chars();
        let (bytes, text);
        bytes = chars.next()? as usize;
        (text, texts) = chars.as_str().split_at_checked(bytes)?;
        Some(text)
    })
}

impl<'v> VersionParts<'v> {
    /// Splits the text of a [`Version`]; `None` for a void.
    pub fn of(text: &'v str) -> Option<Self> {
        let end = text.bytes().rposition(|byte| byte == b'/')?;
        let labels = text.get(..end)?;
        let numbers = text.get(end + 1..)?;
        let Labels {
            meters,
            names,
            texts,
        } = Labels::of(labels);
        let (revision, numbers) = split_at(numbers, b',')?;
        let (time_ms, values) = split_at(numbers, b',')?;
        Some(Self {
            labels,
            meters,
            names,
            texts,
            revision: revision.parse().ok()?,
            time_ms: time_ms.parse().ok()?,
            values,
        })
    }

    /// The meter and dimension names: `meters/names`. Empty for a void.
    #[inline]
    pub fn shape(self) -> &'v str {
        shape_in(self.labels, self.meters, self.names)
    }

    /// The meters with their values, sorted by meter.
    #[inline]
    pub fn values(self) -> impl Iterator<Item = (&'v str, Decimal)> {
        names_in(self.meters).zip(self.amounts())
    }

    /// The values alone, sorted by meter.
    #[inline]
    pub fn amounts(self) -> impl Iterator<Item = Decimal> {
        names_in(self.values).map(|text| Decimal::value(text).unwrap_or_default())
    }

    /// The meters with their unparsed values, sorted by meter.
    pub fn value_texts(self) -> impl Iterator<Item = (&'v str, &'v str)> {
        names_in(self.meters).zip(names_in(self.values))
    }

    /// The value for `meter`, if any.
    pub fn value(self, meter: &str) -> Option<Decimal> {
        let at = names_in(self.meters).position(|name| name == meter)?;
        Decimal::value(names_in(self.values).nth(at)?).ok()
    }

    /// The dimensions as `(name, text)`, sorted by name.
    pub fn dimensions(self) -> impl Iterator<Item = (&'v str, &'v str)> {
        names_in(self.names).zip(texts_in(self.texts))
    }

    /// The quarter-hour that contains the version's time.
    pub fn quarter(self) -> Quarter {
        Quarter::of_ms(self.time_ms)
    }

    /// Whether both versions are readings with the same revision that share a meter, but differ in
    /// values or dimensions.
    pub fn contradicts(self, other: Self) -> bool {
        let content = |parts: Self| (parts.meters, parts.values, parts.names, parts.texts);
        let is_shared = |meter| names_in(other.meters).any(|name| name == meter);
        self.precedence() == other.precedence()
            && !self.precedence().is_provisional()
            && content(self) != content(other)
            && names_in(self.meters).any(is_shared)
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        let one = self.parts();
        let two = other.parts();
        let rank = |parts: VersionParts<'_>| (Reverse(parts.precedence()), parts.time_ms);
        (other.is_void().cmp(&self.is_void()))
            .then_with(|| rank(one).cmp(&rank(two)))
            .then_with(|| one.values().cmp(two.values()))
            .then_with(|| one.dimensions().cmp(two.dimensions()))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn version(
        rank: (u64, u64),
        values: &[(&str, i64)],
        dimensions: &[(&str, &str)],
    ) -> Version {
        let mut values = Vec::from_iter(
            values
                .iter()
                .map(|(name, amount)| (name, Decimal::from(*amount))),
        );
        Version::new(rank, &mut values, &mut dimensions.to_vec()).expect("valid")
    }

    pub(crate) fn estimate(time_ms: u64, values: &[(&str, i64)]) -> Version {
        let reading = version((0, time_ms), values, &[]);
        reading.as_estimate(7).expect("valid")
    }

    #[test]
    fn versions_ascend_by_the_rule() {
        let ascending = [
            Version::void(),
            version((10, 9), &[("a", 1)], &[]),
            version((9, 9), &[("a", 1)], &[]),
            version((9, 10), &[("a", -1)], &[("z", "z")]),
            version((9, 10), &[("a", 9)], &[]),
            version((9, 10), &[("a", 9)], &[("m", "aa")]),
            version((9, 10), &[("a", 9)], &[("m", "b")]),
            version((9, 10), &[("b", 0), ("a", 9)], &[]),
            version((9, 10), &[("a", 10)], &[]),
            version((9, 10), &[("b", 0)], &[]),
            version((0, 1), &[("a", 1)], &[("headcount_reserved", "true")]),
            version((0, 99), &[("a", 1)], &[]),
            estimate(3, &[("a", 1)]).stub(),
            estimate(3, &[("a", 1)]).release(),
            estimate(2, &[("a", 1)]),
        ];
        assert!(ascending.is_sorted_by(|one, next| one < next));
    }

    #[test]
    fn any_subset_of_meters_keeps_its_values_and_all_dimensions() {
        let with = |meters: &str| {
            let mut values = vec![("a", -1), ("b", 20), ("c", 0)];
            values.retain(|(meter, _)| meters.contains(meter));
            version((3, 7), &values, &[("d", ",/é"), ("e", "1,2")])
        };
        for meters in ["a", "b", "c", "ab", "ac", "bc", "abc"] {
            let is_kept = |meter: &str| meters.contains(meter);
            assert_eq!(with("abc").only_in(is_kept), Some(with(meters)));
            let whole = with("abc");
            let buffer = &mut "stale".to_owned();
            let parts = whole.parts();
            let values = [-1, 20, 0].map(Decimal::from).into_iter();
            let labels = (parts.shape(), parts.texts);
            let built = Version::from_shape_in(labels, (3, 7), values, is_kept, buffer);
            assert_eq!(built, Some(with(meters)));
            assert_eq!(
                with("abc").stub().only_in(is_kept),
                Some(with(meters).stub())
            );
        }
        assert_eq!(with("abc").only_in(|_| false), None);
        assert_eq!(Version::void().only_in(|_| true), None);
    }

    #[test]
    fn a_name_has_any_character_but_controls_and_separators() {
        for character in '\0'..='\u{2ff}' {
            let is_valid = !character.is_control() && !",:/=".contains(character);
            assert_eq!(check_meter_name(&format!("a{character}")).is_ok(), is_valid);
        }
    }

    #[test]
    fn the_longest_version_is_within_its_limit() {
        let name = |at: usize| format!("{at:064}");
        let least = Decimal::value("-99999999999999999999.999999999999").expect("valid");
        let mut values = Vec::from_iter((0..VALUES_MAX).map(|at| (name(at), least)));
        let mut texts = Vec::from_iter((0..DIMENSIONS_MAX).map(|at| (name(at), "é".repeat(256))));
        let longest = Version::new((REVISION_MAX, 15_000_000_000_000), &mut values, &mut texts);
        let longest = longest.expect("valid");
        for longest in [longest.as_estimate(u64::MAX).expect("valid"), longest] {
            assert!(longest.as_str().len() < VERSION_BYTES_MAX);
            assert_eq!(Version::read(longest.as_str()), Some(longest));
        }
    }

    proptest! {
        #[test]
        fn a_version_survives_its_text_and_has_no_other(
            values in prop::collection::btree_map("[aé ]{1,3}", -99..99_i64, 1..4),
            texts in prop::collection::btree_map("[aé]{1,2}", "[,/é\n\u{1}]{1,47}", 0..4),
            (at, byte) in (0..60_usize, "[0,/a\u{1}]?"),
        ) {
            let values =
                Vec::from_iter(values.iter().map(|(name, value)| (name.as_str(), *value)));
            let texts =
                Vec::from_iter(texts.iter().map(|(name, text)| (name.as_str(), text.as_str())));
            let made = version((3, 7), &values, &texts);
            prop_assert_eq!(Vec::from_iter(made.parts().dimensions()), texts);
            prop_assert_eq!(made.parts().value(values[0].0), Some(values[0].1.into()));
            prop_assert_eq!(Version::read(made.as_str()), Some(made.clone()));
            let (before, after) = made.as_str().split_at(made.as_str().floor_char_boundary(at));
            let other = Version::read(&format!("{before}{byte}{after}"));
            prop_assert!(byte.is_empty() || other.is_none_or(|other| other.cmp(&made).is_ne()));
        }
    }
}
