//! Finds and redacts secrets: the one implementation behind the recorder, saved scrollback, the proxy and exports.
//!
//! A secret is recognised by its name, its format, its position in a statement or its known value, never by entropy alone,
//! so hashes and IDs stay readable. The built-in rules are hand-written scanners that run in linear time. They are not
//! regular expressions because every session runs them, and a compiled expression costs about a megabyte of memory.

mod blocks;
mod calls;
mod commands;
mod continuations;
mod encodings;
mod entries;
pub mod escapes;
mod fields;
mod fragments;
mod frames;
mod json;
mod known;
mod line_editor;
mod lines;
mod names;
mod nearby;
mod patterns;
mod prefixes;
mod prose;
mod queries;
mod scan;
mod screen;
mod statements;
mod table;
mod terminal;
#[cfg(test)]
mod tests;
mod tokens;
mod values;
mod wrapped;
mod writer;

use std::{
    borrow::Cow,
    ops::Range,
    sync::{PoisonError, RwLock},
};

use regex::{Regex, RegexBuilder};

pub use blocks::KeyLines;
pub use continuations::StatementLines;
pub use fragments::may_be_fragment;
use frames::FrameScope;
use known::KnownValues;
pub use known::{SecretValues, detach_locations, find_known_values, find_possible_values, redact_known_values};
pub use line_editor::{EchoedLine, echoed_line};
pub use lines::LineSecrets;
pub use names::{is_secret_field, is_secret_name, is_secret_path};
pub use table::Table;
pub use terminal::{Masked, TerminalStream};
pub use wrapped::WrappedSecrets;
pub use writer::RedactingWriter;

/// The replacement for a secret in text. Terminal output and binary data get one `*` per character instead.
pub const MARKER: &str = "[redacted]";
/// The distance within which the other parts of a row or of a split line are looked for. JSON's escapes can make a
/// fragment of 16 KiB six times as long.
pub const MAX_CONTEXT_BYTES: usize = 128 << 10;
/// Maximum compiled size of a custom rule, in bytes.
const MAX_RULE_SIZE: usize = 1 << 20;

/// A range of bytes.
type Span = Range<usize>;

/// A function that returns the ranges of secrets' values in a text. They must not split a UTF-8 character.
pub type ValueFinder = fn(&[u8]) -> Vec<Range<usize>>;

/// The built-in rules, plus any custom ones.
#[derive(Debug, Clone, Default)]
pub struct Redactor {
    rules: Vec<Regex>,
    frame_scope: FrameScope,
    has_known_values: bool,
    value_finder: Option<ValueFinder>,
}

impl PartialEq for Redactor {
    fn eq(&self, other: &Self) -> bool {
        let patterns = self.rules.iter().map(Regex::as_str);
        let has_same_scope = (self.frame_scope, self.has_known_values) == (other.frame_scope, other.has_known_values);
        let has_same_finder = self.value_finder.is_some() == other.value_finder.is_some();
        has_same_scope && has_same_finder && patterns.eq(other.rules.iter().map(Regex::as_str))
    }
}

static CONFIGURED: RwLock<Redactor> = RwLock::new(Redactor {
    rules: Vec::new(),
    frame_scope: FrameScope::Strings,
    has_known_values: false,
    value_finder: None,
});

