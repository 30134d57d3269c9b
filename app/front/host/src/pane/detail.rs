//! The details of findings, processes and other rows. The most important lines come first, for small panes.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use qd_core::{Bytes, HumanDuration, Severity, Timestamp};
use qd_host_discovery::ProcessDetails;
use qd_host_model::{Change, DeletedFile, Filesystem, Finding, HostState, Process, SocketState};
use qd_kit::{Detail, Line, format, line};
use qd_ui::Role;
use qd_watch_tables::{Format, Item, Row, TableKind, culprit_label, edge_text};

use super::{
    HostView, SERVICES,
    links::{process_label, process_of},
    overview::wrapped,
    rows::{edge_role, severity_role},
};

const NAME_WIDTH: usize = 10;
const MAX_ANCESTORS: usize = 6;
const MAX_LISTED: usize = 10;
const MAX_FILES: usize = 200;
/// A longer command line is moved below the figures, which it would push off a small screen.
const MAX_COMMAND_ROWS: usize = 3;

/// Builds `name value` lines whose values wrap below themselves.
struct DetailLines<'a> {
    state: &'a HostState,
    width: u16,
    name_width: usize,
    lines: Vec<Line>,
}

impl<'a> DetailLines<'a> {
    fn new(state: &'a HostState, width: u16) -> Self {
        Self {
            state,
            width,
            name_width: NAME_WIDTH,
            lines: Vec::new(),
        }
    }
    fn styled(&mut self, name: &str, value: &str, role: Role) {
        let (room, width) = (self.width.saturating_sub(self.name_width as u16 + 1), self.name_width);
        for (index, mut row) in wrapped(value, room.max(10), role).into_iter().enumerate() {
            let name = if index == 0 { name } else { "" };
            row.insert(0, (format!("{name:<width$} "), Role::TextDim));
            self.lines.push(row);
        }
    }

    fn field(&mut self, name: &str, value: impl AsRef<str>) {
        self.styled(name, value.as_ref(), Role::Text);
    }

    /// Adds up to `limit` values under one name, and the number of those that are left out.
    fn list(&mut self, name: &str, values: impl IntoIterator<Item = impl AsRef<str>>, limit: usize) {
        let mut values = values.into_iter();
        for (index, value) in values.by_ref().take(limit).enumerate() {
            self.field(if index == 0 { name } else { "" }, value);
        }
        match values.count() {
            0 => {}
            rest => self.styled("", &format!("and {} more", format::grouped(rest as u64)), Role::TextDim),
        }
    }

    /// Adds a field whose value is a list on one line, unless that is empty.
    fn joined(&mut self, name: &str, parts: impl Iterator<Item = String>, separator: &str) {
        let parts = Vec::from_iter(parts);
        self.list(name, (!parts.is_empty()).then(|| parts.join(separator)), 1);
    }

    fn heading(&mut self, text: String) {
        self.lines.extend([Line::new(), line(text, Role::TextInfo)]);
    }

    fn time(&self, at: Timestamp) -> String {
        Format::Time.text(&at.into(), self.state.sample.time)
    }

    fn culprit(&mut self, finding: &Finding, is_culprit_running: bool) {
        match &finding.culprit {
            culprit if finding.severity < Severity::Warn => self.list("process", culprit.iter().map(culprit_label), 1),
            Some(culprit) if culprit.process.is_some() && !is_culprit_running => {
                self.styled("culprit", &(culprit_label(culprit) + ", not running"), Role::TextWarn);
            }
            Some(culprit) => self.styled("culprit", &culprit_label(culprit), Role::TextWarn),
            None => self.styled("culprit", "none identified", Role::TextDim),
        }
    }

    /// Returns whether the header would cut a finding's summary.
    fn is_summary_long(&self, finding: &Finding) -> bool {
        qd_ui::width(&finding.summary) + 10 > usize::from(self.width)
    }

