//! A guest's standard output and error, which become a CRI log file and records.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use k8s_openapi::jiff;
use parking_lot::Mutex;
use qd_core::{Instant, Severity, Value};
use wasmtime_wasi::{
    cli::{IsTerminal, StdoutStream},
    p2::{OutputStream, Pollable, StreamResult},
};

use crate::{events::Emitter, secrets::SecretValues};

/// A longer line is split into partial entries, as in containerd.
const MAX_LINE_BYTES: usize = 16 << 10;
const MAX_FILE_BYTES: usize = 10 << 20;
const MAX_RECORDS_PER_SECOND: u32 = 1000;
const MAX_RECORD_BYTES_PER_SECOND: usize = 1 << 20;

/// Returns the path to which a full log is renamed.
pub(crate) fn rotated(path: &Path) -> PathBuf {
    path.with_extension("log.1")
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Stream {
    Stdout,
    Stderr,
}

/// The log of one run of a container. It is used on the guest's thread only, where it may block.
pub(crate) struct Log {
    path: PathBuf,
    /// `None` if the records are lossless, and so replace the file.
    file: Option<File>,
    file_bytes: usize,
    has_failed: bool,
    /// The unfinished line of each stream.
    lines: [Vec<u8>; 2],
    /// Entries that are not yet in the file.
    entries: Vec<u8>,
    emitter: Emitter,
    secrets: Arc<SecretValues>,
    window: RateWindow,
}

/// The records of the current second.
#[derive(Default)]
struct RateWindow {
    start: Option<Instant>,
    records: u32,
    bytes: usize,
    dropped: u64,
}

impl Log {
    pub(crate) fn create(path: PathBuf, emitter: Emitter, secrets: Arc<SecretValues>) -> io::Result<Self> {
        let mut file = None;
        if !emitter.is_lossless {
            path.parent().map_or(Ok(()), qd_os::private::create_dir_all)?;
            file = Some(qd_os::private::create(&path)?);
        }
        let (lines, entries, window) = Default::default();
        Ok(Self {
            path,
            file,
            file_bytes: 0,
            has_failed: false,
            lines,
            entries,
            emitter,
            secrets,
            window,
        })
    }

    pub(crate) fn write(&mut self, stream: Stream, bytes: &[u8]) {
        let now = self.emitter.clock.now();
        let mut line = std::mem::take(&mut self.lines[stream as usize]);
        for chunk in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = chunk.strip_suffix(b"\n");
            line.extend_from_slice(text.unwrap_or(chunk));
            while line.len() > MAX_LINE_BYTES {
                let is_boundary = |index: &usize| line.get(*index).is_some_and(|byte| byte & 0xc0 != 0x80);
                let end = (MAX_LINE_BYTES - 3..=MAX_LINE_BYTES)
                    .rfind(is_boundary)
                    .unwrap_or(MAX_LINE_BYTES);
                self.add(now, stream, line.drain(..end).as_slice(), true);
            }
            if text.is_some() {
                self.add(now, stream, &line, false);
                line.clear();
            }
        }
        self.lines[stream as usize] = line;
        self.flush();
    }

    /// Writes the unfinished lines, and then `trailer` to standard error.
    pub(crate) fn finish(&mut self, trailer: Option<&str>) {
        for stream in [Stream::Stdout, Stream::Stderr] {
            let line = std::mem::take(&mut self.lines[stream as usize]);
            if !line.is_empty() {
                self.add(self.emitter.clock.now(), stream, &line, true);
            }
        }
        self.write(Stream::Stderr, trailer.unwrap_or_default().as_bytes());
        self.start_window(None);
    }

    fn add(&mut self, now: Instant, stream: Stream, line: &[u8], is_partial: bool) {
        let name = ["stdout", "stderr"][stream as usize];
        if self.file.is_some() {
            let time = jiff::Timestamp::from_nanosecond(now.wall.0.into()).unwrap_or_default();
            let _infallible = write!(self.entries, "{time:.9} {name} {} ", if is_partial { 'P' } else { 'F' });
            self.entries.extend_from_slice(line);
            self.entries.push(b'\n');
        }
        if !self.emitter.hub.is_read() || !self.emitter.is_lossless && !self.admit(now, line.len()) {
            return;
        }
        let original = String::from_utf8_lossy(line);
        let text = self.secrets.redact(&original);
        let mut record = self.emitter.record(now, Severity::Info).field("stream", name);
        if is_partial {
            record = record.field("partial", true);
        }
        if self.emitter.is_lossless && text == original && text.as_bytes() != line {
            record = record.field("bytes", Value::Blob(line.into()));
        }
        self.emitter.send_blocking(record.body(text).finish());
    }

    fn admit(&mut self, now: Instant, bytes: usize) -> bool {
        if self
            .window
            .start
            .is_none_or(|start| now.mono.since(start.mono) >= Duration::from_secs(1))
        {
            self.start_window(Some(now));
        }
        let window = &mut self.window;
        if window.records >= MAX_RECORDS_PER_SECOND || window.bytes >= MAX_RECORD_BYTES_PER_SECOND {
            window.dropped += 1;
            return false;
        }
        window.records += 1;
        window.bytes += bytes;
        true
    }

    fn start_window(&mut self, start: Option<Instant>) {
        let dropped = std::mem::replace(
            &mut self.window,
            RateWindow {
                start,
                ..RateWindow::default()
            },
        )
        .dropped;
        if dropped > 0 {
            self.warn(&format!(
                "{dropped} lines exceeded the rate limit for records and are only in the log file"
            ));
        }
    }

    fn warn(&self, message: &str) {
        self.emitter
            .send_blocking(self.emitter.event_record(Severity::Warn, "OutputDropped", message));
    }

    /// Appends the entries to the file. The guest keeps running if that fails.
    fn flush(&mut self) {
        let result = self.rotate().and_then(|()| {
            self.file
                .as_ref()
                .map_or(Ok(()), |mut file| file.write_all(&self.entries))
        });
        match &result {
            Ok(()) => self.file_bytes += self.entries.len(),
            Err(_) if self.has_failed => {}
            Err(error) => self.warn(&format!("cannot write {}: {error}", self.path.display())),
        }
        self.has_failed |= result.is_err();
        self.entries.clear();
    }

    fn rotate(&mut self) -> io::Result<()> {
        if self.file_bytes + self.entries.len() > MAX_FILE_BYTES {
            // The path always names a file, so that readers need not retry.
            let next = self.path.with_extension("next");
            let file = qd_os::private::create(&next)?;
            let _first_rotation = fs::remove_file(rotated(&self.path));
            fs::hard_link(&self.path, rotated(&self.path))?;
            fs::rename(next, &self.path)?;
            (self.file, self.file_bytes) = (Some(file), 0);
        }
        Ok(())
    }
}

/// One of a guest's two output streams.
#[derive(Clone)]
pub(crate) struct Output(pub(crate) Arc<Mutex<Log>>, pub(crate) Stream);

impl IsTerminal for Output {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for Output {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    /// Only WASI 0.3 calls this, and it is not linked.
    fn async_stream(&self) -> Box<dyn tokio::io::AsyncWrite + Send + Sync> {
        Box::new(tokio::io::sink())
    }
}

#[wasmtime_wasi::async_trait]
impl Pollable for Output {
    /// Yields now and then, so that a guest can be stopped in the middle of one huge write.
    async fn ready(&mut self) {
        tokio::task::coop::consume_budget().await;
    }
}

impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        bytes
            .chunks(MAX_LINE_BYTES)
            .for_each(|chunk| self.0.lock().write(self.1, chunk));
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(MAX_LINE_BYTES)
    }
}
