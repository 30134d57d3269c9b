//! Runs a container in the foreground: forwards input, signals and the terminal's size.

use std::{
    fs::File,
    io::{self, Read, Write},
    sync::Arc,
};

use libc::{SIGINT, SIGKILL, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH};
use rustix::termios::{self, OptionalActions, Termios};
use signal_hook::iterator::Signals;

use crate::daemonless::{Error, Store, error::IoContext, protocol::MonitorClient};

/// The previous mode of the terminal on standard input, which is restored on drop.
struct RawModeGuard(Termios);

impl RawModeGuard {
    fn enter() -> Option<Self> {
        let previous = termios::tcgetattr(io::stdin()).ok()?;
        let mut raw = previous.clone();
        raw.make_raw();
        termios::tcsetattr(io::stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(previous))
    }
}

impl Drop for RawModeGuard {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Gives a container's terminal the size of the one on standard output, if that is one.
pub(crate) fn copy_window_size(master: &File) {
    let _ = termios::tcgetwinsize(io::stdout()).and_then(|size| termios::tcsetwinsize(master, size));
}

impl Store {
    /// Starts a container on this process's standard streams and returns its exit status. The process should then exit.
    ///
    /// Signals are forwarded, and a second `SIGINT` or `SIGTERM` kills the container. If this process dies, the monitor
    /// stops the container.
    ///
    /// # Errors
    /// When the container is running or cannot be run.
    pub fn run_attached(&self, key: &str) -> Result<u8, Error> {
        let container = self.inspect(key)?;
        let (tty, interactive) = (container.config.tty, container.config.interactive);
        let mut signals =
            Signals::new([SIGINT, SIGTERM, SIGQUIT, SIGUSR1, SIGUSR2, SIGWINCH]).context("handle signals")?;
        let _raw_mode = (tty && interactive).then(RawModeGuard::enter);
        let (monitor, input) = MonitorClient::start(self, &container.id, true)?;
        let input = input.map(|fd| Arc::new(File::from(fd)));
        let (store, master) = (self.clone(), input.clone().filter(|_| tty));
        let forward_signals = move || {
            let mut is_stopping = false;
            for signal in &mut signals {
                if signal == SIGWINCH {
                    master.iter().for_each(|master| copy_window_size(master));
                    continue;
                }
                let is_repeated = [SIGINT, SIGTERM].contains(&signal) && std::mem::replace(&mut is_stopping, true);
                // Fails only if the container has exited, which the monitor reports.
                let _ = store.kill(&container.id, if is_repeated { SIGKILL } else { signal });
            }
        };
        std::thread::Builder::new()
            .spawn(forward_signals)
            .context("start a thread")?;
        if let Some(input) = input.filter(|_| interactive) {
            let forward_input = move || {
                // `io::copy` would splice, which holds the pipe's lock while it waits for input.
                let mut buffer = vec![0; 64 << 10];
                while let Ok(length @ 1..) = io::stdin().read(&mut buffer)
                    && input.as_ref().write_all(&buffer[..length]).is_ok()
                {}
            };
            std::thread::Builder::new()
                .spawn(forward_input)
                .context("start a thread")?;
        }
        monitor.wait()
    }
}
