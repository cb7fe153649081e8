//! Plans an expiry of readings, carries balances and raises the horizon
//! (docs/internals/deletion.md#expiry).
//!
//! Invariant: nothing here parses a command line or writes to a terminal.
//!
//! The `expirer` makes a `plan` from a `survey` of the meters that `names` chooses, including the
//! `hidden` losses. Once the plan is confirmed, it lets `carry` move the balances.

mod carry;
mod error;
mod expirer;
mod expiry;
mod hidden;
mod listed;
mod names;
mod options;
mod plan;
mod survey;

pub use carry::{NamedBalance, Tally, Wallets};
pub use error::Error;
pub use expirer::Expirer;
pub use hidden::{Credit, Hidden};
pub use options::{Carry, ExpiryOptions};
pub use plan::{ExpiringAmounts, ExpiryPlan, MeterSplit, amount_counts};
