//! `remove-counter`, `accept-loss`, `skip-poison` and `remake-queue`: commands for an operator to
//! resolve permanent failures; and `cluster seal`.
//!
//! Invariant: each command says what it is about to do, and does it only after confirmation.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};

use thiserror::Error;

use crate::cli::output::print::print;
use crate::cli::{AcceptLossArgs, RemakeQueueArgs, RemoveCounterArgs, SealArgs, SkipPoisonArgs};
use crate::node::{self, NodeError, SealOptions};
use headcount_client::ClientError;
use headcount_model::plural::counted_as;
use headcount_replication::{CounterName, Epoch};
use headcount_rpc::messages::{Loss, LossPlan, LossReceipt, LossRequest, NotLost};
use headcount_rpc_client::LossClient;

/// The reason why an operator command failed.
#[derive(Debug, Error)]
pub(crate) enum OperatorError {
    /// The operation on the broker or the store failed.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The request to the coordinator failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// An argument is invalid.
    #[error("{0}")]
    Argument(String),
}

/// Removes a counter. Returns whether it did.
pub(crate) async fn remove_counter(args: &RemoveCounterArgs) -> Result<bool, OperatorError> {
    let name = &args.name;
    let what = format!(
        "This deletes the queue of counter {name} permanently. The counter can't come back \
         under this name: a successor needs a new name."
    );
    if !confirm(&what, args.yes) {
        return Ok(false);
    }
    let messages =
        node::remove_counter(&args.broker, args.secret.cluster_secret_file.clone(), name).await?;
    let _ = print(&match messages {
        Some(messages) => {
            let batches = counted_as(messages, "batch", "batches");
            format!("Removed counter {name}; its queue contained {batches}.\n")
        }
        None => format!(
            "The broker knew no counter {name}; check the spelling. From now on no counter can use \
             this name.\n"
        ),
    });
    Ok(true)
}

/// Skips a batch that can't be decoded. Returns whether it did.
pub(crate) async fn skip_poison(args: &SkipPoisonArgs) -> Result<bool, OperatorError> {
    let yes = args.yes;
    let ask = move |poison: &str| {
        let what = format!(
            "Found {poison}.\nThis removes it from the queue of this counter, which is then not \
             complete until it has caught up from a complete counter. If no counter could decode \
             the batch, its items are lost."
        );
        confirm(&what, yes)
    };
    let skipped = node::skip_poison(&args.broker, &args.counter.name, &args.store, ask).await?;
    let _ = print(&match &skipped {
        Some(poison) => format!("Skipped {poison}.\n"),
        None => "Nothing was skipped.\n".to_owned(),
    });
    Ok(skipped.is_some())
}

/// Deletes a counter's queue and declares it again. Returns whether it did.
pub(crate) async fn remake_queue(args: &RemakeQueueArgs) -> Result<bool, OperatorError> {
    let name = &args.counter.name;
    let counter = name.clone();
    let yes = args.yes;
    let ask = move |faults: &[String]| {
        let found = match faults {
            [] => format!("Nothing is wrong with the queue of counter {counter}."),
            faults => format!("Found:\n  {}", faults.join("\n  ")),
        };
        let what = format!(
            "{found}\nThis deletes the queue of counter {counter} with everything in it, and \
             declares it again. The counter is then not complete until it has caught up from a \
             complete counter. A RabbitMQ node that can still be started with its disk may recover \
             the queue: start it first."
        );
        confirm(&what, yes)
    };
    let remade = node::remake_queue(&args.broker, name, args.force, ask).await?;
    if remade {
        let _ = print(&format!(
            "Deleted the queue of counter {name} and declared it again. The counter notices within \
             ten seconds, and GET /counters shows when it is complete again. Wait for that before \
             you remake another queue.\n"
        ));
    }
    Ok(remade)
}

/// Seals a cluster. Returns whether every node has confirmed the seal.
pub(crate) async fn seal_cluster(args: &SealArgs) -> Result<bool, OperatorError> {
    let Some(secret) = args.secret.cluster_secret_file.clone() else {
        let what = "the cluster's secret is needed: name its file by --cluster-secret-file";
        return Err(OperatorError::Argument(what.to_owned()));
    };
    let what = "This makes all nodes believe only what is signed with the cluster's secret. Nodes \
                of earlier releases can take no part afterwards.";
    if !confirm(what, args.yes) {
        return Ok(false);
    }
    let by = SealOptions {
        without: args.without.clone(),
        replace: args.replace,
    };
    let (nodes, unheard) = node::seal_cluster(&args.broker, secret, &by).await?;
    let of = if nodes.is_empty() {
        String::new()
    } else {
        format!(" of {}", nodes.join(", "))
    };
    let _ = print(&format!("Sealed the cluster{of}.\n"));
    if !unheard.is_empty() {
        let unheard = unheard.join(", ");
        let _ = print(&format!(
            "Not heard of by {unheard} yet: they learn it when they connect to the broker.\n"
        ));
    }
    Ok(unheard.is_empty())
}

