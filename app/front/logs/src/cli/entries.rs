//! The form of `qd logs query` that prints entries instead of a table.

use std::collections::HashSet;

use qd_command::{Cli, Failure, output::print_stderr};
use qd_logs_view::{Error, ExportFormat, Selection, View};
use qd_pane::service_logs::LogExtent;

use super::{
    args::{OutputFormat, QueryArgs},
    follow,
    input::{Input, report_limit},
    printer::EntryPrinter,
    progress::with_progress,
    readable::ReadablePrinter,
};
use crate::store::{Pushdown, StoreQuery};

/// The maximum number of columns that `--fields all` adds.
const MAX_FIELD_COLUMNS: usize = 1000;

impl QueryArgs {
    pub(super) fn selection(&self, limit: Option<usize>) -> Selection {
        let mut selection = Selection::default();
        (selection.tail, selection.limit) = (self.tail, limit);
        selection.before = self.before_context.or(self.context).unwrap_or(0).into();
        selection.after = self.after_context.or(self.context).unwrap_or(0).into();
        selection.needs_numbers = if self.fields.is_empty() || self.wants_all_fields() {
            self.output != OutputFormat::Text
        } else {
            self.fields.iter().any(|name| name == "line")
        };
        selection
    }

    fn check_output(&self) -> Result<(), Failure> {
        Err(Failure::usage(match self.output {
            OutputFormat::Json | OutputFormat::Csv if self.raw => "--raw cannot be used with JSON or CSV output",
            OutputFormat::Text if self.wants_all_fields() => "--fields all needs --output csv or json",
            OutputFormat::Csv if self.wants_all_fields() && self.follow => {
                "--fields all cannot be used with --follow in CSV, whose header comes first: name the fields, or use --json"
            }
            _ => return Ok(()),
        }))
    }
}

pub(super) fn run(cli: &Cli, args: &QueryArgs, limit: Option<usize>) -> Result<(), Failure> {
    args.check_output()?;
    let extent = if args.follow {
        LogExtent::Followed
    } else {
        LogExtent::Present
    };
    let selection = args.selection(limit);
    let pushdown = if selection.before > 0 || selection.after > 0 {
        Pushdown::Range
    } else {
        Pushdown::RangeAndTerms
    };
    let query = StoreQuery {
        printed: selection,
        ..pushdown.into()
    };
    let mut input = Input::open_with(cli, &args.input, &args.reading, extent, query)?;
    let view = input.view.clone();
    let mut all_fields = Vec::new();
    if args.wants_all_fields() && args.output == OutputFormat::Csv {
        all_fields = with_progress(&view, || field_names(&view, selection)).map_err(Failure::failed)?;
    }
    let omission = (all_fields.len() > MAX_FIELD_COLUMNS)
        .then(|| format!("only the first {MAX_FIELD_COLUMNS} fields are columns: name the fields, or use --json"));
    all_fields.truncate(MAX_FIELD_COLUMNS);
    let mut printer = EntryPrinter::new(args, all_fields);
    if args.output == OutputFormat::Text && args.fields.is_empty() && !args.prints_raw_lines() {
        let sources = Vec::from_iter(view.snapshot().sources.iter().map(|source| source.name.clone()));
        let highlights = Vec::from_iter(args.input.grep_pattern()?);
        printer.set_readable(ReadablePrinter::new(cli, &sources, highlights, &args.input.filter));
    }
    let _signals = args.follow.then(|| follow::SignalGuard::new(&view)).transpose()?;
    let printed = if args.follow || args.tail.is_none() && view.is_open_pipe() {
        follow::run(&mut input, selection, &mut printer).map(|()| printer.matches())
    } else if args.prints_raw_lines() && selection == Selection::default() {
        // Lines need not be joined into entries for this.
        let job = view.export(super::export::stdout(args.output), ExportFormat::Raw);
        job.and_then(|job| job.wait())
    } else {
        view.select(selection, &mut |entry| printer.print(entry))
            .map(|()| printer.matches())
    };
    let flushed = printer.flush();
    match printed.and_then(|count| flushed.map(|()| count)) {
        Err(Error::Write { error, .. }) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
        Err(error) => return Err(Failure::failed(error)),
        Ok(_) if args.follow || args.tail == Some(0) || limit == Some(0) => {}
        Ok(0) => input.explain_empty(),
        Ok(count) if limit.is_some_and(|limit| limit as u64 == count) => report_further_matches(&view, count),
        Ok(_) => {}
    }
    input.report(printer.field_warnings(&view));
    let failure = follow::failures(&view).pop();
    input.finish(false, None, omission.or(failure))
}

/// Reports the matches that a limit has left out. Those of a long input are not counted, which would undo its purpose.
fn report_further_matches(view: &View, shown: u64) {
    match view.is_small().then(|| view.count_entries()) {
        Some(Ok(total)) => report_limit(Some(shown as usize), total as usize, "entries"),
        _ => print_stderr(&format!("stopped at the limit of {shown}; further entries may match")),
    }
}

/// Returns the names of the selected entries' fields in the order of their appearance, up to one beyond the limit.
fn field_names(view: &View, selection: Selection) -> Result<Vec<String>, Error> {
    let (mut names, mut seen) = (Vec::new(), HashSet::new());
    view.select(selection, &mut |selected| {
        selected.rows.read(selected.source, |entry| {
            entry.each_field(&mut |name, _| {
                if names.len() <= MAX_FIELD_COLUMNS && !seen.contains(name) {
                    seen.insert(name.to_owned());
                    names.push(name.to_owned());
                }
            });
        });
        Ok(())
    })?;
    Ok(names)
}
