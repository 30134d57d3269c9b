//! The records of a fleet. Each has the field `host`.

use qd_core::{Context, Instant, Record, Schema, Severity, filter::FieldType};
use qd_fleet_collector::protocol::{Finding, MAX_FINDINGS};

use super::{FleetEngine, TimelineEntry};
use crate::{HostState, Overview, Phase, Problem};

const MAX_EVIDENCE_LINES: usize = 60;

pub(super) fn schema() -> Schema {
    let events =
        "finding-began, finding-ended, problem-began, problem-changed, problem-ended, host-up, host-down or log";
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
        .with("incident", FieldType::Keyword, "the ID of the incident on that host")
        .with("began", FieldType::Time, "when the finding began")
        .with("evidence", FieldType::Text, "the figures behind a finding")
        .with("file", FieldType::Keyword, "the log of an entry")
        .with("logged", FieldType::Time, "the corrected time of an entry")
        .with(
            "affected",
            FieldType::Text,
            "the other hosts on which a problem has effects",
        )
}

fn is_same(a: &Finding, b: &Finding) -> bool {
    a.rule == b.rule && a.subject == b.subject
}

fn has(findings: &[Finding], wanted: &Finding) -> bool {
    findings.iter().any(|finding| is_same(finding, wanted))
}

/// Keeps earlier findings until a collector that has started again has seen enough to end them.
pub(super) fn carry_findings(old: &HostState, new: &mut HostState) {
    for finding in old.status.findings.iter().filter(|_| !new.status.is_settled) {
        if !has(&new.status.findings, finding) && new.status.findings.len() < MAX_FINDINGS {
            new.status.findings.push(finding.clone());
        }
    }
}

/// The findings of one host that have begun and not ended, each with the worst severity that has been recorded.
#[derive(Debug, Clone, Default)]
pub(super) struct OpenFindings(Vec<Finding>);

impl OpenFindings {
    /// Returns the findings that began or became more severe, and those that ended.
    ///
    /// One that is no longer listed has not ended while its harm continues in another.
    fn update(&mut self, state: &HostState) -> (Vec<Finding>, Vec<Finding>) {
        let listed = &state.status.findings;
        let earlier = std::mem::take(&mut self.0);
        let mut began = Vec::new();
        for finding in listed {
            let known = earlier.iter().filter(|old| is_same(old, finding));
            let known_severity = known.map(|old| old.severity).max();
            if known_severity < Some(finding.severity) {
                began.push(finding.clone());
            }
            let mut open = finding.clone();
            if is_harmful(state, finding) {
                open.severity = open.severity.max(known_severity.unwrap_or(finding.severity));
            }
            self.0.push(open);
        }
        let mut ended = Vec::new();
        for old in earlier.into_iter().filter(|old| !has(listed, old)) {
            // The facts come from the host, which could otherwise make the list grow without a bound.
            if is_harmful(state, &old) && self.0.len() < 2 * MAX_FINDINGS {
                self.0.push(old);
            } else {
                ended.push(old);
            }
        }
        (began, ended)
    }
}

fn is_harmful(state: &HostState, finding: &Finding) -> bool {
    state.incident(finding).is_some_and(|(_, is_open)| is_open)
}

