//! Tests of the settings, as a command line, variables and a settings file set them.
//!
//! Invariant: an invalid setting is one line that names it, its source and what is allowed.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use crate::cli::*;
use crate::config;
use headcount_log_amqp::AmqpUrl;
use headcount_testkit::private::write_private;

/// Parses `args` with a settings file that contains `settings`. In both, `FILE` stands for the path
/// of a file that holds `content`. Errors show the two paths as `FILE` and `SETTINGS`.
fn parse_with(args: &[&str], settings: &str, content: &[u8]) -> Result<Command, String> {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("secret").display().to_string();
    write_private(&path, content);
    let file = dir.path().join("settings.toml").display().to_string();
    std::fs::write(&file, settings.replace("FILE", &path)).expect("written");
    let args = args.iter().map(|arg| arg.replace("FILE", &path));
    let all = ["headcount".to_owned()].into_iter().chain(args);
    let all = all.chain(["--config".to_owned(), file.clone()]);
    let sources = Sources::new(all.map(OsString::from), []);
    let command = command_of(&sources, ErrorFormat::LogLine);
    command.map_err(|error| error.replace(&path, "FILE").replace(&file, "SETTINGS"))
}

fn serve(flags: &[&str], settings: &str) -> Result<config::ServeArgs, String> {
    match parse_with(&[&["serve"], flags].concat(), settings, b"")? {
        Command::Serve(args) => Ok(*args),
        other => panic!("{other:?}"),
    }
}

fn counter(flags: &[&str], settings: &str, content: &[u8]) -> Result<config::CounterArgs, String> {
    match parse_with(
        &[&["counter", "--name=c1"], flags].concat(),
        settings,
        content,
    )? {
        Command::Counter(args) => Ok(*args),
        other => panic!("{other:?}"),
    }
}

fn urls(flags: &[&str], settings: &str, content: &[u8]) -> Result<Vec<AmqpUrl>, String> {
    counter(flags, settings, content).map(|args| args.cluster.broker.urls())
}

fn parsed(urls: &[&str]) -> Result<Vec<AmqpUrl>, String> {
    Ok(urls.iter().map(|url| url.parse().expect("a URL")).collect())
}

#[test]
fn flags_win_over_the_file_and_the_file_over_defaults() {
    let file = "listen = \"127.0.0.1:1\"\nitems_max = 5\n";
    let args = serve(&["--listen", "127.0.0.1:2"], file).expect("valid");
    assert_eq!(args.common.listen.to_string(), "127.0.0.1:2");
    assert_eq!(args.api.items_max, 5);
    assert_eq!(args.api.body_bytes_max, 10 << 20);
}

#[test]
fn the_file_accepts_native_toml_values() {
    let file = "\u{feff}adopt = true\namqp_url = [\"amqp://a\", \"amqp://b\"]\n";
    let args = counter(&[], file, b"").expect("valid");
    assert!(args.adopt);
    assert_eq!(args.cluster.broker.urls().len(), 2);
    assert_eq!(args.common.listen.to_string(), "127.0.0.1:0");
}

#[test]
fn units_are_optional() {
    let bare = "memory_mb = 64\nbody_timeout_ms = 500\nbody_bytes_max = 1024\n";
    let named = "memory_mb = \"64MiB\"\nbody_timeout_ms = \"0.5s\"\nbody_bytes_max = \"1KiB\"\n";
    for file in [bare, named] {
        let args = serve(&[], file).expect("valid");
        assert_eq!(args.store.memory_mb, 64 << 20);
        assert_eq!(args.api.body_timeout_ms, Duration::from_millis(500));
        assert_eq!(args.api.body_bytes_max, 1024);
    }
    let beats = |text| counter(&["--amqp-url=amqp://a", "--heartbeat-s", text], "", b"");
    assert_eq!(
        beats("20").expect("valid").cluster.heartbeat_s,
        Duration::from_secs(20)
    );
    assert_eq!(
        beats("1min").expect("valid").cluster.heartbeat_s,
        Duration::from_secs(60)
    );
}

fn default_of(arg: &clap::Arg) -> String {
    let default = arg.get_default_values().first();
    let default = default.and_then(|text| text.to_str());
    let default = default.filter(|text| !text.is_empty());
    default.map(|text| format!("`{text}`")).unwrap_or_default()
}

/// The table of all settings in docs/reference/settings.md.
fn table() -> String {
    let nodes = config::nodes();
    let mut shown = Vec::new();
    let mut table = "| setting | used by | default | meaning |\n|---|---|---|---|\n".to_owned();
    for arg in nodes.iter().flat_map(config::settings) {
        let id = arg.get_id();
        if shown.contains(&id) {
            continue;
        }
        shown.push(id);
        let of_node = |node: &clap::Command| {
            let mut settings = config::settings(node);
            let arg = settings.find(|arg| arg.get_id() == id)?;
            Some((node.get_name().to_owned(), default_of(arg)))
        };
        let (names, defaults): (Vec<_>, Vec<_>) = nodes.iter().filter_map(of_node).unzip();
        let of = if names.len() == nodes.len() {
            "all".to_owned()
        } else {
            names.join(", ")
        };
        let mut default = defaults[0].clone();
        for (name, other) in names.iter().zip(&defaults) {
            if *other != defaults[0] {
                default.push_str(&format!("; {name}: {other}"));
            }
        }
        let name = id.as_str().replace('_', "-");
        let help = arg.get_help();
        let help = help.map(ToString::to_string).unwrap_or_default();
        table.push_str(&format!("| `{name}` | {of} | {default} | {help} |\n"));
    }
    table
}

