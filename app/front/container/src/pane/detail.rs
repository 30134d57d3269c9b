//! The details of a container.

use qd_container::ContainerRow;
use qd_core::{Bytes, Timestamp};
use qd_kit::{Detail, Line, field, line};
use qd_os::text::shell_quote;
use qd_ui::Role;

const SECTIONS: &[&str] = &["summary", "environment", "mounts", "labels"];
const MAX_HEALTH_LINES: usize = 10;

pub(super) fn build(row: &ContainerRow, section: usize) -> Detail {
    let container = &row.container;
    let pair = |name: &str, value: &str, role| vec![(format!("{name}="), Role::Text), (value.to_owned(), role)];
    let masked = |name: &String| pair(name, qd_redact::MARKER, Role::TextDim);
    let mut lines: Vec<Line> = match section {
        1 => container.env_names.iter().map(masked).collect(),
        2 => container.mounts.iter().map(|mount| line(mount, Role::Text)).collect(),
        3 => Vec::from_iter((container.labels.iter()).map(|(name, value)| pair(name, value, Role::TextInfo))),
        _ => summary(row),
    };
    if lines.is_empty() {
        lines.push(line("none", Role::TextDim));
    }
    let mut detail = Detail::new(&container.name, lines);
    detail.sections = SECTIONS;
    detail
}

fn summary(row: &ContainerRow) -> Vec<Line> {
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
    let output = container.health_output.iter().flat_map(|output| output.lines());
    for (index, text) in output.take(MAX_HEALTH_LINES).enumerate() {
        lines.push(field(if index == 0 { "last check" } else { "" }, text));
    }

    let policy = (container.restart_policy.as_ref()).map(|policy| format!(" (policy {policy})"));
    let memory = match (usage.memory.map(Bytes), container.memory_limit.map(Bytes)) {
        (Some(used), Some(limit)) => Some(format!("{used} of {limit}")),
        (None, Some(limit)) => Some(format!("limit {limit}")),
        (used, None) => used.map(|used| used.to_string()),
    };
    let command = Vec::from_iter(container.command.iter().map(|word| shell_quote(word))).join(" ");
    let restarts = (container.restarts).map(|count| format!("{count}{}", policy.unwrap_or_default()));
    let fields = [
        ("error", container.error.clone()),
        ("restarts", restarts),
        ("image", Some(container.image.clone())),
        ("command", Some(command)),
        ("ports", Some(container.ports.clone())),
        ("project", container.project.clone()),
        ("started", time(container.started)),
        ("last exit", time(container.finished)),
        ("memory", memory),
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