pub(super) fn changes(
    cx: &Context<FleetEngine>,
    old: &HostState,
    new: &HostState,
    open: &mut OpenFindings,
) -> Vec<Record> {
    let (host, mut records) = (new.target.name.as_str(), Vec::new());
    let start = |severity, event: &str| cx.record(severity).field("host", host).field("event", event);
    if new.phase == Phase::Down && old.phase != Phase::Down {
        let text = format!("{host} is down: {}", new.reason.as_deref().unwrap_or_default());
        records.push(start(Severity::Error, "host-down").body(text).finish());
    } else if new.phase.is_connected() && !old.phase.is_connected() {
        records.push(start(Severity::Info, "host-up").body(format!("{host} is up")).finish());
    }
    let (began, ended) = open.update(new);
    let began = began
        .iter()
        .map(|finding| (finding, finding.severity, "finding-began", ""));
    let ended = ended
        .iter()
        .map(|finding| (finding, Severity::Info, "finding-ended", "ended: "));
    for (finding, severity, event, prefix) in began.chain(ended) {
        let cause = finding
            .culprit_name
            .as_ref()
            .map_or_else(String::new, |name| format!(": {name}"));
        // The field `pid` would lead to a process of this machine.
        let pid = finding
            .culprit_pid
            .map_or_else(String::new, |pid| format!(" (pid {pid})"));
        // Information that begins is no part of an earlier incident.
        let own_incident = new
            .incident(finding)
            .filter(|(_, is_open)| *is_open || event == "finding-ended");
        let record = start(severity, event)
            .field("rule", finding.rule.as_str())
            .field("subject", finding.subject.as_str())
            .field("process", finding.culprit_name.as_deref())
            .field("unit", finding.unit.as_deref())
            .field("incident", own_incident.map(|(id, _)| id))
            .field("began", finding.since)
            .field("evidence", finding.evidence.join("\n"))
            .body(format!("{host}: {prefix}{}{cause}{pid}", finding.summary));
        records.push(record.finish());
    }
    records
}

/// Returns the records of the problems that span hosts. Their `host` is the first that has the cause.
pub(super) fn problem_changes(cx: &Context<FleetEngine>, old: &Overview, new: &Overview) -> Vec<Record> {
    let record = |problem: &Problem, severity, event: &str, prefix: &str| {
        let name = |index: &usize| new.hosts[*index].target.name.as_str();
        let evidence = problem
            .findings()
            .flat_map(|(index, it)| it.evidence.iter().map(move |line| format!("{}: {line}", name(index))));
        let (host, cause) = &problem.members[0];
        cx.record(severity)
            .field("host", name(host))
            .field("event", event)
            .field("rule", problem.rule.as_str())
            .field("subject", problem.subject.as_str())
            .field("process", cause.culprit_name.as_deref())
            .field("unit", cause.unit.as_deref())
            .field("began", problem.since)
            .field(
                "affected",
                Vec::from_iter(problem.affected.iter().map(|(index, _)| name(index))).join(" "),
            )
            .field("evidence", Vec::from_iter(evidence.take(MAX_EVIDENCE_LINES)).join("\n"))
            .body(format!("{prefix}{}", problem.summary))
            .finish()
    };
    let [before, after] = [old, new].map(|it| it.problems.iter().filter(|it| !it.affected.is_empty()));
    // An outage is not over when another explanation replaces the first.
    let continues =
        |a: &Problem, b: &Problem| a.key == b.key || a.hosts == b.hosts && a.affected_hosts == b.affected_hosts;
    let ended = before.clone().filter(|old| after.clone().all(|it| !continues(old, it)));
    let mut records = Vec::from_iter(ended.map(|it| record(it, Severity::Info, "problem-ended", "ended: ")));
    let extent = |it: &Problem| (it.severity, it.hosts.clone(), it.affected_hosts.clone());
    for problem in after {
        let event = match before.clone().find(|old| old.key == problem.key) {
            None if before.clone().any(|old| continues(old, problem)) => "problem-changed",
            None => "problem-began",
            Some(old) if extent(old) != extent(problem) => "problem-changed",
            Some(_) => continue,
        };
        records.push(record(problem, problem.severity, event, ""));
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
    let body = format!("{}: {}", line.host, line.entry.text);
    let mut record = Record::build(cx.source(), at, line.entry.level.unwrap_or_default());
    if !line.entry.secrets.is_empty() {
        let matches = line
            .entry
            .secrets
            .iter()
            .flat_map(|secret| body.match_indices(secret.as_str()));
        let spans = matches.map(|(start, secret)| start..start + secret.len());
        record = record.field(qd_recorder::SECRET_SPANS_FIELD, qd_recorder::format_secret_spans(spans));
    }
    record
        .field("host", line.host.as_str())
        .field("event", "log")
        .field("logged", line.entry.time)
        .field("file", line.entry.source.as_str())
        .body(body)
        .finish()
}
