//! Which long scan runs next, and which is refused when there are too many.
//!
//! Invariant: queuing is fair. A lone caller may use all slots, and gives one up to any caller that
//! has at least two fewer. No caller waits behind more than one scan of each other caller.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use headcount_rpc::{QueryError, Share};

/// The most long scans that a process runs at a time, whatever its number of partitions.
const RUNNING_MAX: usize = 2;

/// The most long scans of one counter that run or wait for their turn.
pub(crate) const LONG_SCANS_MAX: usize = 16;

/// A unique id for a counter of this process, or for a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Number(u64);

impl Number {
    pub(crate) fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

struct Entry {
    number: Number,
    counter: Number,
    share: Share,
    /// Starts the scan; `None` once it runs. Dropping it refuses the scan.
    waiting: Option<oneshot::Sender<()>>,
}

/// The long scans of a process. Waiting scans are in queue order.
#[derive(Default)]
pub(crate) struct Turns(Mutex<Vec<Entry>>);

/// A scan's slot, held while it is queued or running. Dropping the slot releases it.
pub(crate) struct ScanSlot<'t> {
    turns: &'t Turns,
    number: Number,
    /// Signals that the scan may start; `None` once the signal was received.
    told: Option<oneshot::Receiver<()>>,
}

impl Turns {
    /// Queues a scan of `counter`. A full queue evicts a scan of a caller that holds more slots.
    pub(crate) fn enter(&self, counter: Number, share: Share) -> Result<ScanSlot<'_>, QueryError> {
        let entries = &mut *self.0.lock();
        if entries
            .iter()
            .filter(|entry| entry.counter == counter)
            .count()
            >= LONG_SCANS_MAX
        {
            let at = displaced(entries, counter, &share).ok_or(QueryError::Busy)?;
            entries.remove(at);
        }
        let number = Number::unique();
        let (tell, told) = oneshot::channel();
        entries.push(Entry {
            number,
            counter,
            share,
            waiting: Some(tell),
        });
        give_turn(entries);
        Ok(ScanSlot {
            turns: self,
            number,
            told: Some(told),
        })
    }
}

impl ScanSlot<'_> {
    pub(crate) fn has_turn(&mut self) -> bool {
        self.told.take_if(|told| told.try_recv().is_ok());
        self.told.is_none()
    }

    /// Waits for the turn. Fails if another caller's scan takes the slot meanwhile.
    pub(crate) async fn turn(&mut self) -> Result<(), QueryError> {
        match self.told.take() {
            // `has_turn` may have seen the refusal already, and a receiver must not be polled
            // again.
            Some(told) if told.is_terminated() => Err(QueryError::Busy),
            Some(told) => told.await.map_err(|_| QueryError::Busy),
            None => Ok(()),
        }
    }
}

impl Drop for ScanSlot<'_> {
    fn drop(&mut self) {
        let entries = &mut *self.turns.0.lock();
        entries.retain(|entry| entry.number != self.number);
        give_turn(entries);
    }
}

/// The scan to evict from a full queue: the last waiting scan of the caller with the most slots.
/// With a difference of one, two callers would only evict each other in turn.
fn displaced(entries: &[Entry], counter: Number, newcomer: &Share) -> Option<usize> {
    let here = || (entries.iter().enumerate()).filter(|(_, entry)| entry.counter == counter);
    let places = |share: &Share| here().filter(|(_, entry)| entry.share == *share).count();
    let waiting = here().filter(|(_, entry)| entry.waiting.is_some());
    let (at, last) = waiting.max_by_key(|(_, entry)| places(&entry.share))?;
    (places(&last.share) >= places(newcomer) + 2).then_some(at)
}

/// The scan that may start now: the first waiting scan of the caller with the fewest running. A
/// multi-partition read thus keeps making progress, however long another caller's scans take.
fn next(entries: &[Entry]) -> Option<usize> {
    let running = Vec::from_iter(entries.iter().filter(|entry| entry.waiting.is_none()));
    let turns = |share: &Share| running.iter().filter(|entry| entry.share == *share).count();
    let waiting = (entries.iter().enumerate()).filter(|(_, entry)| entry.waiting.is_some());
    let (at, _) = waiting.min_by_key(|(_, entry)| turns(&entry.share))?;
    (running.len() < RUNNING_MAX).then_some(at)
}

/// Starts the next scan, if any may start, and moves its caller's other scans to the queue's end.
fn give_turn(entries: &mut [Entry]) {
    let Some(entry) = next(entries).and_then(|at| entries.get_mut(at)) else {
        return;
    };
    // If the query was cancelled, its slot is dropped next, which starts another scan.
    let _ = entry.waiting.take().map(|tell| tell.send(()));
    let share = entry.share.clone();
    entries.sort_by_key(|entry| entry.share == share);
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn enter<'t>(turns: &'t Turns, counter: Number, key: &str) -> Option<ScanSlot<'t>> {
        turns.enter(counter, Share::Key(key.to_owned())).ok()
    }

    /// Takes as many slots as the key gets.
    fn fill<'t>(turns: &'t Turns, counter: Number, key: &str) -> Vec<ScanSlot<'t>> {
        std::iter::from_fn(|| enter(turns, counter, key)).collect()
    }

    fn running(places: &mut [ScanSlot<'_>]) -> usize {
        let each = places.iter_mut().map(ScanSlot::has_turn);
        each.filter(|has_turn| *has_turn).count()
    }

    #[test]
    fn competing_callers_get_equal_numbers_of_slots() {
        let turns = Turns::default();
        let counter = Number::unique();
        let mut all = ["a", "b", "c", "d"].map(|key| fill(&turns, counter, key));
        assert_eq!(all.each_ref().map(Vec::len), [16, 8, 5, 4]);
        assert_eq!(running(&mut all[0][..2]), 2, "none that runs is displaced");
        let kept = all.each_mut().map(|places| {
            let each = places.iter_mut().map(|slot| slot.turn().now_or_never());
            each.filter(|turn| *turn != Some(Err(QueryError::Busy)))
                .count()
        });
        assert_eq!(kept, [4; 4]);
        assert_eq!(fill(&turns, Number::unique(), "a").len(), LONG_SCANS_MAX);
    }

    #[test]
    fn a_read_of_several_partitions_keeps_one_turn() {
        let turns = Turns::default();
        let counters = [(); 3].map(|()| Number::unique());
        let mut heavy = Vec::from_iter(
            counters
                .iter()
                .flat_map(|counter| fill(&turns, *counter, "a")),
        );
        let light = counters.map(|counter| enter(&turns, counter, "b").expect("a place"));
        heavy.remove(0);
        for mut place in light {
            assert!(place.has_turn());
            assert_eq!(running(&mut heavy), 1);
        }
        assert_eq!(running(&mut heavy), 2);
    }

    #[test]
    fn waiting_callers_are_served_round_robin() {
        let turns = Turns::default();
        let counter = Number::unique();
        let keys = "aaaaabbbcc".split_inclusive(|_| true);
        let place = |key| (key, enter(&turns, counter, key).expect("a place"));
        let mut places = Vec::from_iter(keys.map(place));
        let _endless = places.remove(0);
        let mut order = String::new();
        while let Some(at) = places.iter_mut().position(|(_, slot)| slot.has_turn()) {
            order += places.remove(at).0;
        }
        assert_eq!(order, "abcbcbaaa");
    }
}
