//! The definition of the command line, and the help and manuals that are made from it.
//!
//! Invariant: each command is declared once, in `command`.

pub(crate) mod command;
pub(crate) mod help;
pub(crate) mod manuals;
pub(crate) mod paths;
#[cfg(test)]
mod settings_tests;
