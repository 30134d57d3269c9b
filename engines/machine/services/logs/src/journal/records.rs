//! Turns the records that journalctl prints into entries, each with its writer.

use std::collections::{BTreeMap, BTreeSet};

use qd_core::Timestamp;
use qd_host_model::container_id;
use qd_logs_entry::{ScannedEntry, Scanner};
use qd_logs_source::journal::field_text;
use serde_json::Value;

/// The origin of an entry of the journal.
///
/// Any program can send the fields that lack an underscore, so they are believed only from their rightful sender.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct JournalWriter {
    /// The unit that wrote it, or that systemd wrote it about.
    pub unit: Option<String>,
    /// The container, if Docker's journald driver passed it on.
    pub container_id: Option<String>,
    /// The container, if Docker or Podman passed it on.
    pub container_name: Option<String>,
    /// The syslog identifier.
    pub identifier: Option<String>,
    /// Whether systemd wrote it.
    pub is_manager: bool,
    /// The process.
    pub pid: Option<u32>,
}

impl JournalWriter {
    fn new(record: &Value) -> Self {
        let field = |name: &str| record[name].as_str().map(str::to_owned);
        let is_from = |program: &str| record["_UID"] == "0" && record["_COMM"] == program;
        let is_init = record["_PID"] == "1";
        let is_forged = |name: &String| {
            name == "kernel" && record["_TRANSPORT"] != "kernel" || container_id(name) == Some(name.as_str())
        };
        Self {
            unit: field(if is_init { "UNIT" } else { "_SYSTEMD_UNIT" }),
            container_id: record["CONTAINER_ID_FULL"]
                .as_str()
                .filter(|_| is_from("dockerd"))
                .and_then(container_id)
                .map(str::to_owned),
            container_name: field("CONTAINER_NAME").filter(|_| is_from("dockerd") || is_from("conmon")),
            identifier: field("SYSLOG_IDENTIFIER").filter(|name| !is_forged(name)),
            is_manager: is_init && record["SYSLOG_IDENTIFIER"] == "systemd",
            pid: record["_PID"].as_str().and_then(|pid| pid.parse().ok()),
        }
    }

    /// Returns the writer of an entry, or `None` if it is not from the journal.
    #[must_use]
    pub fn from_entry(entry: &ScannedEntry<'_>) -> Option<Self> {
        let first = entry.raw().split(|byte| *byte == b'\n').next()?;
        let record: Value = serde_json::from_slice(first).ok()?;
        record["__REALTIME_TIMESTAMP"].is_string().then(|| Self::new(&record))
    }

    /// Returns its unit if that is one service. A user's manager holds many unrelated programs.
    #[must_use]
    pub fn service(&self) -> Option<&str> {
        let unit = self.unit.as_deref();
        unit.filter(|unit| unit.ends_with(".service") && !unit.starts_with("user@"))
    }

    /// Returns the name of the container or service, or else the identifier.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        (self.container_name.as_deref().or(self.service())).or(self.identifier.as_deref())
    }
}

struct Record {
    writer: JournalWriter,
    /// The JSON, with its line end.
    line: String,
    /// Whether its message starts with white space, as the frames of a stack trace do.
    is_indented: bool,
    /// Whether it is a frame of Java or Node.js that has the default priority of `logger` or `syslog()`.
    is_piped_frame: bool,
}

impl Record {
    fn parse(line: &str) -> Option<Self> {
        let fields: Value = serde_json::from_str(line).ok().filter(Value::is_object)?;
        let message = field_text(&fields["MESSAGE"]).unwrap_or_default();
        let is_indented = message.starts_with([' ', '\t']);
        let is_frame = message.trim_start().starts_with("at ");
        let mut record = Self {
            writer: JournalWriter::new(&fields),
            line: format!("{line}\n"),
            is_indented,
            is_piped_frame: is_indented && is_frame && has_default_priority(&fields),
        };
        // Runtimes give all of standard error the priority of an error.
        if record.writer.container_id.is_some() || record.writer.container_name.is_some() {
            record.line = as_standard_output(fields);
        }
        Some(record)
    }
}

fn has_default_priority(fields: &Value) -> bool {
    fields["_TRANSPORT"] == "syslog" && (fields["PRIORITY"] == "5" || fields["PRIORITY"] == "6")
}

/// Returns a record as a line whose level is the one in its message.
fn as_standard_output(mut fields: Value) -> String {
    fields["PRIORITY"] = "6".into();
    fields["_TRANSPORT"] = "stdout".into();
    format!("{fields}\n")
}

/// Drops the priority of the writers whose stack traces show that their output is only piped into syslog.
fn restore_piped_output(records: &mut [Record]) {
    let frames = records.iter().filter(|record| record.is_piped_frame);
    let piped = BTreeSet::from_iter(frames.map(|record| record.writer.clone()));
    for record in records.iter_mut().filter(|record| piped.contains(&record.writer)) {
        if let Some(fields) = serde_json::from_str(&record.line).ok().filter(has_default_priority) {
            record.line = as_standard_output(fields);
        }
    }
}

fn join<'a>(records: &[Record], positions: impl IntoIterator<Item = &'a usize>) -> String {
    positions.into_iter().map(|at| records[*at].line.as_str()).collect()
}

fn record_count(entry: &ScannedEntry<'_>) -> usize {
    entry.raw().split(|byte| *byte == b'\n').count()
}

