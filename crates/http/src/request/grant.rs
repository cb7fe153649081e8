//! What a request may do, by the API key that it has.
//!
//! Invariant: if keys are needed, a request reaches a handler only with a key that has the scope of
//! its route. Handlers check the tenants that a request names. A refusal does not depend on whether
//! a tenant exists.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::Method;
use axum::http::request::Parts;

use super::headers::{bearer, key_of};
use super::params::tenant;
use crate::body::memory_budget::{Client, network};
use crate::error::Problem;
use headcount_keys::{AccessKey, ActiveKey, Keys, Scope};
use headcount_model::{CheckedTenant, TenantName};
use headcount_runtime::clock::now_ms;
use headcount_telemetry as telemetry;

/// What a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needed {
    /// No key.
    Nothing,
    /// A key with this scope.
    One(Scope),
    /// Any key: nothing is there.
    Any,
}

/// What the routes require, by method and path. A path that ends in `*` stands for all that begin
/// like it. Nodes and operators show the cluster's secret to the internal routes.
const ROUTES: [(&str, &str, Needed); 31] = [
    ("POST", "/items", Needed::One(Scope::Write)),
    ("POST", "/events", Needed::One(Scope::Write)),
    ("GET", "/items/*", Needed::One(Scope::Read)),
    ("GET", "/counts", Needed::One(Scope::Read)),
    ("GET", "/usage", Needed::One(Scope::Read)),
    ("GET", "/tenants", Needed::One(Scope::Read)),
    ("GET", "/tenants/growing", Needed::One(Scope::Read)),
    ("GET", "/tenant/*", Needed::One(Scope::Read)),
    ("DELETE", "/tenant", Needed::One(Scope::Delete)),
    ("POST", "/tenant/reopen", Needed::One(Scope::Delete)),
    ("POST", "/voids", Needed::One(Scope::Delete)),
    ("DELETE", "/items/*", Needed::One(Scope::Delete)),
    ("DELETE", "/tenants/*", Needed::One(Scope::Delete)),
    ("POST", "/tenants/*", Needed::One(Scope::Delete)),
    ("POST", "/purge", Needed::One(Scope::Delete)),
    ("GET", "/purge", Needed::One(Scope::Delete)),
    ("GET", "/counters", Needed::One(Scope::Metrics)),
    ("GET", "/metrics", Needed::One(Scope::Metrics)),
    ("GET", "/healthz", Needed::Nothing),
    ("GET", "/readyz", Needed::Nothing),
    ("GET", "/", Needed::Nothing),
    ("GET", "/dashboard/live", Needed::One(Scope::Metrics)),
    ("GET", "/dashboard/history", Needed::One(Scope::Metrics)),
    ("GET", "/dashboard/session", Needed::Any),
    ("POST", "/dashboard/session", Needed::Any),
    ("DELETE", "/dashboard/session", Needed::Nothing),
    ("GET", "/dashboard/*", Needed::Nothing),
    ("GET", "/docs*", Needed::Nothing),
    ("GET", "/openapi.json", Needed::Nothing),
    ("GET", "/internal/*", Needed::Nothing),
    ("POST", "/internal/*", Needed::Nothing),
];

fn needed(method: &Method, path: &str) -> Needed {
    // `OPTIONS` shows which methods a path has, and a browser sends it without a key.
    if method == Method::OPTIONS {
        return Needed::Nothing;
    }
    let method = if method == Method::HEAD {
        "GET"
    } else {
        method.as_str()
    };
    let is_at = |route: &str| match route.strip_suffix('*') {
        Some(beginning) => path.starts_with(beginning),
        None => path == route,
    };
    let mut routes = ROUTES.iter();
    let found = routes.find(|(of, route, _)| *of == method && is_at(route));
    found.map_or(Needed::Any, |(.., needed)| *needed)
}

/// Whether the route of a request has the scope `delete`, also if the service needs no keys.
pub(crate) fn takes_back(parts: &Parts) -> bool {
    needed(&parts.method, parts.uri.path()) == Needed::One(Scope::Delete)
}

/// Counts a request without a valid key, and returns its answer.
pub(crate) fn unauthorized() -> Problem {
    telemetry::count(telemetry::REQUESTS_UNAUTHORIZED, 1);
    Problem::no_key(
        "Send the header Authorization: Bearer KEY with a key that has not expired. An operator \
         makes keys with headcount key add.",
    )
}

/// What a request may do. The default is everything.
#[derive(Debug, Clone, Default)]
pub(crate) struct Grant {
    key: Option<Arc<ActiveKey>>,
    /// The address of the client; none if it uses a socket file.
    address: Option<IpAddr>,
}

