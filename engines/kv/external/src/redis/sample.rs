//! Reads one node's state. The cost of a sample does not grow with the number of keys.

use std::time::{Duration, Instant};

use qd_redis_rules::{Fields, Observation, SlowEntry, StreamGroup};
use redis::Value;

use crate::redis::{
    Address, Config,
    connection::{Connection, Request},
    details::{ClientPool, Streams},
    error::{Error, Result},
    history::{History, Snapshot},
    response::Response,
    topology::ViewAge,
    transport::Transport,
};

pub(crate) const SLOT_COUNT: u16 = 16384;
const MAX_MASTERS: usize = 64;
/// The pane shows a slow command for this long, so that a user who was alerted still finds it.
const SLOW_LOG_WINDOW: Duration = Duration::from_secs(300);

/// A line of `CLUSTER NODES`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterMember {
    pub(crate) id: String,
    pub(crate) address: Option<Address>,
    pub(crate) bus_port: String,
    /// The time, in milliseconds since the Unix epoch, of the ping for which the link to it cannot be opened.
    pub(crate) disconnected_since: Option<u64>,
    pub(crate) primary_id: String,
    flags: String,
    pub(crate) slots: Vec<(u16, u16)>,
    /// The slots that are migrating or importing.
    pub(crate) open_slots: Vec<Migration>,
}

/// A slot that moves between two nodes, which are named by their IDs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Migration {
    pub(crate) slot: u16,
    pub(crate) source: String,
    pub(crate) target: String,
}

impl Migration {
    /// Parses `[SLOT->-TARGET]` or `[SLOT-<-SOURCE]` in the line of the node `id`.
    fn parse(word: &str, id: &str) -> Option<Self> {
        let (slot, rest) = word.strip_prefix('[')?.strip_suffix(']')?.split_once('-')?;
        let (source, target) = match rest.split_once('-')? {
            (">", target) => (id, target),
            ("<", source) => (source, id),
            _ => return None,
        };
        Some(Self {
            slot: slot.parse().ok()?,
            source: source.into(),
            target: target.into(),
        })
    }
}

impl ClusterMember {
    pub(crate) fn parse(line: &str, source: &Address) -> Option<Self> {
        let words = Vec::from_iter(line.split(' '));
        let [id, address, flags, primary_id, ping_sent, _, _, link, slots @ ..] = words.as_slice() else {
            return None;
        };
        let (host, port) = address.split(['@', ',']).next()?.rsplit_once(':')?;
        let range = |word: &&str| {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            Some((first.parse().ok()?, last.parse().ok()?)).filter(|(first, last)| first <= last && *last < SLOT_COUNT)
        };
        Some(Self {
            id: (*id).to_owned(),
            address: source.peer(host, port),
            bus_port: address.split(['@', ',']).nth(1).unwrap_or_default().to_owned(),
            disconnected_since: ping_sent
                .parse()
                .ok()
                .filter(|time| *time > 0 && *link == "disconnected"),
            primary_id: (*primary_id).to_owned(),
            flags: (*flags).to_owned(),
            slots: slots.iter().filter_map(range).collect(),
            open_slots: slots.iter().filter_map(|word| Migration::parse(word, id)).collect(),
        })
    }

    pub(crate) fn has_flag(&self, flag: &str) -> bool {
        self.flags.split(',').any(|it| it == flag)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.has_flag("fail") || self.has_flag("fail?")
    }
}

/// A node as another one describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    pub(crate) address: Address,
    pub(crate) fields: Fields,
}

impl Peer {
    fn new(fields: Fields, source: &Address) -> Option<Self> {
        let address = source.peer(fields.text("ip"), fields.text("port"))?;
        Some(Self { address, fields })
    }
}

/// A master that a Sentinel monitors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SentinelGroup {
    pub(crate) primary: Peer,
    pub(crate) replicas: Vec<Peer>,
    /// The other Sentinels.
    pub(crate) sentinels: Vec<Peer>,
}

