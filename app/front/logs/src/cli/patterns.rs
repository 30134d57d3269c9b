//! `qd logs patterns`: groups the entries of logs into templates.

use qd_command::{Cli, Failure, output};
use qd_core::{TimeContext, Timestamp};
use qd_kit::now;
use qd_logs_patterns::{Change, MAX_PATTERNS, PatternCounter, PatternSummary};
use qd_logs_view::plain;
use serde_json::json;

use super::{
    args::PatternsArgs,
    input::{Input, report_limit},
    progress::with_progress,
};

pub(crate) fn run(cli: &Cli, args: &PatternsArgs) -> Result<(), Failure> {
    let (now, limit) = (now(), args.input.result_limit(args.limit)?);
    let since = args.new_since.as_ref().map(|time| time.resolve(now.at));
    let (input, mut counter) = (Input::open(cli, &args.input, &args.reading)?, PatternCounter::default());
    let read = with_progress(&input.view, || {
        input.view.each(&|| false, &mut |row| {
            counter.add(row);
            Ok(true)
        })
    });
    read.map_err(Failure::failed)?;
    let report = counter.report(since);
    let shown = report
        .patterns
        .iter()
        .filter(|pattern| !args.changed || pattern.change.is_some());
    let total = shown.clone().count();
    let shown = shown.take(limit.unwrap_or(usize::MAX));
    if args.json {
        shown.for_each(|pattern| output::print_json(&to_json(pattern, report.since)));
    } else {
        let rows = Vec::from_iter(shown.map(|pattern| cells(pattern, &now)));
        let header = ["COUNT", "LEVEL", "TREND", "CHANGE", "FIRST", "LAST", "PATTERN"];
        output::print(&output::table(&header, &rows, 0..1));
        if let Some(since) = report.since {
            output::print(&format!("\nChanges are since {:.19}.\n", since.date_time(&now.zone)));
        }
    }
    report_limit(limit, total, "patterns");
    if report.patterns.is_empty() {
        input.explain_empty();
    } else if total == 0 {
        output::print_stderr(&format!("none of the {} patterns has changed", report.patterns.len()));
    }
    let omission = (report.ungrouped > 0).then(|| {
        format!(
            "{} entries are not listed: the limit of {MAX_PATTERNS} patterns is reached; add a filter",
            report.ungrouped
        )
    });
    input.finish(args.changed || since.is_some(), None, omission)
}

fn cells(pattern: &PatternSummary, now: &TimeContext) -> Vec<String> {
    let time =
        |at: Option<Timestamp>| at.map_or_else(|| "-".to_owned(), |at| format!("{:.19}", at.date_time(&now.zone)));
    vec![
        pattern.count.to_string(),
        pattern.level.map_or("-", |level| level.name()).to_owned(),
        pattern.sparkline(),
        pattern.change.map_or("-", Change::as_str).to_owned(),
        time(pattern.first),
        time(pattern.last),
        plain(&pattern.template),
    ]
}

fn to_json(pattern: &PatternSummary, since: Option<Timestamp>) -> serde_json::Value {
    json!({
        "pattern": pattern.template,
        "count": pattern.count,
        "level": pattern.level.map(|level| level.name()),
        "first": pattern.first.map(|at| at.to_string()),
        "last": pattern.last.map(|at| at.to_string()),
        "trend": pattern.trend,
        "change": pattern.change.map(Change::as_str),
        "since": since.map(|at| at.to_string()),
        "example": pattern.example,
        "filter": pattern.filter,
    })
}
