//! Reads what one store has added to its log.

use std::{os::unix::fs::MetadataExt, time::Duration};

use qd_core::Timestamp;
use qd_host_model::{Process, Sample, evidence::LogOrigin};
use qd_inspect::{
    ProcessDir,
    files::{is_remote, join},
};
use qd_logs_source::journal::{field_text, record_time};
use qd_service_logs::{Follower, OpenLog, query_journal};

use super::states::StoreStates;
use crate::{FoundLog, worker::Input};

/// The most that one tick reads of a file.
const MAX_READ: u64 = 512 << 10;
/// The size of the end of a file in which Redis's pid is looked for.
const OWNER_READ: u64 = 4 << 10;
/// The error of a process's start time.
const START_MARGIN: Duration = Duration::from_secs(2);
const MAX_DIRECTORY_ENTRIES: usize = 512;
const MAX_JOURNAL_BYTES: usize = 4 << 20;
const JOURNAL_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct FileSource {
    pub(super) log: FoundLog,
    /// The start of the store's own lines, in a file that it does not hold open.
    prefix: String,
    follower: Follower,
}

impl FileSource {
    /// Finds the log of a process. Redis opens its log for each line, which it starts with its pid.
    pub(super) fn find(process: &Process, logs: &[FoundLog], sample: &Sample) -> Option<Self> {
        let started = sample.start_time(process.id);
        let end = |log: &FoundLog| {
            let file = OpenLog::open(&log.path).ok()?;
            let text = file.last_text(OWNER_READ).ok()?;
            (file.modified() >= started.before(START_MARGIN)).then_some((text, file.metadata().uid()))
        };
        let prefix = format!("{}:", process.id.pid);
        let has_own_lines = |log: &&FoundLog| {
            end(log).is_some_and(|(text, owner)| {
                let mut lines = text.split(|byte| *byte == b'\n');
                (owner == 0 || Some(owner) == process.info.uid) && lines.any(|line| line.starts_with(prefix.as_bytes()))
            })
        };
        // The lines of two stores in one file cannot be told apart.
        let is_sole_store = |log: &&FoundLog| {
            let stores = log
                .writers
                .iter()
                .filter(|it| super::is_store(it) && it.ppid != process.id.pid);
            log.origin == LogOrigin::Attached && stores.map(|it| it.id).eq([process.id])
        };
        let nearby = nearby_logs(process, sample);
        let mut candidates = logs.iter().chain(&nearby).filter(|_| process.info.name != "etcd");
        let named = candidates.find(has_own_lines);
        let length = |log: &&FoundLog| end(log).map(|(text, _)| text.len());
        let log = named.or_else(|| logs.iter().filter(is_sole_store).max_by_key(length))?;
        Some(Self {
            log: log.clone(),
            prefix: if named.is_some() { prefix } else { String::new() },
            follower: Follower::default(),
        })
    }

    /// Adds the new lines to `states`. Returns `None` if the file cannot be read.
    pub(super) fn read(&mut self, states: &mut StoreStates, started: Timestamp, now: Timestamp) -> Option<()> {
        let file = OpenLog::open(&self.log.path).ok()?;
        let addition = self.follower.read(&file, MAX_READ).ok()?;
        if addition.is_cut {
            // The line that ended a state may be among those that are skipped.
            states.clear();
        }
        let mut entries = Vec::new();
        if addition.is_backlog {
            // An undated entry has the time of the one before it.
            let mut last = None;
            self.follower.scan(&addition.text, &mut |entry, time| {
                last = time.or(last);
                entries.extend(last.map(|time| (time, entry.raw().to_vec())));
            });
        } else {
            entries.push((now, addition.text));
        }
        for (time, text) in entries.iter().filter(|(time, _)| *time >= started.before(START_MARGIN)) {
            for line in String::from_utf8_lossy(text)
                .lines()
                .filter(|line| line.starts_with(&self.prefix))
            {
                states.add(*time, line);
            }
        }
        Some(())
    }
}

