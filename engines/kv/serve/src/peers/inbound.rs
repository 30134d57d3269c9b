//! The receiving side of the streams between processes.

use futures::{SinkExt, channel::mpsc};
use qd_kv::multi_raft::{Envelope, ReplicaList, StoreMark, Verdict};
use qd_kv_model::{CodecError, NodeId, Reader, Ts};
use qd_kv_wire::{Messages, Routes, peers::Frame};
use tonic::{Status, Streaming};

use super::admission::InboundStream;
use super::{Hello, MARK, MAX_MESSAGE_BYTES, RAFT, REPORT, RemoteNodes};

impl RemoteNodes {
    /// Handles a batch. Its Raft messages reach the member together, so that they share a log sync.
    fn handle_batch(&self, stream: &InboundStream, batch: &[u8]) -> Result<(), String> {
        *stream.last_message.lock() = tokio::time::Instant::now();
        let (mut r, mut raft, mut mark) = (Reader::new("batch", batch), Vec::new(), None);
        while r.left() > 0 {
            match r.bytes().map_err(|e| e.to_string())? {
                [MARK, encoded @ ..] => mark = StoreMark::read(&mut Reader::new("mark", encoded)).ok(),
                body => self.handle_message(stream.node, body, &mut raft)?,
            }
        }
        let Some(own) = self.identity() else { return Ok(()) };
        if let Some(request) = &stream.request {
            let mark = mark.ok_or("the batch has no valid mark")?;
            // The local store may have been new or stopped during the handshake.
            if !own.observe(stream.node, &mark) {
                match own.judge(stream.node, request) {
                    Verdict::Accepted if own.observe(stream.node, &mark) => {}
                    Verdict::Undecided => return Ok(()),
                    _ => return Err("another store has replaced the sender's".to_owned()),
                }
            }
        }
        own.retain_own(&mut raft);
        let member = self.0.cluster.get().and_then(|cluster| cluster.member(self.0.node));
        if let Some(member) = member.filter(|_| !raft.is_empty()) {
            member.receive(raft);
        }
        Ok(())
    }

    fn handle_message(&self, from: NodeId, body: &[u8], raft: &mut Vec<Envelope>) -> Result<(), String> {
        let Some(cluster) = self.0.cluster.get() else {
            return Ok(());
        };
        match body.split_first() {
            Some((&RAFT, encoded)) => {
                let env = Envelope::decode(encoded).map_err(|e| e.to_string())?;
                if env.from == from && env.to == self.0.node {
                    raft.push(env);
                }
                Ok(())
            }
            Some((&REPORT, report)) => {
                let mut r = Reader::new("report", report);
                let mut read = || -> Result<_, CodecError> {
                    let replicas = ReplicaList::decode(r.bytes()?)?;
                    let mut addresses = Vec::new();
                    for _ in 0..r.count()? {
                        addresses.push((r.num()?, String::from_utf8_lossy(r.bytes()?).into_owned()));
                    }
                    let mut waits = Vec::new();
                    while r.left() > 0 {
                        waits.push((Ts(r.num()?), Ts(r.num()?), r.bytes()?.to_vec()));
                    }
                    Ok((replicas, addresses, waits))
                };
                let (replicas, addresses, waits) = read().map_err(|e| e.to_string())?;
                cluster.learn(from, replicas, waits);
                for (n, a) in addresses {
                    let unknown = !self.0.known.read().contains_key(&n);
                    if unknown {
                        self.register(n, &a);
                    }
                }
                Ok(())
            }
            _ => Err("unknown message type".to_owned()),
        }
    }

    async fn listen(
        &self,
        mut inbound: Streaming<Frame>,
        mut tx: mpsc::Sender<Result<Frame, Status>>,
    ) -> Result<(), Status> {
        let refused = |why: &str| Status::unauthenticated(why.to_owned());
        let first = inbound
            .message()
            .await?
            .ok_or_else(|| refused("the stream ended before the handshake"))?;
        if !self.0.secret.verifies("hello", &[&first.body], &first.seal) {
            return Err(refused("authentication failed: wrong cluster secret"));
        }
        let other = Hello::decode(&first.body).map_err(|e| refused(&e.to_string()))?;
        let info = other.store_info().map_err(|e| refused(&e.to_string()))?;
        self.detect_second_cluster(&other, info.as_ref());
        let cluster = self.0.cluster.get().map_or(0, |c| c.settings().cluster);
        if other.cluster == 0 {
            self.wait_for_probation()
                .await
                .map_err(|e| Status::unavailable(e.to_string()))?;
        } else if other.cluster != cluster {
            return Err(refused(&format!(
                "cluster ID mismatch: this is cluster {cluster}, the connecting node belongs to {}",
                other.cluster
            )));
        }
        let response = info
            .as_ref()
            .map(|info| self.judge(other.node, info))
            .unwrap_or_default();
        let is_refused = response.is_duplicate || response.verdict == Some(Verdict::Outdated);
        let hello = self.hello(response).map_err(Status::internal)?;
        let mine = hello.encode();
        let answer = Frame {
            seal: self.0.secret.seal("welcome", &[&first.body, &mine]),
            body: mine.clone(),
        };
        let _ = tx.send(Ok(answer)).await;
        let Some(proof) = inbound.message().await? else {
            return Ok(());
        };
        // The hello alone could be a replay.
        if !self.0.secret.verifies("proof", &[&first.body, &mine], &proof.seal) {
            return Err(refused("authentication failed: wrong cluster secret"));
        }
        if is_refused || other.address.is_empty() {
            return Ok(());
        }
        self.register(other.node, &other.address);
        let stream = self.track_stream(&other, info.and_then(|info| info.request));
        let mut auth = self.0.secret.auth(&other.nonce, &hello.nonce);
        let mut message = Vec::new();
        while let Some(f) = inbound.message().await? {
            if !auth.is_next(&f.body, &f.seal) {
                return Err(refused("message authentication failed: modified or out of sequence"));
            }
            let (more, chunk) = f.body.split_first().ok_or_else(|| refused("empty message"))?;
            if message.len() + chunk.len() > MAX_MESSAGE_BYTES {
                return Err(Status::resource_exhausted("message too large"));
            }
            if *more != 0 {
                message.extend_from_slice(chunk);
                continue;
            }
            let mut earlier = std::mem::take(&mut message);
            let batch = if earlier.is_empty() {
                chunk
            } else {
                earlier.extend_from_slice(chunk);
                &earlier
            };
            self.handle_batch(&stream, batch).map_err(Status::invalid_argument)?;
        }
        Ok(())
    }

    pub(crate) fn routes(&self, routes: Routes) -> Routes {
        let this = self.clone();
        routes.on_stream(move |_, inbound: Streaming<Frame>| -> Messages<Frame> {
            let (mut tx, rx) = mpsc::channel(4);
            let this = this.clone();
            tokio::spawn(async move {
                if let Err(s) = this.listen(inbound, tx.clone()).await {
                    let _ = tx.send(Err(s)).await;
                }
            });
            Box::pin(rx)
        })
    }
}
