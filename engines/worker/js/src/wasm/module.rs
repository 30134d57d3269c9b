//! Modules, which are validated at once and compiled on another thread.

use std::{
    cell::{Cell, RefCell},
    io,
    sync::{Arc, OnceLock, mpsc},
    thread,
};

use qd_wasm::{Error, POLL_MEMORY_EXPORT, START_EXPORT};
use rquickjs::{Ctx, Exception, Function, Result, Value};
use wasmtime::{ExportType, ExternType, Module};

use crate::{
    WorkerConfig,
    runtime::{Binary, Reservation, require},
};

/// The compatibility date from which workerd lets top-level code compile.
const STARTUP_COMPILATION_DATE: &str = "2025-06-01";
/// The memory that a module is charged besides its size, for the pages of its code.
const MODULE_OVERHEAD_BYTES: usize = 64 << 10;

thread_local! {
    /// The isolate's modules by ID. Requests cannot compile, so none has to be freed early.
    static MODULES: RefCell<Vec<(Arc<WasmModule>, Reservation)>> = const { RefCell::new(Vec::new()) };
    static MAY_COMPILE: Cell<bool> = const { Cell::new(false) };
}

/// A core module in the binary format.
pub(crate) struct WasmModule {
    bytes: Vec<u8>,
    compiled: OnceLock<std::result::Result<Module, String>>,
}

impl WasmModule {
    fn new(bytes: Vec<u8>) -> Arc<Self> {
        let compiled = OnceLock::new();
        Arc::new(WasmModule { bytes, compiled })
    }

    /// Validates an imported file, and starts compiling it. A Worker that does not use it at once need not wait.
    pub(crate) fn import(bytes: Vec<u8>) -> io::Result<Arc<Self>> {
        let module = Self::new(bytes);
        let shared = Arc::clone(&module);
        let (sender, receiver) = mpsc::channel();
        thread::Builder::new().name("qd-wasm-import".into()).spawn(move || {
            let validity = check(&shared.bytes);
            let is_valid = validity.is_ok();
            if sender.send(validity).is_ok() && is_valid {
                let _reported_on_first_use = shared.compiled();
            }
        })?;
        receiver.recv().map_err(io::Error::other)?.map_err(io::Error::other)?;
        Ok(module)
    }

    /// Returns a new `WebAssembly.Module`.
    pub(crate) fn into_object<'js>(self: Arc<Self>, ctx: &Ctx<'js>) -> Result<Value<'js>> {
        let wrap: Function<'js> = require(ctx, "wasm")?.get("wrapModule")?;
        wrap.call((self.register(),))
    }

    fn register(self: Arc<Self>) -> usize {
        let reservation = Reservation::new(self.bytes.len() + MODULE_OVERHEAD_BYTES);
        MODULES.with_borrow_mut(|modules| {
            modules.push((self, reservation));
            modules.len() - 1
        })
    }

    /// Waits for the machine code. Other threads compile it, so the Worker is not charged for that.
    fn compiled(&self) -> &std::result::Result<Module, String> {
        self.compiled.get_or_init(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().build();
            let runtime = runtime.map_err(|error| error.to_string())?;
            let module = qd_wasm::load_polled(self.bytes.clone(), qd_wasm::default_cache_dir());
            runtime.block_on(module).map_err(|error| error.to_string())
        })
    }
}

fn check(bytes: &[u8]) -> std::result::Result<(), Error> {
    if !bytes.starts_with(b"\0asm") {
        return Err(Error::Invalid("expected the magic number `\\0asm`".to_owned()));
    }
    Module::validate(qd_wasm::polled_engine()?, bytes).map_err(|error| Error::Invalid(format!("{error:#}")))
}

