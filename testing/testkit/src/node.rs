//! A `headcount serve` process, and an HTTP client for it.
//!
//! Invariant: every request and every wait has a limit.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::{Deref, DerefMut, Range};
use std::path::{Path, PathBuf};
use std::process::Command;

use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::ports;
pub use crate::process::Ran;
use crate::process::{self, Process};
pub use crate::wait::TEST_TIMEOUT;

/// The program, without settings from the environment.
pub fn headcount() -> Command {
    // Cargo sets this variable for tests of the program, but not for the examples of a library.
    match std::env::var_os("CARGO_BIN_EXE_headcount") {
        Some(program) => process::command(program),
        None => process::command(last_built()),
    }
}

#[track_caller]
fn last_built() -> PathBuf {
    let program = process::builds().join("debug/headcount");
    assert!(program.exists(), "no {program:?}: run cargo build first");
    program
}

/// Runs a command of the program and waits for its end.
#[track_caller]
pub fn run(args: &[&str]) -> Ran {
    process::run(headcount().args(args), "")
}

/// A local address on which nothing listens.
pub fn free_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], ports::free_port()))
}

/// A builder for clients. A TLS provider is installed, because the client requires one even if it
/// is not used.
pub fn client_builder() -> reqwest::ClientBuilder {
    #[expect(deprecated, reason = "ring builds much faster than aws-lc-rs")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    reqwest::Client::builder().timeout(TEST_TIMEOUT)
}

/// A running node. It is killed when it is dropped.
pub struct Node {
    process: Process,
    url: String,
    /// The prefix of all paths. For a socket, any host name works.
    base: String,
    data_dir: PathBuf,
    /// The directory of the logs, and of the data if the node has no other directory.
    dirs: Vec<TempDir>,
    http: reqwest::Client,
    restart_env: &'static [(&'static str, &'static str)],
}

impl Node {
    /// Starts a node with a new data directory.
    pub fn start(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let data_dir = dir.path().join("data");
        Self::start_by(headcount(), &data_dir, flags, dir)
    }

    /// The same with [`process::MANY_CORES`], which also applies after a restart.
    pub fn start_with_many_cores(flags: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut command = headcount();
        command.envs(process::MANY_CORES);
        let mut node = Self::start_by(command, &dir.path().join("data"), flags, dir);
        node.restart_env = &process::MANY_CORES;
        node
    }

    /// Starts a node with an existing data directory and waits until it listens.
    pub fn start_in(data_dir: &Path, flags: &[&str]) -> Self {
        Self::start_with(headcount(), data_dir, flags)
    }

    /// The same for a command with a given environment.
    pub fn start_with(command: Command, data_dir: &Path, flags: &[&str]) -> Self {
        Self::start_by(
            command,
            data_dir,
            flags,
            tempfile::tempdir().expect("a directory"),
        )
    }

    /// Starts a node under a limit of the shell's `ulimit`.
    pub fn start_limited(data_dir: &Path, limit: &str, flags: &[&str]) -> Self {
        let mut shell = process::command("sh");
        // The signal is ignored, so that a write beyond the file size limit fails instead.
        let script = format!("trap '' XFSZ; ulimit {limit}; exec \"$0\" \"$@\"");
        shell.args(["-c", &script]).arg(headcount().get_program());
        Self::start_with(shell, data_dir, flags)
    }

