//! The `journald` source: reads systemd's journal through `journalctl --follow --output=json`.
//!
//! The cursor of the last contiguously delivered entry is saved (write, fsync, rename), and a restart resumes after it,
//! in whichever boot that is. `current_boot_only` decides only where reading starts without a checkpoint.

mod checkpoint;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use bytes::BytesMut;
use chrono::{DateTime, Utc};
use memchr::memchr;
use qd_core::Severity;
use qd_logs_source::journal::field_text;
use qd_pipeline_config::common::Acknowledgements;
use qd_pipeline_model::{
    Batch, BoxFuture, BuildError, ComponentError, Context, Entry, EventKind, Finalizers, Globals, LogBatch, LogEvent,
    LogSchema, OutputPort, PipelineClosed, Shutdown, Source, SourceConfig, SourceOut, Value, batch::MAX_BATCH_EVENTS,
    blocking,
};
use rustix::process::{Signal, kill_process};
use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader},
    process::{Child, Command},
};
use vrl::path::OwnedValuePath;

use super::{keys::legacy_namespace, long_json::FieldTruncator, stream::SourceReporter};
use checkpoint::{Cursors, Position};

const CURSOR_FILE: &str = "checkpoint.txt";
const START_FILE: &str = "since.txt";
/// How long a batch waits for more entries.
const LINGER: Duration = Duration::from_millis(10);
/// The time before journalctl is started again.
const BACKOFF: Duration = Duration::from_secs(1);
/// How long journalctl may take to exit after its output has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of an entry's JSON above which its long fields are truncated.
const MAX_ENTRY_BYTES: usize = 64 << 20;
/// The versions in which `--follow` implies `--boot`, even after `--boot=all`. Only `--merge` prevents that.
const FOLLOWS_ONE_BOOT: std::ops::RangeInclusive<u32> = 250..=257;
/// The failed attempts to read earlier boots after which the current one is followed anyway.
const MAX_BACKLOG_FAILURES: u32 = 5;

type Matches = BTreeMap<String, BTreeSet<String>>;

fn yes() -> bool {
    true
}

fn batch_size() -> usize {
    16
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    #[serde(default)]
    since_now: bool,
    #[serde(default = "yes")]
    current_boot_only: bool,
    #[serde(default)]
    include_units: Vec<String>,
    #[serde(default)]
    exclude_units: Vec<String>,
    #[serde(default)]
    include_matches: Matches,
    #[serde(default)]
    exclude_matches: Matches,
    data_dir: Option<PathBuf>,
    #[serde(default)]
    extra_args: Vec<String>,
    #[serde(default = "batch_size")]
    batch_size: usize,
    journalctl_path: Option<PathBuf>,
    journal_directory: Option<PathBuf>,
    journal_namespace: Option<String>,
    /// Applied by the pipeline.
    #[serde(default, rename = "acknowledgements")]
    _acknowledgements: Acknowledgements,
    #[serde(default)]
    remap_priority: bool,
    #[serde(default)]
    log_namespace: Option<bool>,
    #[serde(default)]
    emit_cursor: bool,
}

/// Returns the catalog entry.
pub fn entry() -> Entry<dyn SourceConfig> {
    Entry::source::<Config>("journald", "Follows the systemd journal")
}

const UNIT_TYPES: &str = "service socket target device mount automount swap timer path slice scope";

fn with_units(matches: &Matches, units: &[String]) -> Matches {
    let mut all = matches.clone();
    for unit in units {
        // As for `journalctl -u`, the dot of `php8.2-fpm` does not start a unit type.
        let suffix = unit.rsplit_once('.').map(|(_, suffix)| suffix);
        let unit = if UNIT_TYPES.split(' ').any(|known| Some(known) == suffix) {
            unit.clone()
        } else {
            format!("{unit}.service")
        };
        all.entry("_SYSTEMD_UNIT".to_owned()).or_default().insert(unit);
    }
    all
}

