//! One API key: its name, its scopes and its tenants.
//!
//! Invariant: what a key does not allow explicitly, it refuses.

use std::fmt;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use headcount_model::TenantName;

/// Maximum number of tenants of one key.
const TENANTS_MAX: usize = 1_000;

/// Maximum number of prefixes of one key. To list its tenants takes a read for each.
const PREFIXES_MAX: usize = 32;

/// Maximum number of characters in the name of a key.
const NAME_CHARS_MAX: usize = 64;

/// Begins the text of every key, so that people and tools that search for secrets recognise it.
const TEXT_PREFIX: &str = "hck_";

/// Random bytes in the text of a key: too many to guess, so a fast hash protects it.
const RANDOM_BYTES: usize = 20;

/// What a key may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KeyScope {
    /// Post items, events and readings. A correction or a negative amount can lower a bill.
    Write,
    /// Read counts and usage, look up ids, list tenants, and list readings with their ids.
    Read,
    /// Read the state of the service and its metrics.
    Metrics,
    /// All other scopes.
    Admin,
    /// Void ids, erase and reopen tenants, and purge. A release without this scope can't read a
    /// file in which a key has it.
    Delete,
}

/// Rate limits of a key. `None` means that only the service's own limits apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyLimits {
    /// Requests in a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_s: Option<u64>,
    /// Posted items in a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub items_per_s: Option<u64>,
}

impl KeyLimits {
    fn are_none(&self) -> bool {
        *self == Self::default()
    }
}

/// A key, without its text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AccessKey {
    /// The name by which operators list and revoke the key.
    pub name: String,
    /// What the key may do.
    pub scopes: Vec<KeyScope>,
    /// The tenants that the key covers. Without tenants and prefixes, the key covers all tenants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<TenantName>,
    /// Name prefixes of further tenants that the key covers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<String>,
    /// When it expires, in milliseconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// The key's rate limits.
    #[serde(default, skip_serializing_if = "KeyLimits::are_none")]
    pub limits: KeyLimits,
    /// The BLAKE3 hash of its text.
    #[serde(with = "hash")]
    pub hash: blake3::Hash,
}

impl KeyScope {
    /// Its name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Read => "read",
            Self::Metrics => "metrics",
            Self::Admin => "admin",
            Self::Delete => "delete",
        }
    }
}

impl AccessKey {
    /// Whether it has a scope.
    pub fn may(&self, scope: KeyScope) -> bool {
        self.scopes.contains(&scope) || self.scopes.contains(&KeyScope::Admin)
    }

    /// Whether the key is restricted to some tenants.
    pub fn is_restricted(&self) -> bool {
        !self.tenants.is_empty() || !self.prefixes.is_empty()
    }

    /// Whether the key covers a tenant.
    pub fn allows(&self, tenant: &str) -> bool {
        let is_named = || self.tenants.iter().any(|name| name.as_str() == tenant);
        let has_prefix = || {
            self.prefixes
                .iter()
                .any(|prefix| tenant.starts_with(prefix))
        };
        // A key has far fewer prefixes than it may have tenants.
        !self.is_restricted() || has_prefix() || is_named()
    }

    /// Validates the name, the scopes and the tenant restrictions.
    pub(crate) fn check(&self) -> Result<(), WrongKey> {
        let is_name = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
        if self.name.is_empty()
            || self.name.len() > NAME_CHARS_MAX
            || !self.name.chars().all(is_name)
        {
            return Err(WrongKey::Name(self.name.clone()));
        }
        if self.scopes.is_empty() {
            return Err(WrongKey::NoScope);
        }
        if self.tenants.len() > TENANTS_MAX || self.prefixes.len() > PREFIXES_MAX {
            return Err(WrongKey::TooManyNames);
        }
        // Both see what concerns all tenants.
        let sees_all =
            self.scopes.contains(&KeyScope::Admin) || self.scopes.contains(&KeyScope::Metrics);
        match (
            sees_all && self.is_restricted(),
            self.prefixes.iter().any(String::is_empty),
        ) {
            (true, _) => Err(WrongKey::Restricted),
            (_, true) => Err(WrongKey::EmptyPrefix),
            _ => Ok(()),
        }
    }
}

/// Why a key is invalid or can't be created.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WrongKey {
    /// The name is not valid.
    #[error(
        "a key can't be called {0:?}: a name has 1 to {NAME_CHARS_MAX} letters, digits, -, _ or ."
    )]
    Name(String),
    /// The key has no scope.
    #[error("a key needs a scope")]
    NoScope,
    /// It names too many tenants.
    #[error("a key may have at most {TENANTS_MAX} tenants and {PREFIXES_MAX} prefixes")]
    TooManyNames,
    /// A key that is restricted to some tenants has a scope that covers all tenants.
    #[error("keys with the scope admin or metrics can't be limited to tenants")]
    Restricted,
    /// An empty prefix, which would match every tenant.
    #[error("a prefix can't be empty")]
    EmptyPrefix,
    /// The system has no random numbers.
    #[error("the system has no random numbers: {0}")]
    NoRandom(String),
}

