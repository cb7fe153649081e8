//! The events from which a ledger learns, for a history that can be checked again.
//!
//! Invariant: a new ledger that gets the same events in the same order accepts and rejects the same
//! answers.

use std::borrow::Cow;
use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use super::{Answer, Begun, Dated, Item, Ledger, Read, Violation};

/// What a ledger was told. A read and its answer have the same number.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Event<'a> {
    Attempted(Cow<'a, Item>),
    Refused(Cow<'a, [Item]>),
    Started {
        face: usize,
        life: u64,
    },
    Acknowledged {
        face: usize,
        items: Cow<'a, [Item]>,
        token: Cow<'a, str>,
    },
    AttemptedEvent(Cow<'a, Dated>),
    RefusedEvents(Cow<'a, [Dated]>),
    AcknowledgedEvents {
        face: usize,
        events: Cow<'a, [Dated]>,
        token: Cow<'a, str>,
    },
    Begun {
        number: u64,
        read: Cow<'a, Read>,
    },
    Judged {
        number: u64,
        answer: Cow<'a, Answer>,
        violation: Option<String>,
    },
    /// A post or a read was answered with 503 and this problem.
    Unavailable(Cow<'a, str>),
}

/// Gets every event in order.
pub type Listener = Box<dyn FnMut(Event<'_>) + Send>;

impl Ledger {
    /// Passes all further events to `listener`.
    pub fn listen(&mut self, listener: Listener) {
        self.listener = Some(listener);
    }

    /// Records an answer with the status 503. It proves nothing about any item.
    pub fn note_unavailable(&mut self, problem: &str) {
        self.tell(Event::Unavailable(problem.into()));
    }

    pub(super) fn tell(&mut self, event: Event<'_>) {
        if let Some(listener) = &mut self.listener {
            listener(event);
        }
    }
}

/// Checks recorded events again.
pub struct Replay {
    pub ledger: Ledger,
    begun: HashMap<u64, Begun>,
}

impl Replay {
    /// A replay for a system with this number of coordinators.
    pub fn new(coordinators: usize) -> Self {
        Self {
            ledger: Ledger::new(coordinators),
            begun: HashMap::new(),
        }
    }

    /// Passes an event to the ledger. The recorded violation is ignored: the answer is checked
    /// again.
    ///
    /// # Errors
    /// The violation of a recorded answer.
    pub fn tell(&mut self, event: Event<'_>) -> Result<(), Violation> {
        match event {
            Event::Attempted(item) => self.ledger.attempt(&item),
            Event::Refused(items) => self.ledger.refuse(&items),
            Event::Unavailable(_) => {}
            Event::Started {
                face: coordinator,
                life,
            } => self.ledger.start(coordinator, life),
            Event::Acknowledged {
                face: coordinator,
                items,
                token,
            } => {
                self.ledger.acknowledge(coordinator, &items, &token);
            }
            Event::AttemptedEvent(event) => self.ledger.attempt_event(&event),
            Event::RefusedEvents(events) => self.ledger.refuse_events(&events),
            Event::AcknowledgedEvents {
                face: coordinator,
                events,
                token,
            } => self.ledger.acknowledge_events(coordinator, &events, &token),
            Event::Begun { number, read } => {
                let begun = self.ledger.begin(read.into_owned());
                self.begun.insert(number, begun);
            }
            Event::Judged { number, answer, .. } => {
                let begun = self.begun.remove(&number).expect("begun before");
                self.ledger.judge(&begun, &answer)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::Replay;
    use crate::samples::*;
    use crate::{Ledger, Measure, Violation, What};

    #[test]
    fn a_replay_reproduces_the_original_verdicts() {
        let (sender, events) = mpsc::channel();
        let mut ledger = Ledger::new(2);
        ledger.listen(Box::new(move |event| {
            let line = serde_json::to_string(&event).expect("text");
            sender.send(line).expect("received");
        }));
        let token = ledger.posts(0, "t", &["a"]);
        ledger.reads(count_of("t"), count(1)).expect("right");
        let too_few = ledger.reads(count_of("t"), count(0));
        assert!(matches!(too_few, Err(Violation::TooFew { .. })));
        let begun = ledger.begin(read(count_of("t")).at(1, 1).after(&token));
        ledger.attempts("t", &["b"]);
        let too_many = ledger.judge(&begun, &exact(count(3)));
        assert!(matches!(too_many, Err(Violation::TooMany { .. })));
        let token = ledger.posts_events(0, &[("a", 0)]);
        ledger.attempt_event(&event("a", 1));
        ledger.refuse_events(&[event("a", 1)]);
        let asked = read(What::Usage(usage_of("t", Measure::Distinct, 0..2)));
        let asked = asked.at(1, 1).after(&token);
        let lacking = ledger.reads_as(asked.clone(), usage(0, &[0, 0]));
        let invented = ledger.reads_as(asked, usage(1, &[1, 1]));
        drop(ledger);

        let mut replay = Replay::new(2);
        let found: Vec<_> = events
            .iter()
            .map(|line| replay.tell(serde_json::from_str(&line).expect("an event")))
            .filter_map(Result::err)
            .collect();
        assert_eq!(found.len(), 4, "{found:?}");
        assert_eq!(Err(found[0].clone()), too_few);
        assert_eq!(Err(found[1].clone()), too_many);
        assert_eq!(Err(found[2].clone()), lacking);
        assert_eq!(Err(found[3].clone()), invented);
        assert_eq!(replay.ledger.attempted("t"), 2);
        assert_eq!(replay.ledger.acknowledged("t"), 1);
    }
}
