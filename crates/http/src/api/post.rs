//! What the posts of items, events, readings and voids share: from the body to the answer.
//!
//! Invariant: a post is answered with 200 only if its accepted items are durable.

use std::fmt::Display;

use axum::body::HttpBody;
use axum::http::HeaderMap;
use bytes::Bytes;
use serde::Serialize;
use utoipa::ToSchema;

use super::clock;
use super::reading_body::{OWN_ATTRIBUTES, ReadingBody};
use super::validity::Validity;
use crate::app::App;
use crate::body::decompress::unpack;
use crate::body::media::{self, EventMedia, Packing};
use crate::body::memory_budget::BodyPermit;
use crate::body::sniff;
use crate::connection::audit::Voids;
use crate::error::{Problem, to_json};
use crate::request::grant::{Grant, unauthorized};
use crate::request::held_tokens::HeldTokens;
use crate::request::params::{EVENTS_PARAMS, POST_PARAMS, READINGS_PARAMS};
use crate::request::post_query::PostQuery;
use crate::response::{Whole, whole};
use headcount_model::Token;
use headcount_parse::{
    ByReason, Dated, Findings, Format, ItemError, Items, Layout, Rules, Timing, parse_binary_by,
    parse_by, parse_dated_by, parse_named,
};
use headcount_runtime::clock::now_ms;

/// Maximum size of a body that is parsed on the thread that received it, in bytes. A longer one
/// would block other requests on that thread for more than about a millisecond.
const PARSE_INLINE_BYTES_MAX: usize = 64 * 1024;

/// The response to a post.
#[derive(Debug, Serialize, ToSchema)]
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
    /// Only for readings, and if there is `new`: those whose id had their revision already, with
    /// another value or other dimensions. Only one of the two counts; a greater revision decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    conflicting: Option<u32>,
    /// Likewise: those whose id is voided, and so never counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    voided: Option<u32>,
    /// Likewise: those with a value that does not count, because its id had a greater revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    outranked: Option<u32>,
    /// Pass it as `after` to a read on any coordinator, and an exact answer includes these items.
    /// Absent only if `partial` was set and no item was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = String, required = false, nullable = false)]
    token: Option<Token>,
    /// Only with the header `Headcount-After`: the tokens that replace those in it and `token`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Vec<String>, required = false, nullable = false)]
    after: Option<Vec<Token>>,
    /// Only with `partial`: the errors of all items that were not accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(required = false, nullable = false)]
    errors: Option<Vec<ItemError>>,
    /// Why accepted items may not count as their sender expects, such as an ignored field that
    /// looks like a time or an amount. Absent if there is no such doubt.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    warnings: Vec<String>,
}

impl Accepted {
    /// The response to the void of one id.
    pub(super) fn one(token: Token, earlier: HeldTokens) -> Self {
        Self {
            accepted: 1,
            new: None,
            conflicting: None,
            voided: None,
            outranked: None,
            after: earlier.merged_with(&token),
            token: Some(token),
            errors: None,
            warnings: Vec::new(),
        }
    }
}

/// The route that a post was sent to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Posted {
    Items,
    Events,
    Voids,
    Readings,
    ReadingVoids,
}

impl Posted {
    /// Adds the query. Its problem is that of the post, and is flagged with it.
    pub(crate) fn with(self, query: &str) -> (Self, Result<PostQuery, Box<Problem>>) {
        let known = match self {
            Self::Items | Self::Voids | Self::ReadingVoids => POST_PARAMS,
            Self::Events => EVENTS_PARAMS,
            Self::Readings => READINGS_PARAMS,
        };
        (self, PostQuery::parse(query, known).map_err(Box::new))
    }

    /// Whether the clock dates its items, or checks their times.
    fn needs_clock(self, dates_items: bool) -> bool {
        match self {
            Self::Items => dates_items,
            Self::Events | Self::Readings => true,
            Self::Voids | Self::ReadingVoids => false,
        }
    }

    fn voids(self) -> bool {
        matches!(self, Self::Voids | Self::ReadingVoids)
    }
}

/// What a body has.
enum Content {
    Items(Format),
    Dated(Dated),
    Named(Box<Layout>, Timing, Format),
    Readings(Box<ReadingBody>),
}

/// How a body is parsed.
struct ParseOptions {
    content: Content,
    packing: Option<Packing>,
    validity: Validity,
    items_max: usize,
}

