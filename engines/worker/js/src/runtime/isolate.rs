//! The Worker's thread, which creates its isolate and replaces it after an overrun.

use std::{
    cell::RefCell,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    rc::Rc,
    sync::{Arc, mpsc},
    thread,
};

use qd_worker_model::{HandlerError, Limits, LogKind, LogLevel};
use rquickjs::{Context, Ctx, Exception, Function, Object, Runtime};

use super::{
    console,
    event_loop::{self, EventLoop},
    extension::{self, describe, require},
    inbox::{Inbox, JsHandler, Phase},
    limits::{self, Heap},
    modules::{ModuleLoader, Sources},
    scope::{self, STATE},
    watchdog::Watchdog,
};
use crate::{LoadError, LoadedWorker, WorkerConfig, durable};

/// The stack that JavaScript may use before it gets a `RangeError`.
const JS_STACK_BYTES: usize = 4 << 20;
/// The thread's stack, with room for native functions that are called at the limit.
const THREAD_STACK_BYTES: usize = 2 * JS_STACK_BYTES;

pub(crate) fn start(config: WorkerConfig) -> Result<LoadedWorker, LoadError> {
    let inbox = Arc::new(Inbox::default());
    let handler = Arc::new(JsHandler(inbox.clone()));
    let (loaded, result) = mpsc::channel();
    let failure = |message| LoadError {
        message,
        location: None,
        files: Vec::new(),
    };
    let thread = thread::Builder::new()
        .name("qd-worker-js".into())
        .stack_size(THREAD_STACK_BYTES);
    thread
        .spawn(move || serve(config, &inbox, loaded))
        .map_err(|error| failure(format!("cannot start the Worker's thread: {error}")))?;
    let files = result
        .recv()
        .map_err(|_| failure("the Worker's thread stopped".into()))??;
    Ok(LoadedWorker { handler, files })
}

fn serve(mut config: WorkerConfig, inbox: &Arc<Inbox>, loaded: mpsc::Sender<Result<Vec<PathBuf>, LoadError>>) {
    crate::socket::configure(&config);
    console::install(config.console.clone());
    STATE.with_borrow_mut(|state| state.inbox = inbox.clone());
    let sources = Rc::new(RefCell::new(Sources::new(&mut config)));
    let mut loaded = Some(loaded);
    loop {
        let result = with_context(config.limits, &sources, |ctx| {
            let event_loop = evaluate(ctx, &config, inbox, &sources)?;
            if let Some(loaded) = loaded.take() {
                let _ = loaded.send(Ok(sources.borrow_mut().finish_loading()));
            }
            if let Err(overrun) = event_loop.run() {
                let message = restart_message(overrun, config.limits);
                console::log(LogLevel::Error, LogKind::Limit, message);
                STATE.with_borrow_mut(|state| state.settle(state.current, Err(overrun)));
            }
            Ok(())
        });
        durable::roll_back();
        // Alarms cannot wait for the next request.
        if result.is_ok() && inbox.phase() == Phase::Active && !config.durable.classes.is_empty() {
            continue;
        }
        durable::unlock();
        if let Err(text) = result {
            let error = sources.borrow_mut().error(&text);
            if let Some(loaded) = loaded.take() {
                let _ = loaded.send(Err(error));
                break;
            }
            console::log(
                LogLevel::Error,
                LogKind::Load,
                format!("cannot restart the Worker: {error}"),
            );
            while inbox.pop().is_some() {}
        }
        if !inbox.wait_for_job() {
            break;
        }
    }
    console::close();
}

fn overrun_message(overrun: HandlerError, limits: Limits) -> String {
    match overrun {
        HandlerError::CpuLimit => format!("{overrun} of {} ms", limits.cpu.as_millis()),
        _ => format!("{overrun} of {} MiB", limits.memory as f64 / f64::from(1 << 20)),
    }
}

fn restart_message(overrun: HandlerError, limits: Limits) -> String {
    let label = STATE.with_borrow(|state| state.scopes.get(&state.current).map(|scope| scope.label.clone()));
    let place = label.filter(|label| !label.is_empty());
    let place = place.map(|label| format!(" in {label}")).unwrap_or_default();
    let (limit, frames) = (overrun_message(overrun, limits), super::overrun::take_frames());
    format!("{limit}{place}; the isolate restarts{frames}")
}

/// Runs `work` in a new isolate and destroys it. An error is a message, possibly followed by a stack.
#[allow(unsafe_code)]
fn with_context(
    limits: Limits,
    sources: &Rc<RefCell<Sources>>,
    work: impl for<'js> FnOnce(Ctx<'js>) -> Result<(), String>,
) -> Result<(), String> {
    limits::reset();
    let failure = |error| format!("cannot create an isolate: {error}");
    let runtime = Runtime::new_with_alloc(Heap).map_err(failure)?;
    let context = Context::full(&runtime).map_err(failure)?;
    runtime.set_max_stack_size(JS_STACK_BYTES);
    runtime.set_loader(ModuleLoader(sources.clone()), ModuleLoader(sources.clone()));
    runtime.set_host_promise_rejection_tracker(Some(Box::new(event_loop::track_rejection)));
    runtime.set_interrupt_handler(Some(Box::new(|| {
        // A long turn must not delay the responses that are ready.
        scope::flush();
        limits::is_over_limit()
    })));
    limits::set_memory_limit(limits.memory);
    let result = catch_unwind(AssertUnwindSafe(|| {
        context.with(|ctx| {
            let _watchdog = Watchdog::start(&ctx)?;
            work(ctx)
        })
    }));

    limits::reset();
    event_loop::clear();
    runtime.set_host_promise_rejection_tracker(None);
    context.with(|ctx| event_loop::discard_jobs(&ctx));
    extension::clear();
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
fn evaluate<'js>(
    ctx: Ctx<'js>,
    config: &WorkerConfig,
    inbox: &Arc<Inbox>,
    sources: &RefCell<Sources>,
) -> Result<EventLoop<'js>, String> {
    let run = || {
        extension::install(&ctx)?;
        crate::node::install(&ctx, config)?;
        let server = require(&ctx, "server")?;
        let objects = durable::configure(&ctx, &config.durable)?;
        let env = crate::bindings::create_env(&ctx, config)?;
        limits::start_turn(config.limits.cpu);
        server.get::<_, Object<'js>>("worker")?.set("env", env.clone())?;
        let main = Sources::declare_main(sources, &ctx)?;
        if sources.borrow().is_service_worker() {
            server
                .get::<_, Function<'js>>("exposeBindings")?
                .call::<_, ()>((env.clone(),))?;
        }
        let (module, promise) = main.eval()?;
        event_loop::run_jobs(&ctx);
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
            inbox: inbox.clone(),
            cpu_limit: config.limits.cpu,
            dispatch,
            disconnect,
            objects,
        })
    };
    let result = run().map_err(|error| event_loop::thrown(&ctx, error));
    limits::measure_turn();
    match limits::overrun() {
        Some(overrun) => {
            if let Err(thrown) = &result {
                super::overrun::record(&ctx, thrown);
            }
            let (limit, frames) = (overrun_message(overrun, config.limits), super::overrun::take_frames());
            Err(format!("{limit} while loading{frames}"))
        }
        None => result.map_err(|thrown| describe(&ctx, thrown)),
    }
}
