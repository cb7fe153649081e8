//! Voids, marks, purges and reopenings, against a naive model.
//!
//! Invariant: the model has sets of numbers, and knows nothing of files, hidden keys or order.

mod full;
mod histories;
mod ledger;
mod purge;
mod readings;
mod repair;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use crate::disk::engine::shared::Background;
use crate::disk::sim_disk::SimFiles;
use crate::disk::{DiskOptions, DiskStore, sample};
use crate::util::hash::fold;
use crate::verify::recount;
use crate::{Store, StoreReader};
use Change::{Erase, Event, Post, Void};
use headcount_model::{
    GroupName, ItemHash, Partitioning, Quarter, TenantItems, TenantName, TenantRange,
};
use headcount_replication::Position;

/// The least name, and two that begin with the one before.
const TENANTS: [&str; 4] = [" ", "a", "a ", "a tenant with a very long name"];

/// Opens a store without threads, so that its operations are the same in every run.
fn open_with(files: &SimFiles, options: DiskOptions) -> DiskStore {
    let files = Arc::new(files.clone());
    DiskStore::recover_files(files, None, options, Background::Waiters).expect("opened")
}

fn open(files: &SimFiles) -> DiskStore {
    open_with(files, sample::options())
}

fn tenant(at: usize) -> TenantName {
    TenantName::new(TENANTS[at]).expect("valid")
}

fn quarter(number: u32) -> Quarter {
    Quarter::new(number).expect("valid")
}

fn hash(id: u32) -> ItemHash {
    let mut hash = ItemHash([0; _]);
    hash.0[..8].copy_from_slice(&fold(u64::from(id) + 1, 0x9e37_79b9_7f4a_7c15).to_le_bytes());
    hash.0[8..].copy_from_slice(&id.to_le_bytes());
    hash
}

/// What a batch does to the tenant at a place in [`TENANTS`].
#[derive(Debug, Clone)]
enum Change {
    Post(usize, Range<u32>),
    Event(usize, Range<u32>, u32),
    Void(usize, Range<u32>),
    Erase(usize),
}

impl Change {
    /// The keys that a counter inserts.
    fn groups(&self) -> Vec<TenantItems> {
        let (at, ids, other) = match self {
            Erase(at) => return vec![TenantItems::mark(&tenant(*at), Partitioning::SINGLE)],
            Post(at, ids) => (at, ids, None),
            Event(at, ids, time) => (at, ids, Some(tenant(*at).sightings(quarter(*time)))),
            Void(at, ids) => (at, ids, Some(tenant(*at).voids())),
        };
        let names = other.into_iter().chain([GroupName::from(tenant(*at))]);
        Vec::from_iter(names.map(|group| TenantItems {
            tenant: group,
            hashes: ids.clone().map(hash).collect(),
        }))
    }
}

#[derive(Debug, Clone, Default)]
struct Tenant {
    /// The times of each id.
    ids: BTreeMap<u32, BTreeSet<u32>>,
    voids: BTreeSet<u32>,
    is_erased: bool,
}

impl Tenant {
    /// The times of the ids that count.
    fn items(&self) -> impl Iterator<Item = &BTreeSet<u32>> {
        let counted = self.ids.iter().filter(|(id, _)| !self.voids.contains(id));
        counted.map(|(_, times)| times)
    }
}

#[derive(Debug, Clone, Default)]
struct Model([Tenant; TENANTS.len()]);

impl Model {
    fn apply(&mut self, change: &Change) {
        let (Post(at, _) | Event(at, ..) | Void(at, _) | Erase(at)) = change;
        let tenant = &mut self.0[*at];
        match change {
            Erase(_) => {
                *tenant = Tenant {
                    is_erased: true,
                    ..Tenant::default()
                }
            }
            _ if tenant.is_erased => {}
            Post(_, ids) | Event(_, ids, _) | Void(_, ids) => {
                for id in ids.clone() {
                    let times = tenant.ids.entry(id).or_default();
                    match change {
                        Event(.., time) => times.insert(*time),
                        Void(..) => tenant.voids.insert(id),
                        _ => false,
                    };
                }
            }
        }
    }

    fn commit(&mut self, store: &mut impl Store, changes: &[Change]) {
        for change in changes {
            self.apply(change);
            store.insert_all(&change.groups(), None).expect("inserted");
        }
        store.commit().expect("committed");
    }

    /// Finishes an ingest that was begun with `changes`.
    fn finish_ingest(&mut self, store: &mut impl Store, changes: &[Change]) {
        changes.iter().for_each(|change| self.apply(change));
        store
            .finish_ingest(&Position::default(), true)
            .expect("ingested");
    }

    /// Compares counts, look-ups, pages and totals.
    fn check(&self, reader: &impl StoreReader) {
        let mut listed = Vec::new();
        for (name, expected) in (0..).map(tenant).take(TENANTS.len()).zip(&self.0) {
            let count = expected.items().count() as u64;
            assert_eq!(reader.count(&name).expect("read"), count, "{name:?}");
            assert_eq!(reader.committed().erased().hides(&name), expected.is_erased);
            for id in (0..1_000)
                .step_by(97)
                .chain(expected.voids.first().copied())
            {
                let is_voided = reader.look_up_void(&reader.committed(), &name, &hash(id));
                let is_voided = is_voided.finish().expect("read");
                assert_eq!(is_voided, expected.voids.contains(&id));
                let counts = reader.contains(&name, &hash(id)).expect("read");
                assert_eq!(counts, expected.ids.contains_key(&id) && !is_voided);
            }
            listed.extend((count > 0).then_some((name, count)));
        }
        for (prefix, limit) in [("", 1), ("", 9), ("a", 2)] {
            listed.retain(|(name, _)| name.as_str().starts_with(prefix));
            assert_eq!(pages(reader, prefix, limit), listed);
        }
        let sum = |of: fn(&Tenant) -> usize| self.0.iter().map(of).sum::<usize>() as u64;
        let totals = [
            sum(|tenant| usize::from(!tenant.ids.is_empty())),
            sum(|tenant| tenant.items().count()),
            sum(|tenant| tenant.voids.len()),
            sum(|tenant| tenant.ids.values().map(BTreeSet::len).sum()),
        ];
        let found = recount(reader).expect("read");
        let state = reader.committed();
        assert_eq!(
            [
                state.tenants(),
                state.items(),
                state.voids(),
                state.sightings()
            ],
            totals
        );
        assert_eq!(
            [found.tenants, found.items, found.voids, found.sightings],
            totals
        );
        assert_eq!((found.keys(), found.is_right()), (state.keys(), true));
    }
}

fn begin_ingest(store: &mut impl Store, changes: &[Change]) {
    store.begin_ingest().expect("begun");
    for group in changes.iter().flat_map(Change::groups) {
        store.ingest(&group.tenant, &group.hashes).expect("taken");
    }
}

/// Lists tenants up to the first page that is not full.
fn pages(reader: &impl StoreReader, prefix: &str, limit: usize) -> Vec<(TenantName, u64)> {
    let mut all: Vec<(TenantName, u64)> = Vec::new();
    loop {
        let range = TenantRange {
            prefix: prefix.to_owned(),
            after: all.last().map(|(name, _)| name.as_str().to_owned()),
            limit,
        };
        let page = reader
            .list(&reader.committed(), &range)
            .finish()
            .expect("read");
        all.extend(page.iter().cloned());
        if page.len() != limit {
            return all;
        }
    }
}
