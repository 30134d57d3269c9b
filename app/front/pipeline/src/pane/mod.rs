//! The pipeline pane: a log pipeline's components and wiring, the events on any edge, and the components' own log.

mod channels;
mod components;
mod config;
mod tap;
mod tree;

pub(crate) use channels::channels;

use std::{collections::VecDeque, path::PathBuf, sync::Arc, time::Duration};

use qd_core::{
    Filter, Handle, Overflow, Receiver, Record, Schema, WakeGuard, WatchCell,
    filter::FieldType,
    supervise::{Engine, PendingReply, Policy},
};
use qd_kit::{
    ActionSpec, Chart, Choice, Context, Detail, Field, FieldKind, FilterHooks, FilterPrompt, InputError, Line,
    OverviewHooks, Row, RowHooks, Scroll, Tab, View, ViewHooks, format, line,
};
use qd_mux::PaneSpec;
use qd_pane::{
    OpenContext, Pane, PaneEvent, PaneKind, PaneTemplate, Refused, SessionHooks, SessionLinks, TimeMode,
    capability::Lifecycle,
    view::{EngineGuard, refused},
};
use qd_pipeline::{
    DuplicateCounts, Kind, Snapshot,
    engine::{Command, EngineConfig, LoadOptions, LogsEngine, Reply},
};
use qd_ui::Role;

use components::{Item, RateHistory};
use tap::{Entry, EventTap};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("pipeline", "a log pipeline: components, wiring and events", open);
    kind.options = Some(&["config"]);
    kind.templates = &[PaneTemplate {
        name: "pipeline",
        description: "run a log pipeline from a Vector configuration",
        fields: &[Field::new(
            "config",
            FieldKind::Path,
            "Vector configuration file or directory, for example vector.yaml (default: read this machine's logs)",
        )],
    }];
    kind.time_mode = TimeMode::Recorded;
    kind.has_handover_state = true;
    kind.check_config = Some(config::check);
    kind.inlet = Some(qd_core::inlet::InletKind::Records);
    kind
};

const MAX_LOG_MESSAGES: usize = 1000;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(6);

const COMPONENTS: usize = 0;
const WIRING: usize = 1;
const TABS: &[Tab] = &[
    Tab::table("Components", components::COLUMNS).with_fixed_detail(),
    Tab::table("Wiring", components::WIRING_COLUMNS).with_fixed_detail(),
];

const EVENTS: usize = 0;
const DETAILS: usize = 1;
const LOG: usize = 2;
const SECTIONS: &[&str] = &["events", "details", "log"];

struct PipelineView {
    handle: EngineGuard<LogsEngine>,
    _records_guard: WakeGuard,
    /// The data directory of the built-in pipeline.
    _data_dir: Option<qd_kit::scratch::ScratchDir>,
    name: String,
    handover_scope: Option<String>,
    history: RateHistory,
    duplicates: WatchCell<DuplicateCounts>,
    records: Receiver<Record>,
    log: VecDeque<Entry>,
    tap: Option<EventTap>,
    reload: Option<PendingReply<Reply>>,
    is_paused: bool,
    filter: Option<(String, Filter)>,
    /// Increases with every change of the events, the log or their display.
    version: u64,
    /// The `version` of the details, which freeze while they are scrolled up.
    shown_version: u64,
}

#[derive(Clone)]
enum Action {
    ToggleSection(usize),
    ToggleWiring,
    TogglePause,
    Copy,
    Reload,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let source = context.outlet.source();
    let (origin, data_dir) = config::origin(spec, source.as_str());
    config::check_exists(&origin)?;
    let name = origin.name();
    let config = EngineConfig {
        origin,
        load: LoadOptions::default(),
        deadline: DRAIN_TIMEOUT,
    };
    let policy = Policy {
        stop_deadline: SHUTDOWN_TIMEOUT,
        ..Policy::default()
    };
    let (scope, directory) = (qd_os::handover::scope(), spec.cwd.as_deref().map(PathBuf::from));
    let duplicates = WatchCell::new(DuplicateCounts::default());
    let published = duplicates.clone();
    let run = move |config, cx| {
        let engine = LogsEngine::run_counting(directory.clone(), config, published.clone(), cx);
        qd_os::handover::scoped(scope.clone(), engine)
    };
    let handle = context
        .supervisor
        .start_with::<LogsEngine, _>(source.clone(), config, policy, run);
    let handle = handle.map_err(refused)?;
    let history = RateHistory::default();
    let records = handle.subscribe(MAX_LOG_MESSAGES, Overflow::DropOldest);
    let (recorded, engine, wake) = (history.clone(), handle.clone(), Arc::clone(&context.wake));
    let on_change = Arc::new(move || {
        recorded.record(&engine.snapshot().pipeline);
        wake();
    });
    let handle = EngineGuard::new(handle, on_change, SHUTDOWN_TIMEOUT);
    context.publish(&*handle);
    let view = PipelineView {
        handle,
        _records_guard: records.on_ready(Arc::clone(&context.wake)),
        _data_dir: data_dir,
        name,
        handover_scope: qd_os::handover::scope(),
        history,
        duplicates,
        records,
        log: VecDeque::new(),
        tap: None,
        reload: None,
        is_paused: false,
        filter: None,
        version: 0,
        shown_version: 0,
    };
    let pane = context.pane(view, spec)?;
    let inlet = Arc::new(qd_core::inlet::ChannelInlet);
    context.outlet.bus().register_inlet(source.as_str(), inlet);
    Ok(Box::new(pane))
}

