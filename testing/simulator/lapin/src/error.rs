//! Errors of connections and operations.
//!
//! Invariant: a refusal of the broker has the reply code and the text of RabbitMQ.

use std::fmt;
use std::io;
use std::sync::Arc;

use crate::protocol::AMQPError;

pub type Result<T> = std::result::Result<T, Error>;

/// Why an operation failed.
#[derive(Debug, Clone)]
pub struct Error(ErrorKind);

/// The kind of an error.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The connection failed.
    IOError(Arc<io::Error>),
    /// The broker refused an operation, and closed the channel.
    ProtocolError(AMQPError),
}

impl Error {
    pub fn kind(&self) -> &ErrorKind {
        &self.0
    }

    /// The error for any operation on a lost connection.
    pub(crate) fn lost() -> Self {
        io::Error::from(io::ErrorKind::ConnectionReset).into()
    }

    /// The broker's refusal.
    pub(crate) fn refused(code: u16, text: &str) -> Self {
        match AMQPError::from_id(code, text.into()) {
            Some(error) => Self(ErrorKind::ProtocolError(error)),
            None => Self::lost(),
        }
    }
}

impl From<ErrorKind> for Error {
    fn from(kind: ErrorKind) -> Self {
        Self(kind)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self(ErrorKind::IOError(Arc::new(error)))
    }
}

impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (ErrorKind::ProtocolError(one), ErrorKind::ProtocolError(another)) => one == another,
            _ => false,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            ErrorKind::IOError(error) => write!(f, "IO error: {error}"),
            ErrorKind::ProtocolError(error) => write!(f, "protocol error: {error}"),
        }
    }
}

impl std::error::Error for Error {}
