//! `closing.json`: the parameters of a closing, and the hashes that chain it to the one before.
//!
//! Invariant: a changed byte is noticed. `checksum` is the SHA-256 of the file with that field's
//! text left out, so that the last closing, which no other one hashes, is covered too.

use std::collections::BTreeMap;
use std::fmt;

use data_encoding::HEXLOWER;
use jiff::Timestamp;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The format that is written, and the latest that is read.
pub(crate) const VERSION: u32 = 1;

/// The tenants of a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tenants {
    /// This one.
    Tenant(String),
    /// Those whose names begin so; all if it is empty.
    Prefix(String),
}

impl fmt::Display for Tenants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant(name) => write!(f, "--tenant {name:?}"),
            Self::Prefix(prefix) if prefix.is_empty() => f.write_str("all tenants"),
            Self::Prefix(prefix) => write!(f, "--prefix {prefix:?}"),
        }
    }
}

/// What one closing adds to the books. Its adjustments keep these meters and dimensions for ever.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Period {
    /// Its beginning in RFC 3339, with the offset of the folder's zone.
    pub from: String,
    /// Its end, which is excluded.
    pub to: String,
    /// The meters that are billed.
    pub meters: Vec<String>,
    /// The dimensions by which totals are grouped.
    pub by: Vec<String>,
}

/// A boundary of a period that was checked.
pub(crate) fn instant(boundary: &str) -> Timestamp {
    boundary.parse().unwrap_or_default()
}

impl Period {
    /// The name of its closing's folder, which sorts by time and is valid on Windows.
    pub(crate) fn name(&self) -> String {
        format!("{:.3}", instant(&self.to)).replace(':', "")
    }
}

/// The content of `closing.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Manifest {
    /// The version of the format.
    pub version: u32,
    /// What it closes.
    #[serde(flatten)]
    pub period: Period,
    /// The folder's time zone.
    pub tz: String,
    /// The folder's tenants.
    #[serde(flatten)]
    pub tenants: Tenants,
    /// When it began, in RFC 3339.
    pub closed_at: String,
    /// Tenants that were found erased. Their periods up to this one are final.
    pub erased: Vec<String>,
    /// Tenants that kept changing, and are closed as last read.
    pub busy: Vec<String>,
    /// Tenants whose losses `--refund-missing` has accepted.
    pub missing: Vec<String>,
    /// The SHA-256 of each other file, in hex.
    pub files: BTreeMap<String, String>,
    /// That of the previous `closing.json`.
    pub previous: Option<String>,
}

#[derive(Serialize)]
struct Sealed<'a> {
    #[serde(flatten)]
    manifest: &'a Manifest,
    checksum: &'a str,
}

/// What every version has.
#[derive(Deserialize)]
struct Head {
    version: u32,
    checksum: String,
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, bytes).as_ref())
}

impl Manifest {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let with = |checksum: &str| {
            let sealed = Sealed {
                manifest: self,
                checksum,
            };
            // Serializing fails only for maps with keys that are not strings.
            (serde_json::to_string_pretty(&sealed).unwrap_or_default() + "\n").into_bytes()
        };
        with(&sha256(&with("")))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let changed = |why: &dyn fmt::Display| format!("it was changed ({why})");
        let text = str::from_utf8(bytes).map_err(|it| changed(&it))?;
        let Head { version, checksum } = serde_json::from_str(text).map_err(|it| changed(&it))?;
        if sha256(text.replace(&checksum, "").as_bytes()) != checksum {
            return Err(changed(&"its checksum differs"));
        } else if version > VERSION {
            return Err(format!(
                "it has format {version}, which needs a later release"
            ));
        }
        let manifest: Self = serde_json::from_str(text).map_err(|it| changed(&it))?;
        for boundary in [&manifest.period.from, &manifest.period.to] {
            boundary.parse::<Timestamp>().map_err(|it| changed(&it))?;
        }
        Ok(manifest)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn manifest(from: &str, to: &str) -> Manifest {
        Manifest {
            version: VERSION,
            period: Period {
                from: from.to_owned(),
                to: to.to_owned(),
                meters: vec!["tokens".to_owned()],
                by: vec!["model".to_owned()],
            },
            tz: "Europe/Berlin".to_owned(),
            tenants: Tenants::Prefix("eu-".to_owned()),
            closed_at: to.to_owned(),
            erased: Vec::new(),
            busy: Vec::new(),
            missing: Vec::new(),
            files: BTreeMap::new(),
            previous: None,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_manifest_is_read_again_unless_a_byte_changes(
            name in "\\PC{1,9}", at: prop::sample::Index, flip in 1..=255_u8,
        ) {
            let mut written = manifest("2025-05-01T00:00:00+02:00", "2025-06-01T00:00:00.250Z");
            (written.tenants, written.erased) = (Tenants::Tenant(name.clone()), vec![name]);
            let mut bytes = written.encode();
            prop_assert_eq!(Manifest::decode(&bytes), Ok(written));
            *at.get_mut(&mut bytes) ^= flip;
            prop_assert!(Manifest::decode(&bytes).is_err());
        }
    }
}
