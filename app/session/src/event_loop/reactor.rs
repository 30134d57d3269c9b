//! An epoll set with tokens, and a waker for other threads. It is level-triggered, so a descriptor that was not drained
//! is reported again in the next round.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use rustix::event::{EventfdFlags, Timespec, epoll, eventfd};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Token {
    Listener,
    Wake,
    Signal,
    Holder,
    Client(u32),
    Tty(u32),
    /// Input on the terminal that a client has lent.
    Keys(u32),
    Pane(u32),
}

impl Token {
    fn pack(self) -> u64 {
        match self {
            Self::Listener => 0,
            Self::Wake => 1,
            Self::Signal => 2,
            Self::Holder => 3,
            Self::Client(n) => 1 << 32 | u64::from(n),
            Self::Pane(n) => 2 << 32 | u64::from(n),
            Self::Tty(n) => 3 << 32 | u64::from(n),
            Self::Keys(n) => 4 << 32 | u64::from(n),
        }
    }

    fn unpack(v: u64) -> Self {
        let low = v as u32;
        match v >> 32 {
            1 => Self::Client(low),
            2 => Self::Pane(low),
            3 => Self::Tty(low),
            4 => Self::Keys(low),
            _ => match low {
                0 => Self::Listener,
                1 => Self::Wake,
                3 => Self::Holder,
                _ => Self::Signal,
            },
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ready {
    pub(crate) token: Token,
    /// Also set at the end of the stream.
    pub(crate) readable: bool,
    pub(crate) writable: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interest {
    Read,
    ReadWrite,
    /// Paused.
    Nothing,
    /// Writing only, for a connection that is closing.
    Write,
}

impl Interest {
    fn flags(self) -> epoll::EventFlags {
        match self {
            Self::Read => epoll::EventFlags::IN | epoll::EventFlags::RDHUP,
            Self::ReadWrite => epoll::EventFlags::IN | epoll::EventFlags::RDHUP | epoll::EventFlags::OUT,
            Self::Nothing => epoll::EventFlags::empty(),
            Self::Write => epoll::EventFlags::OUT,
        }
    }
}

/// A descriptor that is polled until it is dropped. Closing alone would not end that while another process has a copy.
pub(crate) struct Registration {
    epoll: Arc<OwnedFd>,
    fd: OwnedFd,
}

impl AsFd for Registration {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let _ = epoll::delete(&self.epoll, &self.fd);
    }
}

/// An epoll set. Clones share it.
#[derive(Clone)]
pub(crate) struct Reactor {
    epoll: Arc<OwnedFd>,
    wake: Arc<OwnedFd>,
    buf: Vec<epoll::Event>,
}

impl Reactor {
    pub(crate) fn new() -> io::Result<Self> {
        let epoll = Arc::new(epoll::create(epoll::CreateFlags::CLOEXEC)?);
        let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
        epoll::add(
            &epoll,
            &wake,
            epoll::EventData::new_u64(Token::Wake.pack()),
            epoll::EventFlags::IN,
        )?;
        Ok(Self {
            epoll,
            wake,
            buf: Vec::new(),
        })
    }

    /// Returns a function that any thread may call to make `wait` return.
    pub(crate) fn waker(&self) -> Arc<dyn Fn() + Send + Sync> {
        let fd = Arc::clone(&self.wake);
        Arc::new(move || {
            let _ = rustix::io::write(&*fd, &1u64.to_ne_bytes());
        })
    }

    pub(crate) fn clear_wake(&self) {
        let _ = rustix::io::read(&*self.wake, &mut [0; 8]);
    }

    pub(crate) fn add(&self, fd: impl AsFd, token: Token, interest: Interest) -> io::Result<()> {
        Ok(epoll::add(
            &self.epoll,
            fd,
            epoll::EventData::new_u64(token.pack()),
            interest.flags(),
        )?)
    }

    /// Polls a descriptor for reading.
    pub(crate) fn register(&self, fd: OwnedFd, token: Token) -> io::Result<Registration> {
        self.add(&fd, token, Interest::Read)?;
        let epoll = Arc::clone(&self.epoll);
        Ok(Registration { epoll, fd })
    }

    pub(crate) fn modify(&self, fd: impl AsFd, token: Token, interest: Interest) -> io::Result<()> {
        Ok(epoll::modify(
            &self.epoll,
            fd,
            epoll::EventData::new_u64(token.pack()),
            interest.flags(),
        )?)
    }

    pub(crate) fn remove(&self, fd: impl AsFd) {
        let _ = epoll::delete(&self.epoll, fd);
    }

    /// Waits for events, at most `timeout` (for ever when `None`), and puts them in `out`.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>, out: &mut Vec<Ready>) -> io::Result<()> {
        out.clear();
        self.buf.clear();
        self.buf.reserve(256);
        let ts = timeout.and_then(|t| Timespec::try_from(t).ok());
        match epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut self.buf), ts.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
        for e in &self.buf {
            let flags = e.flags;
            let hup = epoll::EventFlags::HUP | epoll::EventFlags::ERR | epoll::EventFlags::RDHUP;
            out.push(Ready {
                token: Token::unpack(e.data.u64()),
                readable: flags.intersects(epoll::EventFlags::IN | hup),
                writable: flags.contains(epoll::EventFlags::OUT),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_survive_packing() {
        for t in [
            Token::Listener,
            Token::Wake,
            Token::Signal,
            Token::Holder,
            Token::Client(0),
            Token::Client(u32::MAX),
            Token::Pane(7),
            Token::Tty(7),
            Token::Keys(7),
        ] {
            assert_eq!(Token::unpack(t.pack()), t);
        }
    }

    #[test]
    fn the_waker_wakes_until_it_is_reset() {
        let mut r = Reactor::new().unwrap();
        let wake = r.waker();
        let mut out = Vec::new();
        r.wait(Some(Duration::ZERO), &mut out).unwrap();
        assert!(out.is_empty());
        std::thread::spawn(move || wake()).join().unwrap();
        r.wait(None, &mut out).unwrap();
        assert_eq!(out.len(), 1);
        assert_eq!(out[0].token, Token::Wake);
        r.clear_wake();
        r.wait(Some(Duration::ZERO), &mut out).unwrap();
        assert!(out.is_empty());
    }
}
