//! A certificate for this machine, in files as a node takes them.
//!
//! Invariant: only clients that are given the certificate trust it.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;

use crate::node::client_builder;
use crate::private::write_private;

/// The files of a certificate and its key. They are removed with this value.
pub struct Certificate {
    dir: TempDir,
    /// The present certificate, in PEM.
    pub pem: String,
}

/// A certificate authority with its key.
pub type Authority = rcgen::CertifiedIssuer<'static, rcgen::KeyPair>;

/// Makes an authority that expires at `end_s`, in seconds since the Unix epoch.
pub fn authority(name: &str, end_s: u64) -> Authority {
    let key = rcgen::KeyPair::generate().expect("a key");
    Authority::self_signed(of_authority(name, end_s), key).expect("signed")
}

/// The same, signed by another authority.
pub fn authority_below(issuer: &Authority, name: &str, end_s: u64) -> Authority {
    let key = rcgen::KeyPair::generate().expect("a key");
    Authority::signed_by(of_authority(name, end_s), key, issuer).expect("signed")
}

fn of_authority(name: &str, end_s: u64) -> rcgen::CertificateParams {
    let mut made = rcgen::CertificateParams::default();
    made.distinguished_name
        .push(rcgen::DnType::CommonName, name);
    made.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    made.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end_s);
    made
}

impl Default for Certificate {
    fn default() -> Self {
        Self::new()
    }
}

impl Certificate {
    /// Makes one for `127.0.0.1`.
    pub fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut made = Self {
            dir,
            pem: String::new(),
        };
        made.renew();
        made
    }

    /// Replaces the certificate and its key.
    pub fn renew(&mut self) {
        self.renew_for(2000..3000);
    }

    /// Replaces both by a certificate that is valid in these years.
    pub fn renew_for(&mut self, years: Range<i32>) {
        self.renew_with(|made| {
            made.not_before = rcgen::date_time_ymd(years.start, 1, 1);
            made.not_after = rcgen::date_time_ymd(years.end, 1, 1);
        });
    }

    /// Replaces both by a certificate that expires at `end_s`, in seconds since the Unix epoch.
    pub fn renew_until(&mut self, end_s: u64) {
        let end = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(end_s);
        self.renew_with(|made| made.not_after = end);
    }

    /// Replaces both by a certificate of `issuer`. The file has it, `others` and the issuer's.
    pub fn renew_by(&mut self, issuer: &Authority, others: &str) {
        let made = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("valid");
        let key = rcgen::KeyPair::generate().expect("a key");
        self.pem = made.signed_by(&key, issuer).expect("signed").pem() + others + &issuer.pem();
        write_private(self.key(), key.serialize_pem());
        write_private(self.path(), &self.pem);
    }

    fn renew_with(&mut self, period: impl FnOnce(&mut rcgen::CertificateParams)) {
        let mut made = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("valid");
        period(&mut made);
        let key = rcgen::KeyPair::generate().expect("a key");
        self.pem = made.self_signed(&key).expect("signed").pem();
        write_private(self.key(), key.serialize_pem());
        write_private(self.path(), &self.pem);
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("certificate")
    }

    pub fn key(&self) -> PathBuf {
        self.dir.path().join("key")
    }

    /// The flags of a node that serves with it.
    pub fn flags(&self) -> [String; 4] {
        let text = |path: &Path| path.display().to_string();
        [
            "--tls-cert-file".to_owned(),
            text(&self.path()),
            "--tls-key-file".to_owned(),
            text(&self.key()),
        ]
    }

    /// A client that trusts the present certificate and no other.
    pub fn client(&self) -> reqwest::Client {
        let trusted = reqwest::Certificate::from_pem(self.pem.as_bytes()).expect("PEM");
        let client = client_builder().tls_certs_only([trusted]);
        client.build().expect("a client")
    }
}
