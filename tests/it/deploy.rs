//! The settings that the image, the compose file, the Kubernetes manifests and the systemd unit
//! pass to the program, and the unit's check of its volume.
//!
//! Invariant: each of these settings exists. The program would ignore a misspelt variable.

use crate::node::{Node, headcount, run};
use headcount_testkit::{ports, process};

const UNIT: &str = include_str!("../../deploy/headcount.service");
const DOCKERFILE: &str = include_str!("../../Dockerfile");
const COMPOSE: &str = include_str!("../../docker-compose.yml");
const PARTITIONED: &str = include_str!("../../deploy/partitioned.env");
const SCALED: &str = include_str!("../../deploy/scaled.env");
const KUBERNETES: &str = concat!(
    include_str!("../../deploy/kubernetes/base/backup.yaml"),
    include_str!("../../deploy/kubernetes/base/restore.yaml"),
    include_str!("../../deploy/kubernetes/cluster/coordinators.yaml"),
    include_str!("../../deploy/kubernetes/cluster/counters.yaml"),
    include_str!("../../deploy/kubernetes/cluster/kustomization.yaml"),
    include_str!("../../deploy/kubernetes/single/node.yaml"),
);

/// All variables with the prefix `HEADCOUNT_` in `text`.
fn variables(text: &str) -> Vec<&str> {
    text.split(|c: char| !(c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_'))
        .filter(|word| word.starts_with("HEADCOUNT_"))
        .collect()
}

#[test]
fn the_image_the_compose_file_and_the_manifests_use_settings_that_exist() {
    // The help of a command names the environment variable of each of its settings.
    let commands = ["serve", "coordinator", "counter", "health", "status"];
    let help = commands.map(|command| run(&[command, "--help"]).stdout);
    let dockerfile = variables(DOCKERFILE);
    let compose = variables(COMPOSE);
    let kubernetes = variables(KUBERNETES);
    let systemd = variables(UNIT);
    let manual = variables(include_str!("../../docs/operating/production.md"));
    let scaled = [variables(PARTITIONED), variables(SCALED)].concat();
    for named in [
        &dockerfile,
        &compose,
        &kubernetes,
        &systemd,
        &manual,
        &scaled,
    ] {
        assert!(!named.is_empty());
    }
    let all = [dockerfile, compose, kubernetes, systemd, manual, scaled].concat();
    for variable in all {
        let shown = ["=", "]"].map(|end| format!("[env: {variable}{end}"));
        assert!(
            help.iter()
                .any(|help| shown.iter().any(|text| help.contains(text))),
            "no setting has the variable {variable}"
        );
    }
}

/// Runs the unit's `ExecStartPre` as systemd reads it, with `lib` in place of `/var/lib`.
#[cfg(target_os = "linux")]
fn check_volume(lib: &std::path::Path) -> process::Ran {
    let unit = UNIT
        .replace("\\\n", " ")
        .replace("%%", "%")
        .replace("$$", "$");
    let unit = unit.replace("/var/lib", lib.to_str().expect("text"));
    let setting = |name| unit.lines().find_map(|line| line.strip_prefix(name));
    for name in setting("StateDirectory=").expect("directories").split(' ') {
        std::fs::create_dir_all(lib.join(name)).expect("made");
    }
    let [variable, check] =
        ["Environment=", "ExecStartPre="].map(|name| setting(name).expect(name));
    let command = format!("{variable} {check}");
    process::run(process::command("sh").args(["-c", &command]), "")
}

/// A link to `/dev` stands for a mounted volume: the check only asks for the device.
#[cfg(target_os = "linux")]
#[test]
fn the_unit_does_not_start_without_a_volume_that_it_has_had() {
    use std::fs;

    for mount_point in ["headcount", "headcount/data"] {
        let lib = tempfile::tempdir().expect("a directory");
        let (lib, mount_point) = (lib.path(), lib.path().join(mount_point));
        let starts = || check_volume(lib).status.success();
        let mount = || {
            fs::remove_dir_all(&mount_point).expect("removed");
            std::os::unix::fs::symlink("/dev", &mount_point).expect("linked");
        };
        let unmount = || {
            fs::remove_file(&mount_point).expect("removed");
            fs::create_dir_all(lib.join("headcount/data")).expect("made");
        };
        assert!(starts(), "the first start without a volume");
        fs::create_dir(lib.join("headcount/data")).expect("made");
        assert!(starts(), "a later start without a volume");

        mount();
        assert!(starts());
        unmount();
        assert!(!starts());
        mount();
        assert!(starts());

        unmount();
        let told = check_volume(lib).stderr;
        let remedy = told.split_once("not mounted. Mount it, or delete ");
        let marker = remedy.and_then(|(_, rest)| rest.split(' ').next());
        fs::remove_file(marker.expect(&told)).expect("removed");
        assert!(starts());
    }
}

#[test]
fn the_unit_requires_the_mounts_of_its_data_directory() {
    let setting = |name| UNIT.lines().find_map(|line| line.strip_prefix(name));
    let data_dir = setting("Environment=HEADCOUNT_DATA_DIR=").expect("a directory");
    assert_eq!(setting("RequiresMountsFor="), Some(data_dir));
}

/// `promtool` checks the rules, but does not know which metrics exist.
#[test]
fn alerts_and_the_dashboard_use_metrics_that_exist() {
    let documented = include_str!("../../docs/reference/metrics.md");
    for text in [
        include_str!("../../deploy/prometheus-rules.yml"),
        include_str!("../../deploy/grafana-dashboard.json"),
    ] {
        let words = text.split(|c: char| !(c.is_ascii_lowercase() || c == '_'));
        let metrics = words.filter(|word| word.starts_with("headcount_"));
        let metrics: Vec<&str> = metrics.collect();
        assert!(metrics.len() > 10);
        for metric in metrics {
            let name = format!("| `{}` |", metric.trim_end_matches("_bucket"));
            assert!(documented.contains(&name), "{metric} does not exist");
        }
    }
}

#[test]
fn the_health_check_of_the_image_follows_its_environment() {
    let (_, check) = DOCKERFILE.split_once("HEALTHCHECK").expect("a check");
    let (_, words) = check.split_once("CMD [").expect("a command");
    let (words, _) = words.split_once(']').expect("its end");
    let words: Vec<&str> = words
        .split(", ")
        .map(|word| word.trim_matches('"'))
        .collect();
    assert_eq!(words[0], "headcount");
    let port = ports::free_port();
    let node = Node::start(&["--listen", &format!("127.0.0.1:{port}")]);
    let check = |listen: &str, url: &str| {
        let mut command = headcount();
        command
            .args(&words[1..])
            .env("HEADCOUNT_LISTEN", listen)
            .env("HEADCOUNT_URL", url)
            // Docker sets these variables in containers if it is configured for a proxy.
            .env("http_proxy", "http://127.0.0.1:9")
            .env("no_proxy", "")
            .env("NO_PROXY", "");
        command.output().expect("ran").status.code()
    };
    assert_eq!(check(&format!("0.0.0.0:{port}"), ""), Some(0));
    assert_eq!(check(&format!("127.0.0.1:{port}"), ""), Some(0));
    assert_eq!(check("0.0.0.0:9", node.url()), Some(0));
    assert_eq!(check("0.0.0.0:9", ""), Some(1));
}

/// The value of a variable in a file for `.env`.
fn value<'a>(file: &'a str, variable: &str) -> &'a str {
    let mut pairs = file.lines().filter_map(|line| line.split_once('='));
    pairs.find(|(name, _)| *name == variable).expect(variable).1
}

