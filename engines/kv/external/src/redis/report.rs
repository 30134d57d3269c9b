//! The lists that a node gives on request, with secrets redacted.

use std::time::{Duration, Instant};

use qd_redact::{MARKER, Redactor};
use qd_redis_rules::{Fields, SlowEntry};
use redis::Value;
use serde::Serialize;
use serde_json::json;

use crate::redis::{
    Address, Client,
    client::for_each,
    connection::{Connection, Request},
    error::{Error, Result},
    response::Response,
};

/// The number of a log's newest entries that are read from each node.
const MAX_LOG_ENTRIES: usize = 10_000;
/// The number that is read if those exceed the limit on a response. An entry of the slow log has at most about 5 KiB.
const MAX_LARGE_LOG_ENTRIES: usize = 2_000;

/// A list that each node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// `SLOWLOG GET`, newest first.
    SlowLog,
    /// `CLIENT LIST`, by memory.
    Clients,
    /// `INFO commandstats`, by total time.
    Commands,
    /// `INFO all`.
    Info,
    /// `CONFIG GET *`.
    Config,
    /// `LATENCY LATEST`.
    Latency,
    /// `PUBSUB CHANNELS`, by subscribers.
    Channels,
    /// `ACL LIST`.
    Users,
    /// `ACL LOG`.
    Denials,
}

/// The rows of a [`Report`].
#[derive(Debug, Default)]
pub struct Listing {
    /// Flat objects, each with the field `node`.
    pub rows: Vec<serde_json::Value>,
    /// The nodes whose rows are missing.
    pub errors: Vec<(Address, Error)>,
    /// The nodes whose log has older entries than those that were read.
    pub cuts: Vec<LogCut>,
}

/// The limit at which a node's log was cut.
#[derive(Debug, PartialEq, Eq)]
pub struct LogCut {
    node: Address,
    entries: usize,
}

impl std::fmt::Display for LogCut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "only the newest {} entries of {} were read", self.entries, self.node)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct SlowCommand {
    node: Address,
    id: u64,
    /// Seconds since the Unix epoch, by the server's clock.
    time: u64,
    microseconds: u64,
    client: String,
    client_name: String,
    /// The command and its arguments, not yet redacted.
    #[serde(skip)]
    words: Vec<String>,
}

impl SlowCommand {
    /// Returns it without its arguments, for the rules. The new name of a renamed command is a secret, and the
    /// statistics in `info` have only the original.
    pub(crate) fn into_entry(self, info: &Fields) -> SlowEntry {
        let mut entry = SlowEntry {
            time: self.time,
            duration: Duration::from_micros(self.microseconds),
            command: self.words.into_iter().next().unwrap_or_default(),
            ..SlowEntry::default()
        };
        let is_same = |name: &str| {
            name.split('|')
                .next()
                .is_some_and(|name| name.eq_ignore_ascii_case(&entry.command))
        };
        if !info.names_after("cmdstat_").any(is_same) {
            entry.command = "(unnamed)".into();
        }
        entry.client = self.client;
        entry.client_name = self.client_name;
        entry
    }
}

/// Returns whether a setting's value is a password.
#[must_use]
pub fn is_secret_setting(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.ends_with("pass") || name.ends_with("auth") || qd_redact::is_secret_name(&name)
}

/// Joins a command's words. Everything after one that introduces a secret is redacted.
fn command_text(words: &[String], redactor: &Redactor) -> String {
    let precedes_secret = |word: &String| {
        ["auth2", "setuser"].iter().any(|it| word.eq_ignore_ascii_case(it))
            || word.split(':').any(is_secret_setting)
            || qd_redact::is_secret_path(&word.replace(':', "/"))
    };
    let public = words
        .iter()
        .position(precedes_secret)
        .map_or(words.len(), |index| index + 1);
    let text = redactor.text(&words[..public].join(" ")).into_owned();
    if public < words.len() {
        format!("{text} {MARKER}")
    } else {
        text
    }
}

pub(crate) fn slow_log(connection: &mut Connection, node: &Address, count: u64) -> Result<Vec<SlowCommand>> {
    let parse = |entry: &Value| {
        let [id, time, microseconds, words, client, name, ..] = entry.items().ok()? else {
            return None;
        };
        Some(SlowCommand {
            node: node.clone(),
            id: id.number()?,
            time: time.number()?,
            microseconds: microseconds.number()?,
            client: client.text().into(),
            client_name: name.text().into(),
            words: words.items().ok()?.iter().map(|word| word.text().into()).collect(),
        })
    };
    let entries = connection.call(Request::new("SLOWLOG GET").number(count))?;
    entries
        .items()?
        .iter()
        .map(|entry| parse(entry).ok_or(Error::Protocol))
        .collect()
}

