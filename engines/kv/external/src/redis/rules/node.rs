//! The problems of one node: its connection, and the order in which its other rules run.

use std::fmt::Display;

use qd_core::Severity;
use qd_kv_view::{CanWrite, Problem};
use qd_redis_rules::{Fault, Fields, Observation};

use super::{PROMOTION_RISK, command, replicas::login_obstacle, sentinel};
use crate::redis::{Address, Error, Mode, Node, NodeState, Role, Status, config::is_loopback};

/// A problem's effect, if its node takes writes.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    Notice,
    Degraded,
    Unknown,
    Blocked,
    /// All writes fail, although the node is no primary.
    Outage,
}

pub(super) struct NodeRules<'a> {
    pub(super) status: &'a Status,
    pub(super) node: &'a Node,
    pub(super) info: &'a Fields,
    pub(super) seen: &'a Observation,
    problems: Vec<Problem>,
}

pub(super) fn problems(status: &Status, node: &Node) -> Vec<Problem> {
    let observation = node.sample.to_observation();
    let mut rules = NodeRules {
        seen: &observation,
        status,
        node,
        info: &node.sample.info,
        problems: Vec::new(),
    };
    if let Some(error) = node.error() {
        rules.check_connection(error);
    }
    // Problems of equal severity keep this order, so the data and the replication come before the clients.
    let faults = observation.faults();
    for fault in &faults {
        rules.add_data_fault(fault);
    }
    rules.check_replica(faults.contains(&Fault::ReadOnlyReplica));
    rules.check_primary();
    for fault in &faults {
        rules.add_client_fault(fault);
    }
    rules.check_streams();
    rules.add_counter_notes(&faults);
    rules.check_idle_timeout();
    rules.problems
}

