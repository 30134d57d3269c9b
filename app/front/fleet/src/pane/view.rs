//! Connects the fleet pane to the kit.

use std::sync::Arc;

use qd_core::Handle;
use qd_diagnosis::Verdict;
use qd_fleet::{Command, LogRequest, Phase, QuestionKind, Timeline};
use qd_fleet_collector::{
    logs::Filters,
    protocol::{LogOutput, LogQuery},
};
use qd_kit::{
    ActionSpec, Choice, Context, Detail, FilterPrompt, InputError, Line, Row, RowSource, Tab, View, format,
    guard::Access, line,
};
use qd_pane::SessionHooks;
use qd_tty::Size;
use qd_ui::Role;

use super::{
    DIFFERENCES, FINDINGS, FleetView, HOSTS, LOGS, PATTERNS, TABS,
    actions::Action,
    detail,
    rows::{self, Item},
};
use crate::text::{headline, verdict_line};

/// The most notes below a table. The others are counted.
const MAX_NOTES: usize = 3;
const MAX_HEADLINE_ROWS: usize = 3;

impl FleetView {
    fn query(&self, filter: &str, output: LogOutput) -> LogQuery {
        let mut query = LogQuery::default();
        (query.paths, query.output) = (self.log_paths.clone(), output);
        query.filters.extend((!filter.is_empty()).then(|| filter.to_owned()));
        query
    }

    fn timeline(&self, tab: usize) -> &Timeline {
        if tab == LOGS {
            &self.snapshot.logs
        } else {
            &self.snapshot.patterns
        }
    }

    fn take_snapshot(&mut self) {
        let (new, old) = (self.handle.snapshot(), &self.snapshot);
        let has_hosts = !Arc::ptr_eq(&new.overview, &old.overview);
        let has_comparison = !Arc::ptr_eq(&new.comparison, &old.comparison);
        let changes = [
            has_hosts,
            has_hosts,
            has_comparison,
            false,
            !Arc::ptr_eq(&new.patterns, &old.patterns),
        ];
        self.versions
            .iter_mut()
            .zip(changes)
            .for_each(|(version, is_changed)| *version += u64::from(is_changed));
        // An engine that has started again has no queries, and may have other hosts.
        let first =
            |snapshot: &qd_fleet::Snapshot| snapshot.overview.hosts.first().map(|state| Arc::as_ptr(&state.target));
        if first(&new) != first(old) {
            (self.requests, self.has_compared, self.compared, self.log_hosts) = ([None, None], false, None, None);
            self.marks.clear();
        }
        self.entries.0 = Arc::clone(&new.logs);
        self.snapshot = new;
    }

    /// Requests what the tab shows. A filter is sent when its prompt closes, since each makes all hosts read their logs.
    fn request(&mut self, tab: usize) -> Result<(), String> {
        let count = self.snapshot.overview.hosts.len();
        if std::mem::replace(&mut self.has_compared, tab == DIFFERENCES) != self.has_compared {
            self.send(if self.has_compared {
                Command::Compare
            } else {
                Command::StopComparing
            })?;
        }
        if tab < LOGS || count == 0 {
            return Ok(());
        }
        let request = LogRequest {
            hosts: self.log_hosts.clone().unwrap_or_else(|| (0..count).collect()),
            query: self.query(
                &self.log_filter,
                if tab == LOGS {
                    LogOutput::Entries
                } else {
                    LogOutput::Patterns
                },
            ),
        };
        let request = Some(request);
        if self.requests[tab - LOGS] != request {
            self.requests[tab - LOGS].clone_from(&request);
            self.send(if tab == LOGS {
                Command::Logs(request)
            } else {
                Command::Patterns(request)
            })?;
        }
        Ok(())
    }

    fn pin_selection(&mut self, cx: &mut Context<Self>) {
        let selected = cx.selected_row().map(|row| row.key.as_str()).unwrap_or_default();
        if cx.is_detail_open()
            || self
                .pinned
                .as_ref()
                .is_some_and(|key| !key.is_empty() && key != selected)
        {
            self.pinned = None;
        }
        let overview = &self.snapshot.overview;
        if let (Some(key), Some(first)) = (&mut self.pinned, overview.rows.first()) {
            key.clone_from(&overview.hosts[first.host].target.name);
            cx.select(key.clone());
        }
    }

