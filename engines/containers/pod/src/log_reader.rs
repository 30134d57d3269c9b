//! Reads a container's log as `kubectl logs` prints it.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, BufRead, BufReader, Seek},
    os::unix::fs::MetadataExt,
    path::PathBuf,
    time::Duration,
};

use k8s_openapi::jiff;
use qd_core::{EngineHandle, Handle, Timestamp};
use tokio::task::JoinHandle;

use crate::{Runner, log::rotated};

const CHUNK_BYTES: usize = 64 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

type ReadTask = JoinHandle<(Cursor, io::Result<Vec<u8>>)>;

/// The options of `kubectl logs`.
#[derive(Debug, Clone, Default)]
pub struct LogOptions {
    /// Whether to wait for more output until this run of the container ends.
    pub follow: bool,
    /// Whether to read the run that `lastState` describes.
    pub previous: bool,
    /// The number of existing lines to start with (default: all).
    pub tail_lines: Option<u64>,
    /// The time before which lines are skipped.
    pub since: Option<Timestamp>,
    /// Whether each line starts with its RFC 3339 time.
    pub timestamps: bool,
    /// The number of bytes after which to stop.
    pub limit_bytes: Option<u64>,
}

/// An error in reading a log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The pod or container does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The requested run of the container has not happened.
    #[error("{0}")]
    NotStarted(String),
    /// The log file could not be read.
    #[error("cannot read the container's log: {0}")]
    Io(#[from] io::Error),
}

/// A reader of one run of a container.
#[derive(Debug)]
pub struct LogReader {
    runner: EngineHandle<Runner>,
    uid: String,
    path: PathBuf,
    follow: bool,
    remaining_bytes: u64,
    cursor: Option<Cursor>,
    /// The read in progress, which has the cursor, and whether the container was running before it.
    read: Option<(ReadTask, bool)>,
}

impl LogReader {
    /// Selects a log of the newest pod with this name, without any I/O.
    pub fn open(
        runner: &EngineHandle<Runner>,
        namespace: &str,
        pod: &str,
        container: &str,
        options: LogOptions,
    ) -> Result<Self, LogError> {
        let snapshot = runner.snapshot();
        let found = snapshot
            .pods
            .iter()
            .rfind(|found| found.namespace == namespace && found.name == pod);
        let found = found.ok_or_else(|| LogError::NotFound(format!("pod \"{pod}\" not found")))?;
        let subject = format!("container \"{container}\" in pod \"{pod}\"");
        let mut containers = found.containers.iter().zip(found.container_statuses());
        let (logs, status) = containers
            .find(|(logs, _)| logs.name == container)
            .ok_or_else(|| LogError::NotFound(format!("{subject} not found")))?;
        let path = if options.previous {
            &logs.previous_log
        } else {
            &logs.log
        };
        let path = path.clone().ok_or_else(|| {
            LogError::NotStarted(
                match status
                    .state
                    .as_ref()
                    .and_then(|state| state.waiting.as_ref()?.reason.as_ref())
                {
                    _ if options.previous => format!("previous terminated {subject} not found"),
                    Some(reason) => format!("{subject} is waiting to start: {reason}"),
                    None => format!("{subject} was never started"),
                },
            )
        })?;
        Ok(Self {
            runner: runner.clone(),
            uid: found.uid.clone(),
            path: path.clone(),
            follow: options.follow,
            remaining_bytes: options.limit_bytes.unwrap_or(u64::MAX),
            cursor: Some(Cursor {
                path,
                options,
                ..Cursor::default()
            }),
            read: None,
        })
    }

