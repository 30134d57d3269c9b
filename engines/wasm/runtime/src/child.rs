//! The compiler's process. Compiling can take any amount of time and memory, and a thread can be neither limited nor
//! stopped.
//!
//! The child is the running executable, started through `/proc/self/exe`, which also works after the file was replaced.
//! It takes over in [`serve_if_compiler`]. Its job is in its environment. Its standard input is a socket, on which it
//! receives the source, and sends the artifact or, with [`EXIT_INVALID`], the compiler's error.

use std::{
    env, fs,
    io::{self, ErrorKind, Read, Write},
    net::Shutdown,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{
            net::UnixStream,
            process::{CommandExt, ExitStatusExt},
        },
    },
    path::{Path, PathBuf},
    process::{self, Command, ExitStatus, Stdio},
    thread,
    time::Duration,
};

use rustix::process::{DumpableBehavior, Pid, Resource, Rlimit, Signal};
use wasmtime::{CodeBuilder, CodeHint, Engine};

use crate::{Error, compile_limits::CompileLimits, engine, poll, polled_engine};

/// Marks the child. Its value is the parent's PID, the CPU seconds and the memory in MiB.
const JOB_VARIABLE: &str = "QD_INTERNAL_WASM_JOB";
/// The file that errors in the text format name. Without it, the source is a module to be polled.
const PATH_VARIABLE: &str = "QD_INTERNAL_WASM_PATH";
/// The child's only argument. A test harness takes it for a filter, and runs the test of this name.
const ARGUMENT: &str = "serve_wasm_compiler";
const EXIT_INVALID: i32 = 65;
const STACK_BYTES: usize = 16 << 20;
const NICENESS: i32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_STDERR_BYTES: u64 = 2048;

/// The kind of a source, which selects its engine.
#[derive(Clone)]
pub(crate) enum SourceKind {
    /// The content of this file: a module or component in the binary or text format.
    File(PathBuf),
    /// A core module in the binary format, to which polls are added.
    Polled,
}

impl SourceKind {
    pub(crate) fn engine(&self) -> Result<&'static Engine, Error> {
        match self {
            Self::File(_) => engine(),
            Self::Polled => polled_engine(),
        }
    }
}

/// Compiles in a child process and returns wasmtime's artifact. Blocks, and kills the child once `is_cancelled` holds.
pub(crate) fn run(kind: &SourceKind, source: &[u8], is_cancelled: &mut dyn FnMut() -> bool) -> Result<Vec<u8>, Error> {
    let limits = CompileLimits::read()?;
    let (stream, child_stream) = UnixStream::pair().map_err(Error::Compiler)?;
    let mut child = spawn(kind, limits, child_stream).map_err(Error::Compiler)?;
    let output = exchange(stream, source, is_cancelled);
    if output.is_err() {
        let _already_exited = child.kill();
    }
    let status = child.wait().map_err(Error::Compiler)?;
    let output = output?;
    match status.code() {
        Some(0) if output.is_empty() => Err(Error::Compiler(io::Error::other(
            "this executable does not call `serve_if_compiler`",
        ))),
        Some(0) => Ok(output),
        Some(EXIT_INVALID) => Err(Error::Invalid(String::from_utf8_lossy(&output).into_owned())),
        _ => {
            let mut stderr = Vec::new();
            if let Some(pipe) = child.stderr.take() {
                let _only_the_status_is_known = pipe.take(MAX_STDERR_BYTES).read_to_end(&mut stderr);
            }
            Err(explain_exit(status, String::from_utf8_lossy(&stderr).trim(), limits))
        }
    }
}

fn spawn(kind: &SourceKind, limits: CompileLimits, stream: UnixStream) -> io::Result<process::Child> {
    let job = format!("{} {} {}", process::id(), limits.cpu_seconds, limits.memory_mib);
    let mut command = Command::new("/proc/self/exe");
    command.arg0("qd-wasm-compile").arg(ARGUMENT);
    command.env_clear().env(JOB_VARIABLE, job);
    // mimalloc reserves 1 GiB at once by default, which would count against the memory limit.
    command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
    // The executable may need it to start.
    command.envs(env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
    if let SourceKind::File(path) = kind {
        command.env(PATH_VARIABLE, path);
    }
    // A test harness writes to its standard output, so the artifact cannot go there.
    command.stdin(OwnedFd::from(stream));
    command.stdout(Stdio::null()).stderr(Stdio::piped());
    command.process_group(0).spawn()
}

/// Sends the source, and returns the child's output. If the child exits early, its status has the reason.
fn exchange(
    mut stream: UnixStream,
    mut source: &[u8],
    is_cancelled: &mut dyn FnMut() -> bool,
) -> Result<Vec<u8>, Error> {
    stream.set_write_timeout(Some(POLL_INTERVAL)).map_err(Error::Compiler)?;
    stream.set_read_timeout(Some(POLL_INTERVAL)).map_err(Error::Compiler)?;
    let mut output = Vec::new();
    while !is_cancelled() {
        let result = if source.is_empty() {
            let received = stream
                .shutdown(Shutdown::Write)
                .and_then(|()| stream.read_to_end(&mut output));
            if received.is_ok() {
                return Ok(output);
            }
            received
        } else {
            stream.write(source).inspect(|sent| source = &source[*sent..])
        };
        let Err(error) = result else { continue };
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::Interrupted => {}
            ErrorKind::BrokenPipe | ErrorKind::ConnectionReset => return Ok(output),
            _ => return Err(Error::Compiler(error)),
        }
    }
    Err(Error::Cancelled)
}

