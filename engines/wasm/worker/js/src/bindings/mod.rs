//! The properties of `env`: variables, KV namespaces, D1 databases, services and Hyperdrive.
//!
//! Their time is waiting, not CPU time. KV calls are short and run on the isolate's thread. Each database has its own.

mod d1;
pub(crate) mod events;
mod kv;
mod queue;
mod service;
mod session;

use std::{
    any::Any,
    cell::{Cell, RefCell},
    path::{Path, PathBuf},
    rc::{Rc, Weak},
};

use qd_worker_model::Entrypoint;
use rquickjs::{Ctx, Function, IntoJs, Object, Result};

use crate::storage::KvNamespace;

pub use self::service::Service;
use self::{queue::QueryQueue, service::Target};
use crate::{
    WorkerConfig,
    runtime::{Extension, require, uncharged, within_limits},
};

/// A property of `env`.
#[derive(Clone, PartialEq, Eq)]
pub enum Binding {
    /// A string, such as a variable or a secret.
    Text(String),
    /// A value that is passed as JSON.
    Json(serde_json::Value),
    /// An object whose `fetch` method calls a handler.
    Service(Service),
    /// A stub for the Worker's own default export, with `fetch` and RPC. Each call is a request to this handler.
    OwnWorker(Service),
    /// A stub for an export of another Worker, with `fetch` and RPC.
    Worker {
        /// The argument of [`qd_worker_model::Outbound::find_service`].
        service: String,
        /// The export.
        entrypoint: Entrypoint,
    },
    /// A Hyperdrive binding, with the properties of this object. `host` and `port` are the address for its `connect`.
    Hyperdrive(serde_json::Value),
    /// A stub for one of the Worker's own exports, with `fetch` and RPC.
    Entrypoint {
        /// The name of the export.
        name: String,
        /// The value of its `ctx.props`.
        props: serde_json::Value,
    },
    /// A KV namespace. Its file is created on first use.
    Kv {
        /// The storage directory, as for [`crate::storage::KvNamespace::open`].
        dir: PathBuf,
        /// The ID of the namespace.
        id: String,
    },
    /// The namespace of a Durable Object class.
    DurableObject {
        /// The name of one of [`crate::DurableConfig::classes`].
        class: String,
    },
    /// A D1 database. Its file is created on first use.
    D1 {
        /// The storage directory, as for [`crate::storage::Database::open`].
        dir: PathBuf,
        /// The ID of the database.
        id: String,
    },
}

pub(crate) const EXTENSIONS: &[Extension] = &[
    Extension {
        name: "kv",
        source: include_str!("kv.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "service",
        source: include_str!("service.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "session",
        source: include_str!("session.js"),
        globals: &[],
        natives: session::register,
    },
    Extension {
        name: "service_events",
        source: include_str!("events.js"),
        globals: &[],
        natives: events::register,
    },
    Extension {
        name: "hyperdrive",
        source: include_str!("hyperdrive.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
    Extension {
        name: "d1",
        source: include_str!("d1.js"),
        globals: &[],
        natives: |_| Ok(()),
    },
];

thread_local! {
    /// Owns the connections of this thread's isolate, because a discarded isolate never drops its native functions.
    static CONNECTIONS: RefCell<Vec<Rc<dyn Any>>> = RefCell::default();
}

/// Creates the `env` of an isolate, and closes the connections of the thread's previous one.
pub(crate) fn create_env<'js>(ctx: &Ctx<'js>, config: &WorkerConfig) -> Result<Object<'js>> {
    CONNECTIONS.take();
    let env = Object::new(ctx.clone())?;
    let wrap = |extension, store: Object<'js>| {
        require(ctx, extension)?
            .get::<_, Function<'js>>("create")?
            .call((store,))
    };
    let stub = |target, entrypoint| -> Result<rquickjs::Value<'js>> {
        let create: Function<'js> = require(ctx, "service")?.get("createStub")?;
        create.call((service::natives(ctx, target, entrypoint)?,))
    };
    let plain = || Entrypoint::new(None, None);
    for (name, binding) in &config.bindings {
        let value = match binding {
            Binding::Service(target) => wrap("service", service::natives(ctx, Target::Own(target.clone()), plain())?)?,
            Binding::OwnWorker(target) => stub(Target::Own(target.clone()), plain())?,
            Binding::Worker { service, entrypoint } => stub(Target::Named(service.clone()), entrypoint.clone())?,
            Binding::Hyperdrive(fields) => wrap("hyperdrive", ctx.json_parse(fields.to_string())?.get()?)?,
            Binding::Entrypoint { name, props } => require(ctx, "entrypoints")?
                .get::<_, Function<'js>>("bind")?
                .call((name.as_str(), ctx.json_parse(props.to_string())?))?,
            Binding::Text(text) => text.as_str().into_js(ctx)?,
            Binding::DurableObject { class } => crate::durable::namespace(ctx, class)?,
            Binding::Json(json) => ctx.json_parse(json.to_string())?,
            Binding::Kv { dir, id } => wrap("kv", kv::natives(ctx, Store::new(dir, id, KvNamespace::open))?)?,
            Binding::D1 { dir, id } => {
                let queue = QueryQueue::new(dir.clone(), id.clone(), config.query_timeout);
                wrap("d1", d1::natives(ctx, owned_by_thread(queue))?)?
            }
        };
        env.set(name.as_str(), value)?;
    }
    Ok(env)
}

fn owned_by_thread<T: 'static>(connection: T) -> Weak<T> {
    let connection = Rc::new(connection);
    let weak = Rc::downgrade(&connection);
    CONNECTIONS.with_borrow_mut(|connections| connections.push(connection));
    weak
}

type StorageResult<T> = std::result::Result<T, crate::storage::Error>;

/// A connection that is opened on first use.
struct Store<T> {
    dir: PathBuf,
    id: String,
    open: fn(&Path, &str) -> StorageResult<T>,
    connection: Weak<Cell<Option<T>>>,
}

impl<T: 'static> Store<T> {
    fn new(dir: &Path, id: &str, open: fn(&Path, &str) -> StorageResult<T>) -> Rc<Self> {
        Rc::new(Store {
            dir: dir.to_owned(),
            id: id.to_owned(),
            open,
            connection: owned_by_thread(Cell::new(None)),
        })
    }

    fn with<R>(&self, operation: impl FnOnce(&mut T) -> StorageResult<R>) -> StorageResult<R> {
        let slot = self.connection.upgrade().unwrap_or_default();
        let call = || {
            let mut connection = slot.take().map_or_else(|| (self.open)(&self.dir, &self.id), Ok)?;
            let result = operation(&mut connection);
            slot.set(Some(connection));
            result
        };
        within_limits(|| uncharged(call))
    }
}
