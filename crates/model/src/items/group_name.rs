//! The name of a group of keys. A group holds one of the following for a tenant: its ids, its
//! sightings in one quarter-hour, its voids, the mark that erases it, the ids of its readings, or
//! its readings that share one version. Only the group of a [`Horizon`] belongs to no tenant.
//!
//! Invariant: a group has exactly one name, and no tenant name collides with the name of another
//! kind of group. Groups sort by [kind](GroupKind), then by tenant, then by time.
//!
//! | group | name |
//! |---|---|
//! | horizon | byte 0x0D, its Unix milliseconds as 20 decimal digits |
//! | mark | byte 0x0E, the tenant's name |
//! | voids | byte 0x0F, the tenant's name |
//! | sightings | byte 0x10, the tenant's name, byte 0x01, the number of the quarter-hour |
//! | ids of readings | byte 0x11, the tenant's name |
//! | readings | byte 0x12, the tenant's name, byte 0x01, the text of the [`Version`] |
//! | a reading with its id | the same, byte 0x00, the id |
//! | ids | the tenant's name, which has no control characters |
//!
//! The quarter-hour is written as four base-64 digits, most significant first. A digit is its value
//! plus 0x30, so every name is UTF-8. The kind comes first, so that listing tenants does not have
//! to skip sightings (docs/adr/0025-sightings.md).

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;

use smol_str::{SmolStr, SmolStrBuilder};
use strum::VariantArray;

use crate::reading::{VersionParts, split_at};
use crate::{CheckedTenant, Horizon, NameError, Quarter, TenantName, Version, check_item_id};

/// Sorts before every character that a tenant's name can contain.
const SEPARATOR: char = '\x01';
/// Separates a version from an id. Neither can contain this character.
const ID_SEPARATOR: char = '\0';
const DIGITS: usize = 4;
const DIGIT_BITS: usize = Quarter::BITS as usize / DIGITS;
const HORIZON_DIGITS: usize = 20;
const ZERO: u8 = b'0';

/// What the keys of a group are, in the order in which groups sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
pub enum GroupKind {
    /// A [`Horizon`]. Sorts first, so that a reader sees it before the readings that it expires.
    Horizon,
    /// The tombstone of an erased tenant. Sorts before the keys that it hides.
    Mark,
    /// Ids that do not count, whether they are posted before or after the void.
    Voids,
    /// Ids that were seen in a quarter-hour.
    Sightings,
    /// Ids that were posted or voided as readings. They do not add to any count.
    ReadingIds,
    /// Ids of readings that share a version. A store keeps them as rows, not as keys.
    Readings,
    /// Ids that were posted or voided.
    Ids,
}

// Each rule that depends on the kind is a `match` without a wildcard, here or where it is needed,
// so that the compiler lists them for a new kind.
impl GroupKind {
    /// All kinds, in their order.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The control character that starts the names of this kind.
    #[inline]
    const fn prefix(self) -> Option<u8> {
        match self {
            Self::Horizon => Some(0x0d),
            Self::Mark => Some(0x0e),
            Self::Voids => Some(0x0f),
            Self::Sightings => Some(0x10),
            Self::ReadingIds => Some(0x11),
            Self::Readings => Some(0x12),
            Self::Ids => None,
        }
    }

    /// The kind of the group with this name; `None` if this release does not know it.
    #[inline]
    #[must_use]
    pub fn try_of(name: &str) -> Option<Self> {
        match name.bytes().next() {
            first @ Some(..b' ') => Self::ALL
                .iter()
                .copied()
                .find(|kind| kind.prefix() == first),
            _ => Some(Self::Ids),
        }
    }

