//! The shared secret by which the nodes of a cluster authenticate each other.
//!
//! Invariant: no log line, error or `Debug` output contains the secret. The duration of a
//! comparison reveals nothing about it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use data_encoding::HEXLOWER;
use parking_lot::{Mutex, RwLock};
use thiserror::Error;

use crate::{Mac, MacKey, Purpose};

/// Bytes in the name of a secret: few, so that it serves to tell two secrets apart and nothing
/// else.
const NAME_BYTES: usize = 4;

/// The minimum number of characters in a cluster's secret.
pub const CLUSTER_SECRET_CHARS_MIN: usize = 16;

/// The maximum number of characters in a cluster's secret.
pub const CLUSTER_SECRET_CHARS_MAX: usize = 1_024;

/// The maximum number of secrets that a node accepts at the same time, so that they can be changed
/// one node after the other.
pub const CLUSTER_SECRETS_MAX: usize = 2;

/// The secret of a cluster: 16 to 1,024 visible ASCII characters, so that it is valid in a header.
/// While it is being changed, there is a second one, which is accepted too. Cheap to clone; clones
/// change together.
///
/// It also knows whether nodes of releases before signatures may take part in the cluster, which
/// show the secret itself. They may in a cluster that such a release founded, until it is sealed.
#[derive(Clone)]
pub struct ClusterSecret(Arc<Shared>);

/// What the clones of a secret share.
struct Shared {
    secrets: RwLock<Secrets>,
    /// Those that were accepted once, and are not any more.
    retired: Mutex<Vec<Accepted>>,
    is_open: AtomicBool,
    is_sealed: AtomicBool,
}

/// The present secrets.
#[derive(Clone, PartialEq, Eq)]
struct Secrets {
    /// The one that this node sends.
    sent: Arc<str>,
    /// Those that it accepts, beginning with the one that it sends.
    accepted: Vec<Accepted>,
}

/// A secret that is accepted.
#[derive(Clone, PartialEq, Eq)]
struct Accepted {
    hash: blake3::Hash,
    key: MacKey,
}

/// The names of the secrets that a process knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecretNames {
    /// Those that it accepts, beginning with the one that it sends.
    pub accepted: Vec<String>,
    /// Those that it accepted once, and does not any more.
    pub retired: Vec<String>,
}

/// Why a text is not a valid secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SecretError {
    /// The text is too short to be safe from guessing.
    #[error("must have at least {CLUSTER_SECRET_CHARS_MIN} characters")]
    TooShort,
    /// The text is too long for a header.
    #[error("must have at most {CLUSTER_SECRET_CHARS_MAX} characters")]
    TooLong,
    /// The text contains characters that are not valid in a header.
    #[error("must contain only visible ASCII characters, without spaces between them")]
    Unprintable,
    /// There are more lines than secrets that can be accepted.
    #[error("must be one line, or two while it is changed: the one to send, and one to accept too")]
    TooMany,
}

impl ClusterSecret {
    /// Makes a secret of the lines of `text`, without white space around them. The first line is
    /// sent; both are accepted.
    ///
    /// # Errors
    /// The first rule that a line breaks.
    pub fn new(text: &str) -> Result<Self, SecretError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let lines: Vec<&str> = lines.collect();
        let first = *lines.first().ok_or(SecretError::TooShort)?;
        if lines.len() > CLUSTER_SECRETS_MAX {
            return Err(SecretError::TooMany);
        }
        for line in &lines {
            check(line)?;
        }
        let accepted = lines.iter().map(|line| Accepted {
            hash: blake3::hash(line.as_bytes()),
            key: MacKey::of(line),
        });
        let secrets = Secrets {
            sent: first.into(),
            accepted: accepted.collect(),
        };
        Ok(Self(Arc::new(Shared {
            secrets: RwLock::new(secrets),
            retired: Mutex::default(),
            is_open: AtomicBool::new(false),
            is_sealed: AtomicBool::new(false),
        })))
    }

    /// Whether `given` is a secret that is accepted. It compares hashes, with the constant-time
    /// comparison of BLAKE3's hash type, so the duration does not reveal how much of a guess was
    /// right.
    #[must_use]
    pub fn is(&self, given: &[u8]) -> bool {
        let given = blake3::hash(given);
        let secrets = self.0.secrets.read();
        let compared = secrets.accepted.iter().map(|secret| secret.hash == given);
        compared.fold(false, |any, is_same| any | is_same)
    }

    /// Returns the secret itself, for nodes of releases that can't check signatures.
    #[must_use]
    pub fn reveal(&self) -> Arc<str> {
        Arc::clone(&self.0.secrets.read().sent)
    }

    /// The key with which this node signs.
    #[must_use]
    pub fn key(&self) -> MacKey {
        let secrets = self.0.secrets.read();
        let key = secrets.accepted.first().map(|secret| secret.key);
        // There is always one: `new` accepts no empty text.
        key.unwrap_or_else(|| MacKey::of(&secrets.sent))
    }

    /// The first key that is accepted and by which something `is_signed`.
    #[must_use]
    pub fn key_by(&self, is_signed: impl Fn(&MacKey) -> bool) -> Option<MacKey> {
        let secrets = self.0.secrets.read();
        let mut keys = secrets.accepted.iter().map(|secret| secret.key);
        keys.find(is_signed)
    }

    /// Whether `given` is the code of this message by a key that is accepted.
    #[must_use]
    pub fn has_signed(&self, purpose: Purpose, message: &[&[u8]], given: &Mac) -> bool {
        self.key_by(|key| key.mac(purpose, message) == *given)
            .is_some()
    }

    /// Names for the secrets within `scope`, all of one moment. They do not reveal the secrets.
    #[must_use]
    pub fn names(&self, scope: &str) -> SecretNames {
        let secrets = self.0.secrets.read();
        let retired = self.0.retired.lock();
        let names =
            |secrets: &[Accepted]| secrets.iter().map(|secret| secret.name(scope)).collect();
        SecretNames {
            accepted: names(&secrets.accepted),
            retired: names(&retired),
        }
    }

    /// Whether nodes that sign nothing may take part.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.is_open.load(Ordering::Relaxed) && !self.is_sealed()
    }

    /// Notes that a release before signatures founded the cluster. Returns whether that is new.
    pub fn open(&self) -> bool {
        !self.0.is_open.swap(true, Ordering::Relaxed) && !self.is_sealed()
    }

    /// Whether the cluster is sealed: nodes that sign nothing never take part again.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.0.is_sealed.load(Ordering::Relaxed)
    }

    /// Notes that the cluster is sealed, which never ends. Returns whether that is new.
    pub fn seal(&self) -> bool {
        !self.0.is_sealed.swap(true, Ordering::Relaxed)
    }

    /// Whether a secret is accepted here and by `other`. A node that changes to one without any
    /// could reach no other node.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let other = other.0.secrets.read().clone();
        let own = self.0.secrets.read();
        let is_there =
            |secret: &Accepted| other.accepted.iter().any(|other| other.hash == secret.hash);
        own.accepted.iter().any(is_there)
    }

    /// Changes this secret and all its clones to what `next` is. Returns whether that is another
    /// one.
    pub fn change(&self, next: &Self) -> bool {
        let next = next.0.secrets.read().clone();
        let mut secrets = self.0.secrets.write();
        let is_another = *secrets != next;
        let mut retired = self.0.retired.lock();
        retired.extend(secrets.accepted.drain(..));
        retired.retain(|secret| !next.accepted.contains(secret));
        *secrets = next;
        is_another
    }
}

