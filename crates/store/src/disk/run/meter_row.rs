//! The rows of readings as bytes: records, which are facts, and tallies, which are derived.
//!
//! Invariant: the first byte of their keys is in no UTF-8, so they follow the [rows](super::row) of
//! events, section by section. Records combine by union, and tallies by addition.
//!
//! A key is its section, the tenant, and a zero byte. Then, with `0` for a zero byte:
//!
//! | section | rest of the key | value |
//! |---|---|---|
//! | 0xF8, record | the hash of an id | the texts of its [`Versions`], with `0` between them |
//! | 0xF9, shape | meter `0` names | count |
//! | 0xFA, total | meter `0` quarter-hour | count, sum |
//! | 0xFB, group | meter `0` names `0` quarter-hour, dimensions | count, sum |
//! | 0xFC, point | the same, `0`, millisecond in the quarter-hour, value | count |
//!
//! Names and dimensions are as in a [`Version`]. Quarter-hour and millisecond have three bytes,
//! big-endian. A count is zigzag LEB128. So is an amount, rounded down; its fraction follows as 16
//! times its digits plus its trailing zeros. A sum or a fraction of 0 is left out.
//!
//! The greatest value cannot be subtracted, so `max` and `latest` read points.

use super::row::{SEPARATOR, put_quarter, quarter, split};
use crate::util::bytes::{Cursor, put_signed, put_varint};
use headcount_model::{
    Decimal, ItemHash, QUARTER_SECONDS, Quarter, TenantName, Version, VersionParts, Versions,
};

const QUARTER_MS: u64 = QUARTER_SECONDS as u64 * 1_000;

/// See the module documentation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Section {
    Record = 0xf8,
    Shape,
    Total,
    Group,
    Point,
}

impl Section {
    pub(crate) const ALL: [Self; 5] = [
        Self::Record,
        Self::Shape,
        Self::Total,
        Self::Group,
        Self::Point,
    ];

    /// That of a key; `None` for a row of events.
    #[inline]
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        Self::ALL
            .get(usize::from(key.first()?.checked_sub(Self::Record as u8)?))
            .copied()
    }

    /// The beginning of its keys that have these fields first.
    pub(crate) fn prefix(self, fields: &[&str]) -> Vec<u8> {
        let mut key = Vec::new();
        self.put_prefix(fields, &mut key);
        key
    }

    #[inline]
    fn put_prefix(self, fields: &[&str], key: &mut Vec<u8>) {
        key.clear();
        key.push(self as u8);
        for field in fields {
            key.extend_from_slice(field.as_bytes());
            key.push(SEPARATOR);
        }
    }
}

/// The least key after all that begin with `prefix`, whose last field is whole.
pub(crate) fn past(mut prefix: Vec<u8>) -> Vec<u8> {
    prefix.pop();
    prefix.push(SEPARATOR + 1);
    prefix
}

/// The tenant of a row of any kind.
#[inline]
pub(crate) fn tenant_of(key: &[u8]) -> &[u8] {
    split(&key[usize::from(Section::of(key).is_some())..]).0
}

/// The quarter-hour of a tally, if it has one.
#[inline]
pub(crate) fn quarter_of(key: &[u8]) -> Option<Quarter> {
    let fields = match Section::of(key)? {
        Section::Record | Section::Shape => return None,
        Section::Total => 2,
        Section::Group | Section::Point => 3,
    };
    let rest = key
        .splitn(fields + 1, |byte| *byte == SEPARATOR)
        .nth(fields)?;
    quarter(rest.get(..3)?)
}

/// A signed number of values, and their sum.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) count: i64,
    pub(crate) sum: Decimal,
}

impl Tally {
    /// The bytes of a tally that says nothing.
    pub(crate) const BLANK: &[u8] = &[0];

    #[inline]
    pub(crate) fn add(&mut self, other: Self) {
        (self.count, self.sum) = (self.count.wrapping_add(other.count), self.sum + other.sum);
    }

