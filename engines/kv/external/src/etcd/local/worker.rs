//! `qd etcd-worker`: one connection to an etcd of this machine, or to a member that it lists.

use std::{
    io::{self, BufRead, Read, Write},
    net::{SocketAddr, ToSocketAddrs},
    os::fd::AsFd,
    process::ExitCode,
    time::Duration,
};

use qd_kv_wire::{
    dial::{Address, Dialer, Stream},
    tls::Tls,
};
use tokio::net::unix::pipe;

use super::{error::WorkerError, server::Server};
use crate::etcd::{Config, Session};

/// A request has a protocol's name, a socket address and one host name of at most 253 bytes.
const MAX_REQUEST_BYTES: u64 = 512;
/// A member that drops packets must not keep a worker alive.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Relays one connection of [`LOCAL_TUNNEL`](super::LOCAL_TUNNEL) over standard input and output.
///
/// It changes the process's root directory and user, so call it before any other thread starts, and exit afterwards.
pub fn serve_root_worker() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _closed = writeln!(io::stdout(), "{error}");
            ExitCode::FAILURE
        }
    }
}

fn serve() -> Result<(), WorkerError> {
    let mut request = String::new();
    io::stdin().lock().take(MAX_REQUEST_BYTES).read_line(&mut request)?;
    let (alpn, target) = request.trim_end().split_once(' ').ok_or(WorkerError::InvalidRequest)?;
    let (target, member) = target
        .split_once(' ')
        .map_or((target, None), |(local, member)| (local, Some(member)));
    let address: SocketAddr = target
        .replace("localhost:", "127.0.0.1:")
        .parse()
        .map_err(|_| WorkerError::NotAnIpAddress)?;
    // The resolver can load libraries, so it must not run in the server's root directory.
    let sockets = match member {
        Some(member) => member.to_socket_addrs()?.collect(),
        None => vec![address],
    };
    let server = Server::enter(address).map_err(|error| {
        if member.is_some() {
            error.into_not_listed()
        } else {
            error
        }
    })?;
    let mut tls = server.certificates()?;
    tls.name = target.starts_with("localhost:").then(|| "localhost".to_owned());
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(async {
            if let Some(member) = member {
                let listed = tokio::time::timeout(CONNECT_TIMEOUT, check_is_listed(member, address, &tls)).await?;
                listed.map_err(WorkerError::into_not_listed)?;
                tls.name = member
                    .rsplit_once(':')
                    .map(|(host, _)| host.trim_matches(['[', ']']).to_owned());
            }
            let stream = tokio::time::timeout(CONNECT_TIMEOUT, connect(&sockets, &tls, alpn)).await??;
            let mut input = pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
            let mut output = pipe::Sender::from_owned_fd(io::stdout().as_fd().try_clone_to_owned()?)?;
            writeln!(io::stdout())?;
            let (mut from_server, mut to_server) = tokio::io::split(stream);
            tokio::select! {
                _ = tokio::io::copy(&mut input, &mut to_server) => Ok(()),
                _ = tokio::io::copy(&mut from_server, &mut output) => Ok(()),
            }
        })
}

/// Fails unless the local etcd lists `member` as an `https` client URL.
async fn check_is_listed(member: &str, local: SocketAddr, tls: &Tls) -> Result<(), WorkerError> {
    let config = Config {
        endpoints: vec![format!("https://{local}")],
        tls: tls.clone(),
        ..Config::default()
    };
    let urls = Session::new(config)?.client_urls().await?;
    let is_member = |url: &String| {
        url.starts_with("https://") && Address::parse(url).is_ok_and(|listed| listed.to_string() == member)
    };
    urls.iter()
        .any(is_member)
        .then_some(())
        .ok_or(WorkerError::UnknownMember)
}

/// Connects to the first socket that accepts.
async fn connect(sockets: &[SocketAddr], tls: &Tls, alpn: &str) -> Result<Box<dyn Stream>, WorkerError> {
    let dialer = Dialer::new(tls)?;
    let mut failure = WorkerError::Refused;
    for socket in sockets {
        let address = Address::parse(&format!("https://{socket}"))?;
        match dialer.stream(&address, alpn.as_bytes()).await {
            Ok(stream) => return Ok(stream),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}
