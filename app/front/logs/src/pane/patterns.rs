//! The Patterns and Errors tabs, which group the lines that pass the filters. Scans start only while one is drawn.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Severity, Timestamp, filter::FieldType};
use qd_kit::{
    ActionSpec, Column, Detail, Line, PaneEvent, Row, Tab, field,
    format::{grouped, plural, severity_role},
    now,
};
use qd_logs_patterns::{Change, Deployment, PatternSummary, Report};
use qd_logs_view::{FilterKind, Snapshot, plain};
use qd_ui::{Role, wrap};

use super::{
    Context, Fallible, LogView,
    actions::Action,
    errors,
    panels::{ERRORS, Item, LINES},
    pattern_scan::{Checkpoint, Scan},
    prompt::Input,
};
use crate::new_since::{NO_DEPLOYMENT, NewSince};

const COLUMNS: &[Column] = &[
    Column::new(
        "pattern",
        24,
        FieldType::Text,
        "the message, with <*> for the parts that vary",
    ),
    Column::new("level", 6, FieldType::Severity, "the highest level"),
    Column::new("count", 8, FieldType::Number, "the number of entries").descending(),
    Column::new("change", 7, FieldType::Keyword, "new or rising").values(&["new", "rising"]),
    Column::new("trend", 11, FieldType::Text, "the entries over time"),
    Column::new("first", 20, FieldType::Time, "the time of the first entry").from_table_width(130),
    Column::new("last", 20, FieldType::Time, "the time of the last entry").from_table_width(130),
];
pub(super) const TAB: Tab = Tab::table("Patterns", COLUMNS);

const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a scan, as a multiple of its duration. It limits the CPU use beside a growing log.
const PAUSE_FACTOR: u32 = 10;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// The columns of the details that a field's name and the padding take.
const DETAIL_MARGIN: u16 = 15;
const NO_PATTERN: &str = "no row is selected";

#[derive(Clone, Copy)]
pub(super) enum PatternAction {
    Show,
    Hide,
    OnlyChanged,
    CopyFilter,
    Refresh,
}

/// The contents of one tab.
#[derive(Default)]
struct GroupList {
    /// The last report. Its patterns are moved to `list`.
    report: Option<Report>,
    list: Vec<Arc<PatternSummary>>,
}

impl GroupList {
    fn new(mut report: Report) -> Self {
        Self {
            list: report.patterns.drain(..).map(Arc::new).collect(),
            report: Some(report),
        }
    }
}

#[derive(Default)]
pub(super) struct PatternsState {
    patterns: GroupList,
    errors: GroupList,
    deployment: Option<Deployment>,
    /// Changes with the lists.
    pub(super) version: u64,
    /// The user's start of the recent period.
    since: NewSince,
    /// The IDs of the enabled filters, and the minimum level, that the counts are for.
    filters: (Vec<u32>, Option<Severity>),
    /// The [`sources_key`] and the number of rows at the start of the last scan.
    scanned: Option<(u64, u64)>,
    scan: Option<Scan>,
    checkpoint: Option<Checkpoint>,
    paused_until: Option<Instant>,
}

/// Returns a number that changes with the lines of the sources.
pub(super) fn sources_key(snapshot: &Snapshot) -> u64 {
    let mut hasher = DefaultHasher::new();
    for source in &snapshot.sources {
        (source.id, source.len, source.clock, source.span.map(|(_, end)| end.0)).hash(&mut hasher);
    }
    hasher.finish()
}

impl PatternsState {
    /// Discards the counts, and cancels a scan.
    pub(super) fn reset(&mut self) {
        *self = Self {
            version: self.version + 1,
            since: self.since,
            ..Self::default()
        };
    }

    pub(super) fn set_since(&mut self, since: NewSince) {
        (self.since, self.scanned, self.paused_until) = (since, None, None);
    }

    fn groups(&self, tab: usize) -> &GroupList {
        if tab == ERRORS { &self.errors } else { &self.patterns }
    }

