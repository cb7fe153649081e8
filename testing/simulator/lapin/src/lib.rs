//! AMQP connections to a model of RabbitMQ, in virtual time. The simulator replaces the crate
//! `lapin` by this one, so that the log's own code runs over the model without a change.
//!
//! Invariant: the subset of the API that the AMQP log uses matches lapin in names, types and
//! results.

mod broker;
mod channel;
mod connection;
mod delivery;
mod error;
mod node;
pub mod options;
mod wire;

pub use amq_protocol::protocol::{self, BasicProperties};
pub use amq_protocol::{types, uri};

pub use channel::{Channel, ChannelStatus, ExchangeKind, Queue};
pub use connection::{Configuration, Connection, ConnectionProperties, ConnectionStatus, Event};
pub use delivery::{Acker, Confirmation, Consumer, PublisherConfirm};
pub use error::{Error, ErrorKind, Result};
pub use node::{Direction, Image, Node, Nodes, Step, Witness};

/// Messages that clients receive.
pub mod message {
    pub use crate::delivery::{BasicGetMessage, BasicReturnMessage, Delivery};
}
