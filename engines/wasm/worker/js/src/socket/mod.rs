//! WebSockets. `socket.js` has the classes, whose sockets always come in pairs. `wire.js` joins one socket of a pair to
//! a [`Connection`], which exchanges frames with the host.

mod frames;
mod queue;

use std::{
    cell::RefCell,
    future::poll_fn,
    mem,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{StreamExt, future::select, stream::BoxStream};
use qd_worker_model::{Body, NetworkError, Outbound, Request, Response};
use rquickjs::{
    ArrayBuffer, Ctx, Exception, FromJs, Function, IntoJs, Object, Result, Value, convert::List, function::Func,
};
use tungstenite::protocol::Role;

use self::{
    frames::{Decoder, Failure, Message},
    queue::{SendQueue, Usage},
};
use crate::{
    WorkerConfig,
    fetch::{FETCH_BYTES, Fetched, split_headers},
    runtime::{
        Binary, Extension, Reservation, Text,
        connection::{self, ConnectionGuard},
        scope::{self, Resource},
    },
};

const ABNORMAL_CLOSURE: u16 = 1006;
const OVERFLOW: Failure = Failure(1013, "Too much data is buffered");

pub(crate) const EXTENSIONS: &[Extension] = &[
    Extension {
        name: "socket",
        source: include_str!("socket.js"),
        globals: &[
            "CloseEvent",
            "ErrorEvent",
            "MessageEvent",
            "WebSocket",
            "WebSocketPair",
            "WebSocketRequestResponsePair",
        ],
        natives: |native| {
            native.set("current", Func::from(connection::current))?;
            native.set("onBehalfOf", Func::from(on_behalf_of))?;
            native.set("isEnabled", Func::from(is_enabled))
        },
    },
    Extension {
        name: "wire",
        source: include_str!("wire.js"),
        globals: &[],
        natives: register,
    },
];

thread_local! {
    /// The compatibility flags and date of this thread's Worker.
    static COMPATIBILITY: RefCell<(Vec<String>, Option<String>)> = RefCell::default();
}

/// Sets the compatibility flags and date, on which the defaults of `WebSocket` depend.
pub(crate) fn configure(config: &WorkerConfig) {
    COMPATIBILITY.set((config.compatibility_flags.clone(), config.compatibility_date.clone()));
}

/// Returns whether a feature is on, by one of its two flags or else by the date from which it is the default.
pub(crate) fn is_enabled(on: String, off: String, since: String) -> bool {
    COMPATIBILITY.with_borrow(|(flags, date)| {
        flags.contains(&on) || !flags.contains(&off) && date.as_ref().is_some_and(|date| *date >= since)
    })
}

fn register(native: &Object<'_>) -> Result<()> {
    native.set("accept", Func::from(accept))?;
    native.set("open", Func::from(open))?;
    native.set("receive", Func::from(receive))?;
    native.set("send", Func::from(send))?;
    native.set("close", Func::from(close))?;
    native.set("flush", Func::from(flush))?;
    native.set("asOwner", Func::from(as_owner))?;
    native.set("addBackground", Func::from(scope::add_background))?;
    native.set("cancel", Func::from(scope::cancel))?;
    native.set("release", Func::from(|resource: Resource| drop(resource.take())))
}

/// A connection after its handshake. Dropping it sends a Close frame, unless one was sent.
struct Connection {
    role: Role,
    incoming: BoxStream<'static, std::result::Result<Bytes, NetworkError>>,
    decoder: Decoder,
    /// The size of the decoder's buffers.
    usage: Usage,
    outgoing: SendQueue,
    has_sent_close: bool,
    guard: ConnectionGuard,
}

/// The result of reading from a connection.
enum Event {
    Message(Message),
    Failed(Failure),
    Disconnected,
}

impl Connection {
    fn resource(
        role: Role,
        incoming: BoxStream<'static, std::result::Result<Bytes, NetworkError>>,
        outgoing: SendQueue,
    ) -> Resource {
        Resource::new(Connection {
            role,
            incoming,
            decoder: Decoder::default(),
            usage: Usage::new(),
            outgoing,
            has_sent_close: false,
            guard: ConnectionGuard::new(),
        })
    }

    fn send(&mut self, message: Message) -> std::result::Result<(), Failure> {
        if self.has_sent_close || self.outgoing.push(frames::encode(message, self.role)) {
            Ok(())
        } else {
            Err(OVERFLOW)
        }
    }

    /// Sends the only Close frame, or none for [`ABNORMAL_CLOSURE`].
    fn close(&mut self, code: u16, reason: &str) {
        if !mem::replace(&mut self.has_sent_close, true) && code != ABNORMAL_CLOSURE {
            let frame = frames::encode(Message::Close(code, reason.to_owned()), self.role);
            self.outgoing.push_close(frame);
        }
    }

    /// Returns the next buffered message for the Worker, after replying to pings.
    fn next_message(&mut self) -> std::result::Result<Option<Message>, Failure> {
        loop {
            match self.decoder.next(self.role)? {
                Some(Message::Ping(data)) => self.send(Message::Pong(data))?,
                Some(Message::Pong(_)) => {}
                None if !self.usage.allows(self.decoder.buffered_bytes()) => return Err(OVERFLOW),
                message => {
                    self.usage.set(self.decoder.buffered_bytes());
                    return Ok(message);
                }
            }
        }
    }

    /// Reads at most one chunk per call, so that a fast peer cannot occupy the thread.
    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<Event> {
        let mut next = self.next_message();
        if matches!(next, Ok(None)) {
            let Some(Ok(chunk)) = ready!(self.incoming.poll_next_unpin(cx)) else {
                // Nothing is left to receive a Close frame.
                self.has_sent_close = true;
                return Poll::Ready(Event::Disconnected);
            };
            self.decoder.push(&chunk);
            next = self.next_message();
        }
        match next {
            Ok(Some(message)) => Poll::Ready(Event::Message(message)),
            Err(failure) => Poll::Ready(Event::Failed(failure)),
            Ok(None) => {
                cx.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        match self.role {
            Role::Server => self.close(1012, "The Worker has stopped or restarted"),
            Role::Client => self.close(1001, ""),
        }
    }
}

/// Converts to a string, an `ArrayBuffer`, `[code, reason, isFailure]`, or null if the peer is gone.
impl<'js> IntoJs<'js> for Event {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        match self {
            Event::Message(Message::Text(text)) => text.into_js(ctx),
            Event::Message(Message::Binary(data) | Message::Ping(data) | Message::Pong(data)) => {
                ArrayBuffer::new_copy(ctx.clone(), data).map(ArrayBuffer::into_value)
            }
            Event::Message(Message::Close(code, reason)) => List((code, reason, false)).into_js(ctx),
            Event::Failed(Failure(code, reason)) => List((code, reason, true)).into_js(ctx),
            Event::Disconnected => Ok(Value::new_null(ctx.clone())),
        }
    }
}

/// Responds to request `id` with 101. Returns the connection and the operation that keeps the request alive, or
/// nothing if the client is gone. `on_stop` is called when the Worker is unloaded.
fn accept(id: u64, headers: Text, on_stop: Function<'_>) -> Result<Option<List<(Resource, u64)>>> {
    if !scope::is_pending(id) {
        return Ok(None);
    }
    connection::on_behalf_of(id, || {
        let ctx = on_stop.ctx();
        let upgrade = scope::outbound(ctx)?.take_upgrade().ok_or_else(|| {
            Exception::throw_type(
                ctx,
                "Worker tried to return a WebSocket in a response to a request which did not contain the header \
                 \"Upgrade: websocket\".",
            )
        })?;
        let stopped = select(upgrade.stopping, Box::pin(connection::unloaded()));
        let hold = scope::hold_stream(on_stop, async { drop(stopped.await) })?;
        let (outgoing, body) = SendQueue::new();
        let response = Response {
            status: 101,
            reason: String::new(),
            headers: split_headers(headers, false),
            body,
        };
        scope::respond(id, Ok(response));
        let resource = Connection::resource(Role::Server, upgrade.incoming, outgoing);
        Ok(Some(List((resource, hold))))
    })
}

/// The response to a handshake. It converts like [`Fetched`], with a connection as the fifth element after a 101.
struct Opened(Response, SendQueue);

impl<'js> IntoJs<'js> for Opened {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        let Opened(mut response, outgoing) = self;
        let mut resource = None;
        if response.status == 101
            && let Body::Stream { chunks, .. } = mem::take(&mut response.body)
        {
            resource = Some(Connection::resource(Role::Client, chunks, outgoing));
        }
        let array = Object::from_js(ctx, Fetched(response).into_js(ctx)?)?;
        array.set(4, resource)?;
        Ok(array.into_value())
    }
}

fn open(url: Text, headers: Text, callback: Function<'_>) -> Result<u64> {
    let outbound = scope::outbound(callback.ctx())?;
    open_on(&*outbound, url, headers, callback)
}

/// Sends a handshake to the network or to a binding, and passes its response to `callback`.
pub(crate) fn open_on(outbound: &dyn Outbound, url: Text, headers: Text, callback: Function<'_>) -> Result<u64> {
    let memory = Reservation::new(FETCH_BYTES + url.0.len() + headers.0.len());
    let mut headers = split_headers(headers, false);
    headers.retain(|(name, _)| name != "host");
    let (outgoing, body) = SendQueue::new();
    let response = outbound.open_websocket(Request {
        method: "GET".into(),
        url: url.0,
        headers,
        body,
    });
    scope::spawn(callback, async move {
        let _memory = memory;
        Ok(Opened(response.await?, outgoing))
    })
}

/// Calls a function on behalf of request `id`. Returns false instead if that has ended.
fn on_behalf_of(id: u64, function: Function<'_>) -> Result<bool> {
    if !connection::is_alive(id) {
        return Ok(false);
    }
    connection::on_behalf_of(id, || function.call(())).map(|()| true)
}

/// Calls a function on behalf of the request that owns a connection. Returns nothing if that has ended.
fn as_owner<'js>(resource: Resource, function: Function<'js>) -> Result<Option<Value<'js>>> {
    let owner = resource.with(|connection: &mut Connection| connection.guard.owner);
    owner
        .map(|id| connection::on_behalf_of(id, || function.call((id,))))
        .transpose()
}

