//! `GET /openapi.json` and `GET /docs`: the OpenAPI description of the public API, and a page that
//! renders it without loading anything from other hosts.
//!
//! Invariant: the description has every route of the public API, because both come from the same
//! declaration. Every URL is relative, so that a proxy may serve it all under a sub-path.

use std::borrow::Cow;
use std::sync::Arc;

use axum::body::Bytes;
use axum::http::{HeaderValue, Method, header};
use axum::response::{IntoResponse, Redirect, Response};
use utoipa::openapi::RefOr;
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::{Modify, OpenApi, openapi};
use utoipa_swagger_ui::Config;

use crate::app::App;
use crate::error::Problem;
use crate::request::grant::Needed;
use crate::request::params::PathParams;
use crate::request::text_schemas::TenantText;
use crate::response::JSON;
use crate::route_table::RouteTable;

/// The OpenAPI description of the public API, without its routes.
#[derive(OpenApi)]
#[openapi(
    info(
        title = "Headcount",
        description = "Counts distinct ids and sums amounts per tenant, exactly once, for usage \
            billing and active users. After a crash, no acknowledged item is lost and no item \
            counts twice.\n\nErrors are `application/problem+json` \
            (RFC 9457). After a 503, the same request can be sent again unchanged.",
    ),
    servers((url = ".")),
    components(schemas(TenantText)),
    modifiers(&KeyScheme),
    security((), ("key" = [])),
    tags(
        (name = "items", description = "Post items and events, and look up an item"),
        (name = "counts", description = "Counts of tenants"),
        (name = "meters", description = "Post readings, and read their sums"),
        (name = "taking back", description = "Void ids, erase tenants and expire readings"),
        (name = "operation", description = "State of the service"),
    ),
)]
pub(crate) struct Description;

/// The page's Content Security Policy (level 3). Swagger UI needs inline styles, and `data:` URLs
/// for its icons.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
     img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'",
);

/// Replaces Swagger UI's own page, which has neither our title nor a link to the dashboard.
const PAGE: &[u8] = include_bytes!("../../assets/docs.html");

/// Keeps the page's URL out of `Referer` headers, because the URL may contain a tenant's name.
pub(crate) const NO_REFERRER: HeaderValue = HeaderValue::from_static("no-referrer");

/// Adds the bearer scheme for API keys to the description.
struct KeyScheme;

impl Modify for KeyScheme {
    fn modify(&self, description: &mut openapi::OpenApi) {
        let bearer = HttpBuilder::new()
            .scheme(HttpAuthScheme::Bearer)
            .description(Some("An API key. A service without keys needs none."));
        let components = description.components.get_or_insert_default();
        components.add_security_scheme("key", SecurityScheme::Http(bearer.build()));
    }
}

/// Adds the description of the routes in `table`, and the page that renders it.
pub(crate) fn routes(mut table: RouteTable<Arc<App>>) -> RouteTable<Arc<App>> {
    let description = Bytes::from(to_json(table.take_description()));
    let description = async move || ([(header::CONTENT_TYPE, JSON)], description);
    let named = async |PathParams(path): PathParams<String>| file(&path);
    let open = Needed::Nothing;
    table
        .plain(open, Method::GET, "/openapi.json", description)
        .plain(open, Method::GET, "/docs", async || {
            Redirect::permanent("docs/")
        })
        .plain(open, Method::GET, "/docs/", async || file(""))
        .plain(open, Method::GET, "/docs/{*path}", named)
}

/// Serializes the description with JSON as the first media type of each body, because generated
/// clients send only the first. utoipa sorts media types by name, so JSON temporarily gets a name
/// that sorts first.
fn to_json(mut description: openapi::OpenApi) -> String {
    const NAME: &str = "application/json";
    const FIRST: &str = "!application/json";
    for path in description.paths.paths.values_mut() {
        let body = path
            .post
            .as_mut()
            .and_then(|post| post.request_body.as_mut());
        if let Some(RefOr::T(body)) = body {
            let json = body.content.remove(NAME);
            body.content
                .extend(json.map(|content| (FIRST.to_owned(), content)));
        }
    }
    // Use utoipa's method: calling serde here would instantiate the serializers of all its types
    // again.
    let text = description.to_json().unwrap_or_default();
    text.replace(FIRST, NAME)
}