/// Builds a row from texts and numbers, each given as our name and the server's.
fn row(fields: &Fields, texts: &[(&str, &str)], numbers: &[(&str, &str)]) -> serde_json::Value {
    let texts = texts.iter().map(|(name, field)| (*name, json!(fields.get(field))));
    let whole = |field| fields.text(field).split('.').next()?.parse::<u64>().ok();
    texts
        .chain(numbers.iter().map(|(name, field)| (*name, json!(whole(field)))))
        .collect()
}

fn client_row(line: &str) -> serde_json::Value {
    let texts = [
        ("address", "addr"),
        ("name", "name"),
        ("user", "user"),
        ("command", "cmd"),
        ("flags", "flags"),
    ];
    let numbers = [
        ("id", "id"),
        ("db", "db"),
        ("age_seconds", "age"),
        ("idle_seconds", "idle"),
        ("memory_bytes", "tot-mem"),
        ("output_bytes", "omem"),
    ];
    row(&Fields::from_list(line, ' '), &texts, &numbers)
}

fn command_row(line: &str) -> Option<serde_json::Value> {
    let (name, counts) = line.strip_prefix("cmdstat_")?.split_once(':')?;
    let numbers = [
        ("calls", "calls"),
        ("microseconds", "usec"),
        ("mean_microseconds", "usec_per_call"),
        ("rejected", "rejected_calls"),
        ("failed", "failed_calls"),
    ];
    let mut row = row(&Fields::from_list(counts, ','), &[], &numbers);
    row["command"] = name.into();
    Some(row)
}

fn user_row(line: &Value) -> serde_json::Value {
    let line = line.text();
    let mut words = line.split(' ').skip(1);
    let user = words.next();
    let rules = Vec::from_iter(words.map(|rule| if rule.starts_with(['#', '>']) { MARKER } else { rule }));
    json!({"user": user, "rules": rules.join(" ")})
}

/// Reads a list. `count` limits the entries of a log.
fn read(report: Report, connection: &mut Connection, node: &Address, count: u64) -> Result<Vec<serde_json::Value>> {
    let (redactor, mut rows) = (Redactor::configured(), Vec::new());
    match report {
        Report::SlowLog => {
            for entry in slow_log(connection, node, count)? {
                let mut row = json!(entry);
                row["command"] = command_text(&entry.words, &redactor).into();
                rows.push(row);
            }
        }
        Report::Clients => rows.extend(connection.query("CLIENT LIST")?.text().lines().map(client_row)),
        Report::Commands => rows.extend(
            connection
                .query("INFO commandstats")?
                .text()
                .lines()
                .filter_map(command_row),
        ),
        Report::Info => {
            let mut section = String::new();
            for line in connection.query("INFO all")?.text().lines() {
                if let Some(heading) = line.strip_prefix("# ") {
                    section = heading.to_lowercase();
                } else if let Some((name, value)) = line.split_once(':') {
                    rows.push(json!({"section": section, "name": name, "value": redactor.text(value)}));
                }
            }
        }
        Report::Config => {
            for (name, value) in connection.call(Request::new("CONFIG GET").arg("*"))?.fields()?.0 {
                let value = if is_secret_setting(&name) && !value.is_empty() {
                    MARKER
                } else {
                    &value
                };
                rows.push(json!({"name": name, "value": redactor.text(value)}));
            }
        }
        Report::Latency => {
            for event in connection.query("LATENCY LATEST")?.items()? {
                let [name, time, latest, max, ..] = event.items()? else {
                    return Err(Error::Protocol);
                };
                let [latest, max] = [latest, max].map(|millis| millis.number()?.checked_mul(1000));
                let (name, time) = (name.text(), time.number());
                rows.push(json!({"event": name, "time": time, "microseconds": latest, "max_microseconds": max}));
            }
        }
        Report::Channels => {
            let channels = connection.query("PUBSUB CHANNELS")?;
            let request = channels
                .items()?
                .iter()
                .map(Value::bytes)
                .fold(Request::new("PUBSUB NUMSUB"), Request::arg);
            for [name, count] in connection.call(request)?.items()?.as_chunks().0 {
                rows.push(json!({"channel": name.text(), "subscribers": count.number()}));
            }
        }
        Report::Users => rows.extend(connection.query("ACL LIST")?.items()?.iter().map(user_row)),
        Report::Denials => {
            for entry in connection.call(Request::new("ACL LOG").number(count))?.items()? {
                let mut fields = entry.fields()?;
                fields.0.extend(Fields::from_list(fields.text("client-info"), ' ').0);
                let texts = [
                    ("user", "username"),
                    ("reason", "reason"),
                    ("object", "object"),
                    ("client", "addr"),
                ];
                rows.push(row(
                    &fields,
                    &texts,
                    &[("count", "count"), ("age_seconds", "age-seconds")],
                ));
            }
        }
    }
    rows.iter_mut().for_each(|row| row["node"] = json!(node));
    Ok(rows)
}

