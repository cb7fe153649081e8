//! Requests between nodes that are signed with the cluster's secret, and their signed responses.
//!
//! Invariant: a verifier accepts each request once. An asker accepts only the response to its own
//! request, from a node that knows the secret.
//!
//! | message | header | value |
//! |---|---|---|
//! | response 401 | `WWW-Authenticate` | [`SCHEME`], the challenge of the node (16 bytes) |
//! | request | `Authorization` | [`SCHEME`], asker (8), number (8), challenge (16), MAC (32) |
//! | request | [`BODY_HEADER`] | the BLAKE3 hash of the body, if there is one |
//! | response | [`ANSWER_HEADER`] | MAC (32) |
//!
//! Numbers are big-endian; bytes are written in base64url without padding. The MAC of a request is
//! over its challenge, asker, number, method, path with query, counter, and the hash of its body;
//! that of a response over the request's MAC, the status and the body. A response that is streamed
//! has a MAC over its head alone.
//!
//! No clock is involved, because clocks jump. Instead a node has a random challenge, and remembers
//! which numbers each asker has used with it. Digest authentication (RFC 7616) does the same with a
//! nonce and its count.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use data_encoding::BASE64URL_NOPAD;
use parking_lot::Mutex;

use crate::replay::ReplayWindow;
use crate::{ClusterSecret, Mac, MacKey, MacPurpose};

/// The authentication scheme (RFC 9110 §11.1).
pub const SCHEME: &str = "Headcount-MAC";
/// The header of a request with the hash of its body.
pub const BODY_HEADER: &str = "headcount-body-hash";
/// The header of a response with its MAC.
pub const ANSWER_HEADER: &str = "headcount-answer-mac";

/// Maximum number of askers that a node remembers. When it is reached, the node changes its
/// challenge and forgets them; they sign their next requests again.
const ASKERS_MAX: usize = 4_096;

const CHALLENGE_BYTES: usize = 16;
const CREDENTIALS_BYTES: usize = 8 + 8 + CHALLENGE_BYTES + 32;

type Challenge = [u8; CHALLENGE_BYTES];

/// What the MAC of a request covers.
#[derive(Debug, Clone, Copy)]
pub struct RequestHead<'r> {
    /// The method.
    pub method: &'r str,
    /// The path with the query.
    pub target: &'r str,
    /// The counter that it is meant for; empty for any node.
    pub counter: &'r [u8],
    /// The value of [`BODY_HEADER`]; empty without a body.
    pub body: &'r [u8],
}

impl RequestHead<'_> {
    fn mac(&self, key: &MacKey, asker: u64, number: u64, challenge: &Challenge) -> Mac {
        key.mac(
            MacPurpose::Request,
            &[
                challenge,
                &asker.to_be_bytes(),
                &number.to_be_bytes(),
                self.method.as_bytes(),
                self.target.as_bytes(),
                self.counter,
                self.body,
            ],
        )
    }
}

/// The value of [`BODY_HEADER`] for a body.
pub fn body_hash(body: &[u8]) -> String {
    BASE64URL_NOPAD.encode(blake3::hash(body).as_bytes())
}

/// A request that was signed or verified, as its response refers to it.
#[derive(Debug, Clone, Copy)]
pub struct Exchange {
    key: MacKey,
    request: Mac,
}

impl Exchange {
    /// The value of [`ANSWER_HEADER`] for a response with this status. `body` is none if the body
    /// is streamed.
    pub fn sign(&self, status: u16, body: Option<&[u8]>) -> String {
        BASE64URL_NOPAD.encode(self.mac(status, body).as_bytes())
    }

    /// Whether `given` is the value of [`ANSWER_HEADER`] for this response.
    pub fn is_answered(&self, given: &[u8], status: u16, body: Option<&[u8]>) -> bool {
        let given = BASE64URL_NOPAD.decode(given).ok();
        let given = given.and_then(|bytes| Mac::from_bytes(&bytes));
        given.is_some_and(|given| given == self.mac(status, body))
    }

