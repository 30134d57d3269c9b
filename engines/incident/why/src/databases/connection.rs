//! A connection to Redis or memcached that bounds the time and size of each reply.

use std::{
    fs::File,
    io::{self, BufRead, BufReader},
    os::fd::OwnedFd,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_database::{
    DatabaseError, Result,
    connection::{Gate, Identity, Sent, open_local},
};
use rustix::net::{
    self, SendFlags,
    sockopt::{self, Timeout},
};

use super::server::Server;

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REPLY_BYTES: usize = 8 << 20;
const MAX_LINE_BYTES: usize = 4096;
/// The limit on the elements of one reply.
pub(super) const MAX_VALUES: usize = 50_000;

pub(super) struct Connection<'a> {
    server: &'a Server<'a>,
    gate: Arc<dyn Gate>,
    socket: BufReader<File>,
    /// The deadline of the current reply.
    deadline: Instant,
    /// The bytes that the current reply may still have.
    budget: usize,
    /// Whether a reply was abandoned, whose rest would be taken for the next one.
    is_broken: bool,
}

impl<'a> Connection<'a> {
    /// Connects to the server's unix socket, or else to its lowest TCP port.
    pub(super) fn open(server: &'a Server<'a>) -> Result<Self> {
        let socket = open_local(&server.local, Identity::Caller, 0, Some(&*server.gate()))?;
        Ok(Self::new(server, socket))
    }

    fn new(server: &'a Server<'a>, socket: OwnedFd) -> Self {
        Self {
            server,
            gate: server.gate(),
            socket: BufReader::new(socket.into()),
            deadline: server.deadline.min(Instant::now() + REPLY_TIMEOUT),
            budget: MAX_REPLY_BYTES,
            is_broken: false,
        }
    }

    /// Sends one statement, and parses its reply with `read`.
    pub(super) fn request<T>(&mut self, bytes: &[u8], read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.is_broken {
            return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into());
        }
        self.gate.permit(Sent::Statement)?;
        (self.deadline, self.budget) = (
            self.server.deadline.min(Instant::now() + REPLY_TIMEOUT),
            MAX_REPLY_BYTES,
        );
        // A full server sends its reason and closes at once, so there may be a reply although sending failed.
        let _closed = self.send(bytes);
        let reply = read(self);
        self.is_broken = !matches!(reply, Ok(_) | Err(DatabaseError::Refused { .. }));
        reply
    }

    /// Sends a command, which fits the socket's buffer.
    fn send(&mut self, bytes: &[u8]) -> Result<()> {
        let sent = net::send(self.socket.get_ref(), bytes, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
        (sent == bytes.len()).then_some(()).ok_or(DatabaseError::TimedOut)
    }

    pub(super) fn read(&mut self, count: usize) -> Result<Vec<u8>> {
        self.budget = self.budget.checked_sub(count).ok_or(DatabaseError::InvalidReply)?;
        let mut bytes = Vec::with_capacity(count);
        while bytes.len() < count {
            if self.socket.buffer().is_empty() {
                let left = self
                    .deadline
                    .checked_duration_since(Instant::now())
                    .ok_or(DatabaseError::TimedOut)?;
                sockopt::set_socket_timeout(self.socket.get_ref(), Timeout::Recv, Some(left))?;
            }
            match self.socket.fill_buf() {
                Ok([]) => return Err(io::Error::from(io::ErrorKind::ConnectionReset).into()),
                Ok(chunk) => {
                    let length = chunk.len().min(count - bytes.len());
                    bytes.extend(&chunk[..length]);
                    self.socket.consume(length);
                }
                Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::WouldBlock) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(bytes)
    }

    pub(super) fn read_line(&mut self) -> Result<String> {
        let mut line = Vec::new();
        while line.len() < MAX_LINE_BYTES {
            line.extend(self.read(1)?);
            if let Some(line) = line.strip_suffix(b"\r\n") {
                return Ok(lossy(line));
            }
        }
        Err(DatabaseError::InvalidReply)
    }
}

pub(super) fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs a client against recorded replies, and returns the bytes that it sent.
#[cfg(test)]
pub(super) fn replay(replies: &[u8], client: impl FnOnce(Connection<'_>)) -> Vec<u8> {
    let (ours, mut theirs) = std::os::unix::net::UnixStream::pair().unwrap();
    io::Write::write_all(&mut theirs, replies).unwrap();
    theirs.shutdown(std::net::Shutdown::Write).unwrap();
    super::server::headlines(|server| {
        client(Connection::new(server, ours.into()));
        Vec::new()
    });
    let mut sent = Vec::new();
    let _reset = io::Read::read_to_end(&mut theirs, &mut sent);
    sent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_sent_after_the_answer_or_an_abandoned_reply() {
        let sent = replay(b"", |mut connection| {
            connection.server.investigation.finish();
            assert!(connection.request(b"a", |_| Ok(())).is_err());
        });
        assert_eq!(sent, b"");
        let sent = replay(b"", |mut connection| {
            assert!(matches!(
                connection.request(b"a", |it| it.read(usize::MAX)),
                Err(DatabaseError::InvalidReply)
            ));
            assert!(connection.request(b"b", |_| Ok(())).is_err());
        });
        assert_eq!(sent, b"a");
    }
}
