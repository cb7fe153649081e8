//! Spends: readings that are stored only if they fit the limits that come with them
//! (docs/internals/spends.md).
//!
//! Invariant: a tenant's spends are decided one after another, and each decision sees every spend
//! that was admitted before it. Only this module knows about turns.
//!
//! Spends wait in `queues`. A `turn` takes a tenant's oldest spends, lets `gather` read their ids
//! and totals, lets `decide` go through them in order, and appends the admitted readings. In a
//! cluster, turns need the `lock`, and `routing` brings spends to its holder. A reservation is
//! a spend of an estimate, which a `sweep` releases once it is overdue.

mod backend;
mod decide;
mod gather;
mod limit;
mod lock;
mod messages;
mod outbound;
mod queues;
mod reads;
mod rounds;
mod routing;
mod sweep;
#[cfg(test)]
pub(crate) mod tests;
mod turn;

pub use backend::{Backend, Spender};
pub use decide::{Decision, Standing};
pub use headcount_model::{LimitMeasure, Mismatch, Scope};
pub use headcount_rpc::messages::SpendVerdict;
pub use limit::{Spend, SpendLimit};
pub use lock::{Holder, Lock};
pub use queues::Spends;
pub use turn::{Decided, SpendError};
