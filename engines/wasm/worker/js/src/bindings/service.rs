//! The calling side of service bindings, and of the binding for static assets.

use std::sync::Arc;

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, pending},
    stream,
};
use parking_lot::Mutex;
use qd_worker_model::{
    Body, Callee, Connecting, Entrypoint, Event, Handler, HandlerError, NetworkError, Outbound, Request, Response,
    RpcChannel, Upgrade,
};
use rquickjs::{Ctx, Function, Object, Result, Value, function::Func};

use super::session;
use crate::runtime::{Text, scope};

/// The longest chain of calls between Workers, including the first Worker. Cloudflare allows as many.
const MAX_DEPTH: usize = 32;

pub(super) type Reply = BoxFuture<'static, std::result::Result<Response, NetworkError>>;
type Finding = BoxFuture<'static, std::result::Result<Callee, NetworkError>>;

/// The receiver of a binding's requests. Two are equal if they have the same handler.
#[derive(Clone)]
pub struct Service(Arc<dyn Handler>);

impl Service {
    /// Creates a service. The handler is called on the Worker's thread, with the network of the calling request.
    pub fn new(handler: Arc<dyn Handler>) -> Self {
        Service(handler)
    }
}

impl PartialEq for Service {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Service {}

/// The destination of a binding's calls.
#[derive(Clone)]
pub(super) enum Target {
    /// A part of the Worker's own project.
    Own(Service),
    /// Another Worker, which the host finds by this name for each call.
    Named(String),
}

/// A binding in place of the network, for one call.
#[derive(Clone)]
struct Connection {
    target: Target,
    entrypoint: Entrypoint,
    /// The caller's network.
    network: Arc<dyn Outbound>,
    /// The caller's position in the chain of calls.
    depth: usize,
}

impl Connection {
    /// Returns the callee, and its position in the chain of calls.
    async fn find(&self) -> std::result::Result<(Callee, usize), NetworkError> {
        let depth = self.depth;
        match &self.target {
            Target::Own(Service(handler)) => {
                let callee = Callee::new(Arc::clone(handler), Arc::clone(&self.network), pending().boxed());
                Ok((callee, depth))
            }
            Target::Named(name) if depth >= MAX_DEPTH => Err(NetworkError(format!(
                "cannot call the Worker `{name}`: subrequest depth limit exceeded ({MAX_DEPTH} Workers in a chain)"
            ))),
            Target::Named(name) => Ok((self.network.find_service(name).await?, depth + 1)),
        }
    }

    /// Calls the target. `frames` are those that the caller sends on a WebSocket.
    async fn call(self, event: Event, frames: Option<Body>) -> std::result::Result<Response, NetworkError> {
        let (callee, depth) = self.find().await?;
        let upgrade = frames.map(|frames| match frames {
            Body::Stream { chunks, .. } => Upgrade::new(chunks, callee.stopping),
            _ => Upgrade::new(stream::empty().boxed(), callee.stopping),
        });
        let network = Arc::new(CalleeNetwork {
            network: callee.outbound,
            depth,
            upgrade: Mutex::new(upgrade),
        });
        let response = match event {
            Event::Fetch(entrypoint, request) if entrypoint.is_plain() => callee.handler.fetch(request, network),
            event => callee.handler.invoke(event, network),
        };
        response.await.map_err(|error| self.failure(error))
    }

    fn failure(&self, error: HandlerError) -> NetworkError {
        NetworkError(match &self.target {
            Target::Own(_) => error.to_string(),
            Target::Named(name) => format!("the call of the Worker `{name}` failed: {error}"),
        })
    }
}

impl Outbound for Connection {
    fn fetch(&self, mut request: Request) -> Reply {
        let length = match &request.body {
            Body::Empty => None,
            Body::Full(data) => Some(data.len() as u64),
            Body::Stream { length, .. } => *length,
        };
        if let Some(length) = length {
            request
                .headers
                .push(("content-length".into(), length.to_string().into()));
        }
        let event = Event::Fetch(self.entrypoint.clone(), request);
        self.clone().call(event, None).boxed()
    }

    fn open_websocket(&self, mut request: Request) -> Reply {
        let frames = std::mem::take(&mut request.body);
        let event = Event::Fetch(self.entrypoint.clone(), request);
        self.clone().call(event, Some(frames)).boxed()
    }
}

/// The network of a called Worker. Its client is the caller, and not the caller's own client.
struct CalleeNetwork {
    network: Arc<dyn Outbound>,
    depth: usize,
    upgrade: Mutex<Option<Upgrade>>,
}

impl Outbound for CalleeNetwork {
    fn fetch(&self, request: Request) -> Reply {
        self.network.fetch(request)
    }

    fn open_websocket(&self, request: Request) -> Reply {
        self.network.open_websocket(request)
    }

    fn take_upgrade(&self) -> Option<Upgrade> {
        self.upgrade.lock().take()
    }

    fn connect(&self, address: &str) -> Connecting {
        self.network.connect(address)
    }

    fn find_service(&self, name: &str) -> Finding {
        self.network.find_service(name)
    }

    fn depth(&self) -> usize {
        self.depth
    }
}

/// Returns the object that `service.js` calls.
pub(super) fn natives<'js>(ctx: &Ctx<'js>, target: Target, entrypoint: Entrypoint) -> Result<Object<'js>> {
    let connect = move |ctx: &Ctx<'_>| -> Result<Connection> {
        Ok(Connection {
            target: target.clone(),
            entrypoint: entrypoint.clone(),
            network: scope::outbound(ctx)?,
            depth: scope::depth(),
        })
    };
    let (for_fetch, for_socket) = (connect.clone(), connect.clone());
    let fetch = move |method: String, url: Text, headers: Text, body: Value<'js>, callback: Function<'js>| {
        let connection = for_fetch(callback.ctx())?;
        crate::fetch::send(Arc::new(connection), method, url, headers, body, callback)
    };
    let open = move |url: Text, headers: Text, callback: Function<'js>| {
        let connection = for_socket(callback.ctx())?;
        crate::socket::open_on(&connection, url, headers, callback)
    };
    let start_session = move |ctx: Ctx<'js>| -> Result<scope::Resource> {
        let connection = connect(&ctx)?;
        let (own, other) = RpcChannel::pair();
        let event = Event::Rpc(connection.entrypoint.clone(), other);
        Ok(session::resource(own, Some(connection.call(event, None).boxed())))
    };
    let natives = Object::new(ctx.clone())?;
    natives.set("fetch", Func::from(fetch))?;
    natives.set("open", Func::from(open))?;
    natives.set("startSession", Func::from(start_session))?;
    Ok(natives)
}
