//! Standard output, written by a thread of its own, so that a probe keeps to its budget while its reader stalls.

use std::{
    io::{self, Write},
    sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    time::Duration,
};

const WAIT_INTERVAL: Duration = Duration::from_millis(25);

pub(super) struct Writer {
    requests: Sender<Vec<u8>>,
    results: Receiver<io::Result<()>>,
}

impl Writer {
    pub(super) fn start() -> io::Result<Self> {
        let ((requests, received), (sender, results)) = (channel::<Vec<u8>>(), channel());
        std::thread::Builder::new().spawn(move || {
            for bytes in received {
                let mut stdout = io::stdout().lock();
                let _run_has_ended = sender.send(stdout.write_all(&bytes).and_then(|()| stdout.flush()));
            }
        })?;
        Ok(Self { requests, results })
    }

    /// Writes all bytes, and calls `on_wait` regularly while that blocks.
    pub(super) fn write(&self, bytes: Vec<u8>, on_wait: &mut dyn FnMut()) -> io::Result<()> {
        let _detected_below = self.requests.send(bytes);
        loop {
            match self.results.recv_timeout(WAIT_INTERVAL) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Timeout) => on_wait(),
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }
}
