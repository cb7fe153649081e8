//! How the body of a post of readings is read: by its media type, and by what the query names.
//!
//! Invariant: a CloudEvent is the same reading in every mode, because one in binary mode is parsed
//! in its JSON format.

use axum::http::HeaderMap;

use crate::body::media::{self, EventMedia, Packing};
use crate::error::Problem;
use crate::request::post_query::PostQuery;
use headcount_parse::{
    Dated, Items, Layout, Mapping, ParseError, ReadingRules, Rules, parse_readings, structured,
};
use headcount_runtime::clock::now_ms;

/// Why the URL of a CloudEvent must not say where its id, tenant or time is.
pub(super) const OWN_ATTRIBUTES: &str = "A CloudEvent has its id, tenant and time in its \
    attributes, so the URL must name no fields, tenant or tz. To count by another field, send it \
    as application/json, with id_field.";

/// See the module documentation.
pub(super) struct ReadingBody {
    pub(super) dated: Dated,
    layout: Box<Layout>,
    mapping: Box<Mapping>,
    /// In binary mode, the headers with the attributes.
    attributes: Option<Vec<(String, Vec<u8>)>>,
}

impl ReadingBody {
    /// Also returns the compression of the body.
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

    /// Whether a path leads into the `data` of a CloudEvent.
    fn reads_data(&self) -> bool {
        let named = self.mapping.values.iter().chain(&self.mapping.dimensions);
        let mut paths = named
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
        // Data that is not read may be of any type.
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
