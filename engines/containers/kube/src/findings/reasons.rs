//! Finds the reason in the log of a container that has exited, or that runs and is not ready. It does no I/O.
//!
//! The catalogue chooses the line, as it does for a host's services. This module only selects the lines to choose from.

use std::{collections::HashMap, net::SocketAddr};

use qd_catalog::{Catalog, Program, Tag, exit_reason, is_exit_notice, since_ready};
use qd_core::{Severity, Timestamp};
use qd_host_model::evidence::{ErrorClass, ErrorMessage, LogLine};
use qd_logs_entry::{ScannedEntry, Scanner};
use qd_service_logs::{EntryReport, message_of};

use super::{activity::template, logs::is_frame};
use crate::age;

/// A program that hangs or ends after a complaint has logged it among this many last entries.
const MAX_LAST_ENTRIES: usize = 4;
/// A message that comes with each probe or retry was last logged among this many entries.
const MAX_ROUND_ENTRIES: usize = 12;

/// The message that goes into a headline.
#[derive(Debug, Clone)]
pub(super) struct Reason {
    /// It is as redacted as the log was.
    pub(super) message: ErrorMessage,
    /// Whether it only is the last thing that was logged, and need not be about the failure.
    pub(super) is_guess: bool,
}

/// The last entries of one run of a container, without those of its access log.
#[derive(Default)]
pub(super) struct LogTail {
    lines: Vec<LogLine>,
    /// For each line, whether it has the words of a complaint, at any level.
    is_trouble: Vec<bool>,
    /// Whether the last line has a level below that of warnings, or is known to be harmless.
    ends_calmly: bool,
    /// Whether the program has finished its start, or has logged a request.
    pub(super) has_served: bool,
    /// The addresses on which it has announced that it listens.
    pub(super) addresses: Vec<SocketAddr>,
}

impl LogTail {
    pub(super) fn parse(log: &str, writer: Option<&'static Program>) -> Self {
        let mut tail = Self::default();
        let mut time = Timestamp::default();
        Scanner::new(log.as_bytes(), age::now()).scan(log.as_bytes(), &mut |entry| {
            time = entry.time().unwrap_or(time);
            tail.add(entry, writer, time);
        });
        tail
    }

    fn add(&mut self, entry: &ScannedEntry<'_>, writer: Option<&Program>, time: Timestamp) {
        if entry.http_status().is_some() {
            self.has_served = true;
            return;
        }
        let level = entry.level();
        let failure = EntryReport::new(entry, writer, level).failure;
        let is_failure = failure.is_some();
        let mut found = failure.unwrap_or_else(|| Catalog::current().read_entry(writer, level, &message_of(entry)));
        if !found.message.text.contains(char::is_alphabetic) {
            return;
        }
        // An indented line continues the one before it, and a program's usage has all sorts of words in them.
        let is_indented = level.is_none() && entry.raw().first().is_some_and(u8::is_ascii_whitespace);
        let is_detail = is_indented && found.message.class >= ErrorClass::TimedOut;
        if is_detail && !self.lines.last().is_some_and(|line| line.is_error) {
            return;
        }
        let meaning = &found.meaning;
        if meaning.has(Tag::Ready) {
            self.has_served = true;
            self.addresses.extend(found.message.address);
        }
        // A program that has not started yet has no clients, so a refused login is its own.
        found.message.is_client_fault &= self.has_served;
        // Some servers log the system's error as information, and only its consequence as an error.
        let is_system_error = found.message.class < ErrorClass::Syntax && !meaning.has(Tag::Statement);
        let is_relevant = !meaning.is_harmless() || level == Some(Severity::Fatal);
        self.ends_calmly = !is_relevant || level.is_some_and(|level| level < Severity::Warn);
        self.is_trouble.push(meaning.has(Tag::Trouble));
        self.lines.push(LogLine {
            time,
            is_error: is_relevant && (is_failure || is_system_error),
            is_severe_warning: is_relevant && level == Some(Severity::Warn) && meaning.has(Tag::Severe),
            message: found.message,
        });
    }

