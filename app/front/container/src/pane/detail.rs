//! The details of a container.

use qd_container::{Container, ContainerRow};
use qd_core::{Bytes, Timestamp};
use qd_kit::{Detail, Line, field, line};
use qd_os::text::shell_quote;
use qd_pane::view::age_text;
use qd_ui::Role;

use super::ContainerView;

const SECTIONS: &[&str] = &["summary", "environment", "mounts", "labels", "usage", "logs"];
pub(super) const USAGE: usize = 4;
pub(super) const LOGS: usize = 5;
const MAX_HEALTH_LINES: usize = 10;

pub(super) fn build(view: &ContainerView, row: &ContainerRow, section: usize) -> Detail {
    let container = &row.container;
    let pair = |name: &str, value: &str, role| vec![(format!("{name}="), Role::Text), (value.to_owned(), role)];
    let masked = |name: &String| pair(name, qd_redact::MARKER, Role::TextDim);
    let mut lines: Vec<Line> = match section {
        1 => container.env_names.iter().map(masked).collect(),
        2 => container.mounts.iter().map(|mount| line(mount, Role::Text)).collect(),
        3 => Vec::from_iter((container.labels.iter()).map(|(name, value)| pair(name, value, Role::TextInfo))),
        USAGE if !container.is_active() => vec![line("it is not running", Role::TextDim)],
        USAGE => {
            let cpu = row.usage.cpu.map_or("-".to_owned(), |cpu| format!("{cpu:.1}%"));
            let memory = memory(row).unwrap_or_else(|| "-".to_owned());
            vec![line(format!("cpu {cpu} \u{b7} memory {memory}"), Role::Text)]
        }
        LOGS => view.log.lines(container, usize::MAX),
        _ => summary(row, view.exits.describe(container)),
    };
    if lines.is_empty() {
        lines.push(line("none", Role::TextDim));
    }
    let mut detail = Detail::new(&container.name, lines);
    (detail.sections, detail.is_tail) = (SECTIONS, section == LOGS);
    detail
}

fn memory(row: &ContainerRow) -> Option<String> {
    match (row.usage.memory.map(Bytes), row.container.memory_limit.map(Bytes)) {
        (Some(used), Some(limit)) => Some(format!("{used} of {limit}")),
        (None, Some(limit)) => Some(format!("limit {limit}")),
        (used, None) => used.map(|used| used.to_string()),
    }
}

fn with_role(mut line: Line, role: Role) -> Line {
    line.iter_mut().skip(1).for_each(|span| span.1 = role);
    line
}

/// Returns the health check's command, and the outcome of its last failure with the last lines of that output.
fn health(container: &Container, max_lines: usize) -> Vec<Line> {
    let Some(check) = &container.health_check else {
        return Vec::new();
    };
    let mut lines = vec![field("health check", &check.command)];
    let Some(failure) = &check.last_failure else {
        return lines;
    };
    let mut outcome = vec![format!("exit {}", failure.exit_code)];
    outcome.extend((check.failing_streak > 1).then(|| format!("{} in a row", check.failing_streak)));
    // While it keeps failing, later checks may have run since the inspection.
    let time = failure.time.filter(|_| check.failing_streak == 0);
    outcome.extend(time.map(|time| format!("{} ago", age_text(qd_kit::now().at.since(time)))));
    let mut output = Vec::from_iter(
        failure
            .output
            .lines()
            .filter(|text| !text.trim().is_empty())
            .rev()
            .take(max_lines),
    );
    let first = output.pop().unwrap_or("no output");
    let role = if check.failing_streak > 0 {
        Role::TextError
    } else {
        Role::TextWarn
    };
    lines.push(with_role(
        field("failed", format!("{}: {first}", outcome.join(", "))),
        role,
    ));
    lines.extend(output.into_iter().rev().map(|text| with_role(field("", text), role)));
    lines
}

/// Returns the lines of the preview, most urgent first.
pub(super) fn headlines(container: &Container, last_exit: Option<String>) -> Vec<Line> {
    let mut lines =
        Vec::from_iter((container.error.iter()).map(|error| with_role(field("error", error), Role::TextError)));
    let has_failed = (container.health_check.as_ref()).is_some_and(|check| check.last_failure.is_some());
    if has_failed && container.is_active() {
        lines.extend(health(container, 1));
    }
    let is_clean = |text: &str| text.starts_with("code 0,");
    lines.extend(last_exit.map(|text| {
        let role = if is_clean(&text) { Role::Text } else { Role::TextWarn };
        with_role(field("last exit", text), role)
    }));
    let reachable = [container.networks.join(", "), container.ports.clone()];
    let reachable = Vec::from_iter(reachable.into_iter().filter(|text| !text.is_empty())).join(" \u{b7} ");
    lines.extend((!reachable.is_empty()).then(|| field("address", reachable)));
    lines.push(field("image", &container.image));
    lines
}

fn summary(row: &ContainerRow, last_exit: Option<String>) -> Vec<Line> {
    let (container, usage, zone) = (&row.container, row.usage, qd_kit::now().zone);
    let time = |time: Option<Timestamp>| time.map(|time| format!("{:.19}", time.date_time(&zone)));
    let totals = |a: Option<u64>, first: &str, b: Option<u64>, second: &str| {
        Some(format!("{} {first}, {} {second}", Bytes(a?), Bytes(b?)))
    };
    let mut state = vec![container.state.clone()];
    state.extend(container.instability.map(|instability| instability.as_str().to_owned()));
    state.extend(container.health.clone());
    state.extend(container.exit_code.map(|code| format!("exit code {code}")));
    state.extend((container.is_oom_killed).then(|| "a process was killed for lack of memory".to_owned()));
    state.extend(row.is_stale.then(|| "stale: the endpoint is unreachable".to_owned()));
    let mut lines = vec![field("state", state.join(", "))];
    lines.extend(health(container, MAX_HEALTH_LINES));
    // A failure's output is shown above.
    let is_failing = (container.health_check.as_ref()).is_some_and(|check| check.failing_streak > 0);
    let output = container
        .health_output
        .iter()
        .filter(|_| !is_failing)
        .flat_map(|output| output.lines());
    for (index, text) in output.take(MAX_HEALTH_LINES).enumerate() {
        lines.push(field(if index == 0 { "last check" } else { "" }, text));
    }

    let policy = (container.restart_policy.as_ref()).map(|policy| format!(" (policy {policy})"));
    let command = Vec::from_iter(container.command.iter().map(|word| shell_quote(word))).join(" ");
    let restarts = (container.restarts).map(|count| format!("{count}{}", policy.unwrap_or_default()));
    let fields = [
        ("error", container.error.clone()),
        ("last exit", last_exit),
        ("restarts", restarts),
        ("image", Some(container.image.clone())),
        ("command", Some(command)),
        ("address", Some(container.networks.join(", "))),
        ("ports", Some(container.ports.clone())),
        ("project", container.project.clone()),
        ("started", time(container.started)),
        ("finished", time(container.finished)),
        ("memory", memory(row)),
        ("network", totals(usage.received, "received", usage.sent, "sent")),
        ("disk", totals(usage.read, "read", usage.written, "written")),
        ("processes", usage.pids.map(|count| count.to_string())),
        ("pid", container.pid.map(|pid| pid.to_string())),
        ("created", time(container.created)),
        ("id", Some(container.id.clone())),
        ("endpoint", Some(container.endpoint.to_string())),
    ];
    let known = |(label, value): (&str, Option<String>)| Some(field(label, value.filter(|text| !text.is_empty())?));
    lines.extend(fields.into_iter().filter_map(known));
    lines
}
