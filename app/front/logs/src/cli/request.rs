//! `qd logs request`: prints one request's entries from several logs, with the gaps between them.

use std::{collections::HashSet, io::Write};

use clap::{Args, builder::NonEmptyStringValueParser};
use qd_command::{Cli, Failure, output};
use qd_kit::format::plural;
use qd_logs_view::{EntryEncoder, Error, ExportFormat, FilterKind, Job, RequestIds, Selection, View, plain};
use qd_pane::service_logs::LogExtent;

use super::{
    args::{InputArgs, OutputFormat, ReadingArgs},
    input::Input,
    progress::with_progress,
    readable::ReadablePrinter,
};
use crate::store::{Pushdown, StoreQuery};

#[derive(Debug, Clone, Args)]
pub(crate) struct RequestArgs {
    /// Request ID or trace ID
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    input: InputArgs,
    /// Print one JSON object per entry, with the seconds since the previous one as `gap`
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    reading: ReadingArgs,
}

pub(crate) fn run(cli: &Cli, args: &RequestArgs) -> Result<(), Failure> {
    let selection = Selection {
        limit: args.input.result_limit(0)?,
        needs_numbers: args.json,
        ..Selection::default()
    };
    let query = StoreQuery {
        word: Some(args.id.clone()),
        ..Pushdown::RangeAndTerms.into()
    };
    let input = Input::open_with(cli, &args.input, &args.reading, LogExtent::Present, query)?;
    let view = &input.view;
    let complete = || {
        view.complete_request(RequestIds::new(args.id.clone()))
            .and_then(Job::wait)
    };
    let request = with_progress(view, complete).map_err(Failure::failed)?;
    let filter = request.filter();
    let predicate = qd_logs_view::language(&filter, &qd_kit::now()).map_err(Failure::usage)?;
    view.add_filter(FilterKind::In, &filter, predicate, true)
        .map_err(Failure::usage)?;
    match print(cli, view, selection, args.json) {
        Err(Error::Write { error, .. }) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
        Err(error) => return Err(Failure::failed(error)),
        Ok(sources) if sources.is_empty() => input.explain_empty(),
        Ok(sources) => output::print_stderr(&format!(
            "found in {} of {}, by {}",
            sources.len(),
            plural(view.snapshot().sources.len() as u64, "log"),
            plain(&request.ids().join(", "))
        )),
    }
    input.finish(false, request.warning().map(str::to_owned), None)?;
    Failure::check_status(if request.is_partial() {
        super::input::EXIT_INCOMPLETE
    } else {
        0
    })
}

/// Prints the entries that pass the filters. Returns the IDs of their sources.
fn print(cli: &Cli, view: &View, selection: Selection, is_json: bool) -> Result<HashSet<u32>, Error> {
    let names = Vec::from_iter(view.snapshot().sources.iter().map(|source| source.name.clone()));
    let mut readable = ReadablePrinter::new(cli, &names, Vec::new(), &[]).with_gaps();
    let mut encoder = EntryEncoder::new(ExportFormat::JsonLines).with_gaps();
    // Readable rows are already safe for a terminal.
    let mut out: Box<dyn Write + Send> = if is_json {
        super::export::stdout(OutputFormat::Json)
    } else {
        Box::new(std::io::stdout())
    };
    let mut sources = HashSet::new();
    view.select(selection, &mut |entry| {
        let mut text = Vec::new();
        sources.insert(entry.rows.first().pos.source);
        if is_json {
            encoder.write(&mut text, entry);
        } else {
            readable.write(&mut text, entry.rows, entry.source, false);
        }
        out.write_all(&text).map_err(|error| Error::Write {
            path: "standard output".into(),
            error,
        })
    })?;
    Ok(sources)
}
