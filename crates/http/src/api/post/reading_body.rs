//! Parses the body of `POST /readings`, according to its media type and the query's field mapping.
//!
//! Invariant: a CloudEvent yields the same reading in every mode, because a binary-mode event is
//! converted to the JSON format before parsing.

use axum::http::HeaderMap;

use crate::body::media::{self, EventMedia, Packing};
use crate::error::Problem;
use crate::request::post_query::PostQuery;
use headcount_parse::{
    Dated, Items, Layout, Mapping, ParseError, ReadingRules, Rules, parse_readings, structured,
};
use headcount_runtime::clock::now_ms;

/// The error for a CloudEvent whose URL overrides the id, the tenant or the time.
pub(super) const OWN_ATTRIBUTES: &str = "A CloudEvent has its id, tenant and time in its \
    attributes, so the URL must name no fields, tenant or tz. To count by another field, send it \
    as application/json, with id_field.";

/// The format and field mapping of a body of readings.
pub(super) struct ReadingBody {
    pub(super) dated: Dated,
    layout: Box<Layout>,
    mapping: Box<Mapping>,
    /// In binary mode, the headers with the attributes.
    attributes: Option<Vec<(String, Vec<u8>)>>,
}

impl ReadingBody {
    /// Derives the body's format and compression from the query string and the headers.
    pub(super) fn declared(
        query: PostQuery,
        headers: &HeaderMap,
    ) -> Result<(Self, Option<Packing>), Problem> {
        let (dated, packing, attributes) = match media::of_events(headers)? {
            EventMedia::Body(dated, packing) => (dated, packing, None),
            EventMedia::Headers => {
                let own = headers
                    .iter()
                    .filter(|(name, _)| name.as_str().starts_with("ce-"));
                let own = own.map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()));
                (
                    Dated::CloudEvent,
                    media::packing(headers)?,
                    Some(own.collect()),
                )
            }
        };
        let mapping = query.mapping.unwrap_or_default();
        if let Dated::CloudEvent | Dated::CloudEventBatch = dated {
            if query.layout.is_some() {
                return Err(Problem::invalid_parameter(OWN_ATTRIBUTES));
            } else if mapping.values.is_empty() {
                return Err(Problem::invalid_parameter(
                    "values is missing: name the amounts of a CloudEvent in the URL, such as \
                     values=tokens=data.usage.total.",
                ));
            }
        }
        let layout = query.layout.unwrap_or_default();
        Ok((
            Self {
                dated,
                layout,
                mapping,
                attributes,
            },
            packing,
        ))
    }

    /// Whether any mapped field is inside the `data` of a CloudEvent.
    fn reads_data(&self) -> bool {
        let mut paths = (self.mapping.paths())
            .map(|(_, path)| path)
            .chain(&self.mapping.revision_field);
        paths.any(|path| path.split('.').next() == Some("data"))
    }

    pub(super) fn parse(
        &self,
        body: &[u8],
        items_max: usize,
        rules: Rules<'_>,
    ) -> Result<Items, ParseError> {
        let reading = ReadingRules {
            layout: &self.layout,
            mapping: &self.mapping,
            now_ms: now_ms(),
        };
        // Unless a mapped field refers to the data, the body need not be JSON.
        let data = if self.reads_data() { body } else { &[] };
        let event = self
            .attributes
            .as_ref()
            .map(|attributes| structured(attributes, data))
            .transpose()?;
        let body = event.as_ref().map_or(body, String::as_bytes);
        parse_readings(reading, self.dated, body, items_max, rules)
    }
}