fn explain_exit(status: ExitStatus, stderr: &str, limits: CompileLimits) -> Error {
    if status.signal() == Some(Signal::XCPU.as_raw()) {
        Error::CompileTimeout(limits.cpu_seconds)
    } else if stderr.contains("memory allocation of") {
        Error::CompileMemory(limits.memory_mib)
    } else {
        Error::Compiler(io::Error::other(format!("{status} {stderr}").trim_end().to_owned()))
    }
}

/// Compiles and exits if this process was started as the compiler, and otherwise returns at once.
///
/// A program that loads WebAssembly calls this at the start of `main`. A test binary calls it in a test named
/// `serve_wasm_compiler`.
pub fn serve_if_compiler() {
    let Ok(job) = env::var(JOB_VARIABLE) else { return };
    let code = serve(&job).unwrap_or_else(|error| {
        let _parent_is_gone = writeln!(io::stderr(), "{error}");
        1
    });
    process::exit(code);
}

/// Compiles the standard input, and returns the exit code.
fn serve(job: &str) -> io::Result<i32> {
    let numbers: Result<Vec<u64>, _> = job.split(' ').map(str::parse).collect();
    let Ok(&[parent, cpu_seconds, memory_mib]) = numbers.as_deref() else {
        return Err(io::Error::other(format!("invalid {JOB_VARIABLE}")));
    };
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    if u64::try_from(Pid::as_raw(rustix::process::getppid())) != Ok(parent) {
        return Err(io::Error::other("the parent has exited"));
    }
    let _keeps_its_name = rustix::thread::set_name(c"qd-wasm-compile");
    let _same_priority = rustix::process::nice(NICENESS);
    // If the machine runs out of memory below the limit, the kernel kills this process rather than the session.
    let _same_score = fs::write("/proc/self/oom_score_adj", "1000");
    // Unlike RLIMIT_CORE, this also keeps the dump from a handler such as systemd-coredump.
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    // The soft limit sends SIGXCPU, which identifies the cause. The hard one applies if that signal is ignored.
    lower_limit(Resource::Cpu, cpu_seconds, cpu_seconds.saturating_add(5))?;
    let memory = memory_mib.saturating_mul(1 << 20);
    lower_limit(Resource::Data, memory, memory)?;

    let mut stream = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut source = Vec::new();
    stream.read_to_end(&mut source)?;
    let builder = thread::Builder::new().stack_size(STACK_BYTES);
    let compiler = builder.spawn(move || match env::var_os(PATH_VARIABLE) {
        Some(path) => compile_file(&source, Path::new(&path)),
        None => compile_polled(&source),
    })?;
    let result = compiler.join().map_err(|_| io::Error::other("the compiler panicked"))?;
    let (output, code) = match result {
        Ok(artifact) => (artifact, 0),
        Err(Error::Invalid(message)) => (message.into_bytes(), EXIT_INVALID),
        Err(error) => return Err(io::Error::other(error)),
    };
    stream.write_all(&output)?;
    Ok(code)
}

fn lower_limit(resource: Resource, soft: u64, hard: u64) -> io::Result<()> {
    let inherited = rustix::process::getrlimit(resource);
    let lowered = Rlimit {
        current: Some(soft.min(inherited.current.unwrap_or(soft))),
        maximum: Some(hard.min(inherited.maximum.unwrap_or(hard))),
    };
    Ok(rustix::process::setrlimit(resource, lowered)?)
}

fn compile_file(source: &[u8], path: &Path) -> Result<Vec<u8>, Error> {
    let mut builder = CodeBuilder::new(engine()?);
    let artifact = builder
        .wasm_binary_or_text(source, Some(path))
        .and_then(|builder| match builder.hint() {
            Some(CodeHint::Component) => builder.compile_component_serialized(),
            _ => builder.compile_module_serialized(),
        });
    artifact.map_err(|error| Error::Invalid(format!("{error:#}")))
}

fn compile_polled(source: &[u8]) -> Result<Vec<u8>, Error> {
    let polled = poll::instrument(source).map_err(|error| Error::Invalid(error.to_string()))?;
    let artifact = polled_engine()?.precompile_module(&polled);
    artifact.map_err(|error| Error::Invalid(format!("{error:#}")))
}
