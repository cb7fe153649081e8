//! The pipeline from request body to response that posts of items, events, readings and voids
//! share.
//!
//! Invariant: a post is answered with 200 only if its accepted items are durable.

mod conflicts;
mod declared;
pub(super) mod event_schema;
pub(super) mod item_schema;
pub(super) mod reading_schema;
mod validity;

use std::cell::RefCell;

use axum::body::Body;
use axum::http::HeaderMap;
use bytes::Bytes;
use serde::Serialize;
use utoipa::ToSchema;

use self::conflicts::{Posted, ReadingConflict};
use self::declared::Declared;
use self::validity::{LeftOut, Validity};
use super::clock;
use crate::app::App;
use crate::body::decompress::unpack;
use crate::body::memory_budget::BodyPermit;
use crate::connection::audit::Voids;
use crate::error::Problem;
use crate::json::to_json;
use crate::request::grant::{Grant, unauthorized};
use crate::request::held_tokens::HeldTokens;
use crate::request::known::{self, Param};
use crate::request::post_query::PostQuery;
use crate::response::{Whole, whole};
use crate::service_id;
use headcount_model::{MissedReading, Misses, PostKind};
use headcount_parse::{ByReason, Encoding, Findings, ItemError, Items};
use headcount_replication::Token;

/// Maximum size of a body that is parsed on the thread that received it, in bytes. A longer one
/// would block other requests on that thread for more than about a millisecond.
const PARSE_INLINE_BYTES_MAX: usize = 64 * 1024;

const EXPIRED_WARNING: &str = "Readings that are dated before the horizon have expired, and do not \
    count. GET /expire shows the horizon.";

/// The response to a post.
#[derive(Debug, Default, PartialEq, Serialize, ToSchema)]
#[schema(example = json!({
    "accepted": 1,
    "new": 1,
    "token": "AQ8vWw0sYI8tqJd3uQx8a1kAAAEAAAAAAAAAk2c1Ow",
}))]
pub(crate) struct Accepted {
    /// The number of items in the request or, with `partial`, of valid items. Duplicates are
    /// included: they are a success like other items.
    accepted: usize,
    /// The number of items that were counted for the first time. If concurrent requests contain the
    /// same new id, only one of them reports it as new. Absent with RabbitMQ, where the number is
    /// not known when the response is sent, for voids, and for an API key that may not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    new: Option<u64>,
    /// The number of readings whose id already had the same revision with different values or
    /// dimensions. Only one of the two versions counts; send a greater revision to choose. Present
    /// only for readings, and only if `new` is present.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    conflicting: Option<u32>,
    /// The number of readings that never count, because their id is voided. Present whenever
    /// `conflicting` is.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    voided: Option<u32>,
    /// The number of readings with a value that does not count, because the id already had a
    /// greater revision. Present whenever `conflicting` is.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    outranked: Option<u32>,
    /// The number of readings that do not count, because they are dated before the horizon. Absent
    /// if 0, and whenever `conflicting` is absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    expired: Option<u32>,
    /// The first 1,000 readings that do not count as they were meant. Treat them as errors, but do
    /// not post them again: send a greater revision. A retry of a correction is listed too if a
    /// greater revision has arrived meanwhile. Absent if there are none, and whenever `conflicting`
    /// is absent; see `GET /flagged` then.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    conflicts: Vec<ReadingConflict>,
    /// Pass this token as `after` to a read on any coordinator, and an exact answer includes these
    /// items. Absent only if `partial` was set and no item was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = String, required = false, nullable = false)]
    token: Option<Token>,
    /// The tokens of the `Headcount-After` header, merged with `token`. Use them in place of both.
    /// Absent without that header.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Vec<String>, required = false, nullable = false)]
    after: Option<Vec<Token>>,
    /// Only with `partial`: the errors of all items that were not accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    errors: Option<Vec<ItemError>>,
    /// Warnings that accepted items may not count as the sender expects, for example because an
    /// ignored field looks like a time or an amount. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<String>,
}

impl Accepted {
    /// The response to the void of one id.
    pub(super) fn one(token: Token, earlier: HeldTokens) -> Self {
        Self {
            accepted: 1,
            after: earlier.merged_with(&token),
            token: Some(token),
            ..Self::default()
        }
    }

    /// Adds what became of a post's readings.
    fn report(&mut self, posted: Posted<'_>, misses: &[MissedReading]) {
        self.conflicts = posted.conflicts(misses);
        let misses = Misses::from_iter(misses.iter().map(|missed| missed.miss));
        self.conflicting = Some(misses.conflicting);
        self.voided = Some(misses.voided);
        self.outranked = Some(misses.outranked);
        if misses.expired > 0 {
            self.expired = Some(misses.expired);
            self.warnings.push(EXPIRED_WARNING.to_owned());
        }
    }