impl Grant {
    /// Checks the key of a request from `address` against its route.
    pub(crate) fn of(keys: &Keys, parts: &Parts, address: Option<IpAddr>) -> Result<Self, Problem> {
        let open = Self { key: None, address };
        if !keys.are_needed() {
            return Ok(open);
        }
        let needed = needed(&parts.method, parts.uri.path());
        if needed == Needed::Nothing {
            return Ok(open);
        }
        let headers = &parts.headers;
        let found = bearer(headers).or_else(|| key_of(headers));
        let found = found.and_then(|text| keys.find(text, now_ms));
        let Some(key) = found else {
            return Err(unauthorized());
        };
        if let Needed::One(scope) = needed
            && !key.may(scope)
        {
            return Err(Problem::forbidden(format!(
                "The key {} does not have the scope {}.",
                key.name,
                scope.as_str()
            )));
        }
        let wait = key.take_request();
        wait.map_err(|wait| Problem::over_the_limit(&key.name, "requests", wait))?;
        let key = Some(key);
        Ok(Self { key, address })
    }

    /// Whose share of the memory for bodies the request uses.
    pub(crate) fn client(&self) -> Client {
        let key = self.key.as_ref();
        let of_key = key.map(|key| Client::Key(*key.hash.as_bytes()));
        let of_address = || {
            let network = self.address.map(network);
            network.map_or(Client::Socket, Client::Address)
        };
        of_key.unwrap_or_else(of_address)
    }

    /// The key of the request; none if the service needs no keys.
    pub(crate) fn key(&self) -> Option<&AccessKey> {
        self.key.as_deref().map(|key| &**key)
    }

    /// Whether the key of the request would still be accepted.
    pub(crate) fn is_valid(&self, keys: &Keys) -> bool {
        match &self.key {
            None => !keys.are_needed(),
            Some(key) => keys.accept(key, now_ms),
        }
    }

    /// Whether the key is an administrator's.
    pub(crate) fn is_admin(&self) -> bool {
        self.key().is_some_and(|key| key.may(Scope::Admin))
    }

    /// Gives items back that were counted and not accepted.
    pub(crate) fn give_back(&self, count: usize) {
        if let Some(key) = &self.key {
            key.give_back(count);
        }
    }

    /// Counts `count` posted items towards the limit of the key.
    pub(crate) fn take_items(&self, count: usize) -> Result<(), Problem> {
        let Some(key) = &self.key else { return Ok(()) };
        let wait = key.take_items(count);
        wait.map_err(|wait| Problem::over_the_limit(&key.name, "items", wait))
    }

    /// Whether counts may be shown.
    pub(crate) fn may_read(&self) -> bool {
        self.key.as_ref().is_none_or(|key| key.may(Scope::Read))
    }

    /// The key, if it may name only some tenants.
    pub(crate) fn restricted(&self) -> Option<&AccessKey> {
        self.key().filter(|key| key.is_restricted())
    }

    /// Parses the name of a tenant that the request names, which must be allowed.
    pub(crate) fn tenant(&self, name: &str) -> Result<TenantName, Problem> {
        self.check(name)?;
        tenant(name)
    }

    /// Checks whether the request may name all of these tenants.
    pub(crate) fn check_all<'t>(
        &self,
        mut tenants: impl Iterator<Item = CheckedTenant<'t>>,
    ) -> Result<(), Problem> {
        match self.restricted() {
            None => Ok(()),
            Some(_) => tenants.try_for_each(|name| self.check(name.as_str())),
        }
    }

    fn check(&self, name: &str) -> Result<(), Problem> {
        match self.restricted() {
            Some(key) if !key.allows(name) => Err(Problem::forbidden(format!(
                "The key {} is not for the tenant {name:?}.",
                key.name
            ))),
            _ => Ok(()),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Grant {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::public_routes;

    /// A route that is added needs a line in [`ROUTES`].
    #[test]
    fn every_route_has_a_line() {
        let description = serde_json::to_value(public_routes().into_openapi()).expect("JSON");
        for (path, operations) in description["paths"].as_object().expect("paths") {
            for method in operations.as_object().expect("methods").keys() {
                let method = method.to_uppercase().parse().expect("a method");
                assert_ne!(needed(&method, path), Needed::Any, "{method} {path}");
            }
        }
    }

    #[test]
    fn nothing_but_listed_routes_is_open() {
        let scope = |method: Method, path| needed(&method, path);
        assert_eq!(scope(Method::HEAD, "/metrics"), Needed::One(Scope::Metrics));
        assert_eq!(scope(Method::OPTIONS, "/items"), Needed::Nothing);
        for path in ["/Items", "//items", "/metrics/", "/healthz/x", "/tenant"] {
            assert_eq!(scope(Method::GET, path), Needed::Any, "{path}");
        }
        assert_eq!(scope(Method::POST, "/items/a/count"), Needed::Any);
    }
}
