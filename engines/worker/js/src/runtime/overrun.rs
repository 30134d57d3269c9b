//! Records where a limit was exceeded, for the message about it.

use std::cell::RefCell;

use qd_worker_model::Request;
use rquickjs::{Ctx, Value};

use super::{Text, watchdog};

const MAX_PATH_BYTES: usize = 200;

thread_local! {
    static FRAMES: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Returns a request's method and path. The query is left out, because it may hold secrets.
pub(super) fn label(request: &Request) -> String {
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
    let Ok(Text(stack)) = watchdog::suspended(|| error.get("stack")) else {
        ctx.catch();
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
