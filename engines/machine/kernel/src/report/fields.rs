//! Extracts a report's fields from its lines.

use qd_core::Bytes;

use super::frame::{self, Frame};
use super::grammar::{self, PANIC, RUST_PANIC, starts_with_any};
use super::user_fault::FaultLine;
use super::{Failure, Report, ReportKind};
use crate::oom::leading_number;
use crate::{Line, OomVictim, Taint};

const MAX_FRAMES: usize = 512;
/// Lines that end the first stack trace.
const TRACE_END: &str = "</TASK>|Call Trace:|Call trace:|CPU: |NMI backtrace|Sending NMI|Allocated |Freed |The buggy |\
    Uninit was|Mem-Info:|---[ end |Modules linked in:|Showing all locks|task:|page last |rcu: |Kernel panic";

/// Builds a report. `headline` is the index of the line that gave its kind.
pub(super) fn extract(kind: ReportKind, lines: &[Line], headline: usize, oom: Option<OomVictim>) -> Report {
    let texts = Vec::from_iter(lines.iter().map(|line| line.text.trim()));
    let mut report = Report {
        kind,
        cause: texts.get(headline).copied().unwrap_or_default().to_owned(),
        location: None,
        task: None,
        pid: None,
        cpu: None,
        release: None,
        taint: None,
        modules: modules(lines),
        frames: Vec::new(),
        blamed: None,
        oom,
        fault: None,
        failure: None,
        is_fatal: texts.iter().any(|text| text.starts_with(PANIC)),
        is_complete: false,
    };
    if kind.is_failure()
        && let Some((cause, failure)) = Failure::gravest(&texts)
    {
        (report.cause, report.failure) = (cause.to_owned(), Some(failure));
        return report;
    }
    let (before, from_headline) = texts.split_at(headline.min(texts.len()));
    read_headline(&mut report, before, from_headline);
    read_trace(&mut report, from_headline);
    if kind == ReportKind::Kasan && report.frames.is_empty() {
        // KMSAN, KCSAN and KFENCE print no `Call Trace:`.
        let frames = from_headline
            .iter()
            .map(|text| Frame::parse(text))
            .skip_while(Option::is_none);
        report.frames = frames.map_while(|frame| frame).take(MAX_FRAMES).collect();
        report.blamed = frame::blame(kind, &report.frames, false);
    }
    if kind == ReportKind::Bug
        && texts
            .iter()
            .any(|text| text.contains("rust_begin_unwind+0x") && !text.contains('?'))
    {
        // The panic's own line is missing, and the BUG's location is only that of the panic handler.
        (report.kind, report.location) = (ReportKind::RustPanic, None);
        "Rust panic whose message is not in the log".clone_into(&mut report.cause);
    }
    if kind == ReportKind::Oom && report.oom.is_none() {
        // The trace's task triggered the killer, and must not be taken for its victim.
        (report.task, report.pid) = (None, None);
    }
    report
}

