//! Redaction of the text that is saved with a session, and the panes of which nothing is stored.

use qd_mux::PaneId;
use qd_recorder::{Redaction, RuleError};

use crate::session::Session;

/// Redacts a saved session. While a `redact` rule is invalid, it returns no text at all.
pub(crate) struct ArchiveRedactor(Option<Redaction>);

impl ArchiveRedactor {
    /// Redacts scrollback, which contains escape sequences.
    pub(crate) fn scrollback(&self, text: String) -> String {
        let Some(rules) = &self.0 else { return String::new() };
        let mut bytes = text.into_bytes();
        rules.redactor().mask_lines(&mut bytes);
        bytes.retain(|byte| *byte != 0);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Redacts a line of plain text.
    pub(crate) fn line(&self, text: &str) -> Option<String> {
        Some(self.0.as_ref()?.text(text).into_owned())
    }

    /// Returns a redacted command line that every shell reads as these words.
    pub(crate) fn command_line(&self, words: &[String]) -> Option<String> {
        let words = self.0.as_ref()?.redactor().arguments(words);
        let words: Vec<_> = words.iter().map(|word| qd_os::text::shell_quote(word)).collect();
        Some(words.join(" "))
    }
}

impl Session {
    /// Returns the panes whose screen and scrollback must not be stored.
    pub(crate) fn unrecorded_panes(&self) -> Vec<PaneId> {
        let ids = self.slots.keys().copied();
        ids.filter(|id| self.ops.tapes.is_left_out(*id)).collect()
    }

    pub(crate) fn archive_redactor(&self) -> ArchiveRedactor {
        ArchiveRedactor(self.redaction().ok())
    }

    pub(super) fn redaction(&self) -> Result<Redaction, RuleError> {
        Redaction::with(self.config.redact.iter().map(String::as_str))
    }
}
