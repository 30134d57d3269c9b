//! Runs one WASI program on a thread of its own.
//!
//! The kernel schedules the guests, so none can starve another or the caller's runtime. The thread has a private tokio
//! runtime for the guest's timers and sockets. Stopping a guest drops its future.

use std::{
    future::poll_fn,
    io,
    os::fd::AsRawFd,
    path::PathBuf,
    pin::pin,
    sync::{Arc, LazyLock},
    task::ready,
    time::Duration,
};

use parking_lot::Mutex;
use qd_core::Bytes;
use qd_wasm::{Limiter, MemoryLimitError, Program};
use rustix::{process::Resource, time::ClockId};
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};
use wasmtime::{Engine, ExternType, InstancePre, Linker, Store, component, error::Context as _};
use wasmtime_wasi::{FsPerms, I32Exit, WasiCtxBuilder, WasiCtxView, WasiView, p1::WasiP1Ctx, p2::bindings::CommandPre};

use crate::{
    events::Emitter,
    log::{Log, Output, Stream},
    mounts::Mount,
    secrets::SecretValues,
};

/// The exit code of a killed process.
pub(crate) const KILLED: i32 = 137;

/// The exit code of an aborted process, which wasmtime also uses for a trap.
const ABORTED: i32 = 134;

const THREAD_STACK_BYTES: usize = 1 << 20;
const MAX_BLOCKING_THREADS: usize = 4;

/// After this much CPU time a guest's priority drops, so that busy guests delay neither new ones nor the console.
const FULL_PRIORITY_CPU_TIME: Duration = Duration::from_millis(100);
const BUSY_NICENESS: i32 = 10;

/// The time over which a guest can save up its CPU limit, like the period of a cgroup.
const CPU_PERIOD: Duration = Duration::from_millis(100);

struct Host {
    /// Holds the context of components too.
    wasi: WasiP1Ctx,
    limiter: Limiter,
}

impl WasiView for Host {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        self.wasi.ctx()
    }
}

fn module_linker(engine: &Engine) -> wasmtime::Result<Linker<Host>> {
    let mut linker = Linker::new(engine);
    wasmtime_wasi::p0::add_to_linker_async(&mut linker, |host: &mut Host| &mut host.wasi)?;
    wasmtime_wasi::p1::add_to_linker_async(&mut linker, |host: &mut Host| &mut host.wasi)?;
    // wasmtime's own version traps on codes above 125.
    let exit = |code: i32| -> wasmtime::Result<()> { Err(I32Exit(code & 0xff).into()) };
    for module in ["wasi_unstable", "wasi_snapshot_preview1"] {
        linker.allow_shadowing(true).func_wrap(module, "proc_exit", exit)?;
    }
    Ok(linker)
}

fn component_linker(engine: &Engine) -> wasmtime::Result<component::Linker<Host>> {
    let mut linker = component::Linker::new(engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker)?;
    Ok(linker)
}

/// A program whose imports are resolved.
enum Linked {
    Module(InstancePre<Host>),
    Component(CommandPre<Host>),
}

impl Linked {
    fn new(program: &Program) -> wasmtime::Result<Self> {
        static MODULES: LazyLock<wasmtime::Result<Linker<Host>>> = LazyLock::new(|| module_linker(qd_wasm::engine()?));
        static COMPONENTS: LazyLock<wasmtime::Result<component::Linker<Host>>> =
            LazyLock::new(|| component_linker(qd_wasm::engine()?));
        let unavailable = |error| wasmtime::format_err!("cannot set up WASI: {error:#}");
        Ok(match program {
            Program::Module(module) => {
                let linked = MODULES.as_ref().map_err(unavailable)?.instantiate_pre(module)?;
                let start = module.get_export("_start");
                let is_command =
                    matches!(start, Some(ExternType::Func(f)) if f.params().len() + f.results().len() == 0);
                wasmtime::ensure!(
                    is_command,
                    "not a WASI command: the module does not export a `_start` function"
                );
                Self::Module(linked)
            }
            Program::Component(component) => {
                let linked = COMPONENTS.as_ref().map_err(unavailable)?.instantiate_pre(component)?;
                Self::Component(CommandPre::new(linked).context("not a WASI command")?)
            }
        })
    }

