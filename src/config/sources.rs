//! The sources of settings: flags, environment variables, the settings file and defaults, in this
//! order of precedence. The file is a layer of defaults, so that all values have the same parser.
//!
//! Invariant: the error for an invalid setting names the setting, the source of the value and what
//! is allowed, and never shows a secret.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Command};

use super::{check_private, syntax, values};

/// Settings whose values may contain passwords.
const SECRETS: [&str; 2] = ["amqp-url", "management-url"];

/// Whether a text has a URL with credentials.
pub(crate) fn has_credentials(text: &str) -> bool {
    let rest = text.split_once("://");
    rest.is_some_and(|(_, rest)| rest.contains('@'))
}

/// A setting that conflicts with another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct InvalidSetting {
    /// The setting.
    pub key: &'static str,
    /// What is wrong.
    pub fault: &'static str,
}

/// Source of a value. A higher one replaces a lower one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SettingSource {
    Default,
    File,
    Variable,
    Flag,
}

/// The sources of the settings of one process.
#[derive(Debug)]
pub(crate) struct Sources {
    args: Vec<OsString>,
    variables: BTreeMap<String, String>,
    /// The settings file, if there is one.
    path: String,
    /// The file's values by setting name, or an error message.
    file: Result<BTreeMap<String, String>, String>,
}

