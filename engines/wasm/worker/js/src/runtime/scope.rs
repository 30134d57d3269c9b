//! Requests in flight and the timers and futures that they own.
//!
//! Every entry into JavaScript belongs to one request's scope, which is charged its CPU time and owns the operations
//! that it starts. The state is never borrowed while JavaScript runs.

use std::{
    any::Any,
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::{Rc, Weak},
    sync::Arc,
    task::Waker,
    time::{Duration, Instant},
};

use futures::{FutureExt, future::LocalBoxFuture};
use qd_worker_model::{HandlerError, NetworkError, Outbound, Response};
use rquickjs::{
    Class, Ctx, Exception, FromJs, Function, IntoJs, JsLifetime, Persistent, Result, Value,
    class::{JsClass, Readable, Trace, Tracer},
    function::{Constructor, Opt},
};

use super::{
    Reservation,
    inbox::{Inbox, Phase, Replies},
    is_over_limit,
    watchdog::with_replies,
};

/// The approximate native size of an operation or a resource.
const OVERHEAD_BYTES: usize = 512;
/// The scopes of Durable Objects have IDs from here, and those of requests below.
pub(super) const FIRST_OBJECT: u64 = 1 << 52;

pub(super) type Callback = Persistent<Function<'static>>;
pub(super) type Completion = Box<dyn for<'js> FnOnce(&Ctx<'js>) -> Result<Value<'js>>>;
type Slot = RefCell<Option<Box<dyn Any>>>;

pub(super) struct Scope {
    /// True until the request has a result or its client is gone.
    pub(super) is_pending: bool,
    pub(super) outbound: Arc<dyn Outbound>,
    pub(super) cpu: Duration,
    /// Has a further reference for each open WebSocket. With one, the CPU limit applies to each turn.
    pub(super) connections: OnceCell<Rc<()>>,
    /// The number of pending `waitUntil` promises.
    pub(super) background: u32,
    /// Operations that will call JavaScript.
    pub(super) operations: BTreeSet<u64>,
    /// For each body that JavaScript is producing, the operation that waits for its consumer to leave.
    pub(super) streams: BTreeSet<u64>,
    /// The deadline for background work.
    pub(super) expires: Option<Instant>,
    /// A resource that only the reactions of the handler's promise refer to. Without them it can never settle.
    pub(super) watch: Option<Weak<Slot>>,
    pub(super) resources: Vec<Weak<Slot>>,
    /// For each open critical section of an object, the last ID before it.
    pub(super) barriers: Vec<u64>,
    /// The operations that wait for a critical section to end.
    pub(super) held: Vec<u64>,
}

impl Scope {
    pub(super) fn new(is_pending: bool, outbound: Arc<dyn Outbound>) -> Self {
        Scope {
            is_pending,
            outbound,
            cpu: Duration::ZERO,
            connections: OnceCell::new(),
            background: 0,
            operations: BTreeSet::new(),
            streams: BTreeSet::new(),
            expires: None,
            watch: None,
            resources: Vec::new(),
            barriers: Vec::new(),
            held: Vec::new(),
        }
    }

    /// Returns whether a response or a body is still expected.
    pub(super) fn has_client(&self) -> bool {
        self.is_pending || !self.streams.is_empty()
    }
}

pub(super) enum Trigger {
    Timer(Instant),
    Future(LocalBoxFuture<'static, Completion>, Waker),
    /// A call from another scope.
    Event,
    /// The result of a call to another scope.
    Task,
    /// The start of a critical section.
    Section,
}

pub(super) struct Operation {
    pub(super) owner: u64,
    pub(super) callback: Callback,
    pub(super) trigger: Trigger,
    /// The [`depth`] of the turn that started it.
    pub(super) depth: usize,
    _memory: Reservation,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) inbox: Arc<Inbox>,
    pub(super) scopes: BTreeMap<u64, Scope>,
    pub(super) operations: BTreeMap<u64, Operation>,
    pub(super) timers: BTreeSet<(Instant, u64)>,
    /// The operations that can run now.
    pub(super) ready: VecDeque<u64>,
    /// The starts of critical sections, which run before anything else.
    pub(super) urgent: VecDeque<u64>,
    /// The function that commits the writes of the running turn.
    pub(super) turn_end: Option<Callback>,
    /// The number of `scopes` that belong to Durable Objects.
    pub(super) object_count: usize,
    /// The scope of the running turn; 0 while the script loads.
    pub(super) current: u64,
    /// The depth of the running operation. An object serves many chains of calls at once, so its scope has none.
    operation_depth: usize,
    /// IDs are never reused, not even by the thread's next isolate.
    pub(super) last_id: u64,
}

thread_local! {
    pub(super) static STATE: RefCell<State> = RefCell::default();
}

impl State {
    fn depth(&self) -> usize {
        match self.scopes.get(&self.current) {
            Some(request) if self.current < FIRST_OBJECT => request.outbound.depth(),
            _ => self.operation_depth.max(1),
        }
    }

