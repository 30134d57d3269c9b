//! Findings, and the resources of the whole machine.

use std::time::Duration;

use qd_core::HumanDuration;
use qd_host_model::{Finding, Interval};

use super::whole_seconds;
use crate::{Column, Format, Item, culprit_label};

#[rustfmt::skip]
pub(crate) const FINDINGS: &[Column] = &[
    column!("problem", "summary", Text, "the problem", |Finding(f), _| f.summary.as_str()).width(24),
    column!("culprit", "", Text, "the culprit's name and pid", |Finding(f), _| f.culprit.as_ref().map(culprit_label))
        .width(25),
    column!("since", "since", Time, "when it began", |Finding(f), _| f.since).shown_as(since),
    column!("for", "duration_seconds", Duration, "how long it has lasted", |Finding(f), i| duration(f, i))
        .shown_as(duration_text).width(7).wide(),
    column!("rule", "rule", Name, "the rule's name", |Finding(f), _| f.rule.as_str()).wide(),
    column!("evidence", "", Text, "the figures behind it", |Finding(f), _| f.evidence.join(" ")).wide(),
    column!("severity", "severity", Severity, "info, warn or error", |Finding(f), _| f.severity.name()).detail(),
    column!("subject", "subject", Name, "the affected object", |Finding(f), _| f.subject.as_str()).detail(),
    column!("pid", "culprit_pid", Id, "the culprit's pid", |Finding(f), _| f.culprit.as_ref().and_then(|c| c.pid))
        .detail(),
    column!("name", "culprit_name", Name, "the culprit's name",
        |Finding(f), _| f.culprit.as_ref().map(qd_host_model::Culprit::display_name)).detail(),
    column!("cgroup", "cgroup", Text, "the affected cgroup", |Finding(f), _| f.cgroup.clone()).detail(),
    column!("unit", "unit", Name, "the affected unit", |Finding(f), _| f.unit.as_deref()).detail(),
    column!("advice", "advice", Text, "what to check next", |Finding(f), _| f.advice.as_deref()).detail(),
    column!("began_earlier", "began_earlier", Bool, "whether it was present in the first sample",
        |Finding(f), _| f.began_earlier).detail(),
    column!("active", "active", Bool, "whether it continues", |Finding(f), _| f.ended.is_none()).detail(),
    column!("ended", "ended", Time, "when it ended", |Finding(f), _| f.ended).detail(),
];

fn duration(finding: &Finding, interval: &Interval<'_>) -> Duration {
    whole_seconds(finding.ended.unwrap_or(interval.current.time).since(finding.since))
}

fn since(item: &Item, interval: &Interval<'_>) -> Option<String> {
    let Item::Finding(finding) = item else { return None };
    let time = || Format::Time.text(&finding.since.into(), interval.current.time);
    finding.began_earlier.then(|| format!("before {}", time()))
}

fn duration_text(item: &Item, interval: &Interval<'_>) -> Option<String> {
    let Item::Finding(finding) = item else { return None };
    if finding.ended.is_some() {
        return Some("ended".to_owned());
    }
    let text = || format!("\u{2265}{}", HumanDuration(duration(finding, interval)));
    finding.began_earlier.then(text)
}

#[rustfmt::skip]
pub(crate) const SYSTEM: &[Column] = &[
    column!("resource", "resource", Name, "the resource", |Resource(r), _| r.name.as_str()).width(15),
    column!("use", "percent", Percent, "the share in use, or of time spent waiting", |Resource(r), _| r.percent),
    column!("used", "used", Number, "the amount in use", |Resource(r), _| r.used.clone()).detail(),
    column!("total", "total", Number, "the capacity", |Resource(r), _| r.total.clone()).detail(),
    column!("details", "", Text, "further figures", |Resource(r), _| r.details()),
];
