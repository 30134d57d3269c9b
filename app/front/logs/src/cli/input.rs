//! Opens and filters the logs of a command, and reports what could not be read.

use std::{
    cell::Cell,
    collections::HashSet,
    io::{self, Read},
    path::Path,
    sync::Arc,
    thread::JoinHandle,
};

use qd_command::{Cli, Failure, ResultExt, output::print_stderr, redact};
use qd_core::Severity;
use qd_kit::now;
use qd_logs_condition::AuditedFilter;
use qd_logs_elasticsearch::{Client, Location, ReadMode, Selection};
use qd_logs_view::{FilterKind, Job, Pattern, RotationExtent, SharedPredicate, View};
use qd_os::text::escape_line;
use qd_pane::service_logs::{LogExtent, LogReader};

use super::{
    args::{InputArgs, ReadingArgs},
    operands::InputLogs,
    progress::with_progress,
};
use crate::{
    services::JOURNAL,
    store::{self, Pushdown, StoreQuery, StoreSource},
};

/// The exit status when a part of the input or of the result was left out.
pub(super) const EXIT_INCOMPLETE: u8 = 3;

/// Reports that a limit has left out some of `total` results. `noun` is their plural.
pub(super) fn report_limit(limit: Option<usize>, total: usize, noun: &str) {
    if let Some(limit) = limit.filter(|limit| *limit < total) {
        print_stderr(&format!("{limit} of {total} {noun} are shown, because of the limit"));
    }
}

/// Returns the message for a table of time buckets that lacks the empty ones.
pub(super) fn gaps_notice() -> String {
    "buckets without entries are not listed, because there are too many buckets: use a longer --bucket".to_owned()
}

/// Returns the `logs` option of the configuration, and warns if it may be invalid.
fn log_config(cli: &Cli) -> qd_config::LogConfig {
    let loaded = cli.load_config();
    if loaded.source.contains("logs") && loaded.has_errors() {
        print_stderr("the configuration has errors, so its log settings may not apply: run `qd setup --check`");
    }
    loaded.config.logs
}

/// Adds a log that another front reads, on a thread of its own.
fn add_from_reader(view: &View, reader: &LogReader, location: &str, extent: LogExtent) -> Result<(), Failure> {
    let (name, read) = (location.split('?').next().unwrap_or(location), reader.read);
    let (output, mut input) = io::pipe()?;
    let location = location.to_owned();
    let thread = std::thread::Builder::new().spawn(move || read(&location, extent, &mut input));
    let outcome = ReadOutcome(Some(thread.context("cannot start a thread")?));
    view.add_reader(name, Box::new(output.chain(outcome)))
        .map(drop)
        .map_err(Failure::failed)
}

/// Adds a store, and downloads its present documents.
fn add_store(
    view: &View,
    location: &str,
    selection: Selection,
    query: &StoreQuery,
    extent: LogExtent,
) -> Result<(), Failure> {
    let location: Location = location.parse().map_err(Failure::usage)?;
    let name = location.name();
    let failure = |error| Failure::failed(format!("{name}: {error}"));
    let client = Client::new(location).map_err(failure)?;
    let mode = if extent == LogExtent::Followed {
        ReadMode::Follow
    } else {
        ReadMode::Once
    };
    let (source, runtime) = (StoreSource::add(view, &name)?, store::runtime()?);
    let pipe = Arc::clone(&source.pipe);
    let mut reader = source.into_reader(client, selection, mode);
    query.limit_download(&mut reader, view, &name);
    runtime.block_on(reader.download()).map_err(failure)?;
    let feed = move || runtime.block_on(store::feed(reader, &pipe, mode));
    std::thread::Builder::new()
        .spawn(feed)
        .context("cannot start a thread")?;
    Ok(())
}

/// The end of a thread's output, which fails if the thread did.
struct ReadOutcome(Option<JoinHandle<io::Result<()>>>);

