//! Writes messages to standard error and tracks errors for the exit code.

use std::fmt::Display;
use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock, PoisonError};

/// The message sink of one command line.
pub(crate) struct Report {
    name: String,
    errors: AtomicBool,
    about_ignore_files: AtomicBool,
    errored: AtomicBool,
    /// Buffered messages, if this report defers them.
    held: Option<Mutex<Vec<Message>>>,
}

/// A message that is deferred to keep the output in order.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    /// `None` if messages are suppressed.
    text: Option<String>,
    /// Whether it affects the exit code.
    error: bool,
}

impl Message {
    /// Returns the memory use in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Message>() + self.text.as_ref().map_or(0, String::len)
    }
}

impl Report {
    /// Creates a report that prefixes messages with `name` and writes them immediately.
    pub(crate) fn new(name: &str) -> Self {
        Report {
            name: name.to_owned(),
            errors: AtomicBool::new(true),
            about_ignore_files: AtomicBool::new(true),
            errored: AtomicBool::new(false),
            held: None,
        }
    }

    /// Returns a report with the same settings that buffers its messages.
    pub(crate) fn holding(&self) -> Report {
        Report {
            name: self.name.clone(),
            errors: AtomicBool::new(self.errors.load(Relaxed)),
            about_ignore_files: AtomicBool::new(self.about_ignore_files.load(Relaxed)),
            errored: AtomicBool::new(false),
            held: Some(Mutex::default()),
        }
    }

    pub(crate) fn take(&self) -> Vec<Message> {
        let held = self.held.as_ref();
        held.map_or_else(Vec::new, |h| {
            std::mem::take(&mut *h.lock().unwrap_or_else(PoisonError::into_inner))
        })
    }

    /// Writes a message that another report buffered.
    pub(crate) fn emit(&self, message: Message) {
        if message.error {
            self.errored.store(true, Relaxed);
        }
        if let Some(text) = message.text {
            emit(&self.name, &text);
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Enables or suppresses each kind of message.
    pub(crate) fn want(&self, errors: bool, about_ignore_files: bool) {
        self.errors.store(errors, Relaxed);
        self.about_ignore_files.store(about_ignore_files, Relaxed);
    }

    /// Reports a non-fatal error, which affects the exit code.
    pub(crate) fn error(&self, what: impl Display) {
        self.errored.store(true, Relaxed);
        self.submit(what, true);
    }

    /// Reports a warning, which does not affect the exit code.
    pub(crate) fn note(&self, what: impl Display) {
        self.submit(what, false);
    }

    fn submit(&self, what: impl Display, error: bool) {
        let wanted = self.errors.load(Relaxed);
        match &self.held {
            None if wanted => emit(&self.name, &what),
            None => {}
            Some(held) if wanted || error => {
                let text = wanted.then(|| what.to_string());
                held.lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(Message { text, error });
            }
            Some(_) => {}
        }
    }

    /// Reports an error in an ignore file.
    pub(crate) fn ignore_rule(&self, what: impl Display) {
        if self.about_ignore_files.load(Relaxed) {
            self.note(what);
        }
    }

    /// Reports a fatal error, even if messages are suppressed.
    pub(crate) fn fatal(&self, what: impl Display) {
        emit(&self.name, &what);
    }

    pub(crate) fn errored(&self) -> bool {
        self.errored.load(Relaxed)
    }

    /// Sends what the crates log to standard error, down to `level`.
    pub(crate) fn log(&self, level: log::LevelFilter) {
        // A program that has a logger already keeps it.
        if log::set_logger(LOGGER.get_or_init(|| Logger(self.name.clone()))).is_ok() || level > log::max_level() {
            log::set_max_level(level);
        }
    }
}

/// Writes one message. It locks standard output too, so that it does not interleave with other threads' results.
fn emit(name: &str, what: &dyn Display) {
    let text = what.to_string();
    let _results = io::stdout().lock();
    // A failure to write to standard error cannot be reported.
    let _ = writeln!(io::stderr().lock(), "{name}: {}", qd_os::text::escape_controls(&text));
}

static LOGGER: OnceLock<Logger> = OnceLock::new();

struct Logger(String);

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        let (level, target, what) = (record.level(), record.target(), record.args());
        match (record.file(), record.line()) {
            (Some(file), Some(line)) => emit(&self.0, &format_args!("{level}|{target}|{file}:{line}: {what}")),
            (Some(file), None) => emit(&self.0, &format_args!("{level}|{target}|{file}: {what}")),
            _ => emit(&self.0, &format_args!("{level}|{target}: {what}")),
        }
    }

    fn flush(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_remembered_also_when_its_message_is_not_wanted() {
        let report = Report::new("rg");
        report.want(false, false);
        report.note("a note");
        report.ignore_rule("a rule");
        assert!(!report.errored());
        report.error("an error");
        assert!(report.errored());
    }
}
