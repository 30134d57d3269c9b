//! Joins lines into multi-line messages, such as stack traces.

use std::time::{Duration, Instant};

use qd_pipeline_model::BuildError;
use regex::bytes::Regex;
use serde::Deserialize;

/// The size in bytes at which a group is flushed even if it has not ended.
const MAX_GROUP: usize = 4 << 20;

/// The `multiline` table.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MultilineConfig {
    /// The pattern of a line that starts a group.
    pub start_pattern: String,
    /// The pattern tested against the following lines.
    pub condition_pattern: String,
    /// The meaning of a `condition_pattern` match.
    pub mode: Mode,
    /// Milliseconds without another line after which a group is sent.
    pub timeout_ms: u64,
}

/// The meaning of a line that matches `condition_pattern`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// The line belongs to the group.
    ContinueThrough,
    /// The line and the next one belong to the group.
    ContinuePast,
    /// The line is the first after the group.
    HaltBefore,
    /// The line is the last of the group.
    HaltWith,
}

/// A compiled [`MultilineConfig`].
#[derive(Debug, Clone)]
pub struct Rules {
    start: Regex,
    condition: Regex,
    mode: Mode,
    timeout: Duration,
}

/// The lines of an unfinished message.
#[derive(Debug)]
pub struct Group<T> {
    /// The lines, joined by line feeds.
    pub text: Vec<u8>,
    /// The caller's description of the first line.
    pub first: T,
    /// The time at which to flush if no further line arrives.
    pub deadline: Instant,
}

impl Rules {
    /// Compiles the patterns. Fails on an invalid pattern, with its key under `multiline`.
    pub fn new(config: &MultilineConfig) -> Result<Rules, BuildError> {
        let compile = |key: &str, pattern: &str| {
            Regex::new(pattern)
                .map_err(|error| BuildError::at(key, format!("invalid regular expression `{pattern}`: {error}")))
        };
        Ok(Rules {
            start: compile("multiline.start_pattern", &config.start_pattern)?,
            condition: compile("multiline.condition_pattern", &config.condition_pattern)?,
            mode: config.mode,
            timeout: Duration::from_millis(config.timeout_ms),
        })
    }

    /// Adds a line, which `describe` describes if it starts a group.
    ///
    /// `emit` gets each finished message with the description of its first line, or with `None` if it is `line` alone.
    pub fn feed<T>(
        &self,
        group: &mut Option<Group<T>>,
        line: &[u8],
        describe: impl FnOnce() -> T,
        now: Instant,
        mut emit: impl FnMut(&[u8], Option<T>),
    ) {
        if let Some(open) = group {
            let matched = self.condition.is_match(line);
            let (belongs, ends) = match self.mode {
                Mode::ContinueThrough => (matched, !matched),
                Mode::ContinuePast => (true, !matched),
                Mode::HaltBefore => (!matched, matched),
                Mode::HaltWith => (true, matched),
            };
            if belongs {
                open.text.push(b'\n');
                open.text.extend_from_slice(line);
                open.deadline = now + self.timeout;
            }
            if let Some(finished) = group.take_if(|open| ends || open.text.len() > MAX_GROUP) {
                emit(&finished.text, Some(finished.first));
            }
            if belongs {
                return;
            }
        }
        if self.start.is_match(line) {
            *group = Some(Group {
                text: line.to_vec(),
                first: describe(),
                deadline: now + self.timeout,
            });
        } else {
            emit(line, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn joined(start: &str, condition: &str, mode: Mode, lines: &[&str]) -> Vec<String> {
        let rules = Rules {
            start: Regex::new(start).expect("a pattern"),
            condition: Regex::new(condition).expect("a pattern"),
            mode,
            timeout: Duration::from_secs(1),
        };
        let (mut group, mut out) = (None, Vec::new());
        for line in lines {
            let emit = |text: &[u8], _: Option<()>| out.push(String::from_utf8_lossy(text).into_owned());
            rules.feed(&mut group, line.as_bytes(), || (), Instant::now(), emit);
        }
        out.extend(group.map(|group| String::from_utf8_lossy(&group.text).into_owned()));
        out
    }

    #[test]
    fn continue_through_takes_what_is_indented() {
        let lines = ["one", "two", " b", " c", "three", " d", "four"];
        // Only `start_pattern` begins a group, and "two" does not match it.
        assert_eq!(
            joined(r"^\S", r"^\s", Mode::ContinueThrough, &lines),
            ["one", "two\n b\n c", "three\n d", "four"]
        );
    }

    #[test]
    fn continue_past_takes_one_more() {
        let lines = ["plain", r"one \", r"two \", "three", "plain"];
        assert_eq!(
            joined(r"\\$", r"\\$", Mode::ContinuePast, &lines),
            ["plain", "one \\\ntwo \\\nthree", "plain"]
        );
    }

    #[test]
    fn halt_before_begins_anew_with_the_line_that_matches() {
        let lines = ["INFO a", "b", "ERROR c", "d", "e"];
        assert_eq!(
            joined("^(INFO|ERROR) ", "^(INFO|ERROR) ", Mode::HaltBefore, &lines),
            ["INFO a\nb", "ERROR c\nd\ne"]
        );
    }

    #[test]
    fn halt_with_ends_with_the_line_that_matches() {
        let lines = ["select", "from x;", "drop;", "plain"];
        // A group begins at any line that does not end with a semicolon; the first line's own match ends nothing.
        assert_eq!(
            joined("[^;]$", ";$", Mode::HaltWith, &lines),
            ["select\nfrom x;", "drop;", "plain"]
        );
    }

    #[test]
    fn a_group_has_a_limit() {
        let line = "x".repeat(MAX_GROUP / 2);
        let out = joined("^x", "^x", Mode::ContinueThrough, &[&line, &line, &line, &line]);
        assert_eq!(out.len(), 2);
    }
}
