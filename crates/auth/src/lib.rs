//! How nodes and operators prove that they know the secret of their cluster.
//!
//! Invariant: the secret itself is never sent. A message authentication code (MAC) is valid for one
//! message, one purpose and one prefix of time: a recorded message proves nothing later.
//!
//! | file | content |
//! |---|---|
//! | `secret` | the secret of a cluster, which can be changed while nodes run |
//! | `mac` | MACs under keys that are derived from it |
//! | `exchange` | requests between nodes, and their responses |
//! | `replay` | which requests were seen before |
//!
//! Everything here is a function of its arguments: no clock is read, and no random number is drawn.

mod exchange;
mod mac;
mod replay;
mod secret;

pub use exchange::{
    ANSWER_HEADER, Asker, BODY_HEADER, Denied, Exchange, RequestHead, SCHEME, Verifier, body_hash,
};
pub use mac::{Mac, MacKey, MacPurpose};
pub use secret::{ClusterSecret, SecretError, SecretNames};
