//! Joins a container's lines into multi-line messages, separately for standard output and standard error.

use std::time::Instant;

use bytes::Bytes;
use qd_pipeline_codecs::multiline::{Group, Rules};
use qd_pipeline_model::{LogEvent, Value};
use vrl::path::OwnedValuePath;

use super::checkpoint::Position;

/// The first line of a message.
struct FirstLine {
    event: LogEvent,
    /// The position before the line.
    start: Position,
}

pub(super) struct Joiner {
    rules: Option<Rules>,
    message_key: OwnedValuePath,
    /// The unfinished message of each stream.
    groups: [Option<Group<FirstLine>>; 2],
}

fn with_message(mut event: LogEvent, key: &OwnedValuePath, text: &[u8]) -> LogEvent {
    event.value.insert(key, Value::Bytes(Bytes::copy_from_slice(text)));
    event
}

impl Joiner {
    pub(super) fn new(rules: Option<Rules>, message_key: OwnedValuePath) -> Joiner {
        Joiner {
            rules,
            message_key,
            groups: [None, None],
        }
    }

    /// Takes the event of a line that begins at `start`, and adds those that are complete to `out`.
    pub(super) fn add(&mut self, event: LogEvent, is_stderr: bool, start: Position, out: &mut Vec<LogEvent>) {
        let (Some(rules), Some(Value::Bytes(line))) = (&self.rules, event.value.get(&self.message_key)) else {
            return out.push(event);
        };
        let [stdout, stderr] = &mut self.groups;
        rules.feed(
            if is_stderr { stderr } else { stdout },
            line,
            || FirstLine {
                event: event.clone(),
                start,
            },
            Instant::now(),
            |text, first| {
                out.push(first.map_or_else(
                    || event.clone(),
                    |first| with_message(first.event, &self.message_key, text),
                ));
            },
        );
    }

    /// Returns the position before the unfinished message of each stream.
    pub(super) fn starts(&self) -> [Option<Position>; 2] {
        self.groups
            .each_ref()
            .map(|group| group.as_ref().map(|group| group.first.start))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.groups.iter().flatten().map(|group| group.deadline).min()
    }

    /// Returns the messages whose deadline is `until` or earlier, or all of them.
    pub(super) fn take(&mut self, until: Option<Instant>) -> Vec<LogEvent> {
        let due = self
            .groups
            .iter_mut()
            .filter_map(|group| group.take_if(|group| until.is_none_or(|until| group.deadline <= until)));
        due.map(|group| with_message(group.first.event, &self.message_key, &group.text))
            .collect()
    }
}
