//! Durable Objects, RPC and the module `cloudflare:workers`.
//!
//! Objects live in the Worker's own isolate, each in a scope of its own. The writes of a turn are one transaction,
//! which is committed before the turn's results, requests and messages leave.
//!
//! One runtime at a time owns the data. It takes the lock when its host activates it or an object is first called, and
//! releases it when it is retired.

use std::{cell::RefCell, path::PathBuf, sync::Arc};

use parking_lot::Mutex;
use rquickjs::{
    Array, ArrayBuffer, Ctx, Exception, FromJs, Function, IntoJs, Object, Result, Value, convert::List, function::Func,
};

use crate::storage::{Access, Error, ObjectKey, ObjectStore, Value as SqlValue};
use crate::{
    runtime::{Binary, Extension, Reservation, Text, is_over_limit, require, tasks, within_limits},
    socket::is_enabled,
};

/// The Durable Object classes of a Worker.
#[derive(Debug, Clone, Default)]
pub struct DurableConfig {
    /// The directory of the data, as for [`ObjectStore::try_lock`].
    pub dir: PathBuf,
    /// The name of the Worker, on which the IDs depend.
    pub worker: String,
    /// The classes, which the main module must export.
    pub classes: Vec<DurableClass>,
}

/// A class of Durable Objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DurableClass {
    /// The name of the export.
    pub name: String,
    /// The name on which the data and the IDs depend. It stays the same when the class is renamed.
    pub stored_as: String,
    /// Whether its objects may use `storage.sql`, `storage.kv` and `transactionSync`.
    pub has_sql: bool,
}

impl DurableClass {
    /// Creates a class that is stored under its own name.
    pub fn new(name: &str, has_sql: bool) -> Self {
        DurableClass {
            name: name.to_owned(),
            stored_as: name.to_owned(),
            has_sql,
        }
    }
}

const fn extension(name: &'static str, source: &'static str, natives: fn(&Object<'_>) -> Result<()>) -> Extension {
    Extension {
        name,
        source,
        globals: &[],
        natives,
    }
}

pub(crate) const EXTENSIONS: &[Extension] = &[
    extension("cloudflare:workers", include_str!("cloudflare/workers.js"), |_| Ok(())),
    extension("entrypoints", include_str!("entrypoints.js"), |_| Ok(())),
    extension("serialize", include_str!("serialize.js"), |native| {
        native.set("isEnabled", Func::from(is_enabled))
    }),
    extension("rpc", include_str!("rpc.js"), |native| {
        let reason = |status: u16| http::StatusCode::from_u16(status).ok()?.canonical_reason();
        native.set("reasonPhrase", Func::from(reason))?;
        tasks::register(native)
    }),
    extension("namespaces", include_str!("namespaces.js"), |native| {
        native.set("hmac", Func::from(hmac))
    }),
    extension("objects", include_str!("objects.js"), register),
    extension("storage", include_str!("storage.js"), register),
    extension("alarms", include_str!("alarms.js"), register),
    extension("hibernation", include_str!("hibernation.js"), |_| Ok(())),
];

thread_local! {
    static DIRECTORY: RefCell<PathBuf> = RefCell::default();
    static STORE: RefCell<StoreSlot> = RefCell::default();
}

/// The store, while a thread owns the data. It outlives an isolate that is replaced at once, and the supervisor takes
/// it from an abandoned thread.
pub(crate) type StoreSlot = Arc<Mutex<Option<ObjectStore>>>;

pub(crate) fn attach(slot: StoreSlot) {
    STORE.set(slot);
}

fn with_slot<T>(work: impl FnOnce(&mut Option<ObjectStore>) -> T) -> T {
    STORE.with_borrow(|slot| work(&mut slot.lock()))
}

fn register(native: &Object<'_>) -> Result<()> {
    tasks::register(native)?;
    native.set("isEnabled", Func::from(is_enabled))?;
    native.set("lock", Func::from(lock))?;
    native.set("unlock", Func::from(unlock))?;
    native.set("query", Func::from(query))?;
    native.set("commit", Func::from(commit))?;
    let close = |Key(key): Key| with_slot(|store| store.iter_mut().for_each(|store| store.close(&key)));
    native.set("close", Func::from(close))
}

/// Declares the classes to a new isolate. Returns the exports of `objects.js`, unless there are no classes.
pub(crate) fn configure<'js>(ctx: &Ctx<'js>, config: &DurableConfig) -> Result<Option<Object<'js>>> {
    if config.classes.is_empty() {
        return Ok(None);
    }
    DIRECTORY.set(config.dir.clone());
    let define: Function<'js> = require(ctx, "namespaces")?.get("defineClass")?;
    for class in &config.classes {
        let key = format!("{}-{}", config.worker, class.stored_as);
        let key = ring::digest::digest(&ring::digest::SHA256, key.as_bytes());
        let (name, stored_as) = (class.name.as_str(), class.stored_as.as_str());
        define.call::<_, ()>((name, stored_as, class.has_sql, Binary(key.as_ref().to_vec())))?;
    }
    require(ctx, "objects").map(Some)
}

