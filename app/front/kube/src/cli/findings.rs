//! `qd kube findings`. Everything that comes from the cluster is escaped.

use qd_command::{Cli, Failure, filter, output};
use qd_core::{Filter, Timestamp};
use qd_kit::{Column, format};
use qd_kube::{Finding, Findings, ObjectName};
use qd_os::text::escape_line;
use qd_redact::Redactor;
use serde_json::{Value, json};

use super::KubeArgs;
use crate::problems::rows::{self, COLUMNS};

/// The exit status of a partial check, as for `qd fleet`.
const PARTIAL: u8 = 3;
/// Text is not wrapped to fewer columns than this.
const MIN_WRAP_WIDTH: usize = 20;

/// Installs the user's redaction rules, and returns the filter.
pub(super) fn prepare(cli: &Cli, args: &KubeArgs) -> Result<Filter, Failure> {
    let mut redactor = Redactor::default();
    for rule in &qd_config::load(&cli.config_file()).config.redact {
        (redactor.add_rule(rule)).map_err(|error| Failure::failed(format!("invalid `redact` rule: {error}")))?;
    }
    redactor.install();
    args.filter.compile(&Column::schema(COLUMNS))
}

pub(super) fn print(all: &Findings, filter: &Filter, is_json: bool) -> Result<(), Failure> {
    let filter = filter.at(all.time);
    let mut rows = rows::rows(all);
    rows.retain(|row| filter.matches(&row.fields(COLUMNS)));
    rows.sort_by(|a, b| filter.compare(&a.fields(COLUMNS), &b.fields(COLUMNS)));
    rows.truncate(
        filter
            .limit()
            .and_then(|limit| limit.try_into().ok())
            .unwrap_or(usize::MAX),
    );
    if rows.is_empty() {
        filter::refuse_doubtful(&filter)?;
    }
    let findings = rows.iter().map(|row| &all.findings[row.item]);
    if is_json {
        output::print_json(&findings.map(|finding| to_json(finding, all.time)).collect::<Value>());
    } else if all.findings.is_empty() {
        output::print_data(&paragraph("", &rows::verdict(all)));
    } else if rows.is_empty() {
        output::print_data(&format!("0 of {} findings match the filter.\n", all.findings.len()));
    } else {
        output::print_data(&String::from_iter(findings.map(|finding| to_text(finding, all))));
    }
    match Vec::from_iter(all.unchecked.iter().map(|(kind, _)| *kind)).join(", ") {
        kinds if kinds.is_empty() => Ok(()),
        kinds => Err(Failure::new(
            PARTIAL,
            format!("the check is partial: cannot list {kinds}"),
        )),
    }
}

fn to_json(finding: &Finding, now: Timestamp) -> Value {
    let name = |it: &ObjectName| json!({"kind": it.kind, "namespace": Some(&it.namespace).filter(|name| !name.is_empty()), "name": it.name});
    json!({
        "rule": finding.rule,
        "severity": finding.severity.name(),
        "summary": finding.summary,
        "subject": finding.subject.to_string(),
        "namespaces": finding.namespaces,
        "object": finding.object.as_ref().map(name),
        "pods": Vec::from_iter(finding.pods.iter().map(|pod| format!("{}/{}", pod.namespace, pod.name))),
        "evidence": finding.evidence,
        "effects": finding.effects,
        "advice": finding.advice,
        "since": finding.since.to_string(),
        "began_earlier": finding.began_earlier,
        "duration_seconds": now.since(finding.since).as_secs(),
    })
}

fn terminal_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

/// Formats one line with the problem and its start, and below it the evidence, effects and advice.
fn to_text(finding: &Finding, all: &Findings) -> String {
    let has_namespace = all.namespace.is_empty() && !finding.namespaces.is_empty();
    let parts = [
        Some(finding.summary.clone()),
        (finding.pods.len() > 1).then(|| format::plural(finding.pods.len() as u64, "pod")),
        has_namespace.then(|| format!("namespace {}", finding.namespaces.join(", "))),
        rows::start(finding, all.time).map(|start| format!("since {start}")),
    ];
    let first = format!(
        "{} [{}]",
        Vec::from_iter(parts.into_iter().flatten()).join("; "),
        finding.rule
    );
    // Bullets separate sentences that may wrap.
    let prefix = if terminal_width().is_some() {
        "     - "
    } else {
        "       "
    };
    let effects = finding.effects.iter().map(|effect| format!("Effect: {effect}"));
    let rest = (finding.evidence.iter().cloned().chain(effects)).chain(finding.advice.map(str::to_owned));
    paragraph(&format!("{:<5}  ", finding.severity.name()), &first)
        + &String::from_iter(rest.map(|text| paragraph(prefix, &text)))
}

/// Formats a text after a prefix. On a terminal it wraps below itself; elsewhere it stays one line.
fn paragraph(prefix: &str, text: &str) -> String {
    let (text, indent) = (escape_line(text), prefix.len());
    let columns = terminal_width().map_or(usize::MAX, |columns| columns.saturating_sub(indent).max(MIN_WRAP_WIDTH));
    let rows = Vec::from_iter(qd_ui::wrap(&text, columns).into_iter().map(|row| text[row].trim_end()));
    format!("{prefix}{}\n", rows.join(&format!("\n{:indent$}", "")))
}
