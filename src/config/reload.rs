//! The settings that change while a node runs: the log filter and the cluster's secret. The
//! broker's credentials and certificates are read again at each connection.
//!
//! Invariant: an invalid value changes nothing, and is reported with its source.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fs;

use super::log_filter;
use super::sources::Sources;
use super::values::{self, optional};
use headcount_auth::ClusterSecret;
use headcount_log_amqp::AmqpUrl;

/// Applies a log filter.
type SetFilter = fn(&str) -> Result<(), String>;

/// Reads the settings of this process again.
pub(crate) struct Reload {
    args: Vec<OsString>,
    filter: String,
    set_filter: SetFilter,
    secret: Option<ClusterSecret>,
    /// The content of the files that are read again at each connection, when it was last checked.
    files: BTreeMap<&'static str, Option<Vec<u8>>>,
}

/// The result of reloading one setting.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Same,
    /// Holds the new value, unless secret.
    Changed(String),
}

impl Reload {
    /// Settings of the command line `args`, of which `filter` and `secret` are in use.
    pub(crate) fn new(
        args: Vec<OsString>,
        filter: String,
        set_filter: SetFilter,
        secret: Option<ClusterSecret>,
    ) -> Self {
        let sources = Sources::new(args.iter().cloned(), env::vars_os());
        let files = ["amqp-url-file", "amqp-ca-file"];
        Self {
            files: files.map(|key| (key, content(&sources, key))).into(),
            args,
            filter,
            set_filter,
            secret,
        }
    }

    /// Reads the settings again, applies those that have changed, and logs the outcome.
    pub(crate) fn run(&mut self) {
        let sources = Sources::new(self.args.iter().cloned(), env::vars_os());
        if let Some(fault) = sources.fault() {
            tracing::error!(
                fault,
                "settings not reloaded; the previous ones stay in use"
            );
            return;
        }
        let mut changed = Vec::new();
        let (next, filter) = match self.next_filter(&sources) {
            Ok(next) if next != self.filter => {
                let outcome = Outcome::Changed(format!(" (now {next})"));
                (Some(next), Ok(outcome))
            }
            next => (None, next.map(|_| Outcome::Same)),
        };
        let urls = self.check(
            &sources,
            "amqp-url-file",
            values::private_url_file::<AmqpUrl>,
        );
        let authorities = self.check(&sources, "amqp-ca-file", optional(values::certificates));
        for (key, outcome) in [
            ("log", filter),
            ("cluster-secret-file", self.reload_secret(&sources)),
            ("amqp-url-file", urls),
            ("amqp-ca-file", authorities),
        ] {
            match outcome {
                Ok(Outcome::Same) => {}
                Ok(Outcome::Changed(to)) => changed.push(format!("{key}{to}")),
                Err(fault) => {
                    let setting = sources.line(key, &fault);
                    tracing::error!(
                        setting,
                        "setting not reloaded; its previous value stays in use"
                    );
                }
            }
        }
        let changed = if changed.is_empty() {
            "nothing".to_owned()
        } else {
            changed.join(", ")
        };
        // The operator looks for this line, whatever the level is.
        if tracing::enabled!(tracing::Level::INFO) {
            tracing::info!(changed, "settings reloaded");
        } else {
            tracing::warn!(changed, "settings reloaded");
        }
        // Change the filter last, because the new level may hide the line above.
        if let Some(next) = next {
            match (self.set_filter)(&next) {
                Ok(()) => self.filter = next,
                Err(fault) => tracing::error!(fault, "log level not changed"),
            }
        }
    }

    fn next_filter(&self, sources: &Sources) -> Result<String, String> {
        let text = sources.value("log");
        Ok(log_filter::parse(
            text.as_deref().unwrap_or(log_filter::DEFAULT),
        )?)
    }

    /// Checks a file that is read again at each connection.
    fn check<T>(
        &mut self,
        sources: &Sources,
        key: &'static str,
        read: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Outcome, String> {
        read(&sources.value(key).unwrap_or_default())?;
        let now = content(sources, key);
        if self.files.insert(key, now.clone()) == Some(now) {
            Ok(Outcome::Same)
        } else {
            Ok(Outcome::Changed(
                " (used from the next connection on; other hosts need a restart)".to_owned(),
            ))
        }
    }

    fn reload_secret(&self, sources: &Sources) -> Result<Outcome, String> {
        let path = sources.value("cluster-secret-file").unwrap_or_default();
        match (&self.secret, path.is_empty()) {
            (None, true) => Ok(Outcome::Same),
            (Some(secret), false) => {
                let next = values::secret(&path)?;
                if !secret.overlaps(&next) {
                    let why = "it has none of the secrets that are in use, so no other node would \
                               believe this one; first accept the new secret on all nodes: put it \
                               into a second line";
                    return Err(why.to_owned());
                }
                if secret.change(&next) {
                    Ok(Outcome::Changed(String::new()))
                } else {
                    Ok(Outcome::Same)
                }
            }
            _ => Err("restart the node to begin or to stop using a secret".to_owned()),
        }
    }
}

/// The content of the file that a setting names.
fn content(sources: &Sources, key: &str) -> Option<Vec<u8>> {
    fs::read(sources.value(key)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use headcount_testkit::private::write_private;

    #[test]
    fn reload_applies_valid_values_and_ignores_invalid_ones() {
        let dir = tempfile::tempdir().expect("a directory");
        let [config, file] = ["config.toml", "secret"].map(|name| dir.path().join(name));
        let write = |level: &str, secret: &str| {
            let path = file.display();
            write_private(&file, secret);
            let text = format!("log = {level:?}\ncluster_secret_file = \"{path}\"\n");
            fs::write(&config, text).expect("written");
        };
        let args = ["headcount", "counter", "--config"].map(OsString::from);
        let args = args.into_iter().chain([config.clone().into()]).collect();
        let secret = ClusterSecret::new("the-first-secret").expect("valid");
        let set = |_: &str| Ok(());
        let mut reload = Reload::new(args, "info".to_owned(), set, Some(secret.clone()));
        let signs_with =
            |text: &str| secret.key() == ClusterSecret::new(text).expect("valid").key();
        write("debug", "short");
        reload.run();
        assert_eq!(&*reload.filter, "debug");
        assert!(signs_with("the-first-secret"));
        write("loud", "the-second-secret\nthe-first-secret");
        reload.run();
        assert_eq!(&*reload.filter, "debug");
        assert!(signs_with("the-second-secret"));
        assert!(secret.overlaps(&ClusterSecret::new("the-first-secret").expect("valid")));
        // No other node would accept it.
        write("debug", "a-mistyped-secret");
        reload.run();
        assert!(signs_with("the-second-secret"));
        fs::write(&config, "no_such_setting = 1").expect("written");
        reload.run();
        assert_eq!(&*reload.filter, "debug");
        assert!(signs_with("the-second-secret"));
    }
}
