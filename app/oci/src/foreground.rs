//! Waits for a process, forwards signals to it and relays its terminal.

use std::{
    fs::File,
    io::{self, IoSliceMut, Read, Write},
    os::{
        fd::{AsFd, AsRawFd, FromRawFd, RawFd},
        unix::net::UnixStream,
    },
};

use anyhow::{Result, bail};
use nix::{
    errno::Errno,
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        signal::SigSet,
        signalfd::{SfdFlags, SignalFd},
        socket::{ControlMessageOwned, MsgFlags, recvmsg},
        termios::{self, SetArg, Termios},
    },
    unistd::Pid,
};

use crate::state::send_signal;

/// The reads that empty a terminal's buffer. Other processes may keep writing to it after ours has exited.
const MAX_FINAL_READS: usize = 256;

pub(crate) struct Foreground {
    signals: SignalFd,
    /// The master side of the container's terminal.
    terminal: Option<File>,
    /// The modes of standard input, which are restored on drop.
    saved_modes: Option<Termios>,
}

impl Foreground {
    /// Blocks all signals. `relay` is the socket on which the process has sent its terminal.
    pub(crate) fn new(relay: Option<UnixStream>) -> Result<Self> {
        SigSet::all().thread_block()?;
        let signals = SignalFd::with_flags(&SigSet::all(), SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        let terminal = relay.as_ref().map(receive_file).transpose()?;
        let saved_modes = termios::tcgetattr(io::stdin()).ok().filter(|_| terminal.is_some());
        let foreground = Self {
            signals,
            terminal,
            saved_modes,
        };
        if let Some(mut modes) = foreground.saved_modes.clone() {
            termios::cfmakeraw(&mut modes);
            termios::tcsetattr(io::stdin(), SetArg::TCSANOW, &modes)?;
        }
        if let Some(mut input) = foreground.terminal.as_ref().map(File::try_clone).transpose()? {
            std::thread::Builder::new().spawn(move || while relay_once(&mut io::stdin(), &mut input) {})?;
        }
        foreground.resize();
        Ok(foreground)
    }

    /// Returns the exit code of a child process, or 128 plus the signal that killed it.
    pub(crate) fn wait(self, pid: Pid) -> Result<u8> {
        let mut output = self.terminal.as_ref();
        loop {
            if let Some(status) = try_wait(pid)? {
                for _ in 0..MAX_FINAL_READS {
                    output = output.filter(|file| is_readable(file) && relay_once(&mut &**file, &mut io::stdout()));
                }
                return Ok(status);
            }
            let sources = [Some(self.signals.as_fd()), output.map(AsFd::as_fd)]
                .into_iter()
                .flatten();
            match poll(
                &mut sources.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect::<Vec<_>>(),
                PollTimeout::NONE,
            ) {
                Ok(_) | Err(Errno::EINTR) => {}
                Err(e) => return Err(e.into()),
            }
            output = output.filter(|file| !is_readable(file) || relay_once(&mut &**file, &mut io::stdout()));
            while let Some(signal) = self.signals.read_signal()? {
                match signal.ssi_signo.cast_signed() {
                    libc::SIGCHLD => {}
                    libc::SIGWINCH if self.terminal.is_some() => self.resize(),
                    signal => send_signal(pid.as_raw(), signal)?,
                }
            }
        }
    }

    #[allow(unsafe_code)]
    fn resize(&self) {
        let mut size = libc::winsize {
            ws_row: 0,
            ws_col: 0,
            ws_xpixel: 0,
            ws_ypixel: 0,
        };
        // SAFETY: TIOCGWINSZ writes one `winsize`.
        let is_known = (0..3).any(|fd| unsafe { libc::ioctl(fd, libc::TIOCGWINSZ, &raw mut size) } == 0);
        if let Some(terminal) = self.terminal.as_ref().filter(|_| is_known) {
            set_window_size(terminal.as_raw_fd(), size.ws_row, size.ws_col);
        }
    }
}

impl Drop for Foreground {
    fn drop(&mut self) {
        if let Some(modes) = &self.saved_modes {
            let _ = termios::tcsetattr(io::stdin(), SetArg::TCSADRAIN, modes);
        }
    }
}

#[allow(unsafe_code)]
pub(crate) fn set_window_size(terminal: RawFd, rows: u16, columns: u16) {
    let size = libc::winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: TIOCSWINSZ reads one `winsize`.
    unsafe { libc::ioctl(terminal, libc::TIOCSWINSZ, &raw const size) };
}

/// Reaps the process if it has exited. nix's `waitpid` cannot report real-time signals.
#[allow(unsafe_code)]
fn try_wait(pid: Pid) -> Result<Option<u8>> {
    let mut status = 0;
    // SAFETY: `status` is valid for the call.
    let has_exited = Errno::result(unsafe { libc::waitpid(pid.as_raw(), &raw mut status, libc::WNOHANG) })? != 0;
    let code = if libc::WIFSIGNALED(status) {
        128 + libc::WTERMSIG(status)
    } else {
        libc::WEXITSTATUS(status)
    };
    Ok(has_exited.then_some(code as u8))
}

fn is_readable(file: &File) -> bool {
    poll(&mut [PollFd::new(file.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(1)
}

/// Copies one chunk, and returns false once either side is closed.
fn relay_once(from: &mut dyn Read, to: &mut dyn Write) -> bool {
    let mut buffer = [0; 8192];
    from.read(&mut buffer)
        .is_ok_and(|n| n > 0 && to.write_all(&buffer[..n]).and_then(|()| to.flush()).is_ok())
}

#[allow(unsafe_code)]
fn receive_file(socket: &UnixStream) -> Result<File> {
    let (mut name, mut control) = ([0; 64], nix::cmsg_space!(RawFd));
    let mut buffers = [IoSliceMut::new(&mut name)];
    let message = recvmsg::<()>(
        socket.as_raw_fd(),
        &mut buffers,
        Some(&mut control),
        MsgFlags::MSG_CMSG_CLOEXEC,
    )?;
    match message.cmsgs()?.next() {
        // SAFETY: the kernel has just installed this descriptor, so nothing else owns it.
        Some(ControlMessageOwned::ScmRights(fds)) if fds.len() == 1 => Ok(unsafe { File::from_raw_fd(fds[0]) }),
        _ => bail!("the container sent no terminal"),
    }
}
