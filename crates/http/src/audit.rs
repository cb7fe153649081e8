//! The audit log: what administrators and operators did.
//!
//! Invariant: each request that an administrator's key or the cluster's secret allowed has one
//! line, whatever the log filter is. A line has no secret and no body.
//!
//! A line is a JSON object:
//!
//! ```json
//! {"time_ms":1797857643123,"who":"key ops","from":"10.0.0.7","method":"POST","path":"/items",
//!  "status":200}
//! ```
//!
//! `who` is `key NAME`, or `operator` for a command that has the cluster's secret. `status` is null
//! if the connection was cut before the answer: the request may have had its effect.

use std::fs::File;
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use axum::http::{Method, StatusCode};
use serde::Serialize;

use super::caller::Caller;
use headcount_keys::hide_keys;
use headcount_runtime::clock::now_ms;

/// A request that is audited. Its line is written when it is dropped, answered or not.
pub(super) struct Audited {
    caller: Caller,
    who: String,
    method: Method,
    path: String,
    status: Option<u16>,
}

impl Audited {
    pub(super) fn new(caller: &Caller, who: String, method: &Method, path: String) -> Self {
        Self {
            caller: caller.clone(),
            who,
            method: method.clone(),
            path,
            status: None,
        }
    }

    pub(super) fn answered(mut self, status: StatusCode) {
        self.status = Some(status.as_u16());
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        if let Some(log) = self.caller.audit_log() {
            log.note(self);
        }
    }
}

/// Where the lines go.
#[derive(Debug, Default)]
pub struct AuditLog(Option<PathBuf>);

#[derive(Serialize)]
struct Line<'l> {
    time_ms: u64,
    who: &'l str,
    from: Option<IpAddr>,
    method: &'l str,
    path: &'l str,
    status: Option<u16>,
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

    pub(super) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    fn note(&self, audited: &Audited) {
        let Some(path) = &self.0 else { return };
        let line = Line {
            time_ms: now_ms(),
            who: &audited.who,
            from: audited.caller.address(),
            method: audited.method.as_str(),
            path: &hide_keys(&audited.path),
            status: audited.status,
        };
        let written = serde_json::to_vec(&line).map_err(io::Error::from);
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
        };
        let text = serde_json::to_string(&line).expect("JSON");
        assert_eq!(text.lines().count(), 1);
        let line: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(line["path"], "/counts?tenant=a\n\"b");
        assert_eq!(line["from"], "10.0.0.7");
        assert!(!AuditLog::default().is_on());
    }
}
