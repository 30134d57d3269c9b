//! Shows each call to the user, as a record in the timelines of running sessions.

use std::time::Duration;

use qd_command::{service, session};

use crate::{answer::shorten_text, settings::Settings};

const EVENT: &str = "mcp-call";
const MAX_ARGUMENT_CHARS: usize = 2000;

/// A call that has ended.
pub(crate) struct CallRecord {
    pub(crate) client: String,
    pub(crate) tool: String,
    /// The arguments as JSON.
    pub(crate) arguments: String,
    /// `answered`, `failed` or `cancelled`.
    pub(crate) outcome: &'static str,
    pub(crate) bytes: usize,
    pub(crate) duration: Duration,
}

impl CallRecord {
    /// Adds the record to the server's session, or else to each of the user's sessions. It blocks.
    pub(crate) fn publish(&self, settings: &Settings) {
        let sessions = match &settings.session {
            Some(name) => vec![name.clone()],
            None => session::sockets().names().unwrap_or_default(),
        };
        let printable = |text: &str, max_chars| {
            let redacted = settings.redactor.text(text);
            qd_os::text::escape_line(&shorten_text(&redacted, max_chars).unwrap_or(redacted.into_owned()))
        };
        let (client, tool) = (printable(&self.client, 60), printable(&self.tool, 60));
        let arguments = printable(&self.arguments, MAX_ARGUMENT_CHARS);
        let body = format!("{client} called {tool} {arguments}: {}", self.outcome);
        let (bytes, milliseconds) = (self.bytes.to_string(), self.duration.as_millis().to_string());
        let fields = [
            ("client", client.as_str()),
            ("tool", &tool),
            ("outcome", self.outcome),
            ("bytes", &bytes),
            ("duration_ms", &milliseconds),
        ];
        for name in sessions {
            service::record_in(&name, EVENT, &body, &fields);
        }
    }
}
