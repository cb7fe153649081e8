//! Finds which of a wide id's stored rows count in which meter: for a void, which cancels the id's
//! list entries, and for a merge, which drops the rows that count nowhere.
//!
//! Invariant: the results are those of the versions' [union](headcount_model::Versions).
//!
//! That union keeps an ordered map with a copy of each meter's name, which both would only drop.

use std::hash::BuildHasher;

use hashbrown::DefaultHashBuilder;

use headcount_model::{Chunk, ChunkRow, VALUES_MAX, meter_count, meters_of};

/// A set of a row's meters: a bit for each index.
type MeterSet = u16;
const _: () = assert!(VALUES_MAX <= MeterSet::BITS as usize);

/// With so many bits for each meter, about one in eight shares its bit with another.
const BITS_PER_METER: usize = 8;

/// The indexes of the hashes that may occur twice. Most meters of a wide id occur once, and two
/// passes over a table of bits cost a fraction of a sort.
fn suspects(hashes: &[u32]) -> impl Iterator<Item = usize> {
    let words = (BITS_PER_METER * hashes.len() / 64 + 1).next_power_of_two();
    let place = move |hash: u32| ((hash >> 6) as usize & (words - 1), 1_u64 << (hash & 63));
    let mut once_and_twice = vec![[0; 2]; words];
    for (word, bit) in hashes.iter().copied().map(place) {
        let [once, twice] = &mut once_and_twice[word];
        *twice |= *once & bit;
        *once |= bit;
    }
    (0..hashes.len()).filter(move |at| {
        let (word, bit) = place(hashes[*at]);
        once_and_twice[word][1] & bit != 0
    })
}

/// For each of `count` rows, the meters in which another row beats it. None may be a void.
fn lost_meters<'r>(count: usize, row: impl Fn(usize) -> ChunkRow<'r>) -> Vec<MeterSet> {
    let hasher = DefaultHashBuilder::default();
    let mut hashes = Vec::new();
    // The index in `hashes` of each row's first meter.
    let mut starts = Vec::with_capacity(count);
    for shape in (0..count).map(|at| row(at).shape) {
        starts.push(hashes.len());
        hashes.extend(meters_of(shape).map(|meter| hasher.hash_one(meter) as u32));
    }
    let mut suspects = Vec::from_iter(suspects(&hashes).map(|at| (hashes[at], at)));
    suspects.sort_unstable();
    let mut lost = vec![0; count];
    let alike = suspects.chunk_by(|one, next| one.0 == next.0);
    for alike in alike.filter(|alike| alike.len() > 1) {
        let mut meters = Vec::from_iter(alike.iter().map(|(_, at)| {
            let of_row = starts.partition_point(|start| start <= at) - 1;
            let index = at - starts[of_row];
            (meters_of(row(of_row).shape).nth(index), of_row, index)
        }));
        meters.sort_unstable();
        for rivals in meters.chunk_by(|one, next| one.0 == next.0) {
            let winner = (rivals.iter()).min_by(|one, next| row(one.1).cmp_versions(&row(next.1)));
            for (_, of_row, index) in rivals.iter().filter(|rival| Some(*rival) != winner) {
                lost[*of_row] |= 1 << index;
            }
        }
    }
    lost
}

/// Those of `count` rows that count in any meter. None may be a void.
pub(crate) fn counting_rows<'r>(
    count: usize,
    row: impl Fn(usize) -> ChunkRow<'r>,
) -> impl Iterator<Item = ChunkRow<'r>> {
    let each = (0..count).zip(lost_meters(count, &row));
    let each = each.map(move |(at, lost)| (row(at), lost.count_ones() as usize));
    each.filter_map(|(row, lost)| (lost < meter_count(row.shape)).then_some(row))
}

/// The list entries of an id: its rows, each with only the values that count.
#[derive(Debug)]
pub(super) struct Entries {
    rows: Chunk,
    lost: Vec<MeterSet>,
}

impl PartialEq for Entries {
    fn eq(&self, other: &Self) -> bool {
        self.rows.rows().eq(other.rows.rows())
    }
}

impl Eq for Entries {}

impl Entries {
    /// No row may be a void.
    pub(super) fn of(rows: Chunk) -> Self {
        let lost = lost_meters(rows.len(), |at| rows.row(at));
        Self { rows, lost }
    }

    /// The approximate size of the entries.
    pub(super) fn bytes(&self) -> usize {
        self.rows.content_bytes()
    }

    pub(super) fn each(&self, mut take: impl FnMut(ChunkRow<'_>)) {
        let mut buffer = Vec::new();
        for (row, &lost) in self.rows.rows().zip(&self.lost) {
            let is_lost = |meter: &str| {
                let mut meters = (0..MeterSet::BITS).zip(meters_of(row.shape));
                meters.any(|(at, name)| name == meter && lost >> at & 1 == 1)
            };
            if lost == 0 {
                take(row);
            } else if let Some(entry) = row.version().only_in(|meter| !is_lost(meter)) {
                take(ChunkRow::new(row.hash, row.id, &entry, &mut buffer));
            }
        }
    }
}
