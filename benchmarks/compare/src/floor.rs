//! `headcount-bench floor`: the least that a server must do for a durable single post over HTTP.
//! The difference to Headcount is the cost of its store, limits, keys and metrics.
//!
//! Invariant: it has Headcount's threads, and responses of the same size. A post is parsed, hashed,
//! looked up and synced in a group commit before it is answered. A count is a constant.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::mpsc;

use anyhow::{Context, Result};
use clap::Args;
use headcount_model::ItemHash;
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// Size of the journal, a ring. It is written beforehand, so that a sync changes no metadata.
const JOURNAL_BYTES: u64 = 16 << 20;

/// Maximum size of a request, in bytes.
const REQUEST_BYTES_MAX: usize = 4096;

/// A token of typical length.
const TOKEN: &str = "ASeu5Ht9p2oxIZ10ICmJuMAAAAIAAAAAAAAA-5-D4Q";

const HEAD: &str = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nserver: headcount\r\n\
                    x-content-type-options: nosniff\r\ncache-control: no-store\r\n\
                    date: Thu, 01 Jan 1970 00:00:00 GMT\r\n";

/// Where to keep the journal.
#[derive(Debug, Args)]
pub struct Options {
    /// Directory of the journal
    #[arg(long)]
    data_dir: PathBuf,
}

#[derive(Deserialize)]
struct Item<'a> {
    id: &'a str,
    tenant: &'a str,
}

/// A post that waits for its commit.
struct Pending {
    /// The hashes of its tenant and of its id.
    key: [ItemHash; 2],
    is_new: oneshot::Sender<bool>,
}

/// Serves until SIGTERM.
///
/// # Errors
/// It can't start, or can't write.
#[tokio::main]
pub async fn run(options: &Options) -> Result<()> {
    fs::create_dir_all(&options.data_dir)?;
    let mut journal = File::create(options.data_dir.join("journal"))?;
    // In pages: a larger write makes a larger folio, all of which a sync would write again.
    (0..JOURNAL_BYTES / 4096).try_for_each(|_| journal.write_all(&[0; 4096]))?;
    journal.sync_all()?;
    let (posts, pending) = mpsc::channel();
    std::thread::spawn(move || commit(&journal, &pending).expect("a journal that can be written"));
    let mut terminate = signal(SignalKind::terminate())?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("listening on http://{}", listener.local_addr()?);
    loop {
        tokio::select! {
            accepted = listener.accept() => tokio::spawn(serve(accepted?.0, posts.clone())),
            _ = terminate.recv() => return Ok(()),
        };
    }
}

/// Commits all posts that wait, again and again.
fn commit(journal: &File, pending: &mpsc::Receiver<Pending>) -> Result<()> {
    let mut keys = HashSet::new();
    let mut record = Vec::new();
    let mut written = 0;
    while let Ok(first) = pending.recv() {
        let batch = Vec::from_iter([first].into_iter().chain(pending.try_iter()));
        record.clear();
        record.extend(
            batch
                .iter()
                .flat_map(|post| post.key)
                .flat_map(|hash| hash.0),
        );
        journal.write_all_at(&record, written % JOURNAL_BYTES)?;
        journal.sync_data()?;
        written += record.len() as u64;
        for post in batch {
            // Its client may be gone.
            let _ = post.is_new.send(keys.insert(post.key));
        }
    }
    Ok(())
}

/// Answers one request after the other. Anything unexpected ends the connection.
async fn serve(mut stream: TcpStream, posts: mpsc::Sender<Pending>) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut input = Vec::with_capacity(REQUEST_BYTES_MAX);
    let mut output = Vec::new();
    while input.len() < REQUEST_BYTES_MAX && stream.read_buf(&mut input).await? > 0 {
        let json = match body(&input)? {
            None => continue,
            Some([]) if input.starts_with(b"GET /readyz") => r#"{"status":"ready"}"#.to_owned(),
            Some([]) => r#"{"tenant":"t1","count":1000,"exact":true}"#.to_owned(),
            Some(json) => {
                let Item { id, tenant } = serde_json::from_slice(json)?;
                let key = [tenant, id].map(ItemHash::of_id);
                let (is_new, told) = oneshot::channel();
                posts.send(Pending { key, is_new })?;
                let new = u8::from(told.await?);
                format!(r#"{{"accepted":1,"new":{new},"token":"{TOKEN}"}}"#)
            }
        };
        input.clear();
        output.clear();
        let length = json.len();
        write!(&mut output, "{HEAD}content-length: {length}\r\n\r\n{json}")?;
        stream.write_all(&output).await?;
    }
    Ok(())
}

/// The body of the only request in `input`, once that is whole.
fn body(input: &[u8]) -> Result<Option<&[u8]>> {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut head = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(head_bytes) = head.parse(input)? else {
        return Ok(None);
    };
    let mut headers = head.headers.iter();
    let length = match headers.find(|header| header.name.eq_ignore_ascii_case("content-length")) {
        Some(header) => str::from_utf8(header.value)?.parse().context("a length")?,
        None => 0,
    };
    Ok(input[head_bytes..].get(..length))
}