#[test]
fn each_file_of_settings_starts_exactly_the_counters_that_it_names() {
    for file in [PARTITIONED, SCALED] {
        let profile = value(file, "COMPOSE_PROFILES");
        let started = COMPOSE.split("\n\n").filter_map(|service| {
            let rest_of_line = |start| service.split_once(start)?.1.lines().next();
            let profiles = rest_of_line("profiles: [").unwrap_or(profile);
            let mut profiles = profiles.split([',', ' ', ']']);
            rest_of_line("HEADCOUNT_NAME: ").filter(|_| profiles.any(|listed| listed == profile))
        });
        let started: Vec<&str> = started.collect();
        assert_eq!(started.join(","), value(file, "HEADCOUNT_COUNTERS"));
    }
}

/// A node refuses data that was written with other numbers.
#[test]
fn clusters_that_were_started_from_these_files_keep_their_layout() {
    let layout =
        |file| ["HEADCOUNT_PARTITIONS", "HEADCOUNT_REPLICAS"].map(|variable| value(file, variable));
    assert_eq!(layout(SCALED), ["16", "2"]);
    assert_eq!(layout(PARTITIONED), ["2", "3"]);
    assert!(COMPOSE.contains("${HEADCOUNT_PARTITIONS:-1}"));
    assert!(COMPOSE.contains("${HEADCOUNT_REPLICAS:-3}"));
}

#[test]
fn the_compose_file_asks_for_no_limit_that_a_host_may_not_have() {
    assert!(!COMPOSE.contains("ulimits:"));
    assert!(COMPOSE.contains("RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS: +Q 65536\n"));
}

#[test]
fn a_checkout_with_the_line_ends_of_windows_has_a_script_that_runs() {
    let dir = tempfile::tempdir().expect("a directory");
    let script = r#"cp .gitattributes deploy/make-secrets.sh "$0"; cd "$0"
        git init --quiet; git add .; rm make-secrets.sh
        git -c core.autocrlf=true checkout-index make-secrets.sh
        sh make-secrets.sh . . broker:5672"#;
    let ran = process::run(
        process::command("sh").args(["-ec", script]).arg(dir.path()),
        "",
    );
    assert_eq!(ran.stdout, "made the secrets\n", "{}", ran.stderr);
}

#[test]
fn probes_of_the_compose_file_need_neither_root_nor_a_key() {
    assert!(COMPOSE.contains("test: [CMD, gosu, rabbitmq, rabbitmq-diagnostics,"));
    let (_, rest) = COMPOSE
        .split_once("HEADCOUNT_PROBE_LISTEN: 0.0.0.0:")
        .expect("set");
    let target = format!("[coordinator:{},", rest.lines().next().expect("a port"));
    assert!(include_str!("../../deploy/prometheus.yml").contains(&target));
}

/// Grafana takes passwords in its form and by basic authentication, and has a setting for each.
#[test]
fn everybody_may_look_at_grafana_and_nobody_can_sign_in() {
    let (_, rest) = COMPOSE.split_once("\n  grafana:\n").expect("a service");
    let service = rest.split("\n\n").next().expect("its lines");
    let lines = Vec::from_iter(service.lines().map(str::trim));
    let is_about_access = |line: &&&str| line.starts_with("GF_AUTH") || line.starts_with("GF_SEC");
    let expected = [
        r#"GF_AUTH_ANONYMOUS_ENABLED: "true""#,
        "GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer",
        r#"GF_AUTH_DISABLE_LOGIN_FORM: "true""#,
        r#"GF_AUTH_BASIC_ENABLED: "false""#,
        r#"GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true""#,
    ];
    let found = Vec::from_iter(lines.iter().filter(is_about_access).copied());
    assert_eq!(found, expected);
    assert!(service.contains("ports:\n      - 127.0.0.1:3001:3000\n    volumes:"));
}
