//! TLS for HTTP, with a certificate that can be replaced while the listener serves.
//!
//! Invariant: a certificate that is not valid replaces none. Connections keep the certificate with
//! which they began.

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

/// The certificate of a listener; cheap to clone, and clones change together.
#[derive(Clone)]
pub struct Certificate(Arc<RwLock<Present>>);

/// The certificate that new connections get.
struct Present {
    config: Arc<ServerConfig>,
    /// The earlier expiry of the server's certificate and its issuer's.
    expires_ms: Option<u64>,
    /// The expiry of each certificate further up.
    above_ms: Vec<u64>,
}

/// Why a certificate can't be used. The texts show nothing of the key.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CertificateError {
    /// A file is not PEM, or has nothing of the wanted kind.
    #[error("{0} has no PEM {1}")]
    Pem(&'static str, &'static str),
    /// Certificate and key can't be used, or do not belong together.
    #[error("certificate and key can't be used together: {0}")]
    Unusable(String),
    /// Its period of validity has ended.
    #[error("the certificate has expired, or that of its issuer")]
    Expired,
    /// Its period of validity has not begun.
    #[error("the certificate is not valid yet")]
    NotYetValid,
    /// The key needs a password.
    #[error("the key is encrypted; decrypt it with openssl pkey -in KEY -out PLAIN")]
    EncryptedKey,
    /// The key is of a kind that can't sign here.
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
    #[must_use]
    pub fn setting(&self) -> &'static str {
        match self {
            Self::Pem(setting, _) => setting,
            Self::EncryptedKey | Self::UnsupportedKey => "tls-key-file",
            _ => "tls-cert-file",
        }
    }
}

impl Certificate {
    /// Makes it from the PEM texts of a chain, the server's certificate first, and of its key.
    ///
    /// # Errors
    /// They can't be used.
    pub fn new(chain: &[u8], key: &[u8]) -> Result<Self, CertificateError> {
        Ok(Self(Arc::new(RwLock::new(parse(chain, key)?))))
    }

    /// Replaces it for new connections.
    ///
    /// # Errors
    /// The new one can't be used, or not at this time; then the present one stays.
    pub fn replace(&self, chain: &[u8], key: &[u8]) -> Result<(), CertificateError> {
        let next = parse(chain, key)?;
        Self::check_period(chain)?;
        *self.0.write() = next;
        Ok(())
    }

    /// The earliest expiry in the present chain, in milliseconds since the Unix epoch. Above the
    /// issuer, one that has passed does not count: see [`Self::expired_above_ms`].
    #[must_use]
    pub fn expires_ms(&self) -> Option<u64> {
        let (present, now_ms) = (self.0.read(), now_ms());
        let above = present
            .above_ms
            .iter()
            .copied()
            .filter(|expiry_ms| *expiry_ms >= now_ms);
        above.chain(present.expires_ms).min()
    }

    /// When a certificate above the issuer's has expired. That is usually a cross-signature of a
    /// root, which clients do not need if they trust the root itself.
    #[must_use]
    pub fn expired_above_ms(&self) -> Option<u64> {
        let earliest = self.0.read().above_ms.iter().copied().min();
        earliest.filter(|expiry_ms| *expiry_ms < now_ms())
    }

    /// Checks that the present time is within the periods of validity of a chain's first
    /// certificate and of its issuer. Clients may trust an authority further up by themselves.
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

/// The first certificate of a chain, its issuer, and so on. Bundles may have others too, which no
/// client uses. Of two issuers with one name, the one that lasts longer counts.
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
    // A self-signed one is its own issuer, without end.
    std::iter::successors(chain.first(), issuer).take(chain.len())
}

/// Without authorities this always fails, but the period is checked before everything else.
fn verify_at(certificate: &CertificateDer<'_>, time: UnixTime) -> Result<(), rustls::Error> {
    let (parsed, nobody) = (
        ParsedCertificate::try_from(certificate)?,
        RootCertStore::empty(),
    );
    verify_server_cert_signed_by_trust_anchor(&parsed, &nobody, &[], time, &[])
}

/// The end of a certificate's validity. rustls tells it only as the reason of a refusal; a second
/// parser of X.509 would add a dozen crates.
fn expires_ms(certificate: &CertificateDer<'_>) -> Option<u64> {
    match verify_at(certificate, UnixTime::since_unix_epoch(Duration::MAX)) {
        Err(InvalidCertificate(ExpiredContext { not_after, .. })) => {
            Some(not_after.as_secs().saturating_mul(1_000))
        }
        _ => None,
    }
}

fn parse(chain: &[u8], key: &[u8]) -> Result<Present, CertificateError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or(CertificateError::Pem("tls-cert-file", "certificate"))?;
    // As PKCS #8 and as the older format of OpenSSL say it.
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
        // rustls passes this error of its verifier on without a type.
        text if text.contains("UnsupportedCertVersion") => CertificateError::OldVersion,
        text => CertificateError::Unusable(text),
    };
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
    Ok(Present {
        config,
        expires_ms,
        above_ms,
    })
}