fn receive(resource: Resource, callback: Function<'_>) -> Result<u64> {
    let event = poll_fn(move |cx| {
        let poll = resource.with(|connection: &mut Connection| connection.poll_event(cx));
        poll.unwrap_or(Poll::Ready(Event::Disconnected)).map(Ok)
    });
    scope::spawn(callback, event)
}

/// Queues a string or a `Uint8Array`. Returns the size of the queue, or the [`Event`] that ends the connection.
fn send<'js>(ctx: Ctx<'js>, resource: Resource, data: Value<'js>) -> Result<Value<'js>> {
    let message = if data.is_string() {
        Message::Text(Text::from_js(&ctx, data)?.0)
    } else {
        Message::Binary(Binary::from_js(&ctx, data)?.0)
    };
    let queue = |connection: &mut Connection| connection.send(message).map(|()| connection.outgoing.queued_bytes());
    match resource.with(queue) {
        Some(Ok(bytes)) => bytes.into_js(&ctx),
        Some(Err(failure)) => Event::Failed(failure).into_js(&ctx),
        None => Event::Disconnected.into_js(&ctx),
    }
}

fn close(resource: Resource, code: u16, reason: Text) {
    resource.with(|connection: &mut Connection| connection.close(code, &reason.0));
}

/// Calls back when the queue is empty or the connection is gone.
fn flush(resource: Resource, callback: Function<'_>) -> Result<u64> {
    let flushed = poll_fn(move |cx| {
        let poll = resource.with(|connection: &mut Connection| connection.outgoing.poll_flush(cx));
        poll.unwrap_or(Poll::Ready(())).map(Ok)
    });
    scope::spawn(callback, flushed)
}
