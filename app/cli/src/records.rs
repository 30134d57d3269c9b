//! `qd records`: queries a session's recording on disk. The session does not have to be running.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    io::{self, IsTerminal, Write as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::Args;
use qd_command::{
    Cli, EXIT_INCOMPLETE, Failure, control, filter,
    guard::is_redacting,
    output::{self, print, print_stderr},
    remote::InputFile,
    rows, session,
    time::TimeArgs,
};
use qd_core::{Filter, Record, Schema, TimeContext, TimeSpec, filter::FieldType};
use qd_kit::text_table::TableLayout;
use qd_recorder::{Query, Reader, RecordRedactor, Redaction, Search, SearchOrder, bundle};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// How long a new session's recording is awaited, and how often it is tried.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A search that ends sooner shows no progress.
const PROGRESS_DELAY: Duration = Duration::from_millis(300);
/// The records from which values are suggested after an empty result.
const SAMPLE_SIZE: usize = 10_000;
const MAX_SUGGESTIONS: usize = 40;
const DEFAULT_LIMIT: usize = 1000;

/// Fields of engines that the bus does not declare. A recording without them has no such events.
const ENGINE_FIELDS: &str = "container container_id image project exit_code context namespace object reason pod uid \
                             kind cause task state pid process function module rule subject unit cgroup component \
                             plugin query command pane incident";

#[derive(Debug, Clone, Args)]
pub(crate) struct RecordsArgs {
    /// Print only matching records, such as `level:>=error`, `status:503 path:/api/*`, `since:15m` or plain words
    #[arg(value_name = "FILTER")]
    words: Vec<String>,
    #[command(flatten)]
    only: filter::FilterArgs,
    #[command(flatten)]
    time: TimeArgs,
    /// Print a file stored in a bundle (config.kdl, layout.kdl), or `about` for its versions and time range
    #[arg(long, value_name = "NAME", conflicts_with_all = ["words", "filter", "view", "since", "until", "json"])]
    show: Option<String>,
    /// Print only the newest COUNT records (0 prints all; default: 1000, with exit status 3 if there are more)
    #[arg(short = 'n', long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Print one JSON object per line
    #[arg(short, long)]
    json: bool,
    /// Recording or bundle to read, or ssh://user@host/path (default: the session's recording)
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Export the range from --since (default: 1h) to --until as a bundle, which --file can read on any host
    #[arg(long, value_name = "FILE", conflicts_with_all = ["words", "filter", "view", "json", "show"])]
    bundle: Option<PathBuf>,
    /// Start of the bundle, such as 15m (ago), 12:30 or 2026-11-23T12:30
    #[arg(
        long,
        value_name = "TIME",
        default_value = "1h",
        requires = "bundle",
        conflicts_with = "since",
        allow_hyphen_values = true
    )]
    from: String,
    /// End of the bundle, such as 5m (ago), 12:45 or 2026-11-23T12:45
    #[arg(
        long,
        value_name = "TIME",
        default_value = "now",
        requires = "bundle",
        conflicts_with = "until",
        allow_hyphen_values = true
    )]
    to: String,
}

fn parse_time(text: &str, now: &TimeContext) -> Result<TimeSpec, Failure> {
    TimeSpec::parse(text, now).map_err(|e| Failure::usage(format!("invalid time `{text}`: {}", e.message)))
}

fn open_file(path: &Path) -> Result<Reader, Failure> {
    if !path.exists() {
        return Err(Failure::failed(format!(
            "recording {} not found; a session writes one unless its recorder is off",
            path.display()
        )));
    }
    Reader::open(path).map_err(failure)
}

