//! Delivers what earlier clients have left in the default spool.
//!
//! Invariant: a file is deleted only after each of its items is acknowledged, is invalid, or is in
//! another file. Leftovers never fail a call of this client, and delay one only while the service
//! responds.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::delivery::{Action, DeliveryOutcome, RefusedItem, deliver, probe};
use super::spool::Spool;
use super::spool_files::{self, Taken, append, remove_if_empty, take};
use super::transport::Transport;
use super::types::QueuedItem;
use super::warnings::log;
use crate::error::ClientError;

/// How long the service may take for the empty post that precedes a folder's items.
const PROBE_MAX: Duration = Duration::from_secs(3);

/// The pause after a post that the key's rate limit has refused.
const RATE_LIMIT_PAUSE: Duration = Duration::from_secs(1);

/// How long a folder is left alone after the service that still answers has declined it.
const DECLINED_RETRY: Duration = Duration::from_mins(1);

/// The folders that were not for the service that answered, each with that service and the time.
pub(super) type Declined = BTreeMap<PathBuf, (Option<String>, Instant)>;

/// Tries each file once, except for those that `is_own`. Returns whether the service has answered
/// for all of them.
pub(super) async fn deliver_leftovers(
    transport: &Transport,
    spool: &Spool,
    declined: &mut Declined,
    is_own: impl Fn(&Path) -> bool,
) -> bool {
    let service = transport.service();
    declined.retain(|_, (by, at)| *by == service && at.elapsed() < DECLINED_RETRY);
    let mut is_done = declined.is_empty();
    let mut folders = spool.folders();
    folders.retain(|folder| !declined.contains_key(folder));
    for folder in folders {
        let mut files = spool_files::list(&folder);
        files.retain(|file| !is_own(file) && !spool_files::is_forbidden_to(file, spool.tag()));
        let once = transport.for_leftovers(spool.service_of(&folder));
        let delivered = deliver_files(&once, spool, &files).await;
        remove_if_empty(&folder);
        if let Err(error) = delivered {
            let shown = folder.display();
            (transport.warnings.outage).log(format_args!("items stay in {shown}: {error}"));
            if error.is_retryable() {
                return false;
            } else if matches!(error, ClientError::Refused { status: 409, .. }) {
                declined.insert(folder, (transport.service(), Instant::now()));
            }
            is_done = false;
        }
    }
    is_done
}

async fn deliver_files(
    transport: &Transport,
    spool: &Spool,
    files: &[PathBuf],
) -> Result<(), ClientError> {
    if files.is_empty() {
        return Ok(());
    }
    match timeout(PROBE_MAX, probe(transport)).await {
        Err(_) => return Err(ClientError::NoAnswer("timed out".to_owned())),
        // A proxy may pass only the paths that the items need.
        Ok(Err(error)) if !error.is_foreign() => return Err(error),
        Ok(_) => {}
    }
    for path in files {
        let unusable = |error| log(format_args!("cannot use {}: {error}", path.display()));
        if let Ok(Some(taken)) = take(path).map_err(unusable) {
            let outcome = deliver_at_rate(transport, &taken.entries).await?;
            settle(spool, &taken, &outcome).unwrap_or_else(unusable);
        }
    }
    Ok(())
}

/// Waits only for a rate limit, at which a file could never be delivered in one attempt.
async fn deliver_at_rate(
    transport: &Transport,
    entries: &[QueuedItem],
) -> Result<DeliveryOutcome, ClientError> {
    let mut outcome = deliver(transport, Action::Add, entries).await;
    while let Some((error, unsent)) = outcome.unsent.take() {
        if !matches!(error, ClientError::Unavailable { status: 429, .. }) {
            return Err(error);
        }
        sleep(RATE_LIMIT_PAUSE).await;
        let rest = deliver(transport, Action::Add, &unsent).await;
        outcome.refused.extend(rest.refused);
        outcome.spooled_conflicts += rest.spooled_conflicts;
        outcome.unsent = rest.unsent;
    }
    Ok(outcome)
}

/// Sets aside the items that may pass later, and deletes their file.
fn settle(spool: &Spool, taken: &Taken, outcome: &DeliveryOutcome) -> io::Result<()> {
    let mut aside = BTreeMap::<_, Vec<_>>::new();
    // The service's clock may be the wrong one, and no caller is left to judge that.
    let stays = |it: &&RefusedItem| it.may_pass_later() || it.error.is_time_ahead();
    for refusal in outcome.refused.iter().filter(stays) {
        let kind = if refusal.error.is_moot() {
            spool_files::forbidden_kind(&taken.kind, spool.tag())
        } else {
            spool_files::refused_kind(&refusal.entry).to_owned()
        };
        aside.entry(kind).or_default().push(&refusal.entry);
    }
    for (kind, entries) in &aside {
        append(&taken.folder, kind, entries)?;
    }
    let folder = taken.folder.display();
    if let Some(first) = outcome.refused.first() {
        let refused = outcome.refused.len();
        let error = &first.error;
        let kept: usize = aside.values().map(Vec::len).sum();
        log(format_args!(
            "{refused} item(s) of {folder} were refused, of which {kept} stay: {error}"
        ));
    }
    if outcome.spooled_conflicts > 0 {
        let conflicts = outcome.spooled_conflicts;
        log(format_args!(
            "{conflicts} reading(s) of {folder} conflict with stored readings"
        ));
    }
    taken.delete()
}

/// Takes a tenant's items out of all files that `service` may get, and that no live client holds.
pub(super) fn discard(spool: &Spool, service: Option<&str>, tenant: &str) -> io::Result<()> {
    let mut folders = spool.folders();
    folders.retain(|folder| {
        spool
            .service_of(folder)
            .is_none_or(|its| Some(its) == service)
    });
    for folder in folders {
        for path in spool_files::list(&folder) {
            let Some(taken) = take(&path)? else { continue };
            let others = Vec::from_iter(taken.entries.iter().filter(|it| it.tenant() != tenant));
            if others.len() < taken.entries.len() {
                append(&folder, &taken.kind, &others)?;
                taken.delete()?;
            }
        }
        remove_if_empty(&folder);
    }
    Ok(())
}
