//! TLS for HTTP, with a certificate that can be replaced while the listener serves.
//!
//! Invariant: an invalid certificate never replaces the current one. Open connections keep their
//! original certificate.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::CertificateError::{ExpiredContext, NotValidYetContext};
use rustls::Error::InvalidCertificate;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{RootCertStore, ServerConfig};
use thiserror::Error;
use tokio_rustls::TlsAcceptor;
use webpki::EndEntityCert;

use headcount_runtime::clock::now_ms;

/// The protocol that clients may negotiate (RFC 7301).
const PROTOCOL: &[u8] = b"http/1.1";

/// The certificates of a chain that every client needs: the server's and its issuer's.
const NEEDED: usize = 2;

/// The certificate of a listener. Clones are cheap, and all see a replacement.
#[derive(Clone)]
pub struct Certificate(Arc<RwLock<Current>>);

/// The certificate that new connections get.
struct Current {
    config: Arc<ServerConfig>,
    /// The earlier expiry of the server's certificate and its issuer's.
    expires_ms: Option<u64>,
    /// The expiry of each certificate above the issuer in the chain.
    above_ms: Vec<u64>,
}

/// Why a certificate can't be used. The messages never contain key material.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CertificateError {
    /// A file is not PEM, or lacks a section of the expected kind.
    #[error("{0} has no PEM {1}")]
    Pem(&'static str, &'static str),
    /// Certificate and key can't be used, or do not belong together.
    #[error("certificate and key can't be used together: {0}")]
    Unusable(String),
    /// The certificate or its issuer has expired.
    #[error("the certificate has expired, or that of its issuer")]
    Expired,
    /// The certificate or its issuer is not valid yet.
    #[error("the certificate is not valid yet")]
    NotYetValid,
    /// The key needs a password.
    #[error("the key is encrypted; decrypt it with openssl pkey -in KEY -out PLAIN")]
    EncryptedKey,
    /// The key is damaged, or its algorithm is not supported.
    #[error(
        "the key is damaged or of an unsupported kind, such as P-521; use ECDSA with P-256 or \
         P-384, Ed25519, or RSA with 2048, 3072 or 4096 bits"
    )]
    UnsupportedKey,
    /// The certificate has no extensions.
    #[error(
        "the certificate is of X.509 version 1, and version 3 is needed; issue it with a \
         subjectAltName, as with openssl x509 -req -extfile FILE"
    )]
    OldVersion,
}

impl CertificateError {
    /// The setting that names the faulty file.
    pub fn setting(&self) -> &'static str {
        match self {
            Self::Pem(setting, _) => setting,
            Self::EncryptedKey | Self::UnsupportedKey => "tls-key-file",
            _ => "tls-cert-file",
        }
    }
}

impl Certificate {
    /// Parses a PEM chain, which starts with the server's certificate, and its PEM private key.
    ///
    /// # Errors
    /// If the chain or the key is unusable.
    pub fn new(chain: &[u8], key: &[u8]) -> Result<Self, CertificateError> {
        Ok(Self(Arc::new(RwLock::new(parse(chain, key)?))))
    }

    /// Replaces the certificate for new connections.
    ///
    /// # Errors
    /// If the new certificate is unusable, expired or not valid yet. The current certificate then
    /// stays in use.
    pub fn replace(&self, chain: &[u8], key: &[u8]) -> Result<(), CertificateError> {
        let next = parse(chain, key)?;
        Self::check_period(chain)?;
        *self.0.write() = next;
        Ok(())
    }

    /// The earliest expiry in the current chain, in milliseconds since the Unix epoch. Ignores
    /// expired certificates above the issuer: see [`Self::expired_above_ms`].
    pub fn expires_ms(&self) -> Option<u64> {
        let present = self.0.read();
        let now_ms = now_ms();
        let above = present
            .above_ms
            .iter()
            .copied()
            .filter(|expiry_ms| *expiry_ms >= now_ms);
        above.chain(present.expires_ms).min()
    }

    /// When a certificate above the issuer expired, if any has. Usually that is a cross-signed
    /// root, which clients do not need if they trust the root itself.
    pub fn expired_above_ms(&self) -> Option<u64> {
        let earliest = self.0.read().above_ms.iter().copied().min();
        earliest.filter(|expiry_ms| *expiry_ms < now_ms())
    }

