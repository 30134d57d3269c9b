//! The calls of a Worker that come from another Worker or from a cron trigger.

use std::{sync::Arc, time::SystemTime};

use bytes::Bytes;
use futures::{channel::mpsc, future::BoxFuture};

use crate::{Body, Handler, Outbound, Request};

/// A call of a Worker, other than a request for its default export.
#[derive(Debug)]
pub enum Event {
    /// A request for the `fetch` method of an entrypoint.
    Fetch(Entrypoint, Request),
    /// One RPC call, and the later calls of the stubs that it passes. It lasts until the caller drops its end.
    Rpc(Entrypoint, RpcChannel),
    /// A run of the `scheduled` handler. The empty response follows the handler and its `waitUntil` tasks.
    Scheduled {
        /// The trigger's expression.
        cron: String,
        /// The time at which the trigger was due.
        time: SystemTime,
    },
}

/// The export that a service binding selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entrypoint {
    /// The name of the export.
    pub name: String,
    /// The value of `ctx.props` as JSON, if the binding sets it.
    pub props: Option<String>,
}

impl Entrypoint {
    /// Creates an entrypoint. Without a name, it is the default export.
    pub fn new(name: Option<&str>, props: Option<String>) -> Self {
        let name = name.unwrap_or("default").to_owned();
        Entrypoint { name, props }
    }

    /// Returns whether its requests are ordinary ones, for [`Handler::fetch`].
    pub fn is_plain(&self) -> bool {
        self.name == "default" && self.props.is_none()
    }
}

/// A message between two runtimes. The host does not interpret it.
#[derive(Debug)]
pub struct RpcMessage {
    /// The serialized call or result.
    pub data: Bytes,
    /// The streams that `data` refers to by index.
    pub bodies: Vec<Body>,
}

impl RpcMessage {
    /// Creates a message from its fields.
    pub fn new(data: Bytes, bodies: Vec<Body>) -> Self {
        RpcMessage { data, bodies }
    }
}

/// One end of an RPC session. A runtime counts the messages that it has queued towards its own memory limit.
#[derive(Debug)]
pub struct RpcChannel {
    /// The messages for the other end.
    pub sender: mpsc::UnboundedSender<RpcMessage>,
    /// The messages from the other end.
    pub receiver: mpsc::UnboundedReceiver<RpcMessage>,
}

impl RpcChannel {
    /// Returns two connected ends.
    pub fn pair() -> (RpcChannel, RpcChannel) {
        let (to_callee, from_caller) = mpsc::unbounded();
        let (to_caller, from_callee) = mpsc::unbounded();
        let end = |sender, receiver| RpcChannel { sender, receiver };
        (end(to_callee, from_callee), end(to_caller, from_caller))
    }
}

/// The Worker at the far end of a service binding, for one call.
pub struct Callee {
    /// The Worker.
    pub handler: Arc<dyn Handler>,
    /// Its own network. It does not inherit the destinations that its caller may reach.
    pub outbound: Arc<dyn Outbound>,
    /// Completes when the host stops or replaces it, as [`crate::Upgrade::stopping`] does.
    pub stopping: BoxFuture<'static, ()>,
}

impl Callee {
    /// Creates a callee from its fields.
    pub fn new(handler: Arc<dyn Handler>, outbound: Arc<dyn Outbound>, stopping: BoxFuture<'static, ()>) -> Self {
        Callee {
            handler,
            outbound,
            stopping,
        }
    }
}
