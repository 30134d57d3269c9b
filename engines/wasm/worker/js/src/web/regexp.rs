//! Turns on `RegExp.$1` and its relatives for the Workers that name them, because tracking slows every match.

use rquickjs::{Ctx, Function, Object, Result, function::Func};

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
const CALLER_LEVELS: std::ops::Range<isize> = 2..8;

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
fn is_called_by_worker(ctx: Ctx<'_>) -> Result<bool> {
    let file = CALLER_LEVELS
        .into_iter()
        .find_map(|level| ctx.script_or_module_name(level));
    file.map_or(Ok(true), |file| Ok(!file.to_string()?.starts_with("qd:")))
}