    fn evidence(&mut self, finding: &Finding) {
        if self.is_summary_long(finding) {
            self.styled(finding_noun(finding), &finding.summary, severity_role(finding.severity));
        }
        if let Some(advice) = &finding.advice {
            self.styled("advice", advice, Role::TextInfo);
        }
        for (index, sentence) in finding.evidence.iter().enumerate() {
            // A bullet marks where each sentence starts, since they may wrap.
            let name = if index == 0 { "evidence" } else { "" };
            self.field(&format!("{name:<0$}-", NAME_WIDTH - 1), sentence);
        }
    }

    fn circumstances(&mut self, finding: &Finding) {
        self.list("unit", &finding.unit, 1);
        let lasted = finding.ended.unwrap_or(self.state.sample.time).since(finding.since);
        let lasted = HumanDuration(Duration::from_secs(lasted.as_secs()));
        let start = self.time(finding.since) + if finding.began_earlier { " or earlier" } else { "" };
        let since = match finding.ended {
            Some(ended) => format!("{start}; ended at {} after {lasted}", self.time(ended)),
            None if finding.began_earlier => format!("{start}, for at least {lasted}"),
            None => format!("{start}, for {lasted}"),
        };
        self.field("since", since);
        let rule = format!("{} ({}) on {}", finding.rule, finding.severity, finding.subject);
        self.styled("rule", &rule, Role::TextDim);
    }

    fn process(&mut self, process: &Arc<Process>) {
        let (state, item) = (self.state, Item::Process(Arc::clone(process)));
        let (row, sample) = (Row::new(TableKind::Processes, state, &item), &state.sample);
        // Replaces each `{name}` with the text of that column.
        let fill = |template: &str| {
            let parts = template.split(['{', '}']).enumerate();
            String::from_iter(parts.map(|(index, part)| match index % 2 {
                0 => part.to_owned(),
                _ => row.named_text(part),
            }))
        };
        let start = self.lines.len();
        self.field("command", fill("{command}"));
        let is_long = self.lines.len() - start > MAX_COMMAND_ROWS;
        let long_command = is_long.then(|| self.lines.split_off(start));
        if sample.process(process.id).is_some() {
            let wait = process.wait_channel.as_ref().map(|name| format!(" in {name}"));
            let name = format!("{}{}", state_name(process.state), wait.unwrap_or_default());
            let origin = fill(" \u{b7} user {user} \u{b7} started {started}, {age} ago");
            self.field("state", name + &origin);
        } else {
            let note = match process.threads {
                0 => "it ended before it was sampled",
                _ => "its last known figures",
            };
            let origin = fill("user {user} \u{b7} started {started}");
            self.styled("state", &format!("not running; {note} \u{b7} {origin}"), Role::TextWarn);
        }
        let cpu = "{cpu} \u{b7} total {cpu_time}, kernel {system_time} \u{b7} threads {threads} \u{b7} nice {nice}";
        let memory = "{memory} resident \u{b7} virtual {virtual} \u{b7} swap {swap}";
        let disk = "read/s {read}, total {read_total} \u{b7} write/s {write}, total {write_total}";
        for (name, template) in [("cpu", cpu), ("memory", memory), ("disk", disk)] {
            self.field(name, fill(template));
        }
        self.field("fds", fill("{fds} of {fd_limit}"));
        self.lines.extend(long_command.unwrap_or_default());

        let parent = |child: &&Arc<Process>| {
            let parent = sample.process_by_pid(child.ppid);
            parent.filter(|parent| parent.id.start_ticks <= child.id.start_ticks)
        };
        let ancestors = std::iter::successors(parent(&process), parent).take(MAX_ANCESTORS);
        let ancestors = Vec::from_iter(ancestors.map(|parent| process_label(parent))).join(" < ");
        let ancestors = Some(ancestors).filter(|text| !text.is_empty());
        self.field("parent", ancestors.unwrap_or_else(|| fill("pid {ppid}")));
        self.list("unit", &process.info.unit, 1);
        let cgroups = process.info.cgroup.iter().chain(&process.info.other_cgroups);
        self.list("cgroup", cgroups, MAX_LISTED);

        let sockets = sample.sockets.iter().filter(|socket| socket.owner == Some(process.id));
        let (listeners, others): (Vec<_>, Vec<_>) = sockets.partition(|socket| socket.state == SocketState::Listen);
        let address = |socket: &qd_host_model::Socket| socket.local.map(|at| at.to_string()).or(socket.path.clone());
        self.list("listens", listeners.into_iter().filter_map(address), MAX_LISTED);
        let mut states = BTreeMap::<_, u64>::new();
        others
            .iter()
            .for_each(|socket| *states.entry(socket.state).or_default() += 1);
        let counts = states
            .iter()
            .map(|(state, count)| format!("{count} {}", qd_watch_tables::socket_state_name(*state)));
        self.joined("sockets", counts, ", ");
        self.deleted_files(|file| file.process == process.id);
    }

