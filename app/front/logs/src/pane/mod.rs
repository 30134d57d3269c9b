//! The log pane, which shows log files of any size through `qd-logs-view`.
//!
//! The engine indexes, filters and merges the lines. This module holds the cursor, the layout and the user's jobs.
//! Log text reaches the screen only through `sanitize` or `plain`.

mod actions;
mod bar_width;
mod companion;
mod containers;
mod culprit;
mod draw;
mod entries;
mod errors;
mod excerpt;
mod explanation;
mod extract;
mod fields;
mod folded;
mod follow_state;
mod haystack;
mod histogram;
mod jobs;
mod marks;
mod navigate;
mod opening;
mod options;
mod owner;
mod panels;
mod pattern_scan;
mod patterns;
mod pod_runs;
mod prompt;
mod publish;
mod replay;
mod request;
mod root;
mod row_cache;
mod saved_views;
mod scrollbar;
mod selection;
mod service;
mod service_list;
mod sources;
mod stores;
mod tail_only;
mod text;
mod view;
mod view_state;

use std::{path::PathBuf, sync::Arc};

use qd_core::{Timestamp, Wake, WakeGuard};
use qd_kit::{Field, FieldKind, ResourcePane};
use qd_logs_view::{FilterKind, Options, Pos, Snapshot, View as Logs};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneKind, PaneTemplate, Refused, TimeMode, base_dir, option, state_dir, view::refused,
};
use qd_tty::Size;

pub(crate) use culprit::system_locations;
pub use options::log_options;

const TEMPLATE: PaneTemplate = PaneTemplate {
    name: "logs",
    description: "follow, filter and search log files and streams",
    fields: &[
        Field::new(
            "path",
            FieldKind::Path,
            "A service, file, directory, glob or URL: nginx, /var/log/*.log, container://web, kube://default/web-0, journal://nginx, ssh://host/path, opensearch://host:9200/logs-*. Default: the machine's logs",
        ),
        Field::new(
            "filter",
            FieldKind::Text,
            "Show only matching lines, such as level:>=warn -healthz. Default: all lines",
        ),
    ],
};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("logs", "log files and streams, followed, filtered and searched", open);
    kind.options = Some(&[
        "date_order",
        "encoding",
        "extract",
        "follow",
        "format",
        "line",
        "path#",
        "paths",
        "rotated",
        "service",
        "services",
        "timezone",
    ]);
    kind.templates = &[TEMPLATE];
    kind.time_mode = TimeMode::Follows;
    kind.time_mode_override = |spec| service_list::is_requested(spec).then_some(TimeMode::Recorded);
    kind.replays_records = true;
    kind.uses_root_view = true;
    kind.shows_root_logs = true;
    kind.reopens_in_root_view = true;
    kind
};

const NO_LINE: &str = "no line is selected";

type Context = qd_kit::Context<LogView>;
/// A result whose error is only shown to the user.
type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

struct LogView {
    logs: Logs,
    /// The paths and URLs that were opened, for reopening.
    locations: Vec<String>,
    options: Options,
    /// Identifies the pane's stored extractors.
    extract_key: String,
    feeds: sources::Feeds,
    opening: Option<opening::Opening>,
    /// The link to the host pane's selection, until the user chooses a source.
    follower: Option<culprit::Follower>,
    /// Whether the lines come from a recording.
    is_replayed: bool,
    service: Option<service::ServiceState>,
    writer_search: owner::WriterSearch,
    /// Present on a service's tab.
    companion: Option<companion::CompanionState>,
    excerpt: excerpt::ExcerptState,
    publisher: publish::Publisher,
    wake: Wake,
    wake_guard: WakeGuard,
    base_dir: PathBuf,
    /// The directory of the marks and saved views.
    state_dir: PathBuf,
    reported_problems: Vec<String>,
    reported_exits: Vec<u32>,
    reported_title: String,

    nav: navigate::Navigation,
    /// The line of the first source to select once that is indexed.
    start_line: Option<u64>,
    /// The session's time cursor at the last update.
    time_cursor: Option<Timestamp>,
    layout: view_state::LineLayout,
    search: Option<view_state::Search>,
    request: Option<request::ShownRequest>,
    undo: view_state::UndoHistory,
    marked: selection::MarkedLines,
    marks: marks::MarkStore,
    job: Option<jobs::RunningJob>,
    filter_input: prompt::FilterInput,
    panels: panels::Panels,
    patterns: patterns::PatternsState,
    fields: fields::FieldsState,
    histogram: Option<histogram::HistogramState>,
    explanation: Option<explanation::Explanation>,
    ticks: scrollbar::Ticks,
    /// Counts the changes of the view state and the marks.
    revision: u64,

    /// The size of the area for the histogram and the lines.
    body_size: Size,
    /// The height of the tab bar above that area.
    body_top: u16,
    /// The row, relative to that area, at which each line was last drawn.
    drawn_rows: Vec<(u16, Pos)>,
    /// The full text of those lines, in which secrets are found even if their names are scrolled out of view.
    drawn_text: String,
    row_cache: row_cache::RowCache,
}

