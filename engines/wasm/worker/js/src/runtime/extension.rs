//! Built-in JavaScript sources, compiled on first use.

use std::cell::RefCell;

use qd_worker_model::{LogKind, LogLevel};
use rquickjs::{Ctx, Exception, Function, Object, Persistent, Result, Value, context::EvalOptions, function::Func};

use super::{Binary, Text, console, scope};

/// A JavaScript source with its native functions. The parent module describes the conventions.
pub(crate) struct Extension {
    /// The argument of `require`.
    pub(crate) name: &'static str,
    /// The body of `function (native, require)`, which returns the exports.
    pub(crate) source: &'static str,
    /// The exports that are also globals.
    pub(crate) globals: &'static [&'static str],
    /// Fills the source's `native` object, as in `native.set("digest", Func::from(digest))`. `|_| Ok(())` for none.
    pub(crate) natives: fn(&Object<'_>) -> Result<()>,
}

const EXTENSIONS: &[Extension] = &[
    Extension {
        name: "core",
        source: include_str!("core.js"),
        globals: &["reportError", "navigator"],
        natives: register,
    },
    Extension {
        name: "console",
        source: include_str!("console.js"),
        globals: &["console"],
        natives: register,
    },
    Extension {
        name: "checks",
        source: include_str!("checks.js"),
        globals: &[],
        natives: |native| native.set("isOverLimit", Func::from(super::is_over_limit)),
    },
    Extension {
        name: "timers",
        source: include_str!("timers.js"),
        globals: &[
            "setTimeout",
            "setInterval",
            "clearTimeout",
            "clearInterval",
            "scheduler",
        ],
        natives: |native| {
            native.set("start", Func::from(scope::start_timer))?;
            native.set("cancel", Func::from(scope::cancel_timer))
        },
    },
];

thread_local! {
    /// The exports of the extensions that have run.
    static LOADED: RefCell<Vec<(&'static str, Persistent<Object<'static>>)>> = const { RefCell::new(Vec::new()) };
}

fn register(native: &Object<'_>) -> Result<()> {
    native.set("encode", Func::from(|text: Text| Binary(text.0.into_bytes())))?;
    native.set(
        "decode",
        Func::from(|bytes: Binary| String::from_utf8_lossy(&bytes.0).into_owned()),
    )?;
    native.set(
        "report",
        Func::from(|text: Text| console::log(LogLevel::Error, LogKind::Exception, text.0)),
    )?;
    let log = |level: usize, text: Text| {
        let level = [LogLevel::Debug, LogLevel::Info, LogLevel::Warn, LogLevel::Error][level.min(3)];
        console::log(level, LogKind::Console, text.0);
    };
    native.set("log", Func::from(log))
}

fn all() -> impl Iterator<Item = &'static Extension> {
    [
        EXTENSIONS,
        crate::cache::EXTENSIONS,
        crate::durable::EXTENSIONS,
        crate::fetch::EXTENSIONS,
        crate::socket::EXTENSIONS,
        crate::wasm::EXTENSIONS,
        crate::tcp::EXTENSIONS,
        crate::web::EXTENSIONS,
        crate::web::crypto::EXTENSIONS,
        crate::bindings::EXTENSIONS,
        crate::node::EXTENSIONS,
        crate::node::SMALL_MODULES,
        crate::node::UNAVAILABLE_MODULES,
    ]
    .into_iter()
    .flatten()
}

/// Returns the names of all extensions.
pub(crate) fn extension_names() -> impl Iterator<Item = &'static str> {
    all().map(|extension| extension.name)
}

/// Returns the exports of an extension, and runs its source if this is the first use.
pub(crate) fn require<'js>(ctx: &Ctx<'js>, name: &str) -> Result<Object<'js>> {
    if let Some((_, exports)) = LOADED.with_borrow(|loaded| loaded.iter().find(|entry| entry.0 == name).cloned()) {
        return exports.restore(ctx);
    }
    let Some(extension) = all().find(|extension| extension.name == name) else {
        return Err(Exception::throw_internal(ctx, &format!("extension {name} not found")));
    };
    let mut options = EvalOptions::default();
    options.filename = Some(format!("qd:{name}"));
    let source = format!("(function (native, require) {{{}\n}})", extension.source);
    let body: Function<'js> = ctx.eval_with_options(source, options)?;
    let native = Object::new(ctx.clone())?;
    (extension.natives)(&native)?;
    let exports: Object<'js> = body.call((native, Func::from(require_from_js)))?;
    let saved = Persistent::save(ctx, exports.clone());
    LOADED.with_borrow_mut(|loaded| loaded.push((extension.name, saved)));
    Ok(exports)
}

fn require_from_js(ctx: Ctx<'_>, name: String) -> Result<Object<'_>> {
    require(&ctx, &name)
}

/// Defines the globals of all extensions as accessors that load them.
pub(super) fn install(ctx: &Ctx<'_>) -> Result<()> {
    let define: Function<'_> = require(ctx, "core")?.get("defineGlobals")?;
    all().try_for_each(|extension| define.call((extension.name, extension.globals.to_vec())))
}

/// Releases the exports, which must happen before the isolate is destroyed.
pub(super) fn clear() {
    crate::node::async_context::clear();
    drop(LOADED.take());
}

/// Describes a thrown value, with its stack.
pub(super) fn describe<'js>(ctx: &Ctx<'js>, thrown: Value<'js>) -> String {
    let text = require(ctx, "console").and_then(|console| console.get::<_, Function<'js>>("describe")?.call((thrown,)));
    text.map(|text: Text| text.0).unwrap_or_else(|_| {
        ctx.catch();
        "exception that cannot be displayed".into()
    })
}
