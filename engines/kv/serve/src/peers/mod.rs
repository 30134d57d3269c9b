//! Discovery of nodes in other processes, and the transport to them.
//!
//! Each process opens a stream to every other process it learns of, and sends Raft messages and region status reports
//! on it. A stream is authenticated before its content is decoded ([`crate::peer_auth`]). Messages are dropped when a
//! queue is full, which Raft tolerates.

mod address_book;
mod admission;
mod hello;
mod inbound;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::channel::mpsc;
use futures::{SinkExt, StreamExt, stream::FusedStream};
use parking_lot::RwLock;
use qd_kv::multi_raft::{Envelope, Refusal};
use qd_kv::{BoxFuture, Cluster, MemberState, ROOT, RemoteTransport, Route};
use qd_kv_client::Client;
use qd_kv_model::{NodeId, Ts, Writer};
use qd_kv_wire::{Call, Regional, call, dial::Dialer, kv, pd, peers::Frame, stream};
use tonic::{Streaming, transport::Channel};

pub use self::address_book::AddressBook;
use self::hello::{Hello, StoreInfo};
use crate::peer_auth::{Secret, StreamAuth, nonce};

/// Maximum batches queued per process.
const QUEUE_LEN: usize = 4096;
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// Pings detect a partitioned connection, and reconnecting is faster than waiting for TCP to retransmit.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// How often the status report is checked for changes, and after how many unchanged checks it is resent.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
const MAX_SKIPPED_REPORTS: u32 = 10;
/// Chunk size and maximum message size, in bytes. A snapshot is a single message.
const CHUNK_BYTES: usize = 1 << 20;
const MAX_MESSAGE_BYTES: usize = 1 << 30;
/// Timeout of handshakes and calls to other processes.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The first byte of each message in a batch. A mark ends every batch between nodes with store identities.
const RAFT: u8 = 0;
const REPORT: u8 = 1;
const MARK: u8 = 2;

/// An authenticated stream to another process.
struct Link {
    peer: Hello,
    frames: mpsc::Sender<Frame>,
    auth: StreamAuth,
    responses: Streaming<Frame>,
}

struct RemoteNode {
    address: String,
    queue: mpsc::Sender<Vec<u8>>,
    /// The channel for unary calls.
    channel: Channel,
}

/// The nodes in other processes, as this process knows them. Clones share the state.
#[derive(Clone)]
pub struct RemoteNodes(Arc<Inner>);

struct Inner {
    secret: Secret,
    node: NodeId,
    dialer: Dialer,
    cluster: OnceLock<Cluster>,
    address: OnceLock<String>,
    known: RwLock<BTreeMap<NodeId, RemoteNode>>,
    admission: admission::AdmissionState,
}

impl std::fmt::Debug for RemoteNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.addresses()).finish()
    }
}

/// Opens a stream and runs the client side of the handshake.
async fn handshake(address: &str, Inner { secret, dialer, .. }: &Inner, hello: &Hello) -> Result<Link, String> {
    let channel = dialer.channel_to(address).map_err(|e| e.to_string())?;
    let (mut tx, rx) = mpsc::channel(16);
    let mine = hello.encode();
    let first = Frame {
        seal: secret.seal("hello", &[&mine]),
        body: mine.clone(),
    };
    tx.send(first).await.map_err(|e| e.to_string())?;
    let mut inbound = stream(&channel, tonic::Request::new(rx))
        .await
        .map_err(|s| s.message().to_owned())?;
    let answer = inbound.message().await.map_err(|s| s.message().to_owned())?;
    let answer = answer.ok_or("connection closed by peer")?;
    if !secret.verifies("welcome", &[&mine, &answer.body], &answer.seal) {
        return Err("authentication failed: the peer has a different cluster secret".to_owned());
    }
    let other = Hello::decode(&answer.body).map_err(|e| e.to_string())?;
    if hello.cluster != 0 && other.cluster != hello.cluster {
        return Err(format!(
            "the peer belongs to cluster {}, not {}",
            other.cluster, hello.cluster
        ));
    }
    let proof = Frame {
        seal: secret.seal("proof", &[&mine, &answer.body]),
        body: Vec::new(),
    };
    tx.send(proof).await.map_err(|e| e.to_string())?;
    let auth = secret.auth(&hello.nonce, &other.nonce);
    Ok(Link {
        peer: other,
        frames: tx,
        auth,
        responses: inbound,
    })
}

