//! Posts items in batches, and splits a batch that is refused for its size, for one tenant or by a
//! firewall.
//!
//! Invariant: an item that was not acknowledged is in the outcome, once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headcount_model::PostKind;
use reqwest::header::CONTENT_TYPE;
use serde::Deserialize;

use super::transport::Transport;
use super::types::{Conflict, Failure, QueuedItem, QueuedKind};
use crate::error::{ClientError, ItemError};

/// The default limit of nginx.
const BODY_BYTES_MAX: usize = 1024 * 1024;

/// After this many refusals by a firewall in a row, the other items wait for the next delivery.
const REFUSALS_MAX: usize = 32;

#[derive(Deserialize)]
struct Receipt {
    accepted: usize,
    token: Option<String>,
    after: Option<Vec<String>>,
    #[serde(default)]
    errors: Vec<ItemError>,
    #[serde(default)]
    warnings: Vec<String>,
    #[serde(default)]
    conflicts: Vec<ListedConflict>,
}

#[derive(Deserialize)]
struct ListedConflict {
    index: usize,
    code: String,
}

/// What a post does to its items.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Add,
    Void,
    VoidReadings,
}

/// An item that was refused for its own sake, so that the items behind it were delivered.
pub(super) struct RefusedItem {
    pub entry: QueuedItem,
    pub error: ClientError,
}

impl RefusedItem {
    /// Whether another key, or another way to the service, may deliver the item.
    pub(super) fn may_pass_later(&self) -> bool {
        self.error.is_foreign() || matches!(self.error, ClientError::Refused { status: 403, .. })
    }

    pub(super) fn into_failure(self) -> Failure {
        self.entry.failed(self.error)
    }
}

/// What became of the items that do not simply count.
#[derive(Default)]
pub(super) struct DeliveryOutcome {
    pub refused: Vec<RefusedItem>,
    pub conflicts: Vec<Conflict>,
    /// The number of conflicting readings of other clients.
    pub spooled_conflicts: usize,
    /// The error that ended the delivery early, and the items that were left.
    pub unsent: Option<(ClientError, Vec<QueuedItem>)>,
}

impl DeliveryOutcome {
    /// Gives up all that was not acknowledged.
    pub(super) fn into_failures(self) -> Vec<Failure> {
        let mut failures = Vec::from_iter(self.refused.into_iter().map(RefusedItem::into_failure));
        if let Some((error, unsent)) = self.unsent {
            failures.extend(unsent.into_iter().map(|it| it.failed(error.clone())));
        }
        failures
    }

    /// Notes the invalid items and the conflicts of a batch. Its other items are durable.
    fn note(
        &mut self,
        batch: &[&QueuedItem],
        receipt: Receipt,
        may_count: bool,
    ) -> Result<(), ClientError> {
        let mut errors = BTreeMap::from_iter(receipt.errors.into_iter().map(|it| (it.index, it)));
        errors.retain(|index, _| *index < batch.len());
        if receipt.accepted != batch.len() - errors.len() {
            let why = "it does not account for every item";
            return Err(ClientError::Unexpected(why.to_owned()));
        }
        for (index, why) in errors {
            self.refuse(batch[index], why.into());
        }
        for ListedConflict { index, code } in receipt.conflicts {
            // A correction may have counted at an earlier attempt, and have been replaced since.
            let is_certain = code == "conflicting";
            match batch.get(index) {
                Some(QueuedItem::Reading { reading, is_retry })
                    if is_certain || !(may_count || *is_retry) =>
                {
                    let reading = (**reading).clone();
                    self.conflicts.push(Conflict { reading, code });
                }
                Some(QueuedItem::Spooled(_)) if is_certain => self.spooled_conflicts += 1,
                _ => {}
            }
        }
        Ok(())
    }

    fn refuse(&mut self, entry: &QueuedItem, error: ClientError) {
        let entry = entry.clone();
        self.refused.push(RefusedItem { entry, error });
    }
}

