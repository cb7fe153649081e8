//! Finds the readings of which a salvage kept only the id key.
//!
//! Invariant: in an intact store, the id of every reading has a record, even after a void.

use crate::{Snapshot, StoreError, StoreReader};
use headcount_model::{GroupKind, ReadingBatch, TenantName};

/// The tenants whose reading ids lack records, ascending, each with the number of such ids.
///
/// # Errors
/// When the disk cannot be read.
pub fn lost_readings(reader: &impl StoreReader) -> Result<Vec<(TenantName, u64)>, StoreError> {
    let Snapshot {
        counts, readings, ..
    } = reader.snapshot()?;
    let mut records = readings.flat_map(|read| match read {
        Ok(readings) => Vec::from_iter(ids_by_tenant(&readings).map(Ok)),
        Err(error) => vec![Err(error)],
    });
    let mut lost = Vec::new();
    let mut next = records.next().transpose()?;
    for counted in counts()? {
        let (group, mut ids) = counted?;
        if group.kind() != GroupKind::ReadingIds {
            continue;
        }
        let tenant = TenantName::from(group.tenant());
        while let Some((_, found)) = next.take_if(|(owner, _)| *owner == tenant) {
            ids = ids.saturating_sub(found);
            next = records.next().transpose()?;
        }
        if ids > 0 {
            lost.push((tenant, ids));
        }
    }
    Ok(lost)
}

/// The tenants of a snapshot's readings, each with the number of its ids there.
fn ids_by_tenant(readings: &ReadingBatch) -> impl Iterator<Item = (TenantName, u64)> {
    readings.series().map(|(tenant, rows)| {
        let ids = readings.chunk().slots()[rows].chunk_by(|one, next| one.hash == next.hash);
        (tenant.into(), ids.count() as u64)
    })
}
