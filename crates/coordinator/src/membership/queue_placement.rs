//! The nodes of the broker that hold a counter's queue or the spend lock, and warnings about them.
//!
//! Invariant: this module is pure. A warning names the queue, what would be lost, and the command
//! to run.

use std::collections::BTreeSet;

/// Desired number of members of a quorum queue, if the broker has that many nodes. With three
/// members, the loss of any one node is tolerated.
const MEMBERS_WANTED: usize = 3;

/// The broker nodes that hold the queue of a counter, as last reported by the broker's management
/// API. If a counter has several queues, describes the least healthy queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueuePlacement {
    /// Name of the queue.
    pub queue: String,
    /// Virtual host of the queue.
    pub vhost: String,
    /// All queues of the counter. Suggested commands apply to all of them.
    pub queues: Vec<String>,
    /// Unsafe settings that a broker policy applies to any of these queues.
    pub harmful_settings: Vec<String>,
    /// Whether it is a quorum queue.
    pub quorum: bool,
    /// The nodes that have a member of the queue; empty for a classic queue.
    pub members: BTreeSet<String>,
    /// The members that are online.
    pub online: BTreeSet<String>,
    /// All nodes of the broker.
    pub nodes: BTreeSet<String>,
    /// The nodes that are running.
    pub running: BTreeSet<String>,
    /// The queue of the spend lock, if it exists. Only one counter of a cluster reports it.
    pub spend_lock: Option<Box<Self>>,
}

impl QueuePlacement {
    /// Describes the problems with the policies and members of the queue of `counter` and what the
    /// operator must do; `None` if there is no problem.
    pub fn warning(&self, counter: &str) -> Option<String> {
        let lock = self.spend_lock.as_deref();
        let all = [
            self.policy_warning(counter),
            lock.and_then(Self::lock_policy_warning),
            lock.and_then(Self::lock_stuck_warning),
            self.nodes_warning(counter)
                .or_else(|| lock?.lock_nodes_warning()),
        ];
        // The warning about nodes is last, because it ends with a command.
        all.into_iter()
            .flatten()
            .reduce(|earlier, next| format!("{earlier}. Also, {next}"))
    }

    fn nodes_warning(&self, counter: &str) -> Option<String> {
        if !self.quorum {
            return self.classic_warning();
        }
        if self.members.is_empty() {
            return None;
        }
        if !self.has_majority() {
            return Some(self.stuck_warning(counter));
        }
        self.members_warning("its messages are lost with")
            .or_else(|| self.offline_warning())
    }

    fn has_majority(&self) -> bool {
        self.online.len() > self.members.len() / 2
    }

    /// A queue without a majority of its members gets [another warning](Self::lock_stuck_warning).
    fn lock_nodes_warning(&self) -> Option<String> {
        if !self.has_majority() {
            return None;
        }
        self.members_warning("spends depend on")
            .or_else(|| self.offline_warning())
    }

    fn lock_stuck_warning(&self) -> Option<String> {
        (self.quorum && !self.members.is_empty() && !self.has_majority()).then(|| {
            format!(
                "{} of {} members of {} answer, which is no majority: no spend is decided. Start \
                 {} again. If the disk is lost, delete the queue as docs/cluster/repairs.md says",
                self.online.len(),
                self.members.len(),
                self.queue,
                join_names(self.members.difference(&self.online))
            )
        })
    }

    fn lock_policy_warning(&self) -> Option<String> {
        (!self.harmful_settings.is_empty()).then(|| {
            format!(
                "a policy sets {} for {}: the coordinator that decides spends can lose its lock. \
                 Exclude the queue from that policy",
                join_names(&self.harmful_settings),
                self.queue
            )
        })
    }

    /// Warns of harmful policy settings. A policy for all queues matches the counter's queues too.
    fn policy_warning(&self, counter: &str) -> Option<String> {
        (!self.harmful_settings.is_empty()).then(|| {
            format!(
                "a policy sets {} for a queue of {counter}: the broker drops messages or delivers \
                 them too late, and items can be missing in answers that are called exact. \
                 Exclude {} from that policy",
                join_names(&self.harmful_settings),
                join_names(&self.queues)
            )
        })
    }

