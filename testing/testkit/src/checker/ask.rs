//! Sends reads to the API and parses the answers.
//!
//! Invariant: only 200 and 503 are answers, and an answer with 200 has the form that was requested.

use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{Client, StatusCode};

use super::{Answer, Begun, Ledger, Read, api};
use crate::node;

/// A read whose answer broke no promise.
pub struct Done {
    pub begun: Begun,
    pub answer: Answer,
    /// Whether the answer showed an item that no earlier knowledge required.
    pub is_news: bool,
}

/// Sends a read to the coordinator at `url` and checks the answer against the ledger. `None` if
/// there is no answer within `limit`, or a 503.
///
/// # Panics
/// If the answer breaks a promise.
pub async fn ask(
    http: &Client,
    url: &str,
    ledger: &Mutex<Ledger>,
    read: Read,
    limit: Duration,
) -> Option<Done> {
    let begun = ledger.lock().begin(read);
    let answer = answer_to(http, url, ledger, &begun.read, limit).await?;
    let judged = ledger.lock().judge(&begun, &answer);
    let is_news = judged.unwrap_or_else(|violation| {
        let Read {
            face: coordinator,
            life,
            ..
        } = begun.read;
        let path = api::path(&begun.read);
        panic!("{violation}\ncoordinator {coordinator} in its life {life}, {path}: {answer:?}")
    });
    Some(Done {
        begun,
        answer,
        is_news,
    })
}

async fn answer_to(
    http: &Client,
    url: &str,
    ledger: &Mutex<Ledger>,
    read: &Read,
    limit: Duration,
) -> Option<Answer> {
    let path = api::path(read);
    let sent = http.get(format!("{url}{path}")).timeout(limit);
    let answer = node::ApiResponse::try_of(sent).await.ok()?;
    if answer.status != StatusCode::OK {
        assert_eq!(answer.status, 503, "{path}: {}", answer.text);
        // Shorter timeouts are drawn so that some reads fail.
        if read.timeout_ms >= super::CERTAIN_MS {
            ledger.lock().note_unavailable(&answer.text);
        }
        return None;
    }
    let parsed = api::parse(&answer.json, &read.what);
    Some(parsed.unwrap_or_else(|| panic!("{path}: {}", answer.text)))
}