/// Returns the logs in and beside a process's working directory.
fn nearby_logs(process: &Process, sample: &Sample) -> Vec<FoundLog> {
    let Some(cwd) = ProcessDir::new(process.id.pid).cwd() else {
        return Vec::new();
    };
    let parent = cwd.rsplit_once('/').map_or("", |(parent, _)| parent);
    let directories = [
        cwd.clone(),
        parent.to_owned(),
        join(parent, "log"),
        join(parent, "logs"),
    ];
    let local = directories.iter().filter(|directory| !is_remote(sample, directory));
    let entries = local.flat_map(|it| {
        std::fs::read_dir(it)
            .into_iter()
            .flatten()
            .flatten()
            .take(MAX_DIRECTORY_ENTRIES)
    });
    let paths = entries.filter_map(|entry| entry.path().into_os_string().into_string().ok());
    let log = |path: String| FoundLog {
        label: path.clone(),
        path,
        ..FoundLog::default()
    };
    paths.filter(|path| path.ends_with(".log")).map(log).collect()
}

/// Returns the time and message of one line of journalctl's JSON.
fn journal_line(json: &[u8]) -> Option<(Timestamp, String)> {
    let fields: serde_json::Value = serde_json::from_slice(json).ok()?;
    Some((record_time(json)?, field_text(&fields["MESSAGE"])?.into_owned()))
}

#[derive(Default)]
pub(super) struct JournalSource {
    queried: Option<Timestamp>,
    newest: Timestamp,
}

impl JournalSource {
    /// Adds the new lines to `states`. After the first time, it runs journalctl only if the log collector has seen any.
    pub(super) fn read(&mut self, states: &mut StoreStates, process: &Process, input: &Input) {
        const MAX_LINES: usize = 1000;
        let now = input.sample.time;
        let own = input
            .logs
            .iter()
            .filter(|log| log.unit.is_some() && log.unit == process.info.unit);
        let written = own.filter_map(|log| Some(log.last_lines.last()?.time)).max();
        if self
            .queried
            .is_some_and(|last| now.since(last) < JOURNAL_INTERVAL || written < Some(last))
        {
            return;
        }
        self.queried = Some(now);
        let since = self
            .newest
            .max(input.sample.start_time(process.id).before(START_MARGIN));
        let (count, filter) = (format!("--lines={MAX_LINES}"), format!("_PID={}", process.id.pid));
        let start = format!("--since=@{}", since.0 / 1_000_000_000);
        // Without --reverse, the limit would keep the oldest entries after the start.
        let records = query_journal(&["--boot", "--reverse", &count, &start, &filter], MAX_JOURNAL_BYTES);
        let records = records.unwrap_or_default();
        let lines = Vec::from_iter(records.split(|byte| *byte == b'\n').filter_map(journal_line));
        if lines.len() >= MAX_LINES {
            states.clear();
        }
        for (time, line) in lines.iter().rev().filter(|(time, _)| *time > since) {
            states.add(*time, line);
            self.newest = *time;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn only_the_lines_of_this_run_and_process_count() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let now = qd_inspect::files::modified(&file.as_file().metadata().unwrap());
        let log = FoundLog {
            path: file.path().to_str().unwrap().to_owned(),
            ..FoundLog::default()
        };
        let mut source = FileSource {
            log,
            prefix: "7:".to_owned(),
            follower: Follower::default(),
        };
        let mut states = StoreStates::new(qd_catalog::Catalog::current().by_name("redis").unwrap());
        let mut count_after = |text: &str| {
            file.write_all(text.as_bytes()).unwrap();
            source.read(&mut states, now, now).unwrap();
            states.faults(now).count()
        };
        let down = "M 01 Jan 2020 10:00:00.000 # Cluster state changed: fail";
        assert_eq!(count_after(&format!("7:{down}\n")), 0);
        assert_eq!(count_after(&format!("8:{down}\n7:{down}")), 0);
        assert_eq!(count_after("\n"), 1);
        assert_eq!(count_after(""), 1);
        assert_eq!(count_after(&"8:M other\n".repeat(60_000)), 0);
    }
}