/// Appends a message to a batch, unless `encode` fails. Batches can be concatenated.
fn push_message(batch: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>) -> bool) {
    // The length is not known yet, so its varint is padded to a fixed width.
    const LENGTH_BYTES: usize = 5;
    let start = batch.len();
    batch.extend_from_slice(&[0; LENGTH_BYTES]);
    if !encode(batch) {
        return batch.truncate(start);
    }
    let len = (batch.len() - start - LENGTH_BYTES) as u64;
    for (i, byte) in batch[start..][..LENGTH_BYTES].iter_mut().enumerate() {
        *byte = (len >> (7 * i)) as u8 & 0x7f | u8::from(i + 1 < LENGTH_BYTES) << 7;
    }
}

/// Extends a batch with those queued after it, so that they are signed and sent together.
fn extend_batch(mut batch: Vec<u8>, waiting: &mut mpsc::Receiver<Vec<u8>>) -> Vec<u8> {
    while batch.len() < CHUNK_BYTES
        && let Ok(next) = waiting.try_recv()
    {
        batch.extend_from_slice(&next);
    }
    batch
}

impl RemoteNodes {
    /// Creates the transport for the local node `node`.
    pub fn new(node: NodeId, secret: Secret, dialer: Dialer) -> Self {
        Self(Arc::new(Inner {
            secret,
            node,
            dialer: dialer.with_keep_alive(PING_INTERVAL),
            cluster: OnceLock::new(),
            address: OnceLock::new(),
            known: RwLock::default(),
            admission: Default::default(),
        }))
    }

    /// Returns the cluster ID from the first address that completes the handshake.
    /// Fails with the last error if none does.
    pub async fn find(&self, addresses: &[String]) -> Result<u64, String> {
        let mut why = "no address given".to_owned();
        for a in addresses {
            let hello = Hello {
                cluster: 0,
                node: self.0.node,
                address: String::new(),
                nonce: nonce()?,
            };
            match tokio::time::timeout(CALL_TIMEOUT, handshake(a, &self.0, &hello)).await {
                Ok(Ok(link)) => return Ok(link.peer.cluster),
                Ok(Err(e)) => why = format!("{a}: {e}"),
                Err(_) => why = format!("{a}: timed out"),
            }
        }
        Err(why)
    }

    pub(crate) fn addresses(&self) -> Vec<(NodeId, String)> {
        let known = self.0.known.read();
        known.iter().map(|(n, o)| (*n, o.address.clone())).collect()
    }

    pub(crate) fn channel(&self, node: NodeId) -> Option<Channel> {
        self.0.known.read().get(&node).map(|o| o.channel.clone())
    }

    pub(crate) fn channels(&self) -> Vec<(NodeId, Channel)> {
        self.0
            .known
            .read()
            .iter()
            .map(|(n, o)| (*n, o.channel.clone()))
            .collect()
    }

    pub(crate) fn channels_up(&self) -> Vec<(NodeId, Channel)> {
        let up = self.0.cluster.get().map(Cluster::nodes).unwrap_or_default();
        self.channels().into_iter().filter(|(n, _)| up.contains(n)).collect()
    }

    /// Calls the process that leads a region.
    pub(crate) fn call_leader<C: Call<Reply: Regional>>(
        &self,
        route: &Route,
        make: impl FnOnce(Option<kv::Context>) -> C,
    ) -> BoxFuture<C::Reply> {
        let region = route.region.id;
        let channel = route.leader.and_then(|l| self.channel(l.node));
        let request = make(Some(kv::Context {
            region_id: region,
            region_epoch: crate::convert::stored_region(&route.region).region_epoch,
            ..kv::Context::default()
        }));
        Box::pin(async move {
            let channel = channel.ok_or(Refusal::NotLeader { region, leader: None })?;
            let mut reply = call(&channel, request, CALL_TIMEOUT)
                .await
                .map_err(|_| Refusal::Timeout(region))?;
            match reply.take_region_error() {
                None => Ok(reply),
                Some(_) => Err(Refusal::NotReady(region)),
            }
        })
    }