    /// Checks that a chain's first certificate and its issuer are valid now. The rest is not
    /// checked, because clients may trust a higher authority directly.
    ///
    /// # Errors
    /// [`CertificateError::Expired`] or [`CertificateError::NotYetValid`].
    pub fn check_period(chain: &[u8]) -> Result<(), CertificateError> {
        let chain = Vec::from_iter(CertificateDer::pem_slice_iter(chain).flatten());
        let check = |certificate| match verify_at(certificate, UnixTime::now()) {
            Err(InvalidCertificate(ExpiredContext { .. })) => Err(CertificateError::Expired),
            Err(InvalidCertificate(NotValidYetContext { .. })) => {
                Err(CertificateError::NotYetValid)
            }
            _ => Ok(()),
        };
        issuer_path(&chain).take(NEEDED).try_for_each(check)
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.0.read().config))
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificate(hidden)")
    }
}

/// Yields a chain's first certificate, its issuer, and so on, skipping unrelated certificates in
/// the bundle. Among issuers with the same name, the latest expiry wins.
fn issuer_path<'a>(
    chain: &'a [CertificateDer<'a>],
) -> impl Iterator<Item = &'a CertificateDer<'a>> {
    let issuer = |issued: &&'a CertificateDer<'a>| {
        let parsed = EndEntityCert::try_from(*issued).ok()?;
        let has_issued = |other: &&'a CertificateDer<'a>| {
            EndEntityCert::try_from(*other)
                .is_ok_and(|candidate| candidate.subject() == parsed.issuer())
        };
        chain
            .iter()
            .filter(has_issued)
            .max_by_key(|candidate| expires_ms(candidate))
    };
    // A self-signed certificate is its own issuer, so the iteration needs a bound.
    std::iter::successors(chain.first(), issuer).take(chain.len())
}

/// Verifies against an empty trust store. This always fails, but the error reveals whether `time`
/// is in the validity period, which rustls checks first.
fn verify_at(certificate: &CertificateDer<'_>, time: UnixTime) -> Result<(), rustls::Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let no_roots = RootCertStore::empty();
    verify_server_cert_signed_by_trust_anchor(&parsed, &no_roots, &[], time, &[])
}

/// A certificate's expiry. rustls exposes it only in a verification error, and a second X.509
/// parser would add a dozen crates.
fn expires_ms(certificate: &CertificateDer<'_>) -> Option<u64> {
    match verify_at(certificate, UnixTime::since_unix_epoch(Duration::MAX)) {
        Err(InvalidCertificate(ExpiredContext { not_after, .. })) => {
            Some(not_after.as_secs().saturating_mul(1_000))
        }
        _ => None,
    }
}

fn parse(chain: &[u8], key: &[u8]) -> Result<Current, CertificateError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or(CertificateError::Pem("tls-cert-file", "certificate"))?;
    // The markers of an encrypted key in PKCS #8 and in OpenSSL's legacy format.
    let marks = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];
    if marks
        .iter()
        .any(|mark| String::from_utf8_lossy(key).contains(mark))
    {
        return Err(CertificateError::EncryptedKey);
    }
    let key = PrivateKeyDer::from_pem_slice(key);
    let key = key.map_err(|_| CertificateError::Pem("tls-key-file", "private key"))?;
    let unusable = |error: rustls::Error| match error.to_string() {
        // rustls has no variant for this error of its verifier.
        text if text.contains("UnsupportedCertVersion") => CertificateError::OldVersion,
        text => CertificateError::Unusable(text),
    };
    #[expect(deprecated, reason = "ring builds much faster than aws-lc-rs")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let signer = provider.key_provider.load_private_key(key.clone_key());
    signer.map_err(|_| CertificateError::UnsupportedKey)?;
    let above_ms = Vec::from_iter(issuer_path(&chain).skip(NEEDED).filter_map(expires_ms));
    let expires_ms = issuer_path(&chain)
        .take(NEEDED)
        .filter_map(expires_ms)
        .min();
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unusable)?
        .with_no_client_auth()
        .with_single_cert(chain, key)
        .map_err(unusable)?;
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    let config = Arc::new(config);
    Ok(Current {
        config,
        expires_ms,
        above_ms,
    })
}
