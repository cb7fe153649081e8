//! Changes of a running cluster that an operator makes: other addresses, releases and passwords.
//!
//! Invariant: a process keeps its arguments and its environment, except for what changes.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;

use super::{Cluster, Links};
use crate::broker::PASSWORD;
use crate::node::headcount;

impl Cluster {
    /// Restarts a counter, or the first coordinator, with these nodes of the broker.
    pub fn reach_through(&mut self, who: &str, nodes: &[usize]) {
        let links = Links::through(&self.broker, nodes);
        let urls: Vec<String> = self.urls_by(&links).collect();
        let member = match who {
            "coordinator" => self.coordinator(0),
            name => self.counter(name),
        };
        member.process.terminate();
        member.set_flag("--amqp-url", &urls.join(","));
        member.links = links;
        member.process.restart();
    }

    /// Lets the next start of every node name these counters, in a cluster with several partitions.
    pub fn name_counters(&mut self, history: &str) {
        self.setup.history = Some(history.to_owned());
        for (_, member) in self.members() {
            member.set_flag("--counters", history);
        }
    }

    /// The file with the names of the counters, if the nodes follow one.
    pub fn counters_file(&self) -> PathBuf {
        self.dir.path().join("counters.txt")
    }

    /// The flags that tell a node how the cluster with these counters is divided.
    pub(super) fn division_flags(&self, node: &str, names: &str) -> Vec<OsString> {
        if self.setup.followers.iter().any(|name| name == node) {
            return Vec::new();
        }
        let division = self.setup.division.iter().map(OsString::from);
        division.chain(self.counters_flag(names)).collect()
    }

    /// The flag that gives these names to a node. A file is written for the first node only.
    fn counters_flag(&self, names: &str) -> [OsString; 2] {
        if !self.setup.counters_file {
            return ["--counters".into(), names.into()];
        }
        if !self.counters_file().exists() {
            std::fs::write(self.counters_file(), names).expect("written");
        }
        ["--counters-file".into(), self.counters_file().into()]
    }

    /// Stops a node as an operator does, and starts it with another flag in place of one, or with
    /// none.
    pub fn replace_flag(&mut self, name: &str, flag: &str, by: &[&OsStr]) {
        let (_, member) = self
            .members()
            .find(|(member_name, _)| member_name == name)
            .expect("a node");
        let args = member.process.command.get_args();
        let mut args: Vec<OsString> = args.map(OsStr::to_owned).collect();
        let at = args.iter().position(|arg| arg == flag).expect("the flag");
        args.splice(at..at + 2, by.iter().map(OsString::from));
        if member.process.runs() {
            member.process.terminate();
        }
        member.set_command(headcount(), args);
        member.process.restart();
        member.process.url();
    }

    /// Lets the next start of a node log everything.
    pub fn log_all(&mut self, name: &str) {
        let member = self.members().find(|(member, _)| member == name);
        member.expect("a node").1.set_flag("--log", "trace");
    }

    /// Lets the next starts of a coordinator listen on this address.
    pub fn listen_again(&mut self, number: usize, address: &str) {
        self.coordinator(number).set_flag("--listen", address);
    }

    /// Stops a node of another release as an operator does, if it runs, and starts it with this
    /// release. `None` if it has this one already.
    pub fn upgrade(&mut self, name: &str) -> Option<()> {
        let (_, member) = self.members().find(|(member, _)| member == name)?;
        let next = headcount();
        let before = &member.process.command;
        if before.get_program() == next.get_program() {
            return None;
        }
        let args = before.get_args().map(OsStr::to_owned).collect();
        if member.process.runs() {
            member.process.terminate();
        }
        member.set_command(next, args);
        member.process.restart();
        Some(())
    }

    /// Seals the cluster as an operator does.
    #[track_caller]
    pub fn seal(&self) {
        let url = self.amqp_url();
        let secret = self.secret();
        let command = ["cluster", "seal", "--yes", "--amqp-url", &url];
        let sealed = self.operate(&[&command[..], &["--cluster-secret-file", &secret]].concat());
        assert!(
            sealed.status.success(),
            "{} {}",
            sealed.stdout,
            sealed.stderr
        );
    }

    /// Changes the password of the broker's user, then the address files of all nodes.
    pub fn change_password(&mut self, next: &str) {
        self.broker.node(0).change_password(next);
        for entry in std::fs::read_dir(self.dir.path()).expect("listed") {
            let path = entry.expect("listed").path();
            if path.extension().is_some_and(|extension| extension == "url") {
                let urls = std::fs::read_to_string(&path).expect("read");
                std::fs::write(path, urls.replace(PASSWORD, next)).expect("written");
            }
        }
    }
}
