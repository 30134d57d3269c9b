//! Watches that fail over to another member and resume from the last revision.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use qd_core::{
    Clock, Overflow,
    retry::{Backoff, RetryPolicy},
    stream as queue,
};
use qd_kv_view::{Answer, Change, ChangeStream, Reply, prefix_end};
use tonic::Streaming;

use crate::etcd::{
    keys::{entry, range_end},
    pool::{MemberPool, read_error},
    proto::{Event, WatchCreate, WatchOp, WatchRequest, WatchResponse, unsigned},
    rpc::{RpcError, next},
};

pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// Maximum changes queued for the pane.
const QUEUE_LEN: usize = 4096;
const RETRIES: RetryPolicy = RetryPolicy::new(Duration::from_millis(250), Duration::from_secs(2));

/// Opens a watch on a key or range from a revision (0 for now).
pub(crate) async fn open(
    pool: &MemberPool,
    key: Vec<u8>,
    range_end: Vec<u8>,
    start_revision: i64,
) -> Result<Streaming<WatchResponse>, RpcError> {
    let mut last = RpcError::Unreached("cannot connect to any member".to_owned());
    for route in pool.routes.load_full().iter() {
        let ask = WatchRequest {
            request: Some(WatchOp::Create(WatchCreate {
                key: key.clone(),
                range_end: range_end.clone(),
                start_revision,
                progress_notify: true,
            })),
        };
        // Closing the request stream would end the watch, so keep it open.
        let messages = stream::iter([ask]).chain(stream::pending());
        match route.client.stream(WATCH, messages).await {
            Err(f @ (RpcError::Unreached(_) | RpcError::Lost(_))) => last = f,
            Err(RpcError::Unverified(_)) => {}
            answer => return answer,
        }
    }
    Err(last)
}

pub(crate) enum Update {
    Changes(Vec<Event>),
    /// Changes before this revision were compacted before they could be read. The watch continues from it.
    Compacted(i64),
    /// The connection was lost or is back. No change is lost by that.
    Notice(String),
}

/// A watch of a prefix that reconnects and continues where it was.
pub(crate) struct Watcher {
    pool: Arc<MemberPool>,
    prefix: Vec<u8>,
    /// The first revision that was not reported yet; 0 until the watch is created.
    next_revision: i64,
    stream: Option<Streaming<WatchResponse>>,
    is_interrupted: bool,
    backoff: Backoff,
}

impl Watcher {
    /// Creates the watch, from a revision or with 0 from now. An unreachable cluster is an error only here.
    pub(crate) async fn start(pool: Arc<MemberPool>, prefix: Vec<u8>, next_revision: i64) -> Result<Watcher, RpcError> {
        let mut watcher = Watcher {
            pool,
            prefix,
            next_revision,
            stream: None,
            is_interrupted: false,
            backoff: RETRIES.backoff(),
        };
        watcher.connect().await?;
        Ok(watcher)
    }

    async fn connect(&mut self) -> Result<(), RpcError> {
        let (key, end) = (
            self.prefix.as_slice().max(&[0]).to_vec(),
            range_end(prefix_end(&self.prefix)),
        );
        let mut stream = open(&self.pool, key, end, self.next_revision).await?;
        let created = next(&mut stream)
            .await?
            .ok_or_else(|| RpcError::Lost("the stream ended".to_owned()))?;
        if created.canceled {
            return Err(RpcError::Refused(created.cancel_reason));
        }
        if self.next_revision == 0 {
            self.next_revision = created.header.unwrap_or_default().revision + 1;
        }
        self.stream = Some(stream);
        self.backoff.reset();
        Ok(())
    }

    /// Waits for the next update. Fails only if the cluster refuses the watch.
    pub(crate) async fn next(&mut self) -> Result<Update, RpcError> {
        loop {
            let Some(stream) = &mut self.stream else {
                tokio::time::sleep(self.backoff.next_delay()).await;
                match self.connect().await {
                    Ok(()) if std::mem::take(&mut self.is_interrupted) => {
                        return Ok(Update::Notice(format!(
                            "reconnected; continuing from revision {}",
                            self.next_revision
                        )));
                    }
                    Err(RpcError::Unreached(why) | RpcError::Lost(why)) if !self.is_interrupted => {
                        self.is_interrupted = true;
                        return Ok(Update::Notice(format!("connection lost, retrying: {why}")));
                    }
                    Ok(()) | Err(RpcError::Unreached(_) | RpcError::Lost(_)) => continue,
                    Err(fault) => return Err(fault),
                }
            };
            match next(stream).await {
                Ok(Some(response)) if response.compact_revision > 0 => {
                    (self.stream, self.next_revision) = (None, response.compact_revision);
                    return Ok(Update::Compacted(response.compact_revision));
                }
                Ok(Some(response)) if !response.canceled => {
                    // A response without events reports progress: nothing changed up to its revision.
                    let last = response
                        .events
                        .last()
                        .and_then(|event| event.kv.as_ref())
                        .map(|kv| kv.mod_revision);
                    let revision = last.unwrap_or(response.header.unwrap_or_default().revision);
                    self.next_revision = self.next_revision.max(revision + 1);
                    return Ok(Update::Changes(response.events));
                }
                Err(RpcError::TooLarge) => return Err(RpcError::TooLarge),
                _ => self.stream = None,
            }
        }
    }
}

/// Watches a prefix until the reader is gone.
pub(crate) async fn start(pool: Arc<MemberPool>, prefix: Vec<u8>, clock: Arc<dyn Clock>) -> Reply {
    let mut watcher = Watcher::start(pool, prefix, 0).await.map_err(|f| read_error(&f))?;
    let (sender, changes) = queue::channel(QUEUE_LEN, Overflow::DropOldest);
    tokio::spawn(async move {
        let notify = |text: String| drop(sender.offer(Change::notice(clock.now().wall, &text)));
        let forward = async {
            loop {
                match watcher.next().await {
                    Ok(Update::Changes(events)) => {
                        for event in events {
                            let kv = event.kv.unwrap_or_default();
                            let _ = sender.offer(Change {
                                when: clock.now().wall,
                                modified: unsigned(kv.mod_revision),
                                key: kv.key.clone(),
                                now: (event.kind == 0).then(|| entry(kv)),
                            });
                        }
                    }
                    Ok(Update::Compacted(revision)) => {
                        notify(format!("gap: changes before revision {revision} were compacted"))
                    }
                    Ok(Update::Notice(text)) => notify(text),
                    Err(fault) => return notify(format!("the watch has ended: {}", fault.message())),
                }
            }
        };
        let reader_left = async {
            while sender.is_open() {
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
        };
        tokio::select! {
            () = forward => {}
            () = reader_left => {}
        }
    });
    Ok(Answer::Watching(ChangeStream { changes }))
}