    fn mac(&self, status: u16, body: Option<&[u8]>) -> Mac {
        let request = self.request.as_bytes();
        let status = status.to_be_bytes();
        let head: [&[u8]; 2] = [request, &status];
        let whole: Vec<&[u8]> = head.into_iter().chain(body).collect();
        self.key.mac(MacPurpose::Answer, &whole)
    }
}

/// Signs the requests of this process to one node.
#[derive(Debug)]
pub struct Asker {
    secret: ClusterSecret,
    id: AtomicU64,
    last: AtomicU64,
    challenge: Mutex<Challenge>,
}

impl Asker {
    /// Creates an asker with the random number `id`. It does not know the node's challenge yet, so
    /// the node refuses its first request.
    pub fn new(secret: ClusterSecret, id: u64) -> Self {
        Self {
            secret,
            id: AtomicU64::new(id),
            last: AtomicU64::new(0),
            challenge: Mutex::default(),
        }
    }

    /// Signs a request. Returns the value of its header `Authorization`.
    pub fn sign(&self, request: &RequestHead<'_>) -> (String, Exchange) {
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let key = self.secret.key();
        let challenge = *self.challenge.lock();
        let id = self.id.load(Ordering::Relaxed);
        let mac = request.mac(&key, id, number, &challenge);
        let mut credentials = Vec::with_capacity(CREDENTIALS_BYTES);
        credentials.extend_from_slice(&id.to_be_bytes());
        credentials.extend_from_slice(&number.to_be_bytes());
        credentials.extend_from_slice(&challenge);
        credentials.extend_from_slice(mac.as_bytes());
        let text = format!("{SCHEME} {}", BASE64URL_NOPAD.encode(&credentials));
        (text, Exchange { key, request: mac })
    }

    /// Takes the challenge from the header `WWW-Authenticate` of a refusal. Returns whether there
    /// is one: then the request can be signed again. If the challenge was known, the asker
    /// continues with the random number `id`: a clone of this process may have used its numbers.
    pub fn learn(&self, www_authenticate: &[u8], id: u64) -> bool {
        let challenge = of_scheme(www_authenticate);
        let challenge = challenge.and_then(|bytes| Challenge::try_from(bytes).ok());
        if let Some(challenge) = challenge {
            let before = std::mem::replace(&mut *self.challenge.lock(), challenge);
            if before == challenge {
                self.id.store(id, Ordering::Relaxed);
            }
        }
        challenge.is_some()
    }
}

/// The bytes after the name of the scheme.
fn of_scheme(header: &[u8]) -> Option<Vec<u8>> {
    let (scheme, value) = header.split_at_checked(SCHEME.len())?;
    let value = value.strip_prefix(b" ")?;
    let is_ours = scheme.eq_ignore_ascii_case(SCHEME.as_bytes());
    let value = is_ours.then(|| value.trim_ascii())?;
    BASE64URL_NOPAD.decode(value).ok()
}

/// Why a request was denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denied {
    /// It has no credentials of this scheme.
    NoCredentials,
    /// It was signed for another challenge. A new asker does not know the challenge.
    OtherChallenge,
    /// It was signed with another secret, or changed on its way.
    WrongMac,
    /// Its number was seen before, or is too old.
    Replayed,
}

/// Verifies the requests to this node.
#[derive(Debug)]
pub struct Verifier {
    secret: ClusterSecret,
    seed: MacKey,
    askers: Mutex<Askers>,
}

#[derive(Debug)]
struct Askers {
    /// The number of the present challenge.
    round: u64,
    challenge: Challenge,
    windows: HashMap<u64, ReplayWindow>,
}

impl Verifier {
    /// Creates a verifier. Its challenges derive from the random number `seed`.
    pub fn new(secret: ClusterSecret, seed: u128) -> Self {
        let seed = MacKey::of(&seed.to_string());
        Self {
            secret,
            seed,
            askers: Mutex::new(Askers {
                round: 0,
                challenge: challenge(&seed, 0),
                windows: HashMap::new(),
            }),
        }
    }

    /// The value of the header `WWW-Authenticate` of a refusal.
    pub fn challenge(&self) -> String {
        let challenge = self.askers.lock().challenge;
        format!("{SCHEME} {}", BASE64URL_NOPAD.encode(&challenge))
    }

