//! The commands.
//!
//! Invariant: the documentation of a command is its help. It says what the command does and needs,
//! and for an operator command also what it risks.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

use crate::cli::add::AddArgs;
use crate::cli::admin::keys::KeyCommand;
use crate::cli::admin::operator_args::{
    AcceptLossArgs, BackupArgs, ClusterCommand, RemakeQueueArgs, RemoveCounterArgs,
    RepartitionArgs, RestoreArgs, SalvageArgs, SkipPoisonArgs,
};
use crate::cli::client::client_args::{BenchArgs, CountArgs, HealthArgs, StatusArgs};
use crate::cli::client::retry::{RetryArgs, of_long_command};
use crate::cli::close::CloseArgs;
use crate::cli::counts::export::{ExportArgs, TenantsArgs};
use crate::cli::demo::DemoArgs;
use crate::cli::load::LoadArgs;
use crate::cli::placement::PlacementCommand;
use crate::cli::readings::ReadingsArgs;
use crate::cli::spend::SpendArgs;
use crate::cli::taking_back::{EraseArgs, ExpireArgs, PurgeArgs, VoidArgs};
use crate::cli::usage::{CohortsArgs, UsageArgs};
use crate::config::{CoordinatorArgs, CounterArgs, InvalidSetting, ServeArgs, StoreArgs};

const BACKUP_RETRY_HELP: &str = "How long a backup into a directory waits if the service fails \
    after the backup has begun. auto is 5min";

const EXAMPLES: &str = "\
Start a single node on this machine:
  headcount serve

Count an item, and ask for the count:
  curl -X POST http://localhost:3000/items -H 'Content-Type: application/json' \\
    -d '{\"id\":\"5\",\"tenant\":\"asd\"}'
  curl http://localhost:3000/items/asd/count

Load a file, and ask again:
  headcount load items.ndjson
  headcount count asd

Write every tenant's count to a file:
  headcount export > counts.csv

Load readings, and bill May's tokens:
  headcount load calls.csv --time-column at --value-column tokens
  headcount close books --meter tokens --from 2025-05-01 --to 2025-06-01";

/// Counts distinct ids and sums amounts per tenant, exactly once, for usage billing and active
/// users.
///
/// A tenant is whatever you count for, such as a customer. An item is an id of a tenant, and an
/// event is an item with a time. A reading carries amounts for meters (such as tokens), and
/// dimensions to group them by (such as model).
///
/// Without a command, headcount runs `headcount serve`.
#[derive(Debug, Parser)]
#[command(name = "headcount", version, after_help = EXAMPLES,
          override_usage = "headcount [COMMAND]")]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// A command with its arguments.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run the whole service as a single node.
    ///
    /// The service accepts items, events and readings over HTTP, and stores them in --data-dir,
    /// which is created if missing. No broker or database is needed.
    ///
    /// Each setting can be a flag, an environment variable or a key in the --config file (with _
    /// for -), in this order of precedence. On SIGTERM or Ctrl-C the service finishes the requests
    /// in flight and stops.
    Serve(Box<ServeArgs>),
    /// Run a cluster coordinator: serves the HTTP API, publishes to RabbitMQ.
    ///
    /// A coordinator accepts items over HTTP, publishes them to RabbitMQ for the counters, and
    /// answers reads by querying the counters. Several coordinators may run at the same time.
    ///
    /// The coordinator declares a queue for each counter in --counters, so a counter also receives
    /// the items posted before its first start.
    Coordinator(Box<CoordinatorArgs>),
    /// Run a cluster counter: consumes from RabbitMQ, stores the data.
    ///
    /// A counter consumes batches from its RabbitMQ queue, counts each item once, stores the result
    /// on disk, and answers coordinators and other counters. Always start a data directory with the
    /// same --name.
    Counter(Box<CounterArgs>),
    /// Run a throwaway service with generated events and readings, to try the dashboard.
    ///
    /// The tenants are named demo-..., and have made-up users for the last 120 days. The data is
    /// kept in a temporary directory, which is deleted on SIGTERM or Ctrl-C. Settings in the
    /// environment or in a file are ignored.
    Demo(DemoArgs),
    /// Add ids to a tenant's count; safe to run again.
    ///
    /// All arguments are checked before any is posted. Prints how many ids were accepted, and how
    /// many were new. That number is unknown in a cluster, with a key that may not read, and after
    /// a retry whose first attempt may have counted.
    ///
    /// The exit status is 0 only if every id was acknowledged. To send amounts, use headcount load.
    #[command(after_help = "\