impl Read for ReadOutcome {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        let result = self.0.take().map_or(Ok(Ok(())), JoinHandle::join);
        result.map_err(|_| io::Error::other("the reader crashed"))?.map(|()| 0)
    }
}

impl InputArgs {
    /// Compiles `--grep`.
    pub(super) fn grep_pattern(&self) -> Result<Option<Pattern>, Failure> {
        self.grep
            .as_deref()
            .map(Pattern::regex)
            .transpose()
            .map_err(Failure::usage)
    }

    /// Fails without a path, and explains `-f` where it seems to be used as in `tail -f FILE`.
    fn check_paths(&self) -> Result<(), Failure> {
        let hint = |path: &str| format!("-f takes a filter; to follow a log, run `qd logs query {path} --follow`");
        let mut filters = self.filter.iter();
        if self.paths.is_empty() && self.operands.is_none() {
            let path = filters.find(|text| Path::new(text).exists() || qd_logs_view::is_location(text));
            // A store's location may have a password, and is not repeated.
            let path = path.map(|text| {
                if Location::has_scheme(text) {
                    "LOCATION"
                } else {
                    text.as_str()
                }
            });
            let fix = path.map_or("name a file or a service, or `-` for standard input".to_owned(), hint);
            return Err(Failure::usage(format!("no log was given: {}", escape_line(&fix))));
        }
        if let Some(path) = filters.find(|text| text.ends_with(".log") && Path::new(text).is_file()) {
            print_stderr(&hint(path));
        }
        Ok(())
    }

    /// Fails for the flags that reach secrets although the lines are redacted.
    fn check_redactable(&self, reading: &ReadingArgs) -> Result<(), Failure> {
        let mut filters = self.filter.iter().chain(&self.filter_out);
        if filters.any(|text| qd_logs_condition::program(text).is_some()) {
            return Err(redact::unsupported("VRL", "it can read the environment and files"));
        }
        if reading.get("encoding").is_some() {
            return Err(redact::unsupported(
                "--encoding",
                "secrets are not recognised in a wrong encoding; set it under `logs` in the configuration",
            ));
        }
        Ok(())
    }

    /// Returns the number of results that `--limit` (0 for all) and the filters' `limit:` allow. Fails if a filter has
    /// `sort:`, or an exclusion has `limit:`.
    pub(super) fn result_limit(&self, flag: usize) -> Result<Option<usize>, Failure> {
        let parse = |text: &String| qd_core::filter::parse(text).ok();
        let is_filter = |text: &&String| qd_logs_condition::program(text).is_none();
        let [kept, excluded] = [&self.filter, &self.filter_out]
            .map(|texts| Vec::from_iter(texts.iter().filter(is_filter).filter_map(parse)));
        if kept.iter().chain(&excluded).any(|query| !query.sort.is_empty()) {
            return Err(Failure::usage(
                "invalid filter: sort: is unsupported in a log; use ORDER BY in qd logs query --sql",
            ));
        }
        if excluded.iter().any(|query| query.limit.is_some()) {
            return Err(Failure::usage("invalid filter: limit: is unsupported in --filter-out"));
        }
        let limits = kept.iter().filter_map(|query| query.limit);
        let limits = limits.map(|limit| limit.try_into().unwrap_or(usize::MAX));
        Ok(limits.chain((flag > 0).then_some(flag)).min())
    }
}

pub(super) struct Input<'a> {
    pub(super) view: View,
    args: &'a InputArgs,
    audits: Vec<(FilterKind, Arc<AuditedFilter>)>,
    reported: HashSet<String>,
    is_result_empty: Cell<bool>,
    /// Whether a log of a service could not be opened.
    lacks_logs: bool,
}

impl<'a> Input<'a> {
    pub(super) fn open(cli: &Cli, args: &'a InputArgs, reading: &ReadingArgs) -> Result<Self, Failure> {
        Self::open_with(cli, args, reading, LogExtent::Present, Pushdown::RangeAndTerms.into())
    }