/// Sets the cause and whatever else the headline gives. `lines` starts with the headline.
fn read_headline(report: &mut Report, before: &[&str], lines: &[&str]) {
    let Some((&text, after)) = lines.split_first() else {
        return;
    };
    // `WARN(condition, format)` prints its message between `cut here` and the headline.
    let is_message = |text: &&&str| {
        !grammar::is_cut_here(text) && !grammar::is_rule(text) && !text.is_empty() && Frame::parse(text).is_none()
    };
    let message = before.iter().find(is_message).copied();
    let description = after.first().filter(|text| !grammar::is_cpu_line(text)).copied();
    let cause = match report.kind {
        ReportKind::RustPanic => rust_panic(report, text, after),
        ReportKind::Panic => text.trim_start_matches(PANIC).trim().to_owned(),
        ReportKind::Oom => oom(report, text),
        ReportKind::Backtrace => "stack trace".to_owned(),
        ReportKind::Warning if grammar::is_warn(text) => warning(report, text, message),
        ReportKind::Ubsan => {
            let text = text
                .trim_start_matches("Internal error: ")
                .trim_start_matches("UBSAN: ");
            match text.split_once(" in ") {
                Some((check, location)) => {
                    report.location = Some(location.to_owned());
                    description.map_or_else(|| check.to_owned(), |description| format!("{check}: {description}"))
                }
                None => without_die_suffix(text).to_owned(),
            }
        }
        ReportKind::Segfault => FaultLine::parse(text).map_or_else(String::new, |line| {
            (report.task, report.pid, report.fault) = (Some(line.task.to_owned()), Some(line.pid), Some(line.fault));
            report.cpu = number_after(text, "likely on CPU ");
            line.cause
        }),
        ReportKind::HungTask => {
            let text = text.trim_start_matches("INFO: ").trim_end_matches('.');
            let task = text
                .rsplit_once(" blocked ")
                .or_else(|| text.rsplit_once(" can't die "));
            set_task(
                report,
                task.and_then(|(task, _)| task.strip_prefix("task ")?.rsplit_once(':')),
            );
            text.to_owned()
        }
        ReportKind::SoftLockup => {
            report.cpu = number_after(text, "CPU#");
            let task = text.split_once("! [").map(|(_, task)| task.trim_end_matches(']'));
            set_task(report, task.and_then(|task| task.rsplit_once(':')));
            text.split_once("lockup - ")
                .map_or(text, |(_, rest)| rest)
                .replace("! [", " [")
        }
        ReportKind::HardLockup => {
            report.cpu = number_after(text, "on cpu ");
            text.split_once("detected ").map_or(text, |(_, rest)| rest).to_owned()
        }
        ReportKind::RcuStall => text
            .split_once("INFO: ")
            .map_or(text, |(_, rest)| rest)
            .trim_end_matches(':')
            .to_owned(),
        _ => match text.split_once("ernel BUG at ") {
            Some((_, location)) => {
                let location = location.trim_end_matches('!');
                report.location = Some(location.to_owned());
                message.map_or_else(|| format!("BUG() at {location}"), str::to_owned)
            }
            None => {
                let labels = ["[ ", "BUG: ", "WARNING: ", "INFO: ", "Oops: ", "Internal error: "];
                let text = labels
                    .iter()
                    .fold(text, |text, label| text.strip_prefix(label).unwrap_or(text));
                let text = without_die_suffix(text.trim_end_matches(" ]"));
                let text = text.split_once("+0x").map_or(text, |(text, _)| text);
                // A bare `Oops: 0002 [#1]` leaves only its error code.
                let text = if frame::is_hex(text) { "oops" } else { text };
                let words = text
                    .split_whitespace()
                    .map(|word| frame::demangle(word).unwrap_or_else(|| word.to_owned()));
                Vec::from_iter(words).join(" ")
            }
        },
    };
    if !cause.is_empty() {
        report.cause = cause;
    }
}

/// Removes `: 0000 [#1] SMP PTI` from the line of `die()`.
fn without_die_suffix(text: &str) -> &str {
    match text.split_once(" [#") {
        Some((text, _)) => text.rsplit_once(": ").map_or(text, |(text, _)| text),
        None => text,
    }
}

fn rust_panic(report: &mut Report, text: &str, after: &[&str]) -> String {
    let text = text.trim_start_matches(RUST_PANIC);
    let message = after
        .iter()
        .take_while(|text| !grammar::is_cut_here(text) && grammar::headline(text).is_none());
    let whole = Vec::from_iter([text].iter().chain(message).copied()).join("\n");
    // Before Rust 1.73 the form was `'message', file:line:column`.
    let (message, location) = match whole.strip_prefix('\'').and_then(|rest| rest.rsplit_once("', ")) {
        Some((message, location)) => (message, location.lines().next().unwrap_or_default()),
        None => (&whole[text.len()..], text.trim_end_matches(':')),
    };
    report.location = Some(location.to_owned());
    message.trim().replace('\n', "; ")
}

