//! Spends: readings that are stored only if they fit the limits that come with them
//! (docs/adr/0030-spends.md).
//!
//! Invariant: a tenant's spends are decided one after another, and each decision sees every spend
//! that was admitted before it. Only this module knows about turns.
//!
//! Spends wait in `queues`. A `turn` takes a tenant's oldest spends, `reads` their ids and totals,
//! lets `decide` go through them in order, and appends the admitted readings.

mod decide;
mod limit;
mod queues;
mod reads;
#[cfg(test)]
mod tests;
mod turn;

pub use decide::{Decision, Standing, Verdict};
pub use limit::{Limit, LimitMeasure, Mismatch, Scope, Spend};
pub use queues::Spends;
pub use turn::{Backend, Decided, SpendError};