    /// Connects to the `join` addresses and starts sending status reports.
    pub(crate) fn begin(&self, cluster: &Cluster, address: &str, listen: &crate::ListenConfig) {
        let _ = self.0.cluster.set(cluster.clone());
        let _ = self.0.address.set(address.to_owned());
        self.start_admission(cluster, &listen.join, !listen.address.ends_with(":0"));
        let this = self.clone();
        tokio::spawn(async move { this.report().await });
    }

    fn hello(&self, info: StoreInfo) -> Result<Hello, String> {
        let address = self.0.address.get().cloned().unwrap_or_default();
        Ok(Hello {
            cluster: self.0.cluster.get().map_or(0, |c| c.settings().cluster),
            node: self.0.node,
            address: if self.is_active() {
                address.clone()
            } else {
                String::new()
            },
            nonce: [nonce()?, StoreInfo { address, ..info }.encode()].concat(),
        })
    }

    /// Registers a node's address and keeps a stream open to it.
    fn register(&self, node: NodeId, address: &str) {
        if node == self.0.node || address.is_empty() {
            return;
        }
        let mut known = self.0.known.write();
        if known.get(&node).is_some_and(|o| o.address == address) {
            return;
        }
        let Ok(channel) = self.0.dialer.channel_to(address) else {
            return;
        };
        let (queue, rx) = mpsc::channel(QUEUE_LEN);
        // Replacing the queue ends the stream to the previous address.
        known.insert(
            node,
            RemoteNode {
                address: address.to_owned(),
                queue,
                channel,
            },
        );
        drop(known);
        self.remember(node, address);
        let (this, address) = (self.clone(), address.to_owned());
        tokio::spawn(async move { this.send_loop(node, &address, rx).await });
    }

    async fn send_loop(&self, node: NodeId, address: &str, mut rx: mpsc::Receiver<Vec<u8>>) {
        loop {
            let Some((mut link, Some(own))) = self.connect(node, address).await else {
                // Drop queued messages, which will be stale by the time the peer is back.
                while rx.try_recv().is_ok() {}
                if rx.is_terminated() {
                    return;
                }
                tokio::time::sleep(RECONNECT_DELAY).await;
                continue;
            };
            let expects_marks = matches!(link.peer.store_info(), Ok(Some(_)));
            let mut open = true;
            while open {
                let first = tokio::select! {
                    first = rx.next() => first,
                    // After the handshake, the peer only ever ends the stream.
                    _ = link.responses.message() => break,
                };
                let Some(first) = first else { return };
                let mut message = extend_batch(first, &mut rx);
                // A stream belongs to one run of the store.
                let Some(mark) = self
                    .identity()
                    .filter(|now| Arc::ptr_eq(now, &own))
                    .and_then(|own| own.mark())
                else {
                    break;
                };
                if expects_marks {
                    let mut w = Writer::default();
                    mark.write(w.byte(MARK));
                    push_message(&mut message, |out| {
                        out.extend(w.finish());
                        true
                    });
                }
                let count = message.len().div_ceil(CHUNK_BYTES);
                for (i, chunk) in message.chunks(CHUNK_BYTES).enumerate() {
                    // The first byte marks whether more chunks follow.
                    let body = [&[u8::from(i + 1 < count)], chunk].concat();
                    let seal = link.auth.seal(&body);
                    open &= link.frames.send(Frame { body, seal }).await.is_ok();
                }
            }
        }
    }

    fn enqueue(&self, node: NodeId, batch: Vec<u8>) {
        if let Some(o) = self.0.known.write().get_mut(&node) {
            let _ = o.queue.try_send(batch);
        }
    }