/// Returns the value of a binding.
pub(crate) fn namespace<'js>(ctx: &Ctx<'js>, class: &str) -> Result<Value<'js>> {
    let create: Function<'js> = require(ctx, "namespaces")?.get("create")?;
    create.call((class,))
}

/// Rolls back the open transactions of an isolate that has ended.
pub(crate) fn roll_back() {
    with_slot(|store| store.iter_mut().for_each(ObjectStore::close_all));
}

/// Lets another runtime take over the data.
pub(crate) fn unlock() {
    drop(with_slot(Option::take));
}

/// Returns whether this thread owns the data.
pub(crate) fn is_owner() -> bool {
    with_slot(|store| store.is_some())
}

/// Takes over the data, or returns its directory if that has another owner.
fn lock(ctx: Ctx<'_>) -> Result<Option<String>> {
    let dir = DIRECTORY.with_borrow(PathBuf::clone);
    if !is_owner() {
        within_limits(|| ObjectStore::try_lock(&dir).map(|store| with_slot(|slot| *slot = store)))
            .map_err(|error| Exception::throw_message(&ctx, &error.to_string()))?;
    }
    Ok((!is_owner()).then(|| dir.display().to_string()))
}

fn hmac(key: Binary, data: Binary) -> Binary {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &key.0);
    Binary(ring::hmac::sign(&key, &data.0).as_ref().to_vec())
}

/// `[class, id]`, or null for the schedule of alarms.
struct Key(ObjectKey);

impl<'js> FromJs<'js> for Key {
    fn from_js(ctx: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        Ok(Key(match Option::<List<(String, String)>>::from_js(ctx, value)? {
            Some(List((class, id))) => ObjectKey::Object { class, id },
            None => ObjectKey::Schedule,
        }))
    }
}

/// A parameter or a cell. As in workerd, numbers are bound as `REAL`, and blobs are returned as `ArrayBuffer`s.
struct Cell(SqlValue);

impl<'js> FromJs<'js> for Cell {
    fn from_js(ctx: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        Ok(Cell(if value.is_string() {
            SqlValue::Text(Text::from_js(ctx, value)?.0)
        } else if value.is_object() {
            SqlValue::Blob(Binary::from_js(ctx, value)?.0)
        } else {
            value.as_number().map_or(SqlValue::Null, SqlValue::Real)
        }))
    }
}

impl<'js> IntoJs<'js> for Cell {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        match self.0 {
            SqlValue::Null => Ok(Value::new_null(ctx.clone())),
            SqlValue::Integer(number) => Ok(Value::new_number(ctx.clone(), number as f64)),
            SqlValue::Real(number) => Ok(Value::new_number(ctx.clone(), number)),
            SqlValue::Text(text) => text.into_js(ctx),
            SqlValue::Blob(bytes) => ArrayBuffer::new_copy(ctx.clone(), bytes).map(ArrayBuffer::into_value),
        }
    }
}

fn is_over_budget(bytes: usize) -> bool {
    let _reservation = Reservation::new(bytes);
    is_over_limit()
}

/// Returns `[columns, rows, changes]`, or `[message, isLost]` for an error. `access` is 0 for the Worker's SQL, 1 for
/// the runtime's reads and 2 for its writes.
fn query<'js>(ctx: Ctx<'js>, Key(key): Key, access: usize, sql: Text, values: Array<'js>) -> Result<Value<'js>> {
    let access = [Access::Worker, Access::Read, Access::Write][access.min(2)];
    let (mut params, mut reservations) = (Vec::new(), Vec::new());
    for value in values.iter() {
        let Cell(value) = value?;
        // The list can repeat one large value, and each is a copy.
        reservations.push(Reservation::new(match &value {
            SqlValue::Text(text) => text.len(),
            SqlValue::Blob(bytes) => bytes.len(),
            _ => size_of::<SqlValue>(),
        }));
        if is_over_limit() {
            return Err(Exception::throw_internal(&ctx, "interrupted"));
        }
        params.push(value);
    }
    match with_store(|store| store.query(&key, access, &sql.0, &params, is_over_budget)) {
        Ok(result) => {
            let cells = |row: Vec<SqlValue>| Vec::from_iter(row.into_iter().map(Cell));
            let rows = Vec::from_iter(result.rows.into_iter().map(cells));
            List((result.columns, rows, result.meta.changes as f64)).into_js(&ctx)
        }
        Err(error) => List((error.to_string(), matches!(error, Error::TransactionLost(_)))).into_js(&ctx),
    }
}

/// Returns the message of an error. A turn that has exceeded a limit is incomplete, and is never committed.
fn commit(Key(key): Key) -> Option<String> {
    let result = within_limits(|| with_store(|store| store.commit(&key)));
    result.err().map(|error| error.to_string())
}

fn with_store<T>(
    work: impl FnOnce(&mut ObjectStore) -> std::result::Result<T, Error>,
) -> std::result::Result<T, Error> {
    let closed = || Error::TransactionLost("the Durable Object's storage is closed".to_owned());
    with_slot(|store| work(store.as_mut().ok_or_else(closed)?))
}
