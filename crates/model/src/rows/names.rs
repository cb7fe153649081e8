//! A reading spelled as the name of a group, as snapshots and earlier batches and journals have it.
//!
//! Invariant: a reading has one name, which no [group of keys](crate::GroupName) has.
//!
//! The name is byte 0x12, the tenant's name, byte 0x01 and the text of the [`Version`]. If the id
//! is known, byte 0x00 and the id follow. The hash is stored beside the name.

use crate::{CheckedTenant, ChunkRow, ItemHash, Malformed, ReadingBatch, Version, check_item_id};

const PREFIX: &str = "\x12";
const VERSION_SEPARATOR: &str = "\x01";
/// Neither a version nor an id can contain this character.
const ID_SEPARATOR: &str = "\0";

/// Whether a stored name is that of readings, and not that of a group of keys.
pub fn is_reading_name(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The name of a reading.
pub fn reading_name(tenant: CheckedTenant<'_>, row: &ChunkRow<'_>) -> String {
    let version = row.version();
    let separator = if row.id.is_empty() { "" } else { ID_SEPARATOR };
    let parts = [PREFIX, tenant.as_str(), VERSION_SEPARATOR, version.as_str()];
    [&parts[..], &[separator, row.id]].concat().concat()
}

fn parse(name: &str) -> Option<(CheckedTenant<'_>, Version, &str)> {
    let (tenant, reading) = name.strip_prefix(PREFIX)?.split_once(VERSION_SEPARATOR)?;
    let (version, id) = match reading.rsplit_once(ID_SEPARATOR) {
        Some((version, id)) if version.is_empty() || check_item_id(id).is_err() => return None,
        named => named.unwrap_or((reading, "")),
    };
    Some((
        CheckedTenant::new(tenant).ok()?,
        Version::read(version)?,
        id,
    ))
}

impl ReadingBatch {
    /// Appends the readings that have this name, one for each hash.
    ///
    /// # Errors
    /// If the name is not valid.
    pub fn add_named(
        &mut self,
        name: &str,
        hashes: impl IntoIterator<Item = ItemHash>,
    ) -> Result<(), Malformed> {
        let (tenant, version, id) = parse(name).ok_or(Malformed("invalid reading"))?;
        (hashes.into_iter()).for_each(|hash| self.add(tenant, hash, id, &version));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::GroupName;
    use crate::rows::batch::tests::batches;

    proptest! {
        #[test]
        fn names_survive_the_round_trip(batch in batches()) {
            let mut again = ReadingBatch::new();
            for (tenant, row) in batch.iter() {
                let name = reading_name(tenant, &row);
                prop_assert!(is_reading_name(&name) && GroupName::new(&name).is_err());
                prop_assert_eq!(again.add_named(&name, [row.hash]), Ok(()));
            }
            prop_assert_eq!(again, batch);
        }
    }

    #[test]
    fn the_name_never_changes() {
        let name = "\x12acme\x01tokens/user/\x03ann/1,5,9.5\x0042";
        let mut batch = ReadingBatch::new();
        assert_eq!(batch.add_named(name, [ItemHash::of_id("42")]), Ok(()));
        let (tenant, row) = batch.get(0);
        assert_eq!((row.id, row.revision, row.time_ms), ("42", 1, 5));
        assert_eq!(reading_name(tenant, &row), name);
        for other in [
            "\x12acme",
            "\x12\x01",
            "\x12acme\x01\x0042",
            "\x12a\x01m//0,0",
        ] {
            assert!(batch.add_named(other, []).is_err(), "{other:?}");
        }
    }
}
