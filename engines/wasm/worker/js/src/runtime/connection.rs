//! The bond between a WebSocket's connection and the request that owns it.

use std::{mem, rc::Rc, time::Duration};

use super::scope::{STATE, Scope};

impl Scope {
    /// Returns the CPU time that counts against the next turn.
    pub(super) fn charged_cpu(&self) -> Duration {
        if self.connections.get().is_some_and(|count| Rc::strong_count(count) > 1) {
            Duration::ZERO
        } else {
            self.cpu
        }
    }
}

/// Marks the running request as having an open WebSocket, until this is dropped.
pub(crate) struct ConnectionGuard {
    pub(crate) owner: u64,
    _count: Option<Rc<()>>,
}

impl ConnectionGuard {
    pub(crate) fn new() -> Self {
        STATE.with_borrow(|state| ConnectionGuard {
            owner: state.current,
            _count: state
                .scopes
                .get(&state.current)
                .map(|scope| scope.connections.get_or_init(Rc::default).clone()),
        })
    }
}

/// Returns the ID of the running scope.
pub(crate) fn current() -> u64 {
    STATE.with_borrow(|state| state.current)
}

pub(crate) fn is_alive(id: u64) -> bool {
    STATE.with_borrow(|state| state.scopes.contains_key(&id))
}

/// Runs `work` so that request `id` owns the operations and resources that it creates, whichever request is running.
pub(crate) fn on_behalf_of<T>(id: u64, work: impl FnOnce() -> T) -> T {
    let running = STATE.with_borrow_mut(|state| mem::replace(&mut state.current, id));
    let result = work();
    STATE.with_borrow_mut(|state| state.current = running);
    result
}

/// Returns a future that completes when the Worker is reloaded or dropped.
pub(crate) fn unloaded() -> impl Future<Output = ()> {
    let mut closed = STATE.with_borrow(|state| state.inbox.closed.subscribe());
    async move { drop(closed.wait_for(|is_closed| *is_closed).await) }
}
