//! The details of an entry, and the kernel's status.

use qd_kernel::{Entry, KernelStatus, Module, Report};
use qd_kit::{Detail, Line, field, format, line};
use qd_pane::view::known_fields;
use qd_ui::Role;

const SECTIONS: &[&str] = &["report", "original"];
const ORIGINAL: usize = 1;

pub(super) fn entry(entry: &Entry, section: usize) -> Detail {
    let Some(report) = &entry.report else {
        return plain_line(entry);
    };
    let lines = match section {
        ORIGINAL => original(entry).collect(),
        _ => report_lines(entry, report),
    };
    let length = format::plural(entry.lines().len() as u64, "line");
    let title = format!("{} \u{b7} {length}", report.kind.as_str());
    let mut detail = Detail::new(title, lines);
    detail.sections = SECTIONS;
    detail
}

fn plain_line(entry: &Entry) -> Detail {
    let mut lines = vec![field("message", entry.message())];
    lines.extend(origin(entry));
    lines.extend(entry.severity().map(|severity| field("level", severity.name())));
    let properties = entry.lines().iter().flat_map(|line| &line.properties);
    lines.extend(properties.map(|(key, value)| field(&key.to_lowercase(), value)));
    Detail::new("message", lines)
}

fn report_lines(entry: &Entry, report: &Report) -> Vec<Line> {
    let mut lines = vec![field("cause", &report.cause)];
    lines.extend(report.details().into_iter().map(|(label, value)| field(label, value)));
    lines.extend(origin(entry));
    lines.extend(report.frames.iter().enumerate().map(|(index, frame)| {
        let (mark, role) = match frame.is_reliable {
            _ if report.blamed == Some(index) => ('>', Role::TextError),
            true => (' ', Role::Text),
            false => (' ', Role::TextDim),
        };
        let label = if index == 0 { "stack" } else { "" };
        vec![
            (format!("{label:<11}"), Role::TextDim),
            (format!("{mark} {frame}"), role),
        ]
    }));
    if !report.is_complete {
        lines.push(line("The report was cut. Its text:", Role::TextWarn));
        lines.extend(original(entry));
    }
    lines
}

fn origin(entry: &Entry) -> impl Iterator<Item = Line> {
    let host = entry.lines().first().and_then(|line| line.host.clone());
    let time = entry.wall_time().map(|time| time.date_time(&qd_kit::now().zone));
    let uptime = entry.uptime().map(|uptime| format!("{:.6} s", uptime.as_secs_f64()));
    let host = host.filter(|host| !host.is_empty());
    known_fields([("time", time), ("since boot", uptime), ("host", host)])
}

fn original(entry: &Entry) -> impl Iterator<Item = Line> {
    entry.lines().iter().map(|line| {
        let text = line.text.replace('\t', " ");
        vec![(line.prefix.clone(), Role::TextDim), (text, Role::Text)]
    })
}

pub(super) fn module(module: &Module) -> Detail {
    let fields = [
        ("language", module.language().map(str::to_owned)),
        ("size", module.size.map(|size| qd_core::Bytes(size).to_string())),
        ("references", module.references.map(|count| count.to_string())),
        ("taint", module.taint.map(|taint| taint.to_string())),
        ("used by", module.used_by.as_ref().map(|users| users.join(" "))),
    ];
    let lines = fields.map(|(label, value)| field(label, value.unwrap_or_else(|| "-".to_owned())));
    Detail::new(&module.name, lines.into())
}

pub(super) fn status_page(status: &KernelStatus) -> Vec<Line> {
    let mut lines = Vec::new();
    for (label, value) in status.details() {
        match status.taint.filter(|taint| label == "taint" && taint.0 != 0) {
            Some(taint) => {
                let labels = [label].into_iter().chain(std::iter::repeat(""));
                let flags = labels.zip(taint.flags());
                lines.extend(flags.map(|(label, (letter, meaning))| field(label, format!("{letter}  {meaning}"))));
            }
            None => lines.push(field(label, value)),
        }
    }
    lines
}

/// Returns the release, Rust support and taint flags. The taint comes last, since it can be long.
pub(super) fn summary(status: &KernelStatus) -> Line {
    let rust = match (status.has_rust, status.rust_modules().len() as u64) {
        (None, _) => "Rust: -".to_owned(),
        (Some(false), _) => "Rust: no".to_owned(),
        (Some(true), 0) => "Rust: yes".to_owned(),
        (Some(true), count) => format!("Rust: {}", format::plural(count, "module")),
    };
    let taint = match status.taint {
        None => ("taint: -".to_owned(), Role::TextDim),
        Some(taint) if taint.0 == 0 => (taint.to_string(), Role::TextDim),
        Some(taint) => (format!("tainted: {taint}"), Role::TextWarn),
    };
    let release = status.release.as_deref().unwrap_or("release: -");
    vec![(format!("{release} \u{b7} {rust} \u{b7} "), Role::TextDim), taint]
}
