//! `qd fleet logs`: merges the hosts' entries by time, or adds up their counts and patterns.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, VecDeque},
    io::{BufWriter, IsTerminal, Write},
    time::Duration,
};

use futures::StreamExt;
use qd_command::{Failure, output};
use qd_core::{
    Timestamp,
    filter::{Rx, RxCase},
};
use qd_fleet::{Group, GroupCounter};
use qd_fleet_collector::{
    logs::{MAX_NOTES, validate},
    protocol::{LogEntry, LogGroup, LogOutput, LogQuery, LogSummary, Message, NoticeKind},
};
use qd_os::text::{escape_controls, escape_line};
use serde_json::json;
use tokio::sync::mpsc::{self, Receiver};

use super::{
    args::LogsArgs,
    request::{INTERRUPTED, Notes, Request},
};

const HOST: &str = "host";
const DISCONNECTED: &str = "entries since the connection was lost were not read";
const FOLLOW_TAIL: u32 = 20;
/// New entries are held this long, so that those of slower hosts can be put before them.
const REORDER_DELAY: Duration = Duration::from_millis(400);
/// With `--follow`, the past of slower hosts is printed when it comes, and not merged.
const FOLLOW_MERGE_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_REORDERED: usize = 10_000;
/// The number of hosts for which an empty result is explained.
const MAX_EXPLAINED_HOSTS: usize = 3;

/// The results of one host.
struct Source {
    messages: Receiver<Message>,
    summary: Option<LogSummary>,
    has_answered: bool,
    /// The time of its last entry that has one.
    position: Timestamp,
}

impl Source {
    /// Returns the next entry or group before the summary.
    async fn next(&mut self) -> Option<Message> {
        match self.messages.recv().await? {
            Message::Summary(summary) => (self.summary, self.has_answered) = (Some(*summary), true),
            other => return Some(other),
        }
        None
    }

    async fn next_entry(&mut self) -> Option<LogEntry> {
        loop {
            if let Message::Entry(entry) = self.next().await? {
                self.position = entry.time.unwrap_or(self.position);
                return Some(*entry);
            }
        }
    }
}

/// Prints entries until the limit is reached or the output is closed.
struct Printer<'a> {
    request: &'a Request,
    out: BufWriter<std::io::Stdout>,
    is_json: bool,
    is_terminal: bool,
    has_gaps: bool,
    /// The time of the last entry that had one.
    previous_time: Option<Timestamp>,
    left: usize,
    result: std::io::Result<()>,
    /// The hosts that had an entry cut.
    cut: std::collections::BTreeSet<usize>,
}

impl Printer<'_> {
    fn is_done(&self) -> bool {
        self.left == 0 || self.result.is_err()
    }

    fn print(&mut self, index: usize, entry: &LogEntry) {
        if self.is_done() {
            return;
        }
        let host = self.request.name(index);
        let times = entry.time.zip(self.previous_time);
        self.previous_time = entry.time.or(self.previous_time);
        let text = if self.is_json {
            let mut object = json!(entry);
            // Only a pane needs these, to keep them out of its recording.
            if let Some(members) = object.as_object_mut() {
                members.remove("secrets");
            }
            (object[HOST], object["time"]) = (host.into(), entry.time.map(|time| time.to_string()).into());
            if self.has_gaps {
                object["gap"] = times
                    .map(|(time, previous)| time.0.saturating_sub(previous.0) as f64 / 1e9)
                    .into();
            }
            output::json_line(&object)
        } else if self.has_gaps {
            let mut gap = times.map(|(time, previous)| qd_logs_view::relative(time, previous));
            let line = |line| format!("{:>7} {host}: {line}\n", gap.take().unwrap_or_default());
            String::from_iter(entry.text.split('\n').map(line))
        } else {
            // Every line has its host, so that none can pass for another host's.
            String::from_iter(entry.text.split('\n').map(|line| format!("{host}: {line}\n")))
        };
        let text = if self.is_terminal {
            escape_controls(&text)
        } else {
            text.as_str().into()
        };
        (self.left, self.result) = (self.left - 1, self.out.write_all(text.as_bytes()));
        self.cut.extend(entry.is_cut.then_some(index));
    }

    fn flush(&mut self) {
        if self.result.is_ok() {
            self.result = self.out.flush();
        }
    }
}

/// Returns the filter for `--grep`, which collectors of all versions understand.
fn grep_filter(regex: &str) -> String {
    let (mut pattern, mut case, mut chars) = ("(?mR)".to_owned(), RxCase::Insensitive, regex.chars());
    while let Some(c) = chars.next() {
        pattern.extend((c == '/').then_some('\\'));
        pattern.push(c);
        // Classes such as `\S` do not count as capitals.
        if c == '\\' {
            pattern.extend(chars.next());
        } else if c.is_uppercase() {
            case = RxCase::Sensitive;
        }
    }
    format!("line:{}", Rx { pattern, case })
}

