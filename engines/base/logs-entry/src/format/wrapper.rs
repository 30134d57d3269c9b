//! Takes a program's lines out of the records that wrap them, and joins those that a container runtime has split.

use std::borrow::Cow;

use super::container::{self, Fragment};
use super::text::without_colours;
use super::{Family, Format, Parsed, http, journald, json, message, prefix, reader, syslog};

/// The number of lines of the other stream that may come between the fragments of a line.
const MAX_INTERLEAVED_LINES: usize = 8;

impl Format {
    /// Returns the program's own line inside a line of this format, if this format is a wrapper.
    fn wrapped_line<'a>(&self, line: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let start = match &self.0.family {
            Family::Docker => return json::find(line, [b"log", b""])[0].map(json::bytes),
            Family::Journald => return journald::payload(line),
            Family::Cri => container::cri_fragment(line)?.text.start,
            Family::Compose => container::skip_timestamp(line, container::compose_parts(line)?.1),
            Family::Prefixed(names) => container::skip_timestamp(line, prefix::length(line, *names, true)?),
            Family::Syslog => return syslog::body(line).map(Cow::Borrowed),
            Family::Timed(layout) if layout.words == 0 => {
                return message::after_timestamp(&line[layout.find(line)?.end..]).map(Cow::Borrowed);
            }
            _ => return None,
        };
        line.get(start..).map(Cow::Borrowed)
    }

    /// Returns a line without its wrapper, if it has one, and without colours and trailing spaces.
    pub(super) fn payload<'a>(&self, line: &'a [u8]) -> Cow<'a, [u8]> {
        match self.wrapped_line(line).unwrap_or(Cow::Borrowed(line)) {
            Cow::Borrowed(text) => without_colours(text.trim_ascii_end()),
            Cow::Owned(text) => Cow::Owned(without_colours(text.trim_ascii_end()).into_owned()),
        }
    }

    pub(crate) fn is_trace_line(&self, line: &[u8]) -> bool {
        super::trace::is_trace(&self.payload(line))
    }

    fn fragment(&self, line: &[u8]) -> Option<Fragment> {
        match self.0.family {
            Family::Cri => container::cri_fragment(line),
            Family::Docker => container::docker_fragment(line),
            _ => None,
        }
    }

    pub(super) fn is_partial(&self, line: &[u8]) -> bool {
        if let Family::Csv(columns) = &self.0.family {
            return columns.is_partial(line);
        }
        self.fragment(line).is_some_and(|fragment| fragment.is_partial)
    }

    /// Returns the record that the runtime would have written if it had not split the line that starts in `first`.
    pub(super) fn join<'a>(&self, first: &'a [u8], later: impl Iterator<Item = &'a [u8]>) -> Option<Vec<u8>> {
        if let Family::Csv(columns) = &self.0.family {
            return Some(columns.join(first, later));
        }
        let (mut line, mut fragment) = (first, self.fragment(first)?);
        let (mut text, mut skipped) = (Vec::new(), 0);
        for next_line in later {
            if let Some(next) = self.fragment(next_line).filter(|next| next.writer == fragment.writer) {
                text.extend_from_slice(&line[fragment.text]);
                (line, fragment) = (next_line, next);
            } else {
                skipped += 1;
            }
            if !fragment.is_partial || skipped > MAX_INTERLEAVED_LINES {
                break;
            }
        }
        let (wrapper, end) = line.split_at(fragment.text.start);
        Some([wrapper, &text, end].concat())
    }

    /// Returns the status of the response, if the line logs a request.
    pub(crate) fn http_status(&self, line: &[u8]) -> Option<u16> {
        http::may_have_status(line, 1).then(|| http::status(&self.payload(&reader::normalise(line, true))))?
    }

    /// Returns the message of an entry's first line, without its wrapper, time and level.
    pub(crate) fn message(&self, line: &[u8]) -> String {
        let line = reader::normalise(line, true);
        let text = crate::decode::text(&line);
        let body = |parsed: Parsed<'_>| parsed.body_in(&text).to_owned();
        match &self.0.family {
            Family::Timed(layout) => layout.message(&text),
            Family::Plain | Family::LevelFirst => message::text(&text),
            _ if self.wrapped_line(&line).is_some() => message::text(&crate::decode::text(&self.payload(&line))),
            _ => body(self.parse(&text)),
        }
    }
}

/// Appends the further lines of an entry to its message.
pub(crate) struct Continuation {
    format: Format,
    /// Whether the next line is a fragment of the previous one.
    is_partial: bool,
    /// Whether all lines so far are fragments of the first, whose message already has their text.
    is_first_line: bool,
}

impl Continuation {
    pub(crate) fn new(format: &Format, first: &[u8]) -> Continuation {
        Continuation {
            format: format.clone(),
            is_partial: format.is_partial(first),
            is_first_line: true,
        }
    }

    pub(crate) fn append(&mut self, line: &[u8], message: &mut String) {
        // The message already has the whole of a quoted cell.
        if let Family::Csv(columns) = &self.format.0.family
            && (self.is_partial || columns.is_filler(line.strip_suffix(b"\r").unwrap_or(line)))
        {
            return;
        }
        let is_fragment = std::mem::replace(&mut self.is_partial, self.format.is_partial(line));
        self.is_first_line &= is_fragment;
        if self.is_first_line {
            return;
        }
        let clean = reader::clean(line, true);
        let inner = self.format.wrapped_line(&clean);
        message.extend((!is_fragment).then_some('\n'));
        message.push_str(crate::decode::text(inner.as_deref().unwrap_or(line)).trim_end_matches(['\n', '\r']));
    }
}
