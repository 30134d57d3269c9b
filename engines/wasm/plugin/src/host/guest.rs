//! One WebAssembly instance: its WASI context, its limits and the calling convention.
//!
//! A message is a protobuf encoding written as a JSON array of numbers on one line. Standard input carries messages
//! to the plugin; standard output carries its commands and what it renders.

use std::{future::poll_fn, path::PathBuf, pin::pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use qd_plugin_protocol::session::Command;
use qd_wasm::Limiter;
use rustix::time::{ClockId, clock_gettime};
use wasmtime::{Caller, Instance, Linker, Module, Store, Val, format_err};
use wasmtime_wasi::{
    FsPerms, I32Exit, WasiCtxBuilder, WasiView,
    cli::{IsTerminal, StdinStream, StdoutStream},
    p1::WasiP1Ctx,
    p2::{InputStream, OutputStream, Pollable, StreamError, StreamResult},
};

use super::{commands::CallState, error::RunError, log::Log, run::Run};

const MAX_MEMORY_BYTES: u64 = 256 << 20;
const MAX_OUTPUT_BYTES: usize = 8 << 20;
const MAX_STDERR_LINE_BYTES: usize = 4 << 10;
const MAX_OPEN_FILES: usize = 64;

/// The variables that a plugin inherits. Others may hold secrets.
const INHERITED_VARIABLES: [&str; 8] = ["HOME", "USER", "SHELL", "EDITOR", "TERM", "LANG", "TZ", "PATH"];

#[derive(Default)]
struct Buffers {
    stdin: Bytes,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

/// A standard stream. With a log it is standard error.
#[derive(Clone, Default)]
struct Stream(Arc<Mutex<Buffers>>, Option<Arc<Log>>);

impl Stream {
    /// Replaces unread input, since older plugins do not read all replies.
    fn set_input(&self, message: &[u8]) {
        let mut line = serde_json::to_vec(message).unwrap_or_default();
        line.push(b'\n');
        self.0.lock().stdin = line.into();
    }

    /// Removes the command at the end of the output. Text before it may be part of a picture.
    fn take_command(&self) -> Option<Vec<u8>> {
        let stdout = &mut self.0.lock().stdout;
        let start = stdout.iter().rposition(|byte| *byte == b'[')?;
        serde_json::from_slice(&stdout.split_off(start)).ok()
    }
}

impl IsTerminal for Stream {
    fn is_terminal(&self) -> bool {
        false
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for Stream {
    async fn ready(&mut self) {
        tokio::task::coop::consume_budget().await;
    }
}

// Only WASI 0.3 calls `async_stream`, and it is not linked.
impl StdinStream for Stream {
    fn p2_stream(&self) -> Box<dyn InputStream> {
        Box::new(self.clone())
    }

    fn async_stream(&self) -> Box<dyn tokio::io::AsyncRead + Send + Sync> {
        Box::new(tokio::io::empty())
    }
}

impl StdoutStream for Stream {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    fn async_stream(&self) -> Box<dyn tokio::io::AsyncWrite + Send + Sync> {
        Box::new(tokio::io::sink())
    }
}

impl InputStream for Stream {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        let stdin = &mut self.0.lock().stdin;
        match stdin.len() {
            0 => Err(StreamError::Closed),
            length => Ok(stdin.split_to(size.min(length))),
        }
    }
}

impl OutputStream for Stream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let mut buffers = self.0.lock();
        let Some(log) = &self.1 else {
            if buffers.stdout.len() + bytes.len() > MAX_OUTPUT_BYTES {
                let error = format_err!("output limit of {} MiB exceeded", MAX_OUTPUT_BYTES >> 20);
                return Err(StreamError::Trap(error));
            }
            buffers.stdout.extend_from_slice(&bytes);
            return Ok(());
        };
        for chunk in bytes.split_inclusive(|byte| *byte == b'\n') {
            buffers.stderr.extend_from_slice(chunk);
            if chunk.ends_with(b"\n") || buffers.stderr.len() >= MAX_STDERR_LINE_BYTES {
                log.stderr(buffers.stderr.drain(..).as_slice());
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(MAX_STDERR_LINE_BYTES)
    }
}

struct Host {
    wasi: WasiP1Ctx,
    /// The directory at `/host`, and whether it is writable.
    mounted: Option<(PathBuf, bool)>,
    limiter: Limiter,
    stdio: Stream,
    run: Arc<Run>,
    call: CallState,
}

impl Host {
    /// Replaces the WASI context if `/host` has changed. As in zellij, this closes the plugin's files.
    fn mount(&mut self) -> wasmtime::Result<()> {
        let is_writable = self.run.grants.may_write_files();
        let wanted = Some((self.run.dirs.host(), is_writable));
        if self.mounted == wanted {
            return Ok(());
        }
        let mut wasi = WasiCtxBuilder::new();
        let stderr = Stream(Arc::clone(&self.stdio.0), Some(Arc::clone(&self.run.log)));
        wasi.stdin(self.stdio.clone()).stdout(self.stdio.clone()).stderr(stderr);
        let variables = INHERITED_VARIABLES.map(|name| Some((name, std::env::var(name).ok()?)));
        (wasi.envs(&Vec::from_iter(variables.into_iter().flatten()))).env("CLICOLOR_FORCE", "1");
        for (guest, host) in self.run.dirs.mounts() {
            let access = if is_writable || guest != "/host" {
                FsPerms::ReadWrite
            } else {
                FsPerms::ReadOnly
            };
            (wasi.preopened_dir(&host, guest, access))
                .map_err(|error| format_err!("cannot open {}: {error}", host.display()))?;
        }
        (self.wasi, self.mounted) = (wasi.build_p1(), wanted);
        self.wasi.ctx().table.set_max_capacity(MAX_OPEN_FILES);
        Ok(())
    }

    async fn run_command(&mut self) -> wasmtime::Result<()> {
        let command = self.stdio.take_command();
        let reply = self.run.command(command.as_deref(), &mut self.call).await?;
        self.stdio.set_input(&reply);
        self.mount()
    }
}

/// The plugin itself or one of its workers.
pub(crate) struct Guest {
    store: Store<Host>,
    instance: Instance,
    cpu_limit: Duration,
}

impl Guest {
    /// Creates an instance and runs its `_start`. `cpu_limit` applies to each call.
    pub(crate) async fn start(run: &Arc<Run>, module: &Module, cpu_limit: Duration) -> Result<Self, RunError> {
        let host = Host {
            wasi: WasiCtxBuilder::new().build_p1(),
            mounted: None,
            limiter: Limiter::new(MAX_MEMORY_BYTES),
            stdio: Stream::default(),
            run: Arc::clone(run),
            call: CallState::default(),
        };
        let mut store = Store::new(module.engine(), host);
        store.limiter(|host| &mut host.limiter);
        store.epoch_deadline_async_yield_and_update(1);
        store.set_epoch_deadline(1);
        let instantiate = async {
            let mut linker = Linker::new(module.engine());
            wasmtime_wasi::p1::add_to_linker_async(&mut linker, |host: &mut Host| &mut host.wasi)?;
            linker.func_wrap_async(
                "zellij",
                "host_run_plugin_command",
                |mut caller: Caller<'_, Host>, (): ()| Box::new(async move { caller.data_mut().run_command().await }),
            )?;
            linker.instantiate_async(&mut store, module).await
        };
        let instance = limit_cpu(instantiate, cpu_limit).await;
        let mut guest = Self {
            instance: instance.map_err(|error| RunError::Load(run.path.clone(), error.root_cause().to_string()))?,
            store,
            cpu_limit,
        };
        guest.call("_start", &[], &[]).await?;
        Ok(guest)
    }

    /// Calls an export, if it exists, with a message on standard input. Returns whether it returned true.
    pub(crate) async fn call(&mut self, name: &str, message: &[u8], args: &[Val]) -> Result<bool, RunError> {
        let Some(function) = self.instance.get_func(&mut self.store, name) else {
            return Ok(false);
        };
        let mut results = vec![Val::I32(0); function.ty(&self.store).results().len()];
        let host = self.store.data_mut();
        host.call = CallState::default();
        host.stdio.0.lock().stdout.clear();
        host.stdio.set_input(message);
        let call = async {
            self.store.data_mut().mount()?;
            function.call_async(&mut self.store, args, &mut results).await
        };
        let result = limit_cpu(call, self.cpu_limit).await;
        let host = self.store.data_mut();
        if let Some(message) = host.call.panic.take() {
            return Err(RunError::Panic(name.to_owned(), message));
        }
        if let Err(error) = result
            && (name != "_start" || !matches!(error.downcast_ref(), Some(I32Exit(0))))
        {
            return Err(RunError::Trap(name.to_owned(), error.root_cause().to_string()));
        }
        if !name.ends_with("_worker") {
            host.run.release_pipes();
        }
        // Closing earlier would lose the call's later commands.
        if host.call.closes
            && let Err(error) = host.run.mailbox.request(Command::CloseSelf).await
        {
            host.run.log.warn_once(format!("command CloseSelf failed: {error}"));
        }
        Ok(matches!(results.first(), Some(Val::I32(1))))
    }

    /// Takes what the last call printed.
    pub(crate) fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.store.data().stdio.0.lock().stdout)
    }
}

/// Fails a future once it has used `limit` of CPU time. Time spent waiting does not count.
pub(crate) async fn limit_cpu<T>(
    work: impl Future<Output = wasmtime::Result<T>>,
    limit: Duration,
) -> wasmtime::Result<T> {
    let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let (mut work, mut used) = (pin!(qd_wasm::preemptible(work)), Duration::ZERO);
    poll_fn(|cx| {
        if used > limit {
            return Poll::Ready(Err(format_err!("CPU time limit of {} s exceeded", limit.as_secs())));
        }
        let before = cpu_time();
        let poll = work.as_mut().poll(cx);
        used += cpu_time().saturating_sub(before);
        poll
    })
    .await
}
