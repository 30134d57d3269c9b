//! A plugin's standard error and the host's warnings, as records.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::{Clock, Hub, Mono, Record, Severity, SourceId};

const MAX_LINES_PER_SECOND: u32 = 200;
const MAX_WARNINGS: usize = 512;

/// The log of one run.
pub(crate) struct Log {
    pub(crate) hub: Hub<Record>,
    pub(crate) source: SourceId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) plugin: String,
    pub(crate) limits: Mutex<Limits>,
}

#[derive(Default)]
pub(crate) struct Limits {
    warnings: BTreeSet<String>,
    second: Option<Mono>,
    lines: u32,
}

impl Log {
    pub(crate) fn write(&self, severity: Severity, text: &str) {
        let record = Record::build(&self.source, self.clock.now(), severity).field("plugin", self.plugin.as_str());
        let text = qd_redact::Redactor::configured().text(text);
        self.hub.offer(record.body(text).finish());
    }

    /// Logs a warning unless this run has already logged it.
    pub(crate) fn warn_once(&self, mut text: String) {
        text.truncate(text.floor_char_boundary(1024));
        let warnings = &mut self.limits.lock().warnings;
        if warnings.len() < MAX_WARNINGS && !warnings.contains(&text) {
            self.write(Severity::Warn, &text);
            warnings.insert(text);
        }
    }

    /// Logs a line of standard error, within the rate limit.
    pub(crate) fn stderr(&self, line: &[u8]) {
        let (now, mut limits) = (self.clock.now().mono, self.limits.lock());
        if (limits.second).is_none_or(|start| now.since(start) >= Duration::from_secs(1)) {
            limits.second = Some(now);
            self.report_dropped(&mut limits);
        }
        limits.lines += 1;
        if limits.lines <= MAX_LINES_PER_SECOND {
            self.write(Severity::Info, String::from_utf8_lossy(line).trim_end());
        }
    }

    fn report_dropped(&self, limits: &mut Limits) {
        if let dropped @ 1.. = std::mem::take(&mut limits.lines).saturating_sub(MAX_LINES_PER_SECOND) {
            let text = format!("{dropped} lines dropped: the limit is {MAX_LINES_PER_SECOND} a second");
            self.write(Severity::Warn, &text);
        }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.report_dropped(&mut self.limits.lock());
    }
}
