//! `cloudflare:sockets`: TCP connections that the host opens, and that end with their request.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::io::{AsyncRead, AsyncWrite};
use qd_worker_model::{NetworkError, Socket};
use rquickjs::{Ctx, Function, IntoJs, Object, Result, Value, convert::List, function::Func};

use crate::runtime::{
    Binary, Extension, Reservation, Text, connection,
    scope::{self, Resource},
};

const READ_BYTES: usize = 32 << 10;
const CLOSED: &str = "This socket has been closed.";

pub(crate) const EXTENSIONS: &[Extension] = &[Extension {
    name: "cloudflare:sockets",
    source: include_str!("sockets.js"),
    globals: &[],
    natives: register,
}];

struct OpenSocket {
    socket: Box<dyn Socket>,
    buffer: Vec<u8>,
    _memory: Reservation,
}

/// A new connection as `[resource, remoteAddress]`.
struct Opened(Box<dyn Socket>);

impl<'js> IntoJs<'js> for Opened {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        let address = self.0.remote_address().map(|address| address.to_string());
        let resource = Resource::new(OpenSocket {
            socket: self.0,
            buffer: vec![0; READ_BYTES],
            _memory: Reservation::new(READ_BYTES),
        });
        List((resource, address)).into_js(ctx)
    }
}

fn register(native: &Object<'_>) -> Result<()> {
    native.set("connect", Func::from(connect))?;
    native.set("startTls", Func::from(start_tls))?;
    native.set("read", Func::from(read))?;
    native.set("write", Func::from(write))?;
    native.set("shutdown", Func::from(shutdown))?;
    native.set("current", Func::from(connection::current))?;
    native.set("release", Func::from(|resource: Resource| drop(resource.take())))
}

fn connect(address: Text, callback: Function<'_>) -> Result<u64> {
    let outbound = scope::outbound(callback.ctx())?;
    scope::spawn(callback, async move { outbound.connect(&address.0).await.map(Opened) })
}

/// Takes the connection out of `resource`, and passes a new resource to the callback.
fn start_tls(resource: Resource, server_name: Option<String>, callback: Function<'_>) -> Result<u64> {
    let open = resource.take().and_then(|any| any.downcast::<OpenSocket>().ok());
    scope::spawn(callback, async move {
        let open = open.ok_or_else(|| NetworkError(CLOSED.into()))?;
        open.socket.start_tls(server_name).await.map(Opened)
    })
}

/// Polls an operation on a socket until it completes, and passes its result to the callback.
fn perform<T: for<'js> IntoJs<'js> + 'static>(
    resource: Resource,
    callback: Function<'_>,
    mut operation: impl FnMut(&mut OpenSocket, &mut Context<'_>) -> Poll<io::Result<T>> + 'static,
) -> Result<u64> {
    let future = poll_fn(
        move |cx| match resource.with(|open: &mut OpenSocket| operation(open, cx)) {
            Some(poll) => poll.map_err(|error| NetworkError(format!("Network connection lost: {error}"))),
            None => Poll::Ready(Err(NetworkError(CLOSED.into()))),
        },
    );
    scope::spawn(callback, future)
}

/// Reads a chunk, or nothing at the end.
fn read(resource: Resource, callback: Function<'_>) -> Result<u64> {
    perform(resource, callback, |open, cx| {
        let count = ready!(Pin::new(&mut open.socket).poll_read(cx, &mut open.buffer))?;
        Poll::Ready(Ok((count > 0).then(|| Binary(open.buffer[..count].to_vec()))))
    })
}

fn write(resource: Resource, data: Binary, callback: Function<'_>) -> Result<u64> {
    let memory = Reservation::new(data.0.len());
    let mut written = 0;
    perform(resource, callback, move |open, cx| {
        let _memory = &memory;
        while written < data.0.len() {
            match ready!(Pin::new(&mut open.socket).poll_write(cx, &data.0[written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => written += count,
            }
        }
        Pin::new(&mut open.socket).poll_flush(cx)
    })
}

fn shutdown(resource: Resource, callback: Function<'_>) -> Result<u64> {
    perform(resource, callback, |open, cx| Pin::new(&mut open.socket).poll_close(cx))
}
