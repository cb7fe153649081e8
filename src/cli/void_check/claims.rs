//! Groups the rows of a void by id, however many they are.
//!
//! Invariant: memory is bounded, because many rows are sorted in a temporary file. Ids come in
//! the order of their tenants and hashes, in which the service finds them fastest.

use std::collections::BTreeSet;
use std::io;

use headcount_import::{Shown, StringSorter, sorter};
use headcount_model::ItemHash;
use serde::{Deserialize, Serialize};

/// The most different rows that are kept of one id: the earliest. Ignoring the others can only
/// refuse a void.
const SHOWN_ROWS_MAX: usize = 100_000;

type Sorted = Box<dyn Iterator<Item = io::Result<Vec<u8>>>>;

/// Where a row is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct VoidRowPlace {
    /// The row's number among all rows of the void, from 0.
    pub row: u64,
    /// The number of its file.
    pub file: usize,
    pub line: u64,
}

#[derive(Serialize, Deserialize)]
struct Row<T> {
    tenant: T,
    id: T,
    place: VoidRowPlace,
    shown: Shown,
}

/// All that the input says about one id.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    pub tenant: String,
    pub id: String,
    /// The id's first row.
    pub place: VoidRowPlace,
    pub rows: u64,
    /// The numbers of all its rows, if they were asked for.
    pub numbers: Vec<u64>,
    pub shown: BTreeSet<Shown>,
}

/// The rows of a void. A sorted record has the tenant, a zero byte, the id's hash, the row's
/// number, and the [`Row`] in JSON.
pub(crate) struct VoidRows(StringSorter);

impl Default for VoidRows {
    fn default() -> Self {
        Self(sorter())
    }
}

impl VoidRows {
    pub(crate) fn add(
        &mut self,
        [tenant, id]: [&str; 2],
        place: VoidRowPlace,
        shown: Shown,
    ) -> io::Result<()> {
        let hash = ItemHash::of_id(id);
        let number = place.row.to_be_bytes();
        let json = serde_json::to_vec(&Row {
            tenant,
            id,
            place,
            shown,
        })?;
        self.0
            .push(&[tenant.as_bytes(), &[0], &hash.0, &number, &json])
    }

    /// Returns the ids. With `numbered`, each has the numbers of its rows.
    pub(crate) fn into_claims(self, numbered: bool) -> io::Result<Claims> {
        let mut records = self.0.finish()?;
        let next = next_row(&mut records)?;
        Ok(Claims {
            records,
            next,
            numbered,
        })
    }
}

fn next_row(records: &mut Sorted) -> io::Result<Option<Row<String>>> {
    let Some(record) = records.next().transpose()? else {
        return Ok(None);
    };
    // Names have no zero byte.
    let after_tenant = record.splitn(2, |byte| *byte == 0).nth(1);
    let json = after_tenant.and_then(|rest| rest.get(size_of::<ItemHash>() + size_of::<u64>()..));
    Ok(Some(serde_json::from_slice(json.unwrap_or_default())?))
}

/// The ids of a void, each once.
pub(crate) struct Claims {
    records: Sorted,
    next: Option<Row<String>>,
    numbered: bool,
}

impl Claims {
    pub(super) fn next_claim(&mut self) -> io::Result<Option<Claim>> {
        let mut found: Option<Claim> = None;
        while let Some(row) = self.next.take() {
            self.next = next_row(&mut self.records)?;
            let is_last = (self.next.as_ref())
                .is_none_or(|next| next.id != row.id || next.tenant != row.tenant);
            let claim = found.get_or_insert_with(|| Claim {
                tenant: row.tenant,
                id: row.id,
                place: row.place,
                ..Claim::default()
            });
            claim.rows += 1;
            claim.numbers.extend(self.numbered.then_some(row.place.row));
            claim.shown.insert(row.shown);
            if claim.shown.len() > SHOWN_ROWS_MAX {
                claim.shown.pop_last();
            }
            if is_last {
                break;
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use headcount_import::ShownTime;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn each_id_comes_once_with_all_its_rows(
            input in prop::collection::vec((0_u8..3, 0_u8..9, 0_i64..4), 0..60),
        ) {
            let mut rows = VoidRows::default();
            let mut expected = BTreeMap::<_, (Vec<_>, BTreeSet<_>)>::new();
            for (row, (tenant, id, ms)) in (0..).zip(input) {
                let tenant = format!("t\"{tenant}");
                let id = id.to_string();
                let shown = Shown { time: ShownTime::At(ms), ..Shown::default() };
                let place = VoidRowPlace { row, ..VoidRowPlace::default() };
                rows.add([&tenant, &id], place, shown.clone()).expect("added");
                let of_id = expected.entry((tenant, ItemHash::of_id(&id))).or_default();
                of_id.0.push(row);
                of_id.1.insert(shown);
            }
            let mut claims = rows.into_claims(true).expect("read");
            let mut found = Vec::new();
            while let Some(claim) = claims.next_claim().expect("read") {
                let key = (claim.tenant, ItemHash::of_id(&claim.id));
                found.push((key, (claim.numbers, claim.shown)));
            }
            prop_assert_eq!(found, Vec::from_iter(expected));
        }
    }
}