fn oom(report: &mut Report, text: &str) -> String {
    let Some(victim) = &report.oom else {
        return text.split_once(": gfp_mask").map_or(text, |(text, _)| text).to_owned();
    };
    (report.task, report.pid) = (Some(victim.name.clone()), Some(victim.pid));
    let rss = victim
        .rss
        .map(|rss| format!(", {} resident", Bytes(rss)))
        .unwrap_or_default();
    let scope = match &victim.limit_cgroup {
        Some(path) => format!("cgroup {path} is "),
        None if victim.is_cgroup_limit => "a cgroup is ".to_owned(),
        None => String::new(),
    };
    format!("killed {} (pid {}{rss}): {scope}out of memory", victim.name, victim.pid)
}

/// Reads `WARNING: [CPU: 0 PID: 1 ]at FILE:LINE FUNCTION` or the newer `WARNING: FILE:LINE at FUNCTION, CPU#0: NAME/1`.
fn warning(report: &mut Report, text: &str, message: Option<&str>) -> String {
    let location = if let Some((place, task)) = text.split_once(", CPU#") {
        report.cpu = leading_number(task);
        set_task(
            report,
            task.split_once(": ").and_then(|(_, task)| task.rsplit_once('/')),
        );
        place.rsplit_once(" at ").and_then(|(file, _)| file.rsplit(' ').next())
    } else {
        (report.cpu, report.pid) = (number_after(text, "CPU: "), number_after(text, "PID: "));
        text.split_once(" at ").and_then(|(_, place)| place.split(' ').next())
    };
    report.location = location
        .filter(|word| word.contains('.') && word.contains(':'))
        .map(str::to_owned);
    let fallback = || report.location.as_ref().map(|location| format!("WARN() at {location}"));
    message
        .map(str::to_owned)
        .or_else(fallback)
        .unwrap_or_else(|| "WARN()".to_owned())
}

/// Reads the first stack trace, and the lines about its task that precede it.
fn read_trace(report: &mut Report, lines: &[&str]) {
    let mut lines = lines.iter().copied();
    let mut is_bystander = false;
    for text in lines.by_ref() {
        // An RCU stall may first show RCU's own starved thread, which is a victim.
        is_bystander |= report.kind == ReportKind::RcuStall && text.contains(" kthread starved for ");
        is_bystander &= !starts_with_any(text, "NMI backtrace for cpu|Task dump for CPU");
        if is_bystander {
            continue;
        }
        if grammar::is_trace_start(text) {
            break;
        }
        read_task(report, text);
        if report.frames.is_empty() && report.kind != ReportKind::Segfault {
            report.frames.extend(Frame::parse_program_counter(text));
        }
    }
    let starts_at_pc = !report.frames.is_empty();
    let trace = lines.take_while(|text| !starts_with_any(text, TRACE_END) && !text.starts_with("RIP  "));
    for frame in trace.filter_map(|text| Frame::parse_program_counter(text).or_else(|| Frame::parse(text))) {
        // arm64 repeats the program counter as the first frame.
        let is_repeated = starts_at_pc && report.frames.len() == 1 && report.frames[0] == frame;
        if !is_repeated && report.frames.len() < MAX_FRAMES {
            report.frames.push(frame);
        }
    }
    report.blamed = frame::blame(report.kind, &report.frames, starts_at_pc);
}