    fn start_by(mut command: Command, data_dir: &Path, flags: &[&str], dir: TempDir) -> Self {
        command
            .args(["serve", "--data-dir"])
            .arg(data_dir)
            .args(flags);
        if !flags.contains(&"--log") {
            command.args(["--log", "warn"]);
        }
        if !flags.contains(&"--listen") {
            command.args(["--listen", "127.0.0.1:0"]);
        }
        let mut process = Process::start("node", command, dir.path());
        let url = process.url();
        let (client, base) = match url.strip_prefix("unix:") {
            Some(path) => (client_builder().unix_socket(path), "http://localhost"),
            None => (client_builder(), &*url),
        };
        Self {
            process,
            base: base.to_owned(),
            url,
            data_dir: data_dir.to_owned(),
            dirs: vec![dir],
            http: client.build().expect("a client"),
            restart_env: &[],
        }
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Kills the node by `kill -9` if it runs, and starts it again with the same data directory.
    pub fn kill_and_restart(&mut self, flags: &[&str]) {
        if self.runs() {
            self.kill();
        }
        let mut command = headcount();
        command.envs(self.restart_env.iter().copied());
        let mut next = Self::start_with(command, &self.data_dir, flags);
        next.restart_env = self.restart_env;
        next.dirs.append(&mut self.dirs);
        *self = next;
    }

    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.base))
    }

    /// Sends raw bytes, and reads until the node closes the connection or `until` has arrived.
    pub fn send_raw(&self, sent: &[u8], until: &str) -> (TcpStream, String) {
        let address = self.url.trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).expect("connected");
        stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("set");
        stream.write_all(sent).expect("sent");
        let mut text = String::new();
        let mut buffer = [0; 4096];
        while !text.contains(until) {
            match stream.read(&mut buffer).expect("an answer in time") {
                0 => break,
                read => text.push_str(&String::from_utf8_lossy(&buffer[..read])),
            }
        }
        (stream, text)
    }

    pub async fn get(&self, path: &str) -> ApiResponse {
        ApiResponse::of(self.request(Method::GET, path)).await
    }

    /// Posts a JSON body.
    pub async fn post(&self, body: &Value) -> ApiResponse {
        self.post_as(Some("application/json"), body.to_string())
            .await
    }

    pub async fn post_as(&self, kind: Option<&str>, body: impl Into<reqwest::Body>) -> ApiResponse {
        let mut request = self.request(Method::POST, "/items").body(body);
        if let Some(kind) = kind {
            request = request.header("Content-Type", kind);
        }
        ApiResponse::of(request).await
    }

    /// The count of a tenant, which must be exact.
    pub async fn count(&self, tenant: &str) -> u64 {
        let answer = self.get(&format!("/items/{tenant}/count")).await;
        assert_eq!(answer.status, 200, "{}", answer.json);
        assert_eq!(answer.json["tenant"], json!(tenant));
        assert_eq!(answer.json["exact"], json!(true));
        answer.json["count"].as_u64().expect("a number")
    }
}

impl Deref for Node {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

/// A response. If its body is JSON, it is parsed.
#[derive(Debug)]
pub struct ApiResponse {
    pub status: StatusCode,
    pub headers: reqwest::header::HeaderMap,
    pub text: String,
    pub json: Value,
}

impl ApiResponse {
    pub async fn of(request: RequestBuilder) -> Self {
        Self::try_of(request).await.expect("an answer")
    }

    pub async fn try_of(request: RequestBuilder) -> reqwest::Result<Self> {
        let response = request.send().await?;
        let status = response.status();
        let headers = response.headers().clone();
        let text = response.text().await?;
        let json = serde_json::from_str(&text).unwrap_or_default();
        Ok(Self {
            status,
            headers,
            text,
            json,
        })
    }

    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |value| value.to_str().expect("text"))
    }

    /// Asserts that the response is a problem of this status and type, in the form that all
    /// problems have.
    #[track_caller]
    pub fn assert_problem(&self, status: u16, kind: &str) {
        assert_eq!(self.status, status, "{}", self.text);
        assert_eq!(self.header("content-type"), "application/problem+json");
        assert_eq!(self.json["type"], format!("urn:headcount:problem:{kind}"));
        assert_eq!(self.json["status"], status);
        for field in ["title", "detail"] {
            let text = self.json[field].as_str().unwrap_or_default();
            assert!(!text.is_empty(), "{field} is missing in {}", self.text);
        }
        assert!(status != 503 || !self.header("retry-after").is_empty());
    }
}

/// `count` items of one tenant, with consecutive ids from `first`.
pub fn items(tenant: &str, first: u64, count: u64) -> Value {
    let items = (first..first + count).map(|id| json!({"id": id.to_string(), "tenant": tenant}));
    Value::Array(items.collect())
}

/// Items of the tenant `a` with these ids, one JSON object per line.
pub fn lines(ids: Range<u32>) -> String {
    ids.map(|id| format!("{{\"id\":\"{id}\",\"tenant\":\"a\"}}\n"))
        .collect()
}
