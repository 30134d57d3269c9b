//! A socket without a file, for a tool that has no writable directory.
//!
//! An abstract socket has no permissions, so both ends check the process at the other one.

use std::{
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener, UnixStream},
    },
    path::PathBuf,
};

use qd_os::socket::peer_pid;

use crate::{Claim, SocketDir};

impl SocketDir {
    /// Returns a directory that has no sessions, and in which none can be created.
    #[must_use]
    pub fn unavailable() -> Self {
        Self {
            dir: qd_os::mounts::NO_DIRECTORY.into(),
            paths: None,
        }
    }
}

impl Claim {
    /// Listens on an abstract socket for the process `client` alone.
    pub fn without_file(name: &str, client: u32) -> io::Result<Self> {
        Ok(Self {
            listener: UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?,
            lock: None,
            pin: None,
            socket: PathBuf::new(),
            lock_path: PathBuf::new(),
            only_client: Some(client),
        })
    }

    /// Connects to the socket of [`Claim::without_file`]. Fails unless the process `server` listens on it.
    pub fn connect_without_file(name: &str, server: u32) -> io::Result<UnixStream> {
        let stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name)?)?;
        if peer_pid(&stream) == Some(server) {
            Ok(stream)
        } else {
            Err(io::Error::other("another process has the server's socket"))
        }
    }

    /// Accepts a connection. Returns `None` if it came from a process that may not connect.
    pub fn accept(&self) -> io::Result<Option<UnixStream>> {
        let (stream, _) = self.listener.accept()?;
        let is_admitted = self.only_client.is_none_or(|client| peer_pid(&stream) == Some(client));
        Ok(is_admitted.then_some(stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ends_refuse_other_processes() {
        let own = std::process::id();
        for (client, is_admitted) in [(own, true), (own + 1, false)] {
            let name = format!("qd-test-{own}-{client}");
            let claim = Claim::without_file(&name, client).unwrap();
            let _stream = Claim::connect_without_file(&name, own).unwrap();
            assert_eq!(claim.accept().unwrap().is_some(), is_admitted);
            assert!(Claim::connect_without_file(&name, own + 1).is_err());
        }
    }
}