    /// Returns the next chunk of text, or `None` at the end. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, LogError> {
        while self.remaining_bytes > 0 {
            if let Some(mut cursor) = self.cursor.take() {
                let should_wait = self.follow && self.is_running();
                let read = tokio::task::spawn_blocking(move || {
                    let chunk = cursor.read();
                    (cursor, chunk)
                });
                self.read = Some((read, should_wait));
            }
            let Some((read, should_wait)) = &mut self.read else {
                break;
            };
            let (result, should_wait) = (read.await, *should_wait);
            self.read = None;
            let (cursor, chunk) = result.map_err(io::Error::other)?;
            self.cursor = Some(cursor);
            let mut chunk = chunk?;
            chunk.truncate(self.remaining_bytes.try_into().unwrap_or(usize::MAX));
            self.remaining_bytes -= chunk.len() as u64;
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            } else if !should_wait {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(None)
    }

    fn is_running(&self) -> bool {
        let snapshot = self.runner.snapshot();
        let mut containers = snapshot.pod(&self.uid).into_iter().flat_map(|pod| &pod.containers);
        matches!(*self.runner.state(), qd_core::EngineState::Running { .. })
            && containers.any(|container| container.memory.is_some() && container.log.as_ref() == Some(&self.path))
    }
}

/// A position in the rotated and the current file.
#[derive(Debug, Default)]
struct Cursor {
    path: PathBuf,
    options: LogOptions,
    /// The files to read, oldest first. The last one stays open.
    files: VecDeque<(u64, BufReader<File>)>,
    entries_to_skip: u64,
    entry: Vec<u8>,
    is_mid_line: bool,
}

impl Cursor {
    /// Opens the files that are newer than those already open.
    fn open_new_files(&mut self) -> io::Result<()> {
        // In this order, a rotation in between yields one file twice instead of skipping one.
        let current = File::open(&self.path);
        let mut candidates = Vec::new();
        for file in [File::open(rotated(&self.path)), current] {
            match file {
                Ok(file) => candidates.push((file.metadata()?.ino(), BufReader::new(file))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        candidates.dedup_by_key(|(inode, _)| *inode);
        let newest = self.files.back().map(|(inode, _)| *inode);
        let known = candidates.iter().position(|(inode, _)| Some(*inode) == newest);
        self.files
            .extend(candidates.into_iter().skip(known.map_or(0, |index| index + 1)));
        Ok(())
    }

    /// Returns the next chunk, which is empty at the end of what has been written.
    fn read(&mut self) -> io::Result<Vec<u8>> {
        if self.files.is_empty() || self.options.follow && self.files.len() == 1 {
            self.open_new_files()?;
        }
        if self.files.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        if let Some(tail) = self.options.tail_lines.take() {
            for (_, file) in &mut self.files {
                while file.skip_until(b'\n')? > 0 {
                    self.entries_to_skip += 1;
                }
                file.rewind()?;
            }
            self.entries_to_skip = self.entries_to_skip.saturating_sub(tail);
        }
        let mut chunk = Vec::new();
        while let Some((_, file)) = self.files.front_mut().filter(|_| chunk.len() < CHUNK_BYTES) {
            file.read_until(b'\n', &mut self.entry)?;
            if self.entry.ends_with(b"\n") {
                self.convert(&mut chunk);
            } else if self.files.len() > 1 {
                self.files.pop_front();
            } else {
                break;
            }
            self.entry.clear();
        }
        Ok(chunk)
    }

    fn convert(&mut self, chunk: &mut Vec<u8>) -> Option<()> {
        if self.entries_to_skip > 0 {
            self.entries_to_skip -= 1;
            return None;
        }
        let mut fields = self.entry.splitn(4, |byte| *byte == b' ');
        let (time, tag, text) = (fields.next()?, fields.nth(1)?, fields.next()?);
        if let Some(since) = self.options.since {
            let time: jiff::Timestamp = str::from_utf8(time).ok()?.parse().ok()?;
            (time.as_nanosecond() >= since.0.into()).then_some(())?;
        }
        if self.options.timestamps && !self.is_mid_line {
            chunk.extend(time.iter().chain(b" "));
        }
        self.is_mid_line = tag == b"P";
        chunk.extend_from_slice(text.strip_suffix(b"\n").filter(|_| self.is_mid_line).unwrap_or(text));
        Some(())
    }
}
