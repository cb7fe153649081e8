//! A binary search for callers whose keys mostly ascend in small steps.
//!
//! Invariant: the result does not depend on the hint.

use std::ops::Range;

/// The first of `rows` that does not satisfy `is_before`, or their end.
#[inline]
pub(crate) fn partition_point(mut rows: Range<usize>, is_before: impl Fn(usize) -> bool) -> usize {
    while !rows.is_empty() {
        let middle = rows.start.midpoint(rows.end);
        if is_before(middle) {
            rows.start = middle + 1;
        } else {
            rows.end = middle;
        }
    }
    rows.start
}

/// Like [`slice::partition_point`], but first tries `hint` and the index after it.
#[inline]
pub(crate) fn partition_point_near<T>(
    sorted: &[T],
    hint: usize,
    is_before: impl Fn(&T) -> bool,
) -> usize {
    let (passed, rest) = sorted.split_at(hint.min(sorted.len()));
    if !passed.last().is_none_or(&is_before) {
        return passed.partition_point(is_before);
    }
    let near = rest.iter().take(2).position(|item| !is_before(item));
    passed.len() + near.unwrap_or_else(|| rest.partition_point(is_before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_hint_gives_the_partition_point() {
        for (point, hint) in (0..=5).flat_map(|point| (0..8).map(move |hint| (point, hint))) {
            let found = partition_point_near(&[0, 1, 2, 3, 4], hint, |item| *item < point);
            assert_eq!(found, point, "{hint}");
        }
    }
}
