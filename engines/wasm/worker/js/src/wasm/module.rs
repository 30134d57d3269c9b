//! Modules, which are validated at once and compiled in the background.

use std::{
    cell::{Cell, RefCell},
    fs, io,
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, SystemTime},
};

use parking_lot::{Condvar, Mutex};
use qd_wasm::{Error, POLL_MEMORY_EXPORT, START_EXPORT};
use rquickjs::{Ctx, Exception, Function, Result, Value};
use tokio::sync::oneshot;
use wasmtime::{ExportType, ExternType, Module};

use crate::{
    WorkerConfig,
    runtime::{Binary, Reservation, require, scope},
};

/// The compatibility date from which workerd lets top-level code compile.
const STARTUP_COMPILATION_DATE: &str = "2025-06-01";
/// The memory that a module is charged besides its size, for the pages of its code.
const MODULE_OVERHEAD_BYTES: usize = 64 << 10;
/// The interval at which an isolate that waits for the compiler checks whether the result is still needed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The isolate's modules by ID. Requests cannot compile, so none has to be freed early.
    static MODULES: RefCell<Vec<(Arc<WasmModule>, Reservation)>> = const { RefCell::new(Vec::new()) };
    static MAY_COMPILE: Cell<bool> = const { Cell::new(false) };
}

/// A core module in the binary format. Dropping it cancels its compilation.
pub(crate) struct WasmModule {
    bytes: Vec<u8>,
    /// The imported file, with its modification time.
    file: Option<(PathBuf, SystemTime)>,
    compilation: Arc<Compilation>,
    /// Present once the compilation has started. It is cancelled when this is dropped.
    cancel: Mutex<Option<oneshot::Sender<()>>>,
}

/// The result that the compiling thread passes to the isolate.
#[derive(Default)]
struct Compilation {
    result: Mutex<Option<std::result::Result<Module, String>>>,
    finished: Condvar,
}

impl Compilation {
    fn finish(&self, result: std::result::Result<Module, Error>) {
        *self.result.lock() = Some(result.map_err(|error| error.to_string()));
        self.finished.notify_all();
    }

    /// Returns the result, unless there is none within the timeout.
    fn wait_for(&self, timeout: Duration) -> Option<std::result::Result<Module, String>> {
        let mut result = self.result.lock();
        self.finished
            .wait_while_for(&mut result, |result| result.is_none(), timeout);
        result.clone()
    }
}

fn compile_until(cancelled: oneshot::Receiver<()>, bytes: Vec<u8>) -> std::result::Result<Module, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.map_err(Error::Compiler)?.block_on(async {
        tokio::select! {
            result = qd_wasm::load_polled(bytes, qd_wasm::default_cache_dir()) => result,
            _ = cancelled => Err(Error::Cancelled),
        }
    })
}

impl WasmModule {
    fn new(bytes: Vec<u8>, file: Option<(PathBuf, SystemTime)>) -> Arc<Self> {
        Arc::new(WasmModule {
            bytes,
            file,
            compilation: Arc::default(),
            cancel: Mutex::default(),
        })
    }

    /// Reads and validates a file, and starts compiling it. A Worker that does not use it at once need not wait.
    pub(crate) fn import(path: PathBuf) -> io::Result<Arc<Self>> {
        let modified = path.metadata()?.modified()?;
        let module = Self::new(fs::read(&path)?, Some((path, modified)));
        let shared = Arc::clone(&module);
        // On the isolate's thread, validating would count as the Worker's CPU time.
        let validator = thread::Builder::new().name("qd-wasm-import".into());
        let validity = validator.spawn(move || check(&shared.bytes))?.join();
        let validity = validity.map_err(|_| io::Error::other("the validator panicked"))?;
        validity.map_err(io::Error::other)?;
        module.start_compiling();
        Ok(module)
    }

    /// Starts the compilation, unless it has started before.
    fn start_compiling(&self) {
        self.cancel.lock().get_or_insert_with(|| {
            let (cancel, cancelled) = oneshot::channel();
            let (bytes, compilation) = (self.bytes.clone(), Arc::clone(&self.compilation));
            let thread = thread::Builder::new().name("qd-wasm-import".into());
            if let Err(error) = thread.spawn(move || compilation.finish(compile_until(cancelled, bytes))) {
                self.compilation.finish(Err(Error::Compiler(error)));
            }
            cancel
        });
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

    /// Waits for the machine code. Another process compiles it, so the Worker is not charged for that.
    fn compiled(&self) -> std::result::Result<Module, String> {
        self.start_compiling();
        loop {
            if let Some(result) = self.compilation.wait_for(POLL_INTERVAL) {
                return result;
            }
            if !self.is_needed() {
                // Replacing the sender drops it, without permitting another start.
                *self.cancel.lock() = Some(oneshot::channel().0);
            }
        }
    }

    /// Returns whether the isolate should continue to wait. After a reload it does so only for a connected client, and
    /// only if the module was not replaced.
    fn is_needed(&self) -> bool {
        let is_current =
            |(path, time): &(PathBuf, SystemTime)| path.metadata().and_then(|now| now.modified()).ok() == Some(*time);
        !scope::is_retired() || (scope::has_waiting_client() && self.file.as_ref().is_none_or(is_current))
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
        Ok(compiled) => Ok((compiled, module.bytes.len())),
        Err(message) => Err(throw_compile_error(ctx, &message)),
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
    Ok(WasmModule::new(bytes.0, None).register())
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
