//! Pauses a node, as the signal SIGSTOP pauses a process. For simulations.
//!
//! Invariant: what is held up makes no progress during a pause, and continues after it.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Poll, Waker};

/// What is held up, while there is a pause.
type HeldUp = Option<Vec<Waker>>;

/// A pause of a node. Clones are the same pause.
#[derive(Debug, Clone, Default)]
pub struct Pause(Arc<Mutex<HeldUp>>);

impl Pause {
    fn change<T>(&self, change: impl FnOnce(&mut HeldUp) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Begins a pause, unless there is one.
    pub fn begin(&self) {
        self.change(|held_up| held_up.get_or_insert_default().len());
    }

    /// Ends the pause.
    pub fn end(&self) {
        let held_up = self.change(Option::take);
        held_up.into_iter().flatten().for_each(Waker::wake);
    }

    /// Whether there is a pause.
    pub fn is_on(&self) -> bool {
        self.change(|held_up| held_up.is_some())
    }

    /// Does `work`, except during pauses.
    pub async fn hold_up<F: Future>(self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|context| {
            let note = |held_up: &mut HeldUp| match held_up {
                Some(held_up) => {
                    held_up.push(context.waker().clone());
                    true
                }
                None => false,
            };
            if self.change(note) {
                Poll::Pending
            } else {
                work.as_mut().poll(context)
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn nothing_progresses_during_a_pause() {
        let pause = Pause::default();
        let mut work = Box::pin(pause.clone().hold_up(async { 5 }));
        pause.begin();
        pause.begin();
        assert_eq!((&mut work).now_or_never(), None);
        pause.end();
        assert_eq!(work.now_or_never(), Some(5));
    }
}
