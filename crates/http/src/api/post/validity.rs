//! Applies `partial` and the check for erased tenants while a post is parsed.
//!
//! Invariant: no response depends on whether a tenant that the key may not access is erased. A body
//! without an erased tenant is parsed once, and costs at most one lookup per group.

use std::sync::Arc;

use crate::app::App;
use crate::body::memory_budget::BodyPermit;
use crate::error::Problem;
use crate::request::grant::Grant;
use headcount_model::{ErasedTenants, TenantName};
use headcount_parse::{Findings, Invalid, Items, Rules};

/// The rules of one post.
pub(crate) struct Validity {
    /// Whether valid items are accepted even if other items are invalid.
    partial: bool,
    /// The erased tenants and the sender's grant; `None` if no tenant was ever erased.
    erased: Option<(Arc<ErasedTenants>, Grant)>,
}

impl Validity {
    /// Captures the current rules. Call this only after the whole body has arrived.
    #[inline]
    pub(crate) fn now(app: &App, grant: &Grant, partial: bool) -> Self {
        let erased = app
            .coordinator
            .erased()
            .map(|erased| (erased, grant.clone()));
        Self { partial, erased }
    }

    /// Runs `parse`. If the body contains an erased tenant, runs `parse` again to locate that
    /// tenant's items.
    #[inline]
    pub(crate) fn apply(
        &self,
        permit: &mut BodyPermit,
        findings: &mut Findings,
        parse: impl Fn(Rules<'_>) -> Result<Items, Problem>,
    ) -> Result<Items, Problem> {
        let mut reserved_bytes = 0;
        let mut has_room = |bytes: usize| {
            reserved_bytes += bytes;
            permit.take_for_errors(bytes)
        };
        let parsed = parse(Rules {
            invalid: self.invalid(&mut has_room),
            erased: None,
            findings: Some(findings),
        });
        let (Some((erased, grant)), Ok(items)) = (&self.erased, &parsed) else {
            return parsed;
        };
        let groups = || items.tenants.iter().map(|group| &group.tenant);
        if !groups().any(|group| erased.hides(group)) {
            return parsed;
        }
        if grant
            .check_all(groups().map(|group| group.tenant()))
            .is_err()
        {
            // The caller rejects the post exactly as it does without an erased tenant.
            return parsed;
        }
        // Invalid items are in no group, so their tenants were not checked against the key.
        let accessible: Option<ErasedTenants> = grant.restricted().map(|_| {
            let hidden = groups().filter(|group| erased.hides(group));
            hidden
                .filter_map(|group| TenantName::new(group.tenant().as_str()).ok())
                .collect()
        });
        drop(parsed);
        // Reuse the memory that the first pass reserved for its errors.
        let mut has_room = |bytes: usize| {
            let reused = bytes.min(reserved_bytes);
            reserved_bytes -= reused;
            reused == bytes || permit.take_for_errors(bytes - reused)
        };
        parse(Rules {
            invalid: self.invalid(&mut has_room),
            erased: Some(accessible.as_ref().unwrap_or(erased)),
            findings: Some(findings),
        })
    }

    fn invalid<'r>(&self, has_room: &'r mut dyn FnMut(usize) -> bool) -> Invalid<'r> {
        if self.partial {
            Invalid::IsLeftOut(has_room)
        } else {
            Invalid::RefusesAll
        }
    }
}