    fn classic_warning(&self) -> Option<String> {
        let nodes = self.nodes.len();
        (nodes > 1).then(|| {
            format!(
                "{} is a classic queue on one of the broker's {nodes} nodes: its messages are lost \
                 with that node. Use queue-type quorum on a broker of several nodes",
                self.queue
            )
        })
    }

    /// A majority of the members is not online: the queue neither accepts nor delivers messages.
    fn stuck_warning(&self, counter: &str) -> String {
        let missing = join_names(self.members.difference(&self.online));
        let prefix = self.queue.split(".items.").next().unwrap_or_default();
        format!(
            "{} of {} members of {} answer, which is no majority: the queue neither accepts nor \
             delivers messages. Start {missing} again. Only if that is impossible because the disk \
             is lost, delete the queue's messages for good with: \
             headcount remake-queue --prefix {prefix} --name {counter}",
            self.online.len(),
            self.members.len(),
            self.queue
        )
    }

    /// The queue has fewer members than it could have. `risk` precedes the members' names.
    fn members_warning(&self, risk: &str) -> Option<String> {
        let members = self.members.len();
        let nodes = self.nodes.len();
        let wanted = nodes.min(MEMBERS_WANTED);
        if members >= wanted {
            return None;
        }
        let without: Vec<&String> = self.nodes.difference(&self.members).collect();
        let (running, down): (Vec<_>, Vec<_>) = without
            .into_iter()
            .partition(|node| self.running.contains(*node));
        let queues: Vec<String> = self.queues.iter().map(|queue| escaped(queue)).collect();
        // A node that is down can't be given a member.
        let candidates = if running.is_empty() { down } else { running };
        let commands = candidates.into_iter().take(wanted - members).map(|node| {
            format!(
                "rabbitmq-queues grow {node} all --vhost-pattern '^{}$' --queue-pattern '^({})$'",
                escaped(&self.vhost),
                queues.join("|")
            )
        });
        let commands: Vec<String> = commands.collect();
        Some(format!(
            "{} has {members} of {wanted} members on a broker of {nodes} nodes: {risk} {}. \
             Run: {}",
            self.queue,
            join_names(&self.members),
            commands.join("; ")
        ))
    }

    /// A member is offline. The queue works without it.
    fn offline_warning(&self) -> Option<String> {
        let offline: Vec<&String> = self.members.difference(&self.online).collect();
        (!offline.is_empty()).then(|| {
            let node = join_names(offline.iter().copied());
            format!(
                "{} of {} members of {} answer. Start {node} again. If its disk is lost, run: \
                 rabbitmqctl forget_cluster_node {node}; then let a new node join and run: \
                 rabbitmq-queues grow NODE all",
                self.online.len(),
                self.members.len(),
                self.queue
            )
        })
    }
}

fn join_names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
    names.join(" and ")
}

