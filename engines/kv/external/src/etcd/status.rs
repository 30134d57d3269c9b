//! Combines probe results into a cluster status.

use std::{collections::BTreeMap, time::Duration};

use qd_core::Timestamp;
use qd_kv_view::{
    Alarm, Backend, ClusterStatus, Epoch, Latency, Lease, Load, Node, NodeId, NodeObservations, NodeState,
    Observations, Peer, QuorumCheck, Region, ReplicaState, Role, Silence, UNNAMED_LEADER, Verb,
};

use crate::etcd::{
    identity::{MISMATCH, mismatch_message},
    measures::Measures,
    metrics::LatencySummary,
    probe::{ProbeEvent, SLOW_RESPONSE},
    proto::{Member, Members, Status, unsigned},
    rpc::RpcError,
};

/// An endpoint and its latest probe results.
#[derive(Debug, Clone)]
pub(crate) struct EndpointState {
    /// The address as configured or advertised.
    pub(crate) address: String,
    /// The member at this endpoint, once it has responded.
    pub(crate) member: Option<NodeId>,
    /// The latest result, or `None` before the first.
    pub(crate) last: Option<Result<Status, RpcError>>,
    /// Whether the user named it, and its latest response came from another cluster.
    is_foreign: bool,
    took: Duration,
    heard: Option<Timestamp>,
    measures: Measures,
    /// One bit for each of the latest polls, set if it was slow.
    slow_polls: u8,
}

impl EndpointState {
    pub(crate) fn new(address: String) -> Self {
        Self {
            address,
            member: None,
            last: None,
            is_foreign: false,
            took: Duration::ZERO,
            heard: None,
            measures: Measures::default(),
            slow_polls: 0,
        }
    }

    fn error(&self) -> Option<&RpcError> {
        self.last.as_ref()?.as_ref().err()
    }

    /// Returns whether it may belong to another cluster. It then gets no requests, and its metrics are ignored.
    pub(crate) fn is_unverified(&self) -> bool {
        self.is_foreign || matches!(self.error(), Some(RpcError::Unverified(_)))
    }

    fn slowness(&self) -> Option<String> {
        let stalled = self
            .error()
            .filter(|error| **error == RpcError::Stalled)
            .map(RpcError::message);
        let late = || format!("its status takes over {} ms", SLOW_RESPONSE.as_millis());
        self.measures
            .slow_disk
            .clone()
            .or(stalled)
            .or_else(|| (self.slow_polls.count_ones() >= 2).then(late))
    }

    fn status(&self) -> Option<&Status> {
        self.last.as_ref()?.as_ref().ok()
    }
}

/// The latest results of all probes.
#[derive(Debug, Default)]
pub(crate) struct ClusterState {
    pub(crate) seen: Vec<EndpointState>,
    pub(crate) members: Vec<Member>,
    /// The ID of the cluster that responded first, or 0.
    pub(crate) cluster: u64,
    /// Whether an endpoint of the user has TLS, so that only `https` URLs of members are used.
    pub(crate) requires_tls: bool,
    /// Whether a tunnel opens the connections.
    pub(crate) is_tunnelled: bool,
    peer_clusters: BTreeMap<NodeId, u64>,
    alarms: Vec<Alarm>,
    quorum: QuorumCheck,
    leases: Vec<Lease>,
    lease_error: Option<String>,
    count: Option<u64>,
    /// The latest revision and when it was observed, for the write rate.
    newest: Option<(u64, Timestamp)>,
    writes: Option<f64>,
}

