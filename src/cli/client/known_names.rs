//! Explains an empty answer by a mistyped meter or dimension.
//!
//! Invariant: a name is called unknown only if a complete list lacks it. A failed lookup only omits
//! the hint.

use std::collections::BTreeSet;

use headcount_client::command::first_names;
use headcount_client::{MeterNames, ReadError};

/// The service's list of meters and dimensions.
pub(crate) struct KnownNames {
    meters: Vec<MeterNames>,
    pub is_truncated: bool,
}

impl KnownNames {
    pub(crate) fn of(read: Result<Vec<MeterNames>, ReadError<Vec<MeterNames>>>) -> Option<Self> {
        let is_truncated = read.is_err();
        match read {
            Ok(meters) | Err(ReadError::Inexact(meters)) => Some(Self {
                meters,
                is_truncated,
            }),
            Err(_) => None,
        }
    }

    /// The hint if the list lacks the meter, or one of the dimensions in that meter.
    pub(crate) fn unknown_in_meter<'a>(
        &self,
        meter: &str,
        mut asked: impl Iterator<Item = &'a String>,
    ) -> Option<String> {
        let Some(known) = self.meters.iter().find(|known| known.meter == meter) else {
            let meters = self.meters.iter().map(|known| &known.meter);
            return Some(self.hint("tenant", &format!("meter {meter:?}"), meters));
        };
        let name = asked.find(|name| !known.dimensions.contains(name))?;
        Some(self.hint(
            "meter",
            &format!("dimension {name:?}"),
            known.dimensions.iter(),
        ))
    }

    /// The hint if no meter has one of the dimensions.
    pub(crate) fn unknown_dimension<'a>(
        &self,
        mut asked: impl Iterator<Item = &'a String>,
    ) -> Option<String> {
        let known = BTreeSet::from_iter(self.meters.iter().flat_map(|meter| &meter.dimensions));
        let name = asked.find(|name| !known.contains(name))?;
        Some(self.hint("tenant", &format!("dimension {name:?}"), known.into_iter()))
    }

    fn hint<'a>(
        &self,
        owner: &str,
        lacking: &str,
        known: impl ExactSizeIterator<Item = &'a String>,
    ) -> String {
        if self.is_truncated {
            format!(
                "there are too many meters and dimensions to tell whether the {lacking} exists; \
                 check the name"
            )
        } else {
            format!(
                "the {owner} has no {lacking}; it has {}",
                first_names(known)
            )
        }
    }
}