/// Escapes `text` for a regular expression that matches exactly this text.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if r"\.+*?()|[]{}^$".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|&name| name.to_owned()).collect()
    }

    fn placement(
        members: &[&str],
        online: &[&str],
        nodes: &[&str],
        running: &[&str],
    ) -> QueuePlacement {
        QueuePlacement {
            queue: "headcount.items.0.c1".to_owned(),
            vhost: "/".to_owned(),
            queues: ["headcount.items.0.c1", "headcount.generation.c1"]
                .map(str::to_owned)
                .to_vec(),
            harmful_settings: Vec::new(),
            quorum: true,
            members: set(members),
            online: set(online),
            nodes: set(nodes),
            running: set(running),
            spend_lock: None,
        }
    }

    #[test]
    fn the_spend_lock_has_its_own_risks_and_repairs() {
        let all = ["r@a", "r@b", "r@c"];
        let warning = |members: &[&str], online: &[&str], setting: Option<&str>| {
            let lock = QueuePlacement {
                queue: "h.spend-lock".to_owned(),
                queues: vec!["h.spend-lock".to_owned()],
                harmful_settings: setting.into_iter().map(str::to_owned).collect(),
                quorum: !members.is_empty(),
                ..placement(members, online, &all, &all)
            };
            let mut counter = placement(&all, &all, &all, &all);
            counter.spend_lock = Some(lock.into());
            counter.warning("c1").unwrap_or_default()
        };
        assert_eq!(warning(&all, &all, None), "");
        assert_eq!(warning(&[], &[], None), "", "no members are reported");
        let alone = warning(&["r@a"], &["r@a"], Some("expires"));
        assert!(
            alone.starts_with("a policy sets expires for h.spend-lock"),
            "{alone}"
        );
        assert!(alone.contains("spends depend on r@a"), "{alone}");
        assert!(
            alone.ends_with(r"--queue-pattern '^(h\.spend-lock)$'"),
            "{alone}"
        );
        assert!(warning(&all, &all[..2], None).contains("Start r@c again"));
        let stuck = warning(&all, &["r@a"], None);
        assert!(stuck.contains("no spend is decided"), "{stuck}");
        assert!(!stuck.contains("remake-queue"), "{stuck}");
    }

    #[test]
    fn a_member_on_each_of_three_nodes_or_on_the_only_node_is_no_warning() {
        let all = ["r@a", "r@b", "r@c"];
        assert_eq!(placement(&all, &all, &all, &all).warning("c1"), None);
        let one = ["r@a"];
        assert_eq!(placement(&one, &one, &one, &one).warning("c1"), None);
        let five = ["r@a", "r@b", "r@c", "r@d", "r@e"];
        assert_eq!(placement(&all, &all, &five, &five).warning("c1"), None);
        assert_eq!(
            QueuePlacement {
                quorum: false,
                ..placement(&[], &[], &one, &one)
            }
            .warning("c1"),
            None
        );
    }

    #[test]
    fn a_policy_that_drops_messages_is_a_warning_that_hides_no_other() {
        let one = ["r@a"];
        let two = ["r@a", "r@b"];
        let limited = QueuePlacement {
            harmful_settings: vec!["max-length".to_owned()],
            ..placement(&one, &one, &two, &two)
        };
        let warning = limited.warning("c1").expect("a warning");
        assert!(warning.contains("sets max-length for a queue of c1"));
        assert!(warning.contains("Exclude headcount.items.0.c1 and "));
        assert!(warning.contains("1 of 2 members"), "{warning}");
    }

    #[test]
    fn fewer_members_than_nodes_is_a_warning_with_the_commands() {
        let all = ["r@a", "r@b", "r@c"];
        let warning = placement(&["r@a"], &["r@a"], &all, &all).warning("c1");
        assert_eq!(
            warning.as_deref(),
            Some(concat!(
                "headcount.items.0.c1 has 1 of 3 members on a broker of 3 nodes: ",
                "its messages are lost with r@a. ",
                "Run: rabbitmq-queues grow r@b all --vhost-pattern '^/$' ",
                r"--queue-pattern '^(headcount\.items\.0\.c1|headcount\.generation\.c1)$'; ",
                "rabbitmq-queues grow r@c all --vhost-pattern '^/$' ",
                r"--queue-pattern '^(headcount\.items\.0\.c1|headcount\.generation\.c1)$'"
            ))
        );
        // The only node without a member is down; the command still names it.
        let warning = placement(&["r@a", "r@b"], &["r@a", "r@b"], &all, &["r@a", "r@b"]);
        assert!(
            warning
                .warning("c1")
                .expect("a warning")
                .contains("grow r@c all")
        );
    }

    #[test]
    fn a_queue_without_a_majority_says_how_it_is_made_again() {
        let all = ["r@a", "r@b", "r@c"];
        for (members, online) in [(&["r@a"][..], &[][..]), (&all[..], &["r@c"][..])] {
            let warning = placement(members, online, &all, &["r@b", "r@c"]).warning("c1");
            let warning = warning.expect("a warning");
            assert!(warning.contains("no majority"), "{warning}");
            assert!(warning.contains("Start r@a"), "{warning}");
            assert!(
                warning.contains("headcount remake-queue --prefix headcount --name c1"),
                "{warning}"
            );
        }
    }

    #[test]
    fn a_member_that_is_away_and_a_classic_queue_of_several_nodes_are_warnings() {
        let all = ["r@a", "r@b", "r@c"];
        let warning = placement(&all, &["r@a", "r@b"], &all, &["r@a", "r@b"]).warning("c1");
        let warning = warning.expect("a warning");
        assert!(warning.contains("2 of 3 members"), "{warning}");
        assert!(warning.contains("forget_cluster_node r@c"), "{warning}");
        let classic = QueuePlacement {
            quorum: false,
            ..placement(&[], &[], &all, &all)
        };
        let warning = classic.warning("c1").expect("a warning");
        assert!(warning.contains("classic"));
    }
}
