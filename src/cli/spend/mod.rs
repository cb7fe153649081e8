//! `headcount spend`: stores a reading only if it fits its limits.
//!
//! Invariant: if the command may have stored the reading, the exit status is 0 or `EXIT_IN_DOUBT`.

mod args;

use serde_json::json;

use super::client::retry::remedy;
use super::output::error_format::{EXIT_USAGE, ErrorFormat};
use super::output::print::{print, print_json};
use super::output::table::table;
use headcount_client::{Client, ClientError, Options, SpendOutcome};

pub(crate) use args::SpendArgs;

/// A limit refused the spend, and nothing was stored.
const EXIT_REFUSED: u8 = 3;
/// The reading may count, although no admission was reported.
const EXIT_IN_DOUBT: u8 = 4;

const IN_DOUBT: &str = "the outcome of an attempt is unknown, so the reading may count: unless a \
    repeat of this command is admitted, cancel the spend: give `headcount load --readings` its id \
    and time with zeros, at revision 1";

/// Sends one spend, and prints the decision or the error. Returns the exit status.
pub(crate) async fn spend(args: &SpendArgs, format: ErrorFormat) -> u8 {
    let (Some(tenant), Some(id)) = (&args.tenant, &args.id) else {
        // Only -h gets here. This prints the help and ends the process.
        let _ = super::parse(["headcount", "spend", "--help"].map(Into::into));
        return EXIT_USAGE;
    };
    let fail = |status: u8, text: &str| {
        format.error(text);
        status
    };
    let (reading, limits) = match args.request(tenant, id) {
        Ok(request) => request,
        Err(why) => return fail(EXIT_USAGE, &why),
    };
    let client = match client(args) {
        Ok(client) => client,
        Err(error) => return fail(1, &error.to_string()),
    };
    match client.spend(reading, &limits).await {
        Ok(outcome) => match (outcome.admitted, print_outcome(args, &outcome)) {
            (true, true) => 0,
            (true, false) => fail(EXIT_IN_DOUBT, "the reading counts, but the output failed"),
            (false, _) if outcome.may_count => fail(EXIT_IN_DOUBT, IN_DOUBT),
            (false, _) => EXIT_REFUSED,
        },
        Err(failed) if failed.may_count => {
            fail(EXIT_IN_DOUBT, &format!("{}; {IN_DOUBT}", failed.error))
        }
        Err(failed) => fail(1, &with_advice(failed.error)),
    }
}

fn client(args: &SpendArgs) -> Result<Client, ClientError> {
    let options = Options {
        key: Some(args.key.key.clone()),
        retry_for: args.retry.limit(),
        ..Options::default()
    };
    Client::with_options([&args.node.url], options)
}

fn with_advice(error: ClientError) -> String {
    if let Some(horizon) = error.expired_before() {
        return format!(
            "rejected with 410: old readings have expired, so each --limit needs a from; for a \
             balance, use exactly from={horizon}; nothing was stored"
        );
    }
    let error = error.with_remedy();
    format!("{error}{}", remedy(&error))
}

/// Returns whether the result was written.
fn print_outcome(args: &SpendArgs, outcome: &SpendOutcome) -> bool {
    if args.json {
        return print_json(&json!({
            "admitted": outcome.admitted,
            "repeat": outcome.repeat,
            "may_count": outcome.may_count,
            "time": args.time.to_string(),
            "limits": outcome.limits,
        }));
    }
    let verdict = match (outcome.admitted, outcome.repeat) {
        (true, false) => "admitted",
        (true, true) => "admitted (repeat)",
        (false, _) => "refused",
    };
    let mut rows = vec![["limit", "total", "remaining", ""].map(str::to_owned)];
    for (limit, state) in args.limits.iter().zip(&outcome.limits) {
        let mark = match (state.exceeded, state.skipped) {
            (true, _) => "exceeded",
            (false, true) => "skipped",
            (false, false) => "",
        };
        rows.push([limit.as_str(), &state.total, &state.remaining, mark].map(str::to_owned));
    }
    print(&format!("{verdict}\n{}", table(1, rows)))
}
