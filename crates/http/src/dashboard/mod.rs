//! The dashboard: a page at `/` that shows usage and the cluster to people, and the routes that
//! only this page uses.
//!
//! Invariant: the page loads nothing from other hosts. It shows only what the API key of its user
//! may see, because it gets everything from routes that check the key.

mod live;
mod session;

pub(crate) use live::record;

use std::sync::Arc;

use axum::extract::Path;
use axum::http::{HeaderValue, Method, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;

use crate::api::docs::NO_REFERRER;
use crate::app::App;
use crate::error::Problem;
use crate::request::grant::Needed;
use crate::route_table::RouteTable;
use headcount_keys::KeyScope;

const JS: &str = "text/javascript; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";

/// A file of the page: name, media type, content.
type File = (&'static str, &'static str, &'static str);

/// Embeds a JavaScript module from `assets`.
macro_rules! module {
    ($name:literal) => {
        ($name, JS, include_str!(concat!("../../assets/", $name)))
    };
}

/// The files of the initial page load. uPlot is vendored unchanged; its `README.md` names the
/// source.
const FILES: &[File] = &[
    ("", HTML, include_str!("../../assets/index.html")),
    ("style.css", CSS, include_str!("../../assets/style.css")),
    module!("main.js"),
    module!("address.js"),
    module!("all-usage.js"),
    module!("bars.js"),
    module!("busiest.js"),
    module!("change.js"),
    module!("colors.js"),
    module!("counters.js"),
    module!("csv.js"),
    module!("cut-ids.js"),
    module!("decimal.js"),
    module!("dom.js"),
    module!("download.js"),
    module!("groups.js"),
    module!("horizon.js"),
    module!("measures.js"),
    module!("narrowing.js"),
    module!("notices.js"),
    module!("overview.js"),
    module!("parts.js"),
    module!("period.js"),
    module!("ranking.js"),
    module!("refresh.js"),
    module!("stacks.js"),
    module!("tenants.js"),
    module!("totals.js"),
    module!("totals-view.js"),
    module!("usage-form.js"),
    (
        "uplot.js",
        JS,
        include_str!("../../assets/uplot/uPlot.iife.min.js"),
    ),
    (
        "uplot.css",
        CSS,
        include_str!("../../assets/uplot/uPlot.min.css"),
    ),
];

/// The files that the page loads lazily.
const LATER_FILES: &[File] = &[
    module!("cohorts.js"),
    module!("counted.js"),
    module!("entries.js"),
    module!("entries-view.js"),
    module!("flagged.js"),
    module!("look-up.js"),
    module!("meter.js"),
    module!("ranking-file.js"),
    module!("readings.js"),
    module!("sums.js"),
    module!("taking-back.js"),
    module!("totals-files.js"),
    module!("untimed.js"),
    module!("usage.js"),
    module!("voiding.js"),
];

/// The page's Content Security Policy (level 3).
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
);

/// Makes browsers revalidate the files, so that the page matches the service after an upgrade.
const NO_CACHE: HeaderValue = HeaderValue::from_static("no-cache");

/// Adds the routes of the page.
pub(crate) fn routes(table: RouteTable<Arc<App>>) -> RouteTable<Arc<App>> {
    const SESSION: &str = "/dashboard/session";
    let named = async |Path(name): Path<String>| file(&name);
    let open = Needed::Nothing;
    let metrics = Needed::One(KeyScope::Metrics);
    table
        .plain(open, Method::GET, "/", async || file(""))
        .plain(open, Method::GET, "/dashboard/{name}", named)
        .plain(metrics, Method::GET, "/dashboard/live", live::get_live)
        .plain(
            metrics,
            Method::GET,
            "/dashboard/history",
            live::get_history,
        )
        .plain(Needed::Any, Method::GET, SESSION, session::show)
        .plain(Needed::Any, Method::POST, SESSION, session::begin)
        .plain(open, Method::DELETE, SESSION, session::end)
}

/// A file of the page.
fn file(name: &str) -> Result<Response, Problem> {
    let found = FILES
        .iter()
        .chain(LATER_FILES)
        .find(|(file, ..)| *file == name);
    let (_, kind, content) = found.ok_or_else(Problem::not_found)?;
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(kind)),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, NO_CACHE),
        (header::REFERRER_POLICY, NO_REFERRER),
    ];
    Ok((headers, Bytes::from_static(content.as_bytes())).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Maximum size of everything that the first visit loads, in bytes, without compression.
    const FIRST_LOAD_BYTES_MAX: usize = 240 * 1024;

    #[test]
    fn the_page_is_small_and_names_only_its_own_files() {
        let size: usize = FILES.iter().map(|(.., content)| content.len()).sum();
        assert!(size <= FIRST_LOAD_BYTES_MAX, "{size}");
        let (.., page) = FILES[0];
        for part in page.split("\"dashboard/").skip(1) {
            let name = part.split('"').next().unwrap_or_default();
            assert!(FILES.iter().any(|(file, ..)| *file == name), "{name}");
        }
        for (name, ..) in LATER_FILES {
            let import = format!("from \"./{name}\"");
            let is_loaded = FILES.iter().any(|(.., content)| content.contains(&import));
            assert!(!is_loaded, "{name} is part of the first load");
        }
        let own = FILES.iter().filter(|(name, ..)| !name.starts_with("uplot"));
        for (name, _, content) in own.chain(LATER_FILES) {
            let others =
                content.matches("://").count() - content.matches("http://www.w3.org").count();
            assert_eq!(others, 0, "{name} names another host");
        }
    }
}
