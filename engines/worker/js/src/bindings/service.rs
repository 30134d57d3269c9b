//! Bindings with a `fetch` method: static assets and services.

use std::sync::Arc;

use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use qd_worker_model::{Handler, NetworkError, Outbound, Request, Response};
use rquickjs::{Ctx, Function, Object, Result, Value, function::Func};

use crate::runtime::{Text, scope};

type Reply = BoxFuture<'static, std::result::Result<Response, NetworkError>>;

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

/// A service in place of the network.
struct Connection {
    handler: Arc<dyn Handler>,
    network: Arc<dyn Outbound>,
}

impl Outbound for Connection {
    fn fetch(&self, request: Request) -> Reply {
        let response = self
            .handler
            .fetch(request, Arc::new(Network(Arc::clone(&self.network))));
        response.map_err(|error| NetworkError(error.to_string())).boxed()
    }
}

/// The caller's network, without its client's connection. A service cannot accept a WebSocket.
struct Network(Arc<dyn Outbound>);

impl Outbound for Network {
    fn fetch(&self, request: Request) -> Reply {
        self.0.fetch(request)
    }

    fn open_websocket(&self, request: Request) -> Reply {
        self.0.open_websocket(request)
    }
}

/// Returns the object that `service.js` calls.
pub(super) fn natives<'js>(ctx: &Ctx<'js>, service: &Service) -> Result<Object<'js>> {
    let (natives, handler) = (Object::new(ctx.clone())?, Arc::clone(&service.0));
    let fetch = move |method: String, url: Text, headers: Text, body: Value<'js>, callback: Function<'js>| {
        let connection = Connection {
            handler: Arc::clone(&handler),
            network: scope::outbound(callback.ctx())?,
        };
        crate::fetch::send(Arc::new(connection), method, url, headers, body, callback)
    };
    natives.set("fetch", Func::from(fetch))?;
    Ok(natives)
}