    /// Periodically sends the local replicas' status, known nodes and lock waits to all peers.
    async fn report(&self) {
        let (mut before, mut silent) = (Vec::new(), 0);
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            // Peers detect that a node is down by its missing reports.
            let up = self.0.cluster.get().filter(|c| c.state(self.0.node) == MemberState::Up);
            let Some((cluster, member)) = up.and_then(|c| Some((c, c.member(self.0.node)?))) else {
                continue;
            };
            let mut w = Writer::default();
            w.byte(REPORT).bytes(&member.replicas().encode());
            let addresses = self.addresses();
            w.num(addresses.len() as u64);
            for (n, a) in &addresses {
                w.num(*n).bytes(a.as_bytes());
            }
            for (waiter, holder, key) in cluster.waits() {
                w.num(waiter.0).num(holder.0).bytes(&key);
            }
            let now = w.finish();
            silent += 1;
            if now != before || silent >= MAX_SKIPPED_REPORTS {
                let mut batch = Writer::default();
                batch.bytes(&now);
                for (n, _) in addresses {
                    self.enqueue(n, batch.clone().finish());
                }
                (before, silent) = (now, 0);
            }
        }
    }

    /// Calls the process that leads the root region.
    fn ask<C: Call, T: Send + 'static>(
        &self,
        make: impl FnOnce(Option<pd::RequestHeader>) -> C + Send + 'static,
        read: impl FnOnce(C::Reply) -> Option<T> + Send + 'static,
    ) -> BoxFuture<T> {
        let leader = self
            .0
            .cluster
            .get()
            .and_then(|c| self.channel(c.route(b"")?.leader?.node));
        let header = pd::RequestHeader {
            cluster_id: self.0.cluster.get().map_or(0, |c| c.settings().cluster),
            sender_id: self.0.node,
        };
        let none = Refusal::NotLeader {
            region: ROOT,
            leader: None,
        };
        Box::pin(async move {
            let channel = leader.ok_or(none)?;
            let reply = call(&channel, make(Some(header)), CALL_TIMEOUT).await;
            let reply = reply.map_err(|_| Refusal::Timeout(ROOT))?;
            read(reply).ok_or(Refusal::NotReady(ROOT))
        })
    }
}

impl RemoteTransport for RemoteNodes {
    fn send(&self, env: Envelope) {
        self.send_to(env.to, vec![env]);
    }

    fn send_to(&self, node: NodeId, messages: Vec<Envelope>) {
        let mut batch = Vec::with_capacity(messages.iter().map(Envelope::size_hint).sum());
        for env in messages {
            push_message(&mut batch, |out| {
                out.push(RAFT);
                env.encode_into(out).is_ok()
            });
        }
        self.enqueue(node, batch);
    }

    fn timestamps(&self, count: u64) -> BoxFuture<Ts> {
        let leader = self.ask(
            // Use a unary call rather than PD's stream.
            move |header| pd::GetTimestampsRequest { header, count },
            |r| Some(Ts(r.last)).filter(|ts| !ts.is_zero()),
        );
        Box::pin(leader)
    }

    fn oldest_lock(&self, route: &Route, limit: Ts) -> BoxFuture<Option<Ts>> {
        let reply = self.call_leader(route, |context| kv::ScanLockRequest {
            context,
            max_version: limit.0,
            ..kv::ScanLockRequest::default()
        });
        Box::pin(async move { Ok(reply.await?.locks.iter().map(|l| Ts(l.lock_version)).min()) })
    }

    fn resolve_locks(&self, limit: Ts) -> BoxFuture<Ts> {
        let (own, dialer) = (
            [self.0.address.get().cloned().unwrap_or_default()],
            self.0.dialer.clone(),
        );
        let work = async move { Client::connect(&own, dialer, None).await?.resolve_locks(limit).await };
        Box::pin(async move { work.await.map_err(|e| Refusal::Bad(e.to_string())) })
    }

    fn numbers(&self, count: u64) -> BoxFuture<u64> {
        self.ask(move |header| pd::AllocIdRequest { header, count }, |r| Some(r.id))
    }

    fn raise_safe_point(&self, to: Ts) -> BoxFuture<Ts> {
        let make = move |header| pd::UpdateGcSafePointRequest {
            header,
            safe_point: to.0,
        };
        self.ask(make, |r| Some(Ts(r.new_safe_point)))
    }
}

#[cfg(test)]
mod tests {
    use qd_kv_model::Reader;

    use super::*;

    #[test]
    fn padded_lengths_decode_and_failed_messages_are_dropped() {
        let mut batch = Vec::new();
        for len in [0, 127, 5, 20_000] {
            push_message(&mut batch, |out| {
                out.resize(out.len() + len, 7);
                len != 5
            });
        }
        let mut reader = Reader::new("batch", &batch);
        for len in [0, 127, 20_000] {
            assert_eq!(reader.bytes().unwrap(), vec![7; len]);
        }
        reader.end().unwrap();
    }
}