/// Accepts losses that a coordinator reports. Returns whether it did.
pub(crate) async fn accept_loss(args: &AcceptLossArgs) -> Result<bool, OperatorError> {
    let secret = args.secret.cluster_secret_file.as_ref();
    let client = LossClient::new(&args.node.url, secret)?;
    let plan = client.plan().await?;
    let request = match (&args.epoch, &args.range) {
        (Some(epoch), Some(range)) => {
            one_range(&plan, epoch, range).map_err(OperatorError::Argument)?
        }
        _ => everything(&plan),
    };
    if request.missing.is_empty() && request.counters.is_empty() {
        let _ = print(&format!(
            "There are no losses to accept now.\n{}",
            left_out(&plan)
        ));
        return Ok(false);
    }
    if !confirm(&explain(&request, &plan), args.yes) {
        return Ok(false);
    }
    let receipt = client.accept(&request).await?;
    let _ = print(&describe_receipt(&receipt));
    Ok(true)
}

/// Prints what is about to happen and asks for confirmation, which only a typed "yes" gives. With
/// `yes` it only prints.
pub(crate) fn confirm(what: &str, yes: bool) -> bool {
    crate::cli::output::print::print_aside(what);
    let mut stderr = std::io::stderr().lock();
    if yes {
        return true;
    }
    let _ = write!(stderr, "Type yes to continue: ");
    let _ = stderr.flush();
    let mut line = String::new();
    let read = std::io::stdin().lock().read_line(&mut line);
    let agreed = read.is_ok() && line.trim() == "yes";
    if !agreed {
        let _ = writeln!(stderr, "Nothing was changed.");
    }
    agreed
}

/// Everything in the plan that can be accepted.
fn everything(plan: &LossPlan) -> LossRequest {
    let named = plan.loss_ids.iter();
    let named = named.filter_map(|(name, loss)| Some((CounterName::new(name)?, *loss)));
    let counters: BTreeMap<_, _> = named.collect();
    LossRequest {
        missing: plan.missing.clone(),
        complete: !counters.is_empty(),
        counters,
    }
}

/// One range of the plan, as the operator typed it.
fn one_range(plan: &LossPlan, epoch: &str, range: &str) -> Result<LossRequest, String> {
    let number = u128::from_str_radix(epoch, 16)
        .map_err(|_| format!("{epoch} is not an epoch: it must be 32 hexadecimal digits"))?;
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let parse = |text: &str| {
        text.parse::<u64>()
            .map_err(|_| format!("{range} is not a range: it must be FROM-TO, such as 4-7"))
    };
    let first = parse(first)?;
    let last = parse(last)?;
    let planned = |loss: &&Loss| {
        loss.epoch == Epoch(number) && loss.first <= first && last <= loss.last && first <= last
    };
    let Some(loss) = plan.missing.iter().find(planned) else {
        let of_range =
            |of: &&NotLost| of.epoch == Epoch(number) && (first..=last).contains(&of.sequence);
        if let Some(NotLost { sequence, why, .. }) = plan.not_lost.iter().find(of_range) {
            return Err(format!("{epoch} {sequence} is not lost yet: {why}"));
        }
        return Err(format!(
            "{epoch} {range} is not lost: a reachable counter has it or may still find it in its \
             queue, or no counter knows of it"
        ));
    };
    Ok(LossRequest {
        missing: vec![Loss {
            first,
            last,
            ..*loss
        }],
        ..LossRequest::default()
    })
}

/// Manual checks before accepting a loss. Nodes cannot inspect a former broker, so the plan does
/// not show whether that broker was drained.
const CHECK_FIRST: &str = "\
    First bring back every counter and every disk that can still come back.\n\
    If the cluster has changed brokers, this list cannot show acknowledged posts that wait on the \
    old broker. Check there with `rabbitmqctl list_queues -p VHOST name messages` that every queue \
    with `.items.` in its name is empty. If one is not, run its counter on the old broker until it \
    is.";