/// Opens the `path` options. Without any it opens the machine's logs, or nothing if those are unreadable.
fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    if service_list::is_requested(spec) {
        return service_list::open(context, spec);
    }
    let options = log_options(&context.session.logs, |key| spec.args.get(key).map(String::as_str)).map_err(Refused)?;
    let requested = sources::RequestedLogs::resolve(context.fronts, spec).map_err(refused)?;
    let mut locations = requested.locations;
    let service = (requested.label).map(|name| service::ServiceState::new(&name, std::mem::take(&mut locations)));
    let is_default = locations.is_empty() && service.is_none() && context.replay.is_none();
    let follows_findings = culprit::is_requested(spec)? && service.is_none();
    if is_default && follows_findings {
        locations = culprit::system_locations();
    } else if is_default {
        locations.push(sources::system_logs().to_owned());
    }
    let is_companion = qd_pane::companions::Role::from_spec(spec).is_some();
    let body_top = tab_bar_height(context.size, is_companion);
    let source_context = sources::SourceContext {
        runtime: context.runtime.clone(),
        fronts: context.fronts,
        bus: Arc::clone(context.bus),
        limits_journals: is_companion,
        rotated: requested.rotated,
        has_user_format: crate::store::has_user_format(&context.session.logs, option(spec, "format")),
    };
    let mut opened = sources::open_all(&locations, &options, &source_context);
    if is_default && opened.is_err() {
        locations.clear();
        opened = sources::open_all(&[], &options, &source_context);
    }
    let has_system_log = !locations.is_empty();
    let (logs, feeds) = opened.map_err(refused)?;
    let source = context.outlet.source().as_str();
    let loaded = context
        .replay
        .map(|recording| replay::load(recording, source, context.size.rows, &logs));
    let lacks_older_lines = loaded.transpose().map_err(refused)? == Some(true);
    let follower = follows_findings.then(|| culprit::Follower::new(context, spec, &locations, has_system_log));
    let start_line = option(spec, "line").map(str::parse).transpose();
    let view = LogView {
        follower: follower.transpose()?,
        service,
        writer_search: owner::WriterSearch::default(),
        companion: is_companion.then(|| companion::CompanionState::start(Arc::clone(&context.wake), context.runtime)),
        is_replayed: context.replay.is_some(),
        excerpt: Default::default(),
        locations,
        options,
        extract_key: extract::storage_key(spec),
        feeds,
        opening: None,
        publisher: publish::Publisher::start(&logs, context.outlet, context.runtime, context.fronts),
        wake: Arc::clone(&context.wake),
        wake_guard: logs.published().on_change(Arc::clone(&context.wake)),
        base_dir: base_dir(spec),
        state_dir: state_dir(spec, "logs"),
        // Every /var/log has subdirectories and binary files, so skipping them is not worth a warning.
        reported_problems: if is_default {
            logs.snapshot().skipped.clone()
        } else {
            Vec::new()
        },
        reported_exits: Vec::new(),
        reported_title: String::new(),
        nav: navigate::Navigation::new(context.size.rows.saturating_sub(2 * body_top)),
        start_line: start_line.map_err(|_| "invalid `line` option: expected a line number")?,
        time_cursor: context.time.get(),
        layout: Default::default(),
        search: None,
        request: None,
        undo: Default::default(),
        marked: Default::default(),
        marks: Default::default(),
        job: None,
        filter_input: Default::default(),
        panels: Default::default(),
        patterns: Default::default(),
        fields: Default::default(),
        histogram: None,
        explanation: None,
        ticks: Default::default(),
        revision: 0,
        body_size: context.size,
        body_top,
        drawn_rows: Vec::new(),
        drawn_text: String::new(),
        row_cache: Default::default(),
        logs,
    };
    let mut pane = ResourcePane::new(view, context.time.clone(), Arc::clone(&context.wake));
    pane.cx.set_verb_support(context.verb_support());
    if is_companion {
        pane.cx.allow_compact_form(context.size);
        pane.view.watch_logs();
    }
    // It shares its tab with other panes, so most lines would be cut before their message.
    pane.view.layout.is_wrapped |= follows_findings || is_companion;
    pane.view.load_extractors(spec, &mut pane.cx).map_err(refused)?;
    pane.view.load_marks(&mut pane.cx);
    if let Some(text) = option(spec, "filter") {
        let added = view_state::add_filter(&pane.view.logs, FilterKind::In, text, true);
        added.map_err(|error| Refused(format!("invalid `filter` option: {error}")))?;
        pane.cx.warn_of_filter_order(text);
    }
    if let Some(name) = spec.args.get("view") {
        pane.view.apply_saved_view(name, &mut pane.cx).map_err(refused)?;
    }
    pane.view.look_up_service().map_err(refused)?;
    if pane.view.is_replayed {
        pane.view.publisher.stop();
    }
    if lacks_older_lines {
        pane.cx.error("older lines were left out: `qd records` prints all");
    }
    pane.refresh();
    Ok(Box::new(pane))
}

/// Returns the rows that the kit takes for the tab bar, which a very low or compact pane lacks, like the status line.
fn tab_bar_height(pane: Size, is_companion: bool) -> u16 {
    let min_rows = if is_companion { qd_kit::FULL_FORM_ROWS } else { 6 };
    u16::from(pane.rows >= min_rows)
}

fn show_error(result: Fallible, cx: &mut Context) {
    if let Err(error) = result {
        cx.error(qd_logs_view::plain(&error.to_string()));
    }
}

impl LogView {
    fn snapshot(&self) -> Arc<Snapshot> {
        self.logs.snapshot()
    }

    /// Returns whether the pane is so low that all its rows go to lines.
    fn is_low(&self) -> bool {
        self.body_top == 0
    }

    fn source_name(&self, id: u32) -> String {
        let snapshot = self.snapshot();
        let source = snapshot.sources.iter().find(|source| source.id == id);
        source.map(|source| source.name.clone()).unwrap_or_default()
    }

    /// Discards what was derived from the filters, the search or the marks.
    fn invalidate(&mut self) {
        self.revision += 1;
        self.ticks.invalidate();
    }

    /// Resolves a typed path, which may start with `~`.
    fn resolve(&self, text: &str) -> PathBuf {
        self.base_dir.join(qd_os::path::expand(text))
    }
}
