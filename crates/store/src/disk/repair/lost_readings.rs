//! Finds the readings of which a salvage kept only the id key.
//!
//! Invariant: in an intact store, the id of every reading has a record, even after a void.

use crate::{Snapshot, StoreError, StoreReader};
use headcount_model::{GroupKind, TenantName};

/// The tenants whose reading ids lack records, ascending, each with the number of such ids.
///
/// # Errors
/// When the disk cannot be read.
pub fn lost_readings(reader: &impl StoreReader) -> Result<Vec<(TenantName, u64)>, StoreError> {
    let Snapshot {
        counts,
        mut readings,
        ..
    } = reader.snapshot()?;
    let mut lost = Vec::new();
    let mut next = readings.next().transpose()?;
    for counted in counts()? {
        let (group, ids) = counted?;
        if group.kind() != GroupKind::ReadingIds {
            continue;
        }
        let tenant = group.tenant();
        let mut records = 0;
        let mut last_id = None;
        // The versions of one id are adjacent.
        while let Some(version) =
            next.take_if(|version| version.tenant.tenant().as_str() == tenant.as_str())
        {
            let id = version.hashes.first().copied();
            records += u64::from(id != last_id);
            (last_id, next) = (id, readings.next().transpose()?);
        }
        if records < ids {
            lost.push((tenant.into(), ids - records));
        }
    }
    Ok(lost)
}
