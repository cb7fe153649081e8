//! Watches the counters file while a node runs.
//!
//! Invariant: a new counter history is applied only if it extends the current history and would be
//! valid at startup. So a restart could reach every state that a reload reaches.

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior};

use crate::config::DivisionArgs;
use headcount_replication::CounterHistory;

/// Interval at which the file is read.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The settings that divide the cluster, as the file changes them.
pub(crate) struct CountersFile {
    division: DivisionArgs,
    ticks: Interval,
    /// The last read's result, and whether it was handled.
    last: Option<(Result<CounterHistory, String>, bool)>,
}

impl CountersFile {
    pub(crate) fn new(division: DivisionArgs) -> Self {
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            division,
            ticks,
            last: None,
        }
    }

    /// Waits for the next change; forever if there is no file. Cancel safe.
    pub(crate) async fn changed(&mut self) -> DivisionArgs {
        while self.division.counters_file().is_some() {
            self.ticks.tick().await;
            match self.check(self.division.read_counters_file()) {
                None => {}
                Some(Ok(())) => return self.division.clone(),
                Some(Err(error)) => tracing::error!(
                    error,
                    file = self.division.counters_file(),
                    "counters not reloaded; the previous ones stay in use"
                ),
            }
        }
        std::future::pending().await
    }

    /// Applies the list after two identical reads, because a partial write may also parse. Returns
    /// each outcome once.
    fn check(&mut self, found: Result<CounterHistory, String>) -> Option<Result<(), String>> {
        let Some((_, is_done)) = self.last.as_mut().filter(|(last, _)| *last == found) else {
            self.last = Some((found, false));
            return None;
        };
        if std::mem::replace(is_done, true) || found.as_ref() == Ok(self.division.counters()) {
            return None;
        }
        let next = found.and_then(|history| self.division.continued(history));
        Some(next.map(|next| self.division = next))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_stable_extension_of_the_history_is_applied() {
        let flags = "--partitions 2 --replicas 2 --counters c1,c2,c3";
        let mut file = CountersFile::new(DivisionArgs::of_flags(flags));
        let mut checks = |texts: [&str; 3]| {
            let found = texts.map(|text| CounterHistory::parse(text).ok_or_else(String::new));
            found.map(|found| file.check(found).map(|taken| taken.is_ok()))
        };
        assert_eq!(checks(["c1,c2,c3"; 3]), [None; 3]);
        let written = ["c1,c2,c3,+c", "c1,c2,c3,+c4", "c1,c2,c3,+c4"];
        assert_eq!(checks(written), [None, None, Some(true)]);
        for refused in ["c1,c2,c3", "c1,c2,c3,+c5", "c1,c2,c3,+c4,+c5", ""] {
            assert_eq!(checks([refused; 3]), [None, Some(false), None], "{refused}");
        }
        assert_eq!(checks(["c1,c2,c3,+c4,-c4"; 3]), [None, Some(true), None]);
    }
}