    async fn run(&self, store: &mut Store<Host>) -> wasmtime::Result<i32> {
        match self {
            Self::Module(linked) => {
                let instance = linked.instantiate_async(&mut *store).await?;
                instance
                    .get_typed_func::<(), ()>(&mut *store, "_start")?
                    .call_async(store, ())
                    .await?;
                Ok(0)
            }
            Self::Component(linked) => {
                let command = linked.instantiate_async(&mut *store).await?;
                Ok(command.wasi_cli_run().call_run(store).await?.map_or(1, |()| 0))
            }
        }
    }
}

/// Everything that one run needs.
pub(crate) struct GuestSpec {
    pub(crate) program: Program,
    pub(crate) arguments: Vec<String>,
    pub(crate) variables: Vec<(String, String)>,
    pub(crate) working_dir: Option<String>,
    pub(crate) mounts: Vec<Mount>,
    pub(crate) allow_network: bool,
    pub(crate) memory_limit: u64,
    pub(crate) cpu_millis: Option<u32>,
    pub(crate) log: PathBuf,
    pub(crate) emitter: Emitter,
    pub(crate) secrets: Arc<SecretValues>,
    /// Held until the thread ends, so that their senders can wait for that.
    pub(crate) _liveness: [watch::Receiver<()>; 2],
}

/// The result of a run.
#[derive(Debug)]
pub(crate) struct Exit {
    pub(crate) code: i32,
    pub(crate) reason: &'static str,
    pub(crate) message: Option<String>,
}

impl Exit {
    fn from_code(code: i32) -> Self {
        Self {
            code,
            reason: if code == 0 { "Completed" } else { "Error" },
            message: None,
        }
    }

    pub(crate) fn aborted(message: String) -> Self {
        Self {
            message: Some(message),
            ..Self::from_code(ABORTED)
        }
    }
}

/// A guest that is ready to run. Dropping `exit` stops it.
pub(crate) struct Guest {
    /// Lets it begin, which the caller does once it has recorded the start.
    pub(crate) release: oneshot::Sender<()>,
    pub(crate) exit: oneshot::Receiver<Exit>,
    pub(crate) memory: watch::Receiver<u64>,
}

