//! Admission between processes: finds the other nodes, exchanges verdicts with them, and enrols a new store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use qd_kv::multi_raft::{AdmissionRequest, StorePhase, Verdict};
use qd_kv::{AdmissionError, Cluster, StoreIdentity};
use qd_kv_model::NodeId;
use qd_kv_wire::{call, pd, rest::fetch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::hello::{Hello, StoreInfo};
use super::{AddressBook, CALL_TIMEOUT, Link, RECONNECT_DELAY, RemoteNodes, handshake};
use crate::Status;

/// How long a node without peers listens before it serves. Nodes that miss it dial at least once a second, which is
/// when TCP repeats an unanswered connection request.
const PROBATION: Duration = Duration::from_millis(1_500);
/// A stream without a message for this long does not count as a running node. Nodes report every second.
const STREAM_TIMEOUT: Duration = Duration::from_secs(3);
/// A node gives up once it has been a duplicate for this long, which outlasts the streams of its own previous run.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(4);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An open stream from another node.
pub(super) struct InboundStream {
    pub(super) node: NodeId,
    address: String,
    /// Absent for a node without store identities.
    pub(super) request: Option<AdmissionRequest>,
    pub(super) last_message: Mutex<Instant>,
}

#[derive(Default)]
pub(super) struct AdmissionState {
    /// Once set, this process serves neither clients nor peers.
    refusal: OnceLock<AdmissionError>,
    probation_end: OnceLock<Instant>,
    duplicate_since: OnceLock<Instant>,
    book: OnceLock<Mutex<AddressBook>>,
    /// The addresses that are being dialled to find a node, each with the node that is expected there, or 0.
    contacts: Mutex<BTreeMap<String, NodeId>>,
    inbound: Mutex<Vec<Weak<InboundStream>>>,
}

/// Returns the nodes that share a region with `node`.
fn neighbours(cluster: &Cluster, node: NodeId) -> Vec<NodeId> {
    let routes = cluster.routes();
    let shared = routes.iter().filter(|route| route.region.peer_on(node).is_some());
    let nodes = BTreeSet::from_iter(shared.flat_map(|route| &route.region.peers).map(|peer| peer.node));
    nodes.into_iter().filter(|other| *other != node).collect()
}

impl RemoteNodes {
    /// Starts dialling the `join` addresses and those of the previous run. `has_fixed_address` is false if other nodes
    /// cannot know this process's address yet.
    pub(super) fn start_admission(&self, cluster: &Cluster, join: &[String], has_fixed_address: bool) {
        let (state, book) = (
            &self.0.admission,
            AddressBook::load(&cluster.settings().root, self.0.node),
        );
        let remembered = book.entries.clone();
        let _ = state.book.set(book.into());
        if has_fixed_address && !cluster.routes().is_empty() && neighbours(cluster, self.0.node).is_empty() {
            let _ = state.probation_end.set(Instant::now() + PROBATION);
        }
        remembered
            .iter()
            .for_each(|(node, address)| self.add_contact(*node, address));
        join.iter().for_each(|address| self.add_contact(0, address));
    }

    /// Returns the local store's identity, unless its member is stopped or this process was refused.
    pub(super) fn identity(&self) -> Option<Arc<StoreIdentity>> {
        let cluster = self
            .0
            .cluster
            .get()
            .filter(|_| self.0.admission.refusal.get().is_none());
        cluster?.identity(self.0.node)
    }

    pub(super) fn is_active(&self) -> bool {
        self.identity().is_some_and(|own| own.phase() == StorePhase::Active)
    }

    /// Fails if this process must not serve clients, for now or until it is repaired.
    pub fn check_admission(&self) -> Result<(), AdmissionError> {
        match self.0.admission.refusal.get() {
            Some(refusal) => Err(refusal.clone()),
            None => self.identity().map_or(Ok(()), |own| own.check()),
        }
    }

    fn probation_end(&self) -> Option<Instant> {
        self.0
            .admission
            .probation_end
            .get()
            .copied()
            .filter(|end| *end > Instant::now())
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.probation_end().is_none() && self.check_admission().is_ok()
    }

    /// Waits until a node without peers has given them the time to object. Fails if this process was refused.
    pub(super) async fn wait_for_probation(&self) -> Result<(), AdmissionError> {
        if let Some(end) = self.probation_end() {
            sleep_until(end).await;
        }
        self.0.admission.refusal.get().cloned().map_or(Ok(()), Err)
    }

    /// Like [`RemoteNodes::check_admission`], but waits up to two seconds for a pending decision.
    pub async fn wait_for_admission(&self) -> Result<(), AdmissionError> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        self.wait_for_probation().await?;
        loop {
            match self.check_admission() {
                Err(error) if error.is_transient() && Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                decided => return decided,
            }
        }
    }

    fn refuse(&self, error: AdmissionError) {
        if !error.is_transient() {
            let _ = self.0.admission.refusal.set(error);
        }
    }

    pub(super) fn remember(&self, node: NodeId, address: &str) {
        if let Some(book) = self.0.admission.book.get() {
            // Without it, the next run finds the node through `--join`, or is dialled by it.
            let _ = book.lock().insert(node, address);
        }
    }

    fn add_contact(&self, node: NodeId, address: &str) {
        let mut contacts = self.0.admission.contacts.lock();
        if node != self.0.node && !address.is_empty() && !contacts.contains_key(address) {
            contacts.insert(address.to_owned(), node);
            tokio::spawn(self.clone().discover(node, address.to_owned()));
        }
    }

    /// Dials an address until its node is registered, here or elsewhere.
    async fn discover(self, mut node: NodeId, address: String) {
        while node != self.0.node && self.channel(node).is_none() {
            if let Some((link, _)) = self.connect(node, &address).await {
                node = link.peer.node;
                self.register(node, &link.peer.address);
            }
            sleep(RECONNECT_DELAY).await;
        }
        self.0.admission.contacts.lock().remove(&address);
    }

    /// Connects to a node, and takes the next step of the local store's admission. Returns the store's identity too if
    /// the link may carry its messages.
    pub(super) async fn connect(
        &self,
        expected_node: NodeId,
        address: &str,
    ) -> Option<(Link, Option<Arc<StoreIdentity>>)> {
        let own = self.identity()?;
        let request = own.request();
        let hello = self.hello(StoreInfo {
            expected_node,
            request: Some(request.clone()),
            ..StoreInfo::default()
        });
        let link = timeout(CALL_TIMEOUT, handshake(address, &self.0, &hello.ok()?))
            .await
            .ok()?
            .ok()?;
        // A node without store identities has no marks to object with.
        let info = link.peer.store_info().ok()?.unwrap_or_else(|| StoreInfo {
            verdict: Some(Verdict::Accepted),
            ..StoreInfo::default()
        });
        if info.is_duplicate {
            if self.0.admission.duplicate_since.get_or_init(Instant::now).elapsed() > DUPLICATE_TIMEOUT {
                self.refuse(AdmissionError::Duplicate(self.0.node));
            }
            return None;
        }
        if let Some(verdict) = info.verdict {
            own.on_verdict(link.peer.node, &request, verdict, &info.witnesses);
        }
        if own.phase() == StorePhase::New {
            self.enroll(&own, address).await;
        }
        if let Err(mut error) = own.check() {
            if let AdmissionError::Outdated { peer, .. } = &mut error {
                *peer = Some(address.to_owned());
            }
            self.refuse(error);
            info.contacts
                .iter()
                .for_each(|(node, address)| self.add_contact(*node, address));
        }
        let may_send = request.phase() == StorePhase::Active && self.is_active();
        Some((link, may_send.then_some(own)))
    }

    /// Fails if the cluster at one of these addresses has this node already, so that an empty store cannot take its ID.
    /// The error is transient if none of them can tell.
    pub async fn check_vacancy(&self, addresses: &[String]) -> Result<(), AdmissionError> {
        let mut results = FuturesUnordered::from_iter(addresses.iter().map(|address| self.check_vacancy_at(address)));
        while let Some(result) = results.next().await {
            if !result.as_ref().is_err_and(AdmissionError::is_transient) {
                return result;
            }
        }
        Err(AdmissionError::NotEnrolled(self.0.node))
    }

    async fn check_vacancy_at(&self, address: &str) -> Result<(), AdmissionError> {
        let (node, peer) = (self.0.node, Some(address.to_owned()));
        let channel = self
            .0
            .dialer
            .channel_to(address)
            .map_err(|_| AdmissionError::NotEnrolled(node))?;
        let text = fetch(&channel, "/status", None, CALL_TIMEOUT).await;
        let status = text.ok().and_then(|text| serde_json::from_str::<Status>(&text).ok());
        let status = status
            .filter(|status| !status.regions.is_empty())
            .ok_or(AdmissionError::NotEnrolled(node))?;
        if status
            .nodes
            .iter()
            .any(|known| known.node == node && known.state == "up")
        {
            Err(AdmissionError::Duplicate(node))
        } else if status
            .regions
            .iter()
            .flat_map(|region| &region.peers)
            .any(|peer| peer.node == node)
        {
            Err(AdmissionError::Emptied { node, peer })
        } else {
            Ok(())
        }
    }

    /// Gets a new store's ID through the node at `address`, by calls that every release serves.
    async fn enroll(&self, own: &StoreIdentity, address: &str) -> Option<()> {
        let channel = self.0.dialer.channel_to(address).ok()?;
        let vacancy = self.check_vacancy_at(address).await;
        // If it was enrolled through another node meanwhile, the status shows this very store.
        if own.phase() != StorePhase::New {
            return None;
        }
        vacancy.map_err(|error| self.refuse(error)).ok()?;
        let header = Some(pd::RequestHeader {
            cluster_id: self.0.cluster.get()?.settings().cluster,
            sender_id: 0,
        });
        let allocated = call(&channel, pd::AllocIdRequest { header, count: 1 }, CALL_TIMEOUT).await;
        own.enroll(allocated.ok()?.id).ok()
    }

    /// Refuses to serve if a hello shows that this node, which has never had peers, stands in for a cluster's member.
    pub(super) fn detect_second_cluster(&self, peer: &Hello, info: Option<&StoreInfo>) {
        let Some(cluster) = self.0.cluster.get().filter(|_| peer.cluster != 0 && self.is_active()) else {
            return;
        };
        let is_alone = self
            .0
            .admission
            .book
            .get()
            .is_some_and(|book| book.lock().entries.is_empty())
            && neighbours(cluster, self.0.node).is_empty();
        let is_foreign = peer.cluster != cluster.settings().cluster;
        let is_expected = info.is_some_and(|info| info.expected_node == self.0.node);
        // No node can have joined a cluster that has not served yet, even if its ID file has survived.
        let is_joining = info
            .and_then(|info| info.request.as_ref())
            .is_some_and(|r| r.phase() == StorePhase::New);
        let is_premature = self.probation_end().is_some() && self.identity().is_some_and(|own| own.is_founding());
        if is_alone && ((is_foreign && is_expected) || (is_premature && !is_joining)) {
            self.refuse(AdmissionError::SecondCluster {
                node: self.0.node,
                cluster: peer.cluster,
                peer: info.map_or(&peer.address, |info| &info.address).clone(),
            });
        }
    }

    /// Returns the response to the hello of a node of this cluster.
    pub(super) fn judge(&self, node: NodeId, info: &StoreInfo) -> StoreInfo {
        let (Some(cluster), Some(request), true) = (self.0.cluster.get(), &info.request, node != self.0.node) else {
            return StoreInfo::default();
        };
        let is_duplicate = self
            .0
            .admission
            .inbound
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .any(|stream| {
                stream.node == node
                    && stream.address != info.address
                    && stream.last_message.lock().elapsed() < STREAM_TIMEOUT
            });
        if !self.is_active() {
            self.add_contact(node, &info.address);
        }
        let mut contacts = self.addresses();
        let dialled = self.0.admission.contacts.lock().clone();
        contacts.extend(
            dialled
                .into_iter()
                .filter(|(_, node)| *node != 0)
                .map(|(address, node)| (node, address)),
        );
        StoreInfo {
            verdict: self
                .identity()
                .filter(|_| !is_duplicate)
                .map(|own| own.judge(node, request)),
            is_duplicate,
            witnesses: neighbours(cluster, node),
            contacts,
            ..StoreInfo::default()
        }
    }

    /// Counts a node as running until the result is dropped.
    pub(super) fn track_stream(&self, peer: &Hello, request: Option<AdmissionRequest>) -> Arc<InboundStream> {
        let stream = Arc::new(InboundStream {
            node: peer.node,
            address: peer.address.clone(),
            request,
            last_message: Instant::now().into(),
        });
        let mut inbound = self.0.admission.inbound.lock();
        inbound.retain(|known| known.strong_count() > 0);
        inbound.push(Arc::downgrade(&stream));
        stream
    }
}
