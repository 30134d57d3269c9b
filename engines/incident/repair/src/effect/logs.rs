//! Reads the lines that a service logs after a change, and finds their part in it.

use std::{collections::HashSet, path::Path};

use qd_catalog::{Catalog, Program, Tag};
use qd_core::{Severity, Timestamp};
use qd_host_model::ProcessId;
use qd_inspect::files::reopen;
use qd_logs_entry::ScannedEntry;
use qd_redact::Redactor;
use qd_service_logs::{
    Follower, LogKind, LogSetting, OpenLog, configured_logs, file_id, has_journal, level_of, message_of, process_logs,
    query_journal, scan_journal,
};

use super::{
    judge::{LineRole, LogLine},
    sign::{ProcessSource, Sign},
};
use crate::{CommandLine, ManagedService};

/// The most that one poll reads of one log. Rspamd logs about 100 KiB for a reload.
const MAX_READ_BYTES: usize = 2 << 20;
const MAX_QUOTATION_CHARS: usize = 300;

enum LogPath {
    /// A file that the server has open.
    Open(String),
    /// A file that its settings name, or that is in a usual place.
    Configured(LogSetting),
}

impl LogPath {
    fn open(&self) -> Option<OpenLog> {
        match self {
            Self::Open(path) => OpenLog::open_for_user(Path::new(path)).ok(),
            Self::Configured(setting) => OpenLog::new(reopen(&setting.locate()?).ok()?, &setting.path).ok(),
        }
    }

    /// Returns the file's metadata. Unlike [`Self::open`], this succeeds for an empty file.
    fn metadata(&self) -> Option<std::fs::Metadata> {
        match self {
            Self::Open(_) => Some(self.open()?.metadata().clone()),
            Self::Configured(setting) => setting.locate()?.metadata().ok(),
        }
    }
}

/// Returns the service's log files, each with a position at its end.
fn follow_files(service: &ManagedService, server: Option<ProcessId>) -> Vec<(LogPath, Follower)> {
    let sample = &service.machine.sample;
    let launches = service.service.read_settings(sample).launches;
    let open = server.and_then(|id| process_logs(id).ok()).unwrap_or_default();
    let open = open
        .into_iter()
        .filter(|log| matches!(log.kind, LogKind::File | LogKind::Output));
    let open = open.map(|log| (log.label, LogPath::Open(log.location)));
    let configured = configured_logs(&service.service.entity, &launches, sample).into_iter();
    let configured = configured.map(|log| (log.path.clone(), LogPath::Configured(log)));
    let mut seen = HashSet::new();
    let mut files = Vec::new();
    // An access log is long, and clients choose its words.
    for (_, path) in open.chain(configured).filter(|(name, _)| !name.contains("access")) {
        if let Some(metadata) = path.metadata().filter(|metadata| seen.insert(file_id(metadata))) {
            let mut follower = Follower::default();
            follower.seek(metadata.len());
            files.push((path, follower));
        }
    }
    files
}

/// Returns the arguments with which journalctl selects the service's records.
fn journal_matches(sign: &Sign, server: Option<ProcessId>) -> Vec<String> {
    let mut matches = Vec::from_iter(server.map(|id| format!("_PID={}", id.pid)));
    if let ProcessSource::Units { names, is_user } = &sign.processes {
        let field = if *is_user {
            "_SYSTEMD_USER_UNIT"
        } else {
            "_SYSTEMD_UNIT"
        };
        for name in names {
            matches.extend((!matches.is_empty()).then(|| "+".to_owned()));
            matches.push(format!("{field}={name}"));
        }
    }
    matches
}

/// Formats a time as Unix seconds with a fraction.
fn unix_time(time: Timestamp) -> String {
    let duration = time.since(Timestamp(0));
    format!("{}.{:06}", duration.as_secs(), duration.subsec_micros())
}

/// Returns the part that a line plays. `raw` has the level and the prefix that `message` lacks.
fn role_of(program: Option<&Program>, level: Option<Severity>, message: &str, raw: &str) -> LineRole {
    let catalog = Catalog::current();
    let meaning = catalog.classify(program, level, message);
    let whole = catalog.classify(program, level, raw);
    let means = |tag| whole.has(tag) || meaning.has(tag);
    // PostgreSQL answers a client's `SET` in the same words, so the message must be read with its level.
    if whole.has(Tag::NeedsRestart) {
        LineRole::NeedsRestart
    } else if means(Tag::ReloadFailed) && means(Tag::Generic) {
        LineRole::FailureSummary
    } else if means(Tag::ReloadFailed) {
        LineRole::Refusal
    } else if means(Tag::ReloadTaken) {
        LineRole::Confirmation
    } else if meaning.has(Tag::Declined) {
        LineRole::Declined
    } else if meaning.has(Tag::Failure) && !meaning.is_harmless() {
        LineRole::Error
    } else {
        LineRole::Other
    }
}

