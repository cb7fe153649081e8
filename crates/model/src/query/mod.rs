//! The questions and answers about ids: ranges of tenants, usage and growth.
//!
//! Invariant: this module only describes queries. Stores answer them.

pub(crate) mod growth;
pub(crate) mod tenant_range;
pub(crate) mod usage;
