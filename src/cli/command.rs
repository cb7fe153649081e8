//! The commands.
//!
//! Invariant: the documentation of a command is its help. It says what the command does and needs,
//! and for an operator command also what it risks.

use clap::{Parser, Subcommand};

use super::add::AddArgs;
use super::client_args::{BenchArgs, CountArgs, HealthArgs, StatusArgs};
use super::close::CloseArgs;
use super::demo::DemoArgs;
use super::export::{ExportArgs, TenantsArgs};
use super::keys::KeyCommand;
use super::load::LoadArgs;
use super::manuals::{CompletionsArgs, ManArgs};
use super::operator_args::{
    AcceptLossArgs, BackupArgs, ClusterCommand, RemakeQueueArgs, RemoveCounterArgs,
    RepartitionArgs, RestoreArgs, SalvageArgs, SkipPoisonArgs,
};
use super::placement::PlacementCommand;
use super::readings::ReadingsArgs;
use super::taking_back::{EraseArgs, PurgeArgs, VoidArgs};
use super::usage::{CohortsArgs, UsageArgs};
use crate::config::{CoordinatorArgs, CounterArgs, InvalidSetting, ServeArgs, StoreArgs};

const EXAMPLES: &str = "\
Start the service, alone on this machine:
  headcount serve

Count an item, and ask for the count:
  curl -X POST http://localhost:3000/items -H 'Content-Type: application/json' \\
    -d '{\"id\":\"5\",\"tenant\":\"asd\"}'
  curl http://localhost:3000/items/asd/count

Load a file, and ask again:
  headcount load items.ndjson
  headcount count asd

Write every tenant's count to a file:
  headcount export > counts.csv";

/// Counts items per tenant, each item once, and never loses or doubles one, whatever crashes.
///
/// Without a command it runs `headcount serve`.
#[derive(Debug, Parser)]
#[command(name = "headcount", version, after_help = EXAMPLES,
          override_usage = "headcount [COMMAND]")]
pub(super) struct CommandLine {
    #[command(subcommand)]
    pub(super) command: Command,
}

/// A command with its arguments.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the whole service in this process.
    ///
    /// It accepts items, counts them and stores them in its data directory, which it creates if it
    /// is missing.
    ///
    /// Each setting is a flag, an environment variable or a key of the settings file (with _ for
    /// -), in this order of precedence. On SIGTERM or Ctrl-C the service answers the requests in
    /// flight and stops.
    Serve(Box<ServeArgs>),
    /// Run a coordinator of a cluster: HTTP API, publishing to RabbitMQ.
    ///
    /// A coordinator accepts items over HTTP, publishes them to RabbitMQ for every counter, and
    /// answers reads by querying the counters. Several coordinators may run at the same time.
    ///
    /// It declares the queues of the counters named by --counters, so that items posted before the
    /// first start of a counter are kept for it.
    Coordinator(Box<CoordinatorArgs>),
    /// Run a counter of a cluster: consumes from RabbitMQ, stores counts.
    ///
    /// A counter consumes batches from its queue in RabbitMQ, counts each item once, stores the
    /// result on disk, and answers coordinators and other counters. Its name and its data directory
    /// belong together.
    Counter(Box<CounterArgs>),
    /// Run a throwaway service with generated events and readings, to try the dashboard.
    ///
    /// Its tenants are named demo-..., and have made-up users for the last 120 days. The data are
    /// in a temporary directory, which is deleted on SIGTERM or Ctrl-C. Settings in the environment
    /// or in a file do not apply.
    Demo(DemoArgs),
    /// Count ids for a tenant; safe to run again.
    ///
    /// The command prints how many ids were accepted and, if the service tells, how many were new.
    /// The exit status is 0 only if every id was acknowledged.
    #[command(after_help = "\
Count two ids:
  headcount add asd 5 6

Count an id as seen now, for headcount usage:
  headcount add asd 5 --time now

Put -- before a tenant or id that may begin with a hyphen:
  headcount add -- asd -x7")]
    Add(AddArgs),
    /// Print the counts of tenants.
    Count(CountArgs),
    /// List the tenants with their counts, ordered by name.
    Tenants(TenantsArgs),
    /// Write every tenant's count to standard output, as CSV or NDJSON.
    ///
    /// The list is read and written page by page, each as of its own moment. The exit status is 0
    /// only if it is complete, and every page is as exact as asked for.
    ///
    /// In CSV, a name that a spreadsheet would take for a formula gets an apostrophe before it.
    /// NDJSON has every name unchanged.
    #[command(after_help = "\
