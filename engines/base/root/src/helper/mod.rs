//! The process that runs as root. It serves the socket that is its standard input, and exits when that closes.
//!
//! It opens no listening socket. The only programs that it starts for a request are `journalctl`, `qd probe` and
//! the workers of panes, with arguments that it builds itself.

mod child;
mod daemon;
pub(crate) mod logs;
pub(crate) mod recognize;

use std::{
    env,
    fs::File,
    io,
    os::{fd::AsFd, unix::process::CommandExt},
    path::Path,
    process::Command,
    sync::Arc,
};

use rustix::{
    fs::{Mode, OFlags},
    net::{SendFlags, SocketType, sockopt::socket_type},
    process::{Signal, getpid, kill_current_process_group, setpgid},
};

use crate::{
    Channel, HostRequest,
    channel::{receive_with, send_with},
    protocol::{GREETING, MAX_REQUEST_BYTES, Request},
};

/// The argument of `qd` that runs the helper.
pub const SUBCOMMAND: &str = "root-helper";
/// The argument of `qd` that runs one investigation for a pane.
pub const WHY_SUBCOMMAND: &str = "why-worker";
/// The limit on unfinished requests. Each has a thread.
const MAX_REQUESTS: usize = 256;
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin:/run/current-system/sw/bin";

/// The function that serves the host engine's requests.
pub type HostHandler = fn(HostRequest, &Channel) -> io::Result<()>;

/// Replaces this process by a helper with a fixed environment, unless it has that already.
pub fn reset_environment() -> io::Result<()> {
    // A library may add variables to a running process, so the original block is compared.
    if std::fs::read("/proc/self/environ")? == format!("PATH={SYSTEM_PATH}\0").as_bytes() {
        return env::set_current_dir("/");
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg0("qd").arg(SUBCOMMAND).env_clear().env("PATH", SYSTEM_PATH);
    Err(command.exec())
}

/// Serves requests until the session closes the socket. It then sends SIGTERM to its own process group, which ends this
/// process and its children. Fails if this process is not root or has no such socket.
pub fn serve(host: Option<HostHandler>) -> io::Result<()> {
    if socket_type(io::stdin()) != Ok(SocketType::SEQPACKET) {
        return Err(io::Error::other(
            "its standard input is not the session's socket. A session starts it when you press #, \
             and sudo must not log its input (log_input)",
        ));
    }
    if !crate::is_root() {
        return Err(io::Error::other("it was not started as root"));
    }
    // No child may inherit the socket.
    let socket = io::stdin().as_fd().try_clone_to_owned()?;
    rustix::stdio::dup2_stdin(File::open("/dev/null")?)?;
    let _leads_a_session = setpgid(None, None);
    send_with(&socket, GREETING, &[], SendFlags::empty())?;

    let (mut packet, running) = (vec![0; MAX_REQUEST_BYTES], Arc::new(()));
    while let Ok((length @ 1.., mut fds)) = receive_with(&socket, &mut packet) {
        let Some(channel) = fds.pop().map(|fd| Channel(fd.into())) else {
            continue;
        };
        let refusal = match postcard::from_bytes::<Request>(&packet[..length]) {
            Ok(_) if Arc::strong_count(&running) > MAX_REQUESTS => "too many requests to the root helper",
            Ok(request) if length < MAX_REQUEST_BYTES => {
                let permit = Arc::clone(&running);
                // If no thread can be started, the channel closes.
                let _started = std::thread::Builder::new().spawn(move || {
                    if let Err(error) = handle(request, &channel, host) {
                        let _closed = channel.respond::<()>(Err(error));
                    }
                    drop(permit);
                });
                continue;
            }
            _ => "invalid request to the root helper",
        };
        let _closed = channel.respond::<()>(Err(io::Error::other(refusal)));
    }
    if qd_os::process::own_group() == Some(getpid()) {
        kill_current_process_group(Signal::TERM)?;
    }
    Ok(())
}

/// Serves one request. The caller sends an error as the last response.
fn handle(request: Request, channel: &Channel, host: Option<HostHandler>) -> io::Result<()> {
    let send_file = |file: File| channel.respond_with(Ok(()), &[file.as_fd()]);
    match request {
        Request::Host(request) => host.ok_or(io::ErrorKind::Unsupported)?(request, channel),
        Request::OpenLog(path) => send_file(logs::open(Path::new(&path))?),
        Request::StatLog(path) => channel.respond(logs::stat(Path::new(&path))),
        Request::ListLogs(path) => channel.respond(logs::list(Path::new(&path))),
        Request::KernelLog => {
            let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY;
            let fd = rustix::fs::open("/dev/kmsg", flags, Mode::empty())?;
            // Some containers link the name to a console.
            if rustix::fs::fstat(&fd)?.st_rdev != rustix::fs::makedev(1, 11) {
                return Err(rustix::io::Errno::NOENT.into());
            }
            send_file(fd.into())
        }
        Request::Journal(request) => child::run(Command::new("journalctl").args(request.arguments(true)), channel),
        Request::JournalHistory(request, limit) => child::run(
            Command::new("journalctl").args(request.history_arguments(limit)),
            channel,
        ),
        Request::Probe(request) => {
            let mut command = Command::new("/proc/self/exe");
            command.arg0("qd").arg("probe");
            child::run(command.args(request.arguments(std::process::id())?), channel)
        }
        Request::Daemon(daemon) => daemon::relay(&daemon.socket(), channel),
        Request::Why => child::run(Command::new("/proc/self/exe").arg0("qd").arg(WHY_SUBCOMMAND), channel),
        Request::Worker(worker) => {
            let mut command = Command::new("/proc/self/exe");
            child::run(command.arg0("qd").arg(worker.subcommand()), channel)
        }
    }
}
