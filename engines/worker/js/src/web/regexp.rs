//! Turns on `RegExp.$1` and its relatives for the Workers that name them, because tracking slows every match.

use std::ffi::c_int;

use rquickjs::{Ctx, Function, Object, Result, Value, function::Func, qjs};

use crate::runtime::require;

/// The ways in which a use of the legacy properties continues after `RegExp`.
const USES: [&str; 9] = [
    ".$",
    ".last",
    ".input",
    ".leftContext",
    ".rightContext",
    "[\"$",
    "['$",
    "[`$",
    "[\"last",
];
/// The frames above `isCalledByWorker` and the `exec` of `regexp.js`. Built-in functions such as `replace` take a few.
const CALLER_LEVELS: std::ops::Range<c_int> = 2..8;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("isCalledByWorker", Func::from(is_called_by_worker))
}

/// Starts tracking matches if a module's source reads the legacy properties.
pub(crate) fn prepare_regexp(ctx: &Ctx<'_>, source: &str) -> Result<()> {
    let mut continuations = source.split("RegExp").skip(1);
    if continuations.any(|rest| USES.iter().any(|start| rest.starts_with(start))) {
        require(ctx, "regexp")?.get::<_, Function<'_>>("track")?.call(())
    } else {
        Ok(())
    }
}

/// Returns false if a built-in source started the match. In workerd those are native and leave the properties alone.
#[allow(unsafe_code)]
fn is_called_by_worker(ctx: Ctx<'_>) -> Result<bool> {
    let context = ctx.as_raw().as_ptr();
    for level in CALLER_LEVELS {
        // SAFETY: `ctx` proves that the context is alive and locked by this thread. The atom and the string are owned.
        let file = unsafe {
            let atom = qjs::JS_GetScriptOrModuleName(context, level);
            if atom == 0 {
                continue;
            }
            let file = qjs::JS_AtomToString(context, atom);
            qjs::JS_FreeAtom(context, atom);
            Value::from_raw(ctx.clone(), file)
        };
        return Ok(!file.get::<rquickjs::CString<'_>>()?.as_bytes().starts_with(b"qd:"));
    }
    Ok(true)
}
