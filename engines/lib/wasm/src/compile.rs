//! Loading of programs, and the in-memory cache.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use wasmtime::{CodeBuilder, CodeHint, Engine, Module, component::Component};

use crate::{Error, disk_cache::DiskEntry, engine, poll, polled_engine};

const MAX_PROGRAM_BYTES: u64 = 256 << 20;
const MAX_CACHED_PROGRAMS: usize = 64;
const MAX_CACHED_SOURCE_BYTES: u64 = 128 << 20;
const COMPILER_STACK_BYTES: usize = 16 << 20;
const COMPILER_NICENESS: i32 = 10;

/// A younger file could change again without a new timestamp.
const MIN_STABLE_AGE: Duration = Duration::from_secs(2);

/// Limits concurrent compilations. Cache hits need no permit.
static COMPILERS: Semaphore = Semaphore::const_new(8);

/// The most recently used entry is last.
static CACHE: Mutex<Vec<Arc<CacheEntry>>> = Mutex::new(Vec::new());

/// Compiled code. Clones share it.
#[derive(Clone)]
pub enum Program {
    /// A core module.
    Module(Module),
    /// A component.
    Component(Component),
}

/// Device, inode, size and change time, which identify a file's content without reading it.
type FileVersion = (u64, u64, u64, i64, i64);

struct CacheEntry {
    hash: Vec<u8>,
    source_bytes: u64,
    file: Mutex<Option<FileVersion>>,
    /// Locked during compilation, so that concurrent loads of one program compile it once.
    program: Arc<tokio::sync::Mutex<Option<Program>>>,
}

fn stable_version(metadata: &Metadata) -> Option<FileVersion> {
    let changed = SystemTime::UNIX_EPOCH + Duration::from_secs(metadata.ctime().try_into().ok()?);
    let version = (
        metadata.dev(),
        metadata.ino(),
        metadata.len(),
        metadata.ctime(),
        metadata.ctime_nsec(),
    );
    (changed.elapsed().ok()? > MIN_STABLE_AGE).then_some(version)
}

/// Loads a module or component in the binary or text format, of at most 256 MiB.
///
/// All work happens on other threads. Dropping the future does not stop a compilation that has begun, whose result is
/// still cached. With `cache_dir`, compiled code also outlives the process.
pub async fn load(path: PathBuf, cache_dir: Option<PathBuf>) -> Result<Program, Error> {
    let file = path.clone();
    let (entry, source) = on_thread(move || identify(&file)).await?;
    load_entry(entry, engine, cache_dir, move |engine| compile(engine, &source, &path)).await
}

/// Compiles a core module in the binary format for [`polled_engine`], with the threads and caches of [`load`].
pub async fn load_polled(source: Vec<u8>, cache_dir: Option<PathBuf>) -> Result<Module, Error> {
    let entry = find_or_insert(poll::VERSION, &source);
    let program = load_entry(entry, polled_engine, cache_dir, move |engine| {
        let polled = poll::instrument(&source).map_err(|error| Error::Invalid(error.to_string()))?;
        let module = Module::from_binary(engine, &polled).map_err(|error| Error::Invalid(format!("{error:#}")))?;
        Ok(Program::Module(module))
    });
    match program.await? {
        Program::Module(module) => Ok(module),
        Program::Component(_) => Err(Error::Invalid("expected a core module".to_owned())),
    }
}

async fn load_entry(
    entry: Arc<CacheEntry>,
    engine: fn() -> Result<&'static Engine, Error>,
    cache_dir: Option<PathBuf>,
    compile: impl FnOnce(&Engine) -> Result<Program, Error> + Send + 'static,
) -> Result<Program, Error> {
    let mut slot = Arc::clone(&entry.program).lock_owned().await;
    if let Some(program) = &*slot {
        return Ok(program.clone());
    }
    if let Some(dir) = cache_dir.clone() {
        let hash = entry.hash.clone();
        let cached = on_thread(move || Ok(DiskEntry::new(&dir, engine()?, &hash).load(engine()?))).await?;
        if let Some(program) = cached {
            return Ok(slot.insert(program).clone());
        }
    }
    let permit = COMPILERS.acquire().await;
    on_thread(move || {
        let (_permit, engine) = (permit, engine()?);
        let _same_priority = rustix::process::nice(COMPILER_NICENESS);
        let program = compile(engine)?;
        if let Some(dir) = cache_dir {
            let _compiled_again_next_time = DiskEntry::new(&dir, engine, &entry.hash).store(&program);
        }
        Ok(slot.insert(program).clone())
    })
    .await
}