    pub(super) fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        if tab == ERRORS {
            return self.errors.list.iter().map(errors::row).collect();
        }
        let zone = now().zone;
        let time = |at: Timestamp| format!("{:.19}", at.date_time(&zone));
        let row = |pattern: &Arc<PatternSummary>| {
            let mut row = Row::new(&pattern.filter, Item::Pattern(Arc::clone(pattern)));
            row.time = pattern.first;
            row.text(plain(&pattern.template))
                .value(pattern.level.map(Severity::name), str::to_owned)
                .count(pattern.count)
                .text(pattern.change.map_or("", Change::as_str))
                .accent(Role::TextWarn)
                .text(pattern.sparkline())
                .value(pattern.first, time)
                .value(pattern.last, time)
                .role(severity_role(pattern.level))
        };
        self.patterns.list.iter().map(row).collect()
    }

    pub(super) fn summary(&self, tab: usize) -> Option<String> {
        let GroupList { report, list } = self.groups(tab);
        let report = report.as_ref()?;
        let mut parts = vec![plural(
            list.len() as u64,
            if tab == ERRORS { "group" } else { "pattern" },
        )];
        if self.since == NewSince::Deployment && self.deployment.is_none() {
            parts.push(NO_DEPLOYMENT.to_owned());
        }
        if report.ungrouped > 0 {
            parts.push(format!("limit reached, {} entries left out", grouped(report.ungrouped)));
        }
        let count = |change| list.iter().filter(|group| group.change == Some(change)).count();
        let (new, rising) = (count(Change::New), count(Change::Rising));
        match report.since {
            Some(at) => parts.push(format!(
                "{rising} rising, {new} new since {:.19}",
                at.date_time(&now().zone)
            )),
            None if report.entries > 0 => parts.push("no timestamps, so no trends".to_owned()),
            None => {}
        }
        let is_new_exception =
            |group: &&Arc<PatternSummary>| group.exception.is_some() && group.change == Some(Change::New);
        let new_exceptions = self.errors.list.iter().filter(is_new_exception).count();
        if tab != ERRORS && new_exceptions > 0 {
            parts.push(format!("5 has {}", plural(new_exceptions as u64, "new exception")));
        }
        parts.extend(self.deployment.as_ref().map(|deployment| plain(&deployment.message)));
        Some(parts.join(" \u{b7} "))
    }

    pub(super) fn empty_text(&self, tab: usize, snapshot: &Snapshot) -> String {
        match (&self.groups(tab).report, &self.scan) {
            (Some(_), _) if snapshot.lines == 0 => "There are no lines yet.".to_owned(),
            (Some(_), _) if tab == ERRORS && snapshot.rows > 0 => {
                "No entry has a stack trace, or a level of error or above.".to_owned()
            }
            (Some(_), _) => "No lines pass the filters. u undoes the last change.".to_owned(),
            (None, Some(scan)) => format!(
                "Grouping: {} of {} lines read.",
                grouped(scan.rows()),
                grouped(snapshot.rows)
            ),
            (None, None) if self.scanned.is_some() => "Cannot read the logs. r tries again.".to_owned(),
            (None, None) => format!("Indexing: {:.0}% done.", snapshot.progress * 100.0),
        }
    }
}

/// Returns the lines of a field in the details.
pub(super) fn wrapped_field(name: &str, text: &str, width: u16) -> Vec<Line> {
    let text = plain(text);
    let rows = wrap(&text, width.saturating_sub(DETAIL_MARGIN).max(DETAIL_MARGIN).into());
    let names = std::iter::once(name).chain(std::iter::repeat(""));
    names.zip(rows).map(|(name, row)| field(name, &text[row])).collect()
}

fn row_noun(cx: &Context) -> &'static str {
    if cx.tab() == ERRORS { "error" } else { "pattern" }
}

pub(super) fn detail(pattern: &PatternSummary, width: u16) -> Detail {
    if let Some(detail) = errors::detail(pattern, width) {
        return detail;
    }
    let time = |at: Option<Timestamp>| at.map_or_else(|| "-".to_owned(), |at| at.date_time(&now().zone));
    let mut lines = wrapped_field("pattern", &pattern.template, width);
    lines.extend(wrapped_field("example", &pattern.example, width));
    lines.extend([
        field("entries", grouped(pattern.count)),
        field("first", time(pattern.first)),
        field("last", time(pattern.last)),
    ]);
    Detail::new("pattern \u{b7} Esc closes", lines)
}

