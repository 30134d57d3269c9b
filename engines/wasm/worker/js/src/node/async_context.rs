//! The engine's hooks for `async_hooks.js`. They cost nothing until a Worker creates an `AsyncLocalStorage`.

use std::{
    cell::{Cell, RefCell},
    ffi::c_void,
    ptr::{NonNull, null_mut},
};

use rquickjs::{
    Array, Ctx, Function, Object, Persistent, Promise, Result, Value, function::Func, promise::PromiseState, qjs,
};

use crate::runtime::connection;

#[derive(Clone)]
struct Hooks {
    /// `beforeJob(hasJob)` runs before each promise job, and after the last.
    before_job: Persistent<Function<'static>>,
    /// `onPromise(promise, isFulfilled)` runs before a promise subscribes to a thenable, and when one is fulfilled.
    on_promise: Persistent<Function<'static>>,
}

thread_local! {
    static HOOKS: RefCell<Option<Hooks>> = const { RefCell::new(None) };
    static WATCHES_FULFILMENT: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    super::register_types(native)?;
    native.set("enable", Func::from(enable))?;
    native.set("addReaction", Func::from(add_reaction))?;
    native.set("findRejected", Func::from(find_rejected))?;
    native.set("watchFulfilment", Func::from(|on: bool| WATCHES_FULFILMENT.set(on)))?;
    native.set("currentRequest", Func::from(connection::current))?;
    native.set("isRunning", Func::from(connection::is_alive))
}

#[allow(unsafe_code)]
fn enable<'js>(ctx: Ctx<'js>, before_job: Function<'js>, on_promise: Function<'js>) {
    HOOKS.set(Some(Hooks {
        before_job: Persistent::save(&ctx, before_job),
        on_promise: Persistent::save(&ctx, on_promise),
    }));
    // SAFETY: `ctx` proves that the runtime is alive and locked by this thread, and the hook needs no data.
    unsafe {
        qjs::JS_SetPromiseHook(
            qjs::JS_GetRuntime(ctx.as_raw().as_ptr()),
            Some(promise_hook),
            null_mut(),
        )
    };
}

#[allow(unsafe_code)]
unsafe extern "C" fn promise_hook(
    context: *mut qjs::JSContext,
    event: qjs::JSPromiseHookType,
    promise: qjs::JSValue,
    _parent: qjs::JSValue,
    _data: *mut c_void,
) {
    let is_fulfilled = event == qjs::JSPromiseHookType_JS_PROMISE_HOOK_RESOLVE && WATCHES_FULFILMENT.get();
    if !is_fulfilled && event != qjs::JSPromiseHookType_JS_PROMISE_HOOK_BEFORE {
        return;
    }
    let (Some(context), Some(hooks)) = (NonNull::new(context), HOOKS.with_borrow(Clone::clone)) else {
        return;
    };
    // SAFETY: QuickJS calls this with its live context and promise while this thread holds the runtime's lock. Both
    // get a reference of their own, which is released before this returns.
    let (ctx, promise) = unsafe {
        let ctx = Ctx::from_raw(context);
        (
            ctx.clone(),
            Value::from_raw(ctx, qjs::JS_DupValue(context.as_ptr(), promise)),
        )
    };
    let hook = hooks.on_promise.restore(&ctx);
    discard_error(&ctx, hook.and_then(|hook| hook.call((promise, is_fulfilled))));
}

/// Selects the context of the next promise job. The event loop calls it before every attempt to run one.
#[allow(unsafe_code)]
pub(crate) fn before_job(ctx: &Ctx<'_>) {
    let Some(hook) = HOOKS.with_borrow(|hooks| Some(hooks.as_ref()?.before_job.clone())) else {
        return;
    };
    // SAFETY: `ctx` proves that the runtime is alive and locked by this thread.
    let has_job = unsafe { qjs::JS_IsJobPending(qjs::JS_GetRuntime(ctx.as_raw().as_ptr())) };
    discard_error(ctx, hook.restore(ctx).and_then(|hook| hook.call((has_job,))));
}

/// Clears a hook's exception. A hook fails only at a limit, which is recorded elsewhere.
fn discard_error(ctx: &Ctx<'_>, result: Result<()>) {
    if result.is_err() {
        ctx.catch();
    }
}

/// Calls `reaction` when a promise settles. Unlike `then`, this reads no property that a script can see.
#[allow(unsafe_code)]
fn add_reaction<'js>(ctx: Ctx<'js>, promise: Promise<'js>, reaction: Function<'js>) -> Result<()> {
    let (context, reaction) = (ctx.as_raw().as_ptr(), reaction.as_raw());
    // SAFETY: the arguments are alive during the call, and the result is a new reference, which `Value` releases.
    let derived = unsafe { Value::from_raw(ctx, qjs::JS_PromiseThen(context, promise.as_raw(), reaction, reaction)) };
    if derived.is_exception() {
        return Err(rquickjs::Error::Exception);
    }
    Ok(())
}

/// Returns the index of the first rejected promise in a list.
fn find_rejected(promises: Array<'_>) -> Option<usize> {
    let mut promises = promises.iter::<Promise<'_>>();
    promises.position(|promise| promise.is_ok_and(|promise| promise.state() == PromiseState::Rejected))
}

/// Releases the hooks, which must happen before the isolate is destroyed.
pub(crate) fn clear() {
    drop(HOOKS.take());
    WATCHES_FULFILMENT.set(false);
}