/// Handles a post, from the fast path or the router.
pub(crate) async fn post<B>(
    app: &App,
    grant: &Grant,
    (posted, query): (Posted, Result<PostQuery, Box<Problem>>),
    headers: HeaderMap,
    body: B,
) -> Result<Whole, Problem>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin,
{
    let mut findings = Findings::default();
    let answer = match query {
        Ok(query) => accept(app, (grant, posted, query), headers, body, &mut findings).await,
        Err(problem) => Err(*problem),
    };
    match &answer {
        Ok(_) => app.flagged.accepted(grant, &findings),
        Err(problem) => app.flagged.refused(grant, problem, &findings),
    }
    answer
}

async fn accept<B>(
    app: &App,
    asked: (&Grant, Posted, PostQuery),
    mut headers: HeaderMap,
    body: B,
    findings: &mut Findings,
) -> Result<Whole, Problem>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin,
{
    let (grant, posted, partial) = (asked.0, asked.1, asked.2.partial);
    // A key that is over its limit must not cost the parsing of a body.
    grant.take_items(0)?;
    let earlier = HeldTokens::of(&headers);
    let (items, permit) = receive_items(app, asked, &mut headers, body, findings).await?;
    // The key may have been revoked while the body arrived.
    if !grant.is_valid(&app.keys) {
        return Err(unauthorized());
    }
    grant.check_all(items.tenants.iter().map(|items| items.tenant.tenant()))?;
    grant.take_items(items.count)?;
    // The coordinator has its own limit for what waits.
    let held = (!items.left_out.is_empty()).then_some(permit);
    let groups = match posted {
        Posted::Readings if !app.keeps_reading_ids => items.tenants.without_ids(),
        Posted::Items | Posted::Events | Posted::Readings => items.tenants,
        Posted::Voids => items.tenants.into_voids(),
        Posted::ReadingVoids => items.tenants.into_reading_voids(),
    };
    let voids = posted.voids().then(|| {
        // A void has neither a time nor an amount.
        findings.doubtful = ByReason::default();
        Voids::of(&groups)
    });
    let written = app.coordinator.write(groups).await;
    let receipt = written.inspect_err(|error| {
        if error.is_rejection() {
            grant.give_back(items.count);
        }
    })?;
    let token = (!partial || items.count > 0).then_some(receipt.token);
    // It tells whether ids were counted before.
    let new = receipt.new.filter(|_| !posted.voids() && grant.may_read());
    let misses = (new.is_some() && posted == Posted::Readings).then_some(receipt.misses);
    let answer = Accepted {
        accepted: items.count,
        new,
        conflicting: misses.map(|it| it.conflicting),
        voided: misses.map(|it| it.voided),
        outranked: misses.map(|it| it.outranked),
        after: token.as_ref().and_then(|it| earlier.merged_with(it)),
        token,
        errors: partial.then_some(items.left_out),
        warnings: findings.warnings(),
    };
    let json = match held {
        Some(permit) => permit.hold(to_json(&answer)),
        None => to_json(&answer),
    };
    let mut response = whole(headers, json);
    if let Some(voids) = voids {
        response.extensions_mut().insert(voids);
    }
    Ok(response)
}

/// Receives and parses a body. The returned [`BodyPermit`] is held until the items wait under the
/// coordinator's own limit and, if there are errors to report, until the response is sent.
///
/// Headers and body refer to the buffer of the connection, which cannot be reused before they are
/// dropped. So they are dropped before the items wait.
async fn receive_items<B>(
    app: &App,
    (grant, posted, query): (&Grant, Posted, PostQuery),
    headers: &mut HeaderMap,
    body: B,
    findings: &mut Findings,
) -> Result<(Items, BodyPermit), Problem>
where
    B: HttpBody<Data = Bytes, Error: Display> + Unpin,
{
    let partial = query.partial;
    let declared = declared((posted, query), app.dates_items, headers)?;
    if posted.needs_clock(app.dates_items) {
        clock::check()?;
    }
    let client = grant.client();
    let (body, mut permit) = app.bodies.receive(client, body).await?;
    let validity = Validity::now(app, grant, partial);
    let Some((content, packing)) = declared else {
        let event = validity.apply(&mut permit, findings, |rules| of_headers(headers, rules));
        headers.clear();
        return Ok((event?, permit));
    };
    let options = ParseOptions {
        content,
        packing,
        validity,
        items_max: app.limits.items_max,
    };
    headers.clear();
    if options.packing.is_none() && body.len() <= PARSE_INLINE_BYTES_MAX {
        return Ok((options.parse(&body, &mut permit, findings)?, permit));
    }
    let limits = app.limits.bodies;
    let unpacker = match options.packing {
        Some(_) if !permit.may_wait() => return Err(Problem::bodies_in_flight()),
        // Boxed because it is rare: unboxed, it would enlarge the future of every request.
        Some(_) => Some(Box::pin(app.decompressors.permit(client, limits)).await?),
        None => None,
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "one body; its request awaits it and handles a panic"
    )]
    let parsed = tokio::task::spawn_blocking(move || {
        // The closure owns the permit: if the client disconnects, the permit is held as long as the
        // body is.
        let mut found = Findings::default();
        let items = match options.packing {
            None => options.parse(&body, &mut permit, &mut found),
            Some(packing) => {
                let unpacked = unpack(packing, &body, limits.body_bytes_max, &mut permit);
                drop((unpacker, body));
                unpacked.and_then(|body| options.parse(&body, &mut permit, &mut found))
            }
        };
        (items.map(|items| (items, permit)), found)
    });
    let going_down = "The node is shutting down. No items were accepted. Resend the request.";
    let items;
    (items, *findings) = parsed.await.map_err(|_| Problem::not_ready(going_down))?;
    items
}