fn build_query(args: &mut LogsArgs) -> Result<LogQuery, Failure> {
    let mut query = LogQuery {
        paths: args.hosts.take_paths(args.path.clone())?,
        ..LogQuery::default()
    };
    let services = args
        .service
        .iter()
        .map(|name| format!("{}{name}", qd_fleet_collector::logs::SERVICE));
    query.paths.extend(services);
    query.filters = args.filter.iter().cloned().chain(args.time.to_filter()?).collect();
    query.filters.extend(args.grep.as_deref().map(grep_filter));
    query.settings = args.reading.settings();
    query.redaction = qd_command::redact::user_rules();
    query.exclusions.clone_from(&args.filter_out);
    (query.level, query.follows, query.has_fields) = (args.level, args.follow, args.hosts.json);
    let default_tail = (args.follow && args.time.since.is_none()).then_some(FOLLOW_TAIL);
    (query.tail, query.now) = (args.tail.or(default_tail).map(|count| count as usize), qd_kit::now().at);
    if args.count && args.by.is_empty() {
        args.by.push(HOST.to_owned());
    }
    query.output = match &args.by[..] {
        _ if args.stats => LogOutput::Stats(super::stats::build_query(args)?),
        _ if args.patterns => LogOutput::Patterns,
        [] => LogOutput::Entries,
        fields => LogOutput::Counts(fields.iter().filter(|field| *field != HOST).cloned().collect()),
    };
    query.limit = args
        .limit
        .filter(|limit| *limit > 0 && query.output == LogOutput::Entries);
    if let Some(field) = args
        .by
        .iter()
        .find(|field| args.hosts.json && !args.stats && ["count", "hosts"].contains(&field.as_str()))
    {
        return Err(Failure::usage(format!(
            "--by {field} is unsupported with --json, whose results have a field of that name"
        )));
    }
    validate(&query).map_err(Failure::usage)?;
    Ok(query)
}

pub(super) fn run(mut args: LogsArgs) -> Result<(), Failure> {
    let mut query = build_query(&mut args)?;
    if let LogOutput::Stats(stats) = &query.output {
        return super::stats::run(&args, &query, stats);
    }
    let (request, mut sources) = (Request::start(&args.hosts)?, Vec::new());
    if let Some(id) = args.request.clone() {
        let ids = super::request_ids::find(&request, id, &query, args.time.to_filter()?.as_deref());
        ids.warning().into_iter().for_each(output::print_stderr);
        query.filters.push(ids.filter());
    }
    let tasks = request.spawn(|_, host| {
        let ((results, messages), query) = (mpsc::channel(32), query.clone());
        sources.push(Source {
            messages,
            summary: None,
            has_answered: false,
            position: Timestamp(i64::MIN),
        });
        async move { host.follow_logs(query, &results).await }
    });
    let mut printer = Printer {
        request: &request,
        out: BufWriter::new(std::io::stdout()),
        is_json: args.hosts.json,
        is_terminal: std::io::stdout().is_terminal(),
        has_gaps: args.request.is_some(),
        previous_time: None,
        left: args.limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX),
        result: Ok(()),
        cut: Default::default(),
    };
    let mut omitted = 0;
    if query.output == LogOutput::Entries {
        request.wait(merge(&mut sources, &query, &mut printer));
    } else {
        omitted = print_groups(&request, &mut sources, &args);
    }
    printer.flush();
    let summaries = sources
        .iter_mut()
        .enumerate()
        .filter_map(|(index, source)| Some((index, source.summary.take()?)));
    let ((mut own, mistake), mut tasks) = (summarise(summaries.collect()), tasks);
    if args.follow && !printer.is_done() {
        // What is missing is reported now, since the command has no end.
        own.warnings.extend(
            mistake
                .iter()
                .map(|text| (0, format!("the filter may be mistyped: {text}"))),
        );
        let awaited =
            (0..sources.len()).filter(|index| !sources[*index].has_answered && !sources[*index].messages.is_closed());
        own.warnings
            .extend(awaited.map(|index| (index, "no answer yet".to_owned())));
        let lines = [
            request.fold(&std::mem::take(&mut own.warnings)),
            request.fold(&own.missing),
        ];
        lines.iter().flatten().for_each(|line| output::print_stderr(line));
        request.wait(follow(&mut sources, &mut tasks, &mut printer, &mut own.missing));
    }
    if printer.result.is_err() || args.follow {
        tasks.abort_all();
    }
    let mut notes = request.collect(tasks, |_, ()| {});
    // A host that has answered is not missing because the user ends the command, nor one whose failure is known.
    let is_known = |index: &usize| sources[*index].has_answered || own.missing.iter().any(|(other, _)| other == index);
    notes
        .missing
        .retain(|(index, reason)| reason != INTERRUPTED || printer.result.is_ok() && !is_known(index));
    notes.missing.extend(own.missing);
    notes.missing.extend(
        printer
            .cut
            .iter()
            .map(|index| (*index, "entries longer than 32 KiB were cut".to_owned())),
    );
    notes.warnings = own.warnings;
    output::is_still_open(printer.result)?;
    drop(printer.out);
    if args.hosts.json {
        request.print_missing_lines(&notes);
    }
    let finished = request.finish(&notes);
    match mistake.filter(|_| !args.follow) {
        Some(mistake) => Err(Failure::usage(format!("invalid filter: {mistake}"))),
        None if omitted > 0 => Err(Failure::new(
            3,
            format!("{omitted} entries in further groups are not listed"),
        )),
        None => finished,
    }
}