pub(super) async fn deliver(
    transport: &Transport,
    action: Action,
    items: &[QueuedItem],
) -> DeliveryOutcome {
    let of_kind = |kind| Vec::from_iter(items.iter().filter(|item| item.kind() == kind));
    let mut groups =
        Vec::from([QueuedKind::Reading, QueuedKind::Event, QueuedKind::Item].map(of_kind));
    let mut outcome = DeliveryOutcome::default();
    let mut size = transport.options.batch_size;
    let mut refusals = 0;
    // Whether a failed attempt since the last acknowledgement may have stored its items.
    let mut may_count = false;
    while let Some(group) = groups.pop() {
        let mut rest = &group[..];
        while !rest.is_empty() {
            let (body, batch) = encode(&rest[..size.min(rest.len())]);
            let posted = post(transport, action, body, batch, &mut may_count).await;
            // A receipt that lacks items is no refusal of particular items.
            let may_be_firewall = posted.as_ref().is_err_and(ClientError::is_foreign);
            let Err(error) = posted.and_then(|it| outcome.note(batch, it, may_count)) else {
                (rest, refusals, may_count) = (&rest[batch.len()..], 0, false);
                continue;
            };
            let halves = match error {
                _ if error.asks_for_halves() && batch.len() > 1 => {
                    size = batch.len() / 2;
                    continue;
                }
                ClientError::Refused { status: 413, .. } => None,
                ClientError::Refused { status: 403, .. } if !may_be_firewall => {
                    halve_tenants(batch)
                }
                _ if may_be_firewall && refusals < REFUSALS_MAX && is_reached(transport).await => {
                    refusals += 1;
                    // This refusal came before any probe, so it may have been a brief outage.
                    if refusals == 1 && batch.len() == 1 {
                        continue;
                    }
                    let (first, second) = batch.split_at(batch.len() / 2);
                    (batch.len() > 1).then(|| [second.to_vec(), first.to_vec()])
                }
                _ => {
                    // The other items have waited as long as those that were retried.
                    let later = groups.iter().rev().flatten();
                    let mut unsent = Vec::from_iter(rest.iter().chain(later).copied().cloned());
                    if may_count {
                        unsent[..batch.len()]
                            .iter_mut()
                            .for_each(QueuedItem::mark_as_retry);
                    }
                    outcome.unsent = Some((error, unsent));
                    return outcome;
                }
            };
            rest = &rest[batch.len()..];
            match halves {
                // The halves go first, so that the revisions of a reading keep their order.
                Some(halves) => groups.extend(
                    [std::mem::take(&mut rest).to_vec()]
                        .into_iter()
                        .chain(halves),
                ),
                None => batch
                    .iter()
                    .for_each(|it| outcome.refuse(it, error.clone())),
            }
        }
    }
    outcome
}

/// Splits a batch by tenant, if it has several.
fn halve_tenants<'a>(batch: &[&'a QueuedItem]) -> Option<[Vec<&'a QueuedItem>; 2]> {
    let tenants: BTreeSet<_> = batch.iter().map(|item| item.tenant()).collect();
    let half: BTreeSet<_> = tenants.iter().step_by(2).collect();
    let halves = batch.iter().partition(|item| half.contains(&item.tenant()));
    (tenants.len() > 1).then(|| halves.into())
}

/// Whether a post without items reaches the service. If so, a proxy has refused the last post for
/// its items, as a firewall does with `<script>`.
async fn is_reached(transport: &Transport) -> bool {
    let answer = post_nothing(transport, ClientError::is_retryable).await;
    !answer.is_err_and(|error| error.is_foreign() || error.is_retryable())
}

/// Fails if the service is down or another one, or if the key may not write.
pub(super) async fn probe(transport: &Transport) -> Result<(), ClientError> {
    post_nothing(transport, |_| false).await
}

async fn post_nothing(
    transport: &Transport,
    is_final: impl Fn(&ClientError) -> bool,
) -> Result<(), ClientError> {
    let path = path(transport, Action::Add, QueuedKind::Item);
    let mut may_count = false;
    let posted = transport.request_until(is_final, &mut may_count, &path, |http, url| {
        let request = http.post(url).header(CONTENT_TYPE, "application/x-ndjson");
        request.body("\n").timeout(transport.options.timeout)
    });
    posted.await.map(|_: Receipt| ())
}

/// Encodes as many leading items as fit into one body. Returns the body and those items.
fn encode<'a, 'b>(items: &'a [&'b QueuedItem]) -> (Bytes, &'a [&'b QueuedItem]) {
    let mut body = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let before = body.len();
        // Writing strings and numbers to memory can't fail.
        let _ = serde_json::to_writer(&mut body, item);
        body.push(b'\n');
        if body.len() > BODY_BYTES_MAX && index > 0 {
            body.truncate(before);
            return (body.into(), &items[..index]);
        }
    }
    (body.into(), items)
}

fn path(transport: &Transport, action: Action, kind: QueuedKind) -> String {
    let post = match (action, kind) {
        (Action::Add, QueuedKind::Item) => PostKind::Items,
        (Action::Add, QueuedKind::Event) => PostKind::Events,
        (Action::Add, QueuedKind::Reading) => PostKind::Readings,
        (Action::Void, _) => PostKind::Voids,
        (Action::VoidReadings, _) => PostKind::ReadingVoids,
    };
    let path = post.path().trim_start_matches('/');
    match &transport.only_service {
        Some(id) => format!("{path}?partial=true&service={id}"),
        None => format!("{path}?partial=true"),
    }
}

async fn post(
    transport: &Transport,
    action: Action,
    body: Bytes,
    batch: &[&QueuedItem],
    may_count: &mut bool,
) -> Result<Receipt, ClientError> {
    let path = path(transport, action, batch[0].kind());
    let held = transport.session.lock().held();
    let is_halved = |error: &ClientError| error.asks_for_halves() && batch.len() > 1;
    let posted = transport.request_until(is_halved, may_count, &path, |http, url| {
        held.add_to(http.post(url))
            .header(CONTENT_TYPE, "application/x-ndjson")
            .body(body.clone())
            .timeout(transport.options.timeout)
    });
    let mut receipt: Receipt = posted.await?;
    if let Some(token) = receipt.token.take() {
        transport
            .session
            .lock()
            .record(&held, token, receipt.after.take());
    }
    if !receipt.warnings.is_empty() {
        let warnings = receipt.warnings.join("; ");
        (transport.warnings.service).log(format_args!("the service warns: {warnings}"));
    }
    Ok(receipt)
}
