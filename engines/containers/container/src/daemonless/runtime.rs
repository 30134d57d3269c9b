//! Finds and calls an OCI runtime through runc's command line.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::fs::PermissionsExt,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::daemonless::{
    Container, Error,
    cgroup::Cgroup,
    error::{ENGINE_FAILURE, IoContext},
    process::Process,
    protocol, rootfs,
};

const RUNTIME_NAME: &str = "qd-oci";
const MAX_ERROR_LENGTH: u64 = 4096;

/// Returns the path of `qd-oci`: `$QD_OCI`, the file beside the current executable, or the one in `PATH`.
///
/// # Errors
/// When there is none. The message explains how to get it.
pub fn find_runtime() -> Result<PathBuf, Error> {
    if let Some(program) = std::env::var_os("QD_OCI").filter(|value| !value.is_empty()) {
        return resolve_runtime(Path::new(&program))
            .map_err(|error| Error::Invalid(format!("invalid QD_OCI: {error}")));
    }
    let beside = std::env::current_exe().map(|path| path.with_file_name(RUNTIME_NAME));
    let beside = beside.ok().filter(|path| is_executable(path));
    beside.map_or_else(
        || resolve_runtime(Path::new(RUNTIME_NAME)).or(Err(Error::RuntimeNotFound)),
        Ok,
    )
}

/// Returns the absolute path of a runtime that is given as a path or as a name in `PATH`.
///
/// # Errors
/// When there is no such executable.
pub fn resolve_runtime(program: &Path) -> Result<PathBuf, Error> {
    find_program(program)
        .ok_or_else(|| Error::Invalid(format!("runtime `{}` not found or not executable", program.display())))
}

pub(crate) fn find_program(program: &Path) -> Option<PathBuf> {
    let candidates = if program.components().count() > 1 {
        vec![program.to_owned()]
    } else {
        let path = std::env::var_os("PATH").unwrap_or_default();
        // Debian installs runc in /usr/sbin, which is not in a user's PATH.
        let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
        dirs.map(|dir| dir.join(program)).collect()
    };
    let found = candidates.into_iter().find(|path| is_executable(path));
    std::path::absolute(found?).ok()
}

fn is_executable(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|meta| meta.is_file() && meta.permissions().mode() & 0o111 != 0)
}

/// Returns a container's runtime with its global options.
pub(crate) fn command(container: &Container, bundle: &Path, uses_systemd: bool) -> Command {
    let mut command = Command::new(&container.config.runtime);
    command.current_dir(bundle).arg("--root").arg(bundle.join("runtime"));
    command.args(uses_systemd.then_some("--systemd-cgroup"));
    // A runtime would pass the calling service's sockets into the container.
    command.env_remove("NOTIFY_SOCKET").env_remove("LISTEN_FDS");
    command
}

/// A container whose first process waits for [`Runtime::start`].
pub(crate) struct Task {
    pub(crate) process: Process,
    pub(crate) pid: u32,
    pub(crate) cgroup: Cgroup,
    /// The terminal's master side, or the pipe to standard input.
    pub(crate) input: Option<File>,
    /// Standard output and standard error, or only the terminal.
    pub(crate) outputs: Vec<File>,
}

/// The calls of one run. The working directory must be the bundle.
pub(crate) struct Runtime<'a> {
    pub(crate) container: &'a Container,
    pub(crate) bundle: &'a Path,
    pub(crate) uses_systemd: bool,
}

