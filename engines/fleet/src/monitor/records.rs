//! The records of a fleet. Each has the field `host`.

use qd_core::{Context, Instant, Record, Schema, Severity, filter::FieldType};
use qd_fleet_collector::protocol::{Finding, MAX_FINDINGS};

use super::{FleetEngine, TimelineEntry};
use crate::{HostState, Phase};

pub(super) fn schema() -> Schema {
    let events = "finding-began, finding-ended, host-up, host-down or log";
    Schema::records()
        .with("host", FieldType::Keyword, "the host's name in the fleet")
        .with("event", FieldType::Keyword, events)
        .with("rule", FieldType::Keyword, "the finding's rule, such as disk-full")
        .with(
            "subject",
            FieldType::Keyword,
            "the affected mount point, cgroup or device",
        )
        .with("process", FieldType::Keyword, "the culprit's name")
        .with("unit", FieldType::Keyword, "systemd unit")
        .with("began", FieldType::Time, "when the finding began")
        .with("evidence", FieldType::Text, "the figures behind a finding")
        .with("file", FieldType::Keyword, "the log of an entry")
}

fn has(findings: &[Finding], wanted: &Finding) -> bool {
    findings
        .iter()
        .any(|it| (&it.rule, &it.subject) == (&wanted.rule, &wanted.subject))
}

/// Keeps earlier findings until a collector that has started again has seen enough to end them.
pub(super) fn carry_findings(old: &HostState, new: &mut HostState) {
    for finding in old.status.findings.iter().filter(|_| !new.status.is_settled) {
        if !has(&new.status.findings, finding) && new.status.findings.len() < MAX_FINDINGS {
            new.status.findings.push(finding.clone());
        }
    }
}

pub(super) fn changes(cx: &Context<FleetEngine>, old: &HostState, new: &HostState) -> Vec<Record> {
    let (host, mut records) = (new.target.name.as_str(), Vec::new());
    let start = |severity, event: &str| cx.record(severity).field("host", host).field("event", event);
    if new.phase == Phase::Down && old.phase != Phase::Down {
        let text = format!("{host} is down: {}", new.reason.as_deref().unwrap_or_default());
        records.push(start(Severity::Error, "host-down").body(text).finish());
    } else if new.phase.is_connected() && !old.phase.is_connected() {
        records.push(start(Severity::Info, "host-up").body(format!("{host} is up")).finish());
    }
    let (before, after) = (&old.status.findings, &new.status.findings);
    let is_known = |it: &Finding| {
        before
            .iter()
            .any(|old| (&old.rule, &old.subject) == (&it.rule, &it.subject) && old.severity >= it.severity)
    };
    let began = after
        .iter()
        .filter(|it| !is_known(it))
        .map(|it| (it, it.severity, "finding-began", ""));
    let ended = before
        .iter()
        .filter(|it| !has(after, it))
        .map(|it| (it, Severity::Info, "finding-ended", "ended: "));
    for (finding, severity, event, prefix) in began.chain(ended) {
        let cause = finding
            .culprit_name
            .as_ref()
            .map_or_else(String::new, |name| format!(": {name}"));
        // The field `pid` would lead to a process of this machine.
        let pid = finding
            .culprit_pid
            .map_or_else(String::new, |pid| format!(" (pid {pid})"));
        let record = start(severity, event)
            .field("rule", finding.rule.as_str())
            .field("subject", finding.subject.as_str())
            .field("process", finding.culprit_name.as_deref())
            .field("unit", finding.unit.as_deref())
            .field("began", finding.since)
            .field("evidence", finding.evidence.join("\n"))
            .body(format!("{host}: {prefix}{}{cause}{pid}", finding.summary));
        records.push(record.finish());
    }
    records
}

pub(super) fn entry(cx: &Context<FleetEngine>, line: &TimelineEntry) -> Record {
    // A time that is far off would move the recording's bounds.
    let now = cx.now();
    let wall = line
        .entry
        .time
        .filter(|time| time.0.abs_diff(now.wall.0) < 60_000_000_000);
    let at = Instant {
        wall: wall.unwrap_or(now.wall),
        ..now
    };
    Record::build(cx.source(), at, line.entry.level.unwrap_or_default())
        .field("host", line.host.as_str())
        .field("event", "log")
        .field("file", line.entry.source.as_str())
        .body(format!("{}: {}", line.host, line.entry.text))
        .finish()
}