impl Sources {
    /// The sources for the command line `args`, which begins with the program, and the environment
    /// `variables`. Reads the settings file that they name, if the command runs a node or
    /// must find a node's API keys.
    pub(crate) fn new(
        args: impl IntoIterator<Item = OsString>,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Self {
        let text = |text: OsString| text.to_string_lossy().into_owned();
        let variables = variables
            .into_iter()
            .map(|(name, value)| (text(name), text(value)));
        let mut sources = Self {
            args: args.into_iter().collect(),
            variables: variables.collect(),
            path: String::new(),
            file: Ok(BTreeMap::new()),
        };
        let is_of_keys = sources.args.get(1).is_some_and(|command| command == "key");
        if (sources.runs_node() || is_of_keys)
            && let Some((source, path)) = sources.find("config")
        {
            let from = sources.name("config", source);
            let fault = |why| format!("the settings file {path} (from {from}): {why}");
            sources.file = read_file(&path).map_err(fault);
            sources.path = path;
        }
        sources
    }

    /// The command line.
    pub(crate) fn args(&self) -> &[OsString] {
        &self.args
    }

    /// Whether the command runs a node.
    pub(crate) fn runs_node(&self) -> bool {
        let command = self.args.get(1);
        command.is_some_and(|name| super::nodes().iter().any(|node| name == node.get_name()))
    }

    /// What is wrong with the settings file.
    pub(crate) fn fault(&self) -> Option<&String> {
        self.file.as_ref().err()
    }

    /// The text that sets `key`, unless it has its default.
    pub(crate) fn value(&self, key: &str) -> Option<String> {
        self.find(key).map(|(_, value)| value)
    }

    fn find(&self, key: &str) -> Option<(SettingSource, String)> {
        let flag = self.flag(key).map(|value| (SettingSource::Flag, value));
        let variable = || {
            let value = self.variables.get(&variable(key));
            let value = value.filter(|value| !value.is_empty())?;
            Some((SettingSource::Variable, value.clone()))
        };
        let file = || {
            Some((
                SettingSource::File,
                self.file.as_ref().ok()?.get(key)?.clone(),
            ))
        };
        flag.or_else(variable).or_else(file)
    }

    /// The last value of a flag.
    fn flag(&self, key: &str) -> Option<String> {
        let name = format!("--{key}");
        let text = |arg: &OsString| arg.to_string_lossy().into_owned();
        let value = |(index, arg): (usize, &OsString)| match text(arg).strip_prefix(&name)? {
            "" => Some(self.args.get(index + 1).map(text).unwrap_or_default()),
            rest => rest.strip_prefix('=').map(str::to_owned),
        };
        self.args.iter().enumerate().filter_map(value).next_back()
    }

    fn name(&self, key: &str, source: SettingSource) -> String {
        match source {
            SettingSource::Default => "the default".to_owned(),
            SettingSource::File => format!("the file {}", self.path),
            SettingSource::Variable => variable(key),
            SettingSource::Flag => format!("--{key}"),
        }
    }

    /// Gives every setting of `command` and of its subcommands its environment variable and, as its
    /// default, its value in the settings file.
    pub(crate) fn layer(&self, command: Command) -> Command {
        let command = command.mut_args(|arg| self.layer_arg(arg));
        command.mut_subcommands(|command| self.layer(command))
    }

    fn layer_arg(&self, arg: Arg) -> Arg {
        // The derive declares which arguments are settings, but not how the variables are named.
        if arg.get_env().is_none() {
            return arg;
        }
        // Without a default the help shows none, not even the file's, which may be a secret.
        let has_default = arg
            .get_default_values()
            .iter()
            .any(|value| !value.is_empty());
        // A flag with an optional value must not consume the next flag.
        let needs_value = arg
            .get_num_args()
            .is_none_or(|count| count.min_values() > 0);
        let arg = arg.env(None::<&str>).allow_hyphen_values(needs_value);
        let arg = arg.hide_default_value(!has_default);
        let key = arg.get_id().as_str().replace('_', "-");
        // A URL and the file with that URL are one setting: the higher source replaces both.
        let twin = match key.strip_suffix("-file") {
            Some(key) => key.to_owned(),
            None => format!("{key}-file"),
        };
        let source = |key| {
            self.find(key)
                .map_or(SettingSource::Default, |(source, _)| source)
        };
        if source(&twin) > source(&key) {
            return arg;
        }
        let name = variable(&key);
        // An empty variable counts as not set.
        let arg = if self.variables.get(&name).is_some_and(String::is_empty) {
            arg
        } else {
            arg.env(name)
        };
        match self.file.as_ref().ok().and_then(|file| file.get(&key)) {
            Some(value) => arg.default_value(value.clone()),
            None => arg,
        }
    }

    /// The error message for an invalid setting.
    pub(crate) fn line(&self, key: &str, fault: &str) -> String {
        let Some((source, value)) = self.find(key) else {
            return format!("{key} is not set: {fault}");
        };
        let value = if SECRETS.contains(&key) || has_credentials(&value) {
            "(hidden)"
        } else {
            &value
        };
        format!(
            "{key} is {value:?} (from {}): {fault}",
            self.name(key, source)
        )
    }

    /// The message for a clap error about an option's value; `None` for other errors.
    pub(crate) fn explain(&self, error: &clap::Error) -> Option<String> {
        let option = error.get(ContextKind::InvalidArg)?.to_string();
        let key = option.strip_prefix("--")?.split([' ', '[']).next()?;
        let fault = match (error.kind(), error.get(ContextKind::ValidValue)) {
            (ErrorKind::ValueValidation, _) => error.source()?.to_string(),
            (ErrorKind::InvalidValue, Some(valid)) => format!("it must be one of {valid}"),
            _ => return None,
        };
        Some(self.line(key, &fault))
    }
}

/// The environment variable of a setting.
fn variable(key: &str) -> String {
    format!("HEADCOUNT_{}", key.to_uppercase().replace('-', "_"))
}

/// Reads the settings in a file. The error says what is wrong.
fn read_file(path: &str) -> Result<BTreeMap<String, String>, String> {
    let text = values::read(path)?;
    let nodes = super::nodes();
    let known = nodes
        .iter()
        .flat_map(super::settings)
        .map(|arg| arg.get_id().as_str());
    let known: Vec<&str> = known.collect();
    let table = syntax::parse(&text, &known)?;
    let mut values = BTreeMap::new();
    for (name, value) in table {
        if !known.contains(&name.as_str()) {
            let distance = |known: &&&str| strsim::damerau_levenshtein(&name, known);
            let nearest = known.iter().min_by_key(distance).unwrap_or(&"none");
            return Err(format!(
                "{name} is not a setting; the nearest one is {nearest}"
            ));
        }
        let value = text_of(&value).ok_or_else(|| {
            format!(
                "{name} must be a string, a whole number, true or false, or an array of strings"
            )
        })?;
        if has_credentials(&value) {
            check_private(path).map_err(|why| format!("{name} has a password, so {why}"))?;
        }
        values.insert(name.replace('_', "-"), value);
    }
    Ok(values)
}

/// Converts a TOML value to the text that a flag would have. The elements of an array are joined by
/// commas.
fn text_of(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(truth) => Some(truth.to_string()),
        toml::Value::Array(values) => {
            let texts: Option<Vec<&str>> = values.iter().map(toml::Value::as_str).collect();
            texts.map(|texts| texts.join(","))
        }
        _ => None,
    }
}