    /// The kind of the group with this name.
    #[deprecated(note = "it takes an unknown kind for ids; use `try_of`")]
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self::try_of(name).unwrap_or(Self::Ids)
    }

    /// Whether keys of this kind are tombstones, which cancel other keys.
    #[inline]
    #[must_use]
    pub fn takes_back(self) -> bool {
        match self {
            Self::Horizon | Self::Mark | Self::Voids => true,
            Self::Sightings | Self::ReadingIds | Self::Readings | Self::Ids => false,
        }
    }

    /// Whether each key of this kind needs a key with the same hash in [`GroupName::ids`].
    #[inline]
    #[must_use]
    pub fn needs_id(self) -> bool {
        match self {
            Self::Voids | Self::Sightings | Self::Readings => true,
            Self::Horizon | Self::Mark | Self::ReadingIds | Self::Ids => false,
        }
    }

    /// The inclusive range of group names in which a store keeps a tenant's keys of this kind.
    #[must_use]
    pub fn groups_of(self, tenant: CheckedTenant<'_>) -> [GroupName; 2] {
        [Quarter::FIRST, Quarter::LAST].map(|quarter| match self {
            // No store has this group.
            Self::Horizon => GroupName::of_horizon(Horizon::at_ms(u64::MAX)),
            Self::Mark => GroupName::of_mark(tenant),
            Self::Voids => GroupName::of_voids(tenant),
            Self::Sightings => GroupName::of_sightings(tenant, quarter),
            Self::ReadingIds => GroupName::of_reading_ids(tenant),
            Self::Readings => GroupName::of_readings(tenant, &Version::void()),
            Self::Ids => tenant.into(),
        })
    }

    /// The common prefix of the names of a tenant's groups of this kind.
    #[inline]
    fn name(self, tenant: CheckedTenant<'_>) -> SmolStrBuilder {
        let mut name = SmolStrBuilder::new();
        if let Some(prefix) = self.prefix() {
            name.push(prefix.into());
        }
        name.push_str(tenant.as_str());
        name
    }
}

/// The name of a group; cheap to clone. Names of up to 23 bytes are stored inline, without an
/// allocation, because every item has one.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct GroupName(SmolStr);

impl GroupName {
    /// Parses a name; the inverse of [`Self::as_str`].
    ///
    /// # Errors
    /// The first rule that `text` breaks.
    pub fn new(text: &str) -> Result<Self, NameError> {
        if let Some((version, id)) = split_reading(text) {
            let version =
                Version::read(version).filter(|version| id.is_none() || !version.is_void());
            version.ok_or(NameError::Control)?;
            id.map(check_item_id).transpose()?;
        }
        CheckedTenant::new(tenant_of(text)).map(|_| Self(SmolStr::new(text)))
    }

    /// The group of a horizon.
    #[must_use]
    pub fn of_horizon(horizon: Horizon) -> Self {
        let digits = format!("{:0HORIZON_DIGITS$}", horizon.ms());
        Self(GroupKind::Horizon.name(CheckedTenant(&digits)).finish())
    }

    /// The horizon, if this is its group.
    #[inline]
    #[must_use]
    pub fn horizon(&self) -> Option<Horizon> {
        horizon_of(&self.0)
    }

    /// The group of a tenant's sightings in a quarter-hour.
    #[must_use]
    pub fn of_sightings(tenant: CheckedTenant<'_>, quarter: Quarter) -> Self {
        let mut name = GroupKind::Sightings.name(tenant);
        name.push(SEPARATOR);
        for place in (0..DIGITS).rev() {
            let digit = quarter.number() >> (place * DIGIT_BITS) & ((1 << DIGIT_BITS) - 1);
            name.push(char::from(ZERO + digit as u8));
        }
        Self(name.finish())
    }

    /// The group of a tenant's voids.
    #[must_use]
    pub fn of_voids(tenant: CheckedTenant<'_>) -> Self {
        Self(GroupKind::Voids.name(tenant).finish())
    }

    /// The group of the mark that erases a tenant.
    #[must_use]
    pub fn of_mark(tenant: CheckedTenant<'_>) -> Self {
        Self(GroupKind::Mark.name(tenant).finish())
    }

    /// The group of the ids of a tenant's readings.
    #[must_use]
    pub fn of_reading_ids(tenant: CheckedTenant<'_>) -> Self {
        Self(GroupKind::ReadingIds.name(tenant).finish())
    }

