//! Items and their keys: how ids are hashed, and how keys are grouped and named.
//!
//! Invariant: an id has the same hash and the same group in every release.

mod cut;
pub(crate) mod group_name;
pub(crate) mod grouped_items;
pub(crate) mod grouper;
pub(crate) mod id_hasher;
pub(crate) mod item;
pub(crate) mod look_up;
pub(crate) mod name_order;
pub(crate) mod partition;
pub(crate) mod post_kind;
pub(crate) mod quarter;
