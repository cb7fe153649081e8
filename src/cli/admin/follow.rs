//! `headcount backup --follow`, and `headcount backup` into a directory that a follower keeps.
//!
//! Invariant: a follower prints a line when it stops or begins to be current, and none in between.

use std::path::Path;

use serde_json::json;

use super::backup::{STREAM, size};
use crate::cli::BackupArgs;
use crate::cli::client::retry::warn;
use crate::cli::output::print::{print, print_json};
use crate::cli::output::progress::ProgressLine;
use headcount_backup::{CopyError, FollowEvent};
use headcount_data_dir::consistency::date;

/// Follows until a failure that waiting cannot cure.
pub(super) async fn follow(args: &BackupArgs) -> CopyError {
    if args.to == STREAM {
        return CopyError::Input {
            name: "--follow".to_owned(),
            why: "it needs a directory, not standard output; name one by --to".to_owned(),
        };
    }
    let mut first_copy = Some(ProgressLine::after_delay(args.json));
    let tell = |event: FollowEvent<'_>| match event {
        FollowEvent::Receiving(bytes) => {
            let text = format!("backing up: {} received", size(bytes));
            first_copy.iter().for_each(|line| line.show(text.clone()));
        }
        FollowEvent::Current(service) => {
            first_copy.take().iter().for_each(ProgressLine::clear);
            if args.json {
                print_json(&json!({"service": service.name(), "is_current": true}));
            } else {
                let to = &args.to;
                print(&format!(
                    "The backup of service {service} in {to} is current.\n"
                ));
            }
        }
        FollowEvent::Waiting(error) => {
            warn(
                &format!("the backup falls behind, because {error}"),
                args.json,
            );
        }
    };
    let secret = args.secret.cluster_secret_file.as_ref();
    let url = args.node.url.as_str();
    headcount_backup::follow(url, secret, args.rate, Path::new(&args.to), tell).await
}

/// Waits for the directory's follower, and verifies its backup. Returns whether that was printed.
pub(super) async fn await_follower(
    args: &BackupArgs,
    progress: &ProgressLine,
) -> Result<bool, CopyError> {
    let secret = args.secret.cluster_secret_file.as_ref();
    let to = Path::new(&args.to);
    progress.show("waiting for the follower, and verifying its backup".to_owned());
    let awaited = headcount_backup::await_follower(&args.node.url, secret, to, args.retry.limit());
    let taken_at_ms = progress.during(awaited).await?;
    progress.clear();
    Ok(if args.json {
        print_json(&json!({"is_followed": true, "taken_at_ms": taken_at_ms}))
    } else {
        print(&format!(
            "Verified the follower's backup in {}. It has everything that was acknowledged before \
             {}.\n",
            args.to,
            date(taken_at_ms)
        ))
    })
}
