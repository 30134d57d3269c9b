//! Remembers the secrets that a shell has broken across rows.
//!
//! Only the shell's output shows that two rows belong together. On a screen, the second part has no name, and may even
//! be drawn over the first.

use crate::{
    Redactor, Span,
    line_editor::{Source, wrapped_lines},
    terminal::View,
};

/// Maximum number of parts. The oldest is forgotten first.
const MAX_PARTS: usize = 64;
/// Bytes of earlier output that are read again with new output.
const HISTORY: usize = 8 << 10;

/// The parts of the secrets that were typed across a shell's line breaks.
#[derive(Debug, Default)]
pub struct WrappedSecrets {
    history: Vec<u8>,
    parts: Vec<String>,
}

impl WrappedSecrets {
    /// Reads the next chunk of a terminal's output.
    pub fn feed(&mut self, redactor: &Redactor, chunk: &[u8]) {
        self.history.extend_from_slice(chunk);
        let lines = wrapped_lines(&self.history, Source::Echo, 0);
        self.remember(&lines, &redactor.find(&lines.text));
        self.history.drain(..self.history.len().saturating_sub(HISTORY));
    }

    /// Returns one text for each row of each secret, for [`Redactor::mask_rows`].
    #[must_use]
    pub fn parts(&self) -> &[String] {
        &self.parts
    }

    /// Stores the secrets that were found in the result of [`wrapped_lines`].
    pub(crate) fn remember(&mut self, lines: &View, secrets: &[Span]) {
        for secret in secrets {
            let later = &lines.row_starts[lines.row_starts.partition_point(|start| *start <= secret.start)..];
            let ends = later.iter().copied().take_while(|start| *start < secret.end);
            let mut start = secret.start;
            for end in ends.chain([secret.end]) {
                self.add(String::from_utf8_lossy(&lines.text[start..end]).trim());
                start = end;
            }
        }
    }

    fn add(&mut self, part: &str) {
        if part.bytes().all(|byte| byte == b'*') || self.parts.iter().any(|known| known == part) {
            return;
        }
        // A part grows with each key.
        self.parts.retain(|known| !part.starts_with(known.as_str()));
        if self.parts.len() == MAX_PARTS {
            self.parts.remove(0);
        }
        self.parts.push(part.to_owned());
    }
}
