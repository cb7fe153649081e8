//! `closing.json`: the parameters of a closing, and the hashes that chain it to the one before.
//!
//! Invariant: any changed byte is detected. `checksum` is the SHA-256 of the file with that field
//! empty. It protects the last closing, whose hash no later closing records yet.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use data_encoding::HEXLOWER;
use jiff::Timestamp;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use super::charge::{Charge, ChargeMeasure};
use headcount_model::shell_flag;

/// The format that is written, and the latest that is read.
///
/// | version | adds |
/// |---|---|
/// | 2 | the index, measures and final periods |
/// | 3 | periods that lack meters of earlier periods |
/// | 4 | memo entries, and `ignores_other_meters` |
pub(crate) const VERSION: u32 = 4;

/// The tenants of a folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FolderTenants {
    /// A single tenant.
    Tenant(String),
    /// The tenants whose names have this prefix; all tenants if the prefix is empty.
    Prefix(String),
}

impl FolderTenants {
    /// Whether any name is in both selections.
    pub(crate) fn overlap(&self, other: &Self) -> bool {
        let contains = |outer: &Self, inner: &Self| match (outer, inner) {
            (Self::Prefix(prefix), Self::Prefix(name) | Self::Tenant(name)) => {
                name.starts_with(prefix)
            }
            (Self::Tenant(_), _) => outer == inner,
        };
        contains(self, other) || contains(other, self)
    }
}

impl fmt::Display for FolderTenants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tenant(name) => f.write_str(&shell_flag("--tenant", name)),
            Self::Prefix(prefix) if prefix.is_empty() => f.write_str("all tenants"),
            Self::Prefix(prefix) => f.write_str(&shell_flag("--prefix", prefix)),
        }
    }
}

/// The period that a closing bills. Later adjustments use the same meters and dimensions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// The start in RFC 3339, with the offset of the folder's zone.
    pub from: String,
    /// The exclusive end.
    pub to: String,
    /// What is billed: the texts of [charges](Charge).
    pub meters: Vec<String>,
    /// The dimensions by which totals are grouped.
    pub by: Vec<String>,
    /// Whether `latest` skips cancellations. In a period that 0.11 has closed, they report 0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_cancellations: bool,
}

/// Parses a period boundary that has already been validated.
pub(crate) fn instant(boundary: &str) -> Timestamp {
    boundary.parse().unwrap_or_default()
}

impl Period {
    pub(crate) fn charges(&self) -> impl Iterator<Item = Charge<'_>> {
        // The charges were validated when the flags or the manifest were read.
        self.meters.iter().flat_map(|text| Charge::parse(text))
    }

    pub(crate) fn has_only_sums(&self) -> bool {
        self.charges()
            .all(|charge| charge.measure == ChargeMeasure::Sum)
    }

    pub(crate) fn bills(&self, charge: &str) -> bool {
        self.meters.iter().any(|text| text == charge)
    }

    /// The meters that the period bills, with any measure.
    pub(crate) fn meter_names(&self) -> BTreeSet<&str> {
        self.charges().map(|charge| charge.meter).collect()
    }

    /// The name of the closing's directory, which sorts by time and is valid on Windows.
    pub(crate) fn name(&self) -> String {
        format!("{:.3}", instant(&self.to)).replace(':', "")
    }
}

/// The content of `closing.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosingManifest {
    /// The version of the format.
    pub version: u32,
    /// The period that is closed.
    #[serde(flatten)]
    pub period: Period,
    /// The folder's time zone.
    pub tz: String,
    /// The folder's tenants.
    #[serde(flatten)]
    pub tenants: FolderTenants,
    /// The meters that are free in each period that does not bill them, including stopped meters.
    #[serde(default)]
    pub ignored_meters: Vec<String>,
    /// Whether every meter is free in each period that does not bill it.
    #[serde(default)]
    pub ignores_other_meters: bool,
    /// The periods that end by this time are final after this closing.
    #[serde(default)]
    pub final_before: Option<String>,
    /// The id of the service that was read, if the run has learnt it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// When the run started, in RFC 3339.
    pub closed_at: String,
    /// Tenants that were found erased. Their periods up to this one are final.
    pub erased: Vec<String>,
    /// Tenants that kept changing, and are closed as last read.
    pub busy: Vec<String>,
    /// Tenants whose losses `--refund-missing` has accepted.
    pub missing: Vec<String>,
    /// The SHA-256 of each other file, in hex.
    pub files: BTreeMap<String, String>,
    /// The SHA-256 of the previous `closing.json`.
    pub previous: Option<String>,
}

#[derive(Serialize)]
struct Sealed<'a> {
    #[serde(flatten)]
    manifest: &'a ClosingManifest,
    checksum: &'a str,
}

/// The fields that all format versions share.
#[derive(Deserialize)]
struct Head {
    version: u32,
    checksum: String,
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, bytes).as_ref())
}

impl ClosingManifest {
    /// Whether a period that ends at `to` is final after this closing.
    pub(crate) fn is_final(&self, to: &str) -> bool {
        self.final_before.as_deref().map(instant) >= Some(instant(to))
    }

    pub(crate) fn has_index(&self) -> bool {
        self.version > 1
    }

    /// Whether the closing lists estimates and carries without billing them.
    pub(crate) fn has_memos(&self) -> bool {
        self.version > 3
    }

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
        let text = str::from_utf8(bytes).map_err(|error| changed(&error))?;
        let Head { version, checksum } =
            serde_json::from_str(text).map_err(|error| changed(&error))?;
        if text.contains('\r') {
            return Err(changed(
                &"its line ends became CRLF, as in a checkout without .gitattributes",
            ));
        } else if sha256(text.replace(&checksum, "").as_bytes()) != checksum {
            return Err(changed(&"its checksum differs"));
        } else if version > VERSION {
            return Err(format!(
                "it has format {version}, which needs a later release"
            ));
        }
        let manifest: Self = serde_json::from_str(text).map_err(|error| changed(&error))?;
        for boundary in [&manifest.period.from, &manifest.period.to]
            .into_iter()
            .chain(&manifest.final_before)
        {
            boundary
                .parse::<Timestamp>()
                .map_err(|error| changed(&error))?;
        }
        for text in &manifest.period.meters {
            Charge::parse(text).map_err(|why| changed(&why))?;
        }
        Ok(manifest)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(crate) fn manifest(from: &str, to: &str) -> ClosingManifest {
        ClosingManifest {
            version: VERSION,
            period: Period {
                skips_cancellations: false,
                from: from.to_owned(),
                to: to.to_owned(),
                meters: vec!["tokens".to_owned()],
                by: vec!["model".to_owned()],
            },
            tz: "Europe/Berlin".to_owned(),
            tenants: FolderTenants::Prefix("eu-".to_owned()),
            ignored_meters: Vec::new(),
            ignores_other_meters: false,
            final_before: None,
            service: None,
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
            version in 1..=VERSION,
        ) {
            let mut written = manifest("2025-05-01T00:00:00+02:00", "2025-06-01T00:00:00.250Z");
            (written.tenants, written.erased) = (FolderTenants::Tenant(name.clone()), vec![name]);
            written.version = version;
            let mut bytes = written.encode();
            prop_assert_eq!(ClosingManifest::decode(&bytes), Ok(written));
            *at.get_mut(&mut bytes) ^= flip;
            prop_assert!(ClosingManifest::decode(&bytes).is_err());
        }
    }
}
