//! The configurations of nginx in docs/cluster/proxies.md.
//!
//! Invariant: a request reaches the service at most once and unchanged, or gets an error.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use reqwest::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::block;
use crate::clients::Nginx;
use crate::node::{ApiResponse, Node, client_builder, free_address};
use headcount_testkit::wait;

const PAGE: &str = include_str!("../../../docs/cluster/proxies.md");

/// Names that a proxy could turn into `acme`, `a` or `a/b`.
const NAMES: &str = include_str!("../../../clients/tests/names.json");

/// The page's `location` for a sub-path, which forwards to `url`.
pub(crate) fn sub_path_location(url: &str) -> String {
    let server = block(PAGE, "location /headcount/");
    let location = server.find("location").zip(server.rfind('}'));
    let (start, end) = location.expect("a location in a server");
    server[start..end].replace("http://headcount", url)
}

pub(super) struct Proxy {
    /// The URL of the service, with its sub-path.
    pub url: String,
    address: SocketAddr,
    _nginx: Nginx,
    _dir: TempDir,
}

impl Proxy {
    pub(super) async fn at_the_root(node: &Node) -> Self {
        Self::start(node, block(PAGE, "upstream headcount"), "").await
    }

    async fn at_a_sub_path(node: &Node, directives: &str) -> Self {
        let (upstream, _) = (block(PAGE, "upstream headcount").split_once("server {"))
            .expect("a server after the upstream");
        let location = "location /headcount/ {";
        let server = block(PAGE, location).replace(location, &format!("{location} {directives}"));
        Self::start(node, &format!("{upstream}{server}"), "/headcount").await
    }

    async fn both(node: &Node) -> [Self; 2] {
        let at_the_root = Self::at_the_root(node).await;
        [at_the_root, Self::at_a_sub_path(node, "").await]
    }

    async fn start(node: &Node, recipe: &str, path: &str) -> Self {
        let dir = TempDir::new().expect("made");
        let address = free_address();
        let http = recipe
            .replace("127.0.0.1:3000", node.url().trim_start_matches("http://"))
            .replace("server {", &format!("server {{ listen {address};"));
        let nginx = Nginx::start(dir.path(), &http);
        wait::until("nginx", async || TcpStream::connect(address)).await;
        Self {
            url: format!("http://{address}{path}"),
            address,
            _nginx: nginx,
            _dir: dir,
        }
    }

    fn request(&self, method: Method, path: &str) -> reqwest::RequestBuilder {
        let http = client_builder().build().expect("a client");
        http.request(method, format!("{}{path}", self.url))
    }

    /// The status of an erasure whose target is sent as it is. HTTP clients would normalize it.
    fn erase_raw(&self, target: &str) -> String {
        let mut stream = TcpStream::connect(self.address).expect("connected");
        write!(
            stream,
            "DELETE {target} HTTP/1.0\r\nHost: localhost\r\n\r\n"
        )
        .expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer");
        answer.split(' ').nth(1).expect("a status").to_owned()
    }
}