    /// Verifies a request with this header `Authorization`.
    ///
    /// # Errors
    /// Why it was denied.
    pub fn verify(
        &self,
        authorization: &[u8],
        request: &RequestHead<'_>,
    ) -> Result<Exchange, Denied> {
        let credentials = of_scheme(authorization).ok_or(Denied::NoCredentials)?;
        let parts = || {
            let (asker, rest) = credentials.split_first_chunk()?;
            let (number, rest) = rest.split_first_chunk()?;
            let (challenge, mac) = rest.split_first_chunk::<CHALLENGE_BYTES>()?;
            let mac = Mac::from_bytes(mac)?;
            Some((
                u64::from_be_bytes(*asker),
                u64::from_be_bytes(*number),
                challenge,
                mac,
            ))
        };
        let (asker, number, signed_for, given) = parts().ok_or(Denied::NoCredentials)?;
        if *signed_for != self.askers.lock().challenge {
            return Err(Denied::OtherChallenge);
        }
        let mac_by = |key: &MacKey| request.mac(key, asker, number, signed_for);
        let key = self.secret.key_by(|key| mac_by(key) == given);
        let key = key.ok_or(Denied::WrongMac)?;
        let mut askers = self.askers.lock();
        // Another asker may have been one too many since.
        if *signed_for != askers.challenge {
            return Err(Denied::OtherChallenge);
        }
        if askers.windows.len() >= ASKERS_MAX && !askers.windows.contains_key(&asker) {
            askers.round += 1;
            askers.challenge = challenge(&self.seed, askers.round);
            askers.windows.clear();
            return Err(Denied::OtherChallenge);
        }
        if askers.windows.entry(asker).or_default().accept(number) {
            Ok(Exchange {
                key,
                request: given,
            })
        } else {
            Err(Denied::Replayed)
        }
    }
}

