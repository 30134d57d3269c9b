//! The thread of a file sink.

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use futures::FutureExt;
use qd_core::{
    Severity,
    retry::{Backoff, RetryPolicy},
};
use qd_os::clock::{ClockHistory, ClockReading};
use qd_pipeline_codecs::{Encoder, EventRef, PathConfinement, StreamCompression, Template};
use qd_pipeline_model::{Batch, Delivery, Gauge, SinkInput};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::{
    Truncate,
    out::{Backlog, OutFile},
};
use crate::local::sinks::report::Reporter;

/// A file's buffer is flushed at this size.
const FLUSH_BYTES: usize = 256 * 1024;
/// The longest that events stay buffered: for compression while the input is idle, or for batching while it is busy.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// Beyond this many open files, the least recently used one is closed.
const MAX_OPEN: usize = 256;
/// The backoff for a full disk.
const RETRIES: RetryPolicy = RetryPolicy::new(Duration::from_millis(50), Duration::from_secs(5));

pub(super) struct Settings {
    pub(super) path: Template,
    pub(super) confinement: Option<PathConfinement>,
    pub(super) idle: Duration,
    pub(super) compression: StreamCompression,
    pub(super) truncate: Truncate,
    pub(super) file_tag: bool,
}

pub(super) struct Writer {
    settings: Settings,
    encoder: Encoder,
    report: Reporter,
    handle: Handle,
    stop: CancellationToken,
    files: HashMap<String, OutFile>,
    open_files: Gauge,
    /// Measures how long a file has been closed, so that a step of the clock does not truncate it.
    clock: ClockHistory,
    /// Event indices by path. Kept to reuse the allocations.
    groups: Vec<(String, Vec<usize>)>,
}

enum Next {
    Batch(Batch),
    Pause,
    End,
}

impl Writer {
    pub(super) fn new(
        settings: Settings,
        encoder: Encoder,
        report: Reporter,
        handle: Handle,
        stop: CancellationToken,
    ) -> Writer {
        let open_files = report.telemetry.gauge("open_files");
        let mut clock = ClockHistory::default();
        clock.observe(ClockReading::now());
        Writer {
            clock,
            settings,
            encoder,
            report,
            handle,
            stop,
            files: HashMap::new(),
            open_files,
            groups: Vec::new(),
        }
    }

    pub(super) fn run(mut self, mut input: SinkInput) {
        let mut last_check = Instant::now();
        loop {
            // An input that never pauses must not keep a file with few events from being written.
            if last_check.elapsed() >= FLUSH_INTERVAL {
                self.pause();
                last_check = Instant::now();
            }
            let next = match input.recv().now_or_never() {
                Some(Some(batch)) => Next::Batch(batch),
                Some(None) => Next::End,
                None => {
                    // The input is idle, so flush for the file's readers.
                    let wait = self.pause();
                    self.wait(&mut input, wait)
                }
            };
            match next {
                Next::Batch(batch) => {
                    self.batch(&batch);
                    self.report.store_blocking();
                }
                Next::Pause => {}
                Next::End => break,
            }
            if self.stop.is_cancelled() {
                break;
            }
        }
        let all: Vec<String> = self.files.keys().cloned().collect();
        for path in all {
            self.close(&path);
        }
    }