#[test]
fn the_manual_shows_every_setting() {
    let table = table();
    let manual = include_str!("../../../docs/reference/settings.md");
    assert!(
        manual.contains(&table),
        "docs/reference/settings.md needs this table:\n\n{table}"
    );
}

#[test]
fn a_setting_error_is_one_line_with_name_source_and_allowed_values() {
    let error = |flags: &[&str], file| serve(flags, file).expect_err("refused");
    assert_eq!(
        error(&["--listen", "here"], ""),
        "listen is \"here\" (from --listen): it must be an address and port such as \
            127.0.0.1:3000 or [::1]:3000, or unix:/path of a socket"
    );
    assert_eq!(
        error(&[], "items_max = 0"),
        "items-max is \"0\" (from the file SETTINGS): it must be a whole number from 1 to 1000000"
    );
    assert_eq!(
        error(&["--memory-mb=17GiB"], ""),
        "memory-mb is \"17GiB\" (from --memory-mb): it must be a size from 1MiB to 16GiB"
    );
    assert_eq!(
        error(&["--body-bytes-max=2MiB", "--bodies-bytes-max=1MiB"], ""),
        "bodies-bytes-max is \"1MiB\" (from --bodies-bytes-max): it must be at least body-bytes-max"
    );
    assert_eq!(
        error(&[], "itemsmax = 1"),
        "the settings file SETTINGS (from --config): itemsmax is not a setting; the nearest one is \
            items_max"
    );
    assert_eq!(
        error(&[], "items_max = 1.5"),
        "the settings file SETTINGS (from --config): items_max must be a string, a whole number, \
            true or false, or an array of strings"
    );
    assert!(!error(&[], "listen = [").contains('\n'));
    assert!(!error(&["--log-format", "xml"], "").contains('\n'));
    let error = |args: &[&str]| parse_with(args, "", b"").expect_err("refused");
    assert_eq!(
        error(&["counter", "--amqp-url=amqp://a"]),
        "name is not set: it must be a name such as c1: up to 64 letters, digits, - and _"
    );
    assert_eq!(
        error(&[
            "counter",
            "--name=c1",
            "--amqp-url=amqp://a",
            "--adopt=maybe"
        ]),
        "adopt is \"maybe\" (from --adopt): it must be one of true, false"
    );
    assert_eq!(
        error(&[
            "counter",
            "--name=c1",
            "--amqp-url=amqp://a",
            "--listen=0.0.0.0:1"
        ]),
        "listen is \"0.0.0.0:1\" (from --listen): it must be a loopback address such as \
         127.0.0.1:3000 as long as cluster-secret-file is not set"
    );
}

#[test]
fn a_flag_without_a_value_does_not_take_the_next_flag() {
    let flags = ["--adopt", "--amqp-url", "amqp://a"];
    assert!(counter(&flags, "", b"").expect("valid").adopt);
    let flags = ["--insecure", "--items-max", "7"];
    assert_eq!(serve(&flags, "").expect("valid").api.items_max, 7);
}

#[test]
fn a_node_with_a_certificate_is_not_announced_without_tls() {
    let tls = "tls_cert_file = \"FILE\"\ntls_key_file = \"FILE\"\namqp_url = \"amqp://a\"\n";
    let refused = counter(&["--advertise-url=http://c1:3000"], tls, b"").expect_err("refused");
    assert!(refused.contains("must begin with https://"), "{refused}");
    let bare = counter(&["--advertise-url=c1:3000"], tls, b"").expect_err("refused");
    assert!(bare.contains("such as http://host:3001"), "{bare}");
    counter(&["--advertise-url=https://c1:3000"], tls, b"").expect("valid");
}

#[test]
fn a_refused_address_is_never_shown() {
    for (key, other) in [
        ("amqp-url", "--management-url=http://me:s3cret@broker:15672"),
        ("management-url", "--amqp-url=amqp://me:s3cret@broker"),
    ] {
        let flag = format!("--{key}=ftp://me:s3cret@broker");
        let args = ["coordinator", &flag, other, "--counters=c1"];
        let text = parse_with(&args, "", b"").expect_err(key);
        assert!(
            text.starts_with(&format!("{key} is \"(hidden)\"")),
            "{text}"
        );
        assert!(!text.contains("s3cret"), "{text}");
    }
    // The URL lacks its flag.
    for args in [
        &["counter", "amqp://me:s3cret@broker"][..],
        &["amqp://me:s3cret@broker"],
    ] {
        let text = parse_with(args, "", b"").expect_err("refused");
        assert!(
            text.contains("(hidden)") && !text.contains("s3cret"),
            "{text}"
        );
    }
}

