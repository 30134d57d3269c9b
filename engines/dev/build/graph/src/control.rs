//! The input of running commands, and the time that they get to stop.

use std::{
    fs::File,
    io::{self, Write},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::{
    pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt},
    termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr},
};

use crate::InputMode;

const DEFAULT_STOP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct State {
    stop_timeout: Option<Duration>,
    /// The open inputs with their actions' IDs, oldest first.
    inputs: Vec<(String, InputMode, Arc<File>)>,
}

/// A handle on the commands of an [`Executor`](crate::Executor), for any thread. Clones share it.
#[derive(Clone, Default)]
pub struct ProcessControl(Arc<Mutex<State>>);

/// The writing end of a command's input. Dropping it closes the input.
pub(crate) struct InputGuard<'a>(&'a ProcessControl, Arc<File>);

impl Drop for InputGuard<'_> {
    fn drop(&mut self) {
        let inputs = &mut self.0.0.lock().inputs;
        inputs.retain(|(.., file)| !Arc::ptr_eq(file, &self.1));
    }
}

impl ProcessControl {
    /// Sets the time between a command's stop signal and SIGKILL, also for stops in progress. `None` means 2 s.
    pub fn set_stop_timeout(&self, timeout: Option<Duration>) {
        self.0.lock().stop_timeout = timeout;
    }

    pub(crate) fn stop_timeout(&self) -> Duration {
        self.0.lock().stop_timeout.unwrap_or(DEFAULT_STOP_TIMEOUT)
    }

    /// Returns the ID of the running action with [`InputMode::Terminal`] that started first.
    pub fn interactive_action(&self) -> Option<String> {
        let state = self.0.lock();
        let found = state.inputs.iter().find(|(_, mode, _)| *mode == InputMode::Terminal);
        found.map(|(id, ..)| id.clone())
    }

    /// Writes to the input of a running action without waiting, and returns the number of bytes written.
    ///
    /// # Errors
    /// `NotFound` if the action has no open input, and `WouldBlock` if the input's buffer is full.
    pub fn write(&self, id: &str, bytes: &[u8]) -> io::Result<usize> {
        let state = self.0.lock();
        let (.., file) = state
            .inputs
            .iter()
            .find(|(other, ..)| other == id)
            .ok_or(io::ErrorKind::NotFound)?;
        file.as_ref().write(bytes)
    }

    /// Creates the standard input of a command.
    pub(crate) fn open_input(&self, id: &str, mode: InputMode) -> io::Result<(Stdio, Option<InputGuard<'_>>)> {
        let (reader, writer) = match mode {
            InputMode::Closed => return Ok((Stdio::null(), None)),
            InputMode::Pipe => {
                let (reader, writer) = io::pipe()?;
                (reader.into(), writer.into())
            }
            InputMode::Terminal => {
                let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
                let master = openpt(flags)?;
                unlockpt(&master)?;
                let terminal = ioctl_tiocgptpeer(&master, flags)?;
                let mut modes = tcgetattr(&terminal)?;
                modes.local_modes -= LocalModes::ECHO;
                tcsetattr(&terminal, OptionalActions::Now, &modes)?;
                (terminal, master)
            }
        };
        rustix::io::ioctl_fionbio(&writer, true)?;
        let writer = Arc::new(File::from(writer));
        self.0.lock().inputs.push((id.to_owned(), mode, Arc::clone(&writer)));
        Ok((reader.into(), Some(InputGuard(self, writer))))
    }
}
