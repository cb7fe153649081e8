//! What the user asks of an expiry.
//!
//! Invariant: the dimensions of a carry are sorted and distinct, and leave room for the dimension
//! `carry`.

use std::fmt;

use headcount_model::{CARRY_DIMENSION, DIMENSIONS_MAX, check_meter_name, shell_flag};

/// The options of an expiry.
pub struct ExpiryOptions {
    /// The meters whose balances are carried.
    pub carry: Vec<Carry>,
    /// The meters whose negative sums are refunds, and may expire.
    pub allow_negative: Vec<String>,
    /// Whether half of all amounts or more may expire.
    pub allow_most: bool,
    /// Whether objections are overridden.
    pub force: bool,
    /// Whether the plan includes the reads that only serve objections.
    pub finds_objections: bool,
    /// Whether the plan is only shown, and so names more balances.
    pub dry_run: bool,
}

fn name(text: &str) -> Result<String, String> {
    check_meter_name(text).map_err(|why| format!("a meter or a dimension {why}"))?;
    Ok(text.to_owned())
}

/// A meter, and the dimensions that keep a tenant's balances apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Carry {
    /// The meter's name.
    pub meter: String,
    /// Each combination of their values has a balance.
    pub dimensions: Vec<String>,
    /// Whether the value ends with a colon, which says that no other dimension has wallets.
    pub merges_others: bool,
}

impl Carry {
    /// Parses the value of `--carry`.
    ///
    /// # Errors
    /// What is wrong with the value.
    pub fn parse(text: &str) -> Result<Self, String> {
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
        } else if dimensions
            .iter()
            .any(|dimension| dimension == CARRY_DIMENSION)
        {
            return Err(format!(
                "the dimension {CARRY_DIMENSION} marks carried amounts, so leave it out"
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
        let value = format!("{}{colon}{}{end}", self.meter, self.dimensions.join(","));
        f.write_str(&shell_flag("--carry", &value))
    }
}
