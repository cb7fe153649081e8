//! Describes the body of a post from its query string and headers, and parses it accordingly.
//!
//! Invariant: a CloudEvent yields the same reading in every mode, because a binary-mode event is
//! converted to the JSON format before parsing.

use axum::http::HeaderMap;

use crate::app::App;
use crate::body::media::{self, Packing};
use crate::body::sniff;
use crate::error::Problem;
use crate::request::post_query::PostQuery;
use headcount_model::PostKind;
use headcount_parse::{BodySpec, Encoding, Items, Mapping, Rules, parse, parse_binary, structured};
use headcount_runtime::clock::now_ms;

/// The error for a CloudEvent whose URL overrides the id, the tenant or the time.
const OWN_ATTRIBUTES: &str = "A CloudEvent has its id, tenant and time in its attributes, so the \
    URL must name no fields, tenant or tz. To count by another field, send it as \
    application/json, with id_field.";

const NO_VALUES: &str = "values is missing: name the amounts of a CloudEvent in the URL, such as \
    values=tokens=data.usage.total.";

/// What a request declares about its body.
pub(super) struct Declared {
    pub(super) spec: BodySpec,
    pub(super) packing: Option<Packing>,
    /// Whether the post is a CloudEvent in binary mode, whose attributes are headers.
    is_binary: bool,
}

impl Declared {
    #[inline]
    pub(super) fn new(
        app: &App,
        kind: PostKind,
        query: PostQuery,
        headers: &HeaderMap,
    ) -> Result<Self, Problem> {
        let media = match kind {
            PostKind::Events | PostKind::Readings => media::of_events(headers)?,
            PostKind::Items | PostKind::Voids | PostKind::ReadingVoids => {
                let (format, packing) = media::of(headers)?;
                Some((Encoding::Plain(format), packing))
            }
        };
        let (encoding, packing) = match media {
            Some(of_body) => of_body,
            None if kind == PostKind::Readings => (Encoding::CloudEvent, media::packing(headers)?),
            None => (Encoding::CloudEvent, None),
        };
        if !matches!(encoding, Encoding::Plain(_)) {
            let lacks_values = (query.mapping.as_ref()).is_none_or(|it| it.values.is_empty());
            if query.names.is_some() {
                return Err(Problem::invalid_parameter(OWN_ATTRIBUTES));
            } else if kind == PostKind::Readings && lacks_values {
                return Err(Problem::invalid_parameter(NO_VALUES));
            }
        }
        Ok(Self {
            spec: BodySpec {
                kind,
                encoding,
                names: query.names,
                mapping: query.mapping,
                dates_items: app.dates_items,
                items_max: app.limits.items_max,
            },
            packing,
            is_binary: media.is_none(),
        })
    }

    /// Whether the post is an event in binary mode, whose body is data that does not count.
    pub(super) fn ignores_body(&self) -> bool {
        self.is_binary && self.spec.kind == PostKind::Events
    }

    /// Parses a body that is not compressed.
    pub(super) fn parse(
        &self,
        headers: &HeaderMap,
        body: &[u8],
        rules: Rules<'_>,
    ) -> Result<Items, Problem> {
        let spec = &self.spec;
        let now_ms = if spec.needs_clock() { now_ms() } else { 0 };
        if self.is_binary {
            let mut headers =
                (headers.iter()).map(|(name, value)| (name.as_str(), value.as_bytes()));
            if self.ignores_body() {
                return Ok(parse_binary(&mut headers, now_ms, rules)?);
            }
            // Unless a mapped field refers to the data, the body need not be JSON.
            let reads_data = spec.mapping.as_deref().is_some_and(reads_data);
            let event = structured(&mut headers, if reads_data { body } else { &[] })?;
            return Ok(parse(spec, event.as_bytes(), now_ms, rules)?);
        }
        match (parse(spec, body, now_ms, rules), spec.encoding) {
            (Ok(items), _) if items.left_out.is_empty() => Ok(items),
            (faulty, Encoding::Plain(format)) => sniff::explain(faulty, format, body),
            // The hints suggest formats that do not apply to CloudEvents.
            (faulty, Encoding::CloudEvent | Encoding::CloudEventBatch) => Ok(faulty?),
        }
    }
}

/// Whether any mapped field is inside the `data` of a CloudEvent.
fn reads_data(mapping: &Mapping) -> bool {
    let mut paths = (mapping.paths())
        .map(|(_, path)| path)
        .chain(&mapping.revision_field);
    paths.any(|path| path.split('.').next() == Some("data"))
}
