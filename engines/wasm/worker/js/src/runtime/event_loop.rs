//! Runs the requests, timers and futures of one isolate.

use std::{
    cell::RefCell,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use qd_worker_model::{HandlerError, LogKind, LogLevel};
use rquickjs::{Ctx, Error, Function, Object, Persistent, Value, qjs};

use super::{
    console,
    extension::describe,
    inbox::{Inbox, Input, Job, Phase},
    limits,
    scope::{self, FIRST_OBJECT, STATE, Scope, Trigger},
    watchdog::with_replies,
};

/// The time after a response for which `waitUntil` may continue.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(30);
/// The time after which a batch of requests ends, so that its responses are sent and timers run.
const BATCH_TIME: Duration = Duration::from_micros(500);
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a retired Worker keeps its Durable Objects for the requests in flight.
const RETIREMENT_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_IN_FLIGHT: usize = 10_000;
const NO_RESPONSE: &str = "the Worker will never generate a response: it waits for a promise that cannot settle";

/// A turn's outcome. An error is an exceeded limit, after which the isolate must not run again.
type Outcome = Result<(), HandlerError>;
type Saved = Persistent<Value<'static>>;

thread_local! {
    /// The rejected promises of this turn that have no handler yet, with their reasons.
    static REJECTIONS: RefCell<Vec<(Saved, Saved)>> = const { RefCell::new(Vec::new()) };
}

pub(super) fn track_rejection<'js>(ctx: Ctx<'js>, promise: Value<'js>, reason: Value<'js>, is_handled: bool) {
    let promise = Persistent::save(&ctx, promise);
    REJECTIONS.with_borrow_mut(|list| {
        if !is_handled {
            list.push((promise, Persistent::save(&ctx, reason)));
        } else if let Some(index) = list.iter().rposition(|entry| entry.0 == promise) {
            list.swap_remove(index);
        }
    });
}

/// Returns the thrown value that an error stands for.
pub(crate) fn thrown<'js>(ctx: &Ctx<'js>, error: Error) -> Value<'js> {
    if !error.is_exception() {
        rquickjs::Exception::throw_message(ctx, &error.to_string());
    }
    ctx.catch()
}

fn report<'js>(ctx: &Ctx<'js>, prefix: &str, value: Value<'js>) {
    if limits::is_over_limit() {
        super::overrun::record(ctx, &value);
    } else {
        console::log(
            LogLevel::Error,
            LogKind::Exception,
            format!("{prefix} {}", describe(ctx, value)),
        );
    }
}

/// Runs one promise job, if there is one. `Ctx::drain_jobs` would not stop at an overrun that a script has caught.
#[allow(unsafe_code)]
fn run_job<'js>(ctx: &Ctx<'js>) -> Option<Result<(), Value<'js>>> {
    crate::node::async_context::before_job(ctx);
    let mut job_context = std::ptr::null_mut();
    // SAFETY: `ctx` proves that the runtime is alive and locked by this thread, and it is the only context.
    match unsafe { qjs::JS_ExecutePendingJob(qjs::JS_GetRuntime(ctx.as_raw().as_ptr()), &raw mut job_context) } {
        0 => None,
        1 => Some(Ok(())),
        _ => Some(Err(ctx.catch())),
    }
}

/// Runs promise jobs until there are none or a limit is exceeded.
pub(super) fn run_jobs(ctx: &Ctx<'_>) {
    while !limits::is_over_limit()
        && let Some(result) = run_job(ctx)
    {
        result.unwrap_or_else(|thrown| report(ctx, "Uncaught", thrown));
    }
}

/// Empties the job queue, which keeps every object alive. Without a stack the jobs fail before they run any code.
pub(super) fn discard_jobs(context: &rquickjs::Context) {
    context.runtime().set_max_stack_size(1);
    let deadline = Instant::now() + DISCARD_TIMEOUT;
    context.with(|ctx| while run_job(&ctx).is_some() && Instant::now() < deadline {});
}

