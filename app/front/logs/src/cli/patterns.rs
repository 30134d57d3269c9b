//! `qd logs patterns`: groups the entries of logs into templates.

use std::{cmp::Reverse, os::unix::fs::MetadataExt, time::Duration};

use qd_command::{Cli, Failure, output, time::TimeArg};
use qd_core::{TimeContext, Timestamp};
use qd_kit::now;
use qd_logs_patterns::{
    Change, Deployment, ErrorCounter, MAX_EXCEPTIONS, MAX_PATTERNS, PatternCounter, PatternSummary, Report,
};
use qd_logs_view::{Row, plain};
use qd_os::text::escape_line;
use serde_json::json;

use super::{
    args::PatternsArgs,
    input::{Input, report_limit},
    progress::with_progress,
};
use crate::new_since::{NO_DEPLOYMENT, NewSince};

/// The number of words of a pattern's example that are looked for in an exception's example.
const COMPARED_WORDS: usize = 8;

/// Parses `--new-since`: a time, `deploy`, or the path of a release.
pub(super) fn parse_new_since(text: Option<&str>) -> Result<NewSince, Failure> {
    let Some(text) = text else {
        return Ok(NewSince::Recent);
    };
    if NewSince::is_deployment_word(text) {
        return Ok(NewSince::Deployment);
    }
    let invalid = |cause: String| Failure::usage(format!("invalid --new-since `{}`: {cause}", escape_line(text)));
    match TimeArg::parse(text) {
        Ok(time) => Ok(NewSince::Time(time.resolve(now().at))),
        Err(_) if text.contains('/') => {
            // A link is not followed, because its own time is that at which the release was switched.
            let info =
                std::fs::symlink_metadata(text.trim_end_matches('/')).map_err(|error| invalid(error.to_string()))?;
            let modified = Duration::from_secs(info.mtime().try_into().unwrap_or_default());
            Ok(NewSince::Time(Timestamp(0).after(modified)))
        }
        Err(error) => Err(invalid(error.message.to_string())),
    }
}

/// Fails if changes are wanted since a deployment that the log does not have.
pub(super) fn check_deployment(new_since: NewSince, errors: &ErrorCounter) -> Result<(), Failure> {
    if new_since == NewSince::Deployment && errors.last_deployment().is_none() {
        return Err(Failure::failed(format!(
            "{NO_DEPLOYMENT}: give --new-since the path of the release, or a time from `qd host changes`"
        )));
    }
    Ok(())
}

pub(super) fn read_rows(input: &Input<'_>, mut add: impl FnMut(&Row)) -> Result<(), Failure> {
    let read = with_progress(&input.view, || {
        input.view.each(&|| false, &mut |row| {
            add(row);
            Ok(true)
        })
    });
    read.map(drop).map_err(Failure::failed)
}

/// Returns the line below a table that names the start of the recent period.
pub(super) fn since_note(report: &Report, deployment: Option<Deployment>) -> String {
    let Some(since) = report.since else {
        return String::new();
    };
    let entry = deployment.map(|found| format!(", when the log has \"{}\"", plain(&found.message)));
    format!(
        "\nChanges are since {:.19}{}.\n",
        since.date_time(&now().zone),
        entry.unwrap_or_default()
    )
}

/// Returns the message for entries that are in no group.
pub(super) fn omission(ungrouped: u64) -> Option<String> {
    (ungrouped > 0).then(|| {
        format!(
            "{ungrouped} entries are not listed: the limit of {MAX_PATTERNS} patterns or {MAX_EXCEPTIONS} exceptions is reached; add a filter"
        )
    })
}

pub(super) fn time_cell(at: Option<Timestamp>, now: &TimeContext) -> String {
    at.map_or_else(|| "-".to_owned(), |at| format!("{:.19}", at.date_time(&now.zone)))
}

pub(crate) fn run(cli: &Cli, args: &PatternsArgs) -> Result<(), Failure> {
    let (now, limit) = (now(), args.input.result_limit(args.limit)?);
    let new_since = parse_new_since(args.new_since.as_deref())?;
    let input = Input::open(cli, &args.input, &args.reading)?;
    let mut counter = PatternCounter::default();
    let mut errors = ErrorCounter::default();
    let needs_errors = args.changed || new_since == NewSince::Deployment;
    read_rows(&input, |row| {
        counter.add(row);
        if needs_errors {
            errors.add(row);
        }
    })?;
    check_deployment(new_since, &errors)?;
    let mut report = counter.report(new_since.resolve(&errors));
    if args.changed {
        // An old first line may hide a new exception.
        let errors = errors.report(report.since);
        report.ungrouped = report.ungrouped.max(errors.ungrouped);
        let is_changed_exception = |group: &PatternSummary| group.exception.is_some() && group.change.is_some();
        add_exceptions(
            &mut report.patterns,
            errors.patterns.into_iter().filter(is_changed_exception),
        );
        report.patterns.sort_by_key(|pattern| Reverse(pattern.count));
    }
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
        output::print(&since_note(&report, new_since.deployment(&errors)));
    }
    report_limit(limit, total, "patterns");
    if report.patterns.is_empty() {
        input.explain_empty();
    } else if total == 0 {
        output::print_stderr(&format!("none of the {} patterns has changed", report.patterns.len()));
    }
    input.finish(
        args.changed || new_since != NewSince::Recent,
        None,
        omission(report.ungrouped),
    )
}

/// Adds groups of exceptions. One that has exactly the entries of a changed pattern shares that pattern's row.
fn add_exceptions(patterns: &mut Vec<PatternSummary>, groups: impl Iterator<Item = PatternSummary>) {
    let extent = |summary: &PatternSummary| (summary.count, summary.first, summary.last, summary.level);
    for group in groups {
        // Two errors of the same second have the same extent, so the message's start is compared too.
        let is_in_group = |message: &str| {
            message
                .split(' ')
                .take(COMPARED_WORDS)
                .all(|word| group.example.contains(word))
        };
        let same_entries = patterns.iter_mut().find(|pattern| {
            let is_free = pattern.change.is_some() && pattern.exception.is_none();
            is_free && extent(pattern) == extent(&group) && is_in_group(&pattern.example)
        });
        match same_entries {
            Some(pattern) => pattern.exception = group.exception,
            None => patterns.push(group),
        }
    }
}

fn cells(pattern: &PatternSummary, now: &TimeContext) -> Vec<String> {
    let text = match pattern.exception.as_ref().map(ToString::to_string) {
        Some(exception) if exception != pattern.template => format!("{} [{exception}]", pattern.template),
        _ => pattern.template.clone(),
    };
    vec![
        pattern.count.to_string(),
        pattern.level.map_or("-", |level| level.name()).to_owned(),
        pattern.sparkline(),
        pattern.change.map_or("-", Change::as_str).to_owned(),
        time_cell(pattern.first, now),
        time_cell(pattern.last, now),
        plain(&text),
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
        "exception": pattern.exception.as_ref().map(ToString::to_string),
    })
}
