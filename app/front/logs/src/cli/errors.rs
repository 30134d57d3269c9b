//! `qd logs errors`: groups the exceptions and other errors of logs.

use qd_command::{Cli, Failure, output};
use qd_core::TimeContext;
use qd_kit::{format::plural, now};
use qd_logs_patterns::{Change, ErrorCounter, PatternSummary, Report};
use qd_logs_view::plain;
use serde_json::{Value, json};

use super::{
    args::ErrorsArgs,
    input::{Input, report_limit},
    patterns::{check_deployment, omission, parse_new_since, read_rows, since_note, time_cell},
};
use crate::new_since::NewSince;

pub(crate) fn run(cli: &Cli, args: &ErrorsArgs) -> Result<(), Failure> {
    let limit = args.input.result_limit(args.limit)?;
    let new_since = parse_new_since(args.new_since.as_deref())?;
    let input = Input::open(cli, &args.input, &args.reading)?;
    // The rows of a trace are joined only if they are oldest first.
    input.view.put_in_order(&|| false).map_err(Failure::failed)?;
    let mut counter = ErrorCounter::default();
    let mut entries = 0;
    read_rows(&input, |row| {
        entries += u64::from(!row.continues);
        counter.add(row);
    })?;
    check_deployment(new_since, &counter)?;
    let report = counter.report(new_since.resolve(&counter));
    let is_wanted = |group: &&PatternSummary| !args.changed || group.change.is_some();
    let mut shown = Vec::from_iter(report.patterns.iter().filter(is_wanted));
    let total = shown.len();
    shown.truncate(limit.unwrap_or(usize::MAX));
    if args.json {
        shown
            .iter()
            .for_each(|group| output::print_json(&to_json(group, &report)));
    } else if !shown.is_empty() {
        print_table(&shown, args.examples, &now());
        output::print(&since_note(&report, new_since.deployment(&counter)));
    }
    report_limit(limit, total, "groups");
    if entries == 0 {
        input.explain_empty();
    } else if report.patterns.is_empty() {
        let read = if entries == 1 {
            "1 entry".to_owned()
        } else {
            format!("{entries} entries")
        };
        output::print_stderr(&format!("no stack trace, and no level of error or above, in {read}"));
    } else if total == 0 {
        let groups = plural(report.patterns.len() as u64, "group");
        output::print_stderr(&format!("nothing is new or rising in {groups} of errors"));
    }
    input.finish(
        args.changed || new_since != NewSince::Recent,
        None,
        omission(report.ungrouped),
    )
}

/// Prints a row for each group, and below it the root cause, the top frame and perhaps the example.
fn print_table(groups: &[&PatternSummary], has_examples: bool, now: &TimeContext) {
    let mut rows = Vec::new();
    for group in groups {
        let exception = group.exception.as_deref();
        let title = exception.map_or_else(|| group.template.clone(), |found| found.outermost().to_string());
        rows.push(vec![
            group.count.to_string(),
            group.sparkline(),
            group.change.map_or("-", Change::as_str).to_owned(),
            time_cell(group.first, now),
            plain(&title),
        ]);
        let cause = exception.and_then(|found| found.root_cause());
        let frame = exception.and_then(|found| found.group_frame());
        let example = group.example.lines().filter(|_| has_examples);
        let details = (cause.map(|cause| format!("caused by {cause}")).into_iter())
            .chain(frame.map(|frame| format!("at {frame}")))
            .chain(example.map(|line| format!("| {}", line.replace('\t', "    "))));
        for detail in details {
            let mut row = vec![String::new(); 4];
            row.push(format!("  {}", plain(&detail)));
            rows.push(row);
        }
    }
    let header = ["COUNT", "TREND", "CHANGE", "FIRST", "ERROR"];
    output::print(&output::table(&header, &rows, 0..1));
}

fn to_json(group: &PatternSummary, report: &Report) -> Value {
    let exception = group.exception.as_deref();
    let cause = exception.and_then(|found| found.root_cause());
    let frame = exception.and_then(|found| found.group_frame());
    let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    json!({
        "type": exception.map(|found| &found.outermost().kind),
        "message": exception.map_or(&group.template, |found| &found.outermost().message),
        "cause": cause.map(|cause| json!({"type": cause.kind, "message": cause.message})),
        "frame": frame.map(|frame| json!({
            "function": known(&frame.function),
            "file": known(&frame.file),
            "line": frame.line,
        })),
        "language": exception.and_then(|found| found.language()).map(|language| language.as_str()),
        "count": group.count,
        "level": group.level.map(|level| level.name()),
        "first": group.first.map(|at| at.to_string()),
        "last": group.last.map(|at| at.to_string()),
        "trend": group.trend,
        "change": group.change.map(Change::as_str),
        "since": report.since.map(|at| at.to_string()),
        "example": group.example,
        "filter": group.filter,
    })
}
