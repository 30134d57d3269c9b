//! Records where a limit was exceeded, and reports it.

use std::cell::RefCell;

use qd_worker_model::{Event, HandlerError, Limits, LogKind, LogLevel, Request};
use rquickjs::{Ctx, Value};

use super::{
    Text, console,
    inbox::{Input, Replies},
};

const MAX_PATH_BYTES: usize = 200;

thread_local! {
    static FRAMES: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Returns the name of a request or an event in messages.
pub(super) fn label(input: &Input) -> String {
    match input {
        Input::Request(request) => request_label(request),
        Input::Event(event) => match &**event {
            Event::Fetch(_, request) => request_label(request),
            Event::Rpc(entrypoint, _) => format!("an RPC call of the entrypoint `{}`", entrypoint.name),
            _ => "scheduled()".to_owned(),
        },
    }
}

/// Returns a request's method and path. The query is left out, because it may hold secrets.
fn request_label(request: &Request) -> String {
    let mut slashes = request.url.bytes().enumerate().filter(|(_, byte)| *byte == b'/');
    let path = slashes.nth(2).map_or("/", |(start, _)| &request.url[start..]);
    let path = &path[..path.bytes().position(|byte| byte == b'?').unwrap_or(path.len())];
    [&request.method, " ", &path[..path.floor_char_boundary(MAX_PATH_BYTES)]].concat()
}

/// Keeps the Worker's own frames from the stack of the error that stopped it.
pub(super) fn record<'js>(ctx: &Ctx<'js>, thrown: &Value<'js>) {
    let Some(error) = thrown.as_object().filter(|_| FRAMES.with_borrow(String::is_empty)) else {
        return;
    };
    // The getter is a short script. If it is interrupted, the next interruption is thousands of calls away.
    let read = || error.get("stack").map_err(|_| ctx.catch());
    let Ok(Text(stack)) = read().or_else(|_| read()) else {
        return;
    };
    let is_own = |line: &&str| line.starts_with("    at ") && !line.contains("(qd:") && !line.ends_with("(native)");
    // QuickJS has no position for a function that has made no call yet.
    let frames = stack.lines().filter(is_own);
    FRAMES.set(
        frames
            .flat_map(|line| ["\n", line.trim_end_matches(" (missing)")])
            .collect(),
    );
}

/// Removes the recorded frames. Each starts with a line feed.
pub(super) fn take_frames() -> String {
    FRAMES.take()
}

fn describe(overrun: HandlerError, limits: Limits) -> String {
    match overrun {
        HandlerError::CpuLimit => format!("{overrun} of {} ms", limits.cpu.as_millis()),
        _ => format!("{overrun} of {} MiB", limits.memory as f64 / f64::from(1 << 20)),
    }
}

pub(super) fn load_message(overrun: HandlerError, limits: Limits) -> String {
    format!("{} while loading{}", describe(overrun, limits), take_frames())
}

/// Logs an overrun and fails the running request with it. Finished requests get their results, the rest `Unavailable`.
pub(super) fn report(mut replies: Replies, overrun: HandlerError, limits: Limits, detail: &str) {
    let id = replies.running.unwrap_or_default();
    let place = replies
        .label(id)
        .map(|label| format!(" in {label}"))
        .unwrap_or_default();
    let message = format!("{}{place}; the isolate restarts{detail}", describe(overrun, limits));
    console::log(LogLevel::Error, LogKind::Limit, message);
    replies.settle(id, Err(overrun));
    replies.flush();
}
