//! Parses arbitrary bytes as a request body, as JSON or NDJSON, completely or partially: parsing
//! never panics.

#![cfg_attr(not(test), no_main)]

use headcount_model::PostKind;
use headcount_parse::{BodyFormat, BodySpec, Encoding, Invalid, parse};

/// Maximum number of items in a body; small, so that inputs reach the limit.
const ITEMS_MAX: usize = 100;

/// Bytes available for faults; few enough that they may not suffice.
const FAULTS_BYTES: usize = 10_000;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(body: &[u8]) {
    for format in [BodyFormat::Json, BodyFormat::Ndjson] {
        let spec = BodySpec::new(PostKind::Items, Encoding::Plain(format), ITEMS_MAX);
        let whole = parse(&spec, body, 0, Invalid::RefusesAll.into());
        let mut left = FAULTS_BYTES;
        let mut take = |bytes: usize| {
            let rest = left.checked_sub(bytes);
            left = rest.unwrap_or(left);
            rest.is_some()
        };
        let partly = parse(&spec, body, 0, Invalid::IsLeftOut(&mut take).into());
        if whole.is_ok() {
            assert_eq!(whole, partly, "all are valid");
        }
        for items in [whole, partly].into_iter().flatten() {
            assert!(items.count <= ITEMS_MAX, "{} items", items.count);
            let hashes = items.tenants.len();
            assert_eq!(hashes, items.count, "as many hashes as items");
        }
    }
}
