//! Points a user who posted readings, and then counted items or events, to `usage --meter`.
//!
//! Invariant: a hint never changes standard output or the exit status. The lookup of the meters is
//! not retried, and any failure only omits the hint.

use std::time::Duration;

use headcount_client::command::first_names;
use headcount_client::{MeterNames, PublicClient, ReadError};
use headcount_model::plural::agree;
use headcount_model::{shell_flag, shell_word};

use crate::cli::UrlArgs;

/// The longest time by which the lookups for a hint delay the end of a command.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// The most tenants whose meters one command looks up.
const LOOKUPS_MAX: usize = 3;

/// Builds a hint that names meters, and a command that reads the first of them.
pub(crate) struct MeterHint<'a> {
    client: &'a PublicClient,
    /// The flags that the suggested command repeats, each after a space.
    flags: String,
}

impl<'a> MeterHint<'a> {
    pub(crate) fn new(client: &'a PublicClient, node: &UrlArgs) -> Self {
        // A URL with `@` may contain a password.
        let url = node.explicit_url().filter(|url| !url.contains('@'));
        let flags = flag("url", url);
        Self { client, flags }
    }

    /// Makes the suggested command read this period.
    pub(crate) fn with_period(mut self, from: &str, to: Option<&str>, tz: Option<&str>) -> Self {
        self.flags += &flag("from", Some(from));
        self.flags += &flag("to", to);
        self.flags += &flag("tz", tz);
        self
    }

    /// The hint for the first tenant that has meters, among the first [`LOOKUPS_MAX`].
    pub(crate) async fn for_tenants(&self, tenants: &[&str]) -> Option<String> {
        let lookups = async {
            for tenant in tenants.iter().take(LOOKUPS_MAX) {
                let meters = self.client.meters(tenant).await.ok()?;
                let separator = if tenant.starts_with('-') { " --" } else { "" };
                let selector = format!("{separator} {}", shell_word(tenant));
                let subject = format!("the tenant {tenant:?} has");
                if let Some(hint) = self.text(&subject, &meters, &selector) {
                    return Some(hint);
                }
            }
            None
        };
        tokio::time::timeout(WAIT_MAX, lookups).await.ok()?
    }

    /// The hint for the tenants whose names begin with `prefix`, or for all tenants.
    pub(crate) async fn for_prefix(&self, prefix: Option<&str>) -> Option<String> {
        let lookup = self.client.all_meters(prefix.unwrap_or_default());
        match tokio::time::timeout(WAIT_MAX, lookup).await.ok()? {
            Ok(meters) | Err(ReadError::Inexact(meters)) => {
                self.text("the tenants have", &meters, &flag("prefix", prefix))
            }
            Err(_) => None,
        }
    }

    /// The command ends the line, without punctuation, so that it is easy to copy.
    fn text(&self, subject: &str, meters: &[MeterNames], selector: &str) -> Option<String> {
        let first = flag("meter", Some(&meters.first()?.meter));
        let all = first_names(meters.iter().map(|known| &known.meter));
        let noun = agree(meters.len(), "meter", "meters");
        Some(format!(
            "{subject} readings, which only `usage --meter` reads (for this month, unless you give \
             --from), in the {noun} {all}. Try: headcount usage{first}{}{selector}",
            self.flags
        ))
    }
}

/// Formats ` --name value` for a shell, or nothing if there is no value.
fn flag(name: &str, value: Option<&str>) -> String {
    value.map_or_else(String::new, |value| {
        shell_flag(&format!(" --{name}"), value)
    })
}