    /// As [`Input::open`], but it can follow the logs, and `query` decides which documents of a store and which
    /// rotated files are read.
    pub(super) fn open_with(
        cli: &Cli,
        args: &'a InputArgs,
        reading: &ReadingArgs,
        extent: LogExtent,
        mut query: StoreQuery,
    ) -> Result<Self, Failure> {
        args.check_paths()?;
        let (config, started) = (log_config(cli), now());
        let options = crate::log_options(&config, |key| reading.get(key)).map_err(Failure::usage)?;
        let create = if extent == LogExtent::Followed {
            View::for_following
        } else {
            View::for_queries
        };
        let view = create(options).map_err(Failure::failed)?;
        if let Some(redactor) = redact::redactor() {
            args.check_redactable(reading)?;
            view.redact_with(redactor);
            // A store would apply the terms to its documents, which have the secrets.
            query.pushdown = query.pushdown.min(Pushdown::Range);
        }
        view.set_extractors(reading.extractors()?);
        let logs = InputLogs::find(cli, args)?;
        for path in logs.locations.iter().filter(|path| !Location::has_scheme(path)) {
            match crate::services::reader(cli.fronts, path) {
                Some(reader) => add_from_reader(&view, reader, path, extent)?,
                // Without a start, the followed journal has only its last entries.
                None if path == JOURNAL
                    && extent == LogExtent::Followed
                    && let Some(since) = &args.time.since =>
                {
                    view.add_journal("", since.resolve(now().at)).map_err(Failure::failed)?;
                }
                None if let Some(original) = &args.original_path => {
                    let added = view.add_file_as(Path::new(path), Path::new(original));
                    added.map_err(Failure::failed)?;
                }
                None => drop(view.add_location(path).map_err(Failure::failed)?),
            }
        }
        let mut audits = Vec::new();
        for (kind, texts) in [(FilterKind::In, &args.filter), (FilterKind::Out, &args.filter_out)] {
            for text in texts {
                if qd_logs_condition::program(text).is_some() {
                    qd_command::guard::check_change(crate::VRL_FILTER)?;
                }
                let predicate: SharedPredicate = if let Some(result) = qd_logs_patterns::compile_filter(text, &started)
                {
                    result
                        .map_err(|errors| Failure::usage(errors.first().map(ToString::to_string).unwrap_or_default()))?
                } else if let Some(audit) = AuditedFilter::new(text, &started) {
                    audits.push((kind, Arc::clone(&audit)));
                    audit
                } else {
                    qd_logs_condition::predicate(text, &started).map_err(Failure::usage)?
                };
                view.add_filter(kind, text, predicate, true).map_err(Failure::usage)?;
            }
        }
        if let Some(pattern) = args.grep_pattern()? {
            view.add_filter(FilterKind::In, "--grep", pattern.into_entry_filter(), true)
                .map_err(Failure::usage)?;
        }
        if let Some(text) = args.time.to_filter()? {
            let predicate = qd_logs_condition::predicate(&text, &started).map_err(Failure::usage)?;
            view.add_filter(FilterKind::In, &text, predicate, true)
                .map_err(Failure::usage)?;
        }
        if let Some(level) = &args.level {
            view.set_level(Some(level.parse::<Severity>().map_err(Failure::usage)?));
        }
        if store::has_user_format(&config, reading.get("format")) || !view.extractors().is_empty() {
            query.pushdown = query.pushdown.min(Pushdown::Range);
        }
        // A store is searched last, so that an invalid filter fails at once.
        for path in logs.locations.iter().filter(|path| Location::has_scheme(path)) {
            let filters = Vec::from_iter(args.filter.iter().cloned().chain(args.time.to_filter()?));
            add_store(&view, path, query.selection(&filters, &started), &query, extent)?;
        }
        if !logs.rotated.is_empty() {
            crate::services::add_rotations(&view, &logs.rotated, &started);
            let rotations = match query.pushdown {
                Pushdown::Nothing => RotationExtent::All,
                Pushdown::Range | Pushdown::RangeAndTerms => RotationExtent::Selected(query.printed),
            };
            with_progress(&view, || view.open_rotations(rotations)).map_err(Failure::failed)?;
        }
        Ok(Self {
            view,
            args,
            audits,
            reported: HashSet::new(),
            is_result_empty: Cell::new(false),
            lacks_logs: logs.is_incomplete,
        })
    }

