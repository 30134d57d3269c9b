//! The `WebAssembly` API, on wasmtime.
//!
//! wasmtime frees an instance only with its store, so each instance gets a store of its own, unless it imports a
//! memory, table or global that already has one. A store is an object of `store.js`, which is called the host here. It
//! holds every JavaScript value that the store refers to, so QuickJS can collect a store like any other cycle. Native
//! functions take the host and the index of a function, memory, table, global or tag in it.

mod exception;
mod function;
mod instance;
mod interrupt;
mod limiter;
mod module;
mod objects;
mod store;
mod value;

pub(crate) use interrupt::Interrupter;
pub(crate) use module::{WasmModule, forbid_compilation, permit_compilation};
use rquickjs::{Object, Result, function::Func};

use crate::runtime::Extension;

pub(crate) const EXTENSIONS: &[Extension] = &[
    Extension {
        name: "wasm",
        source: include_str!("api.js"),
        globals: &["WebAssembly"],
        natives: register,
    },
    Extension {
        name: "wasm/store",
        source: include_str!("store.js"),
        globals: &[],
        natives: register,
    },
];

fn register(native: &Object<'_>) -> Result<()> {
    native.set("compile", Func::from(module::compile))?;
    native.set("validate", Func::from(module::validate))?;
    native.set("moduleImports", Func::from(module::imports))?;
    native.set("moduleExports", Func::from(module::exports))?;
    native.set("exportIndexes", Func::from(module::export_indexes))?;
    native.set("createStore", Func::from(store::create))?;
    native.set("instantiate", Func::from(instance::instantiate))?;
    native.set("call", Func::from(function::call))?;
    native.set("arity", Func::from(function::arity))?;
    native.set("copyFunction", Func::from(function::copy))?;
    native.set("createTag", Func::from(exception::create_tag))?;
    native.set("copyTag", Func::from(exception::copy_tag))?;
    objects::register(native)
}

/// Frees the stores and modules of this thread's isolate, whose finalizers do not run after an interruption.
///
/// # Safety
/// No script of the isolate may run afterwards, because its buffers point into the freed memories.
#[allow(unsafe_code)]
pub(crate) unsafe fn clear() {
    module::clear();
    crate::runtime::interrupter().reset();
    // SAFETY: the caller gives the same guarantee.
    unsafe { store::clear() };
}
