//! Declares routes, each with its handler and the credentials that it requires.
//!
//! Invariant: a node serves only the routes in a [`RouteTable`], and no route can be added without
//! an access rule. The router, the key check and the fast path all derive from this one table.

use std::collections::BTreeMap;

use axum::Router;
use axum::handler::Handler;
use axum::http::Method;
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodFilter, MethodRouter, on};
use utoipa::openapi::OpenApi;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};

use crate::connection::auth::{self, Guard};
use crate::request::grant::Needed;

/// The paths for nodes and operators.
const INTERNAL: &str = "/internal/";

/// A route whose handler the fast path calls directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fast {
    Items,
    Events,
    Readings,
    Spend,
    Reserve,
    Count,
}

/// The properties of a route that are needed before the router runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RouteProperties {
    pub(crate) needed: Needed,
    pub(crate) fast: Option<Fast>,
}

/// The routes of one path.
type Methods = Vec<(Method, RouteProperties)>;

/// Routes whose handlers have the state `S`.
#[derive(Clone)]
pub(crate) struct RouteTable<S> {
    router: OpenApiRouter<S>,
    paths: BTreeMap<String, Methods>,
}

impl<S: Clone + Send + Sync + 'static> RouteTable<S> {
    /// Creates an empty table. Public routes are documented in `description` as they are added.
    pub(crate) fn new(description: OpenApi) -> Self {
        Self {
            router: OpenApiRouter::with_openapi(description),
            paths: BTreeMap::new(),
        }
    }

    /// Adds public routes. Their methods and paths come from the handlers' `#[utoipa::path]`.
    pub(crate) fn described(self, needed: Needed, routes: UtoipaMethodRouter<S>) -> Self {
        self.add_described(RouteProperties { needed, fast: None }, routes)
    }

    /// Like [`Self::described`], for routes with different paths.
    pub(crate) fn all_described(self, needed: Needed, routes: Vec<UtoipaMethodRouter<S>>) -> Self {
        routes
            .into_iter()
            .fold(self, |table, route| table.described(needed, route))
    }

    /// Adds a public route that the fast path serves too.
    pub(crate) fn fast(self, needed: Needed, fast: Fast, route: UtoipaMethodRouter<S>) -> Self {
        let fast = Some(fast);
        self.add_described(RouteProperties { needed, fast }, route)
    }

    fn add_described(mut self, route: RouteProperties, routes: UtoipaMethodRouter<S>) -> Self {
        for (path, item) in &routes.1.paths {
            let operations = [
                (Method::GET, &item.get),
                (Method::POST, &item.post),
                (Method::PUT, &item.put),
                (Method::PATCH, &item.patch),
                (Method::DELETE, &item.delete),
            ];
            let methods = operations
                .into_iter()
                .filter(|(_, operation)| operation.is_some());
            let known = self.paths.entry(path.clone()).or_default();
            known.extend(methods.map(|(method, _)| (method, route)));
        }
        self.router = self.router.routes(routes);
        self
    }

    /// Adds a route that is not in the OpenAPI description.
    pub(crate) fn plain<T: 'static>(
        self,
        needed: Needed,
        method: Method,
        path: &str,
        handler: impl Handler<T, S>,
    ) -> Self {
        let handler = on(filter(&method), handler);
        self.add(needed, method, path, handler)
    }

    /// Adds a route that is authenticated by the cluster secret instead of an API key.
    pub(crate) fn signed<T: 'static>(
        self,
        guard: &Guard,
        method: Method,
        path: &str,
        handler: impl Handler<T, S>,
    ) -> Self {
        let check = from_fn_with_state(guard.clone(), auth::check);
        let handler = on(filter(&method), handler).route_layer(check);
        self.add(Needed::Nothing, method, path, handler)
    }

    fn add(mut self, needed: Needed, method: Method, path: &str, to: MethodRouter<S>) -> Self {
        let known = self.paths.entry(path.to_owned()).or_default();
        known.push((method, RouteProperties { needed, fast: None }));
        self.router = self.router.route(path, to);
        self
    }

    /// Adds the routes of a table whose handlers have another state.
    pub(crate) fn merge<T: Clone + Send + Sync + 'static>(
        mut self,
        other: RouteTable<T>,
        state: T,
    ) -> Self {
        self.router = self.router.merge(other.router.with_state(state));
        for (path, methods) in other.paths {
            self.paths.entry(path).or_default().extend(methods);
        }
        self
    }

    /// Takes the description of the routes so far.
    pub(crate) fn take_description(&mut self) -> OpenApi {
        self.router.to_openapi()
    }

    /// The router, and the index of the same routes.
    pub(crate) fn split(self) -> (Router<S>, RouteIndex) {
        let mut index = matchit::Router::new();
        for (path, methods) in self.paths {
            #[expect(clippy::expect_used, reason = "the router has the same matcher")]
            index.insert(path, methods).expect("a path of the router");
        }
        (self.router.into(), RouteIndex(index))
    }
}

#[expect(clippy::expect_used, reason = "routes are constants")]
fn filter(method: &Method) -> MethodFilter {
    method.clone().try_into().expect("a standard method")
}

/// Finds the route of a request as the router would.
pub(crate) struct RouteIndex(matchit::Router<Methods>);

impl RouteIndex {
    /// Returns the route, and the first parameter in its path, still percent-encoded.
    pub(crate) fn find<'p>(&self, method: &Method, path: &'p str) -> (RouteProperties, &'p str) {
        let only = |needed| (RouteProperties { needed, fast: None }, "");
        let found = self.0.at(path).ok();
        let route_of = |method: &Method| {
            let mut methods = found.as_ref()?.value.iter();
            methods
                .find(|(known, _)| known == method)
                .map(|(_, route)| *route)
        };
        if let Some(route) = route_of(method) {
            let first = found.and_then(|matched| matched.params.iter().next());
            return (route, first.map_or("", |(_, value)| value));
        }
        match route_of(&Method::GET) {
            Some(route) if method == Method::HEAD => only(route.needed),
            // Browsers send `OPTIONS` without an API key. Nodes and operators have no key either,
            // and must be able to find out that this node lacks a route.
            _ if method == Method::OPTIONS || path.starts_with(INTERNAL) => only(Needed::Nothing),
            _ => only(Needed::Any),
        }
    }
}

#[cfg(test)]
impl<S> RouteTable<S> {
    /// The routes that need no API key.
    pub(crate) fn open(&self) -> Vec<String> {
        let routes = self.paths.iter().flat_map(|(path, methods)| {
            let open = methods
                .iter()
                .filter(|(_, route)| route.needed == Needed::Nothing);
            open.map(move |(method, _)| format!("{method} {path}"))
        });
        routes.collect()
    }
}