    #[inline]
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        put_signed(out, self.count.into());
        put_amount(out, self.sum);
    }

    #[inline]
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let mut cursor = Cursor::new(value);
        let count = cursor.signed()?.try_into().ok()?;
        amount(cursor).map(|sum| Self { count, sum })
    }
}

#[inline]
fn put_amount(out: &mut Vec<u8>, amount: Decimal) {
    let ((whole, mut digits), mut zeros) = (amount.parts(), 0);
    if amount != Decimal::ZERO {
        put_signed(out, whole);
    }
    if digits != 0 {
        while digits % 10 == 0 {
            (digits, zeros) = (digits / 10, zeros + 1);
        }
        put_varint(out, digits << 4 | zeros);
    }
}

/// Decodes an amount that ends its bytes.
#[inline]
fn amount(mut cursor: Cursor<'_>) -> Option<Decimal> {
    let whole = if cursor.remaining() > 0 {
        cursor.signed()?
    } else {
        0
    };
    let packed = if cursor.remaining() > 0 {
        cursor.varint()?
    } else {
        0
    };
    let fraction = (packed >> 4).checked_mul(10_u64.pow(packed as u32 & 0xf))?;
    Decimal::from_parts(whole, fraction).filter(|_| cursor.remaining() == 0)
}

/// What a version adds to one meter, or takes off it.
pub(crate) struct Share<'s> {
    tenant: &'s str,
    meter: &'s str,
    parts: VersionParts<'s>,
    value: Decimal,
    sign: i8,
}

impl<'s> Share<'s> {
    #[inline]
    pub(crate) fn new(tenant: &'s str, meter: &'s str, version: &'s Version, sign: i8) -> Self {
        let parts = version.parts();
        Self {
            tenant,
            meter,
            parts,
            value: parts.value(meter).unwrap_or_default(),
            sign,
        }
    }

    /// Replaces `key` by that of its tally in a section, and returns the tally.
    #[inline]
    pub(crate) fn row(&self, section: Section, key: &mut Vec<u8>) -> Tally {
        let Self { parts, value, .. } = *self;
        section.put_prefix(&[self.tenant, self.meter], key);
        if section != Section::Total {
            key.extend_from_slice(parts.names.as_bytes());
        }
        if let Section::Group | Section::Point = section {
            key.push(SEPARATOR);
            put_quarter(key, parts.quarter());
            key.extend_from_slice(parts.texts.as_bytes());
        }
        match section {
            Section::Total => put_quarter(key, parts.quarter()),
            Section::Point => {
                // Its first byte is the separator.
                key.extend_from_slice(&((parts.time_ms % QUARTER_MS) as u32).to_be_bytes());
                put_amount(key, value);
            }
            Section::Record | Section::Shape | Section::Group => {}
        }
        let sum = match section {
            Section::Total | Section::Group if self.sign < 0 => -value,
            Section::Total | Section::Group => value,
            Section::Record | Section::Shape | Section::Point => Decimal::ZERO,
        };
        let count = self.sign.into();
        Tally { count, sum }
    }
}

/// The end of the key of a total, a group or a point, from its quarter-hour on.
pub(crate) struct Dated<'k> {
    pub(crate) quarter: Quarter,
    pub(crate) texts: &'k [u8],
    /// The Unix time in milliseconds and the value of a point.
    pub(crate) point: Option<(u64, Decimal)>,
}

impl<'k> Dated<'k> {
    #[inline]
    pub(crate) fn decode(rest: &'k [u8]) -> Option<Self> {
        let (time, rest) = rest.split_at_checked(3)?;
        let (quarter, (texts, rest)) = (quarter(time)?, split(rest));
        let point = match rest.split_first_chunk() {
            Some((ms, value)) => {
                let ms = u64::from(u32::from_be_bytes(*ms));
                Some((
                    u64::from(quarter.number()) * QUARTER_MS + ms,
                    amount(Cursor::new(value))?,
                ))
            }
            None => None,
        };
        Some(Self {
            quarter,
            texts,
            point,
        })
    }
}