impl ClusterState {
    pub(crate) fn take(&mut self, event: ProbeEvent) {
        match event {
            ProbeEvent::Status {
                probe,
                result,
                took,
                at,
            } => {
                if let Ok(status) = &result {
                    let header = status.header.clone().unwrap_or_default();
                    // A status from the metrics of a learner has no cluster ID.
                    let is_foreign = header.cluster_id != 0 && !self.is_shown(header.cluster_id);
                    if let Some(seen) = self.seen.get_mut(probe) {
                        seen.is_foreign = is_foreign;
                        if seen.is_foreign {
                            let message = mismatch_message(self.cluster, header.cluster_id);
                            seen.last = Some(Err(RpcError::Refused(message)));
                            return;
                        }
                    }
                    self.revision(unsigned(header.revision), at);
                }
                if let Some(seen) = self.seen.get_mut(probe) {
                    match &result {
                        Err(RpcError::Unverified(reason)) => seen.is_foreign = reason.starts_with(MISMATCH),
                        // The other cluster's rejection of the login must not replace the mismatch.
                        Err(RpcError::Refused(_)) if seen.is_foreign => return,
                        _ => {}
                    }
                    if let Ok(status) = &result {
                        seen.member = status.header.as_ref().map(|h| h.member_id);
                        (seen.took, seen.heard) = (took, Some(at));
                    }
                    // A status without a term comes from the metrics, whose time shows nothing about the disk.
                    let is_slow = took > SLOW_RESPONSE && result.as_ref().is_ok_and(|status| status.raft_term > 0);
                    seen.slow_polls = seen.slow_polls << 1 | u8::from(is_slow);
                    seen.last = Some(result.map(|s| *s));
                }
                // A member that lags may still list an alarm that was disarmed.
                if let Some(latest) = self
                    .seen
                    .iter()
                    .filter_map(EndpointState::status)
                    .max_by_key(|s| s.raft_applied)
                {
                    self.alarms = latest.errors.iter().filter_map(|error| parse_alarm(error)).collect();
                    self.alarms.sort_by_key(|alarm| (alarm.node, alarm.name.clone()));
                }
            }
            ProbeEvent::Measures(probe, measures) => {
                if let Some(seen) = self.seen.get_mut(probe) {
                    seen.measures = *measures;
                }
            }
            ProbeEvent::Members(Members { header, members }) => {
                if self.is_shown(header.unwrap_or_default().cluster_id) {
                    self.members = members;
                }
            }
            ProbeEvent::PeerClusters(ids) => self.peer_clusters = ids,
            ProbeEvent::Quorum(quorum) => self.quorum = quorum,
            ProbeEvent::Leases(Ok(leases)) => (self.leases, self.lease_error) = (leases, None),
            ProbeEvent::Leases(Err(error)) => self.lease_error = Some(error.to_string()),
            ProbeEvent::Count(count) => self.count = Some(count),
        }
    }

    /// Returns whether a response is from the cluster that responded first. Edits are meant for that one.
    fn is_shown(&mut self, cluster: u64) -> bool {
        if self.cluster == 0 {
            self.cluster = cluster;
        }
        self.cluster == cluster
    }

    /// Records one member's revision. Other members may lag.
    fn revision(&mut self, revision: u64, at: Timestamp) {
        let Some((newest, then)) = self.newest else {
            self.newest = Some((revision, at));
            return;
        };
        let past = at.since(then).as_secs_f64();
        if past >= 1.0 {
            self.writes = Some(revision.saturating_sub(newest) as f64 / past);
            self.newest = Some((revision.max(newest), at));
        }
    }

    /// Returns a member's endpoint, preferring one that responds.
    fn of(&self, member: NodeId) -> Option<&EndpointState> {
        let of = || self.seen.iter().filter(|s| s.member == Some(member));
        of().find(|s| s.status().is_some()).or_else(|| of().next())
    }

    /// Returns a member's endpoint, or else the one that it advertises and that has never responded.
    fn endpoint(&self, member: &Member) -> Option<&EndpointState> {
        let is_same = |a: &str, b: &str| a.rsplit("://").next() == b.rsplit("://").next();
        let is_advertised =
            |s: &&EndpointState| s.member.is_none() && member.client_urls.iter().any(|url| is_same(url, &s.address));
        self.of(member.id).or_else(|| self.seen.iter().find(is_advertised))
    }

