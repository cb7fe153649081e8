//! Parsers for setting values, including the files that settings name.
//!
//! Invariant: an error completes "the value is wrong:" and shows nothing of a secret or of a file's
//! content.

use std::fmt::Display;
use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::url_list;
use crate::telemetry::LogFormat;
use headcount_auth::ClusterSecret;
use headcount_client::NodeUrl;
use headcount_log_amqp::QueueType;
use headcount_model::BYTE_ORDER_MARK;
use headcount_net::SocketAddress;
use headcount_replication::{CounterHistory, CounterName};

/// An `Option` parsed from a single, possibly empty value. The alias keeps clap's derive from
/// treating the field as an optional argument.
pub(super) type Maybe<T> = Option<T>;
/// A `Vec` parsed from a single value. The alias keeps clap's derive from treating the field as a
/// repeated argument.
pub(super) type ValueList<T> = Vec<T>;

/// Byte order marks of UTF-16.
const UTF_16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// The permissions of users who are neither the owner of a file nor in its group.
const OTHERS: u32 = 0o007;

/// A file's parsed content, with the path for reloading.
#[derive(Debug, Clone, Default)]
pub(crate) struct FromFile<T> {
    /// Empty if the setting names no file.
    pub path: String,
    /// The content at startup.
    pub content: T,
}

/// Wraps a file parser so that the result includes the path.
pub(super) fn from_file<T: 'static, E: 'static>(
    parse: impl Fn(&str) -> Result<T, E> + Clone + Send + Sync + 'static,
) -> impl Fn(&str) -> Result<FromFile<T>, E> + Clone + Send + Sync + 'static {
    move |path| {
        let content = parse(path)?;
        let path = path.to_owned();
        Ok(FromFile { path, content })
    }
}

/// A parsed setting, or an error message.
pub(crate) type ParsedSetting<T> = Result<T, &'static str>;

/// Wraps a parser so that empty text yields `None`.
pub(super) fn optional<T, E>(
    parse: fn(&str) -> Result<T, E>,
) -> impl Fn(&str) -> Result<Option<T>, E> + Clone + Send + Sync + 'static
where
    T: 'static,
    E: 'static,
{
    move |text| (!text.is_empty()).then(|| parse(text)).transpose()
}

pub(crate) fn address(text: &str) -> ParsedSetting<SocketAddress> {
    text.parse().map_err(|_| {
        "it must be an address and port such as 127.0.0.1:3000 or [::1]:3000, or unix:/path of a \
         socket"
    })
}

pub(super) fn directory(text: &str) -> ParsedSetting<PathBuf> {
    (!text.is_empty())
        .then(|| PathBuf::from(text))
        .ok_or("it must be the path of a directory")
}

pub(super) fn path(text: &str) -> ParsedSetting<PathBuf> {
    Ok(PathBuf::from(text))
}

/// Parses the URL at which other nodes reach this one.
pub(super) fn node_url(text: &str) -> ParsedSetting<String> {
    const FORM: &str = "it must be a URL such as http://host:3001, or unix:/path of a socket";
    // The URL is announced verbatim, and earlier releases require the scheme.
    let NodeUrl { base, socket } = NodeUrl::parse_with_scheme(text).map_err(|_| FORM)?;
    if socket.is_some() {
        return Ok(text.to_owned());
    }
    let host = base.host_str().unwrap_or_default();
    let address: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    if address.is_some_and(|address| address.is_unspecified()) || host.contains('*') {
        return Err("it must name one host that other nodes can reach, not all interfaces");
    }
    let is_bare = base.path().trim_matches('/').is_empty()
        && base.query().is_none()
        && base.fragment().is_none();
    if is_bare && base.port() != Some(0) {
        Ok(text.to_owned())
    } else {
        Err("it must have the node's port, and nothing after it")
    }
}

/// Parses a counter name. Rejects `local`, the name that `serve` records in its data directory.
pub(crate) fn counter(text: &str) -> ParsedSetting<CounterName> {
    CounterName::new(text)
        .filter(|name| name.as_str() != "local")
        .ok_or("it must be a name such as c1: up to 64 letters, digits, - and _")
}

/// The error message for an invalid `counters` setting.
pub(super) const COUNTERS: &str = "it must be distinct counter names of letters, digits, - and _, \
                                   separated by commas, such as c1,c2,c3";

pub(super) fn counters_or_none(text: &str) -> ParsedSetting<CounterHistory> {
    if text.is_empty() {
        return Ok(CounterHistory::default());
    }
    CounterHistory::parse(text)
        .filter(|history| {
            history
                .present()
                .iter()
                .all(|name| name.as_str() != "local")
        })
        .ok_or(COUNTERS)
}

