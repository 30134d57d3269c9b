//! Reaches an etcd of this machine with that etcd's own certificates, which usually only root can read.
//!
//! Each connection is one [`worker`] process. It reads the line `ALPN LOCAL [MEMBER]`, responds with an empty line or
//! an error, and then relays the plain bytes of a TLS connection. The key never leaves it.

mod error;
mod server;
mod worker;

use std::{
    fs::File,
    io,
    os::{fd::OwnedFd, unix::process::CommandExt},
    process::{Command, Stdio},
};

use qd_kv_wire::dial::{Address, Stream, Tunnel};
use qd_root::{Capability, Worker};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::unix::pipe,
};

use self::error::TunnelError;
pub use self::{server::k3s_endpoint, worker::serve_root_worker};

/// Opens each connection with the certificates of the etcd that listens at the address. It needs root or the root view,
/// and the program must call [`serve_root_worker`] for the subcommand of `qd_root::Worker::Etcd`.
pub const LOCAL_TUNNEL: Tunnel = |address, alpn, origin| Box::pin(connect(address, alpn, origin));

/// Starts a worker, and returns its input and output. It exits when its input closes.
fn spawn() -> io::Result<(OwnedFd, OwnedFd)> {
    let reaper = std::thread::Builder::new().name("qd-etcd-worker".into());
    if let Some(helper) = qd_root::current() {
        let (child, [input, output, errors]) = helper.worker(Worker::Etcd)?;
        reaper.spawn(move || io::copy(&mut File::from(errors), &mut io::sink()).and_then(|_| child.wait()))?;
        return Ok((input, output));
    }
    if !qd_root::is_root() {
        let remedy = qd_root::remedy(Capability::DacOverride);
        return Err(TunnelError::NeedsRoot { remedy }.into());
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg0("qd").arg(Worker::Etcd.subcommand()).stderr(Stdio::null());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (input, output) = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .ok_or(io::ErrorKind::BrokenPipe)?;
    reaper.spawn(move || child.wait())?;
    Ok((input.into(), output.into()))
}

async fn connect(address: Address, alpn: Vec<u8>, origin: Option<Address>) -> io::Result<Box<dyn Stream>> {
    let route = origin.map_or_else(|| address.to_string(), |local| format!("{local} {address}"));
    let (input, output) = tokio::task::spawn_blocking(spawn).await??;
    let mut input = pipe::Sender::from_owned_fd(input)?;
    let mut output = BufReader::new(pipe::Receiver::from_owned_fd(output)?);
    input
        .write_all(format!("{} {route}\n", alpn.escape_ascii()).as_bytes())
        .await?;
    let mut response = String::new();
    output.read_line(&mut response).await?;
    match response.as_str() {
        "\n" => Ok(Box::new(tokio::io::join(output, input))),
        "" => Err(TunnelError::WorkerExited.into()),
        error => Err(TunnelError::Worker(error.trim_end().to_owned()).into()),
    }
}