    /// Returns the URL at which to poll a member that has no endpoint yet.
    pub(crate) fn client_url<'a>(&self, member: &'a Member) -> Option<&'a String> {
        let is_allowed = |url: &&String| !self.requires_tls || url.starts_with("https://");
        member.client_urls.iter().find(is_allowed)
    }

    /// Returns whether a member advertises only URLs that would drop TLS.
    fn lacks_tls(&self, member: &Member) -> bool {
        !member.client_urls.is_empty() && self.client_url(member).is_none()
    }

    /// Returns whether an endpoint's member has left the cluster.
    pub(crate) fn is_removed(&self, seen: &EndpointState) -> bool {
        let is_unlisted = |id| !self.members.is_empty() && self.members.iter().all(|member| member.id != id);
        seen.error().is_some() && seen.member.is_some_and(is_unlisted)
    }

    /// Decides what it means if a member does not respond. A firewall may hide its client port alone.
    fn silence(&self, member: &Member) -> Silence {
        let (seen, responding) = (self.endpoint(member), self.seen.iter().filter(|s| s.status().is_some()));
        let lists = responding.filter_map(|s| s.measures.peers.as_ref());
        let is_connected = lists.map(|peers| peers.contains(&member.id)).max();
        let error = seen.and_then(EndpointState::error);
        let is_closed = matches!(error, Some(RpcError::Unreached(why)) if why == "connection refused");
        let is_unverified = seen.map_or_else(
            || self.lacks_tls(member),
            |_| matches!(error, Some(RpcError::Unverified(_))),
        );
        match is_connected {
            _ if is_closed && seen.is_some_and(|s| s.heard.is_some()) => Silence::Down,
            Some(true) | None if is_unverified => Silence::Unverified,
            Some(true) if seen.is_none() => Silence::NotPolled,
            Some(true) => Silence::SeenByPeers,
            Some(false) if !matches!(error, Some(RpcError::Refused(_))) => Silence::Down,
            _ => Silence::Unknown,
        }
    }

    pub(crate) fn observations(&self, status: &ClusterStatus) -> Observations {
        let mut all = Observations::default();
        for id in status.nodes.iter().map(|node| node.id) {
            let (mut node, member) = (
                NodeObservations::default(),
                self.members.iter().find(|member| member.id == id),
            );
            node.silence = member.map_or(Silence::Unknown, |member| self.silence(member));
            node.peer_cluster = self.peer_clusters.get(&id).copied();
            node.peer_urls = member.map(|member| member.peer_urls.clone()).unwrap_or_default();
            let placeholder = (1..)
                .zip(&self.seen)
                .find(|(position, _)| self.members.is_empty() && *position == id);
            let seen = member
                .and_then(|member| self.endpoint(member))
                .or(placeholder.map(|(_, seen)| seen));
            if let Some(seen) = seen.filter(|seen| !seen.is_unverified()) {
                let reported = seen.status().map(|s| unsigned(s.db_quota)).filter(|quota| *quota > 0);
                (node.quota, node.slowness) = (seen.measures.quota.or(reported), seen.slowness());
                node.old_revisions = seen.measures.old_revisions;
                node.errors = seen.measures.errors.clone();
                let is_leaderless = seen.status().is_some_and(|status| status.leader == 0);
                node.peers_without_leader = seen.measures.peers.as_ref().filter(|_| is_leaderless).map(Vec::len);
                node.elections = seen.status().and(seen.measures.elections);
            }
            all.nodes.insert(id, node);
        }
        all.quorum = self.quorum.clone();
        all.lease_error = self.lease_error.clone();
        let is_polled = |s: &EndpointState| s.error().is_some() || s.status().is_some() && s.measures.scrapes >= 2;
        let is_unreached = |s: &EndpointState| matches!(s.error(), Some(RpcError::Unreached(_) | RpcError::Lost(_)));
        let cannot_pass = self.seen.iter().all(is_unreached) || !self.members.is_empty() && !self.is_led();
        all.is_complete = self.seen.iter().all(is_polled) && (cannot_pass || self.quorum != QuorumCheck::Pending);
        all
    }

    fn is_led(&self) -> bool {
        let mut statuses = self.seen.iter().filter_map(EndpointState::status);
        statuses.any(|status| status.leader != 0)
    }

    /// Returns the leader that most members report, and its term. An isolated member's term can be higher.
    pub(crate) fn leader(&self) -> (Option<NodeId>, u64) {
        let all = || self.seen.iter().filter_map(EndpointState::status);
        let term = all()
            .map(|s| (s.leader != 0, s.raft_term))
            .max()
            .map_or(0, |(_, term)| term);
        let mut votes: BTreeMap<NodeId, usize> = BTreeMap::new();
        for status in all().filter(|s| s.raft_term == term && ![0, UNNAMED_LEADER].contains(&s.leader)) {
            *votes.entry(status.leader).or_default() += 1;
        }
        (votes.into_iter().max_by_key(|(_, n)| *n).map(|(id, _)| id), term)
    }

    pub(crate) fn cluster_status(&self, name: &str, at: Timestamp) -> ClusterStatus {
        let (leader, term) = self.leader();
        let mut nodes: Vec<Node> = self.members.iter().map(|m| self.node(m)).collect();
        let mut peers: Vec<Peer> = self.members.iter().map(|m| self.peer(m)).collect();
        if self.members.is_empty() {
            // The member list is not known yet, so show the endpoints.
            nodes.extend((1..).zip(&self.seen).map(|(id, s)| placeholder_node(id, s)));
        } else {
            let foreign = (1..)
                .zip(&self.seen)
                .filter(|(_, s)| s.is_foreign && s.member.is_none());
            nodes.extend(foreign.map(|(id, s)| placeholder_node(id, s)));
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name).then(a.id.cmp(&b.id)));
        let place = |id: NodeId| nodes.iter().position(|n| n.id == id);
        peers.sort_by_key(|p| place(p.node));
        let of_leader = leader.and_then(|l| self.of(l));
        let latency = |name: &str, spread: Option<LatencySummary>| {
            spread.map(|s| Latency {
                name: name.to_owned(),
                rate: s.rate,
                p50: s.p50,
                p99: s.p99,
            })
        };
        let measures = of_leader.map(|s| s.measures.process).unwrap_or_default();
        let size = nodes.iter().filter_map(|n| n.in_use).max();
        let revisions = self
            .seen
            .iter()
            .filter_map(|s| Some(unsigned(s.status()?.header.as_ref()?.revision)));
        let verified = self
            .seen
            .iter()
            .filter(|seen| seen.member.is_some() && !seen.is_unverified());
        let region = Region {
            id: 1,
            epoch: Epoch::default(),
            leader,
            term,
            peers,
            keys: self.count,
            bytes: size,
            hot_keys: Vec::new(),
            load: Load {
                reads: None,
                writes: self.writes.filter(|_| self.seen.iter().any(|s| s.status().is_some())),
            },
            ..Region::default()
        };
        ClusterStatus {
            backend: Backend::Etcd,
            name: name.to_owned(),
            cluster: self.cluster,
            at,
            regions: if self.members.is_empty() {
                Vec::new()
            } else {
                vec![region]
            },
            alarms: self.alarms.clone(),
            leases: self.leases.clone(),
            latency: [
                latency("log sync", measures.sync),
                latency("db commit", measures.commit),
            ]
            .into_iter()
            .flatten()
            .collect(),
            newest: revisions.chain(self.newest.map(|(r, _)| r)).max(),
            oldest: verified.filter_map(|seen| seen.measures.process.compacted).max(),
            cannot: cannot(),
            nodes,
            ..ClusterStatus::default()
        }
    }

    fn node(&self, member: &Member) -> Node {
        let seen = self.endpoint(member);
        let state = match seen.map(|s| &s.last) {
            // A member that was added but never started has no name.
            _ if member.name.is_empty() => NodeState::Starting,
            Some(Some(Ok(_) | Err(RpcError::Stalled))) => NodeState::Up,
            None | Some(Some(Err(RpcError::Unverified(_)))) if self.silence(member) == Silence::Down => {
                NodeState::Lost("its peers have lost it".to_owned())
            }
            Some(Some(Err(f))) => NodeState::Lost(f.message()),
            Some(None) => NodeState::Starting,
            None if self.lacks_tls(member) => {
                NodeState::Lost("it advertises no https URL, and this connection uses TLS".to_owned())
            }
            None => NodeState::Lost("it is not polled from here".to_owned()),
        };
        let address = seen.map(|s| s.address.clone());
        let url = || member.client_urls.first().or(member.peer_urls.first()).cloned();
        let name = match member.name.is_empty() {
            true => format!("{:x}", member.id),
            false => member.name.clone(),
        };
        Node {
            id: member.id,
            name,
            address: address.or_else(url).unwrap_or_default(),
            state,
            ..seen.map(known).unwrap_or_default()
        }
    }

    fn peer(&self, member: &Member) -> Peer {
        let status = self.of(member.id).and_then(EndpointState::status);
        Peer {
            id: member.id,
            node: member.id,
            role: if member.is_learner { Role::Learner } else { Role::Voter },
            own: status.map(|s| ReplicaState {
                term: s.raft_term,
                leader: Some(s.leader).filter(|l| *l != 0),
                commit: s.raft_index,
                applied: s.raft_applied,
                log: None,
            }),
            progress: None,
        }
    }
}

