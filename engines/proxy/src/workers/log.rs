//! The recent messages of all Workers, in a ring that any number of readers follow.

use std::{collections::VecDeque, fmt, sync::Arc};

use parking_lot::Mutex;
use qd_core::{Severity, Timestamp};
use qd_os::text::escape_line;
use qd_proxy_content::Rules;
use qd_worker_model::{LogEntry, LogKind, LogLevel};
use tokio::sync::watch;

const MAX_EVENTS: usize = 1000;
const MAX_MESSAGE_BYTES: usize = 8 * 1024;

/// A message of a Worker or its runtime.
#[derive(Debug, Clone)]
pub struct WorkerEvent {
    /// Its position among the events of all Workers, from 1.
    pub id: u64,
    /// The time at which it was logged.
    pub time: Timestamp,
    /// The Worker's name.
    pub worker: Arc<str>,
    /// `console`, `exception`, `limit`, `load`, `cron`, or `dropped` for a reader that fell behind.
    pub event: &'static str,
    /// The severity.
    pub severity: Severity,
    /// The text, with secrets redacted and control characters other than newlines escaped. At most 8 KiB are kept.
    pub message: String,
}

impl WorkerEvent {
    pub(super) fn new(worker: &Arc<str>, entry: &LogEntry, time: Timestamp, rules: &Rules) -> WorkerEvent {
        // Redaction sees more than is kept, so that it recognizes a secret that the limit cuts.
        let text = &entry.message;
        let redacted = rules.redact(&text[..text.floor_char_boundary(2 * MAX_MESSAGE_BYTES)]);
        let kept = &redacted[..redacted.floor_char_boundary(MAX_MESSAGE_BYTES)];
        let mut message = Vec::from_iter(kept.lines().map(escape_line)).join("\n");
        if kept.len() < redacted.len() || text.len() > 2 * MAX_MESSAGE_BYTES {
            message += &format!("\u{2026} (truncated from {} bytes)", text.len());
        }
        WorkerEvent {
            id: 0,
            time,
            worker: Arc::clone(worker),
            event: match entry.kind {
                LogKind::Exception => "exception",
                LogKind::Limit => "limit",
                LogKind::Load => "load",
                LogKind::Cron => "cron",
                _ => "console",
            },
            severity: match entry.level {
                LogLevel::Debug => Severity::Debug,
                LogLevel::Info => Severity::Info,
                LogLevel::Warn => Severity::Warn,
                LogLevel::Error => Severity::Error,
            },
            message,
        }
    }
}

impl fmt::Display for WorkerEvent {
    /// Writes `worker NAME: EVENT: MESSAGE`. Further lines are indented, so that they cannot pass for other output.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.message.replace('\n', "\n    ");
        write!(f, "worker {}: {}: {message}", self.worker, self.event)
    }
}

#[derive(Debug, Default)]
pub(super) struct Log {
    events: Mutex<VecDeque<Arc<WorkerEvent>>>,
    changed: watch::Sender<()>,
}

impl Log {
    pub(super) fn push(&self, mut event: WorkerEvent) -> Arc<WorkerEvent> {
        let mut events = self.events.lock();
        event.id = events.back().map_or(0, |last| last.id) + 1;
        if events.len() == MAX_EVENTS {
            events.pop_front();
        }
        let event = Arc::new(event);
        events.push_back(Arc::clone(&event));
        drop(events);
        self.changed.send_replace(());
        event
    }
}

/// A position in the Workers' log. A new reader starts at the first event.
#[derive(Debug)]
pub struct LogReader {
    log: Arc<Log>,
    changed: watch::Receiver<()>,
    last: u64,
}

impl LogReader {
    pub(super) fn new(log: &Arc<Log>) -> LogReader {
        LogReader {
            changed: log.changed.subscribe(),
            log: Arc::clone(log),
            last: 0,
        }
    }

    /// Waits until [`LogReader::take`] has events to return.
    pub async fn changed(&mut self) {
        while self.log.events.lock().back().is_none_or(|event| event.id <= self.last) {
            // The sender is in `self.log`, so this cannot fail.
            let _ = self.changed.changed().await;
        }
    }

    /// Returns the events since the last call. If more than 1,000 were waiting, a `dropped` event counts the others.
    pub fn take(&mut self) -> Vec<Arc<WorkerEvent>> {
        let events = self.log.events.lock();
        let start = events.partition_point(|event| event.id <= self.last);
        let mut new: Vec<_> = events.range(start..).cloned().collect();
        drop(events);
        if let Some(first) = new.first().filter(|first| first.id > self.last + 1) {
            let dropped = first.id - self.last - 1;
            let notice = WorkerEvent {
                id: first.id - 1,
                time: first.time,
                worker: Arc::from("-"),
                event: "dropped",
                severity: Severity::Warn,
                message: format!("dropped {dropped} messages: they arrived faster than they were read"),
            };
            new.insert(0, Arc::new(notice));
        }
        self.last = new.last().map_or(self.last, |event| event.id);
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(message: &str) -> WorkerEvent {
        let entry = LogEntry {
            level: LogLevel::Info,
            kind: LogKind::Console,
            message: message.to_owned(),
        };
        WorkerEvent::new(&Arc::from("w"), &entry, Timestamp(0), &Rules::default())
    }

    #[test]
    fn messages_are_redacted_escaped_and_bounded() {
        let text = event("password=hunter2hunter2 \x1b[2J\nnext").to_string();
        assert!(!text.contains("hunter2") && !text.contains('\x1b'), "{text}");
        assert!(
            text.starts_with("worker w: console: ") && text.ends_with("\n    next"),
            "{text}"
        );
        let long = event(&"\u{20ac}".repeat(100_000)).message;
        assert!(long.len() < 9000 && long.ends_with("(truncated from 300000 bytes)"));
    }

    #[test]
    fn a_slow_reader_learns_what_it_missed() {
        let log = Arc::new(Log::default());
        let mut reader = LogReader::new(&log);
        (0..MAX_EVENTS + 7).for_each(|n| drop(log.push(event(&n.to_string()))));
        let events = reader.take();
        assert!(events[0].message.starts_with("dropped 7 messages"));
        assert_eq!((events[1].message.as_str(), events.len()), ("7", MAX_EVENTS + 1));
        assert!(reader.take().is_empty());
    }
}
