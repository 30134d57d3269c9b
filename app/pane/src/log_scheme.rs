//! Logs that a front supplies to log panes, such as those of `container://NAME`.

use std::{error::Error, io, pin::Pin, sync::Arc};

use qd_core::follow::FollowStatus;
use tokio::net::UnixStream;

/// A future that copies a log.
pub type LogTask<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type Copy = Box<dyn FnOnce(UnixStream, FollowStatus) -> LogTask<Result<(), String>> + Send>;
type Open = fn(&str, Arc<dyn LogSet>) -> Result<LogStream, Box<dyn Error>>;

crate::extension! {
    /// The opener of the locations with one scheme.
    LogScheme {
        /// The text before `://`.
        name: &'static str,
        /// Parses a location. One that selects several logs adds them to the set while its own stream runs.
        open: Open,
    }
}

/// One log in the CRI format.
pub struct LogStream {
    /// The name in the pane's rows.
    pub label: String,
    /// Starts to write the log to a socket, and to report its state. An error is shown as the reason for its end.
    pub copy: Copy,
}

impl LogStream {
    /// Creates a stream that has not started.
    pub fn new<E: ToString, F: Future<Output = Result<(), E>> + Send + 'static>(
        label: String,
        copy: impl FnOnce(UnixStream, FollowStatus) -> F + Send + 'static,
    ) -> Self {
        let copy: Copy = Box::new(|out, status| {
            let task = copy(out, status);
            Box::pin(async { task.await.map_err(|error| error.to_string()) })
        });
        Self { label, copy }
    }
}

/// The logs of one pane.
pub trait LogSet: Send + Sync {
    /// Adds a log unless one with this key is shown. Returns its ID, and the task that copies it.
    fn add(&self, scheme: &str, key: &str, log: LogStream) -> io::Result<Option<(u32, LogTask<()>)>>;

    /// Removes a log that [`LogSet::add`] returned.
    fn remove(&self, id: u32, key: &str);
}