fn read_task(report: &mut Report, text: &str) {
    let taint_start = text.find("Not tainted").or_else(|| text.find("Tainted: "));
    if grammar::is_cpu_line(text) {
        let head = &text[..taint_start.unwrap_or(text.len())];
        let name = head
            .split_once(" Comm: ")
            .map(|(_, name)| name.trim_end().trim_end_matches(" Kdump: loaded"));
        let pid = number_after(head, " PID: ");
        // A hard lockup is reported by another CPU, and a hung task by khungtaskd.
        let is_same_cpu = report.cpu.is_none_or(|cpu| Some(cpu) == number_after(head, "CPU: "));
        if is_same_cpu && (report.pid.is_none() || report.pid == pid) {
            report.task = report.task.take().or(name.map(str::to_owned));
            (report.cpu, report.pid) = (number_after(head, "CPU: "), pid);
        }
    } else if let Some((name, rest)) = text.strip_prefix("task:").and_then(|rest| rest.split_once(" state:")) {
        set_task(
            report,
            rest.split_once(" pid:")
                .map(|(_, pid)| (name.trim_end(), pid.trim_start())),
        );
    } else if grammar::is_old_task(text) {
        let pid = text
            .rsplit_once(" 0x")
            .and_then(|(before_flags, _)| before_flags.split_whitespace().nth_back(1));
        set_task(report, text.get(..15).map(str::trim_end).zip(pid));
    } else if let Some(cpu) = text.strip_prefix("Task dump for CPU ") {
        report.cpu = report.cpu.or(leading_number(cpu));
    }
    if let Some(start) = taint_start.filter(|_| report.taint.is_none() && !text.starts_with("Tainted: [")) {
        let rest = text[start..]
            .trim_start_matches("Not tainted")
            .trim_start_matches("Tainted: ");
        let is_flags = |word: &&str| word.len() == 1 || word.bytes().all(|b| b.is_ascii_uppercase() || b == b'-');
        let flags: String = rest.split_whitespace().take_while(is_flags).collect();
        report.taint = Some(Taint::from_letters(&flags));
        let mut words = rest.split_whitespace().skip_while(is_flags);
        let release = words
            .next()
            .filter(|_| words.next().is_some_and(|build| build.starts_with('#')));
        report.release = release.map(str::to_owned);
    }
}

fn set_task(report: &mut Report, name_and_pid: Option<(&str, &str)>) {
    if let Some((name, pid)) = name_and_pid.filter(|_| report.task.is_none()) {
        (report.task, report.pid) = (Some(name.to_owned()), leading_number(pid));
    }
}

fn number_after(text: &str, key: &str) -> Option<u32> {
    leading_number(text.split_once(key)?.1)
}

/// Reads `Modules linked in:`. A long list continues on lines that start with one space.
fn modules(lines: &[Line]) -> Option<Vec<String>> {
    let mut texts = lines.iter().map(|line| line.text.as_str());
    let first = texts.find_map(|text| text.trim_start().strip_prefix("Modules linked in:"))?;
    let is_name = |word: &&str| word.chars().all(|c| c.is_ascii_alphanumeric() || "_-()+".contains(c));
    let continues = |text: &&str| text.starts_with(' ') && text.split_whitespace().next().is_some_and(|w| is_name(&w));
    let words = [first]
        .into_iter()
        .chain(texts.take_while(continues))
        .flat_map(str::split_whitespace);
    Some(words.take_while(is_name).map(str::to_owned).collect())
}

pub(super) fn is_complete(report: &Report, lines: &[Line], is_before_panic: bool) -> bool {
    let texts = Vec::from_iter(lines.iter().map(|line| line.text.trim()));
    let has = |matches: fn(&str) -> bool| texts.iter().any(|text| matches(text));
    let has_frames = !report.frames.is_empty();
    let is_trace_closed = texts.iter().rfind(|text| matches!(**text, "<TASK>" | "</TASK>")) != Some(&"<TASK>");
    let has_end = has(grammar::is_end)
        || has(grammar::is_panic_tail)
        // With `panic_on_warn` or `panic_on_oops`, a panic follows the trace instead.
        || is_before_panic
        || texts.len() > 1 && texts.last().is_some_and(|text| grammar::is_rule(text));
    let needs_end = has(grammar::is_die) || has(grammar::is_warn);
    match report.kind {
        ReportKind::Oom => report.oom.is_some() || has(|text| text.contains("no killable processes")),
        ReportKind::Segfault => true,
        kind if kind.is_failure() => true,
        ReportKind::Oops | ReportKind::RustPanic | ReportKind::Kasan | ReportKind::Ubsan => has_end,
        _ if needs_end => has_end,
        ReportKind::Bug if report.location.is_some() => has_end,
        ReportKind::Bug | ReportKind::Panic | ReportKind::RcuStall => is_trace_closed,
        _ => has_frames && is_trace_closed,
    }
}
