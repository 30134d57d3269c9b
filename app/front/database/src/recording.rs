//! The parts of a session's recording that concern databases: the history's stream, and the records of verdicts and of
//! ended sessions.
//!
//! The pane's kind sets `history: Some(STREAM)` and `time_mode: TimeMode::Follows`. The session then never records the
//! pane's screen, but rebuilds it from that stream, which has no literals. So literals and plans may be drawn without
//! `RecordingHooks::unrecorded_areas`. They must stay out of the title, of notices and of records.

use qd_bus::Outlet;
use qd_core::Severity;
use qd_database::{
    connection::Target,
    control::{EndReport, EndRequest, Ending},
    model::Session,
    monitor::VerdictChange,
    verdict::Health,
};
use qd_recorder::StreamFormat;

/// The history's stream, which is named like the pane's kind. All servers of a session share it.
pub(crate) const STREAM: StreamFormat = StreamFormat {
    name: "db",
    redact: |entry, rules| Ok(qd_database::history::redact_entry(entry, rules)?),
};

const MAX_STATEMENT_CHARS: usize = 120;

/// Returns the name that tells a server apart from the others, which the shown one may not.
pub(crate) fn service_name(target: &Target) -> String {
    match target {
        Target::Local(server) => server.service.clone(),
        Target::Named(_) => target.name(),
    }
}

/// Returns a session's ID, client and statement: `session 4211 of report (idle in transaction: select …)`.
fn describe_session(id: u64, session: Option<&Session>) -> String {
    let Some(session) = session else {
        return format!("session {id}");
    };
    let client = session.client_name();
    let state = session.state_label();
    match session.statement.display(MAX_STATEMENT_CHARS).as_str() {
        "" => format!("session {id} of {client} ({state})"),
        statement => format!("session {id} of {client} ({state}: {statement})"),
    }
}

/// The record with `event:change` of an attempt to cancel or terminate a session.
pub(crate) struct EndRecord {
    service: String,
    verb: &'static str,
    body: String,
    /// Whether the server has accepted it. The body has what was observed afterwards.
    was_sent: bool,
}

impl EndRecord {
    /// Creates the record. `session` is the session as it was before the attempt.
    pub(crate) fn new(
        target: &Target,
        request: &EndRequest,
        session: Option<&Session>,
        result: &qd_database::Result<EndReport>,
    ) -> Self {
        let verb = request.ending.as_str();
        let action = format!("{verb} {} in {}", describe_session(request.id, session), target.name());
        Self {
            service: target.name(),
            verb,
            body: match result {
                Ok(report) => format!("{action}: {report}"),
                Err(error) => format!("cannot {action}: {error}"),
            },
            was_sent: result.as_ref().is_ok_and(EndReport::was_sent),
        }
    }

    /// Returns the form in which a command under sudo passes it to its parent.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        serde_json::json!([self.service, self.body, self.was_sent])
    }

    /// Parses the result of [`Self::to_json`].
    pub(crate) fn from_json(ending: Ending, line: &str) -> Option<Self> {
        let (service, body, was_sent) = serde_json::from_str(line).ok()?;
        Some(Self {
            service,
            verb: ending.as_str(),
            body,
            was_sent,
        })
    }

    /// Publishes it for a pane.
    pub(crate) fn publish(&self, outlet: &Outlet) {
        let severity = if self.was_sent { Severity::Info } else { Severity::Warn };
        let record = outlet
            .record(severity)
            .field("event", "change")
            .field("service", self.service.as_str())
            .field("verb", self.verb)
            .field("status", i64::from(!self.was_sent));
        outlet.publish([record.body(self.body.as_str()).finish()]);
    }

    /// Sends it from a command to the session in whose pane that runs, or else to the user's running sessions.
    pub(crate) fn send(&self) {
        let status = if self.was_sent { "0" } else { "1" };
        let fields = [
            ("service", self.service.as_str()),
            ("verb", self.verb),
            ("status", status),
        ];
        qd_command::service::record("change", &self.body, &fields);
    }
}

/// Publishes the record with `event:verdict` of a change in a server's health or blocker.
pub(crate) fn publish_verdict(outlet: &Outlet, target: &Target, change: &VerdictChange<'_>) {
    let verdict = change.verdict;
    let (severity, health) = match verdict.health {
        Health::Healthy => (Severity::Info, "healthy"),
        Health::Unknown => (Severity::Info, "unknown"),
        Health::Degraded => (Severity::Warn, "degraded"),
        Health::Failing => (Severity::Error, "failing"),
    };
    let mut body = format!("{}: {}", target.name(), verdict.headline);
    let mut record = outlet
        .record(severity)
        .field("event", "verdict")
        .field("service", target.name())
        .field("health", health)
        .field("recovered", change.is_recovery);
    if let Some(blocker) = change.blocker {
        let noun = if change.is_blocker_inferred {
            "likely blocker"
        } else {
            "blocker"
        };
        body += &format!(". The {noun} is {}", describe_session(blocker.id, Some(blocker)));
        record = record.field("blocker", blocker.id);
    }
    outlet.publish([record.body(body).finish()]);
}
