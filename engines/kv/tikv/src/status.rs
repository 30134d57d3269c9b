//! Builds the cluster status from PD and the stores.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use qd_kv_client::{Client, ClientError};
use qd_kv_model::{Space, Ts};
use qd_kv_view::{ClusterStatus, Epoch, Node, NodeId, NodeState, Peer, Region, Role, Verb};
use qd_kv_wire::dial::{Address, Dialer};
use qd_kv_wire::metrics::{self, Sample};
use qd_kv_wire::{meta, pd};
use tokio::time::timeout;

const PD_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct PollResult {
    client: Client,
    nodes: Vec<Node>,
    regions: Vec<Region>,
    /// The safe point and the newest timestamp.
    times: Option<(Ts, Ts)>,
}

/// Polls the cluster, keeping previous samples to compute rates.
pub(crate) struct Probe {
    endpoints: Vec<String>,
    dialer: Dialer,
    client: Option<Client>,
    /// The cluster that was shown first. Edits and the permission to write are meant for that one.
    cluster: Option<u64>,
    samples: BTreeMap<NodeId, Sample>,
}

impl Probe {
    pub(crate) fn new(endpoints: Vec<String>, dialer: Dialer) -> Self {
        Self {
            endpoints,
            dialer,
            client: None,
            cluster: None,
            samples: BTreeMap::new(),
        }
    }

    pub(crate) async fn poll(&mut self) -> Result<PollResult, String> {
        let ask = async {
            let client = match self.client.take() {
                Some(client) => client,
                None => Client::connect(&self.endpoints, self.dialer.clone()).await?,
            };
            let (shown, found) = (*self.cluster.get_or_insert(client.cluster()), client.cluster());
            if shown != found {
                return Err(ClientError::Refused(format!(
                    "cluster ID mismatch: this pane shows cluster {shown}, and found {found}; open a new pane for it"
                )));
            }
            Ok::<_, ClientError>((client.stores().await?, client.regions().await?, client))
        };
        let asked = timeout(PD_TIMEOUT, ask).await.map_err(|_| "PD is not responding")?;
        let (mut stores, regions, client) = asked.map_err(|e| e.to_string())?;
        stores.sort_by_key(|s| s.id);
        let dialer = &self.dialer;
        let samples = join_all(
            stores
                .iter()
                .map(|s| async move { metrics::read(dialer, &Address::parse(&s.status_address).ok()?).await }),
        );
        let times = timeout(PD_TIMEOUT, async {
            Some((client.safe_point().await.ok()?, client.timestamp().await.ok()?))
        });
        let (samples, times) = tokio::join!(samples, times);
        self.client = Some(client.clone());
        Ok(PollResult {
            client,
            nodes: stores
                .into_iter()
                .zip(samples)
                .map(|(store, sample)| self.node(store, sample))
                .collect(),
            regions: regions.into_iter().filter_map(region).collect(),
            times: times.ok().flatten(),
        })
    }

    fn node(&mut self, store: meta::Store, sample: Option<Sample>) -> Node {
        let measures = sample
            .as_ref()
            .zip(self.samples.get(&store.id))
            .map(|(now, before)| now.since(before))
            .unwrap_or_default();
        // A status address that never responded may be firewalled. One that stops responding shows a failure sooner
        // than PD does.
        let state = if !store.is_up() {
            NodeState::Lost("PD has no recent heartbeat from it".to_owned())
        } else if sample.is_none() && self.samples.contains_key(&store.id) {
            NodeState::Lost("its status address is not responding".to_owned())
        } else {
            NodeState::Up
        };
        self.samples.extend(sample.map(|s| (store.id, s)));
        Node {
            id: store.id,
            name: format!("store {}", store.id),
            address: store.address,
            state,
            version: store.version,
            cpu: measures.cpu,
            memory: measures.memory,
            errors: (store.state == 1)
                .then(|| "offline: its regions are being moved away".to_owned())
                .into_iter()
                .collect(),
            ..Node::default()
        }
    }
}

fn region(info: pd::RegionInfo) -> Option<Region> {
    let region = info.region?;
    let meta::RegionEpoch { conf_ver, version } = region.region_epoch.unwrap_or_default();
    let peer = |p: &meta::Peer| Peer {
        id: p.id,
        node: p.store_id,
        role: match p.role {
            1 => Role::Learner,
            2 => Role::Incoming,
            3 => Role::Demoting,
            _ => Role::Voter,
        },
        own: None,
        progress: None,
    };
    Some(Region {
        id: region.id,
        start: Space::label(&region.start_key),
        end: Space::label(&region.end_key),
        epoch: Epoch { conf_ver, version },
        leader: info.leader.map(|l| l.id).filter(|id| *id != 0),
        peers: region.peers.iter().map(peer).collect(),
        ..Region::default()
    })
}

/// Updates the status from a poll and returns the client. After a failed poll, the known nodes are marked as lost.
pub(crate) fn update(cluster_status: &mut ClusterStatus, poll: Result<PollResult, String>) -> Option<Client> {
    match poll {
        Ok(poll) => {
            (cluster_status.cluster, cluster_status.nodes, cluster_status.regions) =
                (poll.client.cluster(), poll.nodes, poll.regions);
            cluster_status.oldest = poll.times.map(|(oldest, _)| oldest.0).filter(|ts| *ts > 0);
            cluster_status.newest = poll.times.map(|(_, newest)| newest.0);
            Some(poll.client)
        }
        Err(why) => {
            if cluster_status.nodes.is_empty() {
                cluster_status.nodes.push(Node {
                    name: "PD".to_owned(),
                    address: cluster_status.name.clone(),
                    ..Node::default()
                });
            }
            for node in &mut cluster_status.nodes {
                node.state = NodeState::Lost(why.clone());
            }
            None
        }
    }
}

/// Returns the operations that this backend does not support, with reasons.
pub(crate) fn cannot() -> BTreeMap<Verb, String> {
    let why = |verb| match verb {
        Verb::List | Verb::Get | Verb::Put | Verb::Delete | Verb::Split => None,
        Verb::History | Verb::Watch | Verb::Log => Some("unsupported by TiKV's client protocol"),
        Verb::Defragment | Verb::Disarm | Verb::Revoke => Some("only supported for etcd"),
        Verb::Pause | Verb::Resume | Verb::Kill | Verb::Restart | Verb::Partition | Verb::Heal => {
            Some("only supported for the embedded cluster")
        }
        _ => Some("use the cluster's own tool: pd-ctl, or qd kv"),
    };
    Verb::ALL
        .into_iter()
        .filter_map(|verb| Some((verb, why(verb)?.to_owned())))
        .collect()
}
