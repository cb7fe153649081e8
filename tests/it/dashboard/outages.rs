//! The dashboard while its service stops and starts, directly and behind nginx with TLS.
//!
//! Invariant: numbers from before an outage are never called live.

use std::net::TcpStream;

use tempfile::TempDir;

use crate::clients::Nginx;
use crate::node::{Node, free_address};
use crate::recipes::nginx::sub_path_location;
use crate::security::keys::add;
use headcount_testkit::browser::Browser;
use headcount_testkit::certificate::Certificate;
use headcount_testkit::wait;

/// A service with a key that writes and one that reads. It keeps its address over a restart.
struct Service {
    node: Node,
    address: String,
    keys: [String; 2],
    dir: TempDir,
}

impl Service {
    fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let data_dir = dir.path().join("data");
        let keys = ["write", "read"].map(|scope| add(&data_dir, scope, &["--scope", scope]));
        let address = free_address().to_string();
        Self {
            node: Node::start_in(&data_dir, &["--listen", &address]),
            address,
            keys,
            dir,
        }
    }

    fn fails_under_a_browser_at(&mut self, url: &str) {
        let mut browser = Browser::start("outage", &[url, &self.keys[0], &self.keys[1]]);
        for _ in 0..2 {
            browser.expect("stop");
            self.node.kill();
            browser.expect("start");
            self.node.kill_and_restart(&["--listen", &self.address]);
        }
        browser.expect("ok");
    }
}

#[test]
fn old_numbers_are_marked_until_fresh_ones_have_come() {
    let mut service = Service::start();
    let url = service.node.url().to_owned();
    service.fails_under_a_browser_at(&url);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_with_tls_and_a_sub_path_outlasts_a_restart() {
    let mut service = Service::start();
    let certificate = Certificate::new();
    let address = free_address();
    let http = format!(
        "upstream headcount {{ server {}; }}\n\
         server {{ listen {address} ssl; ssl_certificate {}; ssl_certificate_key {}; {} }}",
        service.address,
        certificate.path().display(),
        certificate.key().display(),
        sub_path_location("http://headcount"),
    );
    let _nginx = Nginx::start(service.dir.path(), &http);
    wait::until("nginx", async || TcpStream::connect(address)).await;
    service.fails_under_a_browser_at(&format!("https://{address}/headcount"));
}