Count two ids:
  headcount add asd 5 6

Count an id as seen now, for headcount usage:
  headcount add asd 5 --time now

Put -- before a tenant or id that may begin with a hyphen:
  headcount add -- asd -x7")]
    Add(AddArgs),
    /// Store a reading only if it fits its limits; safe to run again.
    ///
    /// Concurrent spends cannot exceed a limit together. Limits are not stored, so pass them each
    /// time. Other readings count towards limits, but are never checked. The API key needs the
    /// write and read scopes. Commas separate the fields of --limit, so for a customer's text, use
    /// its field per instead of where.
    ///
    /// The exit status is 0 if the reading is admitted, and 3 if a limit refuses it. Status 4 means
    /// that the reading may count, as after a lost response: unless a repeat is admitted, cancel
    /// the spend by loading its id and time with zeros, at revision 1. After an error with status 1
    /// or 2, nothing was stored.
    #[command(after_help = "\
Spend 800 of May's 1,000 tokens:
  headcount spend acme req-1 tokens=800 --time 2025-05-14T09:00:00Z \\
    --limit meter=tokens,max=1000,from=2025-05-01,to=2025-06-01

Allow five users, and 100 calls for each user:
  headcount spend acme req-2 calls=1 --dimension user=ann \\
    --limit meter=calls,max=5,measure=distinct,of=user --limit meter=calls,max=100,per=user

Prepay 50 credits, then use some. Put -- before a tenant or id that may begin with a hyphen:
  headcount spend --limit meter=credits,max=0 -- acme payment-1 credits=-50
  headcount spend --limit meter=credits,max=0 -- acme req-3 credits=0.25")]
    Spend(SpendArgs),
    /// Print the number of distinct ids of one or more tenants.
    Count(CountArgs),
    /// List the tenants with their counts, ordered by name.
    Tenants(TenantsArgs),
    /// Write every tenant's count to standard output, as CSV or NDJSON.
    ///
    /// The export is read page by page, so it is not a snapshot: later pages may include newer
    /// posts. The exit status is 0 only if the output is complete and meets --consistency.
    ///
    /// In CSV, a name that a spreadsheet would run as a formula is prefixed with an apostrophe.
    /// NDJSON leaves every name unchanged.
    #[command(after_help = "\
Export all tenants, or some:
  headcount export > counts.csv
  headcount export --prefix eu- --format ndjson")]
    #[command(mut_arg(RetryArgs::ID, of_long_command))]
    Export(ExportArgs),
    /// Print the number of ids in a period, or the sum of a meter, for one tenant or all.
    ///
    /// Without --meter, only events are counted: items that were posted to /events, or loaded or
    /// added with a time. The exit status is 0 only if the output is complete and meets
    /// --consistency.
    #[command(after_help = "\
Active users on each day of this month:
  headcount usage acme --step day --tz Europe/Berlin

Users of the last 30 days, on each day of this month:
  headcount usage acme --step day --window 30

New users of all tenants in May:
  headcount usage --from 2025-05-01 --to 2025-06-01 --measure new --format csv

Tokens by model on each day of this month:
  headcount usage acme --meter tokens --by model --step day

The ten users of a tenant who spent the most tokens this month:
  headcount usage acme --meter tokens --by user --top 10

Tokens by model, over all tenants:
  headcount usage --meter tokens --total --by model

Users who spent tokens this month, for each tenant:
  headcount usage --meter tokens --measure distinct --of user")]
    Usage(UsageArgs),
    /// Print user retention: how many of a tenant's new ids came back later.
    ///
    /// With --step month, for example, January's cohort is the ids first seen in January, and its
    /// column +2 shows the share of those ids seen in March. The average is weighted by cohort
    /// size, and leaves out buckets that are not over or that --to cuts short.
    ///
    /// Only events (items with a time) are counted, and the period may have at most 100 steps. The
    /// exit status is 0 only if the result meets --consistency.
    #[command(after_help = "\
User retention by month:
  headcount cohorts acme --from 2025-01-01 --to 2026-01-01 --step month

Counts by week, for a spreadsheet:
  headcount cohorts acme --from 2025-01-06 --to 2025-06-30 --step week --format csv")]
    Cohorts(CohortsArgs),
    /// List the readings behind a total, for one tenant or all.
    ///
    /// Tenants are ordered by name, and their readings by time. Voided readings and values replaced
    /// by a correction are omitted. The estimates of open reservations are listed; --where
    /// headcount_reserved: leaves them out, so that the list adds up to `headcount usage --meter`.
    ///
    /// The list is read page by page, so it is not a snapshot: later pages may include newer posts.
    /// The exit status is 0 only if the output is complete and meets --consistency.
    #[command(after_help = "\
