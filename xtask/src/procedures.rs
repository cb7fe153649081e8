//! `cargo xtask procedures`: follows each procedure of the manual on a real cluster, while
//! clients post, and writes a report.
//!
//! Invariant: the report has every procedure of the list, with what became of it.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;

use crate::workspace::{Workspace, run as run_command};
use crate::{releases, tools};

/// Timeout of one procedure, with the build of the first.
const LIMIT: Duration = Duration::from_secs(30 * 60);

/// Each procedure: its section in `docs`, what is done, and the test that does it.
const PROCEDURES: [(&str, &str, &str); 14] = [
    (
        "cluster/proxies.md#restart-every-node-without-a-failed-request",
        "restart each node behind HAProxy",
        "operations::rolling::a_rolling_restart_behind_a_balancer_fails_no_request",
    ),
    (
        "cluster/security.md#the-clusters-secret",
        "change the cluster's secret and the broker's password",
        "operations::procedures::the_secret_and_the_password_change_while_clients_post",
    ),
    (
        "cluster/restoring.md#back-up-a-cluster",
        "back up a counter, and restore a whole cluster on an empty broker",
        "operations::procedures::a_cluster_is_backed_up_and_restored_from_nothing",
    ),
    (
        "cluster/restoring.md#restore-a-cluster",
        "restore it beside a broker that kept its data",
        "operations::procedures::a_restored_counter_continues_with_a_broker_that_kept_its_data",
    ),
    (
        "cluster/repairs.md#move-to-another-broker",
        "move to another broker",
        "operations::runbooks::a_move_to_another_broker_keeps_every_post",
    ),
    (
        "cluster/repairs.md#replacing-the-broker",
        "replace RabbitMQ by an empty one",
        "recovery::restore::a_replaced_broker_is_not_taken_for_the_old_one",
    ),
    (
        "cluster/restoring.md#from-serve-to-a-cluster",
        "turn a service into a cluster",
        "operations::operator::a_single_node_directory_joins_a_cluster_with_every_count",
    ),
    (
        "cluster/cluster.md#add-a-counter",
        "add a fourth counter",
        "recovery::healing::a_fourth_counter_joins_under_load",
    ),
    (
        "cluster/repairs.md#a-counter-will-not-come-back",
        "remove a counter",
        "recovery::healing::a_removed_counter_stays_removed",
    ),
    (
        "cluster/repairs.md#a-counter-lost-its-disk",
        "replace the disk of a counter; lose a queue",
        "recovery::healing::a_lost_disk_a_purged_and_a_deleted_queue_are_healed",
    ),
    (
        "cluster/repairs.md#all-counters-lost-their-disks",
        "accept the loss of all disks",
        "recovery::healing::all_disks_lost_is_reported_and_not_served_as_zero",
    ),
    (
        "cluster/repairs.md#a-counter-cannot-decode-a-batch",
        "skip a batch that cannot be decoded",
        "operations::operator::a_counter_that_cannot_read_a_batch_stalls_until_it_is_skipped",
    ),
    (
        "operating/monitoring.md#monitoring",
        "find out what is wrong by `headcount status`",
        "operations::status::the_status_names_the_counter_and_the_cause",
    ),
    (
        "operating/upgrading.md#upgrading",
        "upgrade from 0.11 node by node",
        "operations::upgrade::a_cluster_is_upgraded_node_by_node_under_load",
    ),
];

/// What `cargo xtask procedures` is asked for.
#[derive(Debug, Args)]
pub struct Options {
    /// Install the tools that are missing (also when CI is set)
    #[arg(long)]
    install: bool,
}

/// Runs all procedures, and writes the report.
///
/// # Errors
/// A tool is missing, or a procedure does not work.
pub fn run(workspace: &Workspace, options: &Options) -> Result<(), String> {
    let needed = ["cc", "rabbitmq", "haproxy", "playwright"];
    tools::prepare(workspace, &needed, options.install)?;
    let release = releases::build_oldest_rolling(workspace)?;
    // The procedures run the manual's commands, so an edit of the manual is a change.
    let commit = workspace.commit_ignoring(|_| false);
    let mut rows = String::new();
    let mut failed = Vec::new();
    for (section, what, test) in PROCEDURES {
        let begun = Instant::now();
        let done = run_command(&mut follow(workspace, test, &release), LIMIT);
        let seconds = begun.elapsed().as_secs();
        let outcome = match &done {
            Ok(()) => "works",
            Err(_) => "**does not work**",
        };
        failed.extend(done.err().map(|_| what));
        // Writing to a `String` can't fail.
        let _ = writeln!(
            rows,
            "| [{what}](../../docs/{section}) | {outcome} | {seconds} s | `{test}` |"
        );
    }
    workspace.write_report("procedures.md", &report(&commit, &rows))?;
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!(
            "these procedures do not work: {}",
            failed.join("; ")
        ))
    }
}

/// The command that follows one procedure.
fn follow(workspace: &Workspace, test: &str, release: &Path) -> Command {
    let mut cargo = Command::new("cargo");
    cargo
        .args(["test", "--locked", "--workspace", "--test", "cluster", "--"])
        .args(["--include-ignored", "--exact", test])
        .env(releases::VARIABLE, release)
        .current_dir(&workspace.root);
    cargo
}

fn report(commit: &str, rows: &str) -> String {
    format!(
        "# Procedures\n\n`cargo xtask procedures` follows the procedures of \
         the manual on a real cluster\naround RabbitMQ. Commands and \
         configurations are taken from the text where it has them. Each procedure checks\nthat no \
         item is lost or doubled.\n\nCommit {commit}.\n\n\
         | procedure | | time | test |\n|---|---|---|---|\n{rows}"
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn every_procedure_is_in_the_documentation_and_has_its_test() {
        let workspace = Workspace::find().expect("built here");
        let read = |path: String| fs::read_to_string(workspace.root.join(path)).expect("a file");
        for (section, _, test) in PROCEDURES {
            let (page, anchor) = section.split_once('#').expect("an anchor");
            let page = read(format!("docs/{page}")).to_lowercase();
            let page = page.replace(['`', '\''], "").replace(' ', "-");
            assert!(page.contains(&format!("#-{anchor}\n")), "{section}");
            let (module, name) = test.rsplit_once("::").expect("a module");
            let module = read(format!("tests/cluster/{}.rs", module.replace("::", "/")));
            assert!(module.contains(&format!("async fn {name}()")), "{test}");
        }
    }
}