/// Creates a guest and its thread.
pub(crate) async fn start(spec: GuestSpec) -> wasmtime::Result<Guest> {
    let (started, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new()
        .name("qd-pod-guest".to_owned())
        .stack_size(THREAD_STACK_BYTES);
    thread.spawn(move || match Prepared::new(&spec) {
        Ok(prepared) => {
            let ((sender, exit), (release, released)) = (oneshot::channel(), oneshot::channel());
            let memory = prepared.store.data().limiter.usage();
            drop(started.send(Ok(Guest { release, exit, memory })));
            if released.blocking_recv().is_ok() {
                prepared.run(&spec, sender);
            }
        }
        Err(error) => drop(started.send(Err(error))),
    })?;
    receiver.await.context("the guest's thread crashed")?
}

struct Prepared {
    linked: Linked,
    store: Store<Host>,
    log: Arc<Mutex<Log>>,
    runtime: tokio::runtime::Runtime,
}

impl Prepared {
    fn new(spec: &GuestSpec) -> wasmtime::Result<Self> {
        let linked = Linked::new(&spec.program)?;
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime
            .enable_time()
            .max_blocking_threads(MAX_BLOCKING_THREADS)
            .thread_name("qd-pod-io");
        let mut wasi = WasiCtxBuilder::new();
        wasi.args(&spec.arguments).envs(&spec.variables);
        if spec.allow_network {
            runtime.enable_io();
            wasi.inherit_network()
                .allow_tcp(true)
                .allow_udp(true)
                .allow_ip_name_lookup(true);
        }
        if let Some(dir) = &spec.working_dir {
            wasi.initial_cwd(dir);
        }
        for mount in &spec.mounts {
            let dir = mount
                .open()
                .with_context(|| format!("cannot mount {}", mount.guest_path.display()))?;
            let permissions = if mount.is_read_only {
                FsPerms::ReadOnly
            } else {
                FsPerms::ReadWrite
            };
            // Direct calls are much faster, but a host directory may hold a FIFO, on which the guest could not be stopped.
            wasi.allow_blocking_current_thread(!mount.is_host_path);
            wasi.preopened_dir(
                format!("/proc/self/fd/{}", dir.as_raw_fd()),
                mount.guest_path.to_string_lossy(),
                permissions,
            )?;
        }
        // Otherwise a sleep would block the thread as well.
        wasi.allow_blocking_current_thread(false);
        let failed = |error: io::Error| wasmtime::format_err!("cannot create {}: {error}", spec.log.display());
        let log = Arc::new(Mutex::new(
            Log::create(spec.log.clone(), spec.emitter.clone(), Arc::clone(&spec.secrets)).map_err(failed)?,
        ));
        wasi.stdout(Output(Arc::clone(&log), Stream::Stdout))
            .stderr(Output(Arc::clone(&log), Stream::Stderr));
        let mut host = Host {
            wasi: wasi.build_p1(),
            limiter: Limiter::new(spec.memory_limit),
        };
        host.ctx().table.set_max_capacity(max_handles());
        let mut store = Store::new(qd_wasm::engine()?, host);
        store.limiter(|host| &mut host.limiter);
        store.epoch_deadline_async_yield_and_update(1);
        store.set_epoch_deadline(1);
        Ok(Self {
            linked,
            store,
            log,
            runtime: runtime.build()?,
        })
    }

    fn run(self, spec: &GuestSpec, mut sender: oneshot::Sender<Exit>) {
        let Self {
            linked,
            mut store,
            log,
            runtime,
        } = self;
        let result = runtime.block_on(async {
            let result = tokio::select! {
                biased;
                () = sender.closed() => Ok(KILLED),
                result = limit_cpu(qd_wasm::preemptible(linked.run(&mut store)), spec.cpu_millis) => result,
            };
            drop(store);
            result
        });
        runtime.shutdown_background();
        let mut backtrace = None;
        let exit = result.map(Exit::from_code).unwrap_or_else(|error| {
            if let Some(I32Exit(code)) = error.downcast_ref() {
                Exit::from_code(*code)
            } else if let Some(MemoryLimitError { limit, requested }) = error.downcast_ref() {
                let message = format!(
                    "memory limit of {} exceeded: {} requested",
                    Bytes(*limit),
                    Bytes(*requested)
                );
                Exit {
                    code: KILLED,
                    reason: "OOMKilled",
                    message: Some(message),
                }
            } else {
                let cause = match error.downcast_ref() {
                    Some(component::ResourceTableError::Full) => {
                        format!("too many open files: the limit is {}", max_handles())
                    }
                    _ => error.root_cause().to_string(),
                };
                let frames = error.downcast_ref::<wasmtime::WasmBacktrace>();
                backtrace = Some(frames.map_or_else(|| format!("{cause}\n"), |frames| format!("{cause}\n{frames}\n")));
                Exit::aborted(cause)
            }
        });
        log.lock().finish(backtrace.as_deref());
        let _stopped = sender.send(exit);
    }
}

/// Returns the limit on a guest's files, sockets and other handles: a small share of the process's descriptors.
fn max_handles() -> usize {
    let descriptors = rustix::process::getrlimit(Resource::Nofile).current;
    descriptors.map_or(4096, |limit| (limit / 16).clamp(64, 4096) as usize)
}

/// Pauses a guest between its time slices to keep it within `cpu_millis`, and lowers the priority of a busy one.
async fn limit_cpu<F: Future>(guest: F, cpu_millis: Option<u32>) -> F::Output {
    let cpu_time = || Duration::try_from(rustix::time::clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let mut paid_until = Instant::now();
    let (mut guest, mut pause) = (pin!(guest), pin!(tokio::time::sleep_until(paid_until)));
    let mut used = Duration::ZERO;
    poll_fn(|cx| {
        if paid_until > Instant::now() + CPU_PERIOD {
            pause.as_mut().reset(paid_until - CPU_PERIOD);
            ready!(pause.as_mut().poll(cx));
        }
        let began = Instant::now();
        let poll = guest.as_mut().poll(cx);
        let before = std::mem::replace(&mut used, cpu_time());
        if before < FULL_PRIORITY_CPU_TIME && used >= FULL_PRIORITY_CPU_TIME {
            let _same_priority = rustix::process::nice(BUSY_NICENESS);
        }
        if let Some(millis) = cpu_millis {
            paid_until = paid_until.max(began) + used.saturating_sub(before) * 1000 / millis;
        }
        poll
    })
    .await
}
