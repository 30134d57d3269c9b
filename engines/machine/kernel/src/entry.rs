//! Lines and entries, and their forms as filter input, JSON and records.

use std::time::Duration;

use qd_core::filter::FieldType;
use qd_core::{Bytes, Fields, Instant, Record, Schema, Severity, SourceId, Timestamp, ValueRef};
use serde_json::{Value, json};

use crate::Report;

/// The fields of a report in filters and records.
const REPORT_FIELDS: [(&str, FieldType, &str); 13] = [
    (
        "kind",
        FieldType::Keyword,
        "the type of report, such as oops, oom, hung-task or rust-panic",
    ),
    ("cause", FieldType::Text, "what happened"),
    (
        "task",
        FieldType::Keyword,
        "the affected task, or the OOM killer's victim",
    ),
    ("pid", FieldType::Number, "the pid of that task"),
    ("cpu", FieldType::Number, "the CPU on which it happened"),
    ("function", FieldType::Text, "the blamed function"),
    ("module", FieldType::Keyword, "the module of the blamed function"),
    ("location", FieldType::Text, "the source file and line"),
    ("cgroup", FieldType::Keyword, "the cgroup of the OOM killer's victim"),
    (
        "rss",
        FieldType::Bytes,
        "the resident memory of the OOM killer's victim",
    ),
    ("device", FieldType::Keyword, "the failing device or file server"),
    ("table", FieldType::Keyword, "the table that is full"),
    ("complete", FieldType::Bool, "false for a report that was cut"),
];

/// The names of all kinds of report.
const REPORT_KINDS: &str = "oops bug warning gpf panic oom hung-task soft-lockup hard-lockup rcu-stall kasan ubsan \
                            rust-panic segfault backtrace hardware filesystem table-full";

/// One line of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Line {
    /// The original text before the message, such as a timestamp.
    pub prefix: String,
    /// The message. It may contain control characters, but no line break.
    pub text: String,
    /// The syslog level, from 0 (emergency) to 7 (debug).
    pub level: Option<u8>,
    /// The time since boot.
    pub uptime: Option<Duration>,
    /// The wall-clock time.
    pub time: Option<Timestamp>,
    /// The thread (`T12`) or CPU (`C0`) that logged it.
    pub caller: Option<String>,
    /// The machine, in a syslog file.
    pub host: Option<String>,
    /// The dictionary of a `/dev/kmsg` record.
    pub properties: Vec<(String, String)>,
    /// False if the line is known to come from a process. Such a line is never part of a report.
    pub is_from_kernel: bool,
}

impl Line {
    /// Creates a kernel message without a timestamp.
    pub fn from_text(text: impl Into<String>) -> Line {
        Line {
            text: text.into(),
            is_from_kernel: true,
            ..Line::default()
        }
    }

    /// Returns the line with its prefix.
    pub fn original(&self) -> String {
        format!("{}{}", self.prefix, self.text)
    }

    /// Returns its approximate size in memory.
    pub(crate) fn size(&self) -> usize {
        let properties: usize = self.properties.iter().map(|(key, value)| key.len() + value.len()).sum();
        size_of::<Line>() + self.prefix.len() + self.text.len() + properties
    }
}

/// A plain line, a gap, or a report with all its lines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The position in the log, from 1.
    pub id: u64,
    /// The fields of a report.
    pub report: Option<Box<Report>>,
    /// The number of messages that are missing here.
    pub lost: Option<u64>,
    /// Never empty.
    lines: Vec<Line>,
    summary: Option<String>,
}

impl Entry {
    pub(crate) fn new(id: u64, lines: Vec<Line>, report: Option<Box<Report>>, lost: Option<u64>) -> Entry {
        Entry {
            id,
            summary: report.as_ref().map(|report| report.summary()),
            report,
            lost,
            lines,
        }
    }

    /// Returns the fields for filters.
    pub fn schema() -> Schema {
        let schema = Schema::empty()
            .with("time", FieldType::Time, "the wall-clock time")
            .with("uptime", FieldType::Duration, "the time since boot")
            .with("level", FieldType::Severity, "the severity")
            .with("message", FieldType::Text, "the line, or a report's summary");
        add_report_fields(schema)
            .with_process_name("task")
            .with_values("kind", REPORT_KINDS.split(' '))
            .with_text_search(qd_core::filter::TextSearch::Always)
    }

    /// Returns the original lines.
    pub fn lines(&self) -> &[Line] {
        &self.lines
    }

    /// Returns the text of a plain line, or the summary of a report.
    pub fn message(&self) -> &str {
        self.summary
            .as_deref()
            .or_else(|| Some(&self.lines.first()?.text))
            .unwrap_or_default()
    }

    /// Returns the wall-clock time of the first line.
    pub fn wall_time(&self) -> Option<Timestamp> {
        self.lines.first()?.time
    }

    /// Returns the first line's time since boot.
    pub fn uptime(&self) -> Option<Duration> {
        self.lines.first()?.uptime
    }

