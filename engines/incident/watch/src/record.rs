//! The records of findings.

use qd_core::{Instant, Record, Schema, Severity, SourceId, filter::FieldType};
use qd_diagnosis::Window;
use qd_host_model::FindingEvent;

use crate::incident::incident_of;

/// Returns the fields of [`finding_record`].
#[must_use]
pub fn finding_schema() -> Schema {
    Schema::records()
        .with("event", FieldType::Keyword, "finding-began or finding-ended")
        .with("rule", FieldType::Keyword, "the finding's rule, such as disk-full")
        .with(
            "subject",
            FieldType::Keyword,
            "the affected mount point, cgroup or device",
        )
        .with("pid", FieldType::Number, "process ID")
        .with("process", FieldType::Keyword, "process name")
        .with("cgroup", FieldType::Keyword, "cgroup path")
        .with("unit", FieldType::Keyword, "systemd unit")
        .with("incident", FieldType::Keyword, "the ID of the finding's incident")
        .with("began", FieldType::Time, "when the finding began")
        .with("duration", FieldType::Duration, "how long it lasted")
        .with("evidence", FieldType::Text, "the figures behind a finding")
}

/// Builds the record for the beginning or end of a finding, with the incident that `window` gives for it.
///
/// `at` should be the time of the sample that caused the event, so that the history at the record's time contains it.
/// The start is in the field `began`, because `since:` is a directive of the filter language.
#[must_use]
pub fn finding_record(source: &SourceId, at: Instant, event: &FindingEvent, window: &Window) -> Record {
    let (finding, name, severity, prefix) = match event {
        FindingEvent::Began(finding) => (finding, "finding-began", finding.severity, ""),
        FindingEvent::Ended(finding) => (finding, "finding-ended", Severity::Info, "ended: "),
    };
    let culprit = finding.culprit.as_ref();
    let cause = culprit.map_or_else(String::new, |culprit| match culprit.pid {
        Some(pid) => format!(": {} (pid {pid})", culprit.display_name()),
        None => format!(": {}", culprit.display_name()),
    });
    Record::build(source, at, severity)
        .field("event", name)
        .field("rule", finding.rule.as_str())
        .field("subject", finding.subject.as_str())
        .field("pid", culprit.and_then(|culprit| culprit.pid))
        .field("process", culprit.map(qd_host_model::Culprit::display_name))
        .field("cgroup", finding.cgroup.clone())
        .field("unit", finding.unit.as_deref())
        .field(
            "incident",
            incident_of(window, finding).map(|incident| incident.id.as_str()),
        )
        .field("began", finding.since)
        .field("duration", finding.ended.map(|ended| ended.since(finding.since)))
        .field("evidence", finding.evidence.join("\n"))
        .body(format!("{prefix}{}{cause}", finding.summary))
        .finish()
}
