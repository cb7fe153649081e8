//! The address of a node, and how to connect to it.
//!
//! Invariant: a request to this machine never goes through a proxy, and no request follows a
//! redirect.

use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use reqwest::{Client, ClientBuilder, Url};

use super::ClientError;
use headcount_net::SocketAddress;

/// Timeout of connecting. Each address of a name gets an equal part of it.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// What people put between several addresses.
pub(super) const SEPARATORS: [char; 2] = [',', ';'];

/// The address of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeUrl {
    /// The base URL. It ends with a slash, so that paths can be joined to it.
    pub base: Url,
    /// The path of the Unix socket, if the node listens on one.
    pub socket: Option<PathBuf>,
}

impl NodeUrl {
    /// Parses `http://…`, `https://…`, `unix:/path`, or an address without a scheme, such as
    /// `localhost:3000`: that is HTTP, or HTTPS at port 443.
    pub fn parse(text: &str) -> Result<Self, ClientError> {
        Self::parse_with_scheme(text).or_else(|wrong| {
            let whole = implied_scheme(text).map(|scheme| format!("{scheme}://{text}"));
            let parsed = whole.and_then(|whole| Self::parse_with_scheme(&whole).ok());
            parsed.ok_or(wrong)
        })
    }

    /// Parses only `http://…`, `https://…` or `unix:/path`.
    pub fn parse_with_scheme(text: &str) -> Result<Self, ClientError> {
        let wrong = || ClientError::Url(without_login(text));
        let socket = match text.parse() {
            Ok(SocketAddress::Unix(path)) => Some(path),
            _ => None,
        };
        let url = match socket {
            Some(_) => "http://localhost",
            None => text.trim_end_matches('/'),
        };
        // Without the final slash, joining would replace the last segment of the path.
        let base = Url::parse(&format!("{url}/")).map_err(|_| wrong())?;
        let names_several = base
            .host_str()
            .is_some_and(|host| host.contains(SEPARATORS))
            || base.path().contains(SEPARATORS) && base.path().contains("://");
        match base.scheme() {
            "http" | "https" if !names_several => Ok(Self { base, socket }),
            _ => Err(wrong()),
        }
    }

    /// Whether the URL has a user or password, which occupy the `Authorization` header.
    #[must_use]
    pub fn has_login(&self) -> bool {
        self.base.authority().contains('@')
    }

    /// Returns a builder for clients of this address.
    pub fn client(&self) -> ClientBuilder {
        let builder = Client::builder()
            .connect_timeout(CONNECT_TIMEOUT)
            // A redirect can turn a POST into a GET, which loses its body.
            .redirect(reqwest::redirect::Policy::none());
        match &self.socket {
            Some(path) => builder.unix_socket(path.clone()).no_proxy(),
            None if is_this_machine(self.base.host_str().unwrap_or_default()) => builder.no_proxy(),
            None => builder,
        }
    }
}

/// Hides all that may be a user or a password in a text that is not a valid URL.
fn without_login(text: &str) -> String {
    let Some((login, rest)) = text.rsplit_once('@') else {
        return text.to_owned();
    };
    match login.split_once("://") {
        Some((scheme, hidden)) if !scheme.contains(':') => {
            // The error's advice depends on whether the text is a list.
            let more = if hidden.contains("://") { ",***" } else { "" };
            format!("{scheme}://***{more}@{rest}")
        }
        _ => format!("***@{rest}"),
    }
}

/// The scheme of a text that begins with a host. A path, a number or a single word is more likely a
/// mistake, and must not be sent an API key.
fn implied_scheme(text: &str) -> Option<&'static str> {
    let authority = text.split('/').next()?;
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port.parse::<u16>().ok()?)),
        _ => (authority, None),
    };
    match port {
        _ if host == "unix" || host.starts_with('.') => None,
        Some(443) => Some("https"),
        Some(_) => Some("http"),
        None => (host == "localhost" || host.contains(['.', '['])).then_some("http"),
    }
}

/// Builds a client. On a machine without certificate authorities it trusts only those that
/// `builder` adds: `http://` works there, and `https://` fails when it connects.
///
/// # Errors
/// If TLS can't be set up.
pub fn build_client(builder: impl Fn() -> ClientBuilder) -> reqwest::Result<Client> {
    let with_system = builder().build();
    with_system.or_else(|_| builder().tls_certs_only([]).build())
}