Export all tenants, or some:
  headcount export > counts.csv
  headcount export --prefix eu- --format ndjson")]
    Export(ExportArgs),
    /// Print how many ids a tenant, or each tenant, has in a period; or the sum of a meter.
    ///
    /// Without --meter, only events count: items that were posted to /events, or loaded or added
    /// with a time. The exit status is 0 only if the answer is complete, and as exact as asked for.
    #[command(after_help = "\
Active users on each day of this month:
  headcount usage acme --step day --tz Europe/Berlin

Users of the last 30 days, on each day of this month:
  headcount usage acme --step day --window 30

Billable events of all tenants in May:
  headcount usage --from 2025-05-01 --to 2025-06-01 --measure new --format csv

Tokens by model on each day of this month:
  headcount usage acme --meter tokens --by model --step day

Users who spent tokens this month, for each tenant:
  headcount usage --meter tokens --measure distinct --of user")]
    Usage(UsageArgs),
    /// Print how many of a tenant's new ids came back in each later bucket.
    ///
    /// A cohort is the ids whose earliest time ever is in one bucket. Column +k of the table has
    /// the share of them that was seen k buckets later, and the average weighs cohorts by their
    /// size. A period has at most 100 buckets. Only events count. The exit status is 0 only if the
    /// answer is as exact as asked for.
    #[command(after_help = "\
Retention by month:
  headcount cohorts acme --from 2025-01-01 --to 2026-01-01 --step month

Counts by week, for a spreadsheet:
  headcount cohorts acme --from 2025-01-06 --to 2025-06-30 --step week --format csv")]
    Cohorts(CohortsArgs),
    /// Print the readings behind a total, of a tenant or of all.
    ///
    /// Tenants are ordered by name, and their readings by time. Only versions and values that count
    /// are listed, so they add up to the sums of usage --meter. Each page is as of its own moment.
    /// The exit status is 0 only if the list is complete, and as exact as asked for.
    #[command(after_help = "\
The readings behind a line of May's invoice:
  headcount readings acme --from 2025-05-01 --to 2025-06-01 --meter tokens --where model:large

The newest ones:
  headcount readings acme --order desc | head

Copy all readings to another service:
  headcount readings --format ndjson | headcount load --readings --url other:3000")]
    Readings(ReadingsArgs),
    /// Close a billing period into a folder; safe to run again.
    ///
    /// A closing has the period's readings and totals, and adjustments for what has changed in
    /// earlier periods: late readings, corrections and voids. So each reading is billed once across
    /// all closings, and none is rewritten. Folders must not share a tenant.
    ///
    /// The command stops if the service has lost what is billed, as after a restore. With the --to
    /// of an earlier closing, it prints that again.
    #[command(after_help = "\
Close May:
  headcount close books --meter tokens --by model --from 2025-05-01 --to 2025-06-01

Close June, with what has changed in May:
  headcount close books --from 2025-06-01 --to 2025-07-01")]
    Close(CloseArgs),
    /// Check that a node is alive; fails if it is not.
    Health(HealthArgs),
    /// Show the state of a service or a cluster; fails if something is wrong.
    ///
    /// The command asks a coordinator whether it accepts posts and answers exactly, and for the
    /// state of every counter, with the reasons if something is wrong.
    Status(StatusArgs),
    /// Post the items of files, in batches; safe to run again.
    ///
    /// It reads CSV and other delimited text, NDJSON and JSON arrays, also compressed with gzip or
    /// zstd, and Parquet and xlsx if it was built with these features. The content decides, not the
    /// name. No item counts twice.
    ///
    /// Values stay byte for byte, apart from spaces around unquoted fields. The first invalid row
    /// ends the load, and the rows before it are loaded. Items from a pipe are posted when the
    /// oldest is a second old, and on SIGTERM or Ctrl-C.
    ///
    /// Requests without an answer and those answered with 5xx, 429 or 408 are retried, after the
    /// delay that the answer asks for. Batches that are too large (413) or too slow (408) are
    /// halved. Redirects are not followed. The exit status is 0 only if every row was
    /// acknowledged or left out by --null.
    #[command(after_help = "\
See how a file would be read:
  headcount load items.csv --dry-run

