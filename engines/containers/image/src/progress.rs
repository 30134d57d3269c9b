//! Progress of a download.

use std::{
    fmt,
    io::{self, IsTerminal, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use qd_core::units::Bytes;

/// A receiver of [`Progress`]. It runs on the pull's task and must not block.
pub type ProgressCallback = Arc<dyn Fn(Progress) + Send + Sync>;

/// The state of a download, counting only layers that the store lacked. It is reported up to ten times a second, and
/// whenever a layer completes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// The number of complete layers.
    pub layers_done: usize,
    /// The number of layers to download.
    pub layers: usize,
    /// The bytes received. A retry takes back those of the failed attempt.
    pub bytes_done: u64,
    /// The bytes to download.
    pub bytes: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (done, all) = (Bytes(self.bytes_done), Bytes(self.bytes));
        write!(f, "{}/{} layers, {done} of {all}", self.layers_done, self.layers)
    }
}

/// Returns a callback that redraws one line on standard error, if that is a terminal.
#[must_use]
pub fn terminal_progress(reference: &str) -> Option<ProgressCallback> {
    let (name, is_drawn) = (qd_os::text::escape_line(reference), AtomicBool::new(false));
    let draw = move |progress: Progress| {
        // The cursor rests below the line, ready for other output. Wrapping is off so that it stays one line.
        let up = if is_drawn.swap(true, Ordering::Relaxed) {
            "\x1b[A"
        } else {
            ""
        };
        let line = format!("{up}\r\x1b[K\x1b[?7lPulling {progress}: {name}\x1b[?7h\r\n");
        let _ = io::stderr().write_all(line.as_bytes());
    };
    io::stderr().is_terminal().then(|| Arc::new(draw) as ProgressCallback)
}
