//! Converts entries for the protocol, and keeps the newest ones.

use std::collections::VecDeque;

use qd_logs_view::{EntryRows, Parsed, View};
use qd_redact::{Redactor, find_known_values, texts_at};

use crate::protocol::{LogEntry, MAX_ENTRY_BYTES, MAX_ENTRY_SECRETS, clip};

/// The entries that are kept unparsed. Each holds on to a block of its log.
const MAX_UNPARSED: usize = 1024;
/// The fields that the timeline has columns for, or that only concern the transport.
const HEADER_FIELDS: [&str; 10] = [
    "time",
    "timestamp",
    "ts",
    "level",
    "severity",
    "priority",
    "facility",
    "host",
    "hostname",
    "version",
];
const MAX_CONTEXT_FIELDS: usize = 16;

/// Parses an entry. Most matches are dropped again, so this is done only for those that are sent.
pub(super) fn parse_entry(view: &View, rows: &EntryRows, source: &str, has_fields: bool) -> LogEntry {
    rows.read(source, |read| {
        let mut entry = LogEntry {
            time: read.time(),
            level: read.level(),
            source: source.to_owned(),
            text: read.text().to_owned(),
            body: match read.body() {
                "" => read.line().to_owned(),
                body if has_fields => body.to_owned(),
                body => with_context(read.line(), body, read.parsed()),
            },
            ..LogEntry::default()
        };
        entry.is_cut =
            clip(&mut entry.text, MAX_ENTRY_BYTES) | clip(&mut entry.body, MAX_ENTRY_BYTES) | rows.first().cut;
        entry.secrets = secrets(view, rows, &entry.text);
        entry.fields = (has_fields && !entry.is_cut).then(|| read.fields_json());
        // The names of nested fields repeat their parents, so they can be far longer than the line.
        let size = |fields: &serde_json::Map<_, _>| fields.keys().map(String::len).sum::<usize>();
        entry.is_cut |= entry.fields.take_if(|fields| size(fields) > MAX_ENTRY_BYTES).is_some();
        entry
    })
}

/// Returns the secrets in the text of an entry that its header, its other fragments or a service's settings reveal.
fn secrets(view: &View, rows: &EntryRows, text: &str) -> Vec<String> {
    let mut found = Vec::from_iter(rows.rows().flat_map(|row| view.context_secret_texts(row)));
    found.extend(service_secrets(text));
    // The text may have been cut.
    found.retain(|secret| text.contains(secret.as_str()));
    found.sort_unstable();
    found.dedup();
    found.truncate(MAX_ENTRY_SECRETS);
    found
}

/// Returns the secrets in a text that has a value from a service's settings.
fn service_secrets(text: &str) -> Vec<String> {
    if find_known_values(text.as_bytes()).is_empty() {
        return Vec::new();
    }
    texts_at(text, Redactor::default().with_known_values().find(text.as_bytes()))
}

/// Returns the secrets in a pattern. That is all of it if a log has a secret column, from which any word may come.
pub(super) fn pattern_secrets(view: &View, template: &str) -> Vec<String> {
    let mut found = if view.has_secret_columns() {
        vec![template.to_owned()]
    } else {
        service_secrets(template)
    };
    found.truncate(MAX_ENTRY_SECRETS);
    for secret in &mut found {
        clip(secret, super::MAX_VALUE_BYTES);
    }
    found
}

/// Returns a message with the fields that say where it comes from or what it is about.
fn with_context(text: &str, body: &str, parsed: &Parsed<'_>) -> String {
    let shown = parsed
        .fields
        .iter()
        .filter(|field| !HEADER_FIELDS.contains(&&*field.name));
    if parsed.unescaped.is_none() && !text.starts_with('{') {
        let starts = shown.filter_map(|field| Some(field.span.as_ref()?.start));
        let start = starts.fold(parsed.body.start, usize::min);
        // A field's span has neither its key nor its brackets.
        let word = text
            .get(..start)
            .and_then(|before| before.rfind(' '))
            .map_or(0, |at| at + 1);
        return text[word..].to_owned();
    }
    let pairs = shown.map(|field| (&field.name, field.value.as_ref().text()));
    let pairs = pairs.filter(|(_, value)| value != body).take(MAX_CONTEXT_FIELDS);
    pairs.fold(body.to_owned(), |line, (name, value)| format!("{line} {name}={value}"))
}

/// The last entries that were added.
pub(super) struct Newest {
    limit: usize,
    older: VecDeque<LogEntry>,
    newer: VecDeque<EntryRows>,
    pub(super) dropped: u64,
}

impl Newest {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit,
            older: VecDeque::new(),
            newer: VecDeque::new(),
            dropped: 0,
        }
    }

    pub(super) fn push(&mut self, entry: EntryRows, parse: &dyn Fn(EntryRows) -> LogEntry) {
        self.newer.push_back(entry);
        if self.older.len() + self.newer.len() > self.limit {
            self.dropped += 1;
            if self.older.pop_front().is_none() {
                self.newer.pop_front();
            }
        }
        if self.newer.len() > MAX_UNPARSED {
            self.older.extend(self.newer.pop_front().map(parse));
        }
    }

    pub(super) fn into_entries(self, parse: &dyn Fn(EntryRows) -> LogEntry) -> impl Iterator<Item = LogEntry> {
        self.older.into_iter().chain(self.newer.into_iter().map(parse))
    }
}
