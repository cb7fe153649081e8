//! Notices that the holder of the lock has fallen silent, before a successor may take over.
//!
//! Invariant: this module is pure, and only informs operators. A holder is silent only while other
//! announcements arrive, so a coordinator that hears nobody does not blame the holder.

use std::time::Duration;

use super::rivals::Rivals;
use crate::peers::{HeardNode, Nodes};

/// After this time, a holder has missed an announcement and is late with the next.
const SILENT_AFTER: Duration = Duration::from_secs(2);
/// After this time without a successor, the silence no longer explains why spends fail.
const SILENCE_SHOWN: Duration = Duration::from_secs(60);

/// The last announcement of another coordinator's lock, until that lock is released or taken over.
#[derive(Default)]
pub(super) struct LastHolder(Option<HeardNode>);

impl LastHolder {
    pub(super) fn observe(&mut self, rivals: &Rivals, is_own_tenure: bool) {
        if is_own_tenure {
            self.0 = None;
        } else if let Some(holder) = rivals.holder() {
            self.0 = Some(holder.clone());
        } else {
            // A holder that released the lock is still heard.
            self.0.take_if(|last| rivals.has(last.announcement.life));
        }
    }

    /// Names the holder and the remedy, if the holder is silent.
    pub(super) fn silence(&self, nodes: &Nodes) -> Option<String> {
        let last = self.0.as_ref()?;
        let latest_at = nodes.values().map(|node| node.seen_at).max()?;
        let silence = latest_at.saturating_duration_since(last.seen_at);
        (SILENT_AFTER..SILENCE_SHOWN).contains(&silence).then(|| {
            format!(
                "the holder of the lock, {} at {}, has been silent for {} s: it is frozen, dead \
                 or cut off from the broker. Another coordinator takes over by itself",
                last.announcement.name,
                last.announcement.url,
                silence.as_secs()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::peers::{Announcement, Role};

    /// Lets `last` observe the coordinators that were heard: a name, the second, and whether the
    /// coordinator claimed the lock. Returns the silence at second `now_s`.
    fn look(
        last: &mut LastHolder,
        start: Instant,
        now_s: u64,
        heard: &[(&str, u64, bool)],
    ) -> Option<String> {
        let at = |seconds| start + Duration::from_secs(seconds);
        let nodes = heard.iter().zip(1..).map(|(&(name, at_s, holds), life)| {
            let node = Announcement {
                role: Role::Coordinator,
                name: name.to_owned(),
                url: format!("http://{name}"),
                life,
                holds_spend_lock: holds,
                ..Announcement::default()
            };
            let peer = HeardNode {
                announcement: node.into(),
                seen_at: at(at_s),
            };
            (name.to_owned(), peer)
        });
        let nodes: Nodes = nodes.collect();
        last.observe(&Rivals::new(&nodes, None, false, at(now_s)), false);
        last.silence(&nodes)
    }

    #[test]
    fn a_holder_is_silent_from_its_second_missed_announcement_until_it_has_a_successor() {
        let mut last = LastHolder::default();
        let start = Instant::now();
        let mut at = |now_s, b_holds| {
            let heard = [("a", 0, true), ("b", now_s, b_holds)];
            look(&mut last, start, now_s, &heard)
        };
        assert_eq!(at(1, false), None);
        for now_s in [2, 7, 59] {
            let expected = format!("a at http://a, has been silent for {now_s} s");
            assert!(at(now_s, false).is_some_and(|why| why.contains(&expected)));
        }
        assert_eq!(at(59, true), None);
        assert_eq!(at(59, false), None, "the successor released the lock");
    }

    #[test]
    fn a_holder_is_not_blamed_while_nobody_is_heard_or_after_a_takeover_here() {
        let mut last = LastHolder::default();
        let start = Instant::now();
        for now_s in [1, 4, 9] {
            let heard = [("a", 0, true), ("b", 1, false)];
            assert_eq!(look(&mut last, start, now_s, &heard), None);
        }
        let heard = [("a", 0, true), ("b", 9, false)];
        assert!(look(&mut last, start, 9, &heard).is_some());
        last.observe(&Rivals::new(&Nodes::new(), None, false, start), true);
        assert_eq!(look(&mut last, start, 9, &heard), None);
    }
}