/// Returns the notes of the hosts' summaries, and the probable mistake in a filter that matched on none.
pub(super) fn summarise(summaries: Vec<(usize, LogSummary)>) -> (Notes, Option<String>) {
    let is_empty = summaries.iter().all(|(_, summary)| summary.matched == 0);
    let mistake = summaries
        .iter()
        .find_map(|(_, summary)| summary.mistake.clone())
        .filter(|_| is_empty);
    let mut notes = Notes::default();
    if is_empty && mistake.is_none() {
        let explanations = summaries
            .iter()
            .filter_map(|(index, summary)| Some((*index, summary.explanation.clone()?)));
        notes.warnings.extend(explanations.take(MAX_EXPLAINED_HOSTS));
    }
    for (index, summary) in summaries {
        let own = summary
            .mistake
            .filter(|text| !is_empty && !summary.omissions.contains(text));
        let omissions = summary
            .omissions
            .into_iter()
            .filter(|text| Some(text) != mistake.as_ref());
        notes.missing.extend(omissions.map(|text| (index, text)));
        notes
            .warnings
            .extend(summary.warnings.into_iter().chain(own).map(|text| (index, text)));
    }
    (notes, mistake)
}

/// Prints an event of a followed host, and updates the list of what is missing.
fn report(request: &Request, index: usize, kind: NoticeKind, text: String, missing: &mut Vec<(usize, String)>) {
    let suffix = if kind == NoticeKind::Disconnected {
        "; reconnecting"
    } else {
        ""
    };
    output::print_stderr(&format!("{}: {text}{suffix}", request.name(index)));
    let note = match kind {
        NoticeKind::Omission => (index, text),
        NoticeKind::Disconnected => (index, DISCONNECTED.to_owned()),
        NoticeKind::Reconnected => return missing.retain(|(host, text)| *host != index || text != DISCONNECTED),
        _ => return,
    };
    if !missing.contains(&note) && missing.iter().filter(|(host, _)| *host == index).count() <= 2 * MAX_NOTES {
        missing.push(note);
    }
}

/// Prints the entries up to the summaries in the order of their times. Each host sends its own in that order.
async fn merge(sources: &mut [Source], query: &LogQuery, printer: &mut Printer<'_>) {
    let (mut heads, mut order, mut newest) = (Vec::new(), BinaryHeap::new(), VecDeque::new());
    let (tail, deadline) = (query.tail, tokio::time::Instant::now() + FOLLOW_MERGE_TIMEOUT);
    for (index, source) in sources.iter_mut().enumerate() {
        heads.push(match query.follows {
            true => tokio::time::timeout_at(deadline, source.next_entry())
                .await
                .ok()
                .flatten(),
            false => source.next_entry().await,
        });
        order.extend(heads[index].is_some().then_some(Reverse((source.position, index))));
    }
    // Past the limit, the hosts are still read up to their summaries, which say what is missing.
    while let Some(Reverse((_, index))) = order.pop().filter(|_| printer.result.is_ok()) {
        if let Some(entry) = heads[index].take() {
            match tail {
                Some(_) => newest.push_back((index, entry)),
                None => printer.print(index, &entry),
            }
            newest.drain(..newest.len().saturating_sub(tail.unwrap_or(0)));
        }
        heads[index] = sources[index].next_entry().await;
        order.extend(
            heads[index]
                .is_some()
                .then_some(Reverse((sources[index].position, index))),
        );
    }
    newest.iter().for_each(|(index, entry)| printer.print(*index, entry));
}

type Tasks = tokio::task::JoinSet<(usize, Result<(), qd_fleet::HostError>)>;