/// Serves a file of Swagger UI.
fn file(path: &str) -> Result<Response, Problem> {
    let config = Config::from("../openapi.json").validator_url("none");
    match utoipa_swagger_ui::serve(path, Arc::new(config.use_base_layout())) {
        Ok(Some(file)) => {
            let kind = HeaderValue::from_str(&file.content_type)
                .unwrap_or(HeaderValue::from_static("application/octet-stream"));
            // The files are embedded in the binary. Borrow them, so that a stalled client holds no
            // copy.
            let bytes = match file.bytes {
                _ if matches!(path, "" | "index.html") => Bytes::from_static(PAGE),
                Cow::Borrowed(bytes) => Bytes::from_static(bytes),
                Cow::Owned(bytes) => Bytes::from(bytes),
            };
            let headers = [
                (header::CONTENT_TYPE, kind),
                (header::CONTENT_SECURITY_POLICY, POLICY),
                (header::REFERRER_POLICY, NO_REFERRER),
            ];
            Ok((headers, bytes).into_response())
        }
        _ => Err(Problem::not_found()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::api::ids::counts::COUNT_ROUTE;

    fn description() -> Value {
        serde_json::to_value(crate::api::public_routes().take_description()).expect("JSON")
    }

    /// `value` and all values in it.
    fn nested(value: &Value) -> Vec<&Value> {
        let members = value
            .as_object()
            .into_iter()
            .flat_map(|object| object.values());
        let inner = members.chain(value.as_array().into_iter().flatten());
        inner.flat_map(nested).chain([value]).collect()
    }

    /// The stage `generators` runs openapi-generator itself.
    #[test]
    fn schemas_avoid_constructs_that_break_generated_clients() {
        let description = description();
        for schema in nested(&description) {
            let properties = schema["properties"].as_object().into_iter();
            for property in properties.flat_map(|object| object.values()) {
                assert_ne!(property["type"], "null", "a null property: {schema}");
            }
            let members = &schema["additionalProperties"];
            assert!(members["oneOf"].is_null(), "a map of choices: {schema}");
            let choices = schema["oneOf"].as_array().map_or(&[][..], Vec::as_slice);
            for choice in choices {
                let element = &choice["items"]["$ref"];
                let twice =
                    element.is_string() && choices.iter().any(|other| other["$ref"] == *element);
                assert!(!twice, "a schema beside an array of it: {schema}");
            }
        }
    }

    #[test]
    fn json_is_the_first_media_type_of_every_body() {
        let text = to_json(crate::api::public_routes().take_description());
        let bodies = Vec::from_iter(text.split(r#""requestBody":"#).skip(1));
        assert!(!bodies.is_empty());
        for body in bodies {
            let (_, content) = body.split_once(r#""content":{"#).expect("content");
            assert!(content.starts_with(r#""application/json":"#), "{body}");
        }
        let served: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(served, description());
    }

    #[test]
    fn the_service_is_where_its_description_is() {
        assert_eq!(description()["servers"], serde_json::json!([{"url": "."}]));
    }

    #[test]
    fn the_description_is_openapi_3_1_and_names_every_route() {
        let description: Value = description();
        assert!(
            description["openapi"]
                .as_str()
                .is_some_and(|version| version.starts_with("3.1"))
        );
        let paths = description["paths"].as_object().expect("paths");
        assert_eq!(paths.len(), 41);
        assert!(
            ["/items", "/events", COUNT_ROUTE]
                .iter()
                .all(|route| paths.contains_key(*route))
        );
    }
}