impl Runtime<'_> {
    fn command(&self) -> Command {
        let mut command = command(self.container, self.bundle, self.uses_systemd);
        // Keeps warnings out of the container's standard error.
        command.arg("--log").arg(self.bundle.join("runtime/log"));
        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    fn operation(&self) -> String {
        format!("run {}", self.container.config.runtime.display())
    }

    pub(crate) fn create(&self, spec: &serde_json::Value) -> Result<Task, Error> {
        let (config, operation) = (&self.container.config, self.operation());
        rootfs::remove_tree(Path::new("runtime"))?;
        qd_os::private::create_dir_all("runtime").context("create the runtime's directory")?;
        qd_os::private::write("config.json", spec.to_string()).context("write config.json")?;
        let mut command = self.command();
        command.args(["create", "--bundle"]).arg(self.bundle);
        command.arg("--pid-file").arg(self.bundle.join("runtime/pid"));
        let (stderr, stderr_writer) = pipe()?;
        command.stderr(stderr_writer);
        let (mut input, mut outputs, mut console) = (None, Vec::new(), None);
        if config.tty {
            // The bundle's path may exceed the limit for socket addresses.
            let dir = File::open("runtime").context(&operation)?;
            let path = format!("/proc/{}/fd/{}/console", std::process::id(), dir.as_raw_fd());
            let listener = std::os::unix::net::UnixListener::bind(&path).context("create the console socket")?;
            command.args(["--console-socket", &path]);
            console = Some((listener, dir));
        } else {
            let (stdout, stdout_writer) = pipe()?;
            command.stdout(stdout_writer);
            outputs.push(stdout);
            if config.interactive {
                let (stdin, stdin_writer) = pipe()?;
                command.stdin(stdin);
                input = Some(stdin_writer);
            }
        }
        if !command.arg(&self.container.id).status().context(&operation)?.success() {
            let mut errors = Vec::new();
            let _ = rustix::io::ioctl_fionbio(&stderr, true);
            let _ = stderr.take(MAX_ERROR_LENGTH).read_to_end(&mut errors);
            return Err(self.failure(&errors));
        }
        match console {
            Some((listener, _dir)) => {
                let master = receive_terminal(&listener).context("receive the container's terminal")?;
                outputs.push(master.try_clone().context(&operation)?);
                input = Some(master);
            }
            None => outputs.push(stderr),
        }
        let pid = fs::read_to_string("runtime/pid").context("read the container's process ID")?;
        let pid = pid.trim().parse().unwrap_or(0);
        Ok(Task {
            process: Process::open(pid).ok_or_else(|| Error::run("the container exited before its start"))?,
            pid,
            cgroup: Cgroup::from_process(pid, &self.container.id),
            input,
            outputs,
        })
    }

    pub(crate) fn start(&self) -> Result<(), Error> {
        self.call(&["start"])
    }

    /// Kills the remaining processes and removes the cgroup.
    pub(crate) fn delete(&self) -> Result<(), Error> {
        self.call(&["delete", "--force"])
    }

    fn call(&self, arguments: &[&str]) -> Result<(), Error> {
        let output = self.command().args(arguments).arg(&self.container.id).output();
        let output = output.context(self.operation())?;
        if output.status.success() {
            return Ok(());
        }
        Err(self.failure(&output.stderr))
    }

    fn failure(&self, stderr: &[u8]) -> Error {
        let text = String::from_utf8_lossy(stderr);
        let text = Some(text.trim()).filter(|text| !text.is_empty());
        let text = text.unwrap_or("it reported no error; is the memory or process limit too low?");
        let status = failure_status(text);
        // For a command that cannot be run, the runtime's chain of causes adds nothing.
        let message = match text.rsplit_once("exec: \"").filter(|_| status != ENGINE_FAILURE) {
            Some((_, cause)) => format!("cannot run \"{cause}"),
            None => format!("{} failed: {text}", self.container.config.runtime.display()),
        };
        Error::Run { status, message }
    }
}

/// Derives Docker's exit status from a runtime's message, the only place where runtimes report the difference.
fn failure_status(message: &str) -> u8 {
    let message = message.to_ascii_lowercase();
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| message.contains(phrase));
    if !has_any(&["exec: ", "executable"]) {
        ENGINE_FAILURE
    } else if has_any(&["not found", "no such file"]) {
        127
    } else if has_any(&["permission", "is a directory"]) {
        126
    } else {
        ENGINE_FAILURE
    }
}

/// Creates a pipe that any user in the container may open again as `/dev/stdout`.
fn pipe() -> Result<(File, File), Error> {
    let (reader, writer) = io::pipe().context("create a pipe")?;
    rustix::fs::fchmod(&writer, 0o666.into()).context("create a pipe")?;
    Ok((OwnedFd::from(reader).into(), OwnedFd::from(writer).into()))
}

fn receive_terminal(listener: &std::os::unix::net::UnixListener) -> io::Result<File> {
    // The runtime has exited, so the connection is queued or will never come.
    listener.set_nonblocking(true)?;
    let (_, master) = protocol::receive(listener.accept()?.0.as_fd())?;
    let master = master.ok_or(io::ErrorKind::UnexpectedEof)?;
    rustix::io::ioctl_fionbio(&master, false)?;
    Ok(master.into())
}