/// Returns the positions of the records in an order in which the lines of each stack trace follow its first line.
fn trace_order(records: &[Record], now: Timestamp) -> Vec<usize> {
    let mut by_writer = BTreeMap::<_, Vec<_>>::new();
    for (position, record) in records.iter().enumerate() {
        by_writer.entry(&record.writer).or_default().push(position);
    }
    let mut first_line = Vec::from_iter(0..records.len());
    let may_have_trace = |own: &&Vec<usize>| own.iter().any(|at| records[*at].is_indented);
    for own in by_writer.values().filter(may_have_trace) {
        let text = join(records, own);
        let mut rest = own.as_slice();
        Scanner::new(text.as_bytes(), now).scan(text.as_bytes(), &mut |entry| {
            let (lines, later) = rest.split_at(record_count(entry).min(rest.len()));
            lines.iter().for_each(|at| first_line[*at] = lines[0]);
            rest = later;
        });
    }
    let mut order = Vec::from_iter(0..records.len());
    order.sort_by_key(|at| first_line[*at]);
    order
}

/// Passes each entry in the output of `journalctl --output=json`, in order.
///
/// The journal stores each line of a stack trace as a record. They become one entry, even if other processes wrote
/// between them.
pub fn scan_journal(output: &[u8], now: Timestamp, each: &mut dyn FnMut(&JournalWriter, &ScannedEntry<'_>)) {
    let mut output = output.to_vec();
    crate::fragments::mask(&[], &mut output);
    let mut records = Vec::from_iter(String::from_utf8_lossy(&output).lines().filter_map(Record::parse));
    if records.is_empty() {
        return;
    }
    restore_piped_output(&mut records);
    let order = trace_order(&records, now);
    let text = join(&records, &order);
    let mut scanner = Scanner::new(text.as_bytes(), now);
    // All containers of a runtime have its pid, so only a separate scan keeps their lines apart.
    let mut rest = text.as_bytes();
    for run in order.chunk_by(|a, b| records[*a].writer == records[*b].writer) {
        let (own, later) = rest.split_at(run.iter().map(|at| records[*at].line.len()).sum());
        scanner.scan(own, &mut |entry| each(&records[run[0]].writer, entry));
        rest = later;
    }
}

#[cfg(test)]
mod tests {
    use qd_core::Severity;
    use serde_json::json;

    use super::*;

    fn scan(records: impl IntoIterator<Item = Value>) -> Vec<(JournalWriter, String, Option<Severity>)> {
        let line = |mut record: Value| {
            record["__CURSOR"] = "s=1".into();
            record["__REALTIME_TIMESTAMP"] = "1700000000000000".into();
            format!("{record}\n")
        };
        let output = String::from_iter(records.into_iter().map(line));
        let mut found = Vec::new();
        scan_journal(output.as_bytes(), Timestamp(0), &mut |writer, entry| {
            found.push((writer.clone(), entry.message(), entry.level()));
        });
        found
    }

    #[test]
    fn a_stack_trace_is_one_entry_although_other_workers_write_meanwhile() {
        let python = [
            "[2023-11-14 22:13:20,000: ERROR/ForkPoolWorker-1] Task shop.mail raised unexpected",
            "Traceback (most recent call last):",
            "  File \"/srv/shop/tasks.py\", line 12, in mail",
            "    send(order)",
            "KeyError: 'address'",
        ];
        let java = [
            "SEVERE: Servlet.service() for servlet [shop] threw exception",
            "java.lang.IllegalStateException: no connection",
            "\tat shop.Cart.load(Cart.java:12)",
            "Caused by: java.net.ConnectException: Connection refused",
            "\tat shop.Pool.open(Pool.java:3)",
        ];
        for (trace, transport, priority) in [
            (python, "stdout", "6"),
            (python, "syslog", "3"),
            (java, "stdout", "6"),
            (java, "syslog", "3"),
            (java, "syslog", "5"),
        ] {
            let record = |pid: &str, message: &str| {
                json!({
                    "_SYSTEMD_UNIT": "shop.service", "_TRANSPORT": transport, "PRIORITY": priority, "_PID": pid,
                    "MESSAGE": message,
                })
            };
            let found = scan(trace.iter().flat_map(|line| [record("7", line), record("8", "served")]));
            let pids = Vec::from_iter(found.iter().filter_map(|(writer, ..)| writer.pid));
            assert_eq!(pids, [7, 8, 8, 8, 8, 8], "{transport}: {found:?}");
            assert_eq!(found[0].2, Some(Severity::Error), "{found:?}");
            assert!(found[0].1.ends_with(trace[4].trim()), "{found:?}");
        }
    }

    #[test]
    fn only_a_runtime_can_attribute_a_line_to_a_container() {
        let id = "a".repeat(64);
        for (uid, name, level) in [
            ("0", "web", Severity::Info),
            ("1000", "docker.service", Severity::Error),
        ] {
            let found = scan([json!({
                "MESSAGE": "ready", "PRIORITY": "3", "_COMM": "dockerd", "_UID": uid, "_SYSTEMD_UNIT": "docker.service",
                "CONTAINER_ID_FULL": id, "CONTAINER_NAME": "web",
            })]);
            let (writer, _, found_level) = &found[0];
            assert_eq!((writer.name(), *found_level), (Some(name), Some(level)));
            assert_eq!(writer.container_id.is_some(), uid == "0");
        }
    }
}
