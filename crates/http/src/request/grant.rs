//! Authorization: what a request's API key allows.
//!
//! Invariant: if keys are needed, a request reaches a handler only with a key that has the scope of
//! its route. Handlers check the tenants that a request names. A refusal does not depend on whether
//! a tenant exists.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::request::Parts;

use super::headers::{bearer, has_basic, page_place, session_keys, sign_in_key};
use super::params::tenant;
use crate::body::memory_budget::{Client, network};
use crate::error::{Code, Problem};
use headcount_coordinator::Sender;
use headcount_keys::{AccessKey, ActiveKey, KeyScope, Keys};
use headcount_model::{CheckedTenant, TenantName};
use headcount_runtime::clock::now_ms;
use headcount_telemetry as telemetry;

/// A key's list of tenants is short enough to be searched for every group of a post up to this
/// length.
const SHORT_LIST_MAX: usize = 16;

/// For how many groups of a post a longer list is searched, before it is sorted.
const SEARCHES_MAX: usize = 64;

/// What a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needed {
    /// No key.
    Nothing,
    /// A key with this scope.
    One(KeyScope),
    /// Any key.
    Any,
}

impl Needed {
    /// Whether the route requires the scope `delete`, even if the service has no keys.
    pub(crate) fn is_delete(self) -> bool {
        self == Self::One(KeyScope::Delete)
    }
}

/// Counts a request without a valid key, and returns the 401.
pub(crate) fn unauthorized() -> Problem {
    telemetry::count(telemetry::REQUESTS_UNAUTHORIZED, 1);
    Problem::no_key(
        "Send the header Authorization: Bearer KEY with a key that has not expired. An operator \
         makes keys with headcount key add.",
    )
}

/// Like [`unauthorized`], but also handles requests that carry a proxy's basic authentication.
fn without_key(headers: &HeaderMap) -> Problem {
    if !has_basic(headers) {
        return unauthorized();
    }
    telemetry::count(telemetry::REQUESTS_UNAUTHORIZED, 1);
    match page_place(headers) {
        // After a 401, a browser forgets the proxy's password and asks its user again.
        Some(_) => Problem::signed_out("Sign in with a key that has not expired."),
        None => Problem::no_key(
            "The header Authorization has a password for basic authentication, so it can't have \
             the API key too. Send only Authorization: Bearer KEY, with no password in the URL, \
             and have the proxy let such requests pass. In a browser, sign in to the dashboard.",
        )
        .with_code(Code::PasswordSent),
    }
}

/// Finds a request's valid API key. A key in a header overrides all cookies, even if it is wrong.
fn find_key(keys: &Keys, needed: Needed, headers: &HeaderMap) -> Option<Arc<ActiveKey>> {
    let given = match needed {
        Needed::Any => sign_in_key(headers),
        _ => bearer(headers),
    };
    if let Some(text) = given {
        return keys.find(text, now_ms);
    }
    // If services share keys, several cookies may be valid. Prefer a key with the needed scope.
    let valid = session_keys(headers).filter_map(|text| keys.find(text, now_ms));
    valid.min_by_key(|key| matches!(needed, Needed::One(scope) if !key.may(scope)))
}

/// What a request may do. The default is everything.
#[derive(Debug, Clone, Default)]
pub(crate) struct Grant {
    key: Option<Arc<ActiveKey>>,
    /// The address of the client; none if it uses a socket file.
    address: Option<IpAddr>,
}

impl Grant {
    /// Checks the key of a request from `address` against what its route needs.
    pub(crate) fn of(
        keys: &Keys,
        needed: Needed,
        headers: &HeaderMap,
        address: Option<IpAddr>,
    ) -> Result<Self, Problem> {
        let open = Self {
            address,
            ..Self::default()
        };
        if !keys.are_needed() || needed == Needed::Nothing {
            return Ok(open);
        }
        let Some(key) = find_key(keys, needed, headers) else {
            return Err(without_key(headers));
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
        Ok(Self { key, ..open })
    }

    /// The name of the key whose share of reads the request uses.
    pub(crate) fn key_name(&self) -> Option<&str> {
        self.key().map(|key| key.name.as_str())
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

    /// Whose share of the waiting posts and of `GET /flagged` the request uses. As for bodies,
    /// that is the key, or else the address.
    pub(crate) fn sender(&self) -> Sender {
        // The ids of the socket and of IPv4 addresses are IPv6 networks that are never assigned.
        Sender::new(match self.client() {
            Client::Key(hash) => hash.first_chunk().copied().map_or(0, u64::from_le_bytes),
            Client::Address(IpAddr::V6(network)) => (network.to_bits() >> 64) as u64,
            Client::Address(IpAddr::V4(address)) => (1 << 32) | u64::from(address.to_bits()),
            Client::Socket | Client::Trusted => 1,
        })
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
        self.key().is_some_and(|key| key.may(KeyScope::Admin))
    }

    /// Refunds the rate limit for items that were charged but not accepted.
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
        self.key.as_ref().is_none_or(|key| key.may(KeyScope::Read))
    }

    /// The key, if it is restricted to some tenants.
    pub(crate) fn restricted(&self) -> Option<&AccessKey> {
        self.key().filter(|key| key.is_restricted())
    }

    /// Rejects a key that is only for some tenants, because `action` concerns all tenants.
    pub(crate) fn check_unrestricted(&self, action: &str) -> Result<(), Problem> {
        match self.restricted() {
            None => Ok(()),
            Some(_) => Err(Problem::forbidden(format!(
                "The key is only for some tenants, and {action} concerns all of them."
            ))),
        }
    }

    /// Checks that the request may access a tenant, and parses the name.
    pub(crate) fn tenant(&self, name: &str) -> Result<TenantName, Problem> {
        self.check(name)?;
        tenant(name)
    }

    /// Checks that the request may access all of these tenants.
    pub(crate) fn check_all<'t>(
        &self,
        tenants: impl Iterator<Item = CheckedTenant<'t>>,
    ) -> Result<(), Problem> {
        let first = self.forbidden(tenants).next();
        first.map_or(Ok(()), |name| self.check(name.as_str()))
    }

    /// Those of `tenants` that the request may not access.
    pub(crate) fn forbidden<'t>(
        &self,
        tenants: impl Iterator<Item = CheckedTenant<'t>>,
    ) -> impl Iterator<Item = CheckedTenant<'t>> {
        let of_key = self.restricted().map(|key| {
            let mut sorted = BTreeSet::new();
            let mut searches = 0;
            tenants.filter(move |name| {
                searches += 1;
                if searches == SEARCHES_MAX && key.tenants.len() > SHORT_LIST_MAX {
                    sorted.extend(key.tenants.iter().map(TenantName::as_str));
                }
                !sorted.contains(name.as_str()) && !key.allows(name.as_str())
            })
        });
        of_key.into_iter().flatten()
    }

    fn check(&self, name: &str) -> Result<(), Problem> {
        match self.restricted() {
            Some(key) if !key.allows(name) => {
                let detail = format!("The key {} is not for the tenant {name:?}.", key.name);
                Err(Problem::forbidden(detail).with_code(Code::TenantForbidden))
            }
            _ => Ok(()),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for Grant {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        Ok(parts.extensions.remove().unwrap_or_default())
    }
}