/// Lets scripts compile from bytes until [`forbid_compilation`], if workerd would while the Worker starts.
pub(crate) fn permit_compilation(config: &WorkerConfig) {
    let has_flag = |name: &str| config.compatibility_flags.iter().any(|flag| flag == name);
    let date = config.compatibility_date.as_deref();
    let is_default = date.is_none_or(|date| date >= STARTUP_COMPILATION_DATE);
    let is_refused = has_flag("disallow_eval_during_startup");
    MAY_COMPILE.set(has_flag("allow_eval_during_startup") || (is_default && !is_refused));
}

/// Makes compiling from bytes a `CompileError`.
pub(crate) fn forbid_compilation() {
    MAY_COMPILE.set(false);
}

pub(super) fn clear() {
    drop(MODULES.take());
}

fn throw_compile_error(ctx: &Ctx<'_>, message: &str) -> rquickjs::Error {
    let error = require(ctx, "wasm/store")
        .and_then(|exports| exports.get::<_, Function<'_>>("createError"))
        .and_then(|create| create.call(("CompileError", message)));
    error.map_or_else(|failure| failure, |error| ctx.throw(error))
}

fn registered(ctx: &Ctx<'_>, id: usize) -> Result<Arc<WasmModule>> {
    let module = MODULES.with_borrow(|modules| modules.get(id).map(|(module, _)| Arc::clone(module)));
    module.ok_or_else(|| Exception::throw_internal(ctx, "WebAssembly module not found"))
}

/// Returns a module's machine code and the size of its source.
pub(super) fn find(ctx: &Ctx<'_>, id: usize) -> Result<(Module, usize)> {
    let module = registered(ctx, id)?;
    match module.compiled() {
        Ok(compiled) => Ok((compiled.clone(), module.bytes.len())),
        Err(message) => Err(throw_compile_error(ctx, message)),
    }
}

/// Returns the ID of a new module.
pub(super) fn compile(ctx: Ctx<'_>, bytes: Binary) -> Result<usize> {
    if !MAY_COMPILE.get() {
        // Libraries look for workerd's words.
        let message = "Wasm code generation disallowed by embedder: import the .wasm file instead";
        return Err(throw_compile_error(&ctx, message));
    }
    check(&bytes.0).map_err(|error| throw_compile_error(&ctx, &error.to_string()))?;
    Ok(WasmModule::new(bytes.0).register())
}

pub(super) fn validate(bytes: Binary) -> bool {
    check(&bytes.0).is_ok()
}

fn kind(ty: &ExternType) -> &'static str {
    match ty {
        ExternType::Func(_) => "function",
        ExternType::Global(_) => "global",
        ExternType::Table(_) => "table",
        ExternType::Memory(_) => "memory",
        ExternType::Tag(_) => "tag",
    }
}

/// Returns `[module, name, kind]` for each import.
pub(super) fn imports(ctx: Ctx<'_>, id: usize) -> Result<Vec<Vec<String>>> {
    let (module, _) = find(&ctx, id)?;
    let rows = module
        .imports()
        .map(|import| Vec::from([import.module(), import.name(), kind(&import.ty())].map(str::to_owned)));
    Ok(rows.collect())
}

/// Returns a module's exports without those that were added to it for polling.
pub(super) fn own_exports(module: &Module) -> impl Iterator<Item = ExportType<'_>> {
    let is_own = |export: &ExportType<'_>| ![POLL_MEMORY_EXPORT, START_EXPORT].contains(&export.name());
    module.exports().filter(is_own)
}

/// Returns the index of each export among the module's items of its kind.
pub(super) fn export_indexes(ctx: Ctx<'_>, id: usize) -> Result<Vec<u32>> {
    let module = registered(&ctx, id)?;
    qd_wasm::export_indexes(&module.bytes).map_err(|error| throw_compile_error(&ctx, &error.to_string()))
}

/// Returns `[name, kind]` for each export.
pub(super) fn exports(ctx: Ctx<'_>, id: usize) -> Result<Vec<Vec<String>>> {
    let (module, _) = find(&ctx, id)?;
    let rows = own_exports(&module).map(|export| Vec::from([export.name(), kind(&export.ty())].map(str::to_owned)));
    Ok(rows.collect())
}