#[test]
fn a_settings_file_with_a_password_must_be_private() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let is_refused = |url: &str, mode| {
        std::fs::write(file.path(), format!("amqp_url = {url:?}")).expect("written");
        std::fs::set_permissions(file.path(), PermissionsExt::from_mode(mode)).expect("changed");
        let args = ["headcount", "counter", "--config"].map(OsString::from);
        let sources = Sources::new(args.into_iter().chain([file.path().into()]), []);
        sources.fault().is_some()
    };
    assert!(is_refused("amqp://me:s3cret@broker", 0o644));
    assert!(!is_refused("amqp://me:s3cret@broker", 0o600));
    assert!(!is_refused("amqp://broker", 0o644));
}

#[test]
fn help_shows_no_secret_of_the_file() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "amqp_url = \"amqp://me:s3cret@broker\"\n").expect("written");
    let args = [
        "headcount".into(),
        "counter".into(),
        "--config".into(),
        file.path().into(),
    ];
    let mut parser = Sources::new(args, []).layer(CommandLine::command());
    let counter = parser.find_subcommand_mut("counter").expect("a command");
    let help = counter.render_long_help().to_string();
    assert!(
        help.contains("--amqp-url") && !help.contains("s3cret"),
        "{help}"
    );
}

#[test]
fn a_higher_priority_source_overrides_both_url_and_url_file() {
    let both = "amqp_url = \"amqp://low\"\namqp_url_file = \"FILE\"\n";
    let file = b"amqp://file-a,amqp://file-b\n";
    assert_eq!(
        urls(&[], both, file),
        parsed(&["amqp://low", "amqp://file-a", "amqp://file-b"])
    );
    assert_eq!(
        urls(&["--amqp-url=amqp://high"], both, b""),
        parsed(&["amqp://high"])
    );
    assert_eq!(
        urls(&["--amqp-url-file=FILE"], "amqp_url = \"amqp://low\"", file),
        parsed(&["amqp://file-a", "amqp://file-b"])
    );
}

#[test]
fn byte_order_marks_and_newlines_are_stripped_from_secret_files() {
    for content in [
        &b"amqp://me:x@broker"[..],
        b"\xef\xbb\xbfamqp://me:x@broker\r\n",
        b"\r\n amqp://me:x@broker \n\n",
    ] {
        let urls = urls(&["--amqp-url-file=FILE"], "", content);
        assert_eq!(urls, parsed(&["amqp://me:x@broker"]));
    }
    for (content, why) in [
        (&b"\xff\xfea\0m\0"[..], "it is UTF-16; save it as UTF-8"),
        (b"amqp://me:\xe9@broker", "it is not UTF-8"),
        (b"\xef\xbb\xbf\r\n", "it contains no URL"),
    ] {
        let urls = urls(&["--amqp-url-file=FILE"], "", content);
        let error = format!("amqp-url-file is \"FILE\" (from --amqp-url-file): {why}");
        assert_eq!(urls, Err(error));
    }
}

#[test]
fn secret_errors_name_the_source_and_hide_the_value() {
    for (flags, settings, start) in [
        (
            &["--amqp-url=s3cret"][..],
            "",
            "amqp-url is \"(hidden)\" (from --amqp-url): ",
        ),
        // A comma ends a URL.
        (
            &["--amqp-url=amqp://me:a,s3cret@b"],
            "",
            "amqp-url is \"(hidden)\" (from --amqp-url): ",
        ),
        (
            &["--amqp-url-file=amqp://me:s3cret@b"],
            "",
            "amqp-url-file is \"(hidden)\" (from --amqp-url-file): ",
        ),
        (
            &[],
            "amqp_url = \"s3cret\"",
            "amqp-url is \"(hidden)\" (from the file SETTINGS): ",
        ),
        (
            &["--amqp-url-file=FILE"],
            "",
            "amqp-url-file is \"FILE\" (from --amqp-url-file): ",
        ),
        (
            &[],
            "amqp_url_file = \"FILE\"",
            "amqp-url-file is \"FILE\" (from the file SETTINGS): ",
        ),
    ] {
        let error = urls(flags, settings, b"s3cret").expect_err("refused");
        assert!(error.starts_with(start), "{error}");
        assert!(!error.contains("s3cret"), "{error}");
    }
    let error = urls(&[], "", b"").expect_err("refused");
    assert!(
        error.starts_with("amqp-url is not set: it must be amqp://"),
        "{error}"
    );
    let error = urls(&[], "amqp_url_file = \"/none\"", b"").expect_err("refused");
    assert_eq!(
        error,
        "amqp-url-file is \"/none\" (from the file SETTINGS): No such file or directory (os error \
         2)"
    );
}

#[test]
fn a_syntax_error_names_its_line_and_setting_but_no_value() {
    let settings = "\u{feff}# The broker\namqp_url = \"amqp://u:hunter2@a\n";
    let error = serve(&[], settings).expect_err("refused");
    let place = "the settings file SETTINGS (from --config): line 2, column 31, in amqp_url: ";
    assert!(error.starts_with(place), "{error}");
    assert!(!error.contains("hunter2"), "{error}");
}