impl Client {
    /// Reads one node's list.
    fn read_bounded(&self, report: Report, node: &Address) -> Result<(Vec<serde_json::Value>, Option<LogCut>)> {
        let is_log = matches!(report, Report::SlowLog | Report::Denials);
        // One entry more than the limit shows whether the log is longer.
        let read_newest =
            |entries: usize| self.with(node, |connection| read(report, connection, node, entries as u64 + 1));
        let (mut rows, entries) = match read_newest(MAX_LOG_ENTRIES) {
            Err(Error::TooLarge) if is_log => (read_newest(MAX_LARGE_LOG_ENTRIES)?, MAX_LARGE_LOG_ENTRIES),
            rows => (rows?, MAX_LOG_ENTRIES),
        };
        if !is_log || rows.len() <= entries {
            return Ok((rows, None));
        }
        rows.truncate(entries);
        let node = node.clone();
        Ok((rows, Some(LogCut { node, entries })))
    }

    /// Reads a list from these nodes.
    pub fn report(&self, report: Report, nodes: &[Address]) -> Listing {
        let mut listing = Listing::default();
        for (node, result) in nodes
            .iter()
            .zip(for_each(nodes, &|node| self.read_bounded(report, node)))
        {
            match result {
                Ok((rows, cut)) => {
                    listing.rows.extend(rows);
                    listing.cuts.extend(cut);
                }
                Err(error) => listing.errors.push((node.clone(), error)),
            }
        }
        let order = match report {
            Report::SlowLog | Report::Latency => "time",
            Report::Clients => "memory_bytes",
            Report::Commands => "microseconds",
            Report::Channels => "subscribers",
            _ => return listing,
        };
        listing
            .rows
            .sort_by_cached_key(|row| std::cmp::Reverse(row[order].as_u64()));
        listing
    }

    /// Measures the round trip of one `PING`.
    pub fn ping(&self, node: &Address) -> Result<Duration> {
        self.with(node, |connection| {
            let started = Instant::now();
            connection.query("PING").map(|_| started.elapsed())
        })
    }

    /// Passes on each command that a node runs, until `duration` has passed or `receive` returns false.
    pub fn monitor(
        &self,
        node: &Address,
        duration: Duration,
        receive: &mut dyn FnMut(serde_json::Value) -> bool,
    ) -> Result<()> {
        self.check_is_verified(node)?;
        let (mut connection, redactor) = (self.open(node)?, Redactor::configured());
        connection.query("MONITOR")?;
        let deadline = Instant::now() + duration;
        loop {
            connection.transport.renew_limits(deadline);
            let line = match connection.receive() {
                Err(Error::TimedOut) => return Ok(()),
                line => line?,
            };
            if !receive(monitor_row(&line.text(), &redactor).ok_or(Error::Protocol)?) {
                return Ok(());
            }
        }
    }
}

/// Parses `1700000000.5 [0 127.0.0.1:5] "GET" "a"`. The words keep the server's escapes, except that of a quote.
fn monitor_row(line: &str, redactor: &Redactor) -> Option<serde_json::Value> {
    let (time, rest) = line.split_once(" [")?;
    let (source, words) = rest.strip_suffix('"')?.split_once("] \"")?;
    let (db, client) = source.split_once(' ')?;
    let words = Vec::from_iter(words.split("\" \"").map(|word| word.replace("\\\"", "\"")));
    let (time, db) = (time.parse::<f64>().ok(), db.parse::<u32>().ok());
    Some(json!({"time": time, "db": db, "client": client, "command": command_text(&words, redactor)}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_in_commands_are_redacted() {
        let text = |command: &str| {
            command_text(
                &Vec::from_iter(command.split(' ').map(str::to_owned)),
                &Redactor::default(),
            )
        };
        for command in [
            "AUTH ops hunter2",
            "hello 3 auth ops hunter2",
            "CONFIG SET maxmemory 1 requirepass hunter2",
            "config set masterauth hunter2",
            "ACL SETUSER ops >hunter2",
            "MIGRATE h 1 k 0 5 AUTH2 ops hunter2",
            "HSET user:1 password hunter2",
            "SET app:secret:1 hunter2",
            "SET url postgres://app:hunter2@db/shop",
        ] {
            assert!(!text(command).contains("hunter2"), "{command}");
        }
        assert_eq!(text("KEYS user:*"), "KEYS user:*");
    }

    #[test]
    fn monitor_line_has_client_and_command() {
        let row = monitor_row(r#"17.5 [2 [::1]:5] "SET" "a" "x\"y""#, &Redactor::default());
        assert_eq!(
            row,
            Some(json!({"time": 17.5, "db": 2, "client": "[::1]:5", "command": "SET a x\"y"}))
        );
    }
}