/// Percent-encodes all but the unreserved characters.
fn encoded(name: &str) -> String {
    let encode = |byte: u8| match byte {
        b'.' | b'-' | b'0'..=b'9' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    name.bytes().map(encode).collect()
}

async fn give_an_item(node: &Node, tenant: &str) {
    let posted = node.post(&json!({"tenant": tenant, "id": "1"})).await;
    assert_eq!(posted.json["new"], 1, "{tenant}: {}", posted.text);
}

/// The tenants that have an item.
async fn counted(node: &Node) -> Vec<Value> {
    let page = node.get("/tenants?limit=1000").await.json;
    let rows = page["tenants"].as_array().expect("a list").iter();
    let rows = rows.filter(|row| row["count"] != 0);
    rows.map(|row| row["tenant"].clone()).collect()
}

#[tokio::test]
async fn an_erasure_reaches_the_tenant_that_its_path_names() {
    let node = Node::start(&[]);
    let others = ["a", "a/b", "acme", "b"];
    for tenant in others {
        give_an_item(&node, tenant).await;
    }
    for proxy in Proxy::both(&node).await {
        for name in serde_json::from_str::<Vec<String>>(NAMES).expect("JSON") {
            give_an_item(&node, &name).await;
            let path = format!("/tenants/{}", encoded(&name));
            let send =
                |method, end: &str| ApiResponse::of(proxy.request(method, &format!("{path}{end}")));
            let plan = send(Method::DELETE, "?dry_run=true").await;
            assert_eq!(plan.json["tenant"], name, "{}", plan.text);
            assert_eq!(counted(&node).await.len(), others.len() + 1, "{name}");
            assert_eq!(send(Method::DELETE, "").await.status, 200, "{name}");
            assert_eq!(counted(&node).await, others, "{name}");
            assert_eq!(send(Method::POST, "/reopen").await.status, 200, "{name}");
        }
    }
}

#[tokio::test]
async fn a_path_that_names_a_tenant_only_when_it_is_normalized_erases_nothing() {
    let node = Node::start(&[]);
    give_an_item(&node, "acme").await;
    let [root, sub_path] = Proxy::both(&node).await;
    for (proxy, prefix) in [(&root, ""), (&sub_path, "/headcount")] {
        for path in [
            "/tenants//acme",
            "/tenants/x/../acme",
            "/tenants/./acme",
            "//tenants/acme",
            "/tenants/..%2F..%2F..%2Facme",
        ] {
            let status = proxy.erase_raw(&format!("{prefix}{path}"));
            assert!(["400", "404"].contains(&&*status), "{path}: {status}");
        }
    }
    // These are in the location only after nginx has decoded them.
    for target in [
        "/other/tenants/..%2F..%2Fheadcount%2Ftenants%2Facme",
        "/headcount%2Ftenants/acme",
        "//headcount/tenants/acme",
    ] {
        assert_eq!(sub_path.erase_raw(target), "404", "{target}");
    }
    assert_eq!(node.count("acme").await, 1);
    assert_eq!(sub_path.erase_raw("/headcount/tenants/acme"), "200");
}

#[tokio::test]
async fn the_largest_body_and_a_long_query_pass() {
    let node = Node::start(&["--body-bytes-max", "12MiB"]);
    let names = Vec::from_iter((0..1_000).map(|number| format!("tenant={number:050}")));
    for (id, proxy) in Proxy::both(&node).await.into_iter().enumerate() {
        let mut body = json!({"tenant": "acme", "id": id}).to_string().into_bytes();
        body.resize(12 << 20, b' ');
        let post = proxy.request(Method::POST, "/items").body(body);
        let posted = ApiResponse::of(post.header("Content-Type", "application/json")).await;
        assert_eq!(posted.json["new"], 1, "{}", posted.text);
        let counts = proxy.request(Method::GET, &format!("/counts?{}", names.join("&")));
        let counts = ApiResponse::of(counts).await;
        assert_eq!(counts.json["counts"][999]["count"], 0, "{}", counts.text);
    }
}

#[tokio::test]
async fn a_spend_that_got_no_answer_goes_to_no_second_coordinator() {
    let node = Node::start(&[]);
    let silent = TcpListener::bind("127.0.0.1:0");
    let silent = silent.expect("a port");
    let first = silent.local_addr().expect("an address");
    let servers = format!("server {first}; server 127.0.0.1:3000 backup;");
    let recipe = block(PAGE, "upstream headcount").replace("server 127.0.0.1:3000;", &servers);
    let proxy = Proxy::start(&node, &recipe, "").await;
    // It dies once the request has begun to arrive.
    std::thread::spawn(move || silent.accept()?.0.read(&mut [0]));
    let spend = json!({
        "tenant": "acme", "id": 1, "time": "2025-05-01T12:00:00Z",
        "values": {"calls": 1}, "limits": [{"meter": "calls", "max": 1}],
    });
    let send = || ApiResponse::of(proxy.request(Method::POST, "/spend").json(&spend));
    assert_eq!(send().await.status, 502);
    let again = send().await;
    assert_eq!(again.status, 200, "{}", again.text);
    assert_ne!(again.json["repeat"], true);
}

#[tokio::test]
async fn only_the_password_opens_a_service_without_keys() {
    let node = Node::start(&[]);
    let dir = TempDir::new().expect("made");
    let users = dir.path().join("users");
    std::fs::write(&users, "ops:{PLAIN}sesame\n").expect("written");
    let directives = block(PAGE, "auth_basic");
    let directives = directives.replace("/etc/nginx/headcount.users", &users.to_string_lossy());
    let proxy = Proxy::at_a_sub_path(&node, &directives).await;
    let read = || proxy.request(Method::GET, "/items/acme/count");
    for (request, status) in [
        (read(), 401),
        (read().bearer_auth("anything"), 401),
        (read().basic_auth("ops", Some("sesame")), 200),
    ] {
        assert_eq!(ApiResponse::of(request).await.status, status);
    }
}

#[tokio::test]
async fn the_dashboard_and_the_description_are_served_below_the_sub_path() {
    let node = Node::start(&[]);
    let proxy = Proxy::at_a_sub_path(&node, "").await;
    for (path, end) in [
        ("", "/"),
        ("/docs", "/docs/"),
        ("/dashboard/live", "/dashboard/live"),
    ] {
        let answer = proxy.request(Method::GET, path).send().await;
        let mut answer = answer.expect("an answer");
        assert_eq!(answer.status(), 200, "{path}");
        assert_eq!(answer.url().as_str(), proxy.url.clone() + end);
        // The stream of the dashboard never ends, so nginx must not buffer it.
        assert!(answer.chunk().await.expect("a body").is_some(), "{path}");
    }
}
