//! Connections to RabbitMQ, the names of its objects, and the operations on them.
//!
//! Invariant: this module only reports the broker's state, and never decides that data was lost.

#[cfg(feature = "tls")]
mod addresses;
pub(crate) mod connection;
mod cut_off;
pub(crate) mod error;
pub(crate) mod failure_log;
pub(crate) mod names;
mod read_window;
mod topology;
#[cfg(feature = "tls")]
mod transport;
#[cfg(feature = "tls")]
mod wrong_protocol;

pub(crate) use connection::{Dialer, Link, LinkEvent, timed, timed_on};
pub(crate) use error::{BrokerError, Missing};
pub(crate) use failure_log::{FailureLog, FailureReport};
pub(crate) use names::{BrokerNames, Marker};
pub(crate) use read_window::ReadWindow;
pub(crate) use topology::Broker;