    /// Prints the messages that have not been printed yet.
    pub(super) fn report(&mut self, messages: impl IntoIterator<Item = String>) {
        for text in messages.into_iter().filter(|text| self.reported.insert(text.clone())) {
            print_stderr(&text);
        }
    }

    /// Prints what each term matches alone. Call it if the result is empty.
    pub(super) fn explain_empty(&self) {
        self.is_result_empty.set(true);
        // A mistake explains more, and `finish` reports it, as it does an unreadable input.
        if self.filter_mistake().is_none()
            && let Ok(counts) = self.view.count_terms(&now()).and_then(Job::wait)
            && (counts.entries == 0 || !counts.terms.is_empty())
        {
            counts.describe(&now()).iter().for_each(|line| print_stderr(line));
        }
        // Those counts lack the documents that a store has excluded.
        let snapshot = self.view.snapshot();
        for source in snapshot
            .sources
            .iter()
            .filter(|source| Location::has_scheme(&source.name))
        {
            let is_problem = |note: &&String| source.omissions.contains(note) || source.warnings.contains(note);
            for note in source.notes.iter().filter(|note| !is_problem(note)) {
                print_stderr(&format!("{}: {note}", source.name));
            }
        }
    }

    /// Returns what has been left out or guessed so far.
    pub(super) fn problems(&self, needs_times: bool) -> Vec<String> {
        let snapshot = self.view.snapshot();
        let mut problems = snapshot.problems();
        problems.extend(self.view.extractor_warnings());
        let has_bounds = |text: &String| {
            qd_core::filter::parse(text).is_ok_and(|query| query.since.is_some() || query.until.is_some())
        };
        let mut filters = self.args.filter.iter().chain(&self.args.filter_out);
        if needs_times || self.args.time.is_set() || filters.any(has_bounds) {
            let without_times = snapshot
                .sources
                .iter()
                .filter(|source| !source.has_times && source.len > 0);
            let problem = "no timestamps were recognised, so time filters and buckets do not apply to it";
            problems.extend(without_times.map(|source| format!("{}: {problem}", source.name)));
        }
        let partial = self.view.filter_problems().into_iter().filter(|it| !it.is_total);
        problems.extend(partial.map(|problem| problem.message));
        problems
    }

    /// Returns why a filter cannot have matched any of the entries so far.
    pub(super) fn filter_mistake(&self) -> Option<String> {
        let impossible = self.view.filter_problems().into_iter().find(|it| it.is_total);
        self.audits
            .iter()
            .find_map(|(kind, audit)| audit.mistake().filter(|_| *kind == FilterKind::In))
            .or(impossible.map(|problem| problem.message))
    }

    /// Prints the problems of the input and the result. Fails if a filter is mistyped or something was left out.
    pub(super) fn finish(
        mut self,
        needs_times: bool,
        warning: Option<String>,
        omission: Option<String>,
    ) -> Result<(), Failure> {
        let terms = self.args.filter.iter().chain(&self.args.grep);
        let omission = omission.or(self
            .view
            .undecoded_matches(terms)
            .filter(|_| self.is_result_empty.get()));
        self.report(
            self.problems(needs_times)
                .into_iter()
                .chain(warning)
                .chain(omission.clone()),
        );
        if let Some(mistake) = self.filter_mistake() {
            return Err(Failure::usage(format!("invalid filter: {}", escape_line(&mistake))));
        }
        self.report(Vec::from_iter(
            self.audits.iter().filter_map(|(_, audit)| audit.warning()),
        ));
        if self.view.snapshot().is_incomplete() || self.lacks_logs || omission.is_some() {
            return Err(Failure::new(EXIT_INCOMPLETE, ""));
        }
        Ok(())
    }
}