    /// The group of a tenant's readings with one version.
    #[must_use]
    pub fn of_readings(tenant: CheckedTenant<'_>, version: &Version) -> Self {
        Self::of_reading(tenant, version, None)
    }

    /// Like [`Self::of_readings`], but also embeds the text of `id`, which must be valid. The id is
    /// omitted for a void.
    #[must_use]
    pub fn of_reading(tenant: CheckedTenant<'_>, version: &Version, id: Option<&str>) -> Self {
        let (tenant, text) = (tenant.as_str(), version.as_str());
        let mut name =
            String::with_capacity(3 + tenant.len() + text.len() + id.map_or(0, str::len));
        name.extend(GroupKind::Readings.prefix().map(char::from));
        name.push_str(tenant);
        name.push(SEPARATOR);
        name.push_str(text);
        if let Some(id) = id.filter(|_| !version.is_void()) {
            name.push(ID_SEPARATOR);
            name.push_str(id);
        }
        Self(name.into())
    }

    /// The version of a group of readings.
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        self.reading().map(|(version, _)| version)
    }

    /// The version of a group of readings, and the text of the id if the name embeds it.
    #[must_use]
    pub fn reading(&self) -> Option<(Version, Option<&str>)> {
        split_reading(&self.0).map(|(version, id)| (Version::trusted(version), id))
    }

    /// Like [`Self::reading`], but borrows the text of the version.
    #[inline]
    #[must_use]
    pub fn reading_texts(&self) -> Option<(&str, Option<&str>)> {
        split_reading(&self.0)
    }

    /// The parts of the version in a group of readings; `None` for voids and other groups.
    #[must_use]
    pub fn parts(&self) -> Option<VersionParts<'_>> {
        VersionParts::of(self.reading_texts()?.0)
    }

    /// The text of a reading's id, if the name embeds it.
    #[inline]
    #[must_use]
    pub fn reading_id(&self) -> Option<&str> {
        split_reading(&self.0)?.1
    }

    /// The name without the embedded id.
    #[inline]
    fn without_id(&self) -> &str {
        &self.0[..self.0.len() - self.reading_id().map_or(0, |id| id.len() + 1)]
    }

    /// Removes the embedded id, if any.
    pub(crate) fn forget_id(&mut self) {
        self.0 = self.without_id().into();
    }

    /// Whether this is a group of *extended* readings, which release 0.4 cannot read: the name
    /// embeds an id, or the version exceeds the limits of that release.
    #[inline]
    #[must_use]
    pub fn is_extended(&self) -> bool {
        split_reading(&self.0).is_some_and(|(version, id)| {
            id.is_some()
                || VersionParts::of(version).is_some_and(|parts| parts.exceeds_former_limits())
        })
    }

    /// The group that holds the ids to which this group's keys refer.
    #[must_use]
    pub fn ids(&self) -> Self {
        match self.kind() {
            GroupKind::ReadingIds | GroupKind::Readings => Self::of_reading_ids(self.tenant()),
            GroupKind::Horizon
            | GroupKind::Mark
            | GroupKind::Voids
            | GroupKind::Sightings
            | GroupKind::Ids => self.tenant().into(),
        }
    }

    /// The kind of the group.
    #[inline]
    #[must_use]
    pub fn kind(&self) -> GroupKind {
        // The default is never used: parsing rejects names of unknown kinds.
        GroupKind::try_of(&self.0).unwrap_or(GroupKind::Ids)
    }

    /// The tenant, if this is the group of its mark.
    #[inline]
    #[must_use]
    pub fn erased(&self) -> Option<TenantName> {
        (self.kind() == GroupKind::Mark).then(|| self.tenant().into())
    }

    /// The name as it is stored.
    #[inline]
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the group has sightings, not ids.
    #[inline]
    #[must_use]
    pub fn is_sightings(&self) -> bool {
        is_sightings(&self.0)
    }

    /// Whether the group has a tenant's ids. Each sighting and each void needs its id there.
    #[inline]
    #[must_use]
    pub fn is_ids(&self) -> bool {
        self.kind() == GroupKind::Ids
    }

    /// The quarter-hour of a group of sightings.
    #[inline]
    #[must_use]
    pub fn quarter(&self) -> Option<Quarter> {
        split(&self.0).map(|(_, quarter)| quarter)
    }

    /// The tenant whose keys these are. For a horizon, its digits stand in.
    #[inline]
    #[must_use]
    pub fn tenant(&self) -> CheckedTenant<'_> {
        CheckedTenant(tenant_of(&self.0))
    }

    /// The tenant, if this is the group of its ids.
    #[must_use]
    pub fn into_tenant(self) -> Option<TenantName> {
        self.is_ids().then_some(TenantName(self))
    }
}

