//! The channel of an RPC session between two isolates. `session.js` describes its messages.

use std::{
    future::poll_fn,
    task::{Context, Poll},
};

use futures::{FutureExt, StreamExt};
use qd_worker_model::{NetworkError, RpcChannel, RpcMessage};
use rquickjs::{Ctx, Function, IntoJs, Object, Result, TypedArray, Value, convert::List, function::Func};

use super::service::Reply;
use crate::{
    fetch::body,
    runtime::{
        Binary, Reservation,
        scope::{self, Resource},
    },
};

/// The approximate size of a queued message without its data.
const MESSAGE_BYTES: usize = 256;
const ENDED: &str = "The RPC session has ended.";

struct Session {
    channel: RpcChannel,
    /// On the calling side, the event that runs the callee. Dropping it cancels the callee.
    callee: Option<Reply>,
    /// The reason that no further message can arrive.
    end: Option<NetworkError>,
}

/// The data of a message, which counts towards the sender's memory limit until it is received.
struct QueuedData {
    data: Vec<u8>,
    _memory: Reservation,
}

impl AsRef<[u8]> for QueuedData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Wraps one end of a session for JavaScript.
pub(super) fn resource(channel: RpcChannel, callee: Option<Reply>) -> Resource {
    let end = None;
    Resource::new(Session { channel, callee, end })
}

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("send", Func::from(send))?;
    native.set("receive", Func::from(receive))?;
    native.set("cancel", Func::from(scope::cancel))?;
    native.set("release", Func::from(|resource: Resource| drop(resource.take())))
}

impl Session {
    fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<std::result::Result<Received, NetworkError>> {
        // The callee comes first, so that the messages from before its end are still delivered.
        if let Some(Poll::Ready(result)) = self.callee.as_mut().map(|callee| callee.poll_unpin(cx)) {
            self.callee = None;
            self.end = Some(result.err().unwrap_or_else(|| NetworkError(ENDED.into())));
        }
        match (self.channel.receiver.poll_next_unpin(cx), &self.end) {
            (Poll::Ready(Some(message)), _) => Poll::Ready(Ok(Received(message))),
            (_, Some(error)) => Poll::Ready(Err(error.clone())),
            (Poll::Ready(None), None) if self.callee.is_none() => Poll::Ready(Err(NetworkError(ENDED.into()))),
            // If the channel is closed, the callee's result is about to give the reason.
            _ => Poll::Pending,
        }
    }
}

/// A message as `[data, bodies]`.
struct Received(RpcMessage);

impl<'js> IntoJs<'js> for Received {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        let data = TypedArray::<u8>::new_copy(ctx.clone(), &self.0.data)?;
        let bodies = Vec::from_iter(self.0.bodies.into_iter().map(|body| body::import(body, None)));
        List((data, bodies)).into_js(ctx)
    }
}

/// Queues a message. If the session has ended, `receive` reports that.
fn send(session: Resource, data: Binary, bodies: Vec<Value<'_>>) -> Result<()> {
    let bodies = bodies.into_iter().map(body::export_decoded).collect::<Result<_>>()?;
    let data = QueuedData {
        _memory: Reservation::new(data.0.len() + MESSAGE_BYTES),
        data: data.0,
    };
    let message = RpcMessage::new(bytes::Bytes::from_owner(data), bodies);
    if !crate::runtime::is_over_limit() {
        session.with(|session: &mut Session| drop(session.channel.sender.unbounded_send(message)));
    }
    Ok(())
}

fn receive(session: Resource, callback: Function<'_>) -> Result<u64> {
    let next = poll_fn(move |cx| {
        let poll = session.with(|session: &mut Session| session.poll_message(cx));
        poll.unwrap_or_else(|| Poll::Ready(Err(NetworkError(ENDED.into()))))
    });
    scope::spawn(callback, next)
}