/// One node's own view.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Sample {
    /// The reason why `info` is empty.
    pub(crate) error: Option<Error>,
    /// The response to `PING`, which fails as writes do after a failed save.
    pub(crate) ping: Option<Result<Duration>>,
    /// The fields of `INFO` and `CLUSTER INFO`, and the settings that they make relevant.
    pub(crate) info: Fields,
    pub(crate) primary: Option<Address>,
    pub(crate) replicas: Vec<Peer>,
    pub(crate) members: Vec<ClusterMember>,
    pub(crate) groups: Vec<SentinelGroup>,
    /// The reason why the cluster's or the Sentinel's state is unknown.
    pub(crate) topology_error: Option<Error>,
    /// The newest entries of the slow log, unless it cannot be read.
    pub(crate) slow_log: Option<Vec<SlowEntry>>,
    /// The clients that are blocked, monitor or have unsent output, in the previous poll and in this one.
    pub(crate) client_lists: Vec<Vec<Fields>>,
    pub(crate) largest_pool: Option<ClientPool>,
    /// The newest entries of the ACL log.
    pub(crate) denials: Vec<Fields>,
    /// The common commands that it does not have under their own names.
    pub(crate) removed_commands: Option<Vec<&'static str>>,
    /// Whether a replica without a link has `masterauth`.
    pub(crate) has_primary_password: Option<bool>,
    pub(crate) streams: Option<Streams>,
    pub(crate) history: History,
    pub(crate) view: ViewAge,
    /// The address that the named node of a cluster announces, if qd cannot connect to it.
    pub(crate) unreachable_announcement: Option<(Address, Error)>,
    /// Whether it has accepted the login for nodes with data.
    pub(crate) has_logged_in: bool,
    /// The ID by which other Sentinels know this one. It is not its `run_id`.
    pub(crate) sentinel_id: Option<String>,
    /// The address under which its primary lists this replica, if it announces no other.
    pub(crate) listed_address: Option<Address>,
}

impl Sample {
    pub(crate) fn failed(error: Error) -> Self {
        Self {
            error: Some(error),
            ..Self::default()
        }
    }

    pub(crate) fn from_info(text: &str, address: &Address) -> Self {
        let info = Fields::from_info(text);
        if info.get("role").is_none() && !info.is_sentinel() {
            return Self::failed(Error::Protocol);
        }
        let replicas = info.numbered("slave").into_iter();
        Self {
            primary: address.peer(info.text("master_host"), info.text("master_port")),
            replicas: replicas.filter_map(|(_, fields)| Peer::new(fields, address)).collect(),
            info,
            ..Self::default()
        }
    }

    /// Reads a node. Its counters are compared with those of `previous` and its predecessors.
    pub(crate) fn read(
        connection: &mut Connection,
        address: &Address,
        config: &Config,
        previous: Option<&Self>,
    ) -> Result<Self> {
        let started = Instant::now();
        let ping = connection.query("PING").map(|_| started.elapsed());
        // Some proxies accept no section.
        let info = connection
            .call(Request::new("INFO").arg("all"))
            .or_else(|_| connection.query("INFO"));
        let at = Instant::now();
        let own_counts = Fields::from_iter(connection.counts.iter().map(|(code, count)| (code, count.to_string())));
        let mut sample = info.map_or_else(Self::failed, |info| Self::from_info(&info.text(), address));
        sample.ping = Some(ping);
        sample.has_logged_in = connection.has_logged_in;
        if sample.info.is_sentinel() {
            sample.sentinel_id = connection.query("SENTINEL MYID").ok().map(|id| id.text().into());
            sample.topology_error = sample.read_groups(connection, address, config.master.as_deref()).err();
        } else if sample.error.is_none() {
            if let Some(previous) = previous {
                (sample.history, sample.streams) = (previous.history.clone(), previous.streams.clone());
            }
            let stream_groups = sample.read_stream_groups(connection, config.db).unwrap_or_default();
            sample.history.push(Snapshot {
                at,
                info: sample.info.clone(),
                own_counts,
                stream_groups,
            });
            sample.read_details(connection, address, previous);
        }
        if sample.is_cluster() || matches!(sample.error, Some(Error::Unavailable(_))) {
            sample.topology_error = sample.read_cluster(connection, address).err();
        }
        sample.update_view_age(previous, Instant::now());
        connection.failure.clone().map_or(Ok(sample), Err)
    }

    /// Sets `listed_address` from the local end of a replica's link. Redis reports that from 6.2.
    pub(crate) fn read_listed_address(&mut self, connection: &mut Connection, address: &Address) {
        let Ok(link) = connection.call(Request::new("CLIENT LIST").arg("TYPE").arg("master")) else {
            return;
        };
        if let Some((host, _)) = Fields::from_list(&link.text(), ' ').text("laddr").rsplit_once(':') {
            self.listed_address = address.peer(host.trim_matches(['[', ']']), self.info.text("tcp_port"));
        }
    }

    /// Connects to the address that a cluster's node announces, and sends nothing. Discovery reads no node twice.
    pub(crate) fn check_announcement(&mut self, address: &Address) {
        let myself = self
            .members
            .iter()
            .find(|member| member.has_flag("myself") && !member.slots.is_empty());
        if let Some(announced) = myself
            .and_then(|member| member.address.as_ref())
            .filter(|announced| *announced != address)
        {
            self.unreachable_announcement = Transport::connect(announced)
                .err()
                .map(|error| (announced.clone(), error));
        }
    }