    /// Returns the last complaint, or else the last line unless that is routine.
    fn guess(&self) -> Option<Reason> {
        let last = self.lines.iter().zip(&self.is_trouble).rev().take(MAX_LAST_ENTRIES);
        let is_telling = |text: &str| !is_exit_notice(text) && !is_frame(text) && !text.ends_with(':');
        let mut telling = last.filter(|(line, _)| is_telling(&line.message.text));
        let complaint = telling.clone().find(|(_, is_trouble)| **is_trouble);
        let (line, _) = complaint.or_else(|| telling.next().filter(|_| !self.ends_calmly))?;
        Some(Reason {
            message: line.message.clone(),
            is_guess: true,
        })
    }

    /// Returns the reason why the program has exited.
    pub(super) fn exit_reason(&self) -> Option<Reason> {
        let stated = exit_reason(&since_ready(&self.lines)).map(|line| Reason {
            message: line.message,
            is_guess: false,
        });
        stated.or_else(|| self.guess())
    }

    /// Returns the complaint that comes with each probe or retry. `probed_path` is empty if nothing is requested.
    pub(super) fn recurring_reason(&self, probed_path: &str) -> Option<Reason> {
        let templates = Vec::from_iter(self.lines.iter().map(|line| template(&line.message.text)));
        let mut counts = HashMap::<&str, usize>::new();
        for template in &templates {
            *counts.entry(template).or_default() += 1;
        }
        let recent = &templates[templates.len().saturating_sub(MAX_ROUND_ENTRIES)..];
        let mut round = Vec::new();
        for (index, line) in self.lines.iter().enumerate() {
            let text = &line.message.text;
            // A framework also logs the status and the path of each request that it fails.
            let is_echo = !probed_path.is_empty() && text.ends_with(&format!(" {probed_path}"));
            let is_complaint = (line.is_error || self.is_trouble[index]) && !is_echo;
            let recurs = counts.remove(&*templates[index]) > Some(1) && recent.contains(&templates[index]);
            if is_complaint && recurs {
                // The client is the kubelet, so its faults count too.
                let mut message = line.message.clone();
                message.is_client_fault = false;
                round.push(LogLine {
                    is_error: true,
                    message,
                    ..LogLine::default()
                });
            }
        }
        exit_reason(&Vec::from_iter(&round)).map(|line| Reason {
            message: line.message,
            is_guess: false,
        })
    }

    /// Returns the error after which a program that still runs has logged next to nothing.
    pub(super) fn last_error(&self) -> Option<Reason> {
        let lines = since_ready(&self.lines);
        exit_reason(&lines[lines.len().saturating_sub(MAX_LAST_ENTRIES)..]).map(|line| Reason {
            message: line.message,
            is_guess: true,
        })
    }

    /// Returns what an init container waits for.
    pub(super) fn wait_reason(&self) -> Option<Reason> {
        self.recurring_reason("").or_else(|| self.guess())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exit_is_explained_by_its_reason_and_not_by_its_consequences() {
        for (log, expected) in [
            (
                "cannot guess the host's name\nbind 0.0.0.0:80: Permission denied\nno sockets, shutting down\nUnable to log\n",
                "bind 0.0.0.0:80: Permission denied",
            ),
            (
                "[2026-01-01 10:00:00,000: ERROR/Main] cannot reach the queue\n",
                "cannot reach the queue",
            ),
            ("loading\nSet SHOP_TOKEN to run this\n", "Set SHOP_TOKEN to run this"),
            (
                "node:net:5\n  throw error;\n  ^\n\nRangeError [ERR_PORT]: no port\n    at run (node:net:1:5)\n\nNode.js v20.1.0\n",
                "node:net:5 … RangeError [ERR_PORT]: no port",
            ),
            ("Login failed for user 'shop'\n", "Login failed for user 'shop'"),
        ] {
            assert_eq!(LogTail::parse(log, None).exit_reason().unwrap().message.text, expected);
        }
        let calm = LogTail::parse("2026-01-01T10:00:00Z INFO order placed\n", None);
        assert!(calm.exit_reason().is_none());
    }

    #[test]
    fn a_failed_probe_is_explained_by_the_line_that_recurs() {
        let round = "Bad Request: /up\nhost 10.0.0.2 is not allowed\n\
                     10.0.0.1 - - [01/Jan/2026:10:00:00 +0000] \"GET /up HTTP/1.1\" 400 5\n";
        let tail = LogTail::parse(&format!("cannot load the theme\n{}", round.repeat(3)), None);
        assert_eq!(
            tail.recurring_reason("/up").unwrap().message.text,
            "host 10.0.0.2 is not allowed"
        );
        assert!(LogTail::parse(round, None).recurring_reason("/up").is_none());
    }
}