    /// Removes an operation whose callback is about to run.
    pub(super) fn start_operation(&mut self, id: u64) -> Option<Operation> {
        let operation = self.remove_operation(id)?;
        self.operation_depth = operation.depth;
        Some(operation)
    }

    pub(super) fn remove_operation(&mut self, id: u64) -> Option<Operation> {
        let operation = self.operations.remove(&id)?;
        if let Trigger::Timer(deadline) = operation.trigger {
            self.timers.remove(&(deadline, id));
        }
        if let Some(scope) = self.scopes.get_mut(&operation.owner) {
            scope.operations.remove(&id);
            scope.streams.remove(&id);
        }
        Some(operation)
    }

    /// Cancels a scope's operations and closes its resources.
    pub(super) fn remove_scope(&mut self, id: u64) {
        let Some(scope) = self.scopes.remove(&id) else { return };
        with_replies(|replies| replies.remove(id));
        self.object_count -= usize::from(id >= FIRST_OBJECT);
        for &operation in scope.operations.iter().chain(&scope.streams) {
            self.remove_operation(operation);
        }
        for slot in scope.resources.iter().filter_map(Weak::upgrade) {
            slot.take();
        }
    }

    pub(super) fn settle(&mut self, id: u64, result: std::result::Result<Response, HandlerError>) {
        if let Some(scope) = self.scopes.get_mut(&id) {
            scope.is_pending = false;
            with_replies(|replies| replies.settle(id, result));
        }
    }
}

/// Sends the results of the batch.
pub(crate) fn flush() {
    with_replies(Replies::flush);
}

/// Sets the result of a request, unless it has one or a limit is exceeded.
pub(crate) fn respond(id: u64, result: std::result::Result<Response, HandlerError>) {
    if !is_over_limit() {
        STATE.with_borrow_mut(|state| state.settle(id, result));
    }
}

/// Returns whether a request has no result yet.
pub(crate) fn is_pending(id: u64) -> bool {
    STATE.with_borrow(|state| state.scopes.get(&id).is_some_and(|scope| scope.is_pending))
}

/// Counts a `waitUntil` promise of request `id`, or of the running one if that has ended. Returns the ID that it used.
pub(crate) fn add_background(id: u64, change: i32) -> u64 {
    STATE.with_borrow_mut(|state| {
        let id = if change > 0 && !state.scopes.contains_key(&id) {
            state.current
        } else {
            id
        };
        if let Some(scope) = state.scopes.get_mut(&id) {
            scope.background = scope.background.saturating_add_signed(change);
        }
        id
    })
}

fn outside_request(ctx: &Ctx<'_>) -> rquickjs::Error {
    Exception::throw_message(
        ctx,
        "Disallowed operation called within global scope: use fetch and timers in a handler",
    )
}

/// Returns the network of the running request, unless a limit is exceeded.
pub(crate) fn outbound(ctx: &Ctx<'_>) -> Result<Arc<dyn Outbound>> {
    if is_over_limit() {
        return Err(Exception::throw_internal(ctx, "interrupted"));
    }
    let outbound = STATE.with_borrow(|state| Some(state.scopes.get(&state.current)?.outbound.clone()));
    outbound.ok_or_else(|| outside_request(ctx))
}

/// Returns the running turn's position in its chain of calls between Workers, from 1.
pub(crate) fn depth() -> usize {
    STATE.with_borrow(State::depth)
}

pub(super) fn add_operation(
    callback: Function<'_>,
    id: Option<u64>,
    is_stream: bool,
    trigger: impl FnOnce(&mut State, u64) -> Trigger,
) -> Result<u64> {
    let owner = STATE.with_borrow(|state| state.current);
    add_operation_to(owner, callback, id, is_stream, trigger)
}

pub(super) fn add_operation_to(
    owner: u64,
    callback: Function<'_>,
    id: Option<u64>,
    is_stream: bool,
    trigger: impl FnOnce(&mut State, u64) -> Trigger,
) -> Result<u64> {
    let ctx = callback.ctx().clone();
    let callback = Persistent::save(&ctx, callback);
    let id = STATE.with_borrow_mut(|state| {
        state.last_id += 1;
        let id = id.unwrap_or(state.last_id);
        let scope = state.scopes.get_mut(&owner)?;
        if is_stream {
            &mut scope.streams
        } else {
            &mut scope.operations
        }
        .insert(id);
        let trigger = trigger(state, id);
        let depth = state.depth();
        state.operations.insert(
            id,
            Operation {
                owner,
                callback,
                trigger,
                depth,
                _memory: Reservation::new(OVERHEAD_BYTES),
            },
        );
        Some(id)
    });
    id.ok_or_else(|| outside_request(&ctx))
}