The readings behind a line of May's invoice:
  headcount readings acme --from 2025-05-01 --to 2025-06-01 --meter tokens --where model:large

The newest readings:
  headcount readings acme --order desc | head

Copy all readings to another service:
  headcount readings --format ndjson | headcount load --url other:3000")]
    #[command(mut_arg(RetryArgs::ID, of_long_command))]
    Readings(ReadingsArgs),
    /// Close a billing period, and write its totals to a folder; safe to run again.
    ///
    /// Each run adds a closing to the folder: the period's readings and totals, plus adjustments
    /// for late readings, corrections and voids in earlier periods. Each reading is billed once,
    /// and no closing is ever rewritten. Repeating the --to of an earlier closing prints that
    /// closing again.
    ///
    /// The API key needs the read scope for all tenants that the folder covers, or the closing is
    /// refused. Do not bill a tenant's meter and period in two folders.
    ///
    /// The command fails if the service has lost readings that were already billed, for example
    /// after a restore. Post them again, or use --refund-missing.
    #[command(after_help = "\
Close May:
  headcount close books --meter tokens --by model --from 2025-05-01 --to 2025-06-01

Close June, with adjustments for May:
  headcount close books --from 2025-06-01 --to 2025-07-01")]
    #[command(mut_arg(RetryArgs::ID, of_long_command))]
    Close(CloseArgs),
    /// Check that a node is alive; fails if it is not.
    Health(HealthArgs),
    /// Show the state of a service or a cluster; fails if something is wrong.
    ///
    /// Shows whether the service accepts posts, returns exact counts and decides spends, the state
    /// of every counter, and the reason for each problem. The API key needs the metrics scope.
    Status(StatusArgs),
    /// Load items, events or readings from files; safe to run again.
    ///
    /// Reads CSV and other delimited text, NDJSON and JSON arrays, either plain or compressed with
    /// gzip or zstd. Builds with the Parquet and xlsx features also read those formats. The format
    /// is detected from the content, not the file name. No item counts twice.
    ///
    /// Values are kept byte for byte, except that spaces around unquoted fields are trimmed. Files
    /// are checked whole, and nothing is posted if one is invalid or ambiguous. Rows from a pipe
    /// are posted up to the first such row, once the oldest has waited a second, and on SIGTERM or
    /// Ctrl-C.
    ///
    /// A request is retried if it gets no response, 5xx, 429 or 408, after any delay that the
    /// response asks for. A batch that is too large (413) or too slow (408) is split in half.
    /// Redirects are not followed. The exit status is 0 only if every row was acknowledged or
    /// left out, and no reading was found to conflict with a stored one.
    #[command(after_help = "\
See how a file would be read:
  headcount load items.csv --dry-run

