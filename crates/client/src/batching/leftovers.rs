//! Delivers what earlier clients have left in the default spool.
//!
//! Invariant: a file is deleted only after each of its items is acknowledged, is invalid, or is in
//! another file. Leftovers never fail a call of this client.

use std::io;
use std::path::Path;

use super::delivery::{Action, deliver};
use super::spool::{Shelf, Spool, Taken, take};
use super::transport::Transport;
use super::warnings::log;

/// Tries each file once, except for those that `is_own`. Returns whether the service has answered
/// for all of them.
pub(super) async fn deliver_leftovers(
    transport: &Transport,
    spool: &Spool,
    is_own: impl Fn(&Path) -> bool,
) -> bool {
    for path in spool.files().iter().filter(|path| !is_own(path)) {
        match deliver_file(transport, spool, path).await {
            Ok(true) => {}
            Ok(false) => return false,
            Err(error) => log(format_args!("cannot use {}: {error}", path.display())),
        }
    }
    true
}

async fn deliver_file(transport: &Transport, spool: &Spool, path: &Path) -> io::Result<bool> {
    let Some(taken) = take(path)? else {
        return Ok(true);
    };
    let outcome = deliver(transport, Action::Add, &taken.entries).await;
    let folder = path.parent().unwrap_or(path).display();
    if let Some((error, _)) = &outcome.unsent {
        (transport.warnings.outage).log(format_args!("items stay in {folder}: {error}"));
        return Ok(false);
    }
    let kept = outcome.refused.iter().filter(|it| it.may_pass_later());
    let kept = Vec::from_iter(kept.map(|refusal| &refusal.entry));
    if !kept.is_empty() {
        spool.write(Shelf::Refused, &kept)?;
    }
    if let Some(first) = outcome.refused.first() {
        let (refused, kept, error) = (outcome.refused.len(), kept.len(), &first.error);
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
    delete(&taken).map(|()| true)
}

/// Takes a tenant's items out of all files that no live client holds.
pub(super) fn discard(spool: &Spool, tenant: &str) -> io::Result<()> {
    for path in spool.files() {
        let Some(taken) = take(&path)? else { continue };
        let others = Vec::from_iter(taken.entries.iter().filter(|it| it.tenant() != tenant));
        if others.len() < taken.entries.len() {
            spool.write(taken.shelf, &others)?;
            delete(&taken)?;
        }
    }
    Ok(())
}

fn delete(taken: &Taken) -> io::Result<()> {
    if taken.damaged > 0 {
        let (damaged, path) = (taken.damaged, taken.path.display());
        log(format_args!(
            "skipped {damaged} damaged record(s) in {path}"
        ));
    }
    match std::fs::remove_file(&taken.path) {
        // Another client has taken the file meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