/// Parses a prefix or a cluster id: AMQP limits names to 255 bytes, and the broker reserves `amq.`
/// for itself.
pub(super) fn word(text: &str) -> ParsedSetting<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let fits = (1..=64).contains(&text.len()) && text.bytes().all(is_plain);
    (fits && !text.starts_with("amq."))
        .then(|| text.to_owned())
        .ok_or("it must be 1 to 64 letters, digits, -, _ and ., not starting with amq.")
}

pub(super) fn queue_type(text: &str) -> ParsedSetting<QueueType> {
    match text {
        "quorum" => Ok(QueueType::Quorum),
        "classic" => Ok(QueueType::Classic),
        _ => Err("it must be quorum or classic"),
    }
}

pub(super) fn log_format(text: &str) -> ParsedSetting<LogFormat> {
    match text {
        "auto" => Ok(LogFormat::Auto),
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err("it must be auto, text or json"),
    }
}

/// Parses origins: scheme, host and port each, or `*`, or `null`.
pub(super) fn origins(text: &str) -> ParsedSetting<Vec<String>> {
    let is_origin = |text: &str| {
        let address = text.split_once("://").map(|(_, address)| address);
        matches!(text, "*" | "null") || address.is_some_and(is_host)
    };
    list(text, is_origin).ok_or(
        "it must be origins without a path, separated by commas, such as \
         https://app.example,http://localhost:5173; or *",
    )
}

pub(super) fn hosts(text: &str) -> ParsedSetting<Vec<String>> {
    list(text, is_host).ok_or(
        "it must be host names without a port, separated by commas, such as counts.example; or *",
    )
}

fn is_host(text: &str) -> bool {
    let is_part =
        |letter: char| !letter.is_whitespace() && !matches!(letter, '/' | '?' | '#' | '@');
    !text.is_empty() && text.chars().all(is_part)
}

/// Splits a comma-separated list and checks each part with `must_be`. An empty text is an empty
/// list.
fn list(text: &str, must_be: impl Fn(&str) -> bool) -> Option<Vec<String>> {
    let parts = text.split(',').map(str::trim).filter(|_| !text.is_empty());
    parts
        .map(|part| must_be(part).then(|| part.to_owned()))
        .collect()
}

/// Parses URLs with passwords, separated by commas or line ends.
pub(super) fn urls<T: FromStr<Err: Display>>(text: &str) -> Result<Vec<T>, String> {
    if let Some(mistake) = text.lines().find_map(url_list::mistake) {
        return Err(mistake.to_owned());
    }
    text.lines()
        .flat_map(url_list::parts)
        .map(|part| part.parse().map_err(|error: T::Err| error.to_string()))
        .collect()
}

/// Reads URLs from the file at `path`. An empty path has none.
pub(super) fn url_file<T: FromStr<Err: Display>>(path: &str) -> Result<Vec<T>, String> {
    if path.is_empty() {
        return Ok(Vec::new());
    }
    let urls = urls(&read(path)?)?;
    if urls.is_empty() {
        Err("it contains no URL".to_owned())
    } else {
        Ok(urls)
    }
}

/// Reads URLs with passwords like [`url_file`], but from a file that is private.
pub(super) fn private_url_file<T: FromStr<Err: Display>>(path: &str) -> Result<Vec<T>, String> {
    if !path.is_empty() {
        check_private(path)?;
    }
    url_file(path)
}

/// Refuses a secret file that is open to all users. Group access is allowed, because the operator
/// controls the group's members.
pub(crate) fn check_private(path: impl AsRef<Path>) -> Result<(), String> {
    let found = fs::metadata(&path).map_err(|error| error.to_string())?;
    match found.mode() & OTHERS {
        0 => Ok(()),
        _ => Err(format!(
            "it is a secret that every user of this machine can read; make {} belong to the user \
             of the service, with mode 0600",
            path.as_ref().display()
        )),
    }
}

/// Reads the secret in the file at `path`.
pub(super) fn secret(path: &str) -> Result<ClusterSecret, String> {
    check_private(path)?;
    ClusterSecret::new(&read(path)?).map_err(|error| format!("the secret {error}"))
}

/// Reads and checks PEM certificates. Without the check, an invalid file would only show as a
/// broker that can't be reached.
pub(super) fn certificates(path: &str) -> Result<String, String> {
    let text = read(path)?;
    let mut count = 0;
    for certificate in CertificateDer::pem_slice_iter(text.as_bytes()) {
        certificate.map_err(|error| error.to_string())?;
        count += 1;
    }
    match count {
        0 => Err("it contains no PEM certificate".to_owned()),
        _ => Ok(text),
    }
}

/// Reads a text file, without a byte order mark.
pub(super) fn read(path: &str) -> Result<String, String> {
    let bytes = fs::read(path).map_err(|error| error.to_string())?;
    if UTF_16_MARKS.iter().any(|mark| bytes.starts_with(mark)) {
        return Err("it is UTF-16; save it as UTF-8".to_owned());
    }
    let text = String::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned())?;
    Ok(text.trim_start_matches(BYTE_ORDER_MARK).to_owned())
}