    fn deleted_files(&mut self, is_wanted: impl Fn(&&DeletedFile) -> bool) {
        let sample = &self.state.sample;
        let mut files: Vec<_> = sample.deleted_files.iter().filter(is_wanted).collect();
        files.sort_by_key(|file| Reverse(file.size));
        let text = |file: &&DeletedFile| {
            let holder = sample.process(file.process).map(|process| process_label(process));
            let holder = holder.unwrap_or_else(|| format!("pid {}", file.process.pid));
            format!("{} {}, fd {} of {holder}", Bytes(file.size), file.path, file.fd)
        };
        self.list("deleted", files.iter().map(text), MAX_LISTED);
    }

    fn live_details(&mut self, details: &ProcessDetails) {
        self.list("exe", &details.exe, 1);
        self.list("cwd", &details.cwd, 1);
        let score = details.oom_score.zip(details.oom_score_adj);
        let score = score.map(|(score, by)| format!("{score}, adjusted by {by}"));
        self.list("oom score", score, 1);
        let own = Vec::from_iter(details.namespaces.iter().filter(|ns| !ns.is_shared).map(|ns| ns.kind));
        if !own.is_empty() {
            self.field("namespaces", format!("separate {}", own.join(", ")));
        }
        for notice in &details.notices {
            self.styled("notice", notice, Role::TextDim);
        }
        let files = details.files.iter().flatten().map(|file| {
            let size = file.size.map(|size| format!(" {}", Bytes(size))).unwrap_or_default();
            let deleted = if file.is_deleted { " (deleted)" } else { "" };
            let mode = if file.is_writable { 'w' } else { 'r' };
            format!("{:>3}{mode} {}{deleted}{size}", file.fd, file.target)
        });
        self.list("open files", files, MAX_FILES);
        let mut threads: Vec<_> = details.threads.iter().filter(|_| details.threads.len() > 1).collect();
        threads.sort_by_key(|thread| Reverse(thread.cpu_time));
        let threads = threads.iter().map(|thread| {
            let (tid, time) = (thread.tid, HumanDuration(thread.cpu_time));
            let wait = thread.wait_channel.as_deref().unwrap_or_default();
            format!("{tid} {} {} \u{b7} cpu {time} {wait}", thread.state, thread.name)
        });
        self.list("threads", threads, MAX_LISTED);
        let limits = details.limits.iter().filter_map(|limit| {
            let soft = limit.soft.filter(|_| !limit.unit.is_empty())?;
            Some(match &*limit.unit {
                "bytes" => format!("{} {}", limit.name, Bytes(soft)),
                _ => format!("{} {soft}", limit.name),
            })
        });
        self.joined("limits", limits, " \u{b7} ");
    }

    fn columns(&mut self, kind: TableKind, item: &Item) {
        let row = Row::new(kind, self.state, item);
        let labels = kind.columns().iter().map(|column| column.label.len());
        self.name_width = labels.fold(NAME_WIDTH, usize::max);
        for column in kind.columns() {
            self.field(column.label, row.text(column));
        }
    }

    fn filesystem(&mut self, filesystem: &Filesystem) {
        let sample = &self.state.sample;
        let writers = filesystem.writers.iter().filter_map(|(id, path, size)| {
            let writer = process_label(sample.process(*id)?);
            Some(format!("{} {path}, by {writer}", Bytes(*size)))
        });
        self.list("writers", writers, MAX_LISTED);
        self.deleted_files(|file| file.device == filesystem.device);
    }
}

