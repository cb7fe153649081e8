//! Applies `partial` and the checks for erased and forbidden tenants while a post is parsed.
//!
//! Invariant: no response depends on whether a tenant that the key may not access is erased. A body
//! without an erased or forbidden tenant is parsed once, and costs at most two lookups per group.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::app::App;
use crate::body::memory_budget::BodyPermit;
use crate::error::Problem;
use crate::request::grant::Grant;
use headcount_model::{ErasedTenants, TenantName};
use headcount_parse::{Findings, Invalid, Items, Rules};

/// Which items a post may leave out, instead of failing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LeftOut {
    Nothing,
    /// Invalid items. A forbidden tenant gets 403, upon which the clients keep its items.
    Invalid,
    /// Items of forbidden tenants too, because a shipper would retry or drop their whole batch.
    InvalidAndForbidden,
}

/// The rules of one post.
pub(super) struct Validity {
    left_out: LeftOut,
    /// `None` if no tenant was ever erased.
    erased: Option<Arc<ErasedTenants>>,
    /// The sender's grant, if its key is only for some tenants.
    restricted: Option<Grant>,
}

impl Validity {
    /// Captures the current rules. Call this only after the whole body has arrived.
    #[inline]
    pub(super) fn now(app: &App, grant: &Grant, left_out: LeftOut) -> Self {
        Self {
            left_out,
            erased: app.coordinator.erased(),
            restricted: grant.restricted().map(|_| grant.clone()),
        }
    }

    /// Runs `parse`, and charges `permit` for the errors of the items that are left out. If these
    /// lack room, the post gets 413, or 503 if other requests are the cause.
    #[inline]
    pub(super) fn apply(
        &self,
        permit: &mut BodyPermit,
        findings: &mut Findings,
        parse: impl Fn(Rules<'_>) -> Result<Items, Problem>,
    ) -> Result<Items, Problem> {
        let mut is_busy = false;
        let reserve = |bytes| {
            let is_taken = permit.take_for_errors(bytes);
            is_busy |= !is_taken && permit.could_take(bytes);
            is_taken
        };
        match self.run_passes(reserve, findings, parse) {
            Err(_) if is_busy => Err(Problem::bodies_in_flight()),
            parsed => parsed,
        }
    }

    /// Runs `parse`. If the body contains an erased or forbidden tenant, runs `parse` again to
    /// locate that tenant's items.
    #[inline]
    fn run_passes(
        &self,
        mut reserve: impl FnMut(usize) -> bool,
        findings: &mut Findings,
        parse: impl Fn(Rules<'_>) -> Result<Items, Problem>,
    ) -> Result<Items, Problem> {
        let mut reserved_bytes = 0;
        let mut has_room = |bytes: usize| {
            reserved_bytes += bytes;
            reserve(bytes)
        };
        let items = parse(self.rules(&mut has_room, findings))?;
        let Some((erased, forbidden)) = self.barred(&items) else {
            return Ok(items);
        };
        drop(items);
        // Reuse the memory that the first pass reserved for its errors.
        let mut has_room = |bytes: usize| {
            let reused = bytes.min(reserved_bytes);
            reserved_bytes -= reused;
            reused == bytes || reserve(bytes - reused)
        };
        parse(Rules {
            erased: erased.as_deref(),
            forbidden: Some(&forbidden),
            ..self.rules(&mut has_room, findings)
        })
    }

    /// The erased and the forbidden tenants for a second pass, if the post needs one.
    #[inline]
    fn barred(&self, items: &Items) -> Option<(Option<Arc<ErasedTenants>>, BTreeSet<TenantName>)> {
        let tenants = || items.tenants.tenants();
        let has_any = |erased: &&Arc<ErasedTenants>| {
            !erased.is_empty() && tenants().any(|tenant| erased.contains(tenant.as_str()))
        };
        let erased = self.erased.as_ref().filter(has_any);
        let Some(grant) = &self.restricted else {
            return erased.map(|erased| (Some(Arc::clone(erased)), BTreeSet::new()));
        };
        let leaves_out = self.left_out == LeftOut::InvalidAndForbidden;
        if erased.is_none() && !leaves_out {
            return None;
        }
        let forbidden = grant.forbidden(tenants());
        let forbidden = BTreeSet::from_iter(forbidden.map(TenantName::from));
        if !forbidden.is_empty() && !leaves_out {
            // The caller rejects the post exactly as it does without an erased tenant.
            return None;
        }
        // Invalid items are in no group, so their tenants were not checked against the key.
        let accessible = erased.map(|erased| {
            let hidden = tenants().filter(|tenant| erased.contains(tenant.as_str()));
            let hidden = hidden.map(TenantName::from);
            Arc::new(hidden.filter(|name| !forbidden.contains(name)).collect())
        });
        (accessible.is_some() || !forbidden.is_empty()).then_some((accessible, forbidden))
    }

    fn rules<'r>(
        &self,
        has_room: &'r mut dyn FnMut(usize) -> bool,
        findings: &'r mut Findings,
    ) -> Rules<'r> {
        let invalid = match self.left_out {
            LeftOut::Nothing => Invalid::RefusesAll,
            LeftOut::Invalid | LeftOut::InvalidAndForbidden => Invalid::IsLeftOut(has_room),
        };
        Rules {
            findings: Some(findings),
            ..invalid.into()
        }
    }
}
