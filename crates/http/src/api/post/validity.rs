//! Which items of a post are invalid, and what becomes of the others.
//!
//! Invariant: only a request that may name all tenants of its body learns which are erased. A body
//! without an erased tenant is parsed once, and costs one search for each group at most.

use std::sync::Arc;

use crate::app::App;
use crate::body::memory_budget::BodyPermit;
use crate::error::Problem;
use crate::request::grant::Grant;
use headcount_model::ErasedTenants;
use headcount_parse::{Findings, Invalid, Items, Rules};

/// The rules of one post.
pub(super) struct Validity {
    /// Whether the valid items count without the others.
    partial: bool,
    /// The erased tenants, if there ever was one, and who posts.
    erased: Option<(Arc<ErasedTenants>, Grant)>,
}

impl Validity {
    /// The rules at this moment, at which the whole body must have arrived.
    #[inline]
    pub(super) fn now(app: &App, grant: &Grant, partial: bool) -> Self {
        let erased = app
            .coordinator
            .erased()
            .map(|erased| (erased, grant.clone()));
        Self { partial, erased }
    }

    /// Runs `parse`; a second time if it finds an erased tenant, for the places of its items.
    #[inline]
    pub(super) fn apply(
        &self,
        permit: &mut BodyPermit,
        findings: &mut Findings,
        parse: impl Fn(Rules<'_>) -> Result<Items, Problem>,
    ) -> Result<Items, Problem> {
        let mut reserved_bytes = 0;
        let mut has_room = |bytes: usize| {
            reserved_bytes += bytes;
            permit.take(bytes)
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
        grant.check_all(groups().map(|group| group.tenant()))?;
        drop(parsed);
        // The room of the first errors is used again.
        let mut has_room = |bytes: usize| {
            let reused = bytes.min(reserved_bytes);
            reserved_bytes -= reused;
            reused == bytes || permit.take(bytes - reused)
        };
        parse(Rules {
            invalid: self.invalid(&mut has_room),
            erased: Some(erased),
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