/// Replaces `key` by that of the record of an id.
#[inline]
pub(crate) fn put_record_key(tenant: &str, hash: &ItemHash, key: &mut Vec<u8>) {
    Section::Record.put_prefix(&[tenant], key);
    key.extend_from_slice(&hash.0);
}

/// The tenant and the hash in the key of a record.
pub(crate) fn record_id(key: &[u8]) -> Option<(TenantName, ItemHash)> {
    let (tenant, rest) = split(key.strip_prefix(&[Section::Record as u8])?);
    let tenant = TenantName::new(str::from_utf8(tenant).ok()?).ok()?;
    Some((tenant, ItemHash(rest.get(1..)?.try_into().ok()?)))
}

pub(crate) fn put_versions(versions: &Versions, out: &mut Vec<u8>) {
    for (at, version) in versions.all().into_iter().enumerate() {
        out.extend((at > 0).then_some(SEPARATOR));
        out.extend_from_slice(version.as_str().as_bytes());
    }
}

/// Adds the versions of a record to `known`; `None` if its bytes are no text.
pub(crate) fn add_versions(value: &[u8], known: &mut Versions) -> Option<()> {
    let texts = str::from_utf8(value).ok()?.split(char::from(SEPARATOR));
    known.extend(texts.map(Version::trusted));
    Some(())
}

/// Makes `value` stand for itself and another one of its key; `None` if one is invalid.
#[inline]
pub(crate) fn combine(section: Section, value: &mut Vec<u8>, other: &[u8]) -> Option<()> {
    if section == Section::Record {
        let mut both = Versions::default();
        add_versions(value, &mut both).and_then(|()| add_versions(other, &mut both))?;
        value.clear();
        put_versions(&both, value);
    } else {
        let mut both = Tally::decode(value)?;
        both.add(Tally::decode(other)?);
        value.clear();
        both.put(value);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decimal() -> impl Strategy<Value = Decimal> {
        let whole = prop_oneof![-2..2_i128, any::<i128>()];
        let fraction = (0..1_000_u64, 0..10_u32).prop_map(|(it, zeros)| it * 10_u64.pow(zeros));
        (whole, fraction).prop_map(|(whole, it)| Decimal::from_parts(whole, it).expect("valid"))
    }

    proptest! {
        #[test]
        fn tallies_survive_the_round_trip(count: i64, sum in decimal(), other: Vec<u8>) {
            let mut bytes = Vec::new();
            Tally { count, sum }.put(&mut bytes);
            prop_assert_eq!(Tally::decode(&bytes), Some(Tally { count, sum }));
            let _ = (Tally::decode(&other), Dated::decode(&other), record_id(&other));
        }

        #[test]
        fn a_point_has_the_time_value_and_dimensions_of_its_version(
            (time_ms, units, text) in (0..1_u64 << 42, any::<i64>(), "[é/\u{1}]{0,3}"),
        ) {
            let value = Decimal::value(&format!("{units}e-9")).expect("valid");
            let version = Version::new((0, time_ms), &mut [("m", value)], &mut [("d", text)]);
            let (version, mut key) = (version.expect("valid"), Vec::new());
            Share::new("t", "m", &version, 1).row(Section::Point, &mut key);
            let parts = version.parts();
            let rest = key.strip_prefix(&Section::Point.prefix(&["t", "m", parts.names])[..]);
            let dated = rest.and_then(Dated::decode).expect("valid");
            prop_assert_eq!(dated.texts, parts.texts.as_bytes());
            prop_assert_eq!(dated.point, Some((time_ms, value)));
            prop_assert_eq!(tenant_of(&key), b"t");
            prop_assert_eq!(quarter_of(&key), Some(parts.quarter()));
        }
    }
}
