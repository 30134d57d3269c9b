//! Loading of programs, and the in-memory cache.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use wasmtime::{Engine, Module, Precompiled, component::Component};

use crate::{
    Error,
    child::{self, SourceKind},
    disk_cache::DiskEntry,
    poll,
};

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
const MAX_PROGRAM_BYTES: u64 = 256 << 20;
const MAX_CACHED_PROGRAMS: usize = 64;
const MAX_CACHED_SOURCE_BYTES: u64 = 128 << 20;

/// The time for which a compilation continues without a waiter. A Worker that reloads requests its modules again.
const CANCEL_DELAY: Duration = Duration::from_secs(1);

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

impl Program {
    /// Loads wasmtime's artifact, which is copied.
    ///
    /// # Safety
    /// The artifact is native code. It must be the unmodified output of wasmtime.
    #[allow(unsafe_code)]
    pub(crate) unsafe fn deserialize(engine: &Engine, artifact: &[u8]) -> wasmtime::Result<Self> {
        // SAFETY: The caller gives the same guarantee.
        unsafe {
            match Engine::detect_precompiled(artifact) {
                Some(Precompiled::Component) => Component::deserialize(engine, artifact).map(Self::Component),
                _ => Module::deserialize(engine, artifact).map(Self::Module),
            }
        }
    }
}

/// Device, inode, size and change time, which identify a file's content without reading it.
type FileVersion = (u64, u64, u64, i64, i64);

struct CacheEntry {
    hash: Vec<u8>,
    source_bytes: u64,
    file: Mutex<Option<FileVersion>>,
    /// Locked during compilation, so that concurrent loads of one program compile it once.
    program: Arc<tokio::sync::Mutex<Option<Program>>>,
    /// The number of loads that wait for the program.
    waiters: AtomicUsize,
}

/// A load that waits for an entry's program.
struct WaiterGuard(Arc<CacheEntry>);

impl WaiterGuard {
    fn new(entry: &Arc<CacheEntry>) -> Self {
        entry.waiters.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(entry))
    }
}

impl Drop for WaiterGuard {
    fn drop(&mut self) {
        self.0.waiters.fetch_sub(1, Ordering::Relaxed);
    }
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
/// All work happens on other threads and in a child process. A compilation ends a second after the last future that
/// waits for it was dropped. With `cache_dir`, compiled code also outlives the process.
pub async fn load(path: PathBuf, cache_dir: Option<PathBuf>) -> Result<Program, Error> {
    let file = path.clone();
    let (entry, source) = on_thread(move || identify(&file)).await?;
    load_entry(entry, SourceKind::File(path), source, cache_dir).await
}

/// Compiles a core module in the binary format for [`polled_engine`](crate::polled_engine), with the limits and caches
/// of [`load`].
pub async fn load_polled(source: Vec<u8>, cache_dir: Option<PathBuf>) -> Result<Module, Error> {
    let entry = find_or_insert(poll::VERSION, &source);
    match load_entry(entry, SourceKind::Polled, source, cache_dir).await? {
        Program::Module(module) => Ok(module),
        Program::Component(_) => Err(Error::Invalid("expected a core module".to_owned())),
    }
}

async fn load_entry(
    entry: Arc<CacheEntry>,
    kind: SourceKind,
    source: Vec<u8>,
    cache_dir: Option<PathBuf>,
) -> Result<Program, Error> {
    let _waiter = WaiterGuard::new(&entry);
    let mut slot = Arc::clone(&entry.program).lock_owned().await;
    if let Some(program) = &*slot {
        return Ok(program.clone());
    }
    if let Some(dir) = cache_dir.clone() {
        let (hash, kind) = (entry.hash.clone(), kind.clone());
        let cached = on_thread(move || {
            let engine = kind.engine()?;
            Ok(DiskEntry::new(&dir, engine, &hash).load(engine))
        });
        if let Some(program) = cached.await? {
            return Ok(slot.insert(program).clone());
        }
    }
    let permit = COMPILERS.acquire().await;
    on_thread(move || {
        let _permit = permit;
        let program = compile(&entry, &kind, &source, cache_dir.as_deref())?;
        Ok(slot.insert(program).clone())
    })
    .await
}

/// Compiles an entry's source for as long as the entry has waiters, and stores the result on disk.
#[allow(unsafe_code)]
fn compile(entry: &CacheEntry, kind: &SourceKind, source: &[u8], cache_dir: Option<&Path>) -> Result<Program, Error> {
    let engine = kind.engine()?;
    let mut last_needed = Instant::now();
    let artifact = child::run(kind, source, &mut || {
        if entry.waiters.load(Ordering::Relaxed) > 0 {
            last_needed = Instant::now();
        }
        last_needed.elapsed() > CANCEL_DELAY
    })?;
    // SAFETY: The artifact is the whole output of this same executable, which succeeded, through a private socket.
    let program = unsafe { Program::deserialize(engine, &artifact) };
    let program = program.map_err(|error| Error::Engine(format!("{error:#}")))?;
    if let Some(dir) = cache_dir {
        let _compiled_again_next_time = DiskEntry::new(dir, engine, &entry.hash).store(&artifact);
    }
    Ok(program)
}

/// Unlike `spawn_blocking`, a detached thread does not delay the runtime's shutdown.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> Result<T, Error> + Send + 'static) -> Result<T, Error> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name("qd-wasm-load".to_owned())
        .spawn(move || drop(sender.send(work())))
        .map_err(|error| Error::Engine(error.to_string()))?;
    receiver
        .await
        .map_err(|_| Error::Engine("the loading thread panicked".to_owned()))?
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
    let mut source = fs::read(path).map_err(failed)?;
    if source.starts_with(BYTE_ORDER_MARK) {
        source.drain(..BYTE_ORDER_MARK.len());
    }
    if !source.starts_with(b"\0asm") && !matches!(source.trim_ascii_start().first(), Some(b'(' | b';')) {
        return Err(Error::NotWasm);
    }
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
            waiters: AtomicUsize::new(0),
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
