//! Settings for API keys and TLS.
//!
//! Invariant: a certificate and its key are set together.

#![allow(
    rustdoc::bare_urls,
    reason = "the documentation of a setting is also its help"
)]

use std::path::{Path, PathBuf};

use clap::Args;

use super::values::{self, Maybe, optional};
use super::{DataDirArgs, InvalidSetting};
use headcount_keys::KeyFile;
use headcount_model::KEYS_FILE;
use headcount_net::SocketAddress;

/// The certificate for HTTPS.
#[derive(Debug, Clone, Args)]
pub(crate) struct TlsArgs {
    /// PEM file with this node's HTTPS certificate, followed by its chain. Reloaded when it
    /// changes. The probe-listen address stays unencrypted.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = optional(values::path))]
    pub tls_cert_file: Maybe<PathBuf>,
    /// PEM file with the private key for tls-cert-file.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = optional(values::path))]
    pub tls_key_file: Maybe<PathBuf>,
}

impl TlsArgs {
    /// The URL for clients of a node that listens at `address`.
    pub(crate) fn url_at(&self, address: &SocketAddress) -> String {
        match (address, self.files()) {
            (SocketAddress::Tcp(address), Some(_)) => format!("https://{address}"),
            _ => address.url(),
        }
    }

    /// Checks the settings that depend on each other.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
        let (key, fault) = match (&self.tls_cert_file, &self.tls_key_file) {
            (Some(_), None) => ("tls-key-file", "it must be set with tls-cert-file"),
            (None, Some(_)) => ("tls-cert-file", "it must be set with tls-key-file"),
            _ => return Ok(()),
        };
        Err(InvalidSetting { key, fault })
    }

    /// The files of the certificate and its key, if there are any.
    pub(crate) fn files(&self) -> Option<(&Path, &Path)> {
        self.tls_cert_file
            .as_deref()
            .zip(self.tls_key_file.as_deref())
    }
}

/// Where the API keys of a service are.
#[derive(Debug, Args)]
pub(crate) struct KeysFileArgs {
    /// File of API keys, created by headcount key add and reloaded when it changes. For serve, the
    /// default is KEYS in the data directory.
    #[arg(long, env, value_name = "FILE", default_value = "",
          value_parser = optional(values::path))]
    pub keys_file: Maybe<PathBuf>,
}

/// Where a command finds API keys.
#[derive(Debug, Args)]
pub(crate) struct KeysPlaceArgs {
    /// Data directory of the service. Defaults to ./headcount-data, if a service is running there.
    #[arg(long, env, value_name = "DIRECTORY", default_value = "",
          value_parser = optional(values::directory))]
    pub data_dir: Maybe<PathBuf>,
    /// The keys file, if outside the data directory.
    #[command(flatten)]
    pub keys: KeysFileArgs,
}

impl KeysFileArgs {
    /// The configured keys file, or else the default file in `dir`.
    pub(crate) fn file_of(&self, dir: &DataDirArgs) -> KeyFile {
        let named = self.keys_file.clone();
        KeyFile::new(named.unwrap_or_else(|| dir.data_dir.join(KEYS_FILE)))
    }
}
