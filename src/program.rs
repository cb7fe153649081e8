//! Runs the program: parses the command line, starts logging and runs the command.
//!
//! Invariant: the exit status is 0 only if the command did everything that it was asked to do; an
//! error is one line on standard error, in JSON if the log is in JSON.

use std::env::ArgsOs;
use std::fmt::Display;
use std::io::IsTerminal;
use std::process::ExitCode;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use rustix::process::{Resource, getrlimit, setrlimit};

use headcount_data_dir::DirError;
use headcount_net::SocketAddress;
use headcount_runtime::clock::now_ms;
use tokio::sync::oneshot;
use tracing_subscriber::EnvFilter;

use crate::cli::{
    self, ClusterCommand, Command, Demo, DemoArgs, DemoError, EXIT_USAGE, ErrorFormat,
};
use crate::config::{CommonArgs, Reload, SecretArgs, ServeArgs, TlsArgs, has_credentials};
use crate::node::{self, Listening, NodeError};
use crate::telemetry::{self, LogLine};

/// Whether this is a `dev` build, as from a plain `cargo run`.
const IS_UNOPTIMIZED: bool = cfg!(debug_assertions);

const UNOPTIMIZED: &str = "this program is unoptimized and many times slower; for real data and \
    measurements, build it with --release";

/// Runs the program with the given command line, whose first argument is the program's name.
/// Returns its exit status.
pub fn run(args: ArgsOs) -> ExitCode {
    headcount_allocator::limit_retained_memory();
    forbid_core_dumps();
    let (format, command) = cli::parse(args);
    let command = match command {
        Ok(command) => command,
        Err(error) => return failed(error, format, EXIT_USAGE),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => {
            let status = runtime.block_on(async {
                match node::signals::exit_on_signal_if_init() {
                    Ok(()) => execute(command, format).await,
                    Err(error) => failed(format!("signals can't be received: {error}"), format, 1),
                }
            });
            // Do not wait for blocking tasks: a hung disk would keep the process from exiting.
            runtime.shutdown_background();
            status
        }
        Err(error) => failed(error, format, 1),
    }
}

/// Disables core dumps, which would contain secrets and tenant names. An operator can enable them
/// for a process with `prlimit --core`.
fn forbid_core_dumps() {
    let mut limit = getrlimit(Resource::Core);
    // No dump fits into one byte. With 0, Linux would still pipe the dump to a collector.
    limit.current = Some(1);
    // If this fails, the limit of the system stays.
    let _ = setrlimit(Resource::Core, limit);
}

async fn execute(command: Command, format: ErrorFormat) -> ExitCode {
    match command {
        Command::Serve(args) => {
            let greet = start_logs(&args.common);
            ran(serve(*args, Box::new(greet)).await, format)
        }
        Command::Coordinator(args) => {
            let greet = start_logs(&args.common);
            let reload = reload(&args.common, &args.cluster.secret);
            ran(node::coordinator(*args, reload, greet).await, format)
        }
        Command::Counter(args) => {
            let greet = start_logs(&args.common);
            let reload = reload(&args.common, &args.cluster.secret);
            ran(node::counter(*args, reload, greet).await, format)
        }
        Command::Demo(args) => match demo(&args).await {
            Ok(ended) => ran(ended, format),
            Err(error) => failed(error, format, 1),
        },
        Command::RemoveCounter(args) => asked(cli::remove_counter(&args).await, format),
        Command::AcceptLoss(args) => asked(cli::accept_loss(&args).await, format),
        Command::SkipPoison(args) => asked(cli::skip_poison(&args).await, format),
        Command::RemakeQueue(args) => asked(cli::remake_queue(&args).await, format),
        Command::Add(args) => asked(cli::add(&args).await, format),
        Command::Spend(args) => cli::spend(&args, format).await.into(),
        Command::Count(args) => asked(cli::count(args).await, format),
        Command::Tenants(args) => asked(cli::tenants(&args).await, format),
        Command::Export(args) => asked(cli::export(&args).await, format),
        Command::Usage(args) => asked(cli::usage(&args).await, format),
        Command::Cohorts(args) => asked(cli::cohorts(&args).await, format),
        Command::Readings(args) => asked(cli::readings(&args).await, format),
        Command::Close(args) => asked(cli::close(&args).await, format),
        Command::Health(args) => asked(cli::health(args).await, format),
        Command::Status(args) => asked(cli::status(&args).await, format),
        Command::Load(args) => load(&args, format).await,
        Command::Void(args) => match cli::void(&args).await {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => failed(&error, format, error.exit_status()),
        },
        Command::Erase(args) => asked(cli::erase(&args).await, format),
        Command::Expire(args) => asked(cli::expire(&args).await, format),
        Command::Purge(args) => asked(cli::purge(&args).await, format),
        Command::Bench(args) => bench(&args, format).await,
        Command::Verify(store) => asked(cli::verify(&store), format),
        Command::Salvage(args) => asked(cli::salvage(&args), format),
        Command::Repartition(args) => asked(cli::repartition(&args), format),
        Command::Placement { command } => asked(cli::placement(&command).await, format),
        Command::Key { command } => asked(cli::key(&command, now_ms()), format),
        Command::Cluster {
            command: ClusterCommand::Seal(args),
        } => asked(cli::seal_cluster(&args).await, format),
        Command::Backup(args) => asked(cli::backup(&args).await, format),
        Command::Restore(args) => asked(cli::restore(&args), format),
        Command::Completions(args) => ExitCode::from(u8::from(!cli::completions(&args))),
        Command::Man(args) => done(cli::man(&args), format),
    }
}

async fn load(args: &cli::LoadArgs, format: ErrorFormat) -> ExitCode {
    match cli::load(args).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => failed(&error, format, error.exit_status()),
    }
}

