//! The audit log: the actions of administrators and operators, and all deletions.
//!
//! Invariant: every request that an admin key or the cluster secret authorized produces one line,
//! regardless of the log filter. So does every use of the scope `delete`, even without API keys. A
//! line never contains a secret or a body, so it has an id only if a URL names that id.
//!
//! A line is a JSON object:
//!
//! ```json
//! {"time_ms":1797857643123,"who":"key ops","from":"10.0.0.7","method":"POST","path":"/items",
//!  "status":200}
//! ```
//!
//! `who` is `key NAME`, `anonymous` on a service without keys, or `operator` for a command that has
//! the cluster's secret. `status` is null if the connection was cut before the answer: the request
//! may have had its effect.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use axum::http::Method;
use axum::http::request::Parts;
use serde::Serialize;

use headcount_model::{TenantItems, item_count};

/// The audit log's file, if one is configured.
#[derive(Debug, Clone, Default)]
pub struct AuditLog(Option<PathBuf>);

#[derive(Serialize)]
pub(crate) struct Line<'l> {
    pub time_ms: u64,
    pub who: &'l str,
    pub from: Option<IpAddr>,
    pub method: &'l str,
    pub path: &'l str,
    pub status: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voids: Option<&'l Voids>,
}

/// Maximum number of tenants listed in a line.
const TENANTS_MAX: usize = 100;

/// A summary of an acknowledged post of voids. Reaches the audit log as a response extension.
#[derive(Clone, Serialize)]
pub(crate) struct Voids {
    ids: usize,
    /// The number of ids per tenant, for the first [`TENANTS_MAX`] tenants.
    tenants: BTreeMap<String, usize>,
}

impl Voids {
    pub(crate) fn of(groups: &[TenantItems]) -> Self {
        let first = groups.iter().take(TENANTS_MAX);
        let each = first.map(|group| {
            (
                group.tenant.tenant().as_str().to_owned(),
                group.hashes.len(),
            )
        });
        Self {
            ids: item_count(groups),
            tenants: each.collect(),
        }
    }
}

impl AuditLog {
    /// Appends lines to the file at `path`. Without a path, there is no audit log.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn open(path: Option<PathBuf>) -> io::Result<Self> {
        if let Some(path) = &path {
            open(path)?;
        }
        Ok(Self(path))
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    pub(crate) fn note(&self, line: &Line<'_>) {
        let Some(path) = &self.0 else { return };
        let written = serde_json::to_vec(line).map_err(io::Error::from);
        let written = written.and_then(|mut line| {
            line.push(b'\n');
            // Reopen the file for each line, so that it can be rotated at any time. A single write
            // keeps the lines of several processes from interleaving.
            open(path)?.write_all(&line)
        });
        if let Err(error) = written {
            let path = path.display();
            tracing::error!(%path, %error, "line not written to the audit log");
        }
    }
}

/// If the request voids an id, returns its path with the id redacted: an id may be personal data.
pub(crate) fn without_voided_id(parts: &Parts) -> Option<String> {
    let (tenant, rest) = parts.uri.path().strip_prefix("/items/")?.split_once('/')?;
    let (kind, _) = rest.split_once('/')?;
    (parts.method == Method::DELETE).then(|| format!("/items/{tenant}/{kind}/(hidden)"))
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.append(true).create(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_one_object() {
        let line = Line {
            time_ms: 1,
            who: "key ops",
            from: Some([10, 0, 0, 7].into()),
            method: "GET",
            path: "/counts?tenant=a\n\"b",
            status: Some(200),
            voids: None,
        };
        let text = serde_json::to_string(&line).expect("JSON");
        assert_eq!(text.lines().count(), 1);
        let line: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(line["path"], "/counts?tenant=a\n\"b");
        assert_eq!(line["from"], "10.0.0.7");
        assert!(!AuditLog::default().is_on());
    }
}