fn explain(request: &LossRequest, plan: &LossPlan) -> String {
    let mut text = String::from("This permanently accepts the loss of:\n");
    for loss in &request.missing {
        text.push_str(&format!(
            "- batches {}-{} of epoch {} (partition {}), which no reachable counter has\n",
            loss.first, loss.last, loss.epoch, loss.partition
        ));
    }
    if !request.counters.is_empty() {
        text.push_str(&format!(
            "- all other history that these counters miss: {}. They become complete with what they \
             hold, except for a counter that restarts or loses data again before the acceptance \
             reaches it\n",
            Vec::from_iter(request.counters.keys().map(CounterName::as_str)).join(", ")
        ));
    }
    text.push_str(&left_out(plan));
    if !plan.silent.is_empty() {
        text.push_str(&format!(
            "These counters did not answer, or still read their queues, and may have the missing \
             batches: {}.\n",
            plan.silent.join(", ")
        ));
    }
    text.push_str("Voids and erasures may be among the losses: their items then count again.\n");
    text.push_str("So may an expiry: repeat your last `headcount expire` afterwards.\n");
    text.push_str(CHECK_FIRST);
    text
}

/// The entries of the plan that can't be accepted now, one per line.
fn left_out(plan: &LossPlan) -> String {
    let mut text = String::new();
    for of in &plan.not_lost {
        text.push_str(&format!(
            "Not lost yet: batch {} of epoch {} (partition {}), which no reachable counter has: \
             {}.\n",
            of.sequence, of.epoch, of.partition, of.why
        ));
    }
    for (name, why) in &plan.not_yet {
        text.push_str(&format!("Can't be accepted yet: counter {name}: {why}.\n"));
    }
    text
}

/// What was accepted, and the state of the counters afterwards.
fn describe_receipt(receipt: &LossReceipt) -> String {
    let mut text = String::from("Accepted.\n");
    for loss in &receipt.accepted.missing {
        text.push_str(&format!(
            "Batches {}-{} of epoch {} are accepted as lost.\n",
            loss.first, loss.last, loss.epoch
        ));
    }
    if !receipt.now_complete.is_empty() {
        let complete = receipt.now_complete.join(", ");
        text.push_str(&format!("Complete: {complete}.\n"));
    }
    for (name, why) in &receipt.still_incomplete {
        text.push_str(&format!("Not complete: {name}: {why}.\n"));
    }
    if !receipt.not_heard.is_empty() {
        text.push_str(&format!(
            "Did not answer in time (see /counters): {}.\n",
            receipt.not_heard.join(", ")
        ));
    }
    text.push_str("Counts are exact again once the counters have applied the acceptance.\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_model::Partition;
    use headcount_replication::LossId;

    fn plan() -> LossPlan {
        LossPlan {
            missing: vec![Loss {
                partition: Partition(0),
                epoch: Epoch(7),
                first: 2,
                last: 5,
            }],
            incomplete: vec!["c1".into()],
            loss_ids: [("c1".into(), LossId(3))].into(),
            silent: vec!["c3".into()],
            not_lost: vec![NotLost {
                partition: Partition(0),
                epoch: Epoch(7),
                sequence: 6,
                why: "its coordinator is there".into(),
            }],
            ..LossPlan::default()
        }
    }

    #[test]
    fn the_request_matches_the_displayed_plan() {
        let request = everything(&plan());
        assert_eq!(request.missing, plan().missing);
        let named: Vec<_> = request.counters.iter().collect();
        let name = CounterName::new("c1").expect("a name");
        assert_eq!(named, [(&name, &LossId(3))]);
        assert!(request.complete);
        let text = explain(&request, &plan());
        for shown in [
            "batches 2-5",
            "their items then count again",
            "these counters miss: c1. They",
            "Not lost yet: batch 6 of epoch",
            "its coordinator is there",
            "or still read their queues, and may have the missing batches: c3",
        ] {
            assert!(text.contains(shown), "{shown} in {text}");
        }
    }

    #[test]
    fn a_single_range_excludes_counters_and_pending_batches() {
        let epoch = Epoch(7).to_string();
        let request = one_range(&plan(), &epoch, "3-4").expect("planned");
        assert_eq!((request.missing[0].first, request.missing[0].last), (3, 4));
        assert!(!request.complete && request.counters.is_empty());
        let refused = one_range(&plan(), &epoch, "5-6").expect_err("not lost");
        assert!(
            refused.contains("6 is not lost yet: its coordinator is there"),
            "{refused}"
        );
        let refused = one_range(&plan(), &epoch, "8").expect_err("not known");
        assert!(refused.contains("is not lost"), "{refused}");
    }

    #[test]
    fn the_receipt_lists_complete_and_incomplete_counters() {
        let receipt = LossReceipt {
            accepted: everything(&plan()),
            now_complete: vec!["c1".into(), "c4".into()],
            still_incomplete: vec![("c2".into(), "it was restarted".into())],
            not_heard: vec!["c3".into()],
        };
        let text = describe_receipt(&receipt);
        for shown in [
            "Batches 2-5 of epoch",
            "Complete: c1, c4.",
            "Not complete: c2: it was restarted.",
            "Did not answer in time (see /counters): c3.",
        ] {
            assert!(text.contains(shown), "{shown} in {text}");
        }
    }
}
