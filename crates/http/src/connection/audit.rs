//! The audit log: what administrators and operators did, and who took something back.
//!
//! Invariant: each request that an administrator's key or the cluster's secret allowed has one
//! line, whatever the log filter is. So has each use of the scope `delete`, also without keys. A
//! line has no secret, no body and no id of a void.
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

/// Where the lines go.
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

/// The most tenants that a line names.
const TENANTS_MAX: usize = 100;

/// What an acknowledged post has voided. Its response carries this to its line.
#[derive(Clone, Serialize)]
pub(crate) struct Voids {
    ids: usize,
    /// The ids of the first tenants.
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
            // Opened for each line, so that the file can be moved away at any time. One write, so
            // that lines of several processes do not mix.
            open(path)?.write_all(&line)
        });
        if let Err(error) = written {
            let path = path.display();
            tracing::error!(%path, %error, "line not written to the audit log");
        }
    }
}

/// The path of a request that voids an id, as logs have it: an id may be personal data.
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