Count customers by country, skipping rows where either is empty:
  headcount load sales/*.csv.gz --id-column CustomerID --tenant-column Country --null ''

Load events with their times, for headcount usage:
  headcount load logins.csv --time-column created_at --tz Europe/Berlin

Load amounts, for headcount usage --meter:
  headcount load calls.csv --time-column at --value-column tokens --dimension-column model

Load what headcount readings has exported:
  headcount load --readings readings.ndjson.gz

Count a list of ids for one tenant:
  headcount load ids.txt --no-header --tenant acme")]
    Load(LoadArgs),
    /// Permanently remove ids from the count and from every period; safe to run again.
    ///
    /// A voided id never counts again, even if it is posted later. To correct readings, load them
    /// again with a greater --revision instead. To undo a wrong load of items or events and load
    /// the same ids again, use `headcount erase --reopen`, which permanently deletes all of the
    /// tenant's data.
    ///
    /// Pass either a tenant and its ids, or files, which are read as by `headcount load`. A mix of
    /// the two is refused, so use --tenant and --id for names that look like files.
    ///
    /// The whole input is read and looked up first. Nothing is voided if an id is unknown, or if it
    /// has events, meters or revisions that its rows do not show. The API key needs the delete and
    /// read scopes, or with --unchecked only delete.
    Void(VoidArgs),
    /// Permanently erase tenants with all their data.
    ///
    /// Shows what would be erased, and asks for confirmation. An erased tenant has a count of 0 and
    /// is no longer listed, and posts to it are rejected. On a single node, --reopen makes the name
    /// usable again; in a cluster the name can never be reused. The API key needs the delete scope.
    Erase(EraseArgs),
    /// Permanently delete all tenants' readings before a date; safe to run again.
    ///
    /// Shows how many amounts expire and stay, asks for confirmation, raises the service's horizon,
    /// and purges while posts continue. Periods that begin before the horizon are then refused. An
    /// expired reading leaves a small stub, so a retry still never counts. Items and events stay.
    ///
    /// The service does not know your books, so close and finalize the old periods first. The exit
    /// status is 0 only if all counters have purged. The API key needs the delete and read scopes
    /// for all tenants, and with --carry also the write scope.
    #[command(mut_arg(RetryArgs::ID, of_long_command))]
    Expire(ExpireArgs),
    /// Remove the data of erased tenants, and optionally voided readings, from disk now.
    ///
    /// Every counter rewrites the affected files while the service keeps running. The exit status
    /// is 0 only if all counters finished. Ctrl-C stops the waiting, but not the purge.
    ///
    /// The names of erased tenants stay on disk. Backups, and the queues of counters that are down,
    /// are not purged.
    #[command(mut_arg(RetryArgs::ID, of_long_command))]
    Purge(PurgeArgs),
    /// Measure a service's throughput and latency, and verify its counts.
    ///
    /// By default each connection sends its next request once the previous one is answered (a
    /// closed loop). With --rate, requests follow a fixed schedule (an open loop). Latency is then
    /// measured from the scheduled time, so it includes the wait behind a slow response. --url must
    /// be http:// or unix:/path; proxies are not used.
    ///
    /// Each run uses new tenants and ids, and finally compares every tenant's count with the
    /// acknowledged ids. The exit status is 0 only if they agree. A closed loop retries rejected
    /// and unanswered requests. A request that is never acknowledged is "in doubt": its items may
    /// or may not count.
    ///
    /// The generated tenants remain until you run `headcount erase --prefix`, so prefer a service
    /// with a throwaway data directory.
    #[command(after_help = headcount_loadgen::EXAMPLES)]
    Bench(BenchArgs),
    /// Delete the queue of a counter that will not come back.
    ///
    /// The queue would otherwise grow without limit. Its batches are deleted with it. Other
    /// replicas normally have them too, but the queue may hold the only copy: if the partition has
    /// a single replica, or if this replica is still leaving after a placement change. Check with
    /// `headcount status` that another replica is complete; during a placement change, that must be
    /// one of the old replicas. See docs/cluster/partitions.md.
    ///
    /// First stop the counter, and restart the coordinators without it in --counters: the command
    /// is refused while a running node lists the counter. The name can't be reused, so give a
    /// replacement a new name. With several partitions, never delete a name from --counters: use
    /// `headcount placement apply --remove NAME --gone` instead.
    RemoveCounter(RemoveCounterArgs),
    /// Declare missing data permanently lost, so that counts can be exact again.
    ///
    /// This is a last resort. First bring back every counter and disk that can be recovered. After
    /// a change of brokers, first let the counters drain their queues on the old broker.
    ///
    /// Without EPOCH and FROM-TO, the command lists what is missing: batches that no counter holds,
    /// and incomplete counters that have no complete peer to catch up from. Once you confirm, the
    /// missing data is treated as lost, and the counters continue with the data they hold.
    ///
    /// Only the listed losses are accepted. A counter that restarts or loses more data in the
    /// meantime stays incomplete, and is named at the end.
    ///
    /// A coordinator's latest batch is not treated as lost until that coordinator has been silent
    /// for 60 seconds. To accept the loss of that batch, point --url at that coordinator, or stop
    /// the coordinator and wait 60 seconds.
    AcceptLoss(AcceptLossArgs),
    /// Remove a batch that can't be decoded from a stopped counter's queue.
    ///
    /// A counter that reaches such a batch stops consuming, keeps serving the data it has, and
    /// reports the problem in /counters and /readyz. First try a release that can decode the batch,
    /// which loses nothing. Otherwise stop the counter, run this command, and start the counter
    /// again.
    ///
    /// The counter is then incomplete until it has caught up from a complete peer that has the
    /// batch. If no counter could decode the batch, its items are lost.
    SkipPoison(SkipPoisonArgs),
    /// Delete and recreate a counter's queue that is beyond repair.
    ///
    /// A quorum queue stops accepting and delivering messages when a majority of its members lose
    /// their disks. First start every RabbitMQ node that still has its disk: the queue may then
    /// recover without loss.
    ///
    /// All messages in the queue are deleted. The counter may keep running, but is incomplete until
    /// it has caught up from a complete peer. If any items were only in this queue, they are lost,
    /// and no count is exact until you run `headcount accept-loss`.
    ///
    /// Without --force, the command is refused while the queue can still be consumed.
    RemakeQueue(RemakeQueueArgs),
    /// Check every file and recount every tenant (stop the service first).
    ///
    /// Lists any damage, or the tenants whose stored count differs from the recount. --data-dir can
    /// be a stopped service's directory, a copy or a backup, and is not modified. With several
    /// partitions, the command also checks that every item is in the right partition.
    Verify(StoreArgs),
    /// Copy the readable data out of a damaged data directory (stop the service first).
    ///
    /// The service refuses to open a damaged data directory, because the counts would be wrong. If
    /// you have no backup, this command creates a new directory without the unreadable items. Run
    /// `headcount verify` first to see how many items that is, and which tenants may be affected.
    /// If the journal is damaged, everything committed after the damaged record is lost too.
    ///
    /// --data-dir is not modified, and may also be a damaged backup directory or file.
    ///
    /// Afterwards, post the missing items again if you can: no item counts twice.
    Salvage(SalvageArgs),
    /// Copy a data directory into a different number of partitions (stop the service first).
    ///
    /// The old directory is not modified. The new directory gets all data and API keys, and appears
    /// only after it has been verified. The copy temporarily needs twice the old directory's disk
    /// space.
    ///
    /// For a cluster, stop all posts and then take a fresh backup: anything posted after the backup
    /// is lost. Stop the nodes, restore the backup, repartition the restored directory, and start a
    /// new cluster from the result. docs/cluster/partitions.md has the steps.
    ///
    /// After repartitioning, write the next backup to an empty directory.
    #[command(after_help = "\
Divide a service into four partitions:
  headcount repartition --data-dir headcount-data --into 4 --to divided
  headcount serve --data-dir divided --partitions 4")]
    Repartition(RepartitionArgs),
    /// Show which counters hold which partitions; add or remove counters.
    #[command(after_help = "\
Use the same settings as the nodes:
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
    /// Create, list and revoke API keys.
    Key {
        /// What to do.
        #[command(subcommand)]
        command: KeyCommand,
    },
    /// Apply a change to a whole cluster.
    Cluster {
        /// What to do.
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Back up a running service or cluster.
    ///
    /// The backup contains everything acknowledged before the command started. If --url is a
    /// coordinator, each partition is copied from a complete replica.
    ///
    /// Backups to a directory are incremental: only missing and damaged files are transferred, so
    /// give each service its own directory. The previous backup is replaced only after all
    /// checksums are verified and the new files are recounted. The command is refused if the
    /// previous backup has changes that the service lacks.
    ///
    /// Pass --cluster-secret-file. If the service has no secret, run the command on the service's
    /// machine, as the service's user or as root.
    #[command(after_help = "\
Back up the service on this machine; run it again to update the backup:
  headcount backup --to /backups/headcount

Keep each backup as one file:
  headcount backup --to - > new.backup && mv new.backup headcount.backup")]
    #[command(mut_arg(RetryArgs::ID, |flag| of_long_command(flag).help(BACKUP_RETRY_HELP)))]
    Backup(BackupArgs),
    /// Create a data directory from a backup.
    ///
    /// --data-dir must be empty or missing. All partitions are restored, unless --name selects one
    /// counter's partitions. A cluster's backup records its counters and replicas, so set
    /// --counters and --replicas only to restore into a different layout. Items acknowledged after
    /// the backup are missing: post them again if you can.
    ///
    /// A counter that has a complete peer needs no backup: start the counter with an empty data
    /// directory. If you restore it anyway, it fetches the newer posts from its peers. A counter
    /// refuses to start from a backup that has diverged from the cluster, such as the backup of a
    /// staging copy.
    Restore(RestoreArgs),
    /// Print a tab-completion script for a shell.
    #[command(after_help = "\
Enable completion in the current bash session:
  source <(headcount completions bash)")]
    Completions(CompletionsArgs),
    /// Write a man page for each command into a directory.
    Man(ManArgs),
}

/// The arguments of `headcount completions`.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to print the script for.
    pub shell: Shell,
}

/// The arguments of `headcount man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Directory for the pages, such as ~/.local/share/man/man1; created if missing.
    pub directory: PathBuf,
}

impl Command {
    /// Checks the settings that depend on each other.
    pub(crate) fn check(&self) -> Result<(), InvalidSetting> {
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
