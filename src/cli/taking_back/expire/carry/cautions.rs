//! What a carry would make permanent, although it may be intended.
//!
//! Invariant: a caution is shown in the plan, and never stops an expiry.

use headcount_books::OPEN_DIMENSION;
use headcount_model::Decimal;

use super::super::ExpireError;
use super::super::pages::{Meter, Service, request};
use super::Carry;
use super::pairs::{CARRY, Tag};
use super::read::History;
use crate::cli::client::meter_hint;
use crate::cli::counts::listing::visible;

#[derive(Default)]
pub(in crate::cli) struct Cautions {
    /// The number of expiring readings that are still estimates.
    pub open_reservations: Decimal,
    /// The dimensions whose values would share a wallet for the first time.
    pub merged_dimensions: Vec<String>,
    /// The tenants whose dimensions `merged_dimensions` may lack.
    pub crowded_tenants: Vec<String>,
}

impl Cautions {
    pub(super) async fn read(
        service: &Service<'_>,
        flag: &Carry,
        names: &Meter,
        history: &History,
    ) -> Result<Self, ExpireError> {
        // The second half of a finished carry is dated at the current horizon.
        let was_carried = history.tags.contains(&Tag::In(service.start));
        let mut merged_dimensions = if was_carried {
            Vec::from_iter(history.dimensions.iter().cloned())
        } else {
            Vec::from_iter(names.dimensions.iter().cloned())
        };
        merged_dimensions.retain(|name| {
            !flag.dimensions.contains(name) && ![CARRY, OPEN_DIMENSION].contains(&name.as_str())
        });
        let mut open = request(&flag.meter, "count", service.start, service.horizon);
        open.filters = vec![(OPEN_DIMENSION.to_owned(), "true".to_owned())];
        let may_have_open = names.dimensions.contains(OPEN_DIMENSION) || !names.crowded.is_empty();
        let open_reservations = if may_have_open {
            service.pages(open).total(|_, _| {}).await?
        } else {
            Decimal::ZERO
        };
        Ok(Self {
            open_reservations,
            merged_dimensions,
            crowded_tenants: Vec::from_iter(names.crowded.iter().filter(|_| !was_carried).cloned()),
        })
    }

    /// The lines of the plan, each with its line end.
    pub(in crate::cli) fn text(&self, flag: &Carry) -> String {
        let given = flag.to_string();
        let (given, mut text) = (visible(&given, true), String::new());
        if self.open_reservations > Decimal::ZERO {
            text += &format!(
                "Warning: {given} makes the estimates of open reservations permanent ({} in all).\n\
                 Settle or sweep them first. `headcount readings --where {OPEN_DIMENSION}:true` \
                 lists them.\n",
                self.open_reservations
            );
        }
        if !self.merged_dimensions.is_empty() {
            let merged = self.merged_dimensions.join(", ");
            text += &format!(
                "Warning: {given} merges the balances of these dimensions: {}.\n\
                 If a limit has one of them in `where`, name that dimension: --carry \
                 METER:DIMENSION.\n",
                visible(&merged, true)
            );
        }
        if !self.crowded_tenants.is_empty() {
            let tenants = meter_hint::names(self.crowded_tenants.iter());
            text += &format!(
                "Warning: {given} may merge dimensions of these tenants, which have too many to \
                 name: {tenants}.\n"
            );
        }
        text
    }
}