/// Whether `name` is the name of a group of sightings.
#[inline]
#[must_use]
pub fn is_sightings(name: &str) -> bool {
    name.bytes().next() == GroupKind::Sightings.prefix()
}

/// Extracts the tenant from a group's name. A malformed name is returned whole, and so fails
/// validation as a tenant.
#[inline]
pub(crate) fn tenant_of(name: &str) -> &str {
    match GroupKind::try_of(name) {
        Some(GroupKind::Horizon) => horizon_of(name).map_or(name, |_| &name[1..]),
        Some(GroupKind::Mark | GroupKind::Voids | GroupKind::ReadingIds) => &name[1..],
        Some(GroupKind::Readings) => {
            split_at(&name[1..], SEPARATOR as u8).map_or(name, |(tenant, _)| tenant)
        }
        Some(GroupKind::Sightings) => split(name).map_or(name, |(tenant, _)| tenant),
        Some(GroupKind::Ids) | None => name,
    }
}

#[inline]
fn horizon_of(name: &str) -> Option<Horizon> {
    let digits = name.strip_prefix(char::from(GroupKind::Horizon.prefix()?))?;
    let is_canonical = digits.len() == HORIZON_DIGITS && !digits.starts_with('+');
    let time_ms = digits.parse().ok().filter(|ms| is_canonical && *ms > 0)?;
    Some(Horizon::at_ms(time_ms))
}

/// Extracts the texts of the version and the id from the name of a group of readings.
#[inline]
fn split_reading(name: &str) -> Option<(&str, Option<&str>)> {
    let rest = name.strip_prefix(char::from(GroupKind::Readings.prefix()?))?;
    let (_, reading) = split_at(rest, SEPARATOR as u8)?;
    Some(
        match memchr::memrchr(ID_SEPARATOR as u8, reading.as_bytes()) {
            Some(at) => (reading.get(..at)?, reading.get(at + 1..)),
            None => (reading, None),
        },
    )
}

#[inline]
fn split(name: &str) -> Option<(&str, Quarter)> {
    let (tenant, quarter) = split_sightings(name.as_bytes())?;
    Some((name.get(1..=tenant.len())?, quarter))
}

/// Splits the name of a group of sightings into tenant and quarter-hour. Does not validate the
/// tenant.
#[inline]
#[must_use]
pub fn split_sightings(name: &[u8]) -> Option<(&[u8], Quarter)> {
    let rest = name.strip_prefix(&[GroupKind::Sightings.prefix()?])?;
    let (tenant, digits) = rest.split_last_chunk::<DIGITS>()?;
    let number = digits.iter().try_fold(0, |number, digit| {
        let digit = u32::from(digit.wrapping_sub(ZERO));
        (digit >> DIGIT_BITS == 0).then_some(number << DIGIT_BITS | digit)
    })?;
    let tenant = tenant.strip_suffix(&[SEPARATOR as u8])?;
    Some((tenant, Quarter::new(number)?))
}

impl From<CheckedTenant<'_>> for GroupName {
    #[inline]
    fn from(checked: CheckedTenant<'_>) -> Self {
        Self(SmolStr::new(checked.0))
    }
}

impl From<TenantName> for GroupName {
    #[inline]
    fn from(tenant: TenantName) -> Self {
        tenant.0
    }
}