    fn wait(&self, input: &mut SinkInput, wait: Option<Duration>) -> Next {
        let stop = &self.stop;
        self.handle.block_on(async {
            let pause = async {
                match wait {
                    Some(wait) => tokio::time::sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => Next::End,
                batch = input.recv() => batch.map_or(Next::End, Next::Batch),
                () = pause => Next::Pause,
            }
        })
    }

    /// Flushes files that are due and closes idle ones. Returns the time until the next deadline.
    fn pause(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let compressed = self.settings.compression != StreamCompression::None;
        let is_overdue = |file: &OutFile| {
            file.since
                .is_none_or(|since| now.duration_since(since) >= FLUSH_INTERVAL)
        };
        let due: Vec<String> = self
            .files
            .iter()
            .filter(|(_, f)| !f.is_clean())
            .filter(|(_, file)| !compressed || file.is_awaited() || is_overdue(file))
            .map(|(p, _)| p.clone())
            .collect();
        for path in due {
            self.flush(&path);
        }
        let idle = self.settings.idle;
        let expired: Vec<String> = self
            .files
            .iter()
            .filter(|(_, f)| now.duration_since(f.used) >= idle)
            .map(|(p, _)| p.clone())
            .collect();
        for path in expired {
            self.close(&path);
        }
        let next = |f: &OutFile| {
            let idle = idle.saturating_sub(now.duration_since(f.used));
            match f.since {
                Some(s) => idle.min(FLUSH_INTERVAL.saturating_sub(now.duration_since(s))),
                None => idle,
            }
        };
        let wait = self.files.values().map(next).min();
        wait.map(|w| w.max(Duration::from_millis(1)))
    }

    fn batch(&mut self, batch: &Batch) {
        if self.settings.path.is_static() {
            let path = self.settings.path.source().to_owned();
            return self.append(&path, batch, None);
        }
        let mut groups = std::mem::take(&mut self.groups);
        let mut used = 0;
        let mut last = 0;
        let mut path = String::new();
        for i in 0..batch.len() {
            let Some(event) = EventRef::from_batch(batch, i) else {
                break;
            };
            path.clear();
            if let Err(e) = self.settings.path.render_into(event, &mut path) {
                self.report
                    .reject(batch, i, "template_failed", format!("cannot render path: {e}"));
                continue;
            }
            let same = |g: &(String, Vec<usize>)| g.0 == path;
            let found = match groups.get(last) {
                Some(g) if last < used && same(g) => Some(last),
                _ => groups.get(..used).and_then(|g| g.iter().position(same)),
            };
            last = found.unwrap_or(used);
            if found.is_none() {
                used += 1;
            }
            match groups.get_mut(last) {
                Some(g) => {
                    if found.is_none() {
                        g.0.clone_from(&path);
                    }
                    g.1.push(i);
                }
                None => groups.push((path.clone(), vec![i])),
            }
        }
        for (path, events) in groups.iter_mut().take(used) {
            self.append(path, batch, Some(events));
            events.clear();
        }
        // Many paths at once are rare; their memory is not kept.
        groups.truncate(64);
        self.groups = groups;
    }

    /// Adds events (all, or some) to the file of a rendered path.
    fn append(&mut self, rendered: &str, batch: &Batch, some: Option<&[usize]>) {
        let count = some.map_or(batch.len(), <[usize]>::len);
        let empty = self.must_truncate(rendered);
        // `flush` also checks this, but by then the events are encoded and can no longer become dead letters.
        let is_stale = |file: &OutFile| some.is_some() && file.is_clean() && file.is_replaced();
        if self.files.get(rendered).is_some_and(|file| empty || is_stale(file)) {
            self.close(rendered);
        }
        if !self.files.contains_key(rendered) {
            match self.open(rendered, empty) {
                Ok(file) => {
                    self.files.insert(rendered.to_owned(), file);
                    self.open_files.set(self.files.len() as f64);
                }
                // Events choose the file, so a bad one must not hold up the others.
                Err(e) if some.is_some() && !self.stop.is_cancelled() => {
                    for i in some.unwrap_or_default() {
                        let reason = format!("cannot open `{}`: {e}", rendered.escape_debug());
                        self.report.reject(batch, *i, "failed_opening_file", reason);
                    }
                    return;
                }
                Err(e) => {
                    self.report
                        .drop_events(batch, count, Delivery::Errored, "failed_opening_file", || {
                            format!("cannot open `{}`, dropping its events: {e}", rendered.escape_debug())
                        });
                    return;
                }
            }
        }
        let Some(file) = self.files.get_mut(rendered) else {
            return;
        };
        let now = Instant::now();
        let encoded = match some {
            None => self.encoder.encode_batch(batch, &mut file.pending, |_, _| {}),
            Some(events) => self
                .encoder
                .encode_events(batch, events.iter().copied(), &mut file.pending, |_, _| {}),
        };
        self.report.encoded(batch, &encoded);
        file.used = now;
        file.since.get_or_insert(now);
        file.events += encoded.events;
        if !batch.finalizers().is_empty() {
            file.waiting.push(batch.finalizers().clone());
        }
        if file.pending.len() >= FLUSH_BYTES {
            self.flush(rendered);
        }
    }

    fn must_truncate(&mut self, rendered: &str) -> bool {
        let t = &self.settings.truncate;
        let longer = |d: Duration, limit: Option<std::num::NonZeroU64>| limit.is_some_and(|l| d.as_secs() > l.get());
        match self.files.get(rendered) {
            Some(f) => longer(f.opened.elapsed(), t.after_secs) || longer(f.used.elapsed(), t.after_modified_time_secs),
            None if t.after_close_time_secs.is_none() => false,
            None => std::fs::metadata(rendered).and_then(|m| m.modified()).is_ok_and(|m| {
                self.clock.observe(ClockReading::now());
                let age = self.clock.age(m).or_else(|| m.elapsed().ok());
                age.is_some_and(|age| longer(age, t.after_close_time_secs))
            }),
        }
    }

    fn open(&mut self, rendered: &str, empty: bool) -> io::Result<OutFile> {
        while self.files.len() >= MAX_OPEN {
            self.close_oldest();
        }
        let mut backoff = RETRIES.backoff();
        loop {
            match self.try_open(rendered, empty) {
                Err(e) if too_many(&e) && !self.files.is_empty() => self.close_oldest(),
                Err(e) if is_full(&e) || !self.settings.path.has_fields() => {
                    if !self.wait_to_retry(rendered, &e, &mut backoff) {
                        return Err(e);
                    }
                }
                other => {
                    if backoff.failures() > 0 {
                        self.report.telemetry.set_active_error(None);
                    }
                    return other;
                }
            }
        }
    }

    fn try_open(&mut self, rendered: &str, empty: bool) -> io::Result<OutFile> {
        let path: PathBuf = match &mut self.settings.confinement {
            Some(c) => {
                let path = c.check(rendered).map_err(io::Error::other)?;
                c.prepare(&path).map_err(io::Error::other)?
            }
            None => {
                let path = Path::new(rendered);
                if let Some(parent) = path.parent().filter(|p| !p.as_os_str().is_empty()) {
                    std::fs::create_dir_all(parent)?;
                }
                path.to_owned()
            }
        };
        let follow = self.settings.confinement.is_none();
        let delimiter = self.encoder.framing().delimiter();
        let mut file = OutFile::open(&path, self.settings.compression, delimiter, empty, follow)?;
        if self.settings.file_tag {
            let tagged = self.report.telemetry.with([("file", rendered.to_owned())]);
            file.tagged = Some(tagged.counter("component_sent_bytes_total"));
        }
        Ok(file)
    }

    fn close_oldest(&mut self) {
        let oldest = self.files.iter().min_by_key(|(_, f)| f.used).map(|(p, _)| p.clone());
        if let Some(path) = oldest {
            self.close(&path);
        }
    }

    /// Reports that the sink is blocked, and waits. Returns false if the sink is stopped meanwhile.
    fn wait_to_retry(&mut self, rendered: &str, error: &io::Error, backoff: &mut Backoff) -> bool {
        let (kind, action) = if is_full(error) {
            ("disk_full", "waiting for free space")
        } else {
            ("failed_opening_file", "retrying")
        };
        let message = format!(
            "cannot write `{}`: {error}; {action}, nothing is dropped",
            rendered.escape_debug()
        );
        self.report.telemetry.error(kind, "sending");
        self.report.log_limited(kind, Severity::Error, || message.clone());
        self.report.telemetry.set_active_error(Some(message));
        let stop = &self.stop;
        let sleep = backoff.next_delay();
        self.handle.block_on(async {
            tokio::select! {
                () = stop.cancelled() => false,
                () = tokio::time::sleep(sleep) => true,
            }
        })
    }

    /// Writes a file's pending events and acknowledges them.
    fn flush(&mut self, rendered: &str) {
        let mut backoff = RETRIES.backoff();
        let mut waited = false;
        loop {
            self.reopen_if_replaced(rendered);
            let Some(file) = self.files.get_mut(rendered) else {
                return;
            };
            let error = match file.flush() {
                Ok(bytes) => {
                    self.report
                        .sent(file.events, if file.tagged.is_some() { 0 } else { bytes });
                    if let Some(tagged) = &file.tagged {
                        tagged.add(bytes as u64);
                    }
                    file.events = 0;
                    file.since = None;
                    file.waiting.clear();
                    if waited {
                        self.report.telemetry.set_active_error(None);
                        self.report
                            .say(Severity::Info, format!("resumed writing `{}`", rendered.escape_debug()));
                    }
                    return;
                }
                Err(e) => e,
            };
            if is_full(&error) && self.wait_to_retry(rendered, &error, &mut backoff) {
                waited = true;
                continue;
            }
            let Some(file) = self.files.get_mut(rendered) else {
                return;
            };
            let backlog = file.take_backlog();
            return self.drop_backlog(rendered, backlog, &error);
        }
    }

    /// Moves the unwritten events of a file that was rotated away to the file that now has its path.
    fn reopen_if_replaced(&mut self, rendered: &str) {
        let replaced = self
            .files
            .get_mut(rendered)
            .filter(|file| !file.is_clean() && file.is_replaced());
        let Some(backlog) = replaced.map(OutFile::take_backlog) else {
            return;
        };
        // A deleted file frees its space only once it is closed.
        self.close(rendered);
        match self.open(rendered, false) {
            Ok(mut file) => {
                file.resume(backlog);
                self.files.insert(rendered.to_owned(), file);
                self.open_files.set(self.files.len() as f64);
            }
            Err(error) => self.drop_backlog(rendered, backlog, &error),
        }
    }

    /// Counts and logs events that cannot be written, and reports them as undelivered.
    fn drop_backlog(&mut self, rendered: &str, backlog: Backlog, error: &io::Error) {
        let lost = backlog.events;
        for waiting in backlog.waiting {
            waiting.report(Delivery::Errored);
        }
        self.report.telemetry.error("failed_writing_file", "sending");
        self.report
            .telemetry
            .discarded(lost as u64, qd_pipeline_model::telemetry::Intent::Unintended);
        self.report.log_limited("failed_writing_file", Severity::Error, || {
            format!(
                "cannot write `{}`, dropped {lost} events: {error}",
                rendered.escape_debug()
            )
        });
    }

    fn close(&mut self, rendered: &str) {
        self.flush(rendered);
        let Some(file) = self.files.remove(rendered) else {
            return;
        };
        self.open_files.set(self.files.len() as f64);
        if let Err(e) = file.sync() {
            self.report.telemetry.error("failed_closing_file", "sending");
            self.report.log_limited("failed_closing_file", Severity::Error, || {
                format!("cannot sync `{}` to disk: {e}", rendered.escape_debug())
            });
        }
    }
}

/// Whether the disk or quota is full, which may be temporary.
fn is_full(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn too_many(e: &io::Error) -> bool {
    use rustix::io::Errno;
    let os = e.raw_os_error();
    os == Some(Errno::MFILE.raw_os_error()) || os == Some(Errno::NFILE.raw_os_error())
}
