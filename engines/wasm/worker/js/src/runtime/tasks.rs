//! Scopes of Durable Objects, their input gates, and the tasks that carry calls between scopes.
//!
//! An object's scope lasts until it is closed, and each of its turns may use the whole CPU limit. Storage calls are
//! synchronous, so no other event can come between them. Only a critical section, such as `blockConcurrencyWhile`,
//! spans several turns. It holds back incoming events and the operations that were started before it.

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use qd_worker_model::{Callee, Connecting, NetworkError, Outbound, Request, Response};
use rquickjs::{Function, Object, Persistent, Result, function::Func};

use super::{
    inbox::Inbox,
    scope::{self, FIRST_OBJECT, STATE, Scope, State, Trigger},
};

/// The network of an object, which outlives the requests.
struct ObjectOutbound {
    inbox: Arc<Inbox>,
    /// The network of the request that created the object, if the host has supplied none.
    fallback: Option<Arc<dyn Outbound>>,
}

type Sending<T = Response> = BoxFuture<'static, std::result::Result<T, NetworkError>>;

impl Outbound for ObjectOutbound {
    fn fetch(&self, request: Request) -> Sending {
        self.defer(request, |outbound, request| outbound.fetch(request))
    }

    fn open_websocket(&self, request: Request) -> Sending {
        self.defer(request, |outbound, request| outbound.open_websocket(request))
    }

    fn connect(&self, address: &str) -> Connecting {
        self.defer(address.to_owned(), |outbound, address| outbound.connect(&address))
    }

    fn find_service(&self, name: &str) -> Sending<Callee> {
        self.defer(name.to_owned(), |outbound, name| outbound.find_service(&name))
    }
}

impl ObjectOutbound {
    fn defer<R: Send + 'static, T: 'static>(&self, request: R, send: fn(&dyn Outbound, R) -> Sending<T>) -> Sending<T> {
        let outbound = self.inbox.outbound().or_else(|| self.fallback.clone());
        // The future is first polled after the turn's writes are committed.
        async move {
            let missing = || NetworkError("cannot fetch: the Worker has no network".into());
            let sending = send(&*outbound.ok_or_else(missing)?, request);
            sending.await
        }
        .boxed()
    }
}

pub(crate) fn register(native: &Object<'_>) -> Result<()> {
    native.set("current", Func::from(|| STATE.with_borrow(|state| state.current)))?;
    native.set("openScope", Func::from(open_scope))?;
    native.set(
        "closeScope",
        Func::from(|id: u64| STATE.with_borrow_mut(|state| state.remove_scope(id))),
    )?;
    native.set("countOperations", Func::from(count_operations))?;
    native.set("post", Func::from(post))?;
    native.set("postCall", Func::from(post_call))?;
    native.set("suspend", Func::from(suspend))?;
    native.set(
        "resume",
        Func::from(|id: u64| STATE.with_borrow_mut(|state| state.ready.push_back(id))),
    )?;
    native.set("queueSection", Func::from(queue_section))?;
    native.set("enterSection", Func::from(enter_section))?;
    native.set("leaveSection", Func::from(leave_section))?;
    native.set("atTurnEnd", Func::from(at_turn_end))
}

fn open_scope() -> u64 {
    STATE.with_borrow_mut(|state| {
        let creator = state.scopes.get(&state.current);
        let outbound = ObjectOutbound {
            inbox: state.inbox.clone(),
            fallback: creator
                .filter(|_| state.inbox.outbound().is_none())
                .map(|scope| scope.outbound.clone()),
        };
        state.last_id += 1;
        state.object_count += 1;
        let id = FIRST_OBJECT + state.last_id;
        state.scopes.insert(id, Scope::new(false, Arc::new(outbound)));
        id
    })
}

/// Returns the number of a scope's pending operations, or nothing if it has ended.
fn count_operations(id: u64) -> Option<usize> {
    STATE.with_borrow(|state| {
        let scope = state.scopes.get(&id)?;
        Some(scope.operations.len() + scope.streams.len() + scope.background as usize)
    })
}

/// Queues an event that has no caller, such as an alarm. It starts a new chain of calls.
fn post(owner: u64, callback: Function<'_>) -> Result<()> {
    let id = post_call(owner, callback)?;
    STATE.with_borrow_mut(|state| {
        if let Some(operation) = state.operations.get_mut(&id) {
            operation.depth = 1;
        }
    });
    Ok(())
}

/// Queues a call from the running scope, which continues its chain of calls.
fn post_call(owner: u64, callback: Function<'_>) -> Result<u64> {
    scope::add_operation_to(owner, callback, None, false, |state, id| {
        state.ready.push_back(id);
        Trigger::Event
    })
}

/// Returns an operation of the running scope that waits for `resume`.
fn suspend(callback: Function<'_>) -> Result<u64> {
    scope::add_operation(callback, None, false, |_, _| Trigger::Task)
}

/// Queues a task that runs before any other event, unless an enclosing critical section holds it back.
fn queue_section(owner: u64, callback: Function<'_>) -> Result<()> {
    scope::add_operation_to(owner, callback, None, false, |state, id| {
        state.urgent.push_back(id);
        Trigger::Section
    })
    .map(drop)
}

/// Starts a critical section of the running scope, and returns its barrier.
fn enter_section() -> u64 {
    STATE.with_borrow_mut(|state| {
        state.last_id += 1;
        if let Some(scope) = state.scopes.get_mut(&state.current) {
            scope.barriers.push(state.last_id);
        }
        state.last_id
    })
}

/// Ends a critical section, and queues the operations that it has held back before all others.
fn leave_section(owner: u64, barrier: u64) {
    STATE.with_borrow_mut(|state| {
        let Some(scope) = state.scopes.get_mut(&owner) else {
            return;
        };
        scope.barriers.retain(|other| *other != barrier);
        for id in scope.held.drain(..).rev() {
            match state.operations.get(&id).map(|operation| &operation.trigger) {
                Some(Trigger::Section) => state.urgent.push_front(id),
                _ => state.ready.push_front(id),
            }
        }
    });
}

/// Sets the function that is called when the promise jobs of this turn have run.
fn at_turn_end(callback: Function<'_>) {
    let callback = Persistent::save(&callback.ctx().clone(), callback);
    STATE.with_borrow_mut(|state| state.turn_end = Some(callback));
}

impl State {
    /// Holds back an operation and returns true if its owner's input gate is closed to it.
    pub(super) fn hold(&mut self, id: u64) -> bool {
        let Some(operation) = self.operations.get(&id).filter(|o| o.owner >= FIRST_OBJECT) else {
            return false;
        };
        let Some(scope) = self.scopes.get_mut(&operation.owner) else {
            return false;
        };
        let is_event = matches!(operation.trigger, Trigger::Event);
        let is_held = scope.barriers.last().is_some_and(|barrier| is_event || id < *barrier);
        if is_held {
            scope.held.push(id);
            if let Trigger::Timer(deadline) = operation.trigger {
                self.timers.remove(&(deadline, id));
            }
        }
        is_held
    }
}
