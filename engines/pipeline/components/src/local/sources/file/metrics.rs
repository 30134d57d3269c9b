//! The metrics of the `file` source, with Vector's names.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::Severity;
use qd_pipeline_model::{Context, Counter, Gauge, InternalLog, Origin, Telemetry, Value};

/// How often a continuing failure to save checkpoints is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The counters of a source.
#[derive(Debug)]
pub(crate) struct Metrics {
    telemetry: Telemetry,
    log: InternalLog,
    per_file: bool,
    bytes: Counter,
    events: Counter,
    event_bytes: Counter,
    checkpoints: Counter,
    open: Gauge,
    /// When a failure to save checkpoints was last logged; `None` while saving works.
    unsaved: Mutex<Option<Instant>>,
}

impl Metrics {
    pub(crate) fn new(cx: &Context, per_file: bool) -> Metrics {
        let t = &cx.telemetry;
        Metrics {
            bytes: t
                .with([("protocol", "file".to_owned())])
                .counter("component_received_bytes_total"),
            events: t.counter("component_received_events_total"),
            event_bytes: t.counter("component_received_event_bytes_total"),
            checkpoints: t.counter("checkpoints_total"),
            open: t.gauge("open_files"),
            telemetry: t.clone(),
            log: cx.log.clone(),
            per_file,
            unsaved: Mutex::new(None),
        }
    }

    fn of(&self, path: &Path) -> Telemetry {
        if self.per_file {
            self.telemetry.with([("file", path.to_string_lossy().into_owned())])
        } else {
            self.telemetry.clone()
        }
    }

    /// Counts lines that were read.
    pub(crate) fn received(&self, path: &Path, bytes: u64, events: u64, event_bytes: u64) {
        if self.per_file {
            let t = self.of(path);
            t.with([("protocol", "file".to_owned())])
                .counter("component_received_bytes_total")
                .add(bytes);
            t.counter("component_received_events_total").add(events);
            t.counter("component_received_event_bytes_total").add(event_bytes);
        } else {
            self.bytes.add(bytes);
            self.events.add(events);
            self.event_bytes.add(event_bytes);
        }
    }

    /// Counts and logs lines that were truncated.
    pub(crate) fn too_long(&self, path: &Path, count: u64, max: usize) {
        let code = [("error_code", "reading_line_from_file".to_owned())];
        self.telemetry.with(code).truncated(count);
        let text = format!(
            "{count} line(s) longer than max_line_bytes ({max}) were truncated in {}",
            path.display()
        );
        self.say(Severity::Warn, text, path);
    }

    /// Counts and logs an error on a file. `code` is Vector's error code.
    pub(crate) fn error(&self, code: &str, error_type: &str, path: &Path, message: String) {
        self.of(path)
            .with([
                ("error_code", code.to_owned()),
                ("error_type", error_type.to_owned()),
                ("stage", "receiving".to_owned()),
            ])
            .counter("component_errors_total")
            .add(1);
        self.say(Severity::Error, message, path);
    }

    /// Counts and logs a rotated file whose lines are not delivered.
    pub(crate) fn unread_rotation(&self, path: &Path, reason: &str) {
        let text = format!("cannot read the rotated file {}: {reason}", path.display());
        self.error("reading_rotated_file", "reader_failed", path, text);
    }

    /// Counts a failure to save checkpoints, logs it at most every ten seconds, and shows it until a save succeeds.
    pub(crate) fn unsaved(&self, message: String) {
        let labels = [
            ("error_code", "writing_checkpoints".to_owned()),
            ("error_type", "writer_failed".to_owned()),
            ("stage", "receiving".to_owned()),
        ];
        self.telemetry.with(labels).counter("component_errors_total").add(1);
        let mut last_logged = self.unsaved.lock();
        if last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *last_logged = Some(Instant::now());
            self.telemetry.set_active_error(Some(message.clone()));
            self.log.emit(Severity::Error, message, Vec::new());
        }
    }

    /// Clears the failure after a successful save.
    pub(crate) fn saved(&self) {
        if self.unsaved.lock().take().is_some() {
            self.telemetry.set_active_error(None);
            self.log.emit(Severity::Info, "saving checkpoints resumed", Vec::new());
        }
    }

    pub(crate) fn say(&self, severity: Severity, message: String, path: &Path) {
        let file = Value::from(path.to_string_lossy().into_owned());
        self.log.emit(severity, message, vec![("file", file)]);
    }

    pub(crate) fn added(&self, path: &Path) {
        self.of(path).counter("files_added_total").add(1);
        self.say(Severity::Info, format!("found a new file: {}", path.display()), path);
    }

    pub(crate) fn resumed(&self, path: &Path, offset: u64) {
        self.of(path).counter("files_resumed_total").add(1);
        self.say(
            Severity::Info,
            format!("resuming {} at byte {offset}", path.display()),
            path,
        );
    }

    pub(crate) fn unwatched(&self, path: &Path, at_end: bool) {
        self.of(path)
            .with([("reached_eof", at_end.to_string())])
            .counter("files_unwatched_total")
            .add(1);
        self.say(Severity::Info, format!("stopped reading {}", path.display()), path);
    }

    pub(crate) fn deleted(&self, path: &Path) {
        self.of(path).counter("files_deleted_total").add(1);
        self.say(
            Severity::Info,
            format!("deleted {} after reading it", path.display()),
            path,
        );
    }

    /// Counts and logs a file that has too few lines to be fingerprinted.
    pub(crate) fn too_small(&self, path: &Path) {
        self.of(path).counter("checksum_errors_total").add(1);
        let text = format!("{} has too few lines to fingerprint yet", path.display());
        self.say(Severity::Debug, text, path);
    }

    pub(crate) fn open(&self, count: usize) {
        self.open.set(count as f64);
    }

    pub(crate) fn checkpoints(&self, written: u64) {
        self.checkpoints.add(written);
    }
}

/// Estimates the JSON size of an event with an empty message, the measure that Vector uses.
pub(crate) fn empty_event_size(origin: &Origin) -> u64 {
    let key = |p: &vrl::path::OwnedValuePath| p.to_string().len() as u64 + 4;
    let mut size = 2 + key(&origin.message) + 2;
    if let Some(path) = &origin.timestamp {
        size += key(path) + 32;
    }
    if let Some(path) = &origin.offset {
        size += key(path) + 8;
    }
    for (path, value) in &origin.fields {
        let value = value.as_bytes().map_or(4, |b| b.len() as u64 + 2);
        size += key(path) + value;
    }
    size
}
