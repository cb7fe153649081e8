//! API keys: what each one allows ([`AccessKey`]), those that are valid now ([`Keys`]), and the
//! file that holds them ([`KeyFile`]).
//!
//! Invariant: only the command that makes a key ever has its text. The file, the logs and the
//! memory of a service hold its hash.

#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests start what they test")
)]

mod file;
mod key;
mod rate;

#[cfg(feature = "test-util")]
pub use file::keys_again;
pub use file::{KeyFile, KeyFileError, Revision};
pub use key::{AccessKey, KeyLimits, KeyScope, KeyText, NewKey, WrongKey, hide_keys};
pub use rate::Rate;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;

/// The keys that a service accepts; cheap to clone. Clones change together. Without a file of keys,
/// everything is allowed.
///
/// Every request reads them. A lock would be written to by every reader, which made two threads
/// wait for each other's caches for longer than the hash of a key takes.
#[derive(Debug, Clone, Default)]
pub struct Keys(Arc<ArcSwapOption<KeysByHash>>);

type KeysByHash = BTreeMap<[u8; blake3::OUT_LEN], Arc<ActiveKey>>;

/// A key that is accepted, and how much of its limits it has used.
#[derive(Debug)]
pub struct ActiveKey {
    key: AccessKey,
    requests: Option<Rate>,
    items: Option<Rate>,
}

impl ActiveKey {
    fn new(key: AccessKey) -> Self {
        let limits = key.limits;
        Self {
            key,
            requests: limits.requests_per_s.map(Rate::new),
            items: limits.items_per_s.map(Rate::new),
        }
    }

    /// Uses one request.
    ///
    /// # Errors
    /// How long to wait before the next request.
    pub fn take_request(&self) -> Result<(), Duration> {
        take(self.requests.as_ref(), 1)
    }

    /// Uses `count` posted items.
    ///
    /// # Errors
    /// How long to wait before they can be posted.
    pub fn take_items(&self, count: usize) -> Result<(), Duration> {
        take(self.items.as_ref(), count as u64)
    }

    /// Gives back items that were not accepted.
    pub fn give_back(&self, count: usize) {
        if let Some(rate) = &self.items {
            rate.give_back(count as u64);
        }
    }
}

impl Deref for ActiveKey {
    type Target = AccessKey;

    fn deref(&self) -> &AccessKey {
        &self.key
    }
}

fn take(rate: Option<&Rate>, count: u64) -> Result<(), Duration> {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    rate.map_or(Ok(()), |rate| rate.take(count, START.elapsed()))
}

impl Keys {
    /// Accepts exactly `keys` from now on, also if there are none. What an unchanged key has used
    /// still counts. Returns the names of the new or changed keys, and of those that are not
    /// accepted any more. Only one task may call it.
    pub fn set(&self, keys: Vec<AccessKey>) -> (Vec<String>, Vec<String>) {
        let before = self.0.load_full();
        let mut before = before.map_or_else(BTreeMap::new, |keys| BTreeMap::clone(&keys));
        let mut added = Vec::new();
        let keys = keys.into_iter().map(|key| {
            let hash = *key.hash.as_bytes();
            let same = before.remove(&hash).filter(|before| before.key == key);
            let active = same.unwrap_or_else(|| {
                added.push(key.name.clone());
                Arc::new(ActiveKey::new(key))
            });
            (hash, active)
        });
        self.0.store(Some(Arc::new(keys.collect())));
        let removed = before.values().map(|key| key.name.clone()).collect();
        (added, removed)
    }

    /// Whether requests need a key.
    pub fn are_needed(&self) -> bool {
        self.0.load().is_some()
    }

    /// The earliest expiry after `now_ms`, in milliseconds since the Unix epoch.
    pub fn next_expiry_ms(&self, now_ms: u64) -> Option<u64> {
        let keys = self.0.load_full()?;
        let expiries = keys.values().filter_map(|key| key.expires_at_ms);
        expiries.filter(|&at_ms| at_ms > now_ms).min()
    }

    /// Whether a key that was found before is still accepted, as it was then.
    pub fn accept(&self, key: &Arc<ActiveKey>, now_ms: impl FnOnce() -> u64) -> bool {
        let keys = self.0.load();
        let present = keys.as_ref().and_then(|keys| keys.get(key.hash.as_bytes()));
        present.is_some_and(|present| Arc::ptr_eq(present, key) || present.key == key.key)
            && key.expires_at_ms.is_none_or(|at| now_ms() < at)
    }

    /// Finds the key whose text is `given`, unless it has expired at `now_ms`, in milliseconds
    /// since the Unix epoch.
    ///
    /// The duration depends on the hash of `given` only, from which nobody learns another key's
    /// text.
    pub fn find(&self, given: &[u8], now_ms: impl FnOnce() -> u64) -> Option<Arc<ActiveKey>> {
        let hash = blake3::hash(given);
        let key = self.0.load().as_ref()?.get(hash.as_bytes()).cloned()?;
        let is_valid = key.expires_at_ms.is_none_or(|at| now_ms() < at);
        is_valid.then_some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_state_survives_a_change_of_other_keys() {
        let make = |name: &str, per_s| {
            let new = NewKey {
                name: name.into(),
                scopes: vec![KeyScope::Write],
                limits: KeyLimits {
                    requests_per_s: Some(per_s),
                    items_per_s: None,
                },
                ..NewKey::default()
            };
            new.make().expect("a key")
        };
        let keys = Keys::default();
        let (limited, text) = make("limited", 1);
        let find = || keys.find(text.reveal().as_bytes(), || 0).expect("found");
        keys.set(vec![limited.clone()]);
        assert!(find().take_request().is_ok() && find().take_request().is_ok());
        assert!(find().take_request().is_err());
        assert!(find().take_items(1_000_000).is_ok(), "not limited");
        let changed = keys.set(vec![make("other", 1).0, limited.clone()]);
        assert_eq!(changed, (vec!["other".to_owned()], Vec::new()));
        assert!(find().take_request().is_err());
        let limits = KeyLimits::default();
        let changed = keys.set(vec![AccessKey { limits, ..limited }]);
        let [new, gone] = ["limited", "other"].map(|name| vec![name.to_owned()]);
        assert_eq!(changed, (new, gone));
        assert!(find().take_request().is_ok());
    }

    #[test]
    fn a_key_is_found_by_its_text_until_it_expires_or_is_revoked() {
        let keys = Keys::default();
        assert!(!keys.are_needed());
        let new = NewKey {
            name: "importer".into(),
            scopes: vec![KeyScope::Write],
            expires_at_ms: Some(1_000),
            ..NewKey::default()
        };
        let (key, text) = new.make().expect("a key");
        keys.set(vec![key]);
        assert!(keys.are_needed());
        let find = |given: &str, now_ms| keys.find(given.as_bytes(), || now_ms);
        let found = find(text.reveal(), 999).expect("found");
        assert_eq!(found.name, "importer");
        assert!(keys.accept(&found, || 999) && !keys.accept(&found, || 1_000));
        assert!(find(text.reveal(), 1_000).is_none());
        assert_eq!(keys.next_expiry_ms(999), Some(1_000));
        assert_eq!(keys.next_expiry_ms(1_000), None);
        let other = text.reveal().to_uppercase();
        for given in ["", "importer", &other] {
            assert!(find(given, 0).is_none(), "{given}");
        }
        keys.set(Vec::new());
        assert!(keys.are_needed() && find(text.reveal(), 0).is_none());
        assert!(!keys.accept(&found, || 0));
        assert!(!format!("{keys:?} {text:?}").contains(text.reveal()));
    }
}
