//! The isolate: its thread, event loop, limits, modules and built-in sources.
//!
//! # Adding an API
//!
//! `web` and `bindings` each export `pub(crate) const EXTENSIONS: &[Extension]`. An [`Extension`] is compiled when a
//! Worker first reads one of its globals, or when another source requires it. Its source is the body of a strict
//! function with the parameters `native` and `require`, and returns its exports:
//!
//! ```text
//! const { toBytes } = require("core");       // the exports of another extension; cycles are an error
//! class TextEncoder { encode(text) { return native.encode(text); } }
//! return { TextEncoder, privateHelper };     // only the names in `globals` are visible to Workers
//! ```
//!
//! Call `require`, or name another extension's global, inside the function that needs it, to keep that one lazy.
//!
//! `require("core")` exports:
//! - `toBytes(value)`: a `Uint8Array` over an `ArrayBuffer` or any view, without copying; otherwise `undefined`.
//! - `encode(string)` and `decode(bytes)`: UTF-8 with replacement characters. `decode` keeps a BOM.
//! - `concat(arrayOfUint8Arrays)`: a new `Uint8Array`.
//! - `report(error)`: logs an uncaught exception. It is also the global `reportError`.
//! - `markHandled(promise)`: suppresses the report of its rejection, and returns it.
//! - `inspect`: a symbol. A method of this name returns the value that `console.log` shows for the object.
//! - `context.bind(callback)`: the callback with the current `AsyncLocalStorage` stores, which promises keep anyway.
//! - `tag(...classes)`: sets `Symbol.toStringTag` of each prototype to the name of its class.
//!
//! An extension named `node:x` or `cloudflare:x` can be imported. The keys of its exports are the named exports, and the
//! default export is `exports.default ?? exports`.
//!
//! `bindings` also exports `Binding` (`Clone + Send`) and
//! `fn create_env<'js>(ctx: &Ctx<'js>, config: &WorkerConfig) -> rquickjs::Result<Object<'js>>`, which is
//! called once per isolate and may call [`require`].
//!
//! Native functions are synchronous, and their CPU time counts. One that can run for long polls [`is_over_limit`].
//! They must not capture JavaScript values, which the collector cannot see, nor keep large buffers, which the memory
//! limit cannot see: return [`Binary`]. QuickJS already has `DOMException`, `atob` and `btoa`.

pub(crate) mod connection;
mod console;
mod convert;
mod event_loop;
mod extension;
mod inbox;
mod isolate;
mod limits;
mod modules;
mod overrun;
pub(crate) mod scope;
mod spare;
mod supervisor;
pub(crate) mod tasks;
mod watchdog;

pub(crate) use convert::{Binary, Text};
pub(crate) use event_loop::thrown;
pub(crate) use extension::{Extension, extension_names, require};
pub(crate) use limits::{Reservation, free_memory, is_over_limit, uncharged, unreserved_memory, within_limits};
pub(crate) use supervisor::start;
pub(crate) use watchdog::{abandoned, interrupter, is_monitored};