impl Accepted {
    fn name(&self, scope: &str) -> String {
        let code = self.key.mac(Purpose::Name, &[scope.as_bytes()]);
        HEXLOWER.encode(&code.as_bytes()[..NAME_BYTES])
    }
}

fn check(text: &str) -> Result<(), SecretError> {
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(SecretError::Unprintable);
    }
    match text.len() {
        ..CLUSTER_SECRET_CHARS_MIN => Err(SecretError::TooShort),
        CLUSTER_SECRET_CHARS_MIN..=CLUSTER_SECRET_CHARS_MAX => Ok(()),
        _ => Err(SecretError::TooLong),
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_matches_only_itself_and_is_never_printed() {
        let secret = ClusterSecret::new(" 0123456789abcdef\n").expect("allowed");
        assert!(secret.is(b"0123456789abcdef"));
        for other in [&b""[..], b"0123456789abcde", b"0123456789abcdef\n"] {
            assert!(!secret.is(other));
        }
        assert_eq!(&*secret.reveal(), "0123456789abcdef");
        assert!(!format!("{secret:?}").contains("0123"));
    }

    #[test]
    fn a_secret_is_changed_by_way_of_two_lines() {
        let (old, new) = ("the old secret's text", "the new secret's text");
        let [old, new] = [old, new].map(|text| text.replace(' ', "-"));
        let secret = ClusterSecret::new(&old).expect("allowed");
        let clone = secret.clone();
        let both = ClusterSecret::new(&format!("{new}\n\n {old}\n")).expect("allowed");
        assert!(secret.change(&both));
        assert!(!secret.change(&both));
        assert_eq!(*clone.reveal(), *new);
        assert!(clone.is(old.as_bytes()) && clone.is(new.as_bytes()));
        let [ours, theirs] = [&clone, &ClusterSecret::new(&old).expect("allowed")]
            .map(|secret| secret.names("headcount").accepted);
        assert_eq!((ours.len(), &ours[1..]), (2, &theirs[..]));
        assert_ne!(ours[0], ours[1]);
        assert!(!clone.is_open() && secret.open() && clone.is_open());
        assert!(secret.seal() && !clone.seal() && !clone.is_open());
        secret.change(&ClusterSecret::new(&new).expect("allowed"));
        assert!(!clone.is(old.as_bytes()) && clone.is(new.as_bytes()));
        assert_eq!(clone.names("headcount").retired, theirs);
        assert!(clone.is_sealed());
        let three = format!("{new}\n{old}\n{new}");
        assert_eq!(ClusterSecret::new(&three).err(), Some(SecretError::TooMany));
    }

    #[test]
    fn guessable_secrets_and_invalid_header_values_are_refused() {
        let refused = |text: &str| ClusterSecret::new(text).expect_err("refused");
        assert_eq!(refused("0123456789abcde  "), SecretError::TooShort);
        assert_eq!(refused(""), SecretError::TooShort);
        assert_eq!(refused(&"x".repeat(1_025)), SecretError::TooLong);
        for bad in [
            "0123456789 abcdef",
            "0123456789é012345",
            "0123456789\u{7f}012345",
        ] {
            assert_eq!(refused(bad), SecretError::Unprintable);
        }
    }
}