/// The text of a key, which its client sends. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyText(String);

impl KeyText {
    /// The text itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for KeyText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyText(hidden)")
    }
}

/// Removes the texts of keys from `text`, such as a URL into which a client has put its key.
pub fn hide_keys(text: &str) -> String {
    let mut parts = text.split(TEXT_PREFIX);
    let mut hidden = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_hexdigit).count();
        hidden += TEXT_PREFIX;
        if digits >= 2 * RANDOM_BYTES {
            hidden.extend(["(hidden)", &part[digits..]])
        } else {
            hidden += part
        }
    }
    hidden
}

/// What an operator asks for. The fields are those of [`AccessKey`].
#[derive(Debug, Clone, Default)]
pub struct NewKey {
    /// Its name.
    pub name: String,
    /// What the key may do.
    pub scopes: Vec<KeyScope>,
    /// Its tenants.
    pub tenants: Vec<TenantName>,
    /// Name prefixes of further tenants that the key covers.
    pub prefixes: Vec<String>,
    /// When it expires, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// The key's rate limits.
    pub limits: KeyLimits,
}

impl NewKey {
    /// Makes the key and its text.
    ///
    /// # Errors
    /// [`WrongKey`].
    pub fn make(self) -> Result<(AccessKey, KeyText), WrongKey> {
        let mut random = [0; RANDOM_BYTES];
        getrandom::fill(&mut random).map_err(|error| WrongKey::NoRandom(error.to_string()))?;
        let text = format!("{TEXT_PREFIX}{}", HEXLOWER.encode(&random));
        let key = AccessKey {
            name: self.name,
            scopes: self.scopes,
            tenants: self.tenants,
            prefixes: self.prefixes,
            expires_at_ms: self.expires_at_ms,
            limits: self.limits,
            hash: blake3::hash(text.as_bytes()),
        };
        key.check()?;
        Ok((key, KeyText(text)))
    }
}

/// A hash as 64 hexadecimal digits.
mod hash {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(hash: &blake3::Hash, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&hash.to_hex())
    }

    pub(super) fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<blake3::Hash, D::Error> {
        let text = String::deserialize(from)?;
        blake3::Hash::from_hex(text).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(
        scopes: &[KeyScope],
        tenants: &[&str],
        prefixes: &[&str],
    ) -> Result<AccessKey, WrongKey> {
        let tenant = |name: &&str| TenantName::new(name).expect("a name");
        let new = NewKey {
            name: "k".into(),
            scopes: scopes.to_vec(),
            tenants: tenants.iter().map(tenant).collect(),
            prefixes: prefixes.iter().map(|prefix| (*prefix).into()).collect(),
            ..NewKey::default()
        };
        new.make().map(|(key, _)| key)
    }

    #[test]
    fn a_key_is_limited_to_its_scopes_and_tenants() {
        let all = [
            KeyScope::Write,
            KeyScope::Read,
            KeyScope::Metrics,
            KeyScope::Delete,
        ];
        for scope in all {
            let one = key(&[scope], &[], &[]).expect("a key");
            let may = all.map(|other| one.may(other));
            assert_eq!(may, all.map(|other| other == scope));
            assert!(one.allows("any") && !one.may(KeyScope::Admin));
        }
        let admin = key(&[KeyScope::Admin], &[], &[]).expect("a key");
        assert!(all.iter().all(|&scope| admin.may(scope)));
        let some = key(&[KeyScope::Read], &["a"], &["eu-"]).expect("a key");
        let allowed = ["a", "eu-", "eu-1", "", "aa", "eu", "Eu-1"].map(|name| some.allows(name));
        assert_eq!(allowed, [true, true, true, false, false, false, false]);
    }

    #[test]
    fn keys_that_mislead_are_refused() {
        assert_eq!(key(&[], &[], &[]), Err(WrongKey::NoScope));
        assert_eq!(
            key(&[KeyScope::Admin], &["a"], &[]),
            Err(WrongKey::Restricted)
        );
        assert_eq!(
            key(&[KeyScope::Read], &[], &[""]),
            Err(WrongKey::EmptyPrefix)
        );
        for name in ["", "a b", "é", "a\n", &"x".repeat(65)] {
            let new = NewKey {
                name: name.into(),
                scopes: vec![KeyScope::Read],
                ..NewKey::default()
            };
            assert_eq!(new.make().err(), Some(WrongKey::Name(name.into())));
        }
    }
}
