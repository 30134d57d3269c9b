//! The Worker's thread, which creates its isolate and replaces it after an overrun.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use parking_lot::Mutex;
use qd_worker_model::Limits;
use rquickjs::{Context, Ctx, Exception, Function, Object, Runtime, qjs};

use super::{
    console,
    event_loop::{self, EventLoop},
    extension::{self, describe, require},
    limits::{self, Heap},
    modules::{ModuleLoader, Sources},
    overrun,
    scope::{self, STATE},
    supervisor::Worker,
    watchdog,
};
use crate::durable;

/// The stack that JavaScript may use before it gets a `RangeError`.
pub(super) const JS_STACK_BYTES: usize = 4 << 20;
/// The interruptions after which a script loses its stack. Built-in functions such as `new Promise` turn one into a
/// rejection, so a loop around them stops only when it can call nothing.
const MAX_INTERRUPTIONS: u64 = 4;

/// Runs isolates until the Worker is dropped or this thread is abandoned. `was_stuck` is true if an earlier one was.
pub(super) fn serve(worker: &Worker, was_stuck: bool) {
    let config = &worker.config;
    crate::socket::configure(config);
    console::install(config.console.clone());
    STATE.with_borrow_mut(|state| state.inbox = worker.inbox.clone());
    loop {
        let result = with_context(config.limits, &worker.sources, |ctx| {
            let event_loop = evaluate(ctx, worker, was_stuck)?;
            worker.report_loaded();
            if let Err(error) = event_loop.run() {
                let replies = watchdog::with_replies(mem::take);
                overrun::report(replies, error, config.limits, &overrun::take_frames());
            }
            Ok(())
        });
        durable::roll_back();
        if watchdog::is_abandoned() || !worker.wait_for_restart(result, durable::unlock) {
            break;
        }
    }
    console::close();
}

/// Runs `work` in a new isolate and destroys it. An error is a message, possibly followed by a stack.
#[allow(unsafe_code)]
fn with_context(
    limits: Limits,
    sources: &Arc<Mutex<Sources>>,
    work: impl for<'js> FnOnce(Ctx<'js>) -> Result<(), String>,
) -> Result<(), String> {
    limits::reset();
    let failure = |error| format!("cannot create an isolate: {error}");
    let runtime = Runtime::new_with_alloc(Heap).map_err(failure)?;
    let context = Context::full(&runtime).map_err(failure)?;
    runtime.set_max_stack_size(JS_STACK_BYTES);
    runtime.set_loader(ModuleLoader(sources.clone()), ModuleLoader(sources.clone()));
    runtime.set_host_promise_rejection_tracker(Some(Box::new(event_loop::track_rejection)));
    let (raw_runtime, mut interruptions) = (context.get_runtime_ptr(), 0);
    runtime.set_interrupt_handler(Some(Box::new(move || {
        // A long turn must not delay the responses that are ready.
        scope::flush();
        let is_over = limits::is_over_limit();
        interruptions += u64::from(is_over);
        if interruptions > MAX_INTERRUPTIONS {
            // SAFETY: the runtime calls this handler, so it is alive and locked by this thread.
            unsafe { qjs::JS_SetMaxStackSize(raw_runtime, 1) };
        }
        is_over
    })));
    limits::set_memory_limit(limits.memory);
    let result = catch_unwind(AssertUnwindSafe(|| context.with(work)));

    limits::reset();
    event_loop::clear();
    runtime.set_host_promise_rejection_tracker(None);
    event_loop::discard_jobs(&context);
    extension::clear();
    // SAFETY: the jobs are discarded, and neither freeing the context nor collecting runs a script.
    unsafe { crate::wasm::clear() };
    drop(context);
    runtime.run_gc();
    // QuickJS aborts the process if it is freed while an object is alive, as one can be after an interruption.
    let usage = runtime.memory_usage();
    if usage.obj_count + usage.js_func_count + usage.shape_count > 0 {
        mem::forget(runtime);
        // SAFETY: the runtime is forgotten, and the thread-local holders of its values were cleared above.
        unsafe { Heap::free_all() };
    }
    result.unwrap_or_else(|_| Err("internal error in the JavaScript runtime".into()))
}

/// Runs the Worker's top-level code.
fn evaluate<'js>(ctx: Ctx<'js>, worker: &Worker, was_stuck: bool) -> Result<EventLoop<'js>, String> {
    let (config, sources) = (&worker.config, &worker.sources);
    let run = || {
        extension::install(&ctx)?;
        if was_stuck {
            require(&ctx, "checks")?;
        }
        crate::node::install(&ctx, config)?;
        let server = require(&ctx, "server")?;
        let objects = durable::configure(&ctx, &config.durable)?;
        let env = crate::bindings::create_env(&ctx, config)?;
        limits::start_turn(config.limits.cpu);
        server.get::<_, Object<'js>>("worker")?.set("env", env.clone())?;
        let main = Sources::declare_main(sources, &ctx)?;
        if sources.lock().is_service_worker() {
            server
                .get::<_, Function<'js>>("exposeBindings")?
                .call::<_, ()>((env.clone(),))?;
        }
        crate::wasm::permit_compilation(config);
        let (module, promise) = main.eval()?;
        event_loop::run_jobs(&ctx);
        crate::wasm::forbid_compilation();
        let unsettled = || Exception::throw_message(&ctx, "top-level await can never finish");
        promise.result::<()>().ok_or_else(unsettled)??;
        server
            .get::<_, Function<'js>>("setHandler")?
            .call::<_, ()>((module.namespace()?, env))?;
        if let Some(objects) = &objects {
            objects.get::<_, Function<'js>>("checkExports")?.call::<_, ()>(())?;
        }
        event_loop::report_rejections(&ctx);
        let (dispatch, disconnect) = (server.get("dispatch")?, server.get("disconnect")?);
        Ok(EventLoop {
            ctx: ctx.clone(),
            inbox: worker.inbox.clone(),
            cpu_limit: config.limits.cpu,
            dispatch,
            disconnect,
            objects,
        })
    };
    let result = run().map_err(|error| {
        let thrown = event_loop::thrown(&ctx, error);
        if limits::is_over_limit() {
            overrun::record(&ctx, &thrown);
            return String::new();
        }
        describe(&ctx, thrown)
    });
    limits::end_turn();
    limits::overrun().map_or(result, |error| Err(overrun::load_message(error, config.limits)))
}