Count customers by country, without the rows that have none:
  headcount load sales/*.csv.gz --id-column CustomerID --tenant-column Country --null ''

Load them with their times, for headcount usage:
  headcount load logins.csv --time-column created_at --tz Europe/Berlin

Load amounts, for headcount usage --meter:
  headcount load calls.csv --time-column at --value-column tokens --dimension-column model

Load what headcount readings has exported:
  headcount load --readings readings.ndjson.gz

Count a list of ids for one tenant:
  headcount load ids.txt --no-header --tenant acme")]
    Load(LoadArgs),
    /// Take ids out of the count and of every period, for ever; safe to run again.
    ///
    /// A voided id never counts again, even if it is posted later. To correct a wrong load and load
    /// the same ids again, use `headcount erase --reopen` instead.
    ///
    /// If all arguments are files, they are read as by `headcount load`. If none is or looks like a
    /// file, they are a tenant and its ids. Anything between is refused. A key needs the scope
    /// delete.
    Void(VoidArgs),
    /// Erase tenants with all their items, permanently.
    ///
    /// The command shows what would go, and asks. An erased tenant counts 0, leaves the lists, and
    /// its items are refused. In a cluster its name cannot come back. A key needs the scope delete.
    Erase(EraseArgs),
    /// Remove erased tenants, or also voided readings, from the disks now.
    ///
    /// Every counter rewrites the files that have such data, while the service runs. The exit
    /// status is 0 only if all have done so. Ctrl-C ends only the waiting. The names of the tenants
    /// remain, and so do backups and the queues of counters that are down.
    Purge(PurgeArgs),
    /// Generate load on a coordinator, measure it, check its counts.
    ///
    /// Each connection sends its next request once the previous one is answered (a closed loop).
    /// With --rate, requests are due at fixed times however slow the answers are, and latency is
    /// measured from the time a request was due (an open loop), so that time spent waiting behind a
    /// slow answer is included. Requests go to http:// or unix:/path; proxies are not used.
    ///
    /// Tenants and ids are new for each run, so that afterwards every tenant's count can be
    /// compared with the acknowledged ids. In a closed loop, a request that is refused or not
    /// answered is sent again until it is acknowledged; one that never is stays in doubt: its items
    /// may or may not count. The exit status is 0 only if the counts are right.
    ///
    /// Its tenants stay until `headcount erase --prefix`: prefer a data directory of its own.
    #[command(after_help = headcount_loadgen::EXAMPLES)]
    Bench(BenchArgs),
    /// Delete the queue of a counter that will not come back.
    ///
    /// The queue would otherwise grow without limit. Every batch in it is also in the queues of the
    /// other counters.
    ///
    /// The name can't be used again: a successor needs a new name. The command is refused while a
    /// running node names the counter, so restart the coordinators without it first.
    RemoveCounter(RemoveCounterArgs),
    /// Accept that batches, or the history of counters, are permanently lost.
    ///
    /// Counts can then be exact again without them.
    ///
    /// Without EPOCH and FROM-TO the command asks the coordinator what is missing: batches that no
    /// counter holds, and counters that are not complete while no complete counter is left.
    /// Everything listed is then treated as lost, and the counters continue with what they hold.
    /// First bring back every counter and disk that can still come back. After a change of brokers,
    /// first let the counters empty their queues on the old broker.
    ///
    /// Each counter is accepted with the loss that it had when it was listed. A counter that
    /// restarts or loses data again before the acceptance reaches it does not become complete; the
    /// command names it at the end. The last batch of an epoch does not count as lost while its
    /// coordinator was heard in the last 60 seconds: accept it at that coordinator, or stop that
    /// coordinator and wait 60 seconds.
    AcceptLoss(AcceptLossArgs),
    /// Remove a batch that can't be decoded from a stopped counter's queue.
    ///
    /// A counter that meets such a batch at the head of its queue stops consuming, keeps answering
    /// from what it holds, and reports it in /counters and /readyz. Stop the counter, run this
    /// command, then start the counter.
    ///
    /// First try a release that can decode the batch: then nothing is lost. A skipped batch makes
    /// the counter not complete: it must catch up from a complete counter that has the batch. If no
    /// counter could decode it, its items are lost.
    SkipPoison(SkipPoisonArgs),
    /// Delete and declare again a counter's queue that is beyond repair.
    ///
    /// A quorum queue that lost the disks of most of its members neither accepts nor delivers
    /// messages. First start every RabbitMQ node whose disk is not lost: then the queue may
    /// recover, and nothing is lost.
    ///
    /// The queue is deleted with everything in it. The counter may run meanwhile; it is not
    /// complete until it has caught up from a complete counter. Items that were in this queue only
    /// are lost, and no count is exact until the loss is accepted.
    ///
    /// The command is refused while the queue can be consumed.
    RemakeQueue(RemakeQueueArgs),
    /// Check every file and recount every tenant from the stored items (service stopped).
    ///
    /// Lists every damaged place, or the tenants whose counts differ. --data-dir names the stopped
    /// service's directory, a copy of it, or a backup; it is only read. If it has several
    /// partitions, each one is checked, and so is that its items belong to it.
    Verify(StoreArgs),
    /// Make a data directory from what can be read of a damaged one (service stopped).
    ///
    /// A damaged data directory does not open, because its counts would be wrong. If there is no
    /// backup, this command makes a new one without the items that cannot be read. `headcount
    /// verify` lists them before: how many, and of which tenants at most. If the journal is
    /// damaged, what was committed after the damage is missing, too.
    ///
    /// --data-dir may also name a damaged backup, as a directory or a file.
    ///
    /// Post the missing items again if you can: no item counts twice.
    Salvage(SalvageArgs),
    /// Copy a data directory into another number of partitions (service stopped).
    ///
    /// The old directory is only read. The new one has all its items and API keys, and appears only
    /// after they were read from it again. It needs twice the disk space of the old one meanwhile.
    ///
    /// For a cluster, stop its coordinators, restore a backup of it, divide that, and begin a new
    /// cluster with the result: docs/partitions.md has the steps.
    #[command(after_help = "\
Divide a service into four partitions:
  headcount repartition --data-dir headcount-data --into 4 --to divided
  headcount serve --data-dir divided --partitions 4")]
    Repartition(RepartitionArgs),
    /// Show where partitions lie; add and remove counters that share them.
    #[command(after_help = "\
With the settings of the nodes, here as variables:
  export HEADCOUNT_PARTITIONS=4 HEADCOUNT_COUNTERS_FILE=counters.txt

See what a fifth counter would get, start it, and let it join:
  headcount placement plan --add c5
  headcount placement apply --add c5 --wait

Spread the partitions of a counter that will not come back over the others:
  headcount placement apply --remove c2 --gone --amqp-url-file broker.url")]
    Placement {
        /// What to do.
        #[command(subcommand)]
        command: Box<PlacementCommand>,
    },
    /// Make, list and revoke API keys.
    Key {
        /// What to do.
        #[command(subcommand)]
        command: KeyCommand,
    },
    /// Change a whole cluster.
    Cluster {
        /// What to do.
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Back up a running service or cluster.
    ///
    /// The backup has every item that was acknowledged before the command began. With the URL of a
    /// coordinator, each partition comes from a complete replica. The command verifies all
    /// checksums and recounts the new files before it replaces the previous backup in the
    /// directory, and refuses if that has changes which the service lacks. Only missing and damaged
    /// files are sent, so give each service a directory of its own.
    ///
    /// The cluster's secret is needed. If there is none, run the command on the machine of the
    /// service, as its user or as root.
    #[command(after_help = "\
Back up the service on this machine every hour:
  headcount backup --to /backups/headcount

Keep each backup as one file:
  headcount backup --to - > new.backup && mv new.backup headcount.backup")]
    Backup(BackupArgs),
    /// Make a data directory from a backup.
    ///
    /// The data directory must be empty or missing. It gets all partitions, or with --name those of
    /// one counter. The backup of a cluster knows its counters and replicas; set them for another
    /// cluster. Items that were acknowledged after the backup are missing; post them again if you
    /// can.
    ///
    /// A counter that has a complete peer needs no backup: start it with an empty data directory.
    /// If you restore it nevertheless, it gets the newer posts from its peers. A backup that has
    /// forked from the cluster, such as a staging copy's, is refused when the counter starts.
    Restore(RestoreArgs),
    /// Print a script that completes commands and flags in a shell.
    #[command(after_help = "\
Complete in this bash:
  source <(headcount completions bash)")]
    Completions(CompletionsArgs),
    /// Write a man page for each command into a directory.
    Man(ManArgs),
}

impl Command {
    /// Checks the settings that depend on each other.
    pub(super) fn check(&self) -> Result<(), InvalidSetting> {
        match self {
            Self::Serve(args) => args.api.check().and(args.common.tls.check()),
            Self::Coordinator(args) => args.check(),
            Self::Counter(args) => args.check(),
            Self::Usage(args) => args.check(),
            Self::Placement { command } => command.check(),
            Self::RemoveCounter(args) => args.broker.check(),
            Self::SkipPoison(args) => args.broker.check(),
            Self::RemakeQueue(args) => args.broker.check(),
            Self::Cluster {
                command: ClusterCommand::Seal(args),
            } => args.broker.check(),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        CommandLine::command().debug_assert();
    }
}