/// Prints new entries until all hosts have ended. Each of those is reported at once, and added to `ended`.
async fn follow(
    sources: &mut [Source],
    tasks: &mut Tasks,
    printer: &mut Printer<'_>,
    ended: &mut Vec<(usize, String)>,
) {
    let streams = sources.iter_mut().enumerate().map(|(index, source)| {
        futures::stream::poll_fn(move |cx| {
            let message = std::task::ready!(source.messages.poll_recv(cx));
            source.has_answered |= matches!(message, Some(Message::Summary(_)));
            message.map(|message| (index, message)).into()
        })
    });
    let (mut messages, mut held) = (
        futures::stream::select_all(streams),
        Vec::<(usize, Box<LogEntry>)>::new(),
    );
    let mut due = tokio::time::Instant::now();
    while !(printer.is_done() || tasks.is_empty() && messages.is_empty() && held.is_empty()) {
        tokio::select! {
            Some(Ok((index, Err(error)))) = tasks.join_next() => {
                output::print_stderr(&format!("{}: {error}", printer.request.name(index)));
                ended.push((index, error.to_string()));
            }
            Some((index, message)) = messages.next(), if held.len() < MAX_REORDERED => match message {
                Message::Entry(entry) => {
                    due = if held.is_empty() { tokio::time::Instant::now() + REORDER_DELAY } else { due };
                    held.push((index, entry));
                }
                Message::Summary(summary) => {
                    let notes = [(NoticeKind::Warning, summary.warnings), (NoticeKind::Omission, summary.omissions)];
                    for (kind, texts) in notes {
                        texts.into_iter().for_each(|text| report(printer.request, index, kind, text, ended));
                    }
                }
                Message::Notice { kind, text } => report(printer.request, index, kind, text, ended),
                Message::Skipped { lines } => {
                    output::print_stderr(&format!("{}: about {lines} lines came too fast, and were skipped", printer.request.name(index)));
                    let note = (index, "lines were skipped".to_owned());
                    ended.extend(Some(note).filter(|note| !ended.contains(note)));
                }
                _ => {}
            },
            () = tokio::time::sleep_until(due), if !held.is_empty() => {
                held.sort_by_key(|(_, entry)| entry.time);
                held.drain(..).for_each(|(index, entry)| printer.print(index, &entry));
                printer.flush();
            }
            else => {}
        }
    }
}

/// Prints the sums of all hosts. Returns the number of entries in groups that were too many to keep.
fn print_groups(request: &Request, sources: &mut [Source], args: &LogsArgs) -> u64 {
    let (mut counter, host_column) = (GroupCounter::default(), args.by.iter().position(|field| field == HOST));
    let width = if args.patterns {
        1
    } else {
        args.by.len() - usize::from(host_column.is_some())
    };
    request.wait(async {
        for (index, source) in sources.iter_mut().enumerate() {
            while let Some(message) = source.next().await {
                let Message::Group(mut group) = message else { continue };
                group.values.resize(width, String::new());
                host_column.inspect(|column| group.values.insert(*column, request.name(index).to_owned()));
                counter.add(index, *group);
            }
        }
    });
    let mut groups = counter.sorted();
    groups.truncate(args.limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX));
    let names = if args.patterns {
        vec!["pattern".to_owned()]
    } else {
        args.by.clone()
    };
    let hosts =
        |group: &Group| Vec::from_iter(group.counts.iter().map(|(index, count)| (request.name(*index), *count)));
    if args.hosts.json {
        for group in groups {
            let LogGroup {
                count,
                level,
                first,
                last,
                filter,
                values,
                ..
            } = &group.total;
            let [first, last] = [first, last].map(|time| time.map(|time| time.to_string()));
            let mut object = if args.patterns {
                json!({"level": level, "first": first, "last": last, "filter": filter})
            } else {
                json!({})
            };
            names
                .iter()
                .zip(values)
                .for_each(|(name, value)| object[name] = value.as_str().into());
            (object["count"], object["hosts"]) = ((*count).into(), hosts(group).into_iter().collect());
            output::print_json(&object);
        }
        return counter.omitted();
    }
    let row = |group: &Group| {
        let folded = host_column
            .is_none()
            .then(|| qd_ssh::ranges::fold(hosts(group).into_iter().map(|(name, _)| name)));
        let level = args
            .patterns
            .then(|| group.total.level.map_or("-", |level| level.name()).to_owned());
        let values = group.total.values.iter().map(|value| escape_line(value));
        Vec::from_iter(
            [group.total.count.to_string()]
                .into_iter()
                .chain(folded)
                .chain(level)
                .chain(values),
        )
    };
    let first = ["count"]
        .into_iter()
        .chain(host_column.is_none().then_some("hosts"))
        .chain(args.patterns.then_some("level"));
    let header = Vec::from_iter(first.chain(names.iter().map(String::as_str)).map(str::to_uppercase));
    output::print_data(&output::table(
        &header,
        &Vec::from_iter(groups.into_iter().map(row)),
        0..1,
    ));
    counter.omitted()
}