fn finding_noun(finding: &Finding) -> &'static str {
    if finding.severity < Severity::Warn {
        "info"
    } else {
        "problem"
    }
}

pub(super) fn describe_change(change: &Change, state: &HostState, width: u16) -> Detail {
    let mut out = DetailLines::new(state, width);
    let age = HumanDuration(Duration::from_secs(state.sample.time.since(change.time).as_secs()));
    out.field("subject", &change.subject);
    out.field("summary", &change.summary);
    out.field("time", format!("{}, {age} ago", out.time(change.time)));
    Detail::new(change.kind.as_str(), out.lines)
}

fn state_name(state: char) -> String {
    let name = match state {
        'R' => "running",
        'S' => "sleeping",
        'D' => "waiting uninterruptibly",
        'Z' => "zombie",
        'T' => "stopped",
        't' => "stopped by a debugger",
        'I' => "idle",
        other => return other.to_string(),
    };
    name.to_owned()
}

impl HostView {
    /// Describes an item, and then its process, culprit or owner.
    pub(super) fn describe(&self, kind: TableKind, item: &Item, state: &HostState, width: u16) -> Detail {
        let mut out = DetailLines::new(state, width);
        let process = process_of(item, state);
        let is_running = process.is_some_and(|process| self.is_running(process));
        let mut title = Row::new(kind, state, item).text(&kind.columns()[0]);
        match item {
            Item::Finding(finding) => {
                if out.is_summary_long(finding) {
                    title.clone_from(&finding.rule);
                }
                // The details of a small pane cover the list, which names the culprit.
                if self.is_small() {
                    out.culprit(finding, is_running);
                    out.evidence(finding);
                } else {
                    out.evidence(finding);
                    out.culprit(finding, is_running);
                }
                out.circumstances(finding);
            }
            Item::Process(process) => {
                title = process_label(process);
                let is_culprit = |finding: &&Arc<Finding>| {
                    finding.ended.is_none() && Item::Finding(Arc::clone(finding)).process_id() == Some(process.id)
                };
                for finding in state.findings.iter().filter(is_culprit) {
                    out.styled(finding_noun(finding), &finding.summary, severity_role(finding.severity));
                }
            }
            Item::Service(service) => {
                let offers = self.service_actions(service);
                for offer in offers.iter().filter(|offer| offer.disabled.is_none()) {
                    let name = if offer.keys.is_empty() { "menu (a)" } else { "key o" };
                    out.styled(name, &offer.label, Role::TextInfo);
                }
                if let Some(row) = self.table(SERVICES).map(|table| table.row_for(item)) {
                    title = row.named_text("service");
                    for (label, values) in row.service_details() {
                        out.list(label, values, MAX_LISTED);
                    }
                    match row.service().map(|service| self.service_files(service)) {
                        Some(Ok(files)) => {
                            for (label, values) in files.details(&state.sample) {
                                out.list(label, values, MAX_LISTED);
                            }
                        }
                        Some(Err(reason)) => out.styled("files", reason, Role::TextDim),
                        None => {}
                    }
                }
                let edges = self.facts.edges(state);
                let mut own = edges.iter().filter(|edge| item.has_edge(edge));
                for (index, edge) in own.by_ref().take(MAX_LISTED).enumerate() {
                    out.styled(if index == 0 { "peers" } else { "" }, &edge_text(edge), edge_role(edge));
                }
                out.list("", own.map(edge_text), 0);
            }
            _ => out.columns(kind, item),
        }
        if let Item::Filesystem(filesystem) = item {
            out.filesystem(filesystem);
        }
        if let Some(process) = process {
            if kind != TableKind::Processes {
                out.heading(process_label(process));
            }
            out.process(process);
            let is_live = is_running && self.live_blocker().is_none();
            match self.requests.details(process.id).filter(|_| is_live) {
                Some(Ok(details)) => out.live_details(details),
                Some(Err(error)) => out.styled("details", &error.0, Role::TextWarn),
                None => {}
            }
        }
        Detail::new(title, out.lines)
    }
}
