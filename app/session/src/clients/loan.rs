//! The server's side of [`qd_proto::loan`]: reads keys from a client's terminal.

use std::{
    fs::File,
    io,
    os::{fd::OwnedFd, unix::fs::FileExt},
    time::Instant,
};

use qd_os::process::{Field, Stat};
use qd_proto::loan::{ACCEPTED, MAX_READ, RETURNED, typed_events};
use qd_tty::{InputEvent, Size};
use rustix::{
    fs::OFlags,
    io::Errno,
    net::{SendFlags, send},
    termios::{isatty, tcgetwinsize},
};
use tracing::debug;

use super::{
    Clients,
    connection::{Client, limit_size},
};
use crate::event_loop::{Reactor, Registration, Token};

/// A client's terminal input. Dropping it leaves the keys to the client's next connection.
pub(super) struct InputLoan {
    terminal: Registration,
    channel: OwnedFd,
    /// The client's `/proc/PID/stat`.
    client_stat: File,
}

impl InputLoan {
    fn accept([terminal, channel]: [OwnedFd; 2], pid: i32, reactor: &Reactor, token: Token) -> io::Result<Self> {
        if !isatty(&terminal) || !rustix::fs::fcntl_getfl(&terminal)?.contains(OFlags::NONBLOCK) {
            return Err(io::Error::other("not a terminal in non-blocking mode"));
        }
        let loan = Self {
            client_stat: File::open(format!("/proc/{pid}/stat"))?,
            terminal: reactor.register(terminal, token)?,
            channel,
        };
        loan.send(&[ACCEPTED])?;
        Ok(loan)
    }

    fn send(&self, packet: &[u8]) -> Result<usize, Errno> {
        send(&self.channel, packet, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)
    }

    /// Returns the loan to the client, with bytes that were read but not used.
    pub(super) fn give_back(self, unused: &[u8]) {
        // The socket has room for this one packet, so sending fails only if the client has exited.
        let _ = self.send(&[&[RETURNED], unused].concat());
    }

    /// Returns whether the client may read the terminal. Job control does not apply to the server, which would
    /// otherwise take the keys of the shell after the client was stopped or killed.
    fn is_client_in_foreground(&self) -> bool {
        let mut stat = [0; 160];
        let length = self.client_stat.read_at(&mut stat, 0).unwrap_or(0);
        is_in_foreground(&stat[..length])
    }

    /// Returns whether the terminal has a size that the client has yet to report.
    fn is_resized(&self, reported: Size) -> bool {
        tcgetwinsize(&self.terminal)
            .is_ok_and(|w| w.ws_col > 0 && w.ws_row > 0 && limit_size(Size::new(w.ws_col, w.ws_row)) != reported)
    }
}

/// Parses the start of `/proc/PID/stat`.
fn is_in_foreground(stat: &[u8]) -> bool {
    Stat::parse(stat).is_some_and(|stat| {
        let is_own = |foreground: i32| foreground == -1 || stat.get(Field::Group) == Some(foreground);
        stat.is_active() && stat.get(Field::ForegroundGroup).is_some_and(is_own)
    })
}

impl Clients {
    /// Accepts or refuses the loan that came with a client's messages. Those must have been handled, since they may
    /// contain earlier keys.
    pub(crate) fn accept_loan(&mut self, id: u32) {
        let Some(c) = self.all.get_mut(&id) else { return };
        let descriptors = <[OwnedFd; 2]>::try_from(std::mem::take(&mut c.descriptors));
        if let (Ok(descriptors), Some(pid), Some(_)) = (descriptors, c.pid, &c.direct) {
            c.loan = InputLoan::accept(descriptors, pid, &self.reactor, Token::Keys(id))
                .inspect_err(|e| debug!(client = id, "cannot read its terminal directly: {e}"))
                .ok();
        }
    }
}

impl Client {
    /// Reads input from a lent terminal. Whatever the client must handle itself ends the loan.
    pub(crate) fn read_keys(&mut self) -> Option<Vec<InputEvent>> {
        let loan = self.loan.as_ref()?;
        let mut buf = [0; MAX_READ];
        let mut unused = &[][..];
        // After a resize, the client sends the new size ahead of the next key.
        if loan.is_client_in_foreground() && !loan.is_resized(self.size) {
            self.alive = Instant::now();
            match rustix::io::read(&loan.terminal, &mut buf) {
                Err(Errno::AGAIN | Errno::INTR) => return None,
                // The client will detect the hangup itself.
                Ok(0) | Err(_) => {}
                Ok(length) => match typed_events(&buf[..length]) {
                    Some(events) => return Some(events),
                    None => unused = &buf[..length],
                },
            }
        }
        self.return_loan(unused);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_foreground_process_may_read() {
        for (stat, expected) in [
            ("7 (qd) S 1 7 5 34816 7 4194560", true),
            ("7 (a) T (b) R 1 7 5 0 -1 4194560", true),
            ("7 (qd) T 1 7 5 34816 7 4194560", false),
            ("7 (qd) Z 1 7 5 0 -1 4194560", false),
            ("7 (qd) S 1 7 5 34816 5 4194560", false),
            ("", false),
        ] {
            assert_eq!(is_in_foreground(stat.as_bytes()), expected, "{stat}");
        }
    }
}