pub(super) fn report_rejections(ctx: &Ctx<'_>) {
    for reason in REJECTIONS
        .take()
        .into_iter()
        .filter_map(|(_, reason)| reason.restore(ctx).ok())
    {
        report(ctx, "Uncaught (in promise)", reason);
    }
}

/// Fails the remaining requests and releases every value of the isolate.
pub(super) fn clear() {
    drop(REJECTIONS.take());
    STATE.with_borrow_mut(|state| {
        while let Some(&id) = state.scopes.keys().next() {
            state.remove_scope(id);
        }
        state.ready.clear();
        state.urgent.clear();
        (state.current, state.turn_end) = (0, None);
    });
    with_replies(std::mem::take).flush();
}

pub(super) struct EventLoop<'js> {
    pub(super) ctx: Ctx<'js>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) cpu_limit: Duration,
    /// `dispatch(id, method, url, headers, body)` starts a request.
    pub(super) dispatch: Function<'js>,
    /// `disconnect(id)` aborts its signal.
    pub(super) disconnect: Function<'js>,
    /// The exports of `objects.js`, if the Worker has Durable Objects.
    pub(super) objects: Option<Object<'js>>,
}

/// The phase that the Durable Objects have reached.
struct ObjectPhase {
    phase: Phase,
    retirement: Option<Instant>,
}

impl<'js> EventLoop<'js> {
    /// Runs until the handler is dropped and all work is done, or until a limit is exceeded.
    pub(super) fn run(&self) -> Outcome {
        let waker = self.inbox.waker(0);
        let mut objects = ObjectPhase {
            phase: Phase::Loaded,
            retirement: None,
        };
        let mut requests = 0;
        loop {
            for id in self.inbox.take_woken() {
                // The waker may be an abandoned thread's, and its ID that of a timer here.
                let is_future = |operation: &scope::Operation| matches!(operation.trigger, Trigger::Future(..));
                if STATE.with_borrow(|state| state.operations.get(&id).is_some_and(is_future)) {
                    self.run_operation(id)?;
                }
            }
            let now = Instant::now();
            while let Some((_, id)) = STATE.with_borrow(|state| state.timers.first().copied().filter(|t| t.0 <= now)) {
                self.run_operation(id)?;
            }
            while let Some(job) = self.inbox.pop() {
                requests += 1;
                super::spare::renew(&self.ctx, requests);
                self.start(job)?;
                if now.elapsed() > BATCH_TIME {
                    break;
                }
            }
            let tasks_start = Instant::now();
            while let Some(id) = STATE.with_borrow_mut(|state| state.ready.pop_front()) {
                self.run_operation(id)?;
                if tasks_start.elapsed() > BATCH_TIME {
                    break;
                }
            }
            self.check_clients(&waker)?;
            let expiry = STATE.with_borrow_mut(|state| sweep(state, now));
            scope::flush();
            self.follow_phase(&mut objects, now)?;
            let (timer, is_idle) = STATE.with_borrow(|state| {
                let timer = state.timers.first().map(|t| t.0);
                (state.ready.front().map(|_| now).or(timer), state.scopes.is_empty())
            });
            if !self.inbox.wait(
                [timer, expiry, objects.retirement, console::flush(now)]
                    .into_iter()
                    .flatten()
                    .min(),
                is_idle,
            ) {
                return Ok(());
            }
        }
    }