/// Parses an alarm among the errors of a status: `memberID:7 alarm:NOSPACE`. An ID of zero is left out.
fn parse_alarm(error: &str) -> Option<Alarm> {
    let field = |name| error.split_once(name)?.1.split_whitespace().next();
    Some(Alarm {
        name: field("alarm:")?.to_owned(),
        node: field("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0),
    })
}

/// Returns the node fields that come from an endpoint's status and metrics.
fn known(seen: &EndpointState) -> Node {
    let size = |n: i64| Some(unsigned(n)).filter(|n| *n > 0);
    let status = seen.status();
    Node {
        version: status.map(|s| s.version.clone()).unwrap_or_default(),
        size: status.and_then(|s| size(s.db_size)),
        in_use: status.and_then(|s| size(s.db_in_use)),
        round_trip: status.map(|_| seen.took),
        sync: status.and(seen.measures.process.sync).map(|s| s.p99),
        cpu: status.and(seen.measures.process.cpu),
        memory: status.and(seen.measures.process.memory),
        heard: seen.heard,
        errors: status.map(|s| s.errors.clone()).unwrap_or_default(),
        ..Node::default()
    }
}

/// Returns a placeholder node for an endpoint whose member is unknown.
fn placeholder_node(id: NodeId, seen: &EndpointState) -> Node {
    Node {
        id,
        name: seen.address.clone(),
        address: seen.address.clone(),
        state: match &seen.last {
            None => NodeState::Starting,
            Some(Ok(_)) => NodeState::Up,
            Some(Err(f)) => NodeState::Lost(f.message()),
        },
        ..known(seen)
    }
}

fn cannot() -> BTreeMap<Verb, String> {
    let mut all = BTreeMap::new();
    let mut mark = |verbs: &[Verb], why: &str| all.extend(verbs.iter().map(|v| (*v, why.to_owned())));
    mark(&[Verb::Log], "etcd does not expose its Raft log");
    mark(&[Verb::Split, Verb::Merge], "etcd has one region");
    mark(
        &[Verb::AddPeer],
        "every etcd member stores all keys; add a node instead",
    );
    let lab = [
        Verb::Pause,
        Verb::Resume,
        Verb::Kill,
        Verb::Restart,
        Verb::Partition,
        Verb::Heal,
    ];
    mark(&lab, "only supported for the embedded cluster");
    all
}

/// Returns whether two statuses look the same in a pane, ignoring timestamps and small latency changes.
pub(crate) fn is_same(a: &ClusterStatus, b: &ClusterStatus) -> bool {
    let steady = |p: &ClusterStatus| {
        let mut p = p.clone();
        p.at = Timestamp::default();
        for node in &mut p.nodes {
            node.heard = None;
            // Round down to a power of two, from 4 ms up.
            node.round_trip = node
                .round_trip
                .map(|t| Duration::from_micros(1 << (t.as_micros().max(4096).ilog2())));
        }
        p
    };
    steady(a) == steady(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::proto::Header;

    #[test]
    fn the_higher_term_of_an_isolated_member_does_not_hide_the_leader() {
        let mut state = ClusterState::default();
        for (leader, raft_term) in [(1, 2), (1, 2), (0, 40)] {
            let last = Some(Ok(Status {
                leader,
                raft_term,
                ..Status::default()
            }));
            state.seen.push(EndpointState {
                last,
                ..EndpointState::new(String::new())
            });
        }
        assert_eq!(state.leader(), (Some(1), 2));
    }

    #[test]
    fn the_peers_decide_whether_a_hidden_member_is_down() {
        let member = Member {
            id: 2,
            client_urls: vec!["http://b".to_owned()],
            ..Member::default()
        };
        let mut state = ClusterState::default();
        for (address, last) in [
            ("a", Ok(Status::default())),
            ("b", Err(RpcError::Unreached("connection refused".to_owned()))),
        ] {
            state.seen.push(EndpointState {
                last: Some(last),
                ..EndpointState::new(address.to_owned())
            });
        }
        for (peers, silence) in [
            (None, Silence::Unknown),
            (Some(vec![2]), Silence::SeenByPeers),
            (Some(vec![3]), Silence::Down),
        ] {
            state.seen[0].measures.peers = peers;
            assert_eq!(state.silence(&member), silence);
        }
    }

    #[test]
    fn a_member_without_an_https_url_is_not_polled_after_tls() {
        let member = |urls: &[&str]| Member {
            name: "m".to_owned(),
            client_urls: urls.iter().map(|url| (*url).to_owned()).collect(),
            ..Member::default()
        };
        let state = ClusterState {
            requires_tls: true,
            ..ClusterState::default()
        };
        let (both, plain) = (member(&["http://b:1", "https://b:2"]), member(&["http://b:1"]));
        assert_eq!(state.client_url(&both).unwrap(), "https://b:2");
        assert_eq!(
            (state.client_url(&plain), state.silence(&plain)),
            (None, Silence::Unverified)
        );
        assert!(state.node(&plain).state.detail().unwrap().contains("no https URL"));
    }

    #[test]
    fn another_cluster_at_an_endpoint_is_not_adopted() {
        let mut state = ClusterState::default();
        state.seen.push(EndpointState::new("a:2379".to_owned()));
        for (cluster_id, is_foreign) in [(7, false), (8, true), (7, false)] {
            let header = Some(Header {
                cluster_id,
                ..Header::default()
            });
            state.take(ProbeEvent::Status {
                probe: 0,
                result: Ok(Box::new(Status {
                    header,
                    ..Status::default()
                })),
                took: Duration::ZERO,
                at: Timestamp::default(),
            });
            let status = state.cluster_status("a", Timestamp::default());
            assert_eq!((status.cluster, state.seen[0].is_foreign), (7, is_foreign));
            assert_eq!(status.nodes[0].state == NodeState::Up, !is_foreign);
        }
    }
}