/// Whether the host of a URL is this machine. A proxy on another machine could not reach it.
fn is_this_machine(host: &str) -> bool {
    let name = host.trim_end_matches('.');
    if name == "localhost" || name.ends_with(".localhost") {
        return true;
    }
    let address = host.trim_start_matches('[').trim_end_matches(']');
    // Binding succeeds only for addresses of this machine.
    address
        .parse()
        .is_ok_and(|address: IpAddr| address.is_loopback() || UdpSocket::bind((address, 0)).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_socket_paths_are_parsed() {
        for (text, base) in [
            ("http://a", "http://a/"),
            ("https://a/b//", "https://a/b/"),
            ("unix:/run/a", "http://localhost/"),
            ("localhost:3000", "http://localhost:3000/"),
            ("localhost", "http://localhost/"),
            ("c1:3000/b", "http://c1:3000/b/"),
            ("127.0.0.1:3000", "http://127.0.0.1:3000/"),
            ("[::1]:3000", "http://[::1]:3000/"),
            ("[::1]", "http://[::1]/"),
            ("a.example", "http://a.example/"),
            ("a.example:443", "https://a.example/"),
            ("http://Bücher.example", "http://xn--bcher-kva.example/"),
        ] {
            let node_url = NodeUrl::parse(text).expect(text);
            assert_eq!(node_url.base.as_str(), base);
        }
        for text in [
            "",
            "nonsense",
            "ftp://a",
            "unix:a",
            "unix:",
            "unix:80",
            "3000",
            ":3000",
            "a:70000",
            "/run/a.sock",
            "./a.sock",
            "http//a.example",
            "htp://a:3000",
        ] {
            assert!(NodeUrl::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn several_addresses_are_refused_without_showing_a_password() {
        for text in [
            "h1:3000,h2:3000",
            "h1.example,h2.example",
            "http://h1;h2",
            "http://me:s3cret@h1:3000,h2:3000",
            "http://me:s3cret@h1/,http://me:s3cret@h2/",
        ] {
            let error = NodeUrl::parse(text).expect_err(text).to_string();
            let is_clear = error.contains("only one") && !error.contains("s3cret");
            assert!(is_clear, "{error}");
        }
        assert!(NodeUrl::parse("http://me:a,b@h1").is_ok());
    }

    /// reqwest divides the connect timeout among addresses. Our other clients rely on that too.
    #[tokio::test]
    async fn an_address_that_drops_packets_does_not_hide_the_next() {
        use tokio::net::{TcpListener, TcpSocket, TcpStream};

        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("bound");
        let full = socket.listen(1).expect("listening");
        let silent = full.local_addr().expect("an address");
        let patience = Duration::from_millis(250);
        let mut backlog = Vec::new();
        while let Ok(stream) = tokio::time::timeout(patience, TcpStream::connect(silent)).await {
            backlog.push(stream);
        }
        let live = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let addresses = [silent, live.local_addr().expect("an address")];

        #[expect(deprecated, reason = "ring builds much faster than aws-lc-rs")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let url = NodeUrl::parse("http://two.localhost").expect("a URL");
        let client = build_client(|| url.client().resolve_to_addrs("two.localhost", &addresses));
        tokio::select! {
            accepted = live.accept() => drop(accepted.expect("accepted")),
            ended = client.expect("built").get(url.base.clone()).send() => panic!("{ended:?}"),
        }
    }

    #[test]
    fn this_machine_is_known_by_its_names_and_addresses() {
        for host in [
            "localhost",
            "localhost.",
            "a.localhost",
            "127.0.0.1",
            "127.8.9.1",
            "[::1]",
            "0.0.0.0",
        ] {
            assert!(is_this_machine(host), "{host}");
        }
        // 192.0.2.0/24 is reserved for documentation; no machine has such an address.
        for host in [
            "",
            "example.org",
            "notlocalhost",
            "192.0.2.1",
            "localhost.example",
        ] {
            assert!(!is_this_machine(host), "{host}");
        }
    }
}
