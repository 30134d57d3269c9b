//! `GET /watch`: streams changes as JSON lines until the client disconnects.

use std::convert::Infallible;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use qd_kv::WatchEvent;
use qd_kv_model::{Space, Ts, parse_hex_input};
use serde_json::{Value, json};
use tonic::body::Body;

use crate::Frontend;

fn line(event: &WatchEvent) -> Value {
    match event {
        WatchEvent::Change(c) => {
            json!({"key": hex::encode(&c.key), "value": c.value.as_ref().map(hex::encode), "at": c.at.0})
        }
        WatchEvent::Resolved(ts) => json!({"resolved": ts.0}),
        WatchEvent::Missed => json!({"missed": true}),
    }
}

/// Opens a watch from a URL query string.
pub(crate) fn open(front: &Frontend, query: &str) -> Result<Body, String> {
    let (mut space, mut start, mut end, mut since) = (Space::Txn, Vec::new(), Vec::new(), Ts::ZERO);
    for part in query.split('&').filter(|p| !p.is_empty()) {
        match part.split_once('=') {
            Some(("raw", "1")) => space = Space::Raw,
            Some(("raw", _)) => {}
            Some(("start", v)) => start = parse_hex_input(v).map_err(|error| error.to_string())?,
            Some(("end", v)) => end = parse_hex_input(v).map_err(|error| error.to_string())?,
            Some(("since", v)) => since = Ts(v.parse().map_err(|_| format!("invalid timestamp {v:?}"))?),
            _ => return Err(format!("unknown query parameter {part:?}")),
        }
    }
    let watch = Some(front.cluster().watch(space, &start, &end, since));
    let lines = stream::unfold(watch, |watch| async {
        let mut watch = watch?;
        let (line, watch) = match watch.next().await {
            Ok(event) => (line(&event), Some(watch)),
            Err(qd_kv::ServiceError::Refused(_)) => {
                // Wait for a leader to be elected.
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                return Some((Ok::<_, Infallible>(Frame::data(Bytes::new())), Some(watch)));
            }
            Err(e) => (json!({"error": e.to_string()}), None),
        };
        Some((Ok(Frame::data(Bytes::from(format!("{line}\n")))), watch))
    });
    let reason = "a client's watch would be interrupted";
    let blocker = front.0.handover.as_ref().map(|h| h.block_upgrade(reason.to_owned()));
    let stopped = front.0.http.stopped();
    let lines = lines.take_until(async move {
        stopped.await;
        drop(blocker);
    });
    Ok(Body::new(StreamBody::new(lines)))
}