/// Unlike `spawn_blocking`, a detached thread does not delay the runtime's shutdown.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("qd-wasm-load".to_owned())
        .stack_size(COMPILER_STACK_BYTES);
    thread
        .spawn(move || drop(sender.send(work())))
        .map_err(|error| Error::Engine(error.to_string()))?;
    receiver
        .await
        .map_err(|_| Error::Invalid("the compiler crashed".to_owned()))?
}

/// Returns the cache entry for a file, and its content unless the entry already has the program.
fn identify(path: &Path) -> Result<(Arc<CacheEntry>, Vec<u8>), Error> {
    let failed = |error| Error::Read(path.to_owned(), error);
    let metadata = path.metadata().map_err(failed)?;
    if !metadata.is_file() || metadata.len() > MAX_PROGRAM_BYTES {
        return Err(failed(io::Error::other("expected a regular file of at most 256 MiB")));
    }
    let version = stable_version(&metadata);
    let is_compiled = |entry: &CacheEntry| entry.program.try_lock().is_ok_and(|program| program.is_some());
    let is_known = |entry: &CacheEntry| version.is_some() && *entry.file.lock() == version && is_compiled(entry);
    if let Some(entry) = touch(&mut CACHE.lock(), &is_known) {
        return Ok((entry, Vec::new()));
    }
    let source = fs::read(path).map_err(failed)?;
    let entry = find_or_insert(b"", &source);
    *entry.file.lock() = version;
    Ok((entry, source))
}

/// Returns the cache entry for a program's content and the way to compile it. A new entry evicts the oldest ones.
fn find_or_insert(variant: &[u8], source: &[u8]) -> Arc<CacheEntry> {
    let hash = [ring::digest::digest(&ring::digest::SHA256, source).as_ref(), variant].concat();
    let mut cache = CACHE.lock();
    touch(&mut cache, &|entry| entry.hash == hash).unwrap_or_else(|| {
        let source_bytes = source.len() as u64;
        let entry = Arc::new(CacheEntry {
            hash,
            source_bytes,
            file: Mutex::default(),
            program: Arc::default(),
        });
        let total = |cache: &[Arc<CacheEntry>]| cache.iter().map(|entry| entry.source_bytes).sum::<u64>();
        while cache.len() >= MAX_CACHED_PROGRAMS || total(&cache) > MAX_CACHED_SOURCE_BYTES.saturating_sub(source_bytes)
        {
            cache.remove(0);
        }
        cache.push(Arc::clone(&entry));
        entry
    })
}

/// Finds an entry and marks it as the most recently used.
fn touch(cache: &mut [Arc<CacheEntry>], matches: &dyn Fn(&CacheEntry) -> bool) -> Option<Arc<CacheEntry>> {
    let index = cache.iter().position(|entry| matches(entry))?;
    cache.get_mut(index..)?.rotate_left(1);
    cache.last().cloned()
}

fn compile(engine: &Engine, source: &[u8], path: &Path) -> Result<Program, Error> {
    let source = source.strip_prefix("\u{feff}".as_bytes()).unwrap_or(source);
    if !source.starts_with(b"\0asm") && !matches!(source.trim_ascii_start().first(), Some(b'(' | b';')) {
        return Err(Error::NotWasm);
    }
    let mut builder = CodeBuilder::new(engine);
    let program = builder
        .wasm_binary_or_text(source, Some(path))
        .and_then(|builder| match builder.hint() {
            Some(CodeHint::Component) => builder.compile_component().map(Program::Component),
            _ => builder.compile_module().map(Program::Module),
        });
    program.map_err(|error| Error::Invalid(format!("{error:#}")))
}
