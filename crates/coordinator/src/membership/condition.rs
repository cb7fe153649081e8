//! What a counter's last status says about its use for barriers and exact answers.

use headcount_rpc::Status;

/// The condition of a counter, as its coordinator last saw it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The counter does not answer, and is not merely busy.
    Silent,
    /// The counter has just connected to the broker or was just discovered, and will soon pass
    /// barriers.
    Starting,
    /// The counter consumes no more, until a restart or while its disk is full.
    Halted,
    /// The counter waits for the broker, or for an operator.
    Waiting,
    /// The counter consumes, but may lack items.
    Incomplete,
    /// The counter consumes, and can vouch for everything before a barrier.
    Complete,
}

impl Condition {
    pub(crate) fn of(status: &Status) -> Self {
        if status.problem.is_some() {
            Self::Halted
        } else if status.disconnected.is_some() || status.starting && status.doubt.is_some() {
            Self::Waiting
        } else if status.starting {
            Self::Starting
        } else if status.complete {
            Self::Complete
        } else {
            Self::Incomplete
        }
    }

    pub(crate) fn passes_barriers(self) -> bool {
        matches!(self, Self::Incomplete | Self::Complete)
    }
}
