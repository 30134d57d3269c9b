//! A byte stream to one node, with a deadline and a size limit for each request.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    os::fd::OwnedFd,
    path::Path,
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType},
};
use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, pki_types::ServerName};

use crate::redis::{
    Address,
    error::{Error, Result},
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
pub(crate) const MAX_RESPONSE_BYTES: usize = 20 << 20;

/// Non-blocking descriptors: a socket twice, or the pipes of the root worker.
struct TimedStream {
    reader: File,
    writer: File,
    deadline: Instant,
    remaining_bytes: usize,
}

fn is_ready(file: &File, flags: PollFlags, timeout: Duration) -> bool {
    let timeout = Timespec::try_from(timeout).unwrap_or_default();
    poll(&mut [PollFd::new(file, flags)], Some(&timeout)).is_ok_and(|count| count > 0)
}

impl TimedStream {
    fn retry(
        &self,
        file: &File,
        flags: PollFlags,
        mut call: impl FnMut(&File) -> io::Result<usize>,
    ) -> io::Result<usize> {
        while let Some(left) = self.deadline.checked_duration_since(Instant::now()) {
            match call(file) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => is_ready(file, flags, left),
                result => return result,
            };
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}

impl Read for TimedStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.retry(&self.reader, PollFlags::IN, |mut file| file.read(buffer))?;
        self.remaining_bytes = (self.remaining_bytes.checked_sub(count)).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(count)
    }
}

impl Write for TimedStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.retry(&self.writer, PollFlags::OUT, |mut file| file.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) struct Transport {
    stream: TimedStream,
    tls: Option<Box<ClientConnection>>,
    pub(crate) worker: Option<qd_root::RootChild>,
    /// The cause of the last failed read, which the parser's error does not keep.
    pub(crate) read_error: Option<Error>,
}

fn connect_tcp(host: &str, port: u16) -> Result<OwnedFd> {
    // The resolver has no timeout of its own.
    let ((sender, resolved), name) = (mpsc::channel(), (host.to_owned(), port));
    std::thread::Builder::new().spawn(move || drop(sender.send(name.to_socket_addrs())))?;
    let addresses = resolved.recv_timeout(TIMEOUT);
    let mut last = Error::Io(format!("cannot resolve {host}"));
    for address in addresses.into_iter().flatten().flatten().take(3) {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream.into());
            }
            Err(error) => last = error.into(),
        }
    }
    Err(last)
}

/// Fails instead of waiting while the listener's queue is full.
fn connect_unix(path: &Path) -> io::Result<OwnedFd> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    rustix::net::connect(&socket, &SocketAddrUnix::new(path)?)?;
    Ok(socket)
}

impl Transport {
    pub(crate) fn connect(address: &Address) -> Result<Self> {
        let socket = match address {
            Address::Tcp(host, port) => connect_tcp(host, *port)?,
            Address::Unix(path) => match connect_unix(path) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Self::connect_as_root(path),
                result => result?,
            },
        };
        Ok(Self::new(socket.try_clone()?, socket)?)
    }

    fn connect_as_root(path: &Path) -> Result<Self> {
        let helper = qd_root::current().ok_or(Error::SocketDenied)?;
        let (worker, [input, output, _errors]) = helper.worker(qd_root::Worker::Redis)?;
        let mut transport = Self::new(output, input)?;
        transport.worker = Some(worker);
        transport.send(format!("{}\n", path.display()).as_bytes())?;
        Ok(transport)
    }

    fn new(reader: OwnedFd, writer: OwnedFd) -> io::Result<Self> {
        rustix::io::ioctl_fionbio(&reader, true)?;
        rustix::io::ioctl_fionbio(&writer, true)?;
        Ok(Self {
            stream: TimedStream {
                reader: reader.into(),
                writer: writer.into(),
                deadline: Instant::now() + TIMEOUT,
                remaining_bytes: MAX_RESPONSE_BYTES,
            },
            tls: None,
            worker: None,
            read_error: None,
        })
    }

    pub(crate) fn start_tls(&mut self, config: Arc<ClientConfig>, name: &str) -> Result<()> {
        let name = ServerName::try_from(name.to_owned()).map_err(|error| Error::Tls(error.to_string()))?;
        let tls = ClientConnection::new(config, name).map_err(|error| Error::Tls(error.to_string()))?;
        match self
            .tls
            .insert(Box::new(tls))
            .complete_io(&mut self.stream)
            .map_err(Error::from)
        {
            Err(Error::TimedOut) => Err(Error::Tls("timed out; the server hangs, or the port has no TLS".into())),
            result => result.map(drop),
        }
    }

    /// Returns whether a port responds to a TLS handshake. Nothing is trusted, so the handshake never completes.
    pub(crate) fn has_tls(address: &Address) -> bool {
        let (Address::Tcp(host, _), Ok(builder)) = (address, qd_tls::client_builder()) else {
            return false;
        };
        let config = builder.with_root_certificates(rustls::RootCertStore::empty());
        Self::connect(address).is_ok_and(|mut transport| {
            let _untrusted = transport.start_tls(Arc::new(config.with_no_client_auth()), host);
            transport.tls.is_some_and(|tls| tls.protocol_version().is_some())
        })
    }

    /// Returns whether an idle stream has ended, or has data that no request caused.
    pub(crate) fn is_stale(&self) -> bool {
        self.worker.is_some() && !qd_root::is_active() || is_ready(&self.stream.reader, PollFlags::IN, Duration::ZERO)
    }

    pub(crate) fn renew_limits(&mut self, deadline: Instant) {
        (self.stream.deadline, self.stream.remaining_bytes) = (deadline, MAX_RESPONSE_BYTES);
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.renew_limits(Instant::now() + TIMEOUT);
        match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).write_all(bytes),
            None => self.stream.write_all(bytes),
        }
    }
}

impl Read for Transport {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let result = match &mut self.tls {
            Some(tls) => rustls::Stream::new(&mut **tls, &mut self.stream).read(buffer),
            None => self.stream.read(buffer),
        };
        self.read_error = match &result {
            Ok(count) => (*count == 0).then_some(Error::Closed),
            Err(error) => Some(error.into()),
        };
        result
    }
}
