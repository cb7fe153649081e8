//! A virtual host of a test's broker: what an operator can see and change in it.
//!
//! Invariant: values come from the broker's own functions, not from its statistics, which lag
//! behind.

use std::sync::Arc;

use crate::broker::{Broker, PASSWORD, USER};
use crate::broker_node::{BrokerNode, major};
use crate::wait;

/// A virtual host, with the actions of an operator.
#[derive(Debug, Clone)]
pub struct Vhost {
    name: String,
    _deletion: Option<Arc<Deletion>>,
}

/// Deletes the virtual host of this name from the shared broker when it is dropped. Idle quorum
/// queues cost CPU time, which the later tests of the process would lack.
#[derive(Debug)]
struct Deletion(String);

impl Drop for Deletion {
    fn drop(&mut self) {
        // The broker may be why the test fails, and a second panic would abort all tests.
        if !std::thread::panicking() {
            Vhost::named(&self.0).delete(Broker::shared().node(0));
        }
    }
}

impl Vhost {
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            _deletion: None,
        }
    }

    /// A virtual host of the shared broker, which is deleted with its last clone.
    pub(crate) fn temporary(name: &str) -> Self {
        Self {
            _deletion: Some(Arc::new(Deletion(name.to_owned()))),
            ..Self::named(name)
        }
    }

    pub fn exists(&self, node: &BrokerNode) -> bool {
        node.eval(&format!("rabbit_vhost:exists(<<\"{}\">>)", self.name)) == "true"
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Creates it, with all permissions for the tests' user.
    pub fn create(&self, node: &BrokerNode) {
        let name = &self.name;
        node.eval(&format!(
            "ok = rabbit_vhost:add(<<\"{name}\">>, <<\"tests\">>)"
        ));
        self.restrict(node, [".*"; 3]);
    }

    /// Deletes it with everything in it, which ends its connections.
    pub fn delete(&self, node: &BrokerNode) {
        let name = &self.name;
        node.eval(&format!(
            "begin _ = rabbit_vhost:delete(<<\"{name}\">>, <<\"tests\">>), ok end"
        ));
    }

    /// An `amqp://` URL that uses `port`.
    pub fn url(&self, port: u16) -> String {
        self.url_of("amqp", port)
    }

    /// The same with another scheme.
    pub fn url_of(&self, scheme: &str, port: u16) -> String {
        format!(
            "{scheme}://{USER}:{PASSWORD}@127.0.0.1:{port}/{}",
            self.name
        )
    }

    fn with_queue(&self, node: &BrokerNode, queue: &str, what: &str) -> Result<String, String> {
        let name = &self.name;
        let answer = node.eval(&format!(
            "case rabbit_amqqueue:lookup(rabbit_misc:r(<<\"{name}\">>, queue, <<\"{queue}\">>)) of \
             {{ok, Q}} -> {what}; {{error, not_found}} -> missing end"
        ));
        match answer.as_str() {
            "missing" => Err(format!("no queue {queue}")),
            _ => Ok(answer),
        }
    }

    pub fn has_queue(&self, node: &BrokerNode, queue: &str) -> bool {
        self.with_queue(node, queue, "found").is_ok()
    }

    /// The number of online voters of a quorum queue.
    ///
    /// # Errors
    /// If the broker cannot determine it.
    pub fn voters(&self, node: &BrokerNode, queue: &str) -> Result<u64, String> {
        let name = &self.name;
        number(node.try_eval(&format!(
            "length([M || M <- rabbit_quorum_queue:status(<<\"{name}\">>, <<\"{queue}\">>), \
             lists:member(proplists:get_value(<<\"Raft State\">>, M), [leader, follower]), \
             lists:member(proplists:get_value(<<\"Membership\">>, M, voter), \
             [voter, <<\"voter\">>])])"
        )))
    }

    /// The number of the node that leads a quorum queue, according to the first node.
    ///
    /// # Errors
    /// If there is no such queue, or the queue has no leader.
    pub fn leader(&self, broker: &Broker, queue: &str) -> Result<usize, String> {
        let what = "case ra:members(amqqueue:get_pid(Q)) of \
                    {ok, _, {_, Node}} -> atom_to_list(Node); Error -> Error end";
        let leader = self.with_queue(broker.node(0), queue, what)?;
        let number = broker.nodes().iter().position(|node| node.name() == leader);
        number.ok_or(leader)
    }

    /// The number of ready messages, without the delivered and unacknowledged ones.
    ///
    /// # Errors
    /// If there is no such queue.
    pub fn ready(&self, node: &BrokerNode, queue: &str) -> Result<u64, String> {
        let what = "{ok, Ready, _} = rabbit_amqqueue:stat(Q), Ready";
        number(self.with_queue(node, queue, what))
    }

    /// The number of consumers of a queue.
    ///
    /// # Errors
    /// If there is no such queue.
    pub fn consumers(&self, node: &BrokerNode, queue: &str) -> Result<u64, String> {
        let what = "{ok, _, Consumers} = rabbit_amqqueue:stat(Q), Consumers";
        number(self.with_queue(node, queue, what))
    }

    #[track_caller]
    pub fn purge(&self, node: &BrokerNode, queue: &str) -> u64 {
        let what = "{ok, Count} = rabbit_amqqueue:purge(Q), Count";
        number(self.with_queue(node, queue, what)).expect("a queue")
    }

    /// Purges the batches that were posted since the queue's consumer stopped. Until the broker has
    /// noticed that the consumer is gone, a batch is not ready, and would stay.
    #[track_caller]
    pub fn purge_backlog(&self, node: &BrokerNode, queue: &str) {
        wait::until_blocking("a batch and no consumer", || {
            match (self.consumers(node, queue), self.ready(node, queue)) {
                (Ok(0), Ok(1..)) => Ok(()),
                seen => Err(seen),
            }
        });
        assert_ne!(self.purge(node, queue), 0, "{queue}");
    }

    #[track_caller]
    pub fn delete_queue(&self, node: &BrokerNode, queue: &str) {
        let what = "{ok, _} = rabbit_amqqueue:delete(Q, false, false, <<\"tests\">>), deleted";
        self.with_queue(node, queue, what).expect("a queue");
    }

    /// Sets the state of a queue's process in the broker's records, `crashed` or `live`. The queue
    /// itself does not change.
    pub fn set_queue_state(&self, node: &BrokerNode, queue: &str, state: &str) {
        let update = format!(
            "rabbit_amqqueue:update(rabbit_misc:r(<<\"{}\">>, queue, <<\"{queue}\">>), \
             fun(Q) -> amqqueue:set_state(Q, {state}) end)",
            self.name
        );
        match major() {
            3 => node.eval(&format!(
                "begin rabbit_misc:execute_mnesia_transaction(fun() -> {update} end), ok end"
            )),
            _ => node.eval(&format!("begin {update}, ok end")),
        };
    }

    /// Restricts the permissions of the user to these patterns: configure, write and read.
    pub fn restrict(&self, node: &BrokerNode, rights: [&str; 3]) {
        let name = &self.name;
        let [configure, write, read] = rights;
        node.eval(&format!(
            "ok = rabbit_auth_backend_internal:set_permissions(\
             <<\"{USER}\">>, <<\"{name}\">>, \
             <<\"{configure}\">>, <<\"{write}\">>, <<\"{read}\">>, <<\"tests\">>), ok"
        ));
    }

    /// Limits the number of its queues; `None` removes the limit.
    pub fn limit_queues(&self, node: &BrokerNode, queues_max: Option<u64>) {
        let name = &self.name;
        node.eval(&match queues_max {
            Some(max) => format!(
                "ok = rabbit_vhost_limit:set(<<\"{name}\">>, \
                 [{{<<\"max-queues\">>, {max}}}], <<\"tests\">>), ok"
            ),
            None => format!("ok = rabbit_vhost_limit:clear(<<\"{name}\">>, <<\"tests\">>), ok"),
        });
    }

    /// Its part of exported definitions: exchanges, queues and bindings, without messages. For
    /// [`define`](Self::define).
    pub fn definitions(&self, node: &BrokerNode) -> String {
        let name = &self.name;
        node.eval(&format!(
            "V = <<\"{name}\">>, \
             Xs = [{{element(4, element(2, X)), element(3, X)}} \
             || X <- rabbit_exchange:list(V), element(4, element(2, X)) =/= <<>>, \
             binary:match(element(4, element(2, X)), <<\"amq.\">>) =/= {{0, 4}}], \
             Qs = [{{element(4, amqqueue:get_name(Q)), amqqueue:get_arguments(Q)}} \
             || Q <- rabbit_amqqueue:list(V), \
             amqqueue:is_durable(Q)], \
             Bs = [{{element(4, element(2, B)), element(4, element(4, B))}} \
             || B <- rabbit_binding:list(V), element(4, element(2, B)) =/= <<>>, \
             lists:keymember(element(4, element(4, B)), 1, Qs)], \
             base64:encode(term_to_binary({{Xs, Qs, Bs}}))"
        ))
    }

    /// Imports [`definitions`](Self::definitions).
    pub fn define(&self, node: &BrokerNode, definitions: &str) {
        let name = &self.name;
        node.eval(&format!(
            "V = <<\"{name}\">>, \
             {{Xs, Qs, Bs}} = binary_to_term(base64:decode({definitions})), \
             [rabbit_exchange:declare(rabbit_misc:r(V, exchange, N), \
             T, true, false, false, [], <<\"tests\">>) || {{N, T}} <- Xs], \
             [{{new, _}} = rabbit_amqqueue:declare(rabbit_misc:r(V, queue, N), \
             true, false, A, none, <<\"tests\">>) || {{N, A}} <- Qs], \
             [ok = rabbit_binding:add({{binding, rabbit_misc:r(V, exchange, S), <<>>, \
             rabbit_misc:r(V, queue, D), []}}, \
             <<\"tests\">>) || {{S, D}} <- Bs], ok"
        ));
    }

    /// Names of the exchanges that begin with `headcount.`.
    pub fn exchanges(&self, node: &BrokerNode) -> Vec<String> {
        let name = &self.name;
        let listed = node.eval(&format!(
            "lists:flatten(lists:join(\" \", [binary_to_list(element(4, element(2, X))) \
             || X <- rabbit_exchange:list(<<\"{name}\">>)]))"
        ));
        listed
            .trim_matches('"')
            .split(' ')
            .filter(|name| name.starts_with("headcount."))
            .map(str::to_owned)
            .collect()
    }

    /// Closes all client connections to this virtual host.
    pub fn disconnect(&self, node: &BrokerNode) {
        let name = &self.name;
        node.eval(&format!(
            "[catch rabbit_networking:close_connection(P, \"test\") || P <- \
             rabbit_networking:connections(), \
             (catch rabbit_reader:info(P, [vhost])) == [{{vhost, <<\"{name}\">>}}]], ok"
        ));
    }

    /// The number of client connections to this virtual host.
    pub fn connections(&self, node: &BrokerNode) -> u64 {
        let name = &self.name;
        number(node.try_eval(&format!(
            "length([P || P <- rabbit_networking:connections(), \
             (catch rabbit_reader:info(P, [vhost])) == [{{vhost, <<\"{name}\">>}}]])"
        )))
        .expect("it answers")
    }
}

fn number(answer: Result<String, String>) -> Result<u64, String> {
    answer?.parse().map_err(|why| format!("{why}"))
}