fn schema() -> Schema {
    LogsEngine::schema().with("output", FieldType::Keyword, "the output that emitted the event")
}

impl PipelineView {
    fn pipeline(&self) -> Arc<Snapshot> {
        Arc::clone(&self.handle.snapshot().pipeline)
    }

    fn copy(&self, cx: &mut Context<Self>) -> Result<(), Refused> {
        let entries = if cx.detail.section == LOG {
            self.log.iter().collect()
        } else {
            self.matching_events()
        };
        let mut shown = entries
            .into_iter()
            .rev()
            .filter(|entry| entry.version <= self.shown_version);
        let entry = shown.nth(cx.detail.offset()).ok_or("there is nothing to copy")?;
        cx.emit(PaneEvent::Clipboard(entry.text.clone().into_bytes()));
        cx.info("copied");
        Ok(())
    }

    fn receive_reload(&mut self, cx: &mut Context<Self>) {
        let Some(reply) = self.reload.as_mut().and_then(PendingReply::try_take) else {
            return;
        };
        self.reload = None;
        match reply {
            Ok(Reply::Reloaded(Ok(changes))) => {
                let (added, changed) = (changes.added.len(), changes.changed.len());
                let (removed, kept) = (changes.removed.len(), changes.kept.len());
                cx.info(format!(
                    "reloaded: {added} added, {changed} changed, {removed} removed, {kept} kept"
                ));
            }
            // The banner shows the cause.
            Ok(Reply::Reloaded(Err(_))) => cx.error("the previous configuration stays active"),
            Ok(Reply::Tap(_)) => {}
            Err(error) => cx.error(error.to_string()),
        }
    }
}