    /// Serializes the response. Most small posts in a batch get identical responses, so each thread
    /// caches the last one.
    fn into_json(self) -> Bytes {
        thread_local! {
            static LAST: RefCell<Option<(Accepted, Bytes)>> = const { RefCell::new(None) };
        }
        // Responses with lists can be large, so they are not cached.
        let has_remarks = !self.warnings.is_empty() || !self.conflicts.is_empty();
        if self.after.is_some() || self.errors.is_some() || has_remarks {
            return to_json(&self);
        }
        LAST.with_borrow_mut(|last| match last {
            Some((response, json)) if *response == self => json.clone(),
            _ => {
                let json = to_json(&self);
                last.insert((self, json)).1.clone()
            }
        })
    }
}

/// The query parameters that a kind of post accepts.
fn params(kind: PostKind) -> &'static [&'static Param] {
    match kind {
        PostKind::Items => known::ItemsParams::ALL,
        PostKind::Voids => known::VoidsParams::ALL,
        PostKind::ReadingVoids => known::ReadingVoidsParams::ALL,
        PostKind::Events => known::EventsParams::ALL,
        PostKind::Readings => known::ReadingsParams::ALL,
    }
}

/// The options from a post's query string and headers.
struct Head {
    declared: Declared,
    left_out: LeftOut,
    earlier: HeldTokens,
}

/// A parsed post.
struct Parsed {
    items: Items,
    /// The body's memory. Held until the coordinator's admission limit takes over. The memory of
    /// errors is held until the response is sent.
    permit: BodyPermit,
    partial: bool,
    earlier: HeldTokens,
}

/// One post.
pub(crate) struct Post<'a> {
    app: &'a App,
    grant: &'a Grant,
    kind: PostKind,
    findings: Findings,
    /// A summary of the post's voids, for the audit log.
    voids: Option<Voids>,
}

impl<'a> Post<'a> {
    pub(crate) fn new(app: &'a App, grant: &'a Grant, kind: PostKind) -> Self {
        Self {
            app,
            grant,
            kind,
            findings: Findings::default(),
            voids: None,
        }
    }