/// Opens a session's recording. A new session creates it with its first batch, so that is awaited.
fn open_session(name: &str) -> Result<Reader, Failure> {
    let path = qd_recorder::recording_path(&session::paths().state_dir, name);
    let deadline = Instant::now() + CREATION_TIMEOUT;
    loop {
        match open_file(&path) {
            Err(_) if Instant::now() < deadline && control::is_recording(name) => std::thread::sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

pub(crate) fn run(cli: &Cli, args: &RecordsArgs) -> Result<(), Failure> {
    let session = cli.session_name();
    let file = args.file.as_deref().map(InputFile::open_recording).transpose()?;
    let reader = match &file {
        Some(file) => open_file(file.path())?,
        None => open_session(session.as_deref().unwrap_or(session::DEFAULT_SESSION))?,
    };
    if args.bundle.is_none() {
        reader.verify().map_err(failure)?;
    }
    // The recording may predate a built-in rule or one of the user's.
    let config = qd_config::load(&cli.config_file()).config;
    let rules = match Redaction::with(config.redact.iter().map(String::as_str)) {
        _ if let Some(redactor) = qd_command::redact::redactor() => Redaction::from(redactor),
        Err(e) if args.bundle.is_some() => return Err(Failure::failed(e)),
        rules => rules.unwrap_or_default(),
    };
    let result = read(cli, &reader, args, &rules);
    match (reader.damage(), result) {
        (Some(damage), Ok(())) => Err(Failure::failed(damage)),
        (Some(damage), Err(cut)) if cut.status == EXIT_INCOMPLETE => {
            print_stderr(&cut.text);
            Err(Failure::failed(damage))
        }
        (damage, result) => {
            damage.inspect(|damage| print_stderr(damage));
            result
        }
    }
}

/// SQLite's messages may quote parts of the file.
fn failure(error: qd_recorder::RecorderError) -> Failure {
    Failure::failed(qd_os::text::escape_controls(&error.to_string()).into_owned())
}

/// Prints or exports the readable part of a recording.
fn read(cli: &Cli, reader: &Reader, args: &RecordsArgs, rules: &Redaction) -> Result<(), Failure> {
    let mut redactor = RecordRedactor::default();
    let now = qd_kit::now();
    if let Some(out) = &args.bundle {
        let range = args.time.range(now.at)?;
        let from = range.since.unwrap_or(parse_time(&args.from, &now)?.start(now.at));
        let to = range.until.unwrap_or(parse_time(&args.to, &now)?.end(now.at));
        if from > to {
            return Err(Failure::usage(format!(
                "invalid time range: the bundle would start ({from}) after its end ({to}); set --since"
            )));
        }
        let extra = bundle::Attachments::default();
        let count =
            bundle::write(reader, from, to, &extra, &cli.fronts.exported_streams(), rules, out).map_err(failure)?;
        print_stderr(&format!("wrote {}, {}", out.display(), qd_redact::summary(count)));
        return Ok(());
    }
    if let Some(name) = &args.show {
        return show(reader, name);
    }
    let mut only = args.only.within(&args.time)?;
    only.filter
        .extend((!args.words.is_empty()).then(|| args.words.join(" ")));
    let schema = qd_bus::schema();
    let text = only.text()?;
    let filter = qd_bus::compile_filter(&text, &now).map_err(|errors| filter::invalid(&text, &errors))?;
    let requested = filter.limit().map(|_| rows::row_limit(&filter)).or(args.limit);
    let limit = match requested {
        Some(0) => usize::MAX,
        requested => requested.unwrap_or(DEFAULT_LIMIT),
    };
    let query = Query {
        filter: filter.clone(),
        schema,
        // One more record shows whether the default limit cuts the output.
        limit: limit + usize::from(requested.is_none()),
        ..Query::default()
    };
    let found = if is_redacting() {
        search_redacted(reader, &query, rules)?
    } else {
        search(reader, query)?
    };
    let Some(mut records) = found else {
        return Ok(());
    };
    if records.is_empty() {
        check_fields(reader, &filter, &now)?;
        suggest_values(reader, &filter)?;
    }
    qd_recorder::sort_by_time(&mut records, qd_kit::now().at);
    for record in &mut records {
        *record = redactor.redact(rules, record);
    }
    let is_truncated = requested.is_none() && records.len() > limit;
    records.drain(..records.len().saturating_sub(limit));
    if !filter.sort().is_empty() {
        records.sort_by(|a, b| filter.compare(a, b));
    }
    let mut out = String::new();
    for record in &records {
        if args.json {
            out.push_str(&output::json_line(&qd_recorder::export::json(record)));
        } else {
            line(record, &mut out);
        }
        if out.len() > 1 << 16 {
            print(&out);
            out.clear();
        }
    }
    print(&out);
    if is_truncated {
        return Err(Failure::new(
            EXIT_INCOMPLETE,
            format!("only the newest {limit} records were printed; -n 0 prints all"),
        ));
    }
    Ok(())
}

/// Fails if the filter compares a field that no engine declares and no record has.
fn check_fields(reader: &Reader, filter: &Filter, now: &TimeContext) -> Result<(), Failure> {
    let add = |schema: Schema, name| match schema.get(name) {
        Some(_) => schema,
        None => schema.with(name, FieldType::Any, ""),
    };
    let schema = ENGINE_FIELDS.split(' ').fold(qd_bus::schema(), add);
    for field in filter.compared_fields() {
        if field.is_also_text || schema.get(field.name).is_some() {
            continue;
        }
        let Ok(filter) = Filter::new(&format!("{}:*", field.name), &schema, now) else {
            continue;
        };
        let query = Query {
            filter,
            limit: 1,
            ..Query::default()
        };
        if search(reader, query)?.is_some_and(|found| found.is_empty()) {
            return Err(Failure::usage(format!(
                "invalid filter: {}",
                schema.unknown_field(field.name)
            )));
        }
    }
    Ok(())
}

/// Tells a user which events or sources there are. Any name is possible, so a wrong one cannot be refused.
fn suggest_values(reader: &Reader, filter: &Filter) -> Result<(), Failure> {
    let is_compared = |name: &&str| filter.compared_fields().iter().any(|field| field.name == *name);
    let names = Vec::from_iter(["event", "source"].into_iter().filter(is_compared));
    if names.is_empty() || !io::stderr().is_terminal() {
        return Ok(());
    }
    let query = Query {
        limit: SAMPLE_SIZE,
        ..Query::default()
    };
    let latest = search(reader, query)?.unwrap_or_default();
    for name in names {
        let value = |record: &Record| match name {
            "source" => Some(record.source().to_string()),
            _ => record.get(name).map(|value| value.to_string()),
        };
        let values = Vec::from_iter(BTreeSet::from_iter(latest.iter().filter_map(value)));
        if !values.is_empty() {
            let list = qd_os::text::escape_line(&values[..values.len().min(MAX_SUGGESTIONS)].join(", "));
            print_stderr(&format!("no record matches; the latest ones have {name}: {list}"));
        }
    }
    Ok(())
}

/// Returns the newest records that match after redaction. The index covers the stored text, so it is not used.
fn search_redacted(reader: &Reader, query: &Query, rules: &Redaction) -> Result<Option<Vec<Record>>, Failure> {
    let (since, until) = query.filter.window();
    let all = Query::default();
    let in_range = Query {
        from: since.unwrap_or(all.from),
        to: until.unwrap_or(all.to),
        limit: usize::MAX,
        ..all
    };
    search_until(reader, in_range, query.limit, |page| {
        let mut redactor = RecordRedactor::default();
        let redacted = page.iter().map(|record| redactor.redact(rules, record));
        redacted.filter(|record| query.filter.matches(record)).collect()
    })
}

/// Returns the newest matches, or `None` if standard output was closed during the search.
fn search(reader: &Reader, query: Query) -> Result<Option<Vec<Record>>, Failure> {
    search_until(reader, query, usize::MAX, |page| page)
}

/// As [`search`], but it keeps what `select` returns for each page, and stops once that is `limit` records.
fn search_until(
    reader: &Reader,
    query: Query,
    limit: usize,
    select: impl Fn(Vec<Record>) -> Vec<Record>,
) -> Result<Option<Vec<Record>>, Failure> {
    let (mut search, mut progress) = (Search::new(query, SearchOrder::NewestFirst), ProgressLine::default());
    let (started, mut pages, mut count) = (Instant::now(), Vec::new(), 0);
    loop {
        let page = select(search.next_page(reader).map_err(failure)?);
        count += page.len();
        pages.push(page);
        if search.is_done() || count >= limit {
            return Ok(Some(pages.into_iter().rev().flatten().collect()));
        }
        if is_stdout_closed() {
            return Ok(None);
        }
        if started.elapsed() >= PROGRESS_DELAY {
            let percent = search.progress().percent();
            progress.show(&format!("searching: {percent}%, {count} found (Ctrl-C cancels)"));
        }
    }
}

/// Detects a pipe without a reader, without writing to it.
fn is_stdout_closed() -> bool {
    let stdout = io::stdout();
    let mut polled = [PollFd::new(&stdout, PollFlags::empty())];
    poll(&mut polled, Some(&Timespec::default())).is_ok()
        && polled[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// A line on standard error that is erased when it is dropped.
#[derive(Default)]
struct ProgressLine {
    is_shown: bool,
}

impl ProgressLine {
    /// Does nothing unless standard error is a terminal on which this process is in the foreground.
    fn show(&mut self, text: &str) {
        if qd_os::process::is_foreground(io::stderr()) {
            self.is_shown = true;
            let _ = io::stderr().write_all(format!("\r{text}\x1b[K").as_bytes());
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.is_shown {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

fn push_escaped(out: &mut String, text: &str) {
    for c in text.chars() {
        if c.is_control() {
            let _ = write!(out, "{}", c.escape_default());
        } else {
            out.push(c);
        }
    }
}

fn line(record: &Record, out: &mut String) {
    let _ = write!(out, "{} {:<5} ", record.wall(), record.severity().name());
    push_escaped(out, record.source().as_str());
    out.push(' ');
    push_escaped(out, record.body());
    for (name, value) in record.fields() {
        out.push(' ');
        push_escaped(out, name);
        out.push('=');
        push_escaped(out, &value.as_ref().text());
    }
    out.push('\n');
}

fn show(reader: &Reader, name: &str) -> Result<(), Failure> {
    let lines: Vec<String> = match reader.file(name).map_err(failure)? {
        Some(file) => {
            let (redactor, text) = (qd_redact::Redactor::default(), String::from_utf8_lossy(&file));
            redactor.text(&text).lines().map(str::to_owned).collect()
        }
        None if name == "about" => {
            let (about, layout) = (reader.about().map_err(failure)?, TableLayout::fixed([7]));
            about.iter().map(|(name, value)| layout.line(&[name, value])).collect()
        }
        None => return Err(Failure::failed(format!("file {name} not found in the recording"))),
    };
    let mut out = String::new();
    for line in lines {
        push_escaped(&mut out, &line);
        out.push('\n');
    }
    print(&out);
    Ok(())
}
