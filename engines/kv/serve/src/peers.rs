//! Discovery of nodes in other processes, and the transport to them.
//!
//! Each process opens a stream to every other process it learns of, and sends Raft messages and region status reports
//! on it. A stream is authenticated before its content is decoded ([`crate::peer_auth`]). Messages are dropped when a
//! queue is full, which Raft tolerates.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::channel::mpsc;
use futures::{SinkExt, StreamExt, stream::FusedStream};
use parking_lot::RwLock;
use qd_kv::{Abroad, Cluster, MemberState, ROOT, Route, Soon};
use qd_kv_client::Client;
use qd_kv_model::{CodecError, NodeId, Reader, Ts, Writer};
use qd_kv_node::{Envelope, Refusal, Standings};
use qd_kv_wire::{Call, Messages, Regional, Routes, call, dial::Dialer, kv, pd, peers::Frame, stream};
use tonic::{Status, Streaming, transport::Channel};

use crate::seal::{Secret, chance};

/// Maximum messages queued per process.
const QUEUE: usize = 4096;
/// Delay before reconnecting.
const AGAIN: Duration = Duration::from_millis(200);
/// Pings detect a partitioned connection, and reconnecting is faster than waiting for TCP to retransmit.
const PING: Duration = Duration::from_secs(1);
/// How often the status report is checked for changes, and after how many unchanged checks it is resent.
const LOOK: Duration = Duration::from_millis(100);
const SILENCE: u32 = 10;
/// Chunk size and maximum message size, in bytes. A snapshot is a single message.
const PIECE: usize = 1 << 20;
const LARGEST: usize = 1 << 30;
/// Timeout of handshakes and calls to other processes.
const PATIENCE: Duration = Duration::from_secs(2);

/// The first handshake message of each side.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Hello {
    cluster: u64,
    node: NodeId,
    address: String,
    chance: Vec<u8>,
}

impl Hello {
    fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        w.byte(2).num(self.cluster).num(self.node);
        w.bytes(self.address.as_bytes()).bytes(&self.chance);
        w.finish()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("handshake", bytes);
        match r.byte()? {
            2 => {}
            n => return Err(r.kind(u64::from(n))),
        }
        let this = Self {
            cluster: r.num()?,
            node: r.num()?,
            address: String::from_utf8_lossy(r.bytes()?).into_owned(),
            chance: r.bytes()?.to_vec(),
        };
        r.end()?;
        Ok(this)
    }
}

struct Other {
    address: String,
    queue: mpsc::Sender<Vec<u8>>,
    /// The channel for unary calls.
    channel: Channel,
}

/// The nodes in other processes, as this process knows them. Clones share the state.
#[derive(Clone)]
pub struct Others(Arc<Inner>);

struct Inner {
    secret: Secret,
    node: NodeId,
    dialer: Dialer,
    cluster: OnceLock<Cluster>,
    address: OnceLock<String>,
    known: RwLock<BTreeMap<NodeId, Other>>,
}

impl std::fmt::Debug for Others {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.addresses()).finish()
    }
}