async fn bench(args: &cli::BenchArgs, format: ErrorFormat) -> ExitCode {
    let output = &mut std::io::stdout();
    let run = headcount_loadgen::run(&args.node.url, &args.key.key, &args.load, output);
    let ended = run.await;
    // Warn next to the results, but not after an error, which must stay one line.
    if IS_UNOPTIMIZED && ended.is_ok() {
        format.warning(UNOPTIMIZED);
    }
    if let Ok(Some(warning)) = &ended {
        format.warning(warning);
    }
    done(ended.map(drop), format)
}

/// Runs the whole service. Boxing lets `serve` and `demo` share one compiled copy.
fn serve(
    settings: ServeArgs,
    listening: Box<dyn FnOnce(Listening)>,
) -> LocalBoxFuture<'static, Result<(), NodeError>> {
    let reload = reload(&settings.common, &settings.secret);
    node::serve(settings, reload, listening).boxed_local()
}

/// Runs a service, and fills it once it listens. Returns how the service ended.
async fn demo(args: &DemoArgs) -> Result<Result<(), NodeError>, DemoError> {
    let demo = Demo::new()?;
    let settings = demo.settings(args)?;
    let common = &settings.common;
    telemetry::start_logs(EnvFilter::new(&common.log), common.log_format);
    let (tell, listening) = oneshot::channel();
    let filled = async {
        match listening.await {
            Ok(Listening::Serve { address, .. }) => {
                warn_if_unoptimized();
                demo.fill(&address.url()).await
            }
            // The service reports why it did not start.
            _ => Ok(()),
        }
    };
    tokio::select! {
        ended = serve(settings, Box::new(|node| drop(tell.send(node)))) => Ok(ended),
        Err(error) = filled => Err(error),
        never = demo.stop_at_hangup() => match never {},
    }
}

/// Starts the log. Returns a function that prints the greeting in the same format.
fn start_logs(common: &CommonArgs) -> impl FnOnce(Listening) + use<> {
    let format = common.log_format;
    telemetry::start_logs(EnvFilter::new(&common.log), format);
    if std::env::args_os().any(|arg| has_credentials(&arg.to_string_lossy())) {
        tracing::warn!("a password is on the command line, where every user can read it");
    }
    let tls = common.tls.clone();
    move |node| {
        // Only now, so that a start that fails still prints one line.
        warn_if_unoptimized();
        greet(&node, &tls, format.is_json(std::io::stdout().is_terminal()));
    }
}

fn warn_if_unoptimized() {
    if IS_UNOPTIMIZED {
        tracing::warn!("{UNOPTIMIZED}");
    }
}

/// Creates the reloader for the settings that can change at run time.
fn reload(common: &CommonArgs, secret: &SecretArgs) -> Reload {
    let args = cli::with_command(std::env::args_os().collect());
    let secret = secret.cluster_secret_file.clone();
    Reload::new(args, common.log.clone(), telemetry::set_log_filter, secret)
}

fn greet(node: &Listening, tls: &TlsArgs, json: bool) {
    let version = env!("CARGO_PKG_VERSION");
    let (role, address, data_dir) = match node {
        Listening::Serve { address, data_dir } => (String::new(), address, Some(data_dir)),
        Listening::Coordinator { address } => (", a coordinator,".to_owned(), address, None),
        Listening::Counter {
            name,
            address,
            data_dir,
        } => (format!(", counter {name},"), address, Some(data_dir)),
    };
    let url = tls.url_at(address);
    let data_dir = data_dir.map(|dir| dir.display().to_string());
    let data = match &data_dir {
        Some(dir) => format!("(data in {dir})."),
        None => ".".to_owned(),
    };
    let greeting = format!("Headcount {version}{role} is listening on {url} {data}");
    let greeting = match (json, node) {
        (true, _) => {
            let mut line = LogLine::info(&greeting).with("url", url);
            if let Some(dir) = data_dir {
                line = line.with("data_dir", dir);
            }
            line.to_string()
        }
        (false, Listening::Counter { .. }) => greeting,
        (false, _) => {
            let (curl, base) = match address {
                SocketAddress::Tcp(_) => ("curl".to_owned(), url),
                SocketAddress::Unix(path) => {
                    let curl = format!("curl --unix-socket '{}'", path.display());
                    (curl, "http://localhost".to_owned())
                }
            };
            format!(
                "{greeting} Try:\n\n  \
                 {curl} -X POST {base}/items -H 'Content-Type: application/json' -d \
                 '{{\"id\":\"5\",\"tenant\":\"asd\"}}'\n  \
                 {curl} {base}/items/asd/count\n\nAPI: {base}/docs"
            )
        }
    };
    // The node serves even if the greeting can't be written.
    let _ = cli::print(&format!("{greeting}\n"));
}

/// Exit status of a command. `false` means that the operator did not confirm, that there was
/// nothing to do, or that the result could not be written.
fn asked(result: Result<bool, impl Display>, format: ErrorFormat) -> ExitCode {
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => failed(error, format, 1),
    }
}

/// Exit status of a node.
fn ran(result: Result<(), NodeError>, format: ErrorFormat) -> ExitCode {
    match result {
        Err(error @ (NodeError::Setting { .. } | NodeError::Dir(DirError::Setting { .. }))) => {
            failed(error, format, EXIT_USAGE)
        }
        ended => done(ended, format),
    }
}

fn done(result: Result<(), impl Display>, format: ErrorFormat) -> ExitCode {
    asked(result.map(|()| true), format)
}

fn failed(error: impl Display, format: ErrorFormat, status: u8) -> ExitCode {
    format.error(&error.to_string());
    ExitCode::from(status)
}
