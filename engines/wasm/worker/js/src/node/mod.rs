//! Node.js modules and globals, for the compatibility flags `nodejs_compat` and `nodejs_als`.
//!
//! A Worker imports the extension `node:x` by that name. Extensions named `node/x` are internal.

pub(crate) mod async_context;

use rquickjs::{Ctx, Function, Object, Promise, Result, Value, function::Func, promise::PromiseState, qjs};

use crate::{
    Binding, WorkerConfig,
    runtime::{Extension, extension_names, require},
};

/// From this compatibility date, `nodejs_compat` includes the globals and imports without `node:`.
const GLOBALS_DATE: &str = "2024-09-23";
/// From this compatibility date, `nodejs_compat` needs no flag.
const DEFAULT_DATE: &str = "2026-08-04";

/// The part of Node.js that a Worker can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeCompat {
    /// Nothing.
    Disabled,
    /// Only `node:async_hooks`.
    AsyncHooks,
    /// Imports that start with `node:`.
    Modules,
    /// Imports with or without `node:`, and globals such as `Buffer`.
    Full,
}

impl NodeCompat {
    /// Applies workerd's rules to compatibility flags and a date such as `2025-10-08`. Without a date, Node.js needs
    /// its flag and then has the latest behaviour.
    pub fn from_flags(flags: &[String], date: Option<&str>) -> Self {
        let has = |name: &str| flags.iter().any(|flag| flag == name);
        let is_default = date.is_some_and(|date| date >= DEFAULT_DATE) && !has("no_nodejs_compat");
        let is_enabled = has("nodejs_compat") || is_default;
        let has_globals = date.is_none_or(|date| date >= GLOBALS_DATE) && !has("no_nodejs_compat_v2");
        if has("nodejs_compat_v2") || (is_enabled && has_globals) {
            NodeCompat::Full
        } else if is_enabled {
            NodeCompat::Modules
        } else if has("nodejs_als") {
            NodeCompat::AsyncHooks
        } else {
            NodeCompat::Disabled
        }
    }

    /// Returns the modules that can be imported without `node:`, such as `path` and `stream/web`.
    pub fn bare_modules(self) -> Vec<&'static str> {
        let names = extension_names().filter_map(|name| name.strip_prefix("node:"));
        names
            .filter(|name| self == NodeCompat::Full && !matches!(*name, "sqlite" | "test"))
            .collect()
    }

    /// Returns why the flags do not allow importing a Node.js module, given with or without `node:`.
    pub fn refusal(self, specifier: &str) -> Option<String> {
        let needed = match (self, specifier) {
            (NodeCompat::Full, _) | (NodeCompat::AsyncHooks, "node:async_hooks") => return None,
            (NodeCompat::Modules, _) if specifier.starts_with("node:") => return None,
            (NodeCompat::Modules, _) => format!("the prefix `node:` or a `compatibility_date` from {GLOBALS_DATE}"),
            _ => "`nodejs_compat` in `compatibility_flags`".to_owned(),
        };
        Some(format!("Node.js modules need {needed}"))
    }
}

/// Describes an extension with the source `FILE.js`, or with the value of an expression as its exports.
macro_rules! extension {
    ($name:literal, $file:literal) => {
        extension!($name, $file, |_| Ok(()))
    };
    ($name:literal, $file:literal, $natives:expr) => {
        Extension {
            name: $name,
            source: include_str!(concat!($file, ".js")),
            globals: &[],
            natives: $natives,
        }
    };
    ($name:expr => $($expression:expr),+) => {
        Extension {
            name: $name,
            source: concat!("return ", $($expression),+),
            globals: &[],
            natives: |_| Ok(()),
        }
    };
}

/// Describes modules that are members of the exports of one internal extension.
macro_rules! members {
    ($source:literal: $($name:literal)*) => {
        &[$(extension!(concat!("node:", $name) => "require('node/", $source, "')['", $name, "']()")),*]
    };
}