/// A challenge that nobody can predict who does not know the seed.
fn challenge(seed: &MacKey, round: u64) -> Challenge {
    let derived = seed.mac(MacPurpose::Request, &[&round.to_be_bytes()]);
    let mut challenge = Challenge::default();
    challenge.copy_from_slice(&derived.as_bytes()[..CHALLENGE_BYTES]);
    challenge
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: RequestHead<'static> = RequestHead {
        method: "GET",
        target: "/internal/v1/status",
        counter: b"c1",
        body: b"",
    };

    fn secret(text: &str) -> ClusterSecret {
        ClusterSecret::new(text).expect("valid")
    }

    fn node() -> Verifier {
        Verifier::new(secret("the-cluster-secret"), 7)
    }

    /// An asker that knows the node's challenge.
    fn asker(node: &Verifier, text: &str, id: u64) -> Asker {
        let asker = Asker::new(secret(text), id);
        assert!(asker.learn(node.challenge().as_bytes(), 99));
        asker
    }

    #[test]
    fn a_request_is_accepted_once_after_the_challenge_is_known() {
        let node = node();
        let asker = Asker::new(secret("the-cluster-secret"), 1);
        let (first, _) = asker.sign(&GET);
        let denied = node.verify(first.as_bytes(), &GET).err();
        assert_eq!(denied, Some(Denied::OtherChallenge));
        assert!(asker.learn(node.challenge().as_bytes(), 99));
        let (signed, asked) = asker.sign(&GET);
        let answering = node.verify(signed.as_bytes(), &GET).expect("accepted");
        assert!(!signed.contains("the-cluster-secret"));
        let again = node.verify(signed.as_bytes(), &GET).err();
        assert_eq!(again, Some(Denied::Replayed));
        let elsewhere = Verifier::new(secret("the-cluster-secret"), 8);
        let relayed = elsewhere.verify(signed.as_bytes(), &GET).err();
        assert_eq!(relayed, Some(Denied::OtherChallenge));

        let answer = answering.sign(200, Some(b"5"));
        assert!(asked.is_answered(answer.as_bytes(), 200, Some(b"5")));
        for (status, body) in [(200, Some(&b"6"[..])), (503, Some(b"5")), (200, None)] {
            assert!(!asked.is_answered(answer.as_bytes(), status, body));
        }
        let (_, other) = asker.sign(&GET);
        assert!(!other.is_answered(answer.as_bytes(), 200, Some(b"5")));
        assert!(!asked.is_answered(b"", 200, Some(b"5")));
    }

    #[test]
    fn a_clone_of_an_asker_is_heard_too() {
        let node = node();
        let original = asker(&node, "the-cluster-secret", 1);
        let clone = asker(&node, "the-cluster-secret", 1);
        for _ in 0..100 {
            assert!(node.verify(original.sign(&GET).0.as_bytes(), &GET).is_ok());
        }
        let denied = node.verify(clone.sign(&GET).0.as_bytes(), &GET).err();
        assert_eq!(denied, Some(Denied::Replayed));
        assert!(clone.learn(node.challenge().as_bytes(), 2));
        assert!(node.verify(clone.sign(&GET).0.as_bytes(), &GET).is_ok());
    }

    #[test]
    fn a_changed_request_is_denied() {
        let node = node();
        let asker = asker(&node, "the-cluster-secret", 1);
        let changed = [
            RequestHead {
                method: "POST",
                ..GET
            },
            RequestHead {
                target: "/internal/v1/snapshot",
                ..GET
            },
            RequestHead {
                counter: b"c2",
                ..GET
            },
            RequestHead {
                body: b"hash",
                ..GET
            },
        ];
        for request in changed {
            let (signed, _) = asker.sign(&GET);
            let denied = node.verify(signed.as_bytes(), &request).err();
            assert_eq!(denied, Some(Denied::WrongMac), "{request:?}");
        }
        for text in [
            "",
            "Bearer the-cluster-secret",
            SCHEME,
            "Headcount-MAC AAAA",
            "Headcount-MAC %",
        ] {
            let denied = node.verify(text.as_bytes(), &GET).err();
            assert_eq!(denied, Some(Denied::NoCredentials), "{text}");
        }
    }

    #[test]
    fn another_secret_is_denied_and_two_overlap_while_one_is_changed() {
        let node = node();
        let old = "the-cluster-secret";
        let new = "the-next-cluster-secret";
        let ask = |text: &str, id| {
            let (signed, asked) = asker(&node, text, id).sign(&GET);
            let answering = node.verify(signed.as_bytes(), &GET)?;
            let answer = answering.sign(200, None);
            assert!(asked.is_answered(answer.as_bytes(), 200, None));
            Ok(())
        };
        assert_eq!(ask(new, 1), Err(Denied::WrongMac));
        node.secret.change(&secret(&format!("{new}\n{old}")));
        assert_eq!((ask(new, 2), ask(old, 3)), (Ok(()), Ok(())));
        node.secret.change(&secret(new));
        assert_eq!((ask(new, 4), ask(old, 5)), (Ok(()), Err(Denied::WrongMac)));
    }

    #[test]
    fn one_asker_too_many_changes_the_challenge_and_repeats_stay_denied() {
        let node = node();
        let first = asker(&node, "the-cluster-secret", 0);
        let (recorded, _) = first.sign(&GET);
        assert!(node.verify(recorded.as_bytes(), &GET).is_ok());
        for id in 1..ASKERS_MAX as u64 {
            let (signed, _) = asker(&node, "the-cluster-secret", id).sign(&GET);
            assert!(node.verify(signed.as_bytes(), &GET).is_ok());
        }
        let last = asker(&node, "the-cluster-secret", u64::MAX);
        let (signed, _) = last.sign(&GET);
        let denied = node.verify(signed.as_bytes(), &GET).err();
        assert_eq!(denied, Some(Denied::OtherChallenge));
        assert!(last.learn(node.challenge().as_bytes(), 99));
        assert!(node.verify(last.sign(&GET).0.as_bytes(), &GET).is_ok());
        let repeated = node.verify(recorded.as_bytes(), &GET).err();
        assert_eq!(repeated, Some(Denied::OtherChallenge));
    }
}