    /// Activates or retires the Durable Objects when the host asks for it.
    fn follow_phase(&self, objects: &mut ObjectPhase, now: Instant) -> Outcome {
        let Some(exports) = &self.objects else { return Ok(()) };
        let phase = self.inbox.phase();
        if phase == objects.phase {
            return Ok(());
        } else if phase == Phase::Retired {
            let is_busy = STATE.with_borrow(|state| state.scopes.values().any(|scope| scope.is_pending));
            if (is_busy || self.inbox.has_jobs()) && now < *objects.retirement.get_or_insert(now + RETIREMENT_TIMEOUT) {
                return Ok(());
            }
        }
        (objects.phase, objects.retirement) = (phase, None);
        let name = if phase == Phase::Retired { "retire" } else { "activate" };
        self.turn(0, || exports.get::<_, Function<'js>>(name)?.call(()))
    }

    /// Runs an operation that is due, unless an input gate holds it back.
    fn run_operation(&self, id: u64) -> Outcome {
        let is_future = STATE.with_borrow_mut(|state| {
            let is_future = matches!(state.operations.get(&id)?.trigger, Trigger::Future(..));
            (!state.hold(id)).then_some(is_future)
        });
        match is_future {
            Some(true) => self.poll(id),
            Some(false) => match STATE.with_borrow_mut(|state| state.start_operation(id)) {
                Some(task) => self.turn(task.owner, || task.callback.restore(&self.ctx)?.call(())),
                None => Ok(()),
            },
            None => Ok(()),
        }
    }

    /// Runs a turn, and then starts the critical sections that it has queued. They continue its CPU time, so that an
    /// endless chain of them is stopped.
    fn turn(&self, id: u64, call: impl FnOnce() -> rquickjs::Result<()>) -> Outcome {
        let mut used = self.single_turn(id, Duration::ZERO, call)?;
        while let Some(id) = STATE.with_borrow_mut(|state| state.urgent.pop_front()) {
            let task = STATE.with_borrow_mut(|state| {
                if state.hold(id) {
                    None
                } else {
                    state.start_operation(id)
                }
            });
            if let Some(task) = task {
                used += self.single_turn(task.owner, used, || task.callback.restore(&self.ctx)?.call(()))?;
            }
        }
        Ok(())
    }

    /// Calls JavaScript and runs the resulting jobs on behalf of a scope. Returns the CPU time that this took.
    fn single_turn(
        &self,
        id: u64,
        spent: Duration,
        call: impl FnOnce() -> rquickjs::Result<()>,
    ) -> Result<Duration, HandlerError> {
        let used = STATE.with_borrow_mut(|state| {
            state.current = id;
            state.scopes.get(&id).map_or(Duration::ZERO, Scope::charged_cpu)
        });
        with_replies(|replies| replies.running = Some(id));
        limits::schedule_collection(&self.ctx);
        limits::start_turn(self.cpu_limit.saturating_sub(used + spent));
        if let Err(error) = call() {
            report(&self.ctx, "Uncaught", thrown(&self.ctx, error));
        }
        run_jobs(&self.ctx);
        while let Some(commit) = STATE.with_borrow_mut(|state| state.turn_end.take())
            && !limits::is_over_limit()
        {
            if let Err(error) = commit.restore(&self.ctx).and_then(|commit| commit.call::<_, ()>(())) {
                report(&self.ctx, "Uncaught", thrown(&self.ctx, error));
            }
            run_jobs(&self.ctx);
        }
        report_rejections(&self.ctx);
        let taken = limits::end_turn();
        if id < FIRST_OBJECT {
            STATE.with_borrow_mut(|state| state.scopes.get_mut(&id).map(|scope| scope.cpu = used + taken));
        }
        limits::overrun().map_or(Ok(taken), Err)
    }

    fn start(&self, Job { input, outbound, reply }: Job) -> Outcome {
        let id = STATE.with_borrow_mut(|state| {
            if reply.is_canceled() || state.scopes.len() - state.object_count >= MAX_IN_FLIGHT {
                return None;
            }
            state.last_id += 1;
            with_replies(|replies| replies.insert(state.last_id, super::overrun::label(&input), reply));
            state.scopes.insert(state.last_id, Scope::new(true, outbound));
            Some(state.last_id)
        });
        id.map_or(Ok(()), |id| {
            self.turn(id, || match input {
                Input::Request(request) => crate::fetch::dispatch(&self.dispatch, id, request),
                Input::Event(event) => crate::bindings::events::dispatch(&self.ctx, id, *event),
            })
        })
    }

    fn poll(&self, id: u64) -> Outcome {
        let ready = STATE.with_borrow_mut(|state| {
            let Trigger::Future(future, waker) = &mut state.operations.get_mut(&id)?.trigger else {
                return None;
            };
            let Poll::Ready(completion) = future.as_mut().poll(&mut Context::from_waker(waker)) else {
                return None;
            };
            Some((state.start_operation(id)?, completion))
        });
        let Some((operation, completion)) = ready else {
            return Ok(());
        };
        self.turn(operation.owner, || {
            let callback = operation.callback.restore(&self.ctx)?;
            match completion(&self.ctx) {
                Ok(value) => callback.call((true, value)),
                Err(error) => callback.call((false, thrown(&self.ctx, error))),
            }
        })
    }

    /// Notifies the requests whose clients are gone.
    fn check_clients(&self, waker: &Waker) -> Outcome {
        let gone = with_replies(|replies| replies.take_cancelled(&mut Context::from_waker(waker)));
        for &id in &gone {
            STATE.with_borrow_mut(|state| state.settle(id, Err(HandlerError::Unavailable)));
        }
        gone.into_iter()
            .try_for_each(|id| self.turn(id, || self.disconnect.call((id,))))
    }
}

/// Removes the requests that have finished, expired or can never continue. Returns the next expiry.
fn sweep(state: &mut scope::State, now: Instant) -> Option<Instant> {
    for (&id, scope) in state.scopes.range_mut(..FIRST_OBJECT) {
        if scope.is_pending && scope.watch.as_ref().is_some_and(|w| w.strong_count() == 0) {
            console::log(LogLevel::Error, LogKind::Exception, NO_RESPONSE.into());
            scope.is_pending = false;
            with_replies(|replies| replies.settle(id, Err(HandlerError::Exception)));
        }
    }
    // A request without operations may wait for a promise that another one settles, even a finished one.
    let requests = || state.scopes.range(..FIRST_OBJECT).map(|(_, scope)| scope);
    let is_shared = requests().any(|scope| scope.has_client() && scope.operations.is_empty());
    let is_wanted = |scope: &Scope| scope.has_client() || scope.background > 0 || is_shared;
    let is_expired = |scope: &Scope| !scope.has_client() && scope.expires.is_some_and(|expiry| expiry <= now);
    let is_running = |scope: &Scope| !scope.operations.is_empty() && is_wanted(scope) && !is_expired(scope);
    let can_progress = requests().any(is_running);

    let mut ended = Vec::new();
    let mut next_expiry: Option<Instant> = None;
    for (&id, scope) in state.scopes.range_mut(..FIRST_OBJECT) {
        let is_needed = scope.has_client() || scope.background > 0;
        let can_wait = is_needed && can_progress && !is_expired(scope);
        if !is_running(scope) && !can_wait {
            let problem = if scope.is_pending {
                Some(NO_RESPONSE)
            } else if !scope.streams.is_empty() {
                Some("the Worker will never finish a body: its stream waits for a promise that cannot settle")
            } else {
                is_needed.then_some("waitUntil() tasks were cancelled: they cannot finish within 30 s of the response")
            };
            ended.push((id, problem));
        } else if !scope.has_client() {
            let expiry = *scope.expires.get_or_insert(now + BACKGROUND_TIMEOUT);
            next_expiry = Some(next_expiry.map_or(expiry, |next| next.min(expiry)));
        }
    }
    for (id, problem) in ended {
        if let Some(problem) = problem {
            console::log(LogLevel::Error, LogKind::Exception, problem.into());
            state.settle(id, Err(HandlerError::Exception));
            // Finished scopes may have been kept only for this one, so sweep again.
            next_expiry = Some(now);
        }
        state.remove_scope(id);
    }
    next_expiry
}