    /// Returns what limits the rows of a tab, the gravest first.
    pub(super) fn notes(&self) -> Vec<Line> {
        let (snapshot, overview) = (&self.snapshot, &self.snapshot.overview);
        let notes = |texts: &[String], role| Vec::from_iter(texts.iter().map(|text| line(text, role)));
        match self.tab {
            DIFFERENCES => {
                let omitted = Some(snapshot.comparison.omitted).filter(|count| *count > 0);
                let omitted =
                    omitted.map(|count| line(format!("{count} more differences are not listed"), Role::TextWarn));
                omitted
                    .into_iter()
                    .chain(notes(&snapshot.comparison_notes, Role::TextWarn))
                    .collect()
            }
            LOGS | PATTERNS => {
                let timeline = self.timeline(self.tab);
                [
                    notes(&timeline.omissions, Role::TextWarn),
                    notes(&timeline.warnings, Role::TextDim),
                ]
                .concat()
            }
            _ => {
                let count = |test: fn(&qd_fleet::HostState) -> bool| {
                    Some(overview.hosts.iter().filter(|it| test(it)).count()).filter(|n| *n > 0)
                };
                let lacking = count(|state| state.needs_collector).filter(|_| self.question.is_none());
                let lacking = lacking.map(|count| {
                    format!(
                        "no collector on {} \u{b7} I copies it",
                        format::plural(count as u64, "host")
                    )
                });
                let limited = count(|state| state.phase.is_connected() && !state.is_root).map(|count| {
                    let remedy = if snapshot.uses_sudo {
                        "sudo failed there; d shows why"
                    } else {
                        "# uses sudo"
                    };
                    format!(
                        "without root on {}, some causes are hidden \u{b7} {remedy}",
                        format::plural(count as u64, "host")
                    )
                });
                let unstored = snapshot
                    .store_error
                    .as_ref()
                    .map(|error| format!("cannot record the facts: {error}"));
                [
                    notes(&snapshot.warnings, Role::TextWarn),
                    notes(unstored.as_slice(), Role::TextWarn),
                    notes(lacking.as_slice(), Role::TextWarn),
                    notes(limited.as_slice(), Role::TextDim),
                ]
                .concat()
            }
        }
    }
}

