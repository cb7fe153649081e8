//! Finds the parts in which a meter's digest differs from the books: periods, or their stretches.
//!
//! Invariant: digests add up, so one read splits a range in two. The search gallops back from the
//! newest part, where most changes are. Its cost depends on the age of a change, not on the number
//! of parts.

use std::ops::Range;

use headcount_model::Digest;

/// Returns the parts that differ from `booked`. `found` is the service's digest of all `parts`,
/// and `read` fetches the digest of a subrange.
pub(crate) fn changed_parts<E>(
    parts: Range<usize>,
    found: Digest,
    booked: impl Fn(usize) -> Digest,
    mut read: impl FnMut(Range<usize>) -> Result<Digest, E>,
) -> Result<Vec<usize>, E> {
    let nothing = Digest::default();
    let (mut changed, mut pending) = (Vec::new(), vec![(parts, found, 1)]);
    while let Some((parts, found, step)) = pending.pop() {
        if found == parts.clone().fold(nothing, |sum, part| sum + booked(part)) {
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
    Ok(changed)
}

#[cfg(test)]
mod tests {
    use headcount_model::Decimal;

    use super::*;

    /// Searches 365 periods. Returns the periods found and the number of reads.
    fn search(changed: &[usize]) -> (Vec<usize>, usize) {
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
        let found = changed_parts(0..365, now(0..365), |period| digest(period % 3), read);
        (found.expect("read"), reads)
    }

    #[test]
    fn a_recent_change_takes_one_read_and_an_old_one_few() {
        assert_eq!(search(&[]), (vec![], 0));
        assert_eq!(search(&[364]), (vec![364], 1));
        for period in 0..363 {
            let (found, reads) = search(&[period, 363]);
            assert_eq!(found, [363, period]);
            assert!(reads <= 17, "{reads} for {period}");
        }
    }
}
