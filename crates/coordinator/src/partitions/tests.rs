//! Tests of how outcomes and answers of partitions are combined.
//!
//! Invariant: a client sees what a cluster with one partition would show.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::read;
use super::write::combined;
use crate::{Read, ReadError, WriteError, WriteReceipt};
use headcount_model::{Partition, TenantName, TenantRange};
use headcount_replication::{Epoch, Token};
use headcount_rpc::{Counts, CountsQuery, ListQuery, Listing, Query};

const EPOCH: Epoch = Epoch(0xab00);

/// What the coordinator of a partition answers to a post.
fn receipt(partition: u16, sequence: u64, new: Option<u64>) -> Result<WriteReceipt, WriteError> {
    let epoch = EPOCH.in_partition(Partition(partition));
    let sequences = [(Partition(0), sequence)].into();
    let token = Token { epoch, sequences };
    Ok(WriteReceipt {
        token,
        new,
        misses: Vec::new(),
    })
}

fn outcome(parts: &[Result<WriteReceipt, WriteError>]) -> Result<WriteReceipt, WriteError> {
    let numbered = (0..).map(Partition).zip(parts.iter().cloned());
    combined(EPOCH, numbered.collect())
}

#[test]
fn each_partition_finds_its_part_of_a_token() {
    let all = outcome(&[receipt(0, 7, Some(1)), receipt(1, 5, Some(2))]).expect("all are durable");
    assert_eq!(all.new, Some(3));
    for (partition, sequence) in [(0, 7), (1, 5)] {
        let own = receipt(partition, sequence, None).expect("durable").token;
        assert_eq!(all.token.in_partition(Partition(partition)), Some(own));
    }
    assert_eq!(all.token.in_partition(Partition(2)), None);
    let unknown = outcome(&[receipt(0, 7, Some(1)), receipt(1, 5, None)]);
    assert_eq!(unknown.expect("all are durable").new, None);
}

#[test]
fn a_post_is_rejected_only_if_every_partition_rejects_it() {
    let full = Err(WriteError::DiskFull);
    let lost = Err(WriteError::LogEnded);
    assert_eq!(outcome(&[full.clone(), full.clone()]), full);
    let partly = outcome(&[full.clone(), receipt(1, 1, None)]);
    assert_eq!(partly, Err(WriteError::PartlyRejected));
    assert!(!WriteError::PartlyRejected.is_rejection());
    assert_eq!(outcome(&[full, lost.clone(), receipt(2, 1, None)]), lost);
}

#[test]
fn an_answer_names_the_partitions_that_it_lacks() {
    let query = CountsQuery([TenantName::new("asd").expect("valid")].into());
    let read = |count: u64, exact| {
        Some(Read {
            value: Counts(vec![count]),
            exact,
            missing: Vec::new(),
        })
    };
    let answer = |reads: [Option<Read<Counts>>; 3]| {
        let reads = (0..).map(Partition).zip(reads).collect();
        read::combined(&query, reads).map(|read| (read.value.0[0], read.exact, read.missing))
    };
    let all = answer([read(3, true), read(4, true), read(5, true)]);
    assert_eq!(all, Ok((12, true, vec![])));
    let behind = answer([read(3, true), read(4, false), read(5, true)]);
    assert_eq!(behind, Ok((12, false, vec![])));
    let lacking = answer([read(3, true), None, read(5, true)]);
    assert_eq!(lacking, Ok((8, false, vec![Partition(1)])));
    assert_eq!(answer([None, None, None]), Err(ReadError::NoCounter));
}

/// A page of one partition, as its coordinator answers.
fn page(tenants: &BTreeMap<String, u64>, range: &TenantRange) -> Listing {
    let follows = |name: &&String| range.after.as_ref().is_none_or(|after| *name > after);
    let all: Vec<_> = tenants.keys().filter(follows).collect();
    let shown = all.iter().take(range.limit);
    let shown = shown.map(|name| (TenantName::new(name).expect("valid"), tenants[*name]));
    Listing {
        tenants: shown.collect(),
        more: all.len() > range.limit,
    }
}

proptest! {
    /// Whatever tenants each partition has, the pages list each of them once, with its whole count.
    #[test]
    fn pages_merge_all_partitions(
        partitions in prop::collection::vec(
            prop::collection::btree_map("[a-c]{1,3}", 1_u64..9, 0..12),
            1..5,
        ),
        limit in 1_usize..5,
    ) {
        let mut expected = BTreeMap::<String, u64>::new();
        for (name, count) in partitions.iter().flatten() {
            *expected.entry(name.clone()).or_default() += count;
        }
        let mut listed = Vec::new();
        let mut after = None;
        loop {
            let range = TenantRange { prefix: String::new(), after: after.clone(), limit };
            let pages = partitions.iter().map(|tenants| page(tenants, &range)).collect();
            let Listing { tenants, more } = ListQuery { range }.sum(pages);
            prop_assert!(tenants.len() <= limit && (!more || !tenants.is_empty()));
            after = tenants.last().map(|(name, _)| name.to_string());
            listed.extend(tenants.into_iter().map(|(name, count)| (name.to_string(), count)));
            if !more {
                break;
            }
        }
        prop_assert_eq!(listed, expected.into_iter().collect::<Vec<_>>());
    }
}