impl View for FleetView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "fleet";

    fn title(&self, cx: &Context<Self>) -> String {
        let part = match cx.tab() {
            DIFFERENCES => self.compared.map(|index| self.names(&[index])),
            LOGS | PATTERNS => self.log_hosts.as_ref().map(|hosts| self.names(hosts)),
            _ => None,
        };
        format!("fleet \u{25b8} {:.60}", part.as_ref().unwrap_or(&self.subject))
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        self.list_actions(cx)
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Describe
            | Action::Why(..)
            | Action::Logs(_)
            | Action::Compare(_)
            | Action::Entries(_)
            | Action::Mark(_)
            | Action::MarkListed
            | Action::Copy(_)
            | Action::ChooseLogs
            | Action::Notes
            | Action::Refresh
            | Action::Sudo(_)
            | Action::Answer => Access::Read,
            Action::Attach(_) | Action::Shells(_) | Action::Install => Access::Change,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        self.run(action, cx)
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        self.take_snapshot();
        self.tab = cx.tab();
        if self.tab == HOSTS {
            self.pin_selection(cx);
        }
        if !cx.has_dialog()
            && self.handle.state().is_running()
            && let Err(error) = self.request(self.tab)
        {
            cx.error(error);
        }
        self.ask(cx);
    }

    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        match cx.tab() {
            HOSTS if !self.marks.is_empty() && cx.rows().len() == self.snapshot.overview.hosts.len() => {
                self.marks.clear()
            }
            DIFFERENCES if self.compared.is_some() => self.compared = None,
            LOGS | PATTERNS if self.log_filter.is_empty() && self.log_hosts.is_some() => self.log_hosts = None,
            _ => return false,
        }
        self.versions[cx.tab()] += 1;
        true
    }

    fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        let (snapshot, overview) = (&self.snapshot, &self.snapshot.overview);
        match tab {
            HOSTS => rows::hosts(overview, &self.marks),
            FINDINGS => rows::findings(overview),
            DIFFERENCES => rows::differences(&snapshot.comparison, overview, self.compared),
            _ => rows::patterns(&snapshot.patterns),
        }
    }

    fn rows_version(&self, tab: usize) -> Option<u64> {
        Some(self.versions[tab])
    }

    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<Item>> {
        (tab == LOGS).then_some(&self.entries)
    }

    fn empty_text(&self, tab: usize) -> String {
        let (snapshot, hosts) = (&self.snapshot, |count: usize| format::plural(count as u64, "host"));
        let (timeline, checked) = (self.timeline(tab), snapshot.overview.count(Phase::Up));
        match tab {
            HOSTS => "reading the list of hosts".to_owned(),
            FINDINGS if checked == 0 => "no host has been checked yet".to_owned(),
            FINDINGS => verdict_line(&snapshot.overview),
            DIFFERENCES if snapshot.comparing > 0 => format!("reading {}", hosts(snapshot.comparing)),
            DIFFERENCES if snapshot.comparison.compared == 0 => "a comparison needs two connected hosts".to_owned(),
            DIFFERENCES => "no difference in what could be compared".to_owned(),
            _ if timeline.pending > 0 => format!("reading the logs of {}", hosts(timeline.pending)),
            _ if timeline.answered == 0 => "no host has answered".to_owned(),
            _ if self.log_filter.is_empty() => "no entries yet \u{b7} o opens other logs".to_owned(),
            _ => format!(
                "no entry on {} matches the filter \u{b7} Esc clears it",
                hosts(timeline.answered)
            ),
        }
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        let (snapshot, overview) = (&self.snapshot, &self.snapshot.overview);
        Some(match cx.selected()? {
            Item::Host(index) => detail::host(overview, *index)?,
            Item::Problem(index) => detail::problem(overview.problems.get(*index)?, overview),
            Item::Difference(index) => detail::difference(snapshot.comparison.differences.get(*index)?),
            Item::Entry(entry) => detail::entry(entry),
            Item::Pattern(index) => detail::pattern(&snapshot.patterns.patterns.get(*index)?.0, overview),
        })
    }

    fn filter(&self, tab: usize) -> Option<String> {
        (tab >= LOGS).then(|| self.log_filter.clone())
    }

    fn set_filter(&mut self, text: &str, _: &mut Context<Self>) -> Result<(), InputError> {
        let mut query = self.query(text.trim(), LogOutput::Entries);
        query.now = qd_kit::now().at;
        Filters::new(&query).map_err(|error| error.to_string())?;
        text.trim().clone_into(&mut self.log_filter);
        Ok(())
    }

    fn complete_filter(&self, text: &str, cx: &Context<Self>) -> Vec<Choice> {
        let hosts = rows::hosts(&self.snapshot.overview, &self.marks);
        let fields = hosts
            .iter()
            .filter(|_| cx.tab() >= LOGS)
            .map(|row| row.fields(&rows::HOST_COLUMNS[..1]));
        FilterPrompt::complete(text, &qd_fleet_collector::logs::schema(), fields)
    }

    fn filter_help(&self, tab: usize) -> &'static str {
        match tab {
            LOGS | PATTERNS => {
                "words, level:>=warn, status:>=500, host:web1*, since:15m \u{b7} Enter runs it on the hosts"
            }
            _ => FilterPrompt::HELP,
        }
    }

    fn row_filter(&self, cx: &Context<Self>) -> Option<String> {
        let row = cx.selected_row()?;
        Some(match &row.item {
            Item::Entry(entry) => format!("host:{}", format::filter_value(&entry.host)),
            Item::Pattern(index) => self.snapshot.patterns.patterns.get(*index)?.0.total.filter.clone(),
            Item::Host(index) => format!("state:{}", self.snapshot.overview.hosts.get(*index)?.phase.as_str()),
            Item::Problem(_) => format!("rule:{}", format::filter_value(row.cell_text(5))),
            Item::Difference(_) => format!("kind:{}", row.cell_text(1)),
        })
    }

    fn status(&self, cx: &Context<Self>) -> String {
        let (tab, timeline) = (cx.tab(), self.timeline(cx.tab()));
        let parts = [
            (tab >= LOGS && !self.log_filter.is_empty())
                .then(|| format!("[{:.40}]", qd_os::text::escape_line(&self.log_filter))),
            (tab == LOGS).then(|| {
                format!(
                    "{}/{}",
                    format::count(timeline.entries.len() as u64),
                    format::count(timeline.matched)
                )
            }),
            (tab == LOGS).then(|| {
                if cx.is_following(LOGS) {
                    "\u{25cf}follow"
                } else {
                    "paused"
                }
                .to_owned()
            }),
            (tab == HOSTS && !self.marks.is_empty()).then(|| format!("{} marked", self.marks.len())),
            self.snapshot.uses_sudo.then(|| "sudo".to_owned()),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    }

    fn summary(&self, cx: &Context<Self>) -> Option<Line> {
        let (overview, timeline) = (&self.snapshot.overview, self.timeline(cx.tab()));
        let reading = |count: usize| {
            if count > 0 {
                format!(", {count} still reading")
            } else {
                String::new()
            }
        };
        Some(match cx.selected() {
            _ if cx.tab() == DIFFERENCES => {
                let compared = format::plural(self.snapshot.comparison.compared as u64, "host");
                line(
                    format!(
                        "{compared} compared with their groups{}",
                        reading(self.snapshot.comparing)
                    ),
                    Role::TextDim,
                )
            }
            _ if cx.tab() >= LOGS => {
                let (matched, hosts) = (
                    format::grouped(timeline.matched),
                    format::plural(timeline.answered as u64, "host"),
                );
                let is_partial = cx.tab() == LOGS && timeline.matched > timeline.entries.len() as u64;
                let shown = if is_partial {
                    "; the newest of each host are listed"
                } else {
                    ""
                };
                line(
                    format!("{matched} entries on {hosts}{shown}{}", reading(timeline.pending)),
                    Role::TextDim,
                )
            }
            // The table's column is too narrow for the whole text.
            Some(Item::Host(index)) => {
                let (state, row) = overview
                    .hosts
                    .get(*index)
                    .zip(overview.rows.iter().find(|row| row.host == *index))?;
                let (text, role) = rows::verdict(overview, row);
                let assessment = &overview.host_assessments[*index];
                let text = if assessment.verdict == Verdict::NoneFound {
                    format!("no problem was found {}", assessment.period)
                } else {
                    text
                };
                let text = if text.is_empty() {
                    state.phase.as_str().to_owned()
                } else {
                    text
                };
                vec![(format!("{}: ", state.target.name), Role::Text), (text, role)]
            }
            Some(Item::Problem(index)) => {
                let problem = overview.problems.get(*index)?;
                line(headline(problem), rows::severity_role(problem.severity))
            }
            _ => Vec::new(),
        })
    }

    fn metrics(&self, _: &Context<Self>) -> Vec<String> {
        let overview = &self.snapshot.overview;
        let connected = overview.hosts.iter().filter(|state| state.phase.is_connected()).count();
        let verdict = match overview.assessment.verdict {
            Verdict::CannotTell => "cannot tell".to_owned(),
            _ => format::plural(overview.assessment.problems as u64, "problem"),
        };
        vec![format!("{connected}/{} up", overview.hosts.len()), verdict]
    }

    fn banners(&self) -> Vec<Line> {
        let notices = self
            .snapshot
            .questions
            .pending()
            .into_iter()
            .filter(|it| it.kind == QuestionKind::Notice);
        let notices = notices.map(|it| line(format!("{}: {}", it.host, it.text), Role::TextWarn));
        let mut all = Vec::from_iter(notices.chain(self.notes()));
        if let count @ 2.. = (all.len() + 1).saturating_sub(MAX_NOTES) {
            all.splice(
                MAX_NOTES - 1..,
                [line(format!("{count} more notes \u{b7} i lists them"), Role::TextWarn)],
            );
        }
        all
    }

    fn overview(&self, size: Size, cx: &Context<Self>) -> Vec<Line> {
        let problems = self.snapshot.overview.problems.iter().filter(|_| cx.tab() == HOSTS);
        problems
            .take(100)
            .flat_map(|problem| {
                let (text, role) = (headline(problem), rows::severity_role(problem.severity));
                let parts = qd_ui::wrap(&text, usize::from(size.cols).saturating_sub(3).max(1)).into_iter();
                parts.take(MAX_HEADLINE_ROWS).map(move |part| {
                    let indent = if part.start == 0 { "" } else { "  " };
                    line(format!("{indent}{}", &text[part]), role)
                })
            })
            .collect()
    }

    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        if matches!(action, Action::Answer) {
            self.answer(Some(text.to_owned()), cx);
            return Ok(());
        }
        let paths = Vec::from_iter(
            text.split(',')
                .map(str::trim)
                .filter(|path| !path.is_empty())
                .map(str::to_owned),
        );
        if let Some(path) = paths.iter().find(|path| !crate::text::is_path(path)) {
            return Err(format!("invalid path `{path}`: expected one that starts with /, ~/ or journal://").into());
        }
        self.log_paths = paths;
        Ok(())
    }

    fn cancel(&mut self, action: &Action, cx: &mut Context<Self>) {
        if matches!(action, Action::Answer) {
            self.answer(None, cx);
        }
    }
}

impl SessionHooks for FleetView {
    /// A server chooses the text of its prompts, which may have a challenge or a link for logging in. Hosts mark
    /// the secrets of their entries and patterns.
    fn secret_texts(&self, cx: &Context<Self>) -> Vec<String> {
        let asked = self
            .question
            .iter()
            .filter(|question| question.kind != QuestionKind::Confirm);
        let prompts = asked.flat_map(|question| question.text.lines()).map(str::to_owned);
        let marked = cx.rows().iter().flat_map(|row| match &row.item {
            Item::Entry(line) => line.entry.secrets.as_slice(),
            _ => &[],
        });
        // The other tabs show a pattern once it is their filter.
        let patterns = self.snapshot.patterns.patterns.iter().map(|(group, _)| &group.total);
        let shown = patterns.filter(|pattern| cx.tab() == PATTERNS || pattern.filter == self.log_filter);
        // Many entries repeat the same secret.
        let distinct = std::collections::BTreeSet::from_iter(marked.chain(shown.flat_map(|pattern| &pattern.secrets)));
        prompts.chain(distinct.into_iter().cloned()).collect()
    }
}