impl NodeRules<'_> {
    /// Adds a problem whose sentence is the node followed by `predicate`.
    pub(super) fn add(
        &mut self,
        rule: &'static str,
        effect: Effect,
        predicate: impl Display,
        repair: impl Into<String>,
    ) {
        let (severity, can_write) = match (effect, self.status.is_writer(self.node)) {
            (Effect::Outage, _) => (Severity::Error, CanWrite::No),
            (Effect::Blocked, true) => (Severity::Error, CanWrite::Partly),
            (Effect::Unknown, true) => (Severity::Warn, CanWrite::Unknown),
            (Effect::Notice | Effect::Unknown, _) => (Severity::Info, CanWrite::Yes),
            _ => (Severity::Warn, CanWrite::Yes),
        };
        let role = match self.node.role.filter(|_| self.status.nodes.len() > 1) {
            Some(Role::Primary) => "primary ",
            Some(Role::Replica) => "replica ",
            Some(Role::Sentinel) => "Sentinel ",
            None => "",
        };
        let address = self.node.address.to_string();
        let problem = Problem::new(rule, severity, format!("{role}{address} {predicate}"), repair);
        self.problems
            .push(problem.with_writes(can_write).with_member(&address, &address));
    }

    pub(super) fn command(&self, words: &str) -> String {
        command(&self.node.address, words)
    }

    /// Returns the command that inspects the node's process, log and clients.
    pub(super) fn why_command(&self) -> String {
        match &self.node.address {
            Address::Tcp(host, port) if is_loopback(host) => format!("`qd why {port}`"),
            Address::Tcp(_, port) => format!("`qd why {port}` on its machine"),
            Address::Unix(_) => "`qd host findings`".into(),
        }
    }

    /// Returns `in 3 s`, for the time over which the node's counters were compared.
    pub(super) fn period(&self) -> String {
        super::period(self.seen.interval)
    }

    fn check_connection(&mut self, error: &Error) {
        let is_cut_off =
            |node: &&Node| node.primary.as_ref() == Some(&self.node.address) && node.state == NodeState::LinkDown;
        if let Some(replica) = self.status.nodes.iter().find(is_cut_off)
            && let Some((cause, repair)) = login_obstacle(replica, self.node)
        {
            let text = format!(
                "is unknown, and its replica {} cannot log in to it: {cause}",
                replica.address
            );
            return self.add("store-unknown", Effect::Unknown, text, repair);
        }
        let repair = match error {
            _ if self.node.state == NodeState::Down => return self.add_down(error),
            _ if self.node.state == NodeState::Busy => {
                let repair = format!(
                    "{}; a script that has written ends only with SHUTDOWN NOSAVE, which loses all changes that are not on disk",
                    self.command("kill-script")
                );
                return self.add("store-busy", Effect::Blocked, "is blocked by a script (BUSY)", repair);
            }
            Error::MaxClients => return self.add_max_clients(),
            Error::LoginWithheld | Error::Unverified(_) => return self.add_unverified(error),
            Error::NeedsLogin | Error::WrongLogin => {
                "log in with L in the pane, or set REDISCLI_AUTH and --user".into()
            }
            Error::NeedsTls => format!(
                "use rediss://{} with --cacert, or press T in the pane",
                self.node.address
            ),
            Error::Tls(_) => "check --cacert, --cert, --key and --sni, or press T in the pane".into(),
            Error::SocketDenied => qd_root::remedy(qd_root::Capability::DacOverride),
            Error::Unavailable(_) => "log in as a user with +info".into(),
            Error::Server { code, .. } if code == "DENIED" => {
                let text = "is in protected mode: without a password, it accepts only loopback clients (DENIED)";
                let repair =
                    "on its machine, run `redis-cli CONFIG SET requirepass PASSWORD`, and give that to the clients";
                return self.add("store-unknown", Effect::Unknown, text, repair);
            }
            Error::Refused if self.is_misannounced() && self.is_only_refusal() => {
                return self.add_refused_redirection();
            }
            Error::Refused | Error::TimedOut | Error::Io(_) if self.is_misannounced() => {
                let text = format!(
                    "cannot be read at the address that it announces to clients, although its peers reach it: {error}"
                );
                let repair = "correct its cluster-announce-ip and cluster-announce-port, or open that port to clients";
                return self.add("store-unknown", Effect::Unknown, text, repair);
            }
            Error::TimedOut => {
                let text = format!(
                    "cannot be read: {error}, as it does during CLIENT PAUSE, a long command, a stopped process or a firewall"
                );
                let repair = format!(
                    "find which with {}; once it responds, read {}",
                    self.why_command(),
                    self.command("slowlog")
                );
                return self.add("store-unknown", Effect::Unknown, text, repair);
            }
            _ if self.node.is_reached_by_peers == Some(true) => {
                "its peers reach it, so check the address that it announces".into()
            }
            _ => "check that Redis serves this address".into(),
        };
        self.add(
            "store-unknown",
            Effect::Unknown,
            format!("cannot be read: {error}"),
            repair,
        );
    }

    fn is_misannounced(&self) -> bool {
        let is_discovered = self.status.mode == Some(Mode::Cluster) && self.node.address != self.status.seed;
        is_discovered && self.node.is_reached_by_peers == Some(true)
    }

    /// Returns whether it takes writes, and qd reads another node at its announced address.
    fn is_only_refusal(&self) -> bool {
        self.status.is_writer(self.node) && self.status.reaches_announced_address()
    }

    fn add_refused_redirection(&mut self) {
        let mut views = self.status.nodes.iter().flat_map(|node| &node.sample.members);
        // Its peers lose their links at once, but mark it as failed only after cluster-node-timeout.
        let has_stopped = views
            .any(|member| member.address.as_ref() == Some(&self.node.address) && member.disconnected_since.is_some());
        if has_stopped {
            let text = "refuses connections, and its peers have lost their links to it but not yet marked it as failed";
            self.add("store-member-down", Effect::Blocked, text, "read its log, and start it");
        } else {
            let text = "is alive for its peers, but clients are redirected (MOVED) to this address that it announces, \
                        which refuses connections";
            let repair = "correct its cluster-announce-ip and cluster-announce-port, or open that port to clients";
            self.add("store-wrong-address", Effect::Blocked, text, repair);
        }
    }

    fn add_max_clients(&mut self) {
        let sockets = match &self.node.address {
            Address::Tcp(host, port) if is_loopback(host) => format!("`sudo ss -tnp dport = :{port}`"),
            Address::Tcp(_, port) => format!("`ss -tn sport = :{port}` there"),
            Address::Unix(_) => "`sudo ss -xp`".into(),
        };
        let repair = format!(
            "find who holds the connections with {} or {sockets}, and restart that client; raise maxclients only if \
             it needs them all",
            self.why_command()
        );
        let text = "refuses new connections because maxclients is reached; those that are open may still work";
        self.add("store-max-clients", Effect::Blocked, text, repair);
    }

    fn add_unverified(&mut self, error: &Error) {
        let repair = if *error == Error::LoginWithheld {
            let allow = command(&self.status.seed, &format!("--send-login-to {}", self.node.address));
            format!("if it belongs, send it the login with {allow}, or set the pane's `send-login-to`")
        } else {
            format!(
                "check the address that is announced, or read that server alone with {}",
                self.command("status")
            )
        };
        self.add("store-unknown", Effect::Unknown, format!("is unknown: {error}"), repair);
        let primary = self.node.primary.as_ref().and_then(|primary| self.status.node(primary));
        if let Some(primary) = primary.filter(|primary| primary.error().is_none())
            && self.node.is_reached_by_peers.is_none()
        {
            let text = format!("is no longer connected to {}", primary.address);
            self.add("store-replica-broken", Effect::Degraded, text, "read the replica's log");
        }
    }

    fn add_down(&mut self, error: &Error) {
        let is_its_replica = |it: &&Node| it.primary.as_ref() == Some(&self.node.address) && it.error().is_none();
        let replicas = self.status.nodes.iter().filter(is_its_replica);
        let newest = replicas.max_by_key(|it| it.sample.info.number("slave_repl_offset"));
        let promotion = newest
            .filter(|_| self.status.is_writer(self.node) && !sentinel::is_stuck(self.status, self.node))
            .map(|replica| match self.status.mode {
                Some(Mode::Cluster) => command(&replica.address, "failover"),
                Some(Mode::Sentinel) => command(&self.status.seed, &format!("failover --node {}", self.node.address)),
                _ => command(&replica.address, "replicaof no one"),
            });
        let repair = promotion.map_or(
            "read its log, and start it; if it runs, check its `bind` and `port`".into(),
            |promote| format!("start it, or promote a replica with {promote}; {PROMOTION_RISK}"),
        );
        let rule = if self.node.role == Some(Role::Replica) {
            "store-replica-broken"
        } else {
            "store-member-down"
        };
        let mut text = format!("is down: {error}");
        if let Some(replica) = newest.filter(|replica| replica.address == self.status.seed) {
            let refused = if replica.sample.to_observation().has_refused("MASTERDOWN") {
                "reads and writes (MASTERDOWN)"
            } else {
                "writes (READONLY)"
            };
            text += &format!(
                "; {} is its replica (REPLICAOF), and refuses {refused}",
                replica.address
            );
        }
        self.add(rule, Effect::Blocked, text, repair);
    }
}