pub(super) fn actions(cx: &Context) -> Vec<ActionSpec<Action>> {
    let spec = ActionSpec::<Action>::new;
    let own = |keys, label, action| spec(keys, label, Action::Pattern(action));
    let on_row = |keys, label, action| own(keys, label, action).require(cx.selected().is_some(), NO_PATTERN);
    let new_since = Action::Prompt(Input::NewSince);
    let label = |for_patterns, for_errors| if cx.tab() == ERRORS { for_errors } else { for_patterns };
    let show = label("show only the pattern's lines", "show only the error's entries");
    let hide = label("hide the pattern's lines", "hide the error's entries");
    let changed = label("list only new and rising patterns", "list only new and rising errors");
    let mark = label(
        "mark patterns as new or rising since\u{2026}",
        "mark errors as new or rising since\u{2026}",
    );
    let copy = label("copy the pattern's filter", "copy the error's filter");
    let refresh = label("count the patterns again", "count the errors again");
    vec![
        on_row("Enter", show, PatternAction::Show).hint("lines"),
        on_row("!", hide, PatternAction::Hide).hint("hide"),
        own("+", changed, PatternAction::OnlyChanged).hint("changed"),
        spec("t n", mark, new_since).hint("time").short("new since"),
        on_row("y y", copy, PatternAction::CopyFilter).short("filter"),
        own("r", refresh, PatternAction::Refresh),
        spec(">", "raise the minimum level", Action::ShiftLevel(1)),
        spec("<", "lower the minimum level", Action::ShiftLevel(-1)),
        spec("u", "undo the last change of the view", Action::Undo),
    ]
}

impl LogView {
    /// Collects a finished scan, and starts another if the lines have changed.
    pub(super) fn update_patterns(&mut self, cx: &mut Context) -> Fallible {
        let (snapshot, state) = (self.logs.snapshot(), &mut self.patterns);
        let enabled = snapshot.filters.iter().filter(|filter| filter.enabled);
        let filters = (Vec::from_iter(enabled.map(|filter| filter.id)), snapshot.level);
        if filters != state.filters {
            state.reset();
            state.filters = filters;
        }
        if let Some(result) = state.scan.as_ref().and_then(Scan::poll) {
            state.scan = None;
            let output = result?;
            state.patterns = GroupList::new(output.report);
            state.errors = GroupList::new(output.errors);
            state.deployment = output.deployment;
            state.checkpoint = Some(output.checkpoint);
            let pause = (output.elapsed * PAUSE_FACTOR).max(MIN_SCAN_INTERVAL);
            state.paused_until = state.scanned.map(|_| Instant::now() + pause);
            state.version += 1;
        }
        let key = Some((sources_key(&snapshot), snapshot.rows));
        if state.scan.is_none() && state.scanned != key && self.nav.is_indexed {
            let time_until = |end: Instant| end.checked_duration_since(Instant::now());
            if let Some(delay) = state.paused_until.and_then(time_until) {
                cx.redraw_in(delay);
            } else {
                state.scanned = key;
                let (logs, wake) = (self.logs.clone(), Arc::clone(&self.wake));
                state.scan = Some(Scan::start(logs, state.checkpoint.take(), state.since, wake)?);
            }
        }
        if state.scan.is_some() && state.patterns.report.is_none() {
            cx.redraw_in(PROGRESS_INTERVAL);
        }
        Ok(())
    }

    /// Cancels a scan on another tab, where the filters could change under it.
    pub(super) fn suspend_patterns(&mut self) {
        if self.patterns.scan.take().is_some() {
            self.patterns.scanned = None;
        }
    }

    pub(super) fn pattern_action(&mut self, action: PatternAction, cx: &mut Context) -> Fallible {
        let filter = match cx.selected() {
            Some(Item::Pattern(pattern)) => Ok(pattern.filter.clone()),
            _ => Err(NO_PATTERN),
        };
        match action {
            PatternAction::Show => {
                self.add_filter(FilterKind::In, &filter?)?;
                cx.show_tab(LINES);
            }
            PatternAction::Hide => {
                self.add_filter(FilterKind::Out, &filter?)?;
                cx.info(format!("{} hidden; u shows it again", row_noun(cx)));
            }
            PatternAction::OnlyChanged => cx.set_filter("change:new OR change:rising"),
            PatternAction::CopyFilter => cx.emit(PaneEvent::Copied(plain(&filter?))),
            PatternAction::Refresh => self.patterns.reset(),
        }
        Ok(())
    }
}
