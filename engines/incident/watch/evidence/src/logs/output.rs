//! The end of a container's output, as its runtime has returned it, and of a file that is not followed.

use std::sync::Arc;

use qd_catalog::Program;
use qd_core::Timestamp;
use qd_host_model::{
    Container,
    evidence::{Log, LogLine},
};
use qd_logs_entry::Scanner;
use qd_service_logs::OpenLog;

use super::entries::{Stream, event};

/// A server may log the steps of its shutdown after the error that caused it.
const MAX_LAST_LINES: usize = 20;
const TAIL_BYTES: u64 = 16 << 10;

/// Returns the last entries of a file. Their zone is unknown, so the last one is dated by the file's modification.
pub(crate) fn last_lines(file: &OpenLog, writer: Option<&'static Program>) -> Vec<LogLine> {
    let text = file.last_text(TAIL_BYTES).unwrap_or_default();
    let modified = file.modified();
    let (mut stream, mut time) = (Stream::default(), modified);
    file.scanner(&text).scan(&text, &mut |entry| {
        time = entry.time().unwrap_or(time);
        stream.add_last_line(entry, event(entry, writer, time, 1.0));
    });
    let mut lines = stream.tally.last_lines();
    for line in &mut lines {
        line.time = modified.before(time.since(line.time));
    }
    lines
}

/// Parses lines in the CRI format.
pub(crate) fn parse_output(
    text: &[u8],
    container: &Container,
    writer: Option<&'static Program>,
    now: Timestamp,
) -> Log {
    let (mut stream, mut lines) = (Stream::default(), Vec::<LogLine>::new());
    Scanner::new(text, now).scan(text, &mut |entry| {
        let event = event(entry, writer, entry.time().unwrap_or(now), 1.0);
        stream.add(&event);
        stream.add_last_line(entry, event);
        if let Some(line) = stream.tally.last_lines().pop() {
            lines.retain(|old| old.message.text != line.message.text);
            lines.push(line);
            lines.drain(..lines.len().saturating_sub(MAX_LAST_LINES));
        }
    });
    let mut log = Arc::unwrap_or_clone(stream.publish(now, || Log {
        label: format!("the output of {}", container.name),
        program: container.name.clone(),
        pids: Vec::from_iter(container.pid),
        container: Some(container.id.clone()),
        ..Log::default()
    }));
    log.last_lines = lines;
    log
}