impl SourceConfig for Config {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort::default_of(EventKind::Log)]
    }

    fn checkpoint_file(&self, id: &str, globals: &Globals) -> Option<PathBuf> {
        let data_dir = self.data_dir.as_ref().unwrap_or(&globals.data_dir);
        Some(data_dir.join(id).join(CURSOR_FILE))
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move {
            legacy_namespace(self.log_namespace)?;
            if let Some(unit) = self.include_units.iter().find(|u| self.exclude_units.contains(u)) {
                let text = format!("the unit `{unit}` is both included and excluded");
                return Err(BuildError::at("exclude_units", text));
            }
            let include = with_units(&self.include_matches, &self.include_units);
            let exclude = with_units(&self.exclude_matches, &self.exclude_units);
            for (name, values) in &include {
                if let Some(v) = exclude.get(name).and_then(|e| e.intersection(values).next()) {
                    let text = format!("`{name}` = `{v}` is both included and excluded");
                    return Err(BuildError::at("exclude_matches", text));
                }
            }
            let dir = self.data_dir.as_ref().unwrap_or(&cx.globals.data_dir).join(&*cx.id);
            qd_os::private::create_dir_all(&dir)
                .map_err(|e| BuildError::at("data_dir", format!("cannot create {}: {e}", dir.display())))?;
            let program = self.journalctl_path.clone().unwrap_or_else(|| "journalctl".into());
            let version = systemd_version(&program).await?;
            Ok(Box::new(Journal {
                received: SourceReporter::new(&cx, "journald"),
                config: self.clone(),
                include,
                exclude,
                cursors: Arc::new(Cursors::open(&dir.join(CURSOR_FILE))?),
                program,
                version,
                since: "2000-01-01".to_owned(),
                cx,
            }) as Box<dyn Source>)
        })
    }
}

async fn systemd_version(program: &Path) -> Result<u32, BuildError> {
    let output = Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .output()
        .await;
    let output = output.map_err(|e| {
        let text = format!("cannot run {}: {e}; is systemd installed?", program.display());
        BuildError::at("journalctl_path", text)
    })?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.split_whitespace()
        .nth(1)
        .and_then(|v| v.parse().ok())
        .ok_or_else(|| {
            let shown: String = text.chars().take(40).collect();
            BuildError::at(
                "journalctl_path",
                format!("cannot parse the systemd version from `{shown}`"),
            )
        })
}

struct Journal {
    config: Config,
    cx: Context,
    received: SourceReporter,
    include: Matches,
    exclude: Matches,
    cursors: Arc<Cursors>,
    program: PathBuf,
    version: u32,
    /// The value of `--since` while there is no cursor.
    since: String,
}

/// A parsed journal entry.
struct Record {
    fields: BTreeMap<String, String>,
    cursor: Option<String>,
}

/// What one run of journalctl reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    /// The existing entries of all boots.
    Backlog,
    /// Existing and new entries.
    Follow,
}

/// The state of reading, which outlasts a run of journalctl.
struct ReadState {
    /// The end of what was sent, so that restarting journalctl repeats nothing.
    sent: Option<Position>,
    /// Whether no entry was read in this run of journalctl.
    is_first_entry: bool,
    /// Whether this run should begin with the entry of `sent`. It does not if it is limited to a later boot.
    expects_sent_entry: bool,
}

impl Source for Journal {
    fn run(
        mut self: Box<Self>,
        out: SourceOut,
        mut shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            if self.config.since_now && self.cursors.position().is_none() {
                let path = self.cursors.path.with_file_name(START_FILE);
                self.since = blocking(|| checkpoint::first_start(&path)).map_err(|error| {
                    ComponentError::new(format!("cannot store the start time in {}: {error}", path.display()))
                })?;
            }
            let _pipeline_closed = self.read_until_shutdown(&out, &mut shutdown).await;
            self.cursors.end();
            self.save().await;
            Ok(())
        })
    }
}

async fn end(child: &mut Child) {
    if let Some(pid) = child.id().and_then(qd_os::process::to_pid) {
        let _gone = kill_process(pid, Signal::TERM);
    }
    if tokio::time::timeout(BACKOFF, child.wait()).await.is_err() {
        let _gone = child.kill().await;
    }
}

impl Journal {
    async fn read_until_shutdown(&self, out: &SourceOut, shutdown: &mut Shutdown) -> Result<(), PipelineClosed> {
        let mut state = ReadState {
            sent: self.cursors.position(),
            is_first_entry: true,
            expects_sent_entry: true,
        };
        let mut backlog_failures = 0;
        // A local journal gets no new boot while this process runs, so its backlog is read once.
        let mut pass = if self.needs_backlog_pass(state.sent.as_ref()) {
            Pass::Backlog
        } else {
            Pass::Follow
        };
        while !shutdown.is_set() {
            let has_succeeded = self.run_journalctl(pass, &mut state, out, shutdown).await?;
            if shutdown.is_set() {
                break;
            }
            if pass == Pass::Backlog {
                backlog_failures += u32::from(!has_succeeded);
                if backlog_failures == MAX_BACKLOG_FAILURES {
                    let text = "cannot read the existing entries; those of earlier boots are skipped".to_owned();
                    self.received.error("reader_failed", text);
                }
                if has_succeeded || backlog_failures == MAX_BACKLOG_FAILURES {
                    pass = Pass::Follow;
                    state.expects_sent_entry = false;
                    continue;
                }
            }
            self.received
                .say(Severity::Warn, "journalctl exited; restarting it".to_owned());
            tokio::select! {
                () = tokio::time::sleep(BACKOFF) => {}
                () = shutdown.wait() => {}
            }
        }
        Ok(())
    }