    /// Answers a post that came through the router.
    pub(crate) async fn answer(
        mut self,
        query: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Whole, Problem> {
        let parsed = self.receive(query, headers, body).await;
        let mut response = whole(self.finish(parsed).await?);
        if let Some(voids) = self.voids {
            response.extensions_mut().insert(voids);
        }
        Ok(response)
    }

    /// Handles a post on the fast path, and returns the JSON response. `body` is small and
    /// uncompressed.
    pub(crate) async fn answer_buffered(
        &mut self,
        query: &str,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<Bytes, Problem> {
        let parsed = self.head(query, headers).and_then(|head| {
            let permit = self.app.bodies.reserve(self.grant.client(), body.len())?;
            self.parse(head, headers, body, permit)
        });
        self.finish(parsed).await
    }

    /// Commits the post if it was parsed, and records its errors and warnings for `GET /flagged`.
    async fn finish(&mut self, parsed: Result<Parsed, Problem>) -> Result<Bytes, Problem> {
        let answer = match parsed {
            Ok(parsed) => self.commit(parsed).await,
            Err(problem) => Err(problem),
        };
        let flagged = &self.app.flagged;
        match &answer {
            Ok(_) => flagged.accepted(self.grant, &self.findings),
            Err(problem) => flagged.refused(self.grant, problem, &self.findings),
        }
        answer
    }

    fn head(&self, query: &str, headers: &HeaderMap) -> Result<Head, Problem> {
        let query = PostQuery::parse(query, params(self.kind))?;
        if let Some(meant) = query.service {
            service_id::check(self.app, meant)?;
        }
        // Reject a rate-limited key before spending time on parsing.
        self.grant.take_items(0)?;
        // If the URL's own tenant is forbidden, the key is wrong: the sender must keep its items.
        let may_leave_out = !self.kind.is_void() && !query.names_tenant();
        let partial = query.partial;
        let names_fields = query.names_fields();
        let declared = Declared::new(self.app, self.kind, query, headers)?;
        let is_cloud_event_batch = declared.spec.encoding == Encoding::CloudEventBatch;
        let head = Head {
            left_out: match (
                partial,
                may_leave_out && (names_fields || is_cloud_event_batch),
            ) {
                (false, _) => LeftOut::Nothing,
                (true, false) => LeftOut::Invalid,
                (true, true) => LeftOut::InvalidAndForbidden,
            },
            earlier: HeldTokens::of(headers),
            declared,
        };
        if head.declared.spec.needs_clock() {
            clock::check()?;
        }
        Ok(head)
    }

    /// Receives and parses a body. Drops the headers and the body before the items wait for their
    /// commit, because both keep the connection's read buffer from being reused.
    async fn receive(
        &mut self,
        query: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Parsed, Problem> {
        let app = self.app;
        let client = self.grant.client();
        let head = self.head(query, &headers)?;
        let (body, mut permit) = app.bodies.receive(client, body).await?;
        let is_small = body.len() <= PARSE_INLINE_BYTES_MAX;
        if head.declared.packing.is_none() && (is_small || head.declared.ignores_body()) {
            return self.parse(head, &headers, &body, permit);
        }
        let declared = head.declared;
        let validity = Validity::now(app, self.grant, head.left_out);
        let limits = app.limits.bodies;
        // A large body counts against its client's quota already.
        if is_small && !permit.may_wait() {
            return Err(Problem::bodies_in_flight());
        }
        let parser = app.parsers.permit(client, limits).await?;
        #[expect(
            clippy::disallowed_methods,
            reason = "one body; its request awaits it and handles a panic"
        )]
        let parsed = tokio::task::spawn_blocking(move || {
            // The closure owns the permits: if the client disconnects, they are held as long as the
            // body is.
            let mut found = Findings::default();
            let mut parse = |body: &[u8], permit: &mut BodyPermit| {
                validity.apply(permit, &mut found, |rules| {
                    declared.parse(&headers, body, rules)
                })
            };
            let items = match declared.packing {
                None => parse(&body, &mut permit),
                Some(packing) => {
                    let unpacked = unpack(packing, &body, limits.body_bytes_max, &mut permit);
                    drop(body);
                    unpacked.and_then(|body| parse(&body, &mut permit))
                }
            };
            (items, permit, found, parser)
        });
        let going_down = "The node is shutting down. No items were accepted. Resend the request.";
        let (items, permit, found, _parser) =
            parsed.await.map_err(|_| Problem::not_ready(going_down))?;
        self.findings = found;
        Ok(Parsed {
            items: items?,
            permit,
            partial: head.left_out != LeftOut::Nothing,
            earlier: head.earlier,
        })
    }

    /// Parses a body that is not compressed, on this thread.
    fn parse(
        &mut self,
        head: Head,
        headers: &HeaderMap,
        body: &[u8],
        mut permit: BodyPermit,
    ) -> Result<Parsed, Problem> {
        let validity = Validity::now(self.app, self.grant, head.left_out);
        let items = validity.apply(&mut permit, &mut self.findings, |rules| {
            head.declared.parse(headers, body, rules)
        })?;
        Ok(Parsed {
            items,
            permit,
            partial: head.left_out != LeftOut::Nothing,
            earlier: head.earlier,
        })
    }

    /// Makes the items durable, and returns the JSON of the response.
    async fn commit(&mut self, parsed: Parsed) -> Result<Bytes, Problem> {
        let app = self.app;
        let grant = self.grant;
        let kind = self.kind;
        let Parsed {
            items,
            permit,
            partial,
            earlier,
        } = parsed;
        // The key may have been revoked while the body arrived.
        if !grant.is_valid(&app.keys) {
            return Err(unauthorized());
        }
        grant.check_all(items.tenants.tenants())?;
        grant.take_items(items.count)?;
        // From here on, the coordinator's admission limit accounts for the items.
        let held = (!items.left_out.is_empty()).then(|| permit.keep_only_errors());
        if kind.is_void() {
            // Warnings about ignored times and amounts do not apply to voids.
            self.findings.doubtful = ByReason::default();
            self.voids = Some(Voids::of(items.tenants.groups()));
        }
        let groups = match kind {
            PostKind::Readings if !app.keeps_reading_ids => items.tenants.without_ids(),
            PostKind::Items | PostKind::Events | PostKind::Readings => items.tenants,
            PostKind::Voids => items.tenants.into_voids(),
            PostKind::ReadingVoids => items.tenants.into_reading_voids(),
        };
        let sent = groups.only_readings();
        let posted = Posted {
            readings: sent.readings(),
            places: &items.readings,
        };
        let written = app.coordinator.write_from(grant.sender(), groups).await;
        let receipt = written.inspect_err(|error| {
            if error.is_rejection() {
                grant.give_back(items.count);
            }
        })?;
        for tenant in posted.outranked_tenants() {
            app.flagged.outranked(grant, tenant);
        }
        let token = (!partial || items.count > 0).then_some(receipt.token);
        let mut answer = Accepted {
            accepted: items.count,
            // `new` reveals whether ids were counted before, so it requires the scope `read`.
            new: receipt.new.filter(|_| !kind.is_void() && grant.may_read()),
            after: token.as_ref().and_then(|token| earlier.merged_with(token)),
            token,
            errors: partial.then_some(items.left_out),
            warnings: self.findings.warnings(),
            ..Accepted::default()
        };
        if answer.new.is_some() && kind == PostKind::Readings {
            answer.report(posted, &receipt.misses);
        }
        Ok(match held {
            Some(permit) => permit.hold(answer.into_json()),
            None => answer.into_json(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::Partition;
    use headcount_replication::Epoch;

    #[test]
    fn a_post_never_gets_the_response_of_another() {
        for (sequence, new) in [
            (1, Some(1)),
            (1, Some(1)),
            (1, Some(0)),
            (1, None),
            (2, None),
        ] {
            let token = Token {
                epoch: Epoch(7),
                sequences: [(Partition(0), sequence)].into_iter().collect(),
            };
            let response = Accepted {
                new,
                ..Accepted::one(token, HeldTokens::of(&HeaderMap::new()))
            };
            assert_eq!(to_json(&response), response.into_json());
        }
    }
}