/// Starts a timer. An interval passes the `id` of its previous run.
pub(super) fn start_timer(callback: Function<'_>, milliseconds: u32, id: Opt<u64>) -> Result<u64> {
    let deadline = Instant::now() + Duration::from_millis(milliseconds.into());
    add_operation(callback, id.0, false, |state, id| {
        state.timers.insert((deadline, id));
        Trigger::Timer(deadline)
    })
}

fn add_future(callback: Function<'_>, is_stream: bool, future: LocalBoxFuture<'static, Completion>) -> Result<u64> {
    add_operation(callback, None, is_stream, |state, id| {
        let waker = state.inbox.waker(id);
        waker.wake_by_ref();
        Trigger::Future(future, waker)
    })
}

/// Runs a future and calls `callback(true, value)` or `callback(false, error)`. Returns the ID for [`cancel`].
pub(crate) fn spawn<T: for<'js> IntoJs<'js> + 'static>(
    callback: Function<'_>,
    future: impl Future<Output = std::result::Result<T, NetworkError>> + 'static,
) -> Result<u64> {
    let complete = |result: std::result::Result<T, NetworkError>| -> Completion {
        Box::new(|ctx| {
            result
                .map_err(|error| Exception::throw_type(ctx, &error.0))?
                .into_js(ctx)
        })
    };
    add_future(callback, false, future.map(complete).boxed_local())
}

/// Keeps the running request alive for a body that it produces, until it is cancelled or `closed` completes.
pub(crate) fn hold_stream(callback: Function<'_>, closed: impl Future<Output = ()> + 'static) -> Result<u64> {
    add_future(
        callback,
        true,
        closed
            .map(|()| -> Completion { Box::new(|ctx| ().into_js(ctx)) })
            .boxed_local(),
    )
}

/// Drops an operation without calling its callback.
pub(crate) fn cancel(id: u64) {
    drop(STATE.with_borrow_mut(|state| state.remove_operation(id)));
}

/// Cancels an operation only if it is a timer, because Workers choose the ID.
pub(super) fn cancel_timer(id: u64) {
    if STATE.with_borrow(|state| {
        state
            .operations
            .get(&id)
            .is_some_and(|o| matches!(o.trigger, Trigger::Timer(_)))
    }) {
        cancel(id);
    }
}

/// Returns the resource for [`Scope::watch`].
pub(crate) fn watch(id: u64) -> Resource {
    let slot = Rc::default();
    STATE.with_borrow_mut(|state| {
        state
            .scopes
            .get_mut(&id)
            .map(|scope| scope.watch = Some(Rc::downgrade(&slot)))
    });
    Resource(slot)
}

/// A native value in JavaScript's hands. It is dropped with the last reference or with its request, if that is earlier.
#[derive(Clone)]
pub(crate) struct Resource(Rc<Slot>);

impl Resource {
    pub(crate) fn new(value: impl Any) -> Self {
        let slot: Rc<Slot> = Rc::new(RefCell::new(Some(Box::new(value))));
        STATE.with_borrow_mut(|state| {
            let Some(scope) = state.scopes.get_mut(&state.current) else {
                return;
            };
            if scope.resources.len() == scope.resources.capacity() {
                scope.resources.retain(|slot| slot.strong_count() > 0);
                scope.resources.reserve(scope.resources.len());
            }
            scope.resources.push(Rc::downgrade(&slot));
        });
        Resource(slot)
    }

    pub(crate) fn with<T: Any, R>(&self, f: impl FnOnce(&mut T) -> R) -> Option<R> {
        self.0.borrow_mut().as_mut()?.downcast_mut().map(f)
    }

    pub(crate) fn take(&self) -> Option<Box<dyn Any>> {
        self.0.take()
    }
}

impl<'js> Trace<'js> for Resource {
    fn trace<'a>(&self, _: Tracer<'a, 'js>) {}
}

// SAFETY: the type has no lifetime parameter and holds no JavaScript value.
#[allow(unsafe_code)]
unsafe impl JsLifetime<'_> for Resource {
    type Changed<'to> = Resource;
}

impl<'js> JsClass<'js> for Resource {
    const NAME: &'static str = "Resource";
    type Mutable = Readable;

    fn constructor(_: &Ctx<'js>) -> Result<Option<Constructor<'js>>> {
        Ok(None)
    }
}

impl<'js> IntoJs<'js> for Resource {
    fn into_js(self, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        Class::instance(ctx.clone(), self).map(Class::into_value)
    }
}

impl<'js> FromJs<'js> for Resource {
    fn from_js(_: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        Ok(Class::<Resource>::from_value(&value)?.borrow().clone())
    }
}

/// Returns whether the host has replaced or dropped this thread's Worker.
pub(crate) fn is_retired() -> bool {
    STATE.with_borrow(|state| state.inbox.phase() == Phase::Retired)
}

/// Returns whether a connected client waits for the response to a request that this isolate has started.
pub(crate) fn has_waiting_client() -> bool {
    with_replies(|replies| replies.has_waiting_client())
}
