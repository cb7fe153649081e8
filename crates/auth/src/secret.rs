//! The shared secret by which the nodes of a cluster authenticate each other.
//!
//! Invariant: no log line, error or `Debug` output contains the secret.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use data_encoding::HEXLOWER;
use parking_lot::{Mutex, RwLock};
use thiserror::Error;

use crate::{Mac, MacKey, MacPurpose};

/// Bytes in the name of a secret: few, so that it serves to tell two secrets apart and nothing
/// else.
const NAME_BYTES: usize = 4;

/// The minimum number of characters in a cluster's secret.
const CLUSTER_SECRET_CHARS_MIN: usize = 16;

/// The maximum number of characters in a cluster's secret.
const CLUSTER_SECRET_CHARS_MAX: usize = 1_024;

/// The maximum number of secrets that a node accepts at the same time, so that they can be changed
/// one node after the other.
const CLUSTER_SECRETS_MAX: usize = 2;

/// The secret of a cluster: 16 to 1,024 visible ASCII characters, so that it is valid in a header.
/// While it is being changed, there is a second one, which is accepted too. Cheap to clone; clones
/// change together.
///
/// It keeps only derived keys, so no code can send the secret itself.
///
/// It also knows whether nodes that sign nothing may take part in the cluster. They may in a
/// cluster that was founded without signatures, until it is sealed.
#[derive(Clone)]
pub struct ClusterSecret(Arc<Shared>);

/// What the clones of a secret share.
struct Shared {
    /// The keys of the secrets that this node accepts, beginning with the one that it signs with.
    /// Never empty.
    accepted: RwLock<Vec<MacKey>>,
    /// Those that were accepted once, and are not any more.
    retired: Mutex<Vec<MacKey>>,
    is_open: AtomicBool,
    is_sealed: AtomicBool,
}

/// The names of the secrets that a process knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecretNames {
    /// Those that it accepts, beginning with the one that it signs with.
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
    /// Makes a secret of the lines of `text`, without white space around them. The first line
    /// signs; both are accepted.
    ///
    /// # Errors
    /// The first rule that a line breaks.
    pub fn new(text: &str) -> Result<Self, SecretError> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let lines: Vec<&str> = lines.collect();
        if lines.is_empty() {
            return Err(SecretError::TooShort);
        }
        if lines.len() > CLUSTER_SECRETS_MAX {
            return Err(SecretError::TooMany);
        }
        for line in &lines {
            check(line)?;
        }
        let accepted = lines.into_iter().map(MacKey::of).collect();
        Ok(Self(Arc::new(Shared {
            accepted: RwLock::new(accepted),
            retired: Mutex::default(),
            is_open: AtomicBool::new(false),
            is_sealed: AtomicBool::new(false),
        })))
    }

    /// The key with which this node signs.
    pub fn key(&self) -> MacKey {
        self.0.accepted.read()[0]
    }

    /// The first key that is accepted and by which something `is_signed`.
    pub(crate) fn key_by(&self, is_signed: impl Fn(&MacKey) -> bool) -> Option<MacKey> {
        self.0.accepted.read().iter().copied().find(is_signed)
    }

    /// Whether `given` is the code of this message by a key that is accepted.
    pub fn has_signed(&self, purpose: MacPurpose, message: &[&[u8]], given: &Mac) -> bool {
        self.key_by(|key| key.mac(purpose, message) == *given)
            .is_some()
    }

    /// Names for the secrets within `scope`, all of one moment. They do not reveal the secrets.
    pub fn names(&self, scope: &str) -> SecretNames {
        let accepted = self.0.accepted.read();
        let retired = self.0.retired.lock();
        let name = |key: &MacKey| {
            let code = key.mac(MacPurpose::Name, &[scope.as_bytes()]);
            HEXLOWER.encode(&code.as_bytes()[..NAME_BYTES])
        };
        SecretNames {
            accepted: accepted.iter().map(name).collect(),
            retired: retired.iter().map(name).collect(),
        }
    }

    /// Whether nodes that sign nothing may take part.
    pub fn is_open(&self) -> bool {
        self.0.is_open.load(Ordering::Relaxed) && !self.is_sealed()
    }

    /// Notes that a release before signatures founded the cluster. Returns whether that is new.
    pub fn open(&self) -> bool {
        !self.0.is_open.swap(true, Ordering::Relaxed) && !self.is_sealed()
    }

    /// Whether the cluster is sealed: nodes that sign nothing never take part again.
    pub fn is_sealed(&self) -> bool {
        self.0.is_sealed.load(Ordering::Relaxed)
    }

    /// Notes that the cluster is sealed, which never ends. Returns whether that is new.
    pub fn seal(&self) -> bool {
        !self.0.is_sealed.swap(true, Ordering::Relaxed)
    }

    /// Whether a secret is accepted here and by `other`. A node that changes to one without any
    /// could reach no other node.
    pub fn overlaps(&self, other: &Self) -> bool {
        let other = other.0.accepted.read().clone();
        self.key_by(|key| other.contains(key)).is_some()
    }

    /// Changes this secret and all its clones to what `next` is. Returns whether that is another
    /// one.
    pub fn change(&self, next: &Self) -> bool {
        let next = next.0.accepted.read().clone();
        let mut accepted = self.0.accepted.write();
        let is_another = *accepted != next;
        let mut retired = self.0.retired.lock();
        retired.append(&mut accepted);
        retired.retain(|key| !next.contains(key));
        *accepted = next;
        is_another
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

    fn accepts(secret: &ClusterSecret, text: &str) -> bool {
        secret.key_by(|key| *key == MacKey::of(text)).is_some()
    }

    #[test]
    fn a_secret_matches_only_itself_and_is_never_printed() {
        let secret = ClusterSecret::new(" 0123456789abcdef\n").expect("allowed");
        assert!(accepts(&secret, "0123456789abcdef"));
        for other in ["", "0123456789abcde", "0123456789abcdef\n"] {
            assert!(!accepts(&secret, other));
        }
        assert!(secret.key() == MacKey::of("0123456789abcdef"));
        assert!(!format!("{secret:?}").contains("0123"));
    }

    #[test]
    fn a_secret_is_changed_by_way_of_two_lines() {
        let old = "the old secret's text";
        let new = "the new secret's text";
        let [old, new] = [old, new].map(|text| text.replace(' ', "-"));
        let secret = ClusterSecret::new(&old).expect("allowed");
        let clone = secret.clone();
        let both = ClusterSecret::new(&format!("{new}\n\n {old}\n")).expect("allowed");
        assert!(secret.change(&both));
        assert!(!secret.change(&both));
        assert!(clone.key() == MacKey::of(&new));
        assert!(accepts(&clone, &old) && accepts(&clone, &new));
        let [ours, theirs] = [&clone, &ClusterSecret::new(&old).expect("allowed")]
            .map(|secret| secret.names("headcount").accepted);
        assert_eq!((ours.len(), &ours[1..]), (2, &theirs[..]));
        assert_ne!(ours[0], ours[1]);
        assert!(!clone.is_open() && secret.open() && clone.is_open());
        assert!(secret.seal() && !clone.seal() && !clone.is_open());
        secret.change(&ClusterSecret::new(&new).expect("allowed"));
        assert!(!accepts(&clone, &old) && accepts(&clone, &new));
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
