//! The value of `--carry`.
//!
//! Invariant: the dimensions are sorted and distinct, and leave room for the dimension `carry`.

use std::fmt;

use headcount_model::DIMENSIONS_MAX;

use super::pairs::CARRY;
use crate::cli::usage::name;

/// A meter, and the dimensions that keep a tenant's balances apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cli) struct Carry {
    pub meter: String,
    pub dimensions: Vec<String>,
    /// Whether the value ends with a colon, which says that no other dimension has wallets.
    pub merges_others: bool,
}

impl Carry {
    pub(in crate::cli) fn parse(text: &str) -> Result<Self, String> {
        let merges_others = text.ends_with(':');
        let text = text.strip_suffix(':').unwrap_or(text);
        let (meter, mut dimensions): (_, Vec<_>) = match text.split_once(':') {
            Some((meter, list)) => (meter, list.split(',').map(name).collect::<Result<_, _>>()?),
            None => (text, Vec::new()),
        };
        dimensions.sort();
        dimensions.dedup();
        if meter.contains(',') {
            return Err("repeat --carry for each meter".to_owned());
        } else if dimensions.iter().any(|dimension| dimension == CARRY) {
            return Err(format!(
                "the dimension {CARRY} marks carried amounts, so leave it out"
            ));
        } else if dimensions.len() >= DIMENSIONS_MAX {
            return Err(format!("name at most {} dimensions", DIMENSIONS_MAX - 1));
        }
        let meter = name(meter)?;
        Ok(Self {
            meter,
            dimensions,
            merges_others,
        })
    }
}

impl fmt::Display for Carry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.dimensions.is_empty() { "" } else { ":" };
        let end = if self.merges_others { ":" } else { "" };
        write!(
            f,
            "--carry {}{colon}{}{end}",
            self.meter,
            self.dimensions.join(",")
        )
    }
}
