//! The dimension that marks the halves of a carry, which are no usage.
//!
//! Invariant: the name and the spelling of a tag are a stored format.

use std::fmt;
use std::str::FromStr;

/// The dimension that has a reading's [`CarryTag`].
pub const CARRY_DIMENSION: &str = "carry";

/// Names one half of a carry's pair. `T` is an instant that is written in RFC 3339 and UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CarryTag<T> {
    /// Takes a balance out just before the instant.
    Out(T),
    /// Puts the balance in at the instant.
    In(T),
}

impl<T: FromStr + fmt::Display> CarryTag<T> {
    /// The instant of the half's pair.
    pub fn at(self) -> T {
        let (Self::Out(at) | Self::In(at)) = self;
        at
    }

    /// Returns `None` for any other spelling, which is the sender's own use of the dimension.
    pub fn parse(text: &str) -> Option<Self> {
        let tag = match text.split_once('-')? {
            ("out", at) => Self::Out(at.parse().ok()?),
            ("in", at) => Self::In(at.parse().ok()?),
            _ => return None,
        };
        (tag.to_string() == text).then_some(tag)
    }
}

impl<T: fmt::Display> fmt::Display for CarryTag<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Out(at) => write!(f, "out-{at}"),
            Self::In(at) => write!(f, "in-{at}"),
        }
    }
}
