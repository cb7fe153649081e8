//! Which items the answer of a read depends on.
//!
//! Invariant: an answer that lacks an item outside its concern is right all the same.

#[derive(Clone, Copy)]
pub(super) enum Concern<'a> {
    Nothing,
    /// The items and events of a tenant.
    Ids(&'a str),
    IdsOfEach(&'a [String]),
    Readings(&'a str),
    /// The readings of the tenants with a prefix.
    ReadingsBelow(&'a str),
    /// A list of tenants also has those with only readings.
    AllBelow(&'a str),
}

impl Concern<'_> {
    pub(super) fn covers(self, tenant: &str, is_reading: bool) -> bool {
        match self {
            Self::Nothing => false,
            Self::Ids(own) => !is_reading && tenant == own,
            Self::IdsOfEach(own) => !is_reading && own.iter().any(|it| it == tenant),
            Self::Readings(own) => is_reading && tenant == own,
            Self::ReadingsBelow(prefix) => is_reading && tenant.starts_with(prefix),
            Self::AllBelow(prefix) => tenant.starts_with(prefix),
        }
    }
}