impl View for PipelineView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "pipeline";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().overview();

    fn title(&self, _: &Context<Self>) -> String {
        format!("pipeline \u{25b8} {}", self.name)
    }

    fn tabs(&self) -> &[Tab] {
        TABS
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        let spec = ActionSpec::new;
        let section = |keys, label, section| spec(keys, label, Action::ToggleSection(section));
        let follow_hint = if self.is_paused { "follow" } else { "pause" };
        vec![
            section("d", "describe the component, or show its events", DETAILS).hint("describe"),
            section("l", "show the components' log, or the events", LOG).hint("log"),
            spec(
                "x",
                "switch between the table and the wiring tree",
                Action::ToggleWiring,
            ),
            spec("f", "follow new events, or pause", Action::TogglePause).hint(follow_hint),
            spec("r", "reload the configuration", Action::Reload).hint("reload"),
            spec("y", "copy the last visible event or log message", Action::Copy)
                .require(cx.detail.section != DETAILS, "only for events and the log")
                .require(
                    !cx.detail.is_wrapped || cx.detail.offset() == 0,
                    "scroll to the end, or turn off wrapping with w",
                ),
        ]
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        match action {
            Action::ToggleSection(section) => {
                cx.detail.section = if cx.detail.section == section { EVENTS } else { section }
            }
            Action::ToggleWiring => cx.show_tab(if cx.tab() == WIRING { COMPONENTS } else { WIRING }),
            Action::TogglePause => (self.is_paused, self.version) = (!self.is_paused, self.version + 1),
            Action::Copy => self.copy(cx)?,
            Action::Reload => self.reload = Some(self.handle.request(Command::Reload)?),
        }
        Ok(())
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn restart(&mut self, _: &mut Context<Self>) -> Result<(), String> {
        self.tap = None;
        self.handle.restart();
        Ok(())
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        while let Some(record) = self.records.try_recv() {
            self.version += 1;
            self.log.drain(..self.log.len().saturating_sub(MAX_LOG_MESSAGES - 1));
            self.log.push_back(Entry::from_log(record, self.version));
        }
        self.receive_reload(cx);
        self.select_tap(cx);
        self.receive_events(cx);
        if cx.detail.offset() == 0 {
            self.shown_version = self.version;
        }
    }

    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        std::mem::replace(&mut cx.detail.section, EVENTS) != EVENTS
    }

    fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        if tab == WIRING {
            components::wiring_rows(&self.pipeline())
        } else {
            components::rows(&self.pipeline())
        }
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.handle.snapshot_version())
    }

    fn selection_changed(&mut self, cx: &mut Context<Self>) {
        self.select_tap(cx);
    }

    fn empty_text(&self, _: usize) -> String {
        "no components yet".to_owned()
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        let mut detail = match cx.detail.section {
            DETAILS => components::detail(&cx.selected()?.id, &self.pipeline(), &self.duplicates.load())?,
            LOG => Detail::new(
                format::plural(self.log.len() as u64, "log message"),
                self.log.iter().map(|entry| entry.line.clone()).collect(),
            ),
            _ => self.events_detail(),
        };
        (detail.sections, detail.is_tail) = (SECTIONS, cx.detail.section != DETAILS);
        Some(detail)
    }

    fn detail_version(&self, _: &Context<Self>) -> Option<u64> {
        Some(self.version + self.handle.snapshot_version())
    }

    fn row_filter(&self, _: &Context<Self>) -> Option<String> {
        None
    }

    fn status(&self, _: &Context<Self>) -> String {
        let pipeline = self.pipeline();
        let sources = components::of_kind(&pipeline, Kind::Source);
        let rate = format::rate(sources.map(|source| source.rate_out).sum());
        let state = if self.is_paused { "paused" } else { "\u{25cf}live" };
        match pipeline.components.iter().map(components::lost).sum() {
            0 => format!("{rate}/s {state}"),
            lost => format!("{rate}/s {} lost {state}", format::count(lost)),
        }
    }

    fn summary(&self, _: &Context<Self>) -> Option<Line> {
        let engine = self.handle.snapshot();
        let text = components::summary(&engine.pipeline, &self.duplicates.load());
        Some(match engine.warnings.len() as u64 {
            _ if engine.reloading => line("reloading the configuration", Role::TextInfo),
            0 => line(text, Role::TextDim),
            count => line(
                format!("{text} \u{b7} {}: l", format::plural(count, "configuration warning")),
                Role::TextWarn,
            ),
        })
    }
}

impl RowHooks for PipelineView {
    fn is_sortable(&self, tab: usize) -> bool {
        tab == COMPONENTS
    }
}

impl FilterHooks for PipelineView {
    fn filter(&self, _: usize) -> Option<String> {
        Some(self.filter.as_ref().map(|(text, _)| text.clone()).unwrap_or_default())
    }

    fn ignores_filter_order(&self) -> bool {
        true
    }

    fn set_filter(&mut self, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        let filter = Filter::checked(text, &schema(), &qd_kit::now())?;
        self.filter = (!text.trim().is_empty()).then(|| (text.to_owned(), filter));
        (self.version, cx.detail.section) = (self.version + 1, EVENTS);
        Ok(())
    }

    fn complete_filter(&self, text: &str, _: &Context<Self>) -> Vec<Choice> {
        let events = self.tap.iter().flat_map(|tap| &tap.events);
        FilterPrompt::complete(text, &schema(), events.map(|event| event.record.clone()))
    }

    fn filter_help(&self, _: usize) -> &'static str {
        "filter the events: word, \"a phrase\", /regex/, field:value, -term \u{b7} Tab completes"
    }
}

impl OverviewHooks for PipelineView {
    fn banners(&self) -> Vec<Line> {
        let banner = |error: &String| line(format!("reload failed: {}", error.replace('\n', " ")), Role::TextError);
        self.handle.snapshot().problem.iter().map(banner).collect()
    }

    fn charts(&self, _: &Context<Self>) -> Vec<Chart> {
        self.history.charts()
    }
}

impl SessionHooks for PipelineView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.lifecycle();

    /// Scroll actions move the events, whichever part has the focus.
    fn act(&mut self, action: &qd_mux::Action, cx: &mut Context<Self>) -> Option<Result<(), Refused>> {
        cx.detail.scroll(Scroll::from_action(action)?);
        Some(Ok(()))
    }
}

impl Lifecycle for PipelineView {
    fn upgrade_blocker(&self) -> Option<String> {
        let blocker = self.handle.snapshot().upgrade_blocker(self.handover_scope.as_deref()?);
        blocker.filter(|_| self.handle.state().is_running())
    }
}