    /// Returns whether it has reported anything about itself or others.
    pub(crate) fn is_readable(&self) -> bool {
        self.error.is_none() || !self.members.is_empty()
    }

    /// Returns whether it is a replica that is connected to its primary.
    pub(crate) fn is_linked(&self) -> bool {
        self.info.text("master_link_status") == "up"
    }

    /// Returns whether it is a replica that receives or loads a full copy.
    pub(crate) fn is_syncing(&self) -> bool {
        self.info.text("master_sync_in_progress") == "1"
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.info.text("cluster_enabled") == "1" || !self.members.is_empty()
    }

    /// Returns the consumer groups that were behind in both the first and the latest snapshot.
    pub(crate) fn stream_groups(&self) -> Vec<StreamGroup> {
        let Some((first, latest)) = self.history.span() else {
            return Vec::new();
        };
        let with_first = |group: &StreamGroup| {
            let is_same =
                |old: &&StreamGroup| old.stream == group.stream && old.last.text("name") == group.last.text("name");
            let mut group = group.clone();
            group.first = first.stream_groups.iter().find(is_same)?.last.clone();
            Some(group)
        };
        latest.stream_groups.iter().filter_map(with_first).collect()
    }

    /// Returns the replies that the rules for one server read.
    pub(crate) fn to_observation(&self) -> Observation {
        let ping_error = self.ping.as_ref().and_then(|ping| ping.as_ref().err()?.code());
        let mut observation = Observation {
            info: self.info.clone(),
            ping_error: ping_error.map(str::to_owned),
            client_lists: self.client_lists.clone(),
            slow_log: self.slow_log.clone().unwrap_or_default(),
            slow_log_window: SLOW_LOG_WINDOW,
            ..Observation::default()
        };
        if let Some((first, latest)) = self.history.span() {
            let since_first = |code: &String| {
                let [before, now] = [first, latest].map(|snapshot| snapshot.own_counts.number(code).unwrap_or(0));
                // A new connection counts from zero.
                (code.clone(), now.checked_sub(before).unwrap_or(now).to_string())
            };
            observation.own_counts = latest.own_counts.0.keys().map(since_first).collect();
            observation.earlier_info = Some(first.info.clone());
            observation.interval = latest.at.duration_since(first.at);
        }
        observation
    }

    fn read_cluster(&mut self, connection: &mut Connection, address: &Address) -> Result<()> {
        let info = connection.query("CLUSTER INFO");
        let info = info.map(|info| self.info.0.extend(Fields::from_info(&info.text()).0));
        let nodes = connection.query("CLUSTER NODES")?;
        self.members = Vec::from_iter(
            nodes
                .text()
                .lines()
                .filter_map(|line| ClusterMember::parse(line, address)),
        );
        self.members.retain(|member| !member.has_flag("handshake"));
        if self.members.is_empty() {
            Err(Error::Protocol)
        } else {
            info
        }
    }

    fn read_groups(&mut self, connection: &mut Connection, address: &Address, master: Option<&str>) -> Result<()> {
        let mut peers = |request| -> Result<Vec<Peer>> {
            let peer = |item: &Value| Peer::new(item.fields().ok()?, address);
            Ok(connection.call(request)?.items()?.iter().filter_map(peer).collect())
        };
        let mut primaries = peers(Request::new("SENTINEL MASTERS"))?;
        primaries.retain(|primary| master.is_none_or(|name| name == primary.fields.text("name")));
        if primaries.is_empty() {
            let name = master.map(|name| format!(" named {name}")).unwrap_or_default();
            return Err(Error::Invalid(format!("it monitors no master{name}")));
        } else if primaries.len() > MAX_MASTERS {
            return Err(Error::Invalid(format!(
                "it monitors over {MAX_MASTERS} masters; select one with --master"
            )));
        }
        for primary in primaries {
            let name = primary.fields.text("name");
            self.groups.push(SentinelGroup {
                replicas: peers(Request::new("SENTINEL REPLICAS").arg(name))?,
                sentinels: peers(Request::new("SENTINEL SENTINELS").arg(name))?,
                primary,
            });
        }
        Ok(())
    }

    /// Returns every address that the node names.
    pub(crate) fn peers_mut(&mut self) -> impl Iterator<Item = &mut Address> {
        let groups = self.groups.iter_mut();
        let monitored = groups.flat_map(|it| {
            [&mut it.primary]
                .into_iter()
                .chain(&mut it.replicas)
                .chain(&mut it.sentinels)
        });
        let peers = self.replicas.iter_mut().chain(monitored).map(|peer| &mut peer.address);
        let members = self.members.iter_mut().filter_map(|member| member.address.as_mut());
        self.primary.iter_mut().chain(peers).chain(members)
    }
}
