//! Why readings were not expired.
//!
//! Invariant: each message says whether the horizon may have risen.

use headcount_client::ClientError;
use headcount_client::command::remedy;
use thiserror::Error;

/// Why the horizon has not risen, or may not have.
#[derive(Debug, Error)]
pub enum Error {
    /// A request before the expiry failed.
    #[error("nothing was expired: {0}{remedy}", remedy = remedy(.0))]
    Client(#[from] ClientError),
    /// A read before the expiry was not exact.
    #[error(
        "nothing was expired: the service can't answer exactly; see `headcount status`, then run \
         the command again"
    )]
    NotExact,
    /// Only `--force` overrides these objections.
    #[error(
        "nothing was expired: {}. To expire anyway, which cannot be undone, pass --force",
        .0.join("; and ")
    )]
    NeedsForce(Vec<String>),
    /// The balances can't be carried, even with `--force`.
    #[error("nothing was expired: {0}")]
    Carry(String),
    /// The horizon is no longer the one that the plan was made for.
    #[error(
        "this run expired nothing: the horizon has moved to {0} meanwhile; if another program is \
         expiring, let it finish, then run the command again"
    )]
    Overtaken(String),
    /// The new horizon was not acknowledged, and must not be posted again.
    #[error("{0}\nAn earlier attempt to expire is unacknowledged, and may still take effect")]
    NotRepeated(Box<Self>),
    /// The carry failed, perhaps between the halves of a pair.
    #[error("{0}\nSome balances may be too low until `headcount expire --carry` succeeds")]
    CarryInterrupted(Box<Self>),
    /// The new horizon was not acknowledged.
    #[error("the expiry is unacknowledged, but may have begun: {0}{remedy}", remedy = remedy(.0))]
    Unacknowledged(ClientError),
}

impl Error {
    /// Whether the plan meets objections.
    pub fn is_objection(&self) -> bool {
        match self {
            Self::NotRepeated(cause) => cause.is_objection(),
            _ => matches!(self, Self::NeedsForce(_)),
        }
    }
}

impl From<headcount_books::Error> for Error {
    fn from(error: headcount_books::Error) -> Self {
        match error {
            headcount_books::Error::Service(error) => error.into(),
            headcount_books::Error::NotExact => Self::NotExact,
            other => ClientError::Unexpected(other.to_string()).into(),
        }
    }
}
