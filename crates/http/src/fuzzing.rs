//! Entry points of the fuzz targets: compressed bodies and query strings.
//!
//! Invariant: this module is built only for fuzzing, and needs no connection.

use std::sync::Arc;

use crate::body::decompress::unpack;
use crate::body::media::Packing;
use crate::body::memory_budget::{Client, MemoryBudget};
use crate::request::params::{COUNTS_PARAMS, QueryParams, TENANTS_PARAMS, path_segment, tenant};
use headcount_model::Partitioning;

/// Decompresses a body to at most `bytes_max` bytes; `None` if it is rejected.
#[must_use]
pub fn unpacked(is_gzip: bool, body: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let packing = match is_gzip {
        true => Packing::Gzip,
        false => Packing::Zstd,
    };
    let budget = Arc::new(MemoryBudget::new(8 * bytes_max, bytes_max));
    unpack(
        packing,
        body,
        bytes_max,
        &mut budget.permit(Client::Trusted),
    )
    .ok()
}

/// Reads a query string as each route would, and a segment of a path. Returns the decoded
/// parameters; `None` if the string is rejected as a whole.
#[must_use]
pub fn query(raw: &str) -> Option<Vec<(String, String)>> {
    let _ = path_segment(raw).map(|text| tenant(&text));
    let query = QueryParams::parse(raw).ok()?;
    let _ = (query.only(COUNTS_PARAMS), query.only(TENANTS_PARAMS));
    let _ = (query.text("prefix", 10), query.flag("partial"));
    let _ = (
        query.number("limit", 1, 1_000),
        query.read_options(Partitioning::SINGLE),
    );
    Some(query.pairs())
}