impl Ord for GroupName {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl PartialOrd for GroupName {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Borrow<str> for GroupName {
    #[inline]
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_string(), f)
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.tenant().as_str())?;
        match (self.kind(), self.quarter()) {
            (GroupKind::Horizon, _) => f.write_str(" (horizon of an expiry)"),
            (GroupKind::Mark, _) => f.write_str(" (mark of its erasure)"),
            (GroupKind::Voids, _) => f.write_str(" (voids)"),
            (GroupKind::ReadingIds | GroupKind::Readings, _) => f.write_str(" (readings)"),
            (GroupKind::Sightings, Some(quarter)) => {
                write!(f, " (events at Unix time {})", quarter.start_seconds())
            }
            (GroupKind::Sightings, None) | (GroupKind::Ids, _) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sighted() -> impl Strategy<Value = (TenantName, Quarter)> {
        let quarter = prop_oneof![0..70_u32, 0..=Quarter::LAST.number()];
        ("[ 0aé]{1,3}", quarter).prop_map(|(tenant, quarter)| {
            let tenant = TenantName::new(&tenant).expect("valid");
            (tenant, Quarter::new(quarter).expect("valid"))
        })
    }

    proptest! {
        #[test]
        fn sightings_sort_by_tenant_and_time_before_all_ids(one in sighted(), other in sighted()) {
            let name = one.0.sightings(one.1);
            prop_assert_eq!(name.cmp(&other.0.sightings(other.1)), one.cmp(&other));
            prop_assert!(name < *other.0);
            prop_assert!(!name.is_ids() && other.0.is_ids());
        }

        #[test]
        fn a_name_reads_back_with_its_tenant_and_time((tenant, quarter) in sighted()) {
            let name = GroupName::new(tenant.sightings(quarter).as_str()).expect("valid");
            prop_assert_eq!(name.tenant().as_str(), tenant.as_str());
            prop_assert_eq!(name.quarter(), Some(quarter));
            prop_assert!(TenantName::new(name.as_str()).is_err());
            prop_assert_eq!(name.into_tenant(), None);
        }
    }

    #[test]
    fn names_sort_as_their_kinds_do_and_an_unknown_kind_is_none() {
        let tenants = [TenantName::least(), TenantName::new("é").expect("valid")];
        let mut names = Vec::new();
        for &kind in GroupKind::ALL {
            for name in tenants
                .iter()
                .flat_map(|tenant| kind.groups_of(tenant.tenant()))
            {
                assert_eq!(
                    GroupName::new(name.as_str()).map(|group| group.kind()),
                    Ok(kind)
                );
                names.push(name);
            }
        }
        assert!(names.is_sorted() && GroupKind::ALL.is_sorted());
        assert_eq!(GroupKind::try_of("\x13a"), None);
    }

    #[test]
    fn the_name_of_sightings_never_changes() {
        let tenant = TenantName::new("asd").expect("valid");
        let name = tenant.sightings(Quarter::nearest(1_746_100_800));
        assert_eq!(name.as_str(), "\x10asd\x017IZ@");
    }

    #[test]
    fn the_names_of_marks_and_voids_never_change() {
        let tenant = TenantName::new("asd").expect("valid");
        let mark = GroupName::of_mark(tenant.tenant());
        assert_eq!(GroupName::new("\x0easd").as_ref(), Ok(&mark));
        assert_eq!(GroupName::new("\x0fasd"), Ok(tenant.voids()));
        assert_eq!(
            (tenant.voids().erased(), mark.erased()),
            (None, Some(tenant))
        );
    }

    #[test]
    fn other_names_with_control_characters_are_refused() {
        let names = [
            "\x0e",
            "\x0f\x0ea",
            "\x10",
            "\x10a",
            "\x10\x010000",
            "\x10a\x01000",
            "\x10a\x01000p",
            "\x10a\x01b\x010000",
            "\x10.\x010000",
            "\x11a\x010000",
            "\x12a",
            "\x12a\x01m///0,1,1.0",
            "\x13a",
        ];
        for name in names {
            assert!(GroupName::new(name).is_err(), "{name:?}");
        }
    }
}