/// Makes the fields of a declared body those that the query names.
fn named(
    declared: Option<(Content, Option<Packing>)>,
    layout: Box<Layout>,
) -> Result<(Content, Option<Packing>), Problem> {
    let (timing, format, packing) = match declared {
        Some((Content::Items(format), it)) => (Timing::Undated, format, it),
        Some((Content::Dated(Dated::Items(format)), it)) => (Timing::Now(now()), format, it),
        Some((Content::Dated(Dated::Events(format)), it)) => (Timing::Own(now()), format, it),
        _ => {
            return Err(Problem::invalid_parameter(OWN_ATTRIBUTES));
        }
    };
    Ok((Content::Named(layout, timing, format), packing))
}

/// What headers and query say of the body; `None` if the headers have the event themselves.
fn declared(
    (posted, query): (Posted, PostQuery),
    dates_items: bool,
    headers: &HeaderMap,
) -> Result<Option<(Content, Option<Packing>)>, Problem> {
    let declared = match posted {
        Posted::Items | Posted::Voids | Posted::ReadingVoids => match media::of(headers)? {
            (format, packing) if dates_items && posted == Posted::Items => {
                Some((Content::Dated(Dated::Items(format)), packing))
            }
            (format, packing) => Some((Content::Items(format), packing)),
        },
        Posted::Events => match media::of_events(headers)? {
            EventMedia::Body(dated, packing) => Some((Content::Dated(dated), packing)),
            EventMedia::Headers => None,
        },
        Posted::Readings => {
            let (body, packing) = ReadingBody::declared(query, headers)?;
            return Ok(Some((Content::Readings(Box::new(body)), packing)));
        }
    };
    match query.layout {
        Some(layout) => named(declared, layout).map(Some),
        None => Ok(declared),
    }
}

impl ParseOptions {
    fn parse(
        &self,
        body: &[u8],
        permit: &mut BodyPermit,
        findings: &mut Findings,
    ) -> Result<Items, Problem> {
        self.validity
            .apply(permit, findings, |rules| self.parse_by(body, rules))
    }

    fn parse_by(&self, body: &[u8], rules: Rules<'_>) -> Result<Items, Problem> {
        let items_max = self.items_max;
        let parsed = match &self.content {
            Content::Items(format) => parse_by(*format, body, items_max, rules),
            Content::Dated(dated) => parse_dated_by(*dated, now(), body, items_max, rules),
            Content::Named(layout, timing, format) => {
                parse_named((layout, *timing), *format, body, items_max, rules)
            }
            Content::Readings(readings) => readings.parse(body, items_max, rules),
        };
        let dated = match &self.content {
            Content::Items(format) | Content::Named(.., format) => Dated::Items(*format),
            Content::Dated(dated) => *dated,
            Content::Readings(readings) => readings.dated,
        };
        match (parsed, dated) {
            (Ok(items), _) if items.left_out.is_empty() => Ok(items),
            (faulty, Dated::Items(format) | Dated::Events(format)) => {
                sniff::explain(faulty, format, body)
            }
            // The hints lead to formats that CloudEvents do not have.
            (faulty, Dated::CloudEvent | Dated::CloudEventBatch) => Ok(faulty?),
        }
    }
}

/// Reads a CloudEvent in binary mode. Its body is its data, which does not count.
fn of_headers(headers: &HeaderMap, rules: Rules<'_>) -> Result<Items, Problem> {
    let mut headers = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_bytes()));
    Ok(parse_binary_by(&mut headers, now(), rules)?)
}

/// The Unix time, in seconds.
fn now() -> i64 {
    (now_ms() / 1_000).cast_signed()
}