/// Opens a stream and runs the client side of the handshake.
async fn greet(
    address: &str,
    Inner { secret, dialer, .. }: &Inner,
    hello: &Hello,
) -> Result<(Hello, mpsc::Sender<Frame>, crate::seal::Row, Streaming<Frame>), String> {
    let channel = dialer.channel_to(address).map_err(|e| e.to_string())?;
    let (mut say, said) = mpsc::channel(16);
    let mine = hello.encode();
    let first = Frame {
        seal: secret.seal("hello", &[&mine]),
        body: mine.clone(),
    };
    say.send(first).await.map_err(|e| e.to_string())?;
    let mut heard = stream(&channel, tonic::Request::new(said))
        .await
        .map_err(|s| s.message().to_owned())?;
    let answer = heard.message().await.map_err(|s| s.message().to_owned())?;
    let answer = answer.ok_or("connection closed by peer")?;
    if !secret.proves("welcome", &[&mine, &answer.body], &answer.seal) {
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
    say.send(proof).await.map_err(|e| e.to_string())?;
    let row = secret.row(&hello.chance, &other.chance);
    Ok((other, say, row, heard))
}

/// Batches a message with those queued after it, so that they are signed and sent together.
fn batch(first: &[u8], waiting: &mut mpsc::Receiver<Vec<u8>>) -> Vec<u8> {
    let (mut w, mut size) = (Writer::with_capacity(first.len() + 256), first.len());
    w.bytes(first);
    while size < PIECE
        && let Ok(next) = waiting.try_recv()
    {
        size += next.len();
        w.bytes(&next);
    }
    w.finish()
}

impl Others {
    /// Creates the transport for the local node `node`.
    pub fn new(node: NodeId, secret: Secret, dialer: Dialer) -> Self {
        Self(Arc::new(Inner {
            secret,
            node,
            dialer: dialer.with_keep_alive(PING),
            cluster: OnceLock::new(),
            address: OnceLock::new(),
            known: RwLock::default(),
        }))
    }

    /// Returns the cluster ID from the first address that completes the handshake.
    ///
    /// # Errors
    /// Returns the last error if none does.
    pub async fn find(&self, addresses: &[String]) -> Result<u64, String> {
        let mut why = "no address given".to_owned();
        for a in addresses {
            let hello = Hello {
                cluster: 0,
                node: self.0.node,
                address: String::new(),
                chance: chance()?,
            };
            match tokio::time::timeout(PATIENCE, greet(a, &self.0, &hello)).await {
                Ok(Ok((other, ..))) => return Ok(other.cluster),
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
    ) -> Soon<C::Reply> {
        let region = route.region.id;
        let channel = route.leader.and_then(|l| self.channel(l.node));
        let request = make(Some(kv::Context {
            region_id: region,
            region_epoch: crate::convert::stored_region(&route.region).region_epoch,
            ..kv::Context::default()
        }));
        Box::pin(async move {
            let channel = channel.ok_or(Refusal::NotLeader { region, leader: None })?;
            let mut reply = call(&channel, request, PATIENCE)
                .await
                .map_err(|_| Refusal::Timeout(region))?;
            match reply.take_region_error() {
                None => Ok(reply),
                Some(_) => Err(Refusal::NotReady(region)),
            }
        })
    }

    /// Connects to the `join` addresses and starts sending status reports.
    pub(crate) fn begin(&self, cluster: &Cluster, address: &str, join: &[String]) {
        let _ = self.0.cluster.set(cluster.clone());
        let _ = self.0.address.set(address.to_owned());
        for a in join {
            let (this, a) = (self.clone(), a.clone());
            tokio::spawn(async move { this.meet(&a).await });
        }
        let this = self.clone();
        tokio::spawn(async move { this.report().await });
    }

    fn hello(&self) -> Result<Hello, String> {
        Ok(Hello {
            cluster: self.0.cluster.get().map_or(0, |c| c.settings().cluster),
            node: self.0.node,
            address: self.0.address.get().cloned().unwrap_or_default(),
            chance: chance()?,
        })
    }

    /// Connects to an address until its node is identified, then registers that node.
    async fn meet(&self, address: &str) {
        loop {
            if let Ok(hello) = self.hello()
                && let Ok(Ok((other, ..))) = tokio::time::timeout(PATIENCE, greet(address, &self.0, &hello)).await
            {
                if other.node != self.0.node {
                    self.know(other.node, &other.address);
                }
                return;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Registers a node's address and keeps a stream open to it.
    fn know(&self, node: NodeId, address: &str) {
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
        let (queue, said) = mpsc::channel(QUEUE);
        // Replacing the queue ends the stream to the previous address.
        known.insert(
            node,
            Other {
                address: address.to_owned(),
                queue,
                channel,
            },
        );
        let (this, address) = (self.clone(), address.to_owned());
        tokio::spawn(async move { this.speak(&address, said).await });
    }

    async fn speak(&self, address: &str, mut said: mpsc::Receiver<Vec<u8>>) {
        loop {
            let Ok(hello) = self.hello() else { return };
            let opened = tokio::time::timeout(PATIENCE, greet(address, &self.0, &hello)).await;
            let Ok(Ok((_, mut say, mut row, mut heard))) = opened else {
                // Drop queued messages, which will be stale by the time the peer is back.
                while said.try_recv().is_ok() {}
                if said.is_terminated() {
                    return;
                }
                tokio::time::sleep(AGAIN).await;
                continue;
            };
            let mut open = true;
            while open {
                let first = tokio::select! {
                    first = said.next() => first,
                    // After the handshake, the peer only ever ends the stream.
                    _ = heard.message() => break,
                };
                let Some(first) = first else { return };
                let message = batch(&first, &mut said);
                let count = message.len().div_ceil(PIECE);
                for (i, piece) in message.chunks(PIECE).enumerate() {
                    // The first byte marks whether more chunks follow.
                    let body = [&[u8::from(i + 1 < count)], piece].concat();
                    let seal = row.seal(&body);
                    open &= say.send(Frame { body, seal }).await.is_ok();
                }
            }
        }
    }

    fn tell(&self, node: NodeId, body: Vec<u8>) {
        if let Some(o) = self.0.known.write().get_mut(&node) {
            let _ = o.queue.try_send(body);
        }
    }

    /// Periodically sends the local replicas' status, known nodes and lock waits to all peers.
    async fn report(&self) {
        let (mut before, mut silent) = (Vec::new(), 0);
        loop {
            tokio::time::sleep(LOOK).await;
            // Peers detect that a node is down by its missing reports.
            let up = self.0.cluster.get().filter(|c| c.state(self.0.node) == MemberState::Up);
            let Some((cluster, member)) = up.and_then(|c| Some((c, c.member(self.0.node)?))) else {
                continue;
            };
            let mut w = Writer::default();
            w.byte(1).bytes(&member.standings().encode());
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
            if now != before || silent >= SILENCE {
                for (n, _) in addresses {
                    self.tell(n, now.clone());
                }
                (before, silent) = (now, 0);
            }
        }
    }

    fn hear(&self, from: NodeId, body: &[u8]) -> Result<(), String> {
        let Some(cluster) = self.0.cluster.get() else {
            return Ok(());
        };
        match body.split_first() {
            Some((0, letter)) => {
                let env = Envelope::decode(letter).map_err(|e| e.to_string())?;
                if let Some(m) = cluster.member(env.to).filter(|_| env.from == from) {
                    m.receive(env);
                }
                Ok(())
            }
            Some((1, report)) => {
                let mut r = Reader::new("report", report);
                let mut read = || -> Result<_, CodecError> {
                    let standings = Standings::decode(r.bytes()?)?;
                    let mut addresses = Vec::new();
                    for _ in 0..r.count()? {
                        addresses.push((r.num()?, String::from_utf8_lossy(r.bytes()?).into_owned()));
                    }
                    let mut waits = Vec::new();
                    while r.left() > 0 {
                        waits.push((Ts(r.num()?), Ts(r.num()?), r.bytes()?.to_vec()));
                    }
                    Ok((standings, addresses, waits))
                };
                let (standings, addresses, waits) = read().map_err(|e| e.to_string())?;
                cluster.learn(from, standings, waits);
                for (n, a) in addresses {
                    let unknown = !self.0.known.read().contains_key(&n);
                    if unknown {
                        self.know(n, &a);
                    }
                }
                Ok(())
            }
            _ => Err("unknown message type".to_owned()),
        }
    }

    async fn listen(
        &self,
        mut heard: Streaming<Frame>,
        mut say: mpsc::Sender<Result<Frame, Status>>,
    ) -> Result<(), Status> {
        let refused = |why: &str| Status::unauthenticated(why.to_owned());
        let first = heard
            .message()
            .await?
            .ok_or_else(|| refused("the stream ended before the handshake"))?;
        if !self.0.secret.proves("hello", &[&first.body], &first.seal) {
            return Err(refused("authentication failed: wrong cluster secret"));
        }
        let other = Hello::decode(&first.body).map_err(|e| refused(&e.to_string()))?;
        let hello = self.hello().map_err(Status::internal)?;
        if other.cluster != 0 && other.cluster != hello.cluster {
            return Err(refused(&format!(
                "cluster ID mismatch: this is cluster {}, the connecting node belongs to {}",
                hello.cluster, other.cluster
            )));
        }
        let mine = hello.encode();
        let answer = Frame {
            seal: self.0.secret.seal("welcome", &[&first.body, &mine]),
            body: mine.clone(),
        };
        let _ = say.send(Ok(answer)).await;
        let Some(proof) = heard.message().await? else {
            return Ok(());
        };
        // The hello alone could be a replay.
        if !self.0.secret.proves("proof", &[&first.body, &mine], &proof.seal) {
            return Err(refused("authentication failed: wrong cluster secret"));
        }
        self.know(other.node, &other.address);
        let mut row = self.0.secret.row(&other.chance, &hello.chance);
        let mut message = Vec::new();
        while let Some(f) = heard.message().await? {
            if !row.is_next(&f.body, &f.seal) {
                return Err(refused("message authentication failed: modified or out of sequence"));
            }
            let (more, piece) = f.body.split_first().ok_or_else(|| refused("empty message"))?;
            if message.len() + piece.len() > LARGEST {
                return Err(Status::resource_exhausted("message too large"));
            }
            message.extend_from_slice(piece);
            if *more == 0 {
                let batch = std::mem::take(&mut message);
                let mut r = Reader::new("batch", &batch);
                while r.left() > 0 {
                    let heard = r
                        .bytes()
                        .map_err(|e| e.to_string())
                        .and_then(|one| self.hear(other.node, one));
                    heard.map_err(Status::invalid_argument)?;
                }
            }
        }
        Ok(())
    }

    pub(crate) fn routes(&self, routes: Routes) -> Routes {
        let this = self.clone();
        routes.on_stream(move |heard: Streaming<Frame>| -> Messages<Frame> {
            let (mut say, said) = mpsc::channel(4);
            let this = this.clone();
            tokio::spawn(async move {
                if let Err(s) = this.listen(heard, say.clone()).await {
                    let _ = say.send(Err(s)).await;
                }
            });
            Box::pin(said)
        })
    }

    /// Calls the process that leads the root region.
    fn ask<C: Call, T: Send + 'static>(
        &self,
        make: impl FnOnce(Option<pd::RequestHeader>) -> C + Send + 'static,
        read: impl FnOnce(C::Reply) -> Option<T> + Send + 'static,
    ) -> Soon<T> {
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
            let reply = call(&channel, make(Some(header)), PATIENCE).await;
            let reply = reply.map_err(|_| Refusal::Timeout(ROOT))?;
            read(reply).ok_or(Refusal::NotReady(ROOT))
        })
    }
}

impl Abroad for Others {
    fn send(&self, env: Envelope) {
        if let Ok(letter) = env.encode() {
            let mut body = Vec::with_capacity(letter.len() + 1);
            body.push(0);
            body.extend_from_slice(&letter);
            self.tell(env.to, body);
        }
    }

    fn timestamps(&self, count: u64) -> Soon<Ts> {
        let leader = self.ask(
            // Use a unary call rather than PD's stream.
            move |header| pd::GetTimestampsRequest { header, count },
            |r| Some(Ts(r.last)).filter(|ts| !ts.is_zero()),
        );
        Box::pin(leader)
    }

    fn oldest_lock(&self, route: &Route, limit: Ts) -> Soon<Option<Ts>> {
        let reply = self.call_leader(route, |context| kv::ScanLockRequest {
            context,
            max_version: limit.0,
            ..kv::ScanLockRequest::default()
        });
        Box::pin(async move { Ok(reply.await?.locks.iter().map(|l| Ts(l.lock_version)).min()) })
    }

    fn resolve_locks(&self, limit: Ts) -> Soon<Ts> {
        let (own, dialer) = (
            [self.0.address.get().cloned().unwrap_or_default()],
            self.0.dialer.clone(),
        );
        let work = async move { Client::connect(&own, dialer).await?.resolve_locks(limit).await };
        Box::pin(async move { work.await.map_err(|e| Refusal::Bad(e.to_string())) })
    }

    fn numbers(&self, count: u64) -> Soon<u64> {
        self.ask(move |header| pd::AllocIdRequest { header, count }, |r| Some(r.id))
    }

    fn raise_safe_point(&self, to: Ts) -> Soon<Ts> {
        let make = move |header| pd::UpdateGcSafePointRequest {
            header,
            safe_point: to.0,
        };
        self.ask(make, |r| Some(Ts(r.new_safe_point)))
    }
}