impl Redactor {
    /// Returns the rules for this process's exports: the built-in ones until [`Redactor::install`] is called.
    #[must_use]
    pub fn configured() -> Self {
        CONFIGURED.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes these the rules for this process's exports. A process serves one session, with one configuration.
    pub fn install(&self) {
        CONFIGURED
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .clone_from(self);
    }

    /// Returns these rules for text that an answer quotes. They redact all arguments of stack frames, whereas the
    /// usual ones keep those without a string, and leave alone what may be source code. They include
    /// [`Redactor::with_known_values`].
    #[must_use]
    pub fn for_quotations(mut self) -> Self {
        self.frame_scope = FrameScope::All;
        self.with_known_values()
    }

    /// Returns these rules for the output of services. They also redact the values that [`SecretValues::install`] has
    /// added, or adds later.
    #[must_use]
    pub fn with_known_values(mut self) -> Self {
        self.has_known_values = true;
        self
    }

    /// Returns these rules with a search for the values that another process knows, which
    /// [`Redactor::with_known_values`] then includes. It runs once for each text, before the other rules.
    #[must_use]
    pub fn with_value_finder(mut self, finder: ValueFinder) -> Self {
        self.value_finder = Some(finder);
        self
    }

    /// Returns whether any rule was added.
    #[must_use]
    pub fn has_custom_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Adds a regular expression. Its matches are redacted, or only its groups if it has any.
    /// Fails if the expression is invalid or compiles to more than 1 MiB.
    pub fn add_rule(&mut self, rule: &str) -> Result<(), regex::Error> {
        self.rules
            .push(RegexBuilder::new(rule).size_limit(MAX_RULE_SIZE).build()?);
        Ok(())
    }

    /// Returns the sorted, disjoint byte ranges of all secrets. They never split a UTF-8 character.
    #[must_use]
    pub fn find(&self, text: &[u8]) -> Vec<Range<usize>> {
        let finder = self.value_finder.filter(|_| self.has_known_values);
        let mut found = finder.map(|find| find(text)).unwrap_or_default();
        found.extend(self.find_nested(text, 0));
        merge(found)
    }

    /// Returns the sorted, disjoint ranges of the secrets that a line of a log does not reveal by itself: the secret
    /// columns of `table`, the secrets in lines that a container runtime has split, and literals whose keyword is on an
    /// earlier line.
    #[must_use]
    pub fn find_in_context(&self, lines: &[u8], table: Option<&Table>) -> Vec<Range<usize>> {
        let mut found = fragments::find(lines, self);
        found.extend(table.iter().flat_map(|table| table.find(lines)));
        found.retain(|span| !span.is_empty());
        merge(found)
    }

    fn find_nested(&self, text: &[u8], depth: usize) -> Vec<Span> {
        let mut found = scan::find(text);
        continuations::find(scan::Text(text), scan::Text(text).lines(0), &mut found);
        prefixes::find(scan::Text(text), &mut found);
        frames::find(scan::Text(text), self.frame_scope, &mut found);
        if self.has_known_values {
            KnownValues::installed().find(text, &mut found);
        }
        if depth < encodings::MAX_DEPTH {
            encodings::find(text, &mut found, &|decoded| self.find_nested(decoded, depth + 1));
        }
        for rule in &self.rules {
            let mut offset = 0;
            for chunk in text.utf8_chunks() {
                for captures in rule.captures_iter(chunk.valid()) {
                    let parts = || captures.iter().flatten().filter(|part| !part.is_empty());
                    let secrets = parts().skip(usize::from(parts().count() > 1));
                    found.extend(secrets.map(|part| offset + part.start()..offset + part.end()));
                }
                offset += chunk.valid().len() + chunk.invalid().len();
            }
        }
        found.retain(|span| !span.is_empty());
        found
    }

    /// Replaces each secret with [`MARKER`].
    #[must_use]
    pub fn text<'a>(&self, text: &'a str) -> Cow<'a, str> {
        replace_text(text, &self.find(text.as_bytes()))
    }

    /// Redacts the arguments of a command, each in the context of the others.
    #[must_use]
    pub fn arguments(&self, words: &[String]) -> Vec<String> {
        // Blanks and quotes within an argument must not end a secret.
        let joined: Vec<_> = words
            .iter()
            .map(|word| word.replace([' ', '"', '\'', ';', '&', '|'], "~"))
            .collect();
        let found = self.find(joined.join(" ").as_bytes());
        let mut start = 0;
        let redact = |word: &String| {
            let mut own = self.find(word.as_bytes());
            own.extend(clip(&found, start..start + word.len()));
            start += word.len() + 1;
            replace_text(word, &merge(own)).into_owned()
        };
        words.iter().map(redact).collect()
    }
}

/// Sorts spans and joins those that overlap or touch.
#[must_use]
pub fn merge(mut spans: Vec<Range<usize>>) -> Vec<Range<usize>> {
    spans.sort_by_key(|span| span.start);
    spans.dedup_by(|next, last| {
        let joins = next.start <= last.end;
        if joins {
            last.end = last.end.max(next.end);
        }
        joins
    });
    spans
}

/// Returns the parts of merged spans that lie in `window`, relative to its start.
pub fn clip(spans: &[Range<usize>], window: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let Span { start, end } = window;
    spans[spans.partition_point(|span| span.end <= start)..]
        .iter()
        .take_while(move |span| span.start < end && start < end)
        .map(move |span| span.start.max(start) - start..span.end.min(end) - start)
}

/// Replaces sorted, disjoint ranges of `bytes` with [`MARKER`].
#[must_use]
pub fn replace(bytes: &[u8], spans: &[Range<usize>]) -> Vec<u8> {
    let (mut out, mut from) = (Vec::with_capacity(bytes.len()), 0);
    for span in spans {
        out.extend_from_slice(bytes.get(from..span.start).unwrap_or_default());
        out.extend_from_slice(MARKER.as_bytes());
        from = span.end;
    }
    out.extend_from_slice(bytes.get(from..).unwrap_or_default());
    out
}

/// Like [`replace`], but borrows the text if there is nothing to replace.
#[must_use]
pub fn replace_text<'a>(text: &'a str, spans: &[Range<usize>]) -> Cow<'a, str> {
    if spans.is_empty() {
        return text.into();
    }
    String::from_utf8_lossy(&replace(text.as_bytes(), spans))
        .into_owned()
        .into()
}

/// Returns copies of the parts of a text at these ranges.
#[must_use]
pub fn texts_at(text: &str, spans: Vec<Range<usize>>) -> Vec<String> {
    let parts = spans.into_iter().filter_map(|span| text.get(span));
    parts.map(str::to_owned).collect()
}

/// Counts the occurrences of [`MARKER`].
#[must_use]
pub fn count_markers(text: &[u8]) -> u64 {
    memchr::memmem::find_iter(text, MARKER).count() as u64
}

/// Formats a count the way every export reports it: `3 secrets redacted`.
#[must_use]
pub fn summary(count: u64) -> String {
    format!("{count} secret{} redacted", if count == 1 { "" } else { "s" })
}
