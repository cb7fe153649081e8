//! Finds the parts in which a meter's digest differs from the books: periods, or their stretches.
//!
//! Invariant: digests add up, so one read splits a range in two. The search gallops back from the
//! newest part, where most changes are. Its cost depends on the age of a change, not on the number
//! of parts.

use std::collections::BTreeSet;
use std::ops::Range;

use headcount_model::Digest;

/// Adds the parts that differ from `booked` to `changed`, without searching among those that are
/// there already. `found` is the service's digest of all `parts`, and `read` fetches the digest of
/// a subrange.
pub(crate) fn add_changed<E>(
    changed: &mut BTreeSet<usize>,
    parts: Range<usize>,
    found: Digest,
    booked: impl Fn(usize) -> Digest,
    mut read: impl FnMut(Range<usize>) -> Result<Digest, E>,
) -> Result<(), E> {
    let nothing = Digest::default();
    let mut pending = vec![(parts, found, 1)];
    while let Some((parts, found, step)) = pending.pop() {
        let billed = parts.clone().fold(nothing, |sum, part| sum + booked(part));
        if found == billed || parts.clone().all(|part| changed.contains(&part)) {
            continue;
        } else if parts.len() <= 1 || found == nothing {
            changed.extend(parts.filter(|part| booked(*part) != found));
            continue;
        }
        let split = parts.end - (parts.len() / 2).min(step);
        let later = read(split..parts.end)?;
        pending.push((parts.start..split, found + -later, 2 * step));
        pending.push((split..parts.end, later, step));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use headcount_model::Decimal;

    use super::*;

    /// Searches 365 periods. Returns the periods found and the number of reads.
    fn search(changed: &[usize], known: Range<usize>) -> (Vec<usize>, usize) {
        let digest = |number: usize| Digest::from(Decimal::from(number as i64));
        let now = |periods: Range<usize>| {
            digest(
                periods
                    .map(|period| period % 3 + usize::from(changed.contains(&period)))
                    .sum(),
            )
        };
        let mut reads = 0;
        let read = |periods| {
            reads += 1;
            Ok::<_, ()>(now(periods))
        };
        let mut found = BTreeSet::from_iter(known);
        add_changed(
            &mut found,
            0..365,
            now(0..365),
            |period| digest(period % 3),
            read,
        )
        .expect("read");
        (found.into_iter().collect(), reads)
    }

    #[test]
    fn a_recent_change_takes_one_read_and_an_old_one_few() {
        assert_eq!(search(&[], 0..0), (vec![], 0));
        assert_eq!(search(&[364], 0..0), (vec![364], 1));
        for period in 0..363 {
            let (found, reads) = search(&[period, 363], 0..0);
            assert_eq!(found, [period, 363]);
            assert!(reads <= 17, "{reads} for {period}");
        }
    }

    #[test]
    fn parts_that_another_meter_has_shown_to_differ_are_not_searched() {
        let changed = Vec::from_iter(0..364);
        assert_eq!(search(&changed, 0..364), (changed, 1));
    }
}
