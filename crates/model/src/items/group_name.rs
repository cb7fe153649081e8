//! The name of a group of keys. A group holds one of the following for a tenant: its ids, its
//! sightings in one quarter-hour, its voids, the mark that erases it, or the ids of its readings.
//! Only the group of a [`Horizon`] belongs to no tenant.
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
//! | none | byte 0x12, which begins [the name of a reading](crate::reading_name) |
//! | ids | the tenant's name, which has no control characters |
//!
//! The quarter-hour is written as four base-64 digits, most significant first. A digit is its value
//! plus 0x30, so every name is UTF-8. The kind comes first, so that listing tenants does not have
//! to skip sightings (docs/internals/storage.md#events).

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;

use smol_str::{SmolStr, SmolStrBuilder};
use strum::VariantArray;

use crate::{CheckedTenant, Horizon, NameError, Quarter, TenantName};

/// Sorts before every character that a tenant's name can contain.
const SEPARATOR: char = '\x01';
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
            Self::Ids => None,
        }
    }

    /// The kind of the group with this name; `None` if this release does not know it.
    #[inline]
    pub fn try_of(name: &str) -> Option<Self> {
        match name.bytes().next() {
            first @ Some(..b' ') => Self::ALL
                .iter()
                .copied()
                .find(|kind| kind.prefix() == first),
            _ => Some(Self::Ids),
        }
    }

    /// Whether keys of this kind are tombstones, which cancel other keys.
    #[inline]
    pub fn takes_back(self) -> bool {
        match self {
            Self::Horizon | Self::Mark | Self::Voids => true,
            Self::Sightings | Self::ReadingIds | Self::Ids => false,
        }
    }

    /// Whether each key of this kind needs a key with the same hash in [`GroupName::ids`].
    #[inline]
    pub fn needs_id(self) -> bool {
        match self {
            Self::Voids | Self::Sightings => true,
            Self::Horizon | Self::Mark | Self::ReadingIds | Self::Ids => false,
        }
    }

    /// The inclusive range of group names in which a store keeps a tenant's keys of this kind.
    pub fn groups_of(self, tenant: CheckedTenant<'_>) -> [GroupName; 2] {
        [Quarter::FIRST, Quarter::LAST].map(|quarter| match self {
            // No store has this group.
            Self::Horizon => GroupName::of_horizon(Horizon::at_ms(u64::MAX)),
            Self::Mark => GroupName::of_mark(tenant),
            Self::Voids => GroupName::of_voids(tenant),
            Self::Sightings => GroupName::of_sightings(tenant, quarter),
            Self::ReadingIds => GroupName::of_reading_ids(tenant),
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
        CheckedTenant::new(tenant_of(text)).map(|_| Self(SmolStr::new(text)))
    }

    /// The group of a horizon.
    pub fn of_horizon(horizon: Horizon) -> Self {
        let digits = format!("{:0HORIZON_DIGITS$}", horizon.ms());
        Self(GroupKind::Horizon.name(CheckedTenant(&digits)).finish())
    }

    /// The horizon, if this is its group.
    #[inline]
    pub fn horizon(&self) -> Option<Horizon> {
        horizon_of(self.as_str())
    }

    /// The group of a tenant's sightings in a quarter-hour.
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
    pub fn of_voids(tenant: CheckedTenant<'_>) -> Self {
        Self(GroupKind::Voids.name(tenant).finish())
    }

    /// The group of the mark that erases a tenant.
    pub fn of_mark(tenant: CheckedTenant<'_>) -> Self {
        Self(GroupKind::Mark.name(tenant).finish())
    }

    /// The group of the ids of a tenant's readings.
    pub fn of_reading_ids(tenant: CheckedTenant<'_>) -> Self {
        Self(GroupKind::ReadingIds.name(tenant).finish())
    }

    /// The group that holds the ids to which this group's keys refer.
    pub fn ids(&self) -> Self {
        match self.kind() {
            GroupKind::ReadingIds => Self::of_reading_ids(self.tenant()),
            GroupKind::Horizon
            | GroupKind::Mark
            | GroupKind::Voids
            | GroupKind::Sightings
            | GroupKind::Ids => self.tenant().into(),
        }
    }

    /// The kind of the group.
    #[inline]
    pub fn kind(&self) -> GroupKind {
        // The default is never used: parsing rejects names of unknown kinds.
        GroupKind::try_of(&self.0).unwrap_or(GroupKind::Ids)
    }

    /// The tenant, if this is the group of its mark.
    #[inline]
    pub fn erased(&self) -> Option<TenantName> {
        (self.kind() == GroupKind::Mark).then(|| self.tenant().into())
    }

    /// The name as it is stored.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the group has a tenant's ids. Each sighting and each void needs its id there.
    #[inline]
    pub fn is_ids(&self) -> bool {
        self.kind() == GroupKind::Ids
    }

    /// The quarter-hour of a group of sightings.
    #[inline]
    pub fn quarter(&self) -> Option<Quarter> {
        split(self.as_str()).map(|(_, quarter)| quarter)
    }

    /// The tenant whose keys these are. For a horizon, its digits stand in.
    #[inline]
    pub fn tenant(&self) -> CheckedTenant<'_> {
        CheckedTenant(tenant_of(&self.0))
    }

    /// The tenant, if this is the group of its ids.
    pub fn into_tenant(self) -> Option<TenantName> {
        self.is_ids().then_some(TenantName(self))
    }
}

/// Extracts the tenant from a group's name. A malformed name is returned whole, and so fails
/// validation as a tenant.
#[inline]
pub(crate) fn tenant_of(name: &str) -> &str {
    match GroupKind::try_of(name) {
        Some(GroupKind::Horizon) => horizon_of(name).map_or(name, |_| &name[1..]),
        Some(GroupKind::Mark | GroupKind::Voids | GroupKind::ReadingIds) => &name[1..],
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

#[inline]
fn split(name: &str) -> Option<(&str, Quarter)> {
    let (tenant, quarter) = split_sightings(name.as_bytes())?;
    Some((name.get(1..=tenant.len())?, quarter))
}

/// Splits the name of a group of sightings into tenant and quarter-hour. Does not validate the
/// tenant.
#[inline]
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

// Unlike the order of `SmolStr`, this one is inlined.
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
        self.as_str()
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
            (GroupKind::ReadingIds, _) => f.write_str(" (readings)"),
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