pub(crate) const EXTENSIONS: &[Extension] = &[
    extension!("cloudflare:node" => "require('node/http_server').cloudflare"),
    extension!("node/deep_equal", "deep_equal"),
    extension!("node/emitter", "emitter"),
    extension!("node/errors", "errors"),
    extension!("node/globals", "globals"),
    extension!("node/http_client", "http_client"),
    extension!("node/http_message", "http_message"),
    extension!("node/http_server", "http_server"),
    extension!("node/inspect", "inspect"),
    extension!("node/legacy_url", "legacy_url"),
    extension!("node/small", "small"),
    extension!("node/stream_base", "stream_base"),
    extension!("node/stream_readable", "stream_readable"),
    extension!("node/stream_writable", "stream_writable"),
    extension!("node/timeouts", "timeouts"),
    extension!("node/types", "types", register_types),
    extension!("node/unavailable", "unavailable"),
    extension!("node:assert", "assert"),
    extension!("node:async_hooks", "async_hooks", async_context::register),
    extension!("node:buffer", "buffer"),
    extension!("node:diagnostics_channel", "diagnostics_channel"),
    extension!("node:events" => "require('node/emitter')"),
    extension!("node:path", "path"),
    extension!("node:process", "process"),
    extension!("node:punycode", "punycode"),
    extension!("node:querystring", "querystring"),
    extension!("node:stream", "stream"),
    extension!("node:string_decoder", "string_decoder"),
    extension!("node:timers" => "require('node/timeouts')"),
    extension!("node:url" => "require('node/legacy_url')"),
    extension!("node:util", "util"),
    extension!("node:zlib", "zlib"),
];

pub(crate) const SMALL_MODULES: &[Extension] = members!("small":
    "assert/strict" "console" "constants" "http" "https" "module" "os" "path/posix" "path/win32" "perf_hooks"
    "stream/consumers" "stream/promises" "stream/web" "sys" "timers/promises" "tty" "util/types");

pub(crate) const UNAVAILABLE_MODULES: &[Extension] = members!("unavailable":
    "child_process" "cluster" "dgram" "dns" "dns/promises" "domain" "fs" "fs/promises" "http2" "inspector"
    "inspector/promises" "net" "readline" "readline/promises" "repl" "sqlite" "test" "tls" "trace_events" "v8" "vm"
    "wasi" "worker_threads");

/// Passes the Worker's settings to the modules, and defines the globals that its flags ask for.
pub(crate) fn install(ctx: &Ctx<'_>, config: &WorkerConfig) -> Result<()> {
    let compat = config.node_compat();
    if compat == NodeCompat::Disabled {
        return Ok(());
    }
    let variables = Object::new(ctx.clone())?;
    for (name, binding) in &config.bindings {
        match binding {
            Binding::Text(text) => variables.set(name.as_str(), text.as_str())?,
            Binding::Json(value) => variables.set(name.as_str(), value.to_string())?,
            _ => {}
        }
    }
    let install: Function<'_> = require(ctx, "node/globals")?.get("install")?;
    install.call((
        config.compatibility_flags.clone(),
        config.compatibility_date.clone(),
        variables,
        extension_names().collect::<Vec<_>>(),
        compat == NodeCompat::Full,
    ))
}

fn register_types(native: &Object<'_>) -> Result<()> {
    native.set("classId", Func::from(class_id))?;
    native.set("promiseState", Func::from(promise_state))?;
    native.set("promiseResult", Func::from(promise_result))
}

/// Returns the engine's class of an object, which a script cannot imitate, or 0 for a primitive.
#[allow(unsafe_code)]
fn class_id(value: Value<'_>) -> u32 {
    // SAFETY: the value is alive, and the function accepts one of any type.
    unsafe { qjs::JS_GetClassID(value.as_raw()) }
}

/// Returns 0 for a pending promise, 1 for a fulfilled one and 2 for a rejected one.
fn promise_state(promise: Promise<'_>) -> u8 {
    match promise.state() {
        PromiseState::Pending => 0,
        PromiseState::Resolved => 1,
        PromiseState::Rejected => 2,
    }
}

/// Returns the value or the reason of a settled promise.
fn promise_result<'js>(ctx: Ctx<'js>, promise: Promise<'js>) -> Option<Value<'js>> {
    promise.result().map(|result| result.unwrap_or_else(|_| ctx.catch()))
}