    /// Sends the entries of one run of journalctl. Returns whether it exited successfully.
    async fn run_journalctl(
        &self,
        pass: Pass,
        state: &mut ReadState,
        out: &SourceOut,
        shutdown: &mut Shutdown,
    ) -> Result<bool, PipelineClosed> {
        let mut child = match blocking(|| self.command(pass, state.sent.as_ref()).spawn()) {
            Ok(child) => child,
            Err(error) => {
                let text = format!("cannot run {}: {error}", self.program.display());
                self.received.error("command_failed", text);
                return Ok(false);
            }
        };
        state.is_first_entry = true;
        let read = self.read_output(&mut child, state, out, shutdown).await;
        let mut has_succeeded = false;
        if read.is_ok() {
            // journalctl closes its output before it exits, so a signal now could make it look failed.
            has_succeeded = tokio::select! {
                status = tokio::time::timeout(EXIT_TIMEOUT, child.wait()) => {
                    matches!(status, Ok(Ok(status)) if status.success())
                }
                () = shutdown.wait() => false,
            };
        }
        end(&mut child).await;
        read.map(|()| has_succeeded)
    }

    /// Returns whether entries of other boots than the current one are wanted.
    fn spans_boots(&self, position: Option<&Position>) -> bool {
        position.is_some() || !self.config.current_boot_only
    }

    /// Returns whether `--merge` has no effect but to follow all boots. Without a directory it would add the journals of
    /// other machines, and journalctl refuses it together with a boot.
    fn can_merge(&self) -> bool {
        let selects_boot = |argument: &String| {
            ["-b", "--boot", "-k", "--dmesg"]
                .iter()
                .any(|flag| argument.starts_with(flag))
        };
        self.config.journal_directory.is_some() && !self.config.extra_args.iter().any(selects_boot)
    }

    fn needs_backlog_pass(&self, position: Option<&Position>) -> bool {
        let has_backlog = position.is_some() || !self.config.since_now;
        let follows_one_boot = FOLLOWS_ONE_BOOT.contains(&self.version) && !self.can_merge();
        has_backlog && follows_one_boot && self.spans_boots(position)
    }

