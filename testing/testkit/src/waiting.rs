//! Reads that wait for a batch that does not exist.
//!
//! Invariant: their tokens are well-formed and name a batch that no coordinator made, so these
//! reads wait until their timeout.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

/// The longest timeout of a read.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Tokens of a batch that does not exist, in partition 0 and in partition 1.
const TOKENS: [&str; 2] = [
    "AU0AAAAAAAAAAAAAAAAAAAAAAAUAAAAAAAAAQD1sYA",
    "AU0AAAAAAAAAAAAAAAAAAAABAAUAAAAAAAAAflaujw",
];

/// The paths of all reads of tenant `a`, with a token of `partition`.
pub fn reads(partition: usize) -> [String; 4] {
    let options = format!(
        "after={}&timeout_ms={}",
        TOKENS[partition],
        TIMEOUT.as_millis()
    );
    [
        format!("/items/a/count?{options}"),
        format!("/items/a/ids/1?{options}"),
        format!("/counts?tenant=a&{options}"),
        format!("/tenants?{options}"),
    ]
}

/// Sends `count` reads of all kinds in turn to the node at `url`, without reading the answers.
pub fn send_all(url: &str, count: usize) -> Vec<TcpStream> {
    let send = |path: &String| {
        let address = url.trim_start_matches("http://");
        let mut stream = TcpStream::connect(address).expect("connected");
        write!(stream, "GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").expect("sent");
        stream
    };
    reads(0).iter().cycle().take(count).map(send).collect()
}

/// Resets a connection, as when a process is killed before it has read the answer.
pub fn reset(stream: TcpStream) {
    let at_once = Some(Duration::ZERO);
    rustix::net::sockopt::set_socket_linger(&stream, at_once).expect("set");
}

/// The number of waiting queries, from a node's metrics.
pub fn waiting(metrics: &str) -> usize {
    let gauge = "headcount_queries_waiting ";
    let value = metrics.lines().find_map(|line| line.strip_prefix(gauge));
    value.map_or(0, |value| value.parse().expect("a number"))
}