/// The maker of [`LogLine`]s for one program.
struct Classifier {
    program: Option<&'static Program>,
    redactor: Redactor,
}

impl Classifier {
    fn line(&self, level: Option<Severity>, message: &str, raw: &str) -> LogLine {
        let role = role_of(self.program, level, message, raw);
        let mut text = String::new();
        if role != LineRole::Other {
            let redacted = self.redactor.text(message);
            let first_line = redacted.trim().lines().next().unwrap_or_default();
            text.extend(first_line.chars().take(MAX_QUOTATION_CHARS));
        }
        LogLine { role, text }
    }

    fn entry(&self, entry: &ScannedEntry<'_>) -> LogLine {
        self.line(
            level_of(entry),
            &message_of(entry),
            &String::from_utf8_lossy(entry.raw()),
        )
    }
}

/// A position in each of a service's logs.
pub(super) struct LogReader {
    classifier: Classifier,
    since: Timestamp,
    files: Vec<(LogPath, Follower)>,
    /// Empty if there is no journal, or nothing selects the service's records.
    journal_matches: Vec<String>,
    /// The argument with which journalctl continues.
    journal_position: String,
    container_command: Option<CommandLine>,
    /// The lines that this command has printed so far. It prints them again each time.
    container_lines: usize,
}

impl LogReader {
    /// Starts at the end of the files, and at `since` in the other logs.
    pub(super) fn open(service: &ManagedService, sign: &Sign, server: Option<ProcessId>, since: Timestamp) -> Self {
        let reads_journal = has_journal() && !service.machine.is_scoped;
        let since_option = format!("--since={}", unix_time(since));
        Self {
            // This also collects the service's secrets for the redactor.
            files: follow_files(service, server),
            classifier: Classifier {
                program: service.observed_program(),
                redactor: Redactor::configured().for_quotations(),
            },
            since,
            journal_matches: if reads_journal {
                journal_matches(sign, server)
            } else {
                Vec::new()
            },
            journal_position: format!("--since=@{}", unix_time(since)),
            container_command: sign.log_command.clone().map(|command| command.with(&[since_option])),
            container_lines: 0,
        }
    }

    /// Returns the lines since the last call. A log that cannot be read has none.
    pub(super) fn read(&mut self) -> Vec<LogLine> {
        let mut lines = Vec::new();
        self.read_files(&mut lines);
        self.read_journal(&mut lines);
        self.read_container(&mut lines);
        lines
    }

    fn read_files(&mut self, lines: &mut Vec<LogLine>) {
        for (path, follower) in &mut self.files {
            if let Some(addition) = path
                .open()
                .and_then(|log| follower.read(&log, MAX_READ_BYTES as u64).ok())
            {
                follower.scan(&addition.text, &mut |entry, _| lines.push(self.classifier.entry(entry)));
            }
        }
    }

    fn read_journal(&mut self, lines: &mut Vec<LogLine>) {
        if self.journal_matches.is_empty() {
            return;
        }
        let mut arguments = vec!["--all", self.journal_position.as_str()];
        arguments.extend(self.journal_matches.iter().map(String::as_str));
        let records = query_journal(&arguments, MAX_READ_BYTES).unwrap_or_default();
        scan_journal(&records, self.since, &mut |_, entry| {
            lines.push(self.classifier.entry(entry))
        });
        if let Some(cursor) = qd_logs_source::journal::last_cursor(&records) {
            self.journal_position = format!("--after-cursor={cursor}");
        }
    }

    fn read_container(&mut self, lines: &mut Vec<LogLine>) {
        let Some(Ok((0, text))) = self.container_command.as_ref().map(CommandLine::capture) else {
            return;
        };
        for line in text.lines().skip(self.container_lines) {
            lines.push(self.classifier.line(None, line, line));
            self.container_lines += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_error_is_not_taken_for_that_of_a_reload() {
        let role = |raw: &str| role_of(Catalog::current().by_name("postgresql"), None, raw, raw);
        assert_eq!(
            role("LOG:  invalid value for parameter \"work_mem\": \"x\""),
            LineRole::Refusal
        );
        assert_ne!(
            role("ERROR:  invalid value for parameter \"work_mem\": \"x\""),
            LineRole::Refusal
        );
        let restart = "parameter \"port\" cannot be changed without restarting the server";
        assert_eq!(role(&format!("LOG:  {restart}")), LineRole::NeedsRestart);
        assert_ne!(role(&format!("ERROR:  {restart}")), LineRole::NeedsRestart);
    }
}