    fn boot_arguments(&self, position: Option<&Position>) -> &'static [&'static str] {
        let is_older = self.version < *FOLLOWS_ONE_BOOT.start();
        match (self.spans_boots(position), is_older) {
            (false, true) => &["--boot"],
            (false, false) | (true, true) => &[],
            (true, false) if !FOLLOWS_ONE_BOOT.contains(&self.version) => &["--boot=all"],
            // Before 254, `--merge` alone conflicts with the implied `--boot`.
            (true, false) if self.can_merge() => &["--merge", "--boot=all"],
            (true, false) => &[],
        }
    }

    fn command(&self, pass: Pass, position: Option<&Position>) -> Command {
        let c = &self.config;
        let mut command = Command::new(&self.program);
        match pass {
            Pass::Backlog => command.args(["--all", "--output=json"]),
            // Without `--no-tail`, journalctl prints ten entries after a cursor, and the rest only when the journal changes.
            Pass::Follow => command
                .args(["--follow", "--all", "--show-cursor", "--output=json", "--no-tail"])
                .args(self.boot_arguments(position)),
        };
        if let Some(dir) = &c.journal_directory {
            command.arg(format!("--directory={}", dir.display()));
        }
        if let Some(namespace) = &c.journal_namespace {
            command.arg(format!("--namespace={namespace}"));
        }
        command.arg(match position {
            // In older versions, `--after-cursor` skips an entry even if the cursor's own is vacuumed or filtered out.
            Some(position) => format!("--cursor={}", position.cursor()),
            None => format!("--since={}", self.since),
        });
        command
            .args(&c.extra_args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    async fn save(&self) {
        let cursors = self.cursors.clone();
        let saved = tokio::task::spawn_blocking(move || cursors.save()).await;
        if let Ok(Err(e)) = saved {
            let text = format!("cannot save the cursor to {}: {e}", self.cursors.path.display());
            self.received.error("writer_failed", text);
        }
    }

    /// Reads journalctl's output until it ends.
    async fn read_output(
        &self,
        child: &mut Child,
        state: &mut ReadState,
        out: &SourceOut,
        shutdown: &mut Shutdown,
    ) -> Result<(), PipelineClosed> {
        let (Some(mut stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
            return Ok(());
        };
        let log = self.received.clone();
        // It ends with journalctl, whose last message may come after the end of its output.
        tokio::spawn(async move {
            let mut lines = BufReader::new(stderr).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                if !line.trim().is_empty() {
                    log.say(Severity::Warn, format!("journalctl: {}", line.trim()));
                }
            }
        });
        let mut input = BytesMut::new();
        let mut oversized: Option<FieldTruncator> = None;
        let mut last_save = tokio::time::Instant::now();
        let most = self.config.batch_size.clamp(1, MAX_BATCH_EVENTS);
        let mut batch: Vec<LogEvent> = Vec::new();
        let mut cursor: Option<String> = None;
        let mut linger: Option<tokio::time::Instant> = None;
        loop {
            while let Some(end) = memchr(b'\n', &input) {
                let line = input.split_to(end + 1);
                let line = line.get(..end).unwrap_or_default();
                let truncated = oversized.take().map(|entry| self.finish_oversized(entry, line));
                let line = truncated.as_ref().map_or(line, String::as_bytes);
                self.take(line, state, &mut batch, &mut cursor);
                if batch.len() >= most {
                    self.send(&mut batch, &mut cursor, state, out).await?;
                    linger = None;
                }
            }
            if oversized.is_some() || input.len() > MAX_ENTRY_BYTES {
                oversized.get_or_insert_default().feed(&input);
                input.clear();
            }
            if batch.is_empty() && cursor.is_some() {
                // All entries were filtered out, but the cursor must still advance.
                self.send(&mut batch, &mut cursor, state, out).await?;
            }
            if !batch.is_empty() && linger.is_none() {
                linger = Some(tokio::time::Instant::now() + LINGER);
            }
            if last_save.elapsed() >= BACKOFF {
                self.save().await;
                last_save = tokio::time::Instant::now();
            }
            let wake = linger.unwrap_or_else(|| tokio::time::Instant::now() + BACKOFF);
            input.reserve(16 * 1024);
            tokio::select! {
                read = stdout.read_buf(&mut input) => match read {
                    Ok(0) => break,
                    Ok(n) => self.received.bytes(n),
                    Err(e) => {
                        self.received.error("reader_failed", format!("cannot read journalctl's output: {e}"));
                        break;
                    }
                },
                () = tokio::time::sleep_until(wake) => {
                    if linger.take().is_some() {
                        self.send(&mut batch, &mut cursor, state, out).await?;
                    }
                }
                () = shutdown.wait() => break,
            }
        }
        self.send(&mut batch, &mut cursor, state, out).await?;
        Ok(())
    }

    /// Counts an oversized entry that ends with `rest`, and returns its truncated JSON.
    fn finish_oversized(&self, mut entry: FieldTruncator, rest: &[u8]) -> String {
        self.received.telemetry().truncated(1);
        let text = format!("truncated a journal entry longer than {MAX_ENTRY_BYTES} bytes");
        self.received.say(Severity::Warn, text);
        entry.feed(rest);
        entry.finish()
    }

    async fn send(
        &self,
        batch: &mut Vec<LogEvent>,
        cursor: &mut Option<String>,
        state: &mut ReadState,
        out: &SourceOut,
    ) -> Result<(), PipelineClosed> {
        let Some(cursor) = cursor.take() else {
            return Ok(());
        };
        let token = self.cursors.token(&self.cx.aborted, cursor.clone());
        if state.sent.replace(Position::After(cursor)).is_none() {
            // The starting point must be on disk before a blocked sink can hold up this task.
            self.save().await;
        }
        let mut logs = LogBatch::events(std::mem::take(batch));
        logs.finalizers = Finalizers::one(token);
        self.received.events(logs.len(), logs.size());
        out.send(Batch::Logs(logs)).await
    }

    /// Examines the first entry of a run of journalctl. Returns whether it was sent before.
    fn is_repeated(&self, cursor: &str, state: &ReadState) -> bool {
        let Some(position) = &state.sent else {
            self.cursors.start_at(cursor);
            return false;
        };
        if position.is_entry(cursor) {
            return matches!(position, Position::After(_));
        }
        let missing = position.entries_before(cursor);
        if state.expects_sent_entry && missing != Some(0) {
            let text = "the checkpoint's entry is no longer in the journal";
            // The sequence numbers also count entries that would have been filtered out.
            let is_unfiltered = self.include.is_empty() && self.exclude.is_empty() && self.config.extra_args.is_empty();
            match missing.filter(|_| is_unfiltered) {
                Some(count) => self
                    .received
                    .lost(count, format!("{text}; {count} unread entries were removed")),
                None => self
                    .received
                    .error("reader_failed", format!("{text}; unread entries may have been removed")),
            }
        }
        false
    }

    fn take(&self, line: &[u8], state: &mut ReadState, batch: &mut Vec<LogEvent>, cursor: &mut Option<String>) {
        if line.is_empty() {
            return;
        }
        match record(line) {
            Ok(record) => {
                if let Some(own) = &record.cursor {
                    if std::mem::take(&mut state.is_first_entry) && self.is_repeated(own, state) {
                        return;
                    }
                    cursor.clone_from(&record.cursor);
                }
                let matches = |m: &Matches| {
                    m.iter()
                        .any(|(k, vs)| record.fields.get(k).is_some_and(|v| vs.contains(v)))
                };
                let wanted = (self.include.is_empty() || matches(&self.include)) && !matches(&self.exclude);
                if wanted {
                    batch.push(self.event(record));
                }
            }
            Err(e) => {
                self.received.telemetry().error("parser_failed", "processing");
                self.received.lost(1, format!("cannot parse journal entry: {e}"));
            }
        }
    }

    fn event(&self, record: Record) -> LogEvent {
        let schema: &LogSchema = &self.cx.globals.log_schema;
        let mut fields = record.fields;
        if self.config.emit_cursor
            && let Some(cursor) = record.cursor
        {
            fields.insert("__CURSOR".to_owned(), cursor);
        }
        if self.config.remap_priority
            && let Some(p) = fields.get_mut("PRIORITY")
        {
            let names = ["EMERG", "ALERT", "CRIT", "ERR", "WARNING", "NOTICE", "INFO", "DEBUG"];
            let name = p
                .parse::<usize>()
                .ok()
                .map(|n| names.get(n).copied().unwrap_or("UNKNOWN"));
            if let Some(name) = name {
                *p = name.to_owned();
            }
        }
        let message = fields.remove("MESSAGE");
        let host = fields.remove("_HOSTNAME");
        let micros = fields
            .get("_SOURCE_REALTIME_TIMESTAMP")
            .or_else(|| fields.get("__REALTIME_TIMESTAMP"))
            .and_then(|t| t.parse::<i64>().ok());
        let mut value = Value::Object(Default::default());
        for (k, v) in fields {
            value.insert(&OwnedValuePath::single_field(&k), Value::from(v));
        }
        if let Some(m) = message {
            value.insert(&schema.message_key, Value::from(m));
        }
        if let (Some(path), Some(h)) = (&schema.host_key, host) {
            value.insert(path, Value::from(h));
        }
        if let (Some(path), Some(t)) = (
            &schema.timestamp_key,
            micros.and_then(DateTime::<Utc>::from_timestamp_micros),
        ) {
            value.insert(path, Value::Timestamp(t));
        }
        if let Some(path) = &schema.source_type_key {
            value.insert(path, Value::from("journald"));
        }
        LogEvent::new(value)
    }
}

/// Parses one line of journalctl's JSON. Values are strings, or byte arrays if they are not UTF-8.
fn record(line: &[u8]) -> Result<Record, String> {
    let text = String::from_utf8_lossy(line);
    let parsed: serde_json::Map<String, serde_json::Value> = serde_json::from_str(&text).map_err(|e| e.to_string())?;
    let mut fields = BTreeMap::new();
    for (name, value) in parsed {
        let text = match value {
            serde_json::Value::String(text) => Some(text),
            // As in Vector, the values of a repeated field stay a list.
            serde_json::Value::Array(ref items) if !items.iter().all(serde_json::Value::is_u64) => {
                Some(value.to_string())
            }
            _ => field_text(&value).map(String::from),
        };
        fields.extend(text.map(|text| (name, text)));
    }
    let cursor = fields.remove("__CURSOR");
    Ok(Record { fields, cursor })
}

#[cfg(test)]
mod unit_name_tests {
    use super::*;

    #[test]
    fn only_a_unit_type_counts_as_a_suffix() {
        let units = ["php8.2-fpm", "ntpd", "backup.timer", "a.b.service"].map(str::to_owned);
        let mut names = Vec::from_iter(with_units(&Matches::default(), &units)["_SYSTEMD_UNIT"].iter().cloned());
        names.sort();
        assert_eq!(
            names,
            ["a.b.service", "backup.timer", "ntpd.service", "php8.2-fpm.service"]
        );
    }
}