    /// Returns the severity. It is unknown for a plain line of a log without levels.
    pub fn severity(&self) -> Option<Severity> {
        if let Some(report) = &self.report {
            return Some(report.severity());
        }
        Some(match self.lost.map(|_| 4).or(self.lines.first()?.level)? {
            0..=2 => Severity::Fatal,
            3 => Severity::Error,
            4 => Severity::Warn,
            5 | 6 => Severity::Info,
            _ => Severity::Debug,
        })
    }

    pub(crate) fn size(&self) -> usize {
        // A report's frames repeat most of its text.
        let copies = if self.report.is_some() { 2 } else { 1 };
        size_of::<Entry>() + copies * self.lines.iter().map(Line::size).sum::<usize>()
    }

    /// Returns the entry as a JSON object. Unknown values are null, and so is the `kind` of a plain line.
    pub fn to_json(&self) -> Value {
        let mut object = json!({
            "time": self.wall_time().map(|time| time.to_string()),
            "uptime": self.uptime().map(|uptime| uptime.as_micros() as f64 / 1e6),
            "level": self.severity(),
            "kind": self.report.as_ref().map(|report| report.kind.as_str()),
            "message": self.message(),
        });
        let mut extra = Vec::from_iter(self.lost.map(|lost| ("lost", json!(lost))));
        if let Some(line) = self.lines.first() {
            extra.extend(line.host.as_ref().map(|host| ("host", json!(host))));
            let properties = line.properties.iter().map(|(key, value)| (key.clone(), json!(value)));
            extra.extend((!line.properties.is_empty()).then(|| ("properties", Value::Object(properties.collect()))));
        }
        if let Some(report) = &self.report {
            extra.extend([
                ("cause", json!(report.cause)),
                ("location", json!(report.location)),
                ("task", json!(report.task)),
                ("pid", json!(report.pid)),
                ("cpu", json!(report.cpu)),
                ("release", json!(report.release)),
                ("taint", json!(report.taint.map(crate::Taint::letters))),
                ("modules", json!(report.modules)),
                ("blamed", json!(report.blamed_frame())),
                ("frames", json!(report.frames)),
                ("oom", json!(report.oom)),
                ("fault", json!(report.fault)),
                ("device", json!(report.subject("device"))),
                ("table", json!(report.subject("table"))),
                ("fatal", json!(report.is_fatal)),
                ("complete", json!(report.is_complete)),
                ("lines", self.lines.iter().map(Line::original).collect()),
            ]);
        }
        for (key, value) in extra {
            object[key] = value;
        }
        object
    }

    /// Returns a record with the entry's message and report fields.
    pub fn to_record(&self, source: &SourceId, at: Instant) -> Record {
        let record = Record::build(source, at, self.severity().unwrap_or_default()).body(self.message());
        let fields = REPORT_FIELDS
            .iter()
            .filter_map(|(name, ..)| Some((*name, self.field(name)?.to_value())));
        fields
            .fold(record, |record, (name, value)| record.field(name, value))
            .finish()
    }
}

pub(crate) fn add_report_fields(schema: Schema) -> Schema {
    REPORT_FIELDS
        .into_iter()
        .fold(schema, |schema, (name, kind, doc)| schema.with(name, kind, doc))
}

impl Fields for Entry {
    fn field(&self, name: &str) -> Option<ValueRef<'_>> {
        let report = self.report.as_deref();
        Some(match name {
            "time" => ValueRef::Time(self.wall_time()?),
            "uptime" => ValueRef::Duration(self.uptime()?),
            "level" | "severity" => ValueRef::Severity(self.severity()?),
            "message" | "body" => ValueRef::Str(self.message()),
            "kind" => ValueRef::Str(report?.kind.as_str()),
            "cause" => ValueRef::Str(&report?.cause),
            "task" => ValueRef::Str(report?.task.as_ref()?),
            "pid" => ValueRef::Uint(report?.pid?.into()),
            "cpu" => ValueRef::Uint(report?.cpu?.into()),
            "function" => ValueRef::Str(&report?.blamed_frame()?.function),
            "module" => ValueRef::Str(report?.blamed_frame()?.module.as_ref()?),
            "location" => ValueRef::Str(report?.location.as_ref()?),
            "cgroup" => ValueRef::Str(report?.oom.as_ref()?.task_cgroup.as_ref()?),
            "rss" => ValueRef::Bytes(Bytes(report?.oom.as_ref()?.rss?)),
            "device" | "table" => ValueRef::Str(report?.subject(name)?),
            "complete" => ValueRef::Bool(report?.is_complete),
            _ => return None,
        })
    }

    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool {
        found(self.message())
            || self.report.as_ref().is_some_and(|report| {
                found(report.kind.as_str())
                    || self.lines.iter().any(|line| found(&line.text))
                    || report
                        .frames
                        .iter()
                        .any(|frame| frame.mangled.is_some() && found(&frame.function))
            })
    }
}
