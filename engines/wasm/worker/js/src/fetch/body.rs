//! Bodies that stay outside JavaScript until it reads them, and the channel for those that it produces.

use std::{future::poll_fn, mem, task::Poll};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use qd_worker_model::{Body, NetworkError};
use rquickjs::{Ctx, Exception, FromJs, Function, IntoJs, Object, Result, TypedArray, Value, function::Func};
use tokio::sync::mpsc;

use super::coding::{self, Coding};
use crate::runtime::{
    Binary, Reservation, Text, abandoned,
    scope::{self, Resource},
};

/// The number of chunks that a producer may be ahead of its consumer.
const CHANNEL_CHUNKS: usize = 2;
/// The approximate size of the host's buffers for a stream. Smaller outgoing buffers are not worth counting.
const STREAM_BYTES: usize = 4096;
const CLOSED: &str = "Cannot read a body after the request that received it has finished.";

struct NativeBody {
    body: Body,
    /// The coding to remove when JavaScript reads the body.
    coding: Option<Coding>,
    _memory: Reservation,
}

/// The producer's end of a body. `None` marks the end; without it the body is truncated.
type Sink = mpsc::Sender<Option<Bytes>>;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("read", Func::from(read))?;
    native.set("length", Func::from(length))?;
    native.set("channel", Func::from(channel))?;
    native.set("write", Func::from(write))?;
    native.set("onClose", Func::from(on_close))?;
    native.set("release", Func::from(|resource: Resource| drop(resource.take())))?;
    native.set("cancel", Func::from(scope::cancel))
}

/// Wraps a body for JavaScript, unless there is none.
pub(crate) fn import(body: Body, coding: Option<Coding>) -> Option<Resource> {
    let size = match &body {
        Body::Empty => return None,
        Body::Full(data) => data.len(),
        Body::Stream { .. } => STREAM_BYTES,
    };
    Some(Resource::new(NativeBody {
        body,
        coding,
        _memory: Reservation::new(size),
    }))
}

/// Takes a body from null, a string, a `Uint8Array` or a resource. Also returns the coding that it still has.
pub(super) fn export(value: Value<'_>) -> Result<(Body, Option<Coding>)> {
    let ctx = value.ctx().clone();
    let data = if value.is_null() {
        return Ok((Body::Empty, None));
    } else if value.is_string() {
        Text::from_js(&ctx, value)?.0.into_bytes()
    } else if value.as_object().is_some_and(Object::is_typed_array::<u8>) {
        Binary::from_js(&ctx, value)?.0
    } else {
        let native = Resource::from_js(&ctx, value)?
            .take()
            .and_then(|any| any.downcast::<NativeBody>().ok());
        return native
            .map(|native| (native.body, native.coding))
            .ok_or_else(|| Exception::throw_type(&ctx, CLOSED));
    };
    Ok((Body::Full(counted(data)), None))
}

/// Takes a body as [`export`] does, and removes its coding.
pub(crate) fn export_decoded(value: Value<'_>) -> Result<Body> {
    Ok(match export(value)? {
        (body, Some(coding)) => coding::decode(body, coding),
        (body, None) => body,
    })
}

/// Counts a buffer towards the memory limit for as long as the host keeps it.
fn counted(data: Vec<u8>) -> Bytes {
    struct Counted {
        data: Vec<u8>,
        _memory: Reservation,
    }
    impl AsRef<[u8]> for Counted {
        fn as_ref(&self) -> &[u8] {
            &self.data
        }
    }
    if data.len() < STREAM_BYTES {
        data.into()
    } else {
        Bytes::from_owner(Counted {
            _memory: Reservation::new(data.len()),
            data,
        })
    }
}

fn length(resource: Resource) -> Option<u64> {
    let length = |native: &mut NativeBody| match &native.body {
        _ if native.coding.is_some() => None,
        Body::Empty => Some(0),
        Body::Full(data) => Some(data.len() as u64),
        Body::Stream { length, .. } => *length,
    };
    resource.with(length).flatten()
}

/// A `Uint8Array`, or null at the end.
struct Chunk(Option<Bytes>);

impl<'js> IntoJs<'js> for Chunk {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        match self.0 {
            Some(data) => TypedArray::<u8>::new_copy(ctx.clone(), data).map(TypedArray::into_value),
            None => Ok(Value::new_null(ctx.clone())),
        }
    }
}

fn read(resource: Resource, callback: Function<'_>) -> Result<u64> {
    let next = poll_fn(move |cx| {
        let poll = resource.with(|native: &mut NativeBody| {
            if let Some(coding) = native.coding.take() {
                native.body = coding::decode(mem::take(&mut native.body), coding);
            }
            match &mut native.body {
                Body::Stream { chunks, .. } => chunks.poll_next_unpin(cx).map(|chunk| chunk.transpose().map(Chunk)),
                body => Poll::Ready(Ok(Chunk(if let Body::Full(data) = mem::take(body) {
                    Some(data)
                } else {
                    None
                }))),
            }
        });
        poll.unwrap_or_else(|| Poll::Ready(Err(NetworkError(CLOSED.into()))))
    });
    scope::spawn(callback, next)
}

/// Returns a sink and the body that receives its chunks.
fn channel(length: Option<u64>) -> Vec<Option<Resource>> {
    let (sink, mut receiver): (Sink, _) = mpsc::channel(CHANNEL_CHUNKS);
    let mut abandoned = abandoned().boxed().fuse();
    let messages = stream::poll_fn(move |cx| {
        if abandoned.poll_unpin(cx).is_ready() {
            receiver.close();
        }
        match receiver.poll_recv(cx) {
            // A write of an abandoned thread can hold a permit, for which the channel would wait.
            Poll::Pending if receiver.is_closed() && receiver.is_empty() => Poll::Ready(None),
            poll => poll,
        }
    });
    let chunks = stream::try_unfold(messages, |mut messages| async move {
        let failure = || NetworkError("the Worker's body stream failed".into());
        let message = messages.next().await.ok_or_else(failure)?;
        Ok(message.map(|chunk| (chunk, messages)))
    });
    vec![
        Some(Resource::new(sink)),
        import(
            Body::Stream {
                length,
                chunks: chunks.boxed(),
            },
            None,
        ),
    ]
}

fn sender(ctx: &Ctx<'_>, sink: &Resource) -> Result<Sink> {
    sink.with(|sink: &mut Sink| sink.clone())
        .ok_or_else(|| Exception::throw_type(ctx, "The body is closed."))
}

/// Sends a chunk, or the end for null. The callback receives whether the consumer is still there.
fn write(sink: Resource, chunk: Option<Binary>, callback: Function<'_>) -> Result<u64> {
    let (sink, chunk) = (sender(callback.ctx(), &sink)?, chunk.map(|chunk| counted(chunk.0)));
    scope::spawn(callback, async move { Ok(sink.send(chunk).await.is_ok()) })
}

fn on_close(sink: Resource, callback: Function<'_>) -> Result<u64> {
    let sink = sender(callback.ctx(), &sink)?;
    scope::hold_stream(callback, async move { sink.closed().await })
}
