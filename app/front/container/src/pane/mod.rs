//! The pane of Docker, Podman and local containers.

mod actions;
mod charts;
mod detail;
mod exits;
mod preview;
mod prune;
mod resources;
mod rows;
mod task;

use std::{
    collections::HashSet,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_container::{Command, Container, ContainerEngine, ContainerRow, DiskUsage, Endpoint, Reply, Resource, Snapshot};
use qd_core::{Filter, Handle, Policy, Record, supervise::PendingReply};
use qd_kit::{
    ActionSpec, Canvas, Choice, Detail, Field, FieldKind, FilterHooks, FilterPrompt, InputError, Line, OverviewHooks,
    Row, RowHooks, Tab, TableAreas, View, ViewHooks, format, guard::Access, line, verbs::SelectedService,
};
use qd_mux::PaneSpec;
use qd_pane::{
    Fronts, OpenContext, Pane, PaneKind, PaneTemplate, Refused, RootViewHooks, SessionHooks, SessionLinks, TimeMode,
    capability::Lifecycle,
    change::{Change, ChangeLog},
    option,
    view::{EngineGuard, no_match_text},
};
use qd_tty::{Rect, Size};
use qd_ui::Role;

use actions::Action;
use resources::ResourceList;

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("container", "Docker, Podman and local containers", open);
    kind.options = Some(&["endpoint", "read-only", "toolbox"]);
    kind.templates = &[PaneTemplate {
        name: "containers",
        description: "list Docker, Podman and local containers",
        fields: &[
            Field::new(
                "endpoint",
                FieldKind::Text,
                "unix:///run/podman/podman.sock, tcp://HOST:PORT or local (default: all that are found)",
            ),
            Field::new(
                "toolbox",
                FieldKind::Text,
                "Image that provides a shell for containers without one (default: busybox)",
            ),
            Field::new(
                "read-only",
                FieldKind::Choice(&["false", "true"]),
                "Refuse shells, removals and every change of a container's state",
            ),
        ],
    }];
    kind.time_mode = TimeMode::Recorded;
    kind.uses_root_view = true;
    kind
};

const TABS: &[Tab] = &[
    Tab::table("Containers", rows::COLUMNS),
    Tab::table("Images", resources::IMAGE_COLUMNS),
    Tab::table("Volumes", resources::VOLUME_COLUMNS),
    Tab::table("Networks", resources::NETWORK_COLUMNS),
    Tab::table("Disk", resources::DISK_COLUMNS),
    Tab::table("Prune preview", resources::PLAN_COLUMNS).panel(),
];
const CONTAINERS: usize = 0;
const IMAGES: usize = 1;
const VOLUMES: usize = 2;
const NETWORKS: usize = 3;
const DISK: usize = 4;
const PLAN: usize = 5;
const READ_ONLY: &str = "this pane is read-only";
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which a visible pane repeats its request for samples and updates the ages.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);

type Context = qd_kit::Context<ContainerView>;

/// The subject of a row.
#[derive(Clone)]
enum Item {
    Container(ContainerRow),
    Resource(Arc<Resource>),
    Disk(DiskUsage),
}

impl Item {
    fn as_container(&self) -> Option<&ContainerRow> {
        match self {
            Self::Container(row) => Some(row),
            _ => None,
        }
    }
}

fn selected(cx: &Context) -> Option<&ContainerRow> {
    cx.selected()?.as_container()
}

/// A command without a reply.
struct PendingCommand {
    verb: &'static str,
    subject: String,
    reply: PendingReply<Reply>,
    /// The records for when it has ended, by the name of each container that it changes.
    changes: Vec<(String, Change)>,
}

struct ContainerView {
    fronts: Fronts,
    tabs: Vec<Tab>,
    handle: EngineGuard<ContainerEngine>,
    endpoint: Option<String>,
    toolbox: Option<String>,
    snapshot: Arc<Snapshot>,
    filter: Option<(String, Filter)>,
    sort_column: Option<usize>,
    /// The IDs of the marked containers.
    marks: HashSet<String>,
    /// The ID of the container that was marked last, where a range begins.
    anchor: Option<String>,
    pending: Vec<PendingCommand>,
    changes: ChangeLog,
    /// The containers of the last request for samples, and its time.
    sampled: (HashSet<String>, Instant),
    spawner: task::Spawner,
    is_read_only: bool,
    has_preview: bool,
    log: preview::SelectedLog,
    history: charts::UsageHistory,
    exits: exits::ExitCache,
    /// The current tab, which is not a panel.
    tab: usize,
    /// The contents of the tabs, by index. That of the containers stays empty.
    lists: [ResourceList; PLAN],
    /// The resources in the preview of a prune.
    plan: Vec<Resource>,
    removal: Option<prune::Removal>,
    height: u16,
    version: u64,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    let endpoint = option(spec, "endpoint").map(str::to_owned);
    let read_only = option(spec, "read-only").unwrap_or("false");
    let invalid = |_| {
        Refused(format!(
            "invalid `read-only` value `{read_only}`: expected true or false"
        ))
    };
    let is_read_only = read_only.parse::<bool>().map_err(invalid)? || qd_kit::guard::is_read_only();
    let handle = EngineGuard::start(context, endpoint.clone(), Policy::default(), SHUTDOWN_TIMEOUT)?;
    let view = ContainerView {
        fronts: context.fronts,
        tabs: TABS.to_vec(),
        exits: exits::ExitCache::new(&*handle),
        handle,
        endpoint,
        toolbox: option(spec, "toolbox").map(str::to_owned),
        snapshot: Arc::default(),
        filter: None,
        sort_column: None,
        marks: HashSet::new(),
        anchor: None,
        pending: Vec::new(),
        changes: ChangeLog::new(context),
        sampled: (HashSet::new(), Instant::now()),
        spawner: task::Spawner {
            runtime: context.runtime.clone(),
            wake: Arc::clone(&context.wake),
        },
        is_read_only,
        has_preview: true,
        log: preview::SelectedLog::default(),
        history: charts::UsageHistory::default(),
        tab: CONTAINERS,
        lists: Default::default(),
        plan: Vec::new(),
        removal: None,
        height: context.size.rows,
        version: 0,
    };
    Ok(Box::new(context.pane(view, spec)?))
}

impl ContainerView {
    /// Returns whether the order or the filter depends on the usage of rows that are not visible.
    fn needs_all_samples(&self) -> bool {
        self.sort_column
            .is_some_and(|column| rows::USAGE_COLUMNS.contains(&column))
            || (self.filter.as_ref()).is_some_and(|(text, _)| ContainerRow::filter_needs_usage(text))
    }

    /// Requests samples of the rows that can be on the screen. A pane that is not drawn lets the request expire.
    fn request_samples(&mut self, cx: &Context) {
        let id = |row: &ContainerRow| row.container.is_active().then(|| row.container.id.clone());
        let (selected, height) = (cx.selected_index(), usize::from(self.height));
        let near = (cx.rows().iter().take(selected + height)).skip(selected.saturating_sub(height));
        let near = near.filter_map(|row| row.item.as_container());
        let ids: HashSet<String> = if self.needs_all_samples() && self.tab == CONTAINERS {
            self.snapshot.rows.iter().filter_map(id).collect()
        } else {
            near.filter_map(id).collect()
        };
        if ids != self.sampled.0 || self.sampled.1.elapsed() >= RENEW_INTERVAL {
            let _repeated_soon = self.handle.call(Command::Sample(ids.clone()));
            self.sampled = (ids, Instant::now());
            self.version += 1;
        }
    }

    /// Adds the usage of the rows that can be on the screen to their charts.
    fn record_usage(&mut self, cx: &Context) {
        let (selected, height) = (cx.selected_index(), usize::from(self.height));
        let near = (cx.rows().iter().take(selected + height)).skip(selected.saturating_sub(height));
        let near = HashSet::<&String>::from_iter(near.map(|row| &row.key));
        let mut rows =
            (self.snapshot.rows.iter()).filter(|row| row.container.is_active() && near.contains(&row.container.id));
        self.history.record(&mut rows, qd_kit::now().at);
    }

    /// Returns the marked containers that are listed, or else the selected one.
    fn targets(&self, cx: &Context) -> Vec<Arc<Container>> {
        let mut rows = Vec::from_iter(cx.rows().iter().filter(|row| row.is_marked));
        rows.extend(cx.selected_row().filter(|_| rows.is_empty()));
        let containers = rows.iter().filter_map(|row| row.item.as_container());
        containers.map(|row| Arc::clone(&row.container)).collect()
    }

    fn count(&self, is_counted: impl Fn(&ContainerRow) -> bool) -> u64 {
        self.snapshot.rows.iter().filter(|row| is_counted(row)).count() as u64
    }
}

impl View for ContainerView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "container";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().overview();

    fn title(&self, _: &Context) -> String {
        // Without a setting, the session's variables or Docker context may have selected another machine.
        let remote = (self.snapshot.connected.iter())
            .find(|endpoint| matches!(endpoint, Endpoint::Tcp { .. } | Endpoint::Ssh(_)));
        let setting = self.endpoint.clone().or_else(|| remote.map(Endpoint::to_string));
        let first = setting.as_ref().and_then(|text| text.split([',', '?']).next());
        let has_password = |text: &str| {
            text.rsplit_once('@')
                .is_some_and(|(user, _)| !user.starts_with("ssh://") || user.matches(':').count() > 1)
        };
        match first.filter(|text| !has_password(text) && *text != "auto") {
            Some(endpoint) => format!("containers \u{25b8} {endpoint}"),
            None => "containers".to_owned(),
        }
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        match cx.tab() {
            CONTAINERS => self.action_specs(cx),
            _ => self.resource_actions(cx),
        }
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(match action {
            Action::Resource(action) => action.access(),
            Action::Logs
            | Action::ProjectLogs
            | Action::Why
            | Action::CopyCommand
            | Action::CopyId
            | Action::Mark
            | Action::MarkRange
            | Action::Sort
            | Action::Refresh
            | Action::ShowNotices
            | Action::TogglePreview => Access::Read,
            Action::Shell | Action::Toolbox | Action::Confirm(_) | Action::Perform(..) => Access::Change,
        })
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        self.version += 1;
        Ok(self.run(action, cx)?)
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn update(&mut self, cx: &mut Context) {
        self.tab = cx.main_tab();
        // The kit's rows are one step behind, so the samples for a new snapshot are requested at the next draw.
        self.request_samples(cx);
        let snapshot = self.handle.snapshot();
        if Arc::ptr_eq(&snapshot, &self.snapshot) {
            cx.redraw_in(RENEW_INTERVAL);
        } else {
            let was_empty = self.snapshot.rows.is_empty();
            cx.redraw_in(if was_empty { RENEW_INTERVAL / 20 } else { RENEW_INTERVAL });
            if snapshot.is_loaded && !self.marks.is_empty() {
                let ids = snapshot.rows.iter().map(|row| &row.container.id);
                self.marks = ids.filter(|id| self.marks.contains(*id)).cloned().collect();
            }
            self.tabs[CONTAINERS].set_columns(rows::columns(&snapshot.rows));
            self.snapshot = snapshot;
            self.version += 1;
            self.record_usage(cx);
        }
        self.collect_replies(cx);
        self.collect_removal(cx);
        let container = selected(cx).filter(|row| !row.is_stale).map(|row| &row.container);
        let mut is_changed = self.exits.update(&self.snapshot, container, &self.spawner);
        if self.tab != CONTAINERS && self.snapshot.is_loaded {
            is_changed |= self.lists[self.tab].update(self.tab, &self.snapshot.connected, &self.spawner);
        }
        self.version += u64::from(is_changed);
    }

    fn selection_changed(&mut self, cx: &mut Context) {
        self.tab = cx.main_tab();
        if self.tab != CONTAINERS {
            self.log.stop();
        }
    }

    fn selected_service(&self, cx: &Context) -> Option<SelectedService> {
        Some(self.service_of(&selected(cx)?.container))
    }

    fn back(&mut self, cx: &mut Context) -> bool {
        self.version += 1;
        cx.tab() == CONTAINERS && !std::mem::take(&mut self.marks).is_empty()
    }

    fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        let now = qd_kit::now().at;
        match tab {
            CONTAINERS => {}
            PLAN => return self.plan.iter().map(|one| resources::row(one, tab, now)).collect(),
            _ => return self.lists[tab].rows(tab, now),
        }
        let shown = match &self.filter {
            Some((_, filter)) => qd_command::rows::select(&filter.at(now), &self.snapshot.rows),
            None => Vec::from_iter(&self.snapshot.rows),
        };
        let build = |row: &ContainerRow| rows::build(row, self.marks.contains(&row.container.id), now);
        shown.into_iter().map(build).collect()
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, tab: usize) -> String {
        let snapshot = &self.snapshot;
        if let Some(list) = self.lists.get(tab).filter(|_| tab != CONTAINERS) {
            let problems = Vec::from_iter(snapshot.errors.iter().chain(list.problems()).cloned()).join(" \u{b7} ");
            return if problems.is_empty() {
                list.empty_text(tab)
            } else {
                problems
            };
        }
        if !snapshot.rows.is_empty() {
            return no_match_text(snapshot.rows.len() as u64);
        }
        let problems = Vec::from_iter(snapshot.errors.iter().chain(&snapshot.notices).cloned()).join(" \u{b7} ");
        match (snapshot.is_loaded, snapshot.errors.is_empty()) {
            (false, true) => "connecting".to_owned(),
            (true, true) if problems.is_empty() => {
                let has_daemon = snapshot.connected.iter().any(|one| !matches!(one, Endpoint::Local(_)));
                let daemon = if has_daemon {
                    ""
                } else {
                    ", and no connection to Docker or Podman"
                };
                format!("no containers{daemon} \u{b7} qd container run IMAGE starts one")
            }
            (true, true) => format!("no containers \u{b7} {problems}"),
            (_, false) => problems,
        }
    }

    fn detail(&self, _: u16, cx: &Context) -> Option<Detail> {
        Some(match cx.selected()? {
            Item::Container(row) => detail::build(self, row, cx.detail.section),
            Item::Resource(resource) => resources::detail(resource),
            Item::Disk(usage) => resources::disk_detail(usage),
        })
    }

    fn detail_version(&self, cx: &Context) -> Option<u64> {
        (cx.detail.section != detail::LOGS).then_some(self.version)
    }

    fn row_filter(&self, cx: &Context) -> Option<String> {
        let container = match cx.selected()? {
            Item::Container(row) => &row.container,
            Item::Resource(one) if cx.tab() != PLAN => {
                return Some(format!("status:{}", format::filter_value(one.status())));
            }
            Item::Resource(one) => return Some(format!("kind:{}", one.kind.as_str())),
            Item::Disk(usage) => return Some(format!("source:{}", usage.source)),
        };
        Some(match &container.project {
            Some(project) => format!("project:{}", format::filter_value(project)),
            None => format!("state:{}", format::filter_value(&container.state)),
        })
    }

    fn status(&self, cx: &Context) -> String {
        let (shown, total) = (cx.rows().len() as u64, self.snapshot.rows.len() as u64);
        let filter = (self.filter.iter()).map(|(text, _)| format::filter_status(text, shown, total));
        let marked = self.marks.len();
        let parts = filter.chain((marked > 0).then(|| format!("({marked} marked)")));
        let parts = parts.filter(|_| cx.tab() == CONTAINERS);
        Vec::from_iter(parts.chain(self.is_read_only.then(|| "read-only".to_owned()))).join(" ")
    }

    fn summary(&self, cx: &Context) -> Option<Line> {
        match (&self.removal, cx.tab()) {
            (Some(removal), _) => return Some(line(removal.progress(), Role::TextInfo)),
            (None, CONTAINERS) => {}
            (None, PLAN) => {
                let key = if self.is_read_only {
                    READ_ONLY
                } else {
                    "D removes exactly these"
                };
                let text = format!("{} \u{b7} {key}", crate::removal::count(&self.plan));
                return Some(line(text, Role::TextWarn));
            }
            (None, tab) => return Some(self.lists[tab].summary(tab)),
        }
        if let Some(PendingCommand { verb, subject, .. }) = self.pending.last() {
            return Some(line(format!("waiting to {verb} {subject}\u{2026}"), Role::TextInfo));
        }
        let is_complete = self.snapshot.is_loaded && self.snapshot.errors.is_empty();
        if self.snapshot.rows.is_empty() && !is_complete {
            return Some(Line::new());
        }
        let total = format::plural(self.snapshot.rows.len() as u64, "container");
        let mut summary = line(total, Role::TextDim);
        let in_state = |state: &str| self.count(|row| !row.is_stale && row.container.state == state);
        let is_running = |row: &ContainerRow| !row.is_stale && row.container.state == "running";
        let with_status = |status: &str| self.count(|row| is_running(row) && row.container.status == status);
        let counts = [
            ("running", in_state("running"), Role::TextDim),
            ("restarting", in_state("restarting"), Role::TextError),
            ("crashing", with_status("crashing"), Role::TextError),
            ("unhealthy", with_status("unhealthy"), Role::TextError),
            ("stale", self.count(|row| row.is_stale), Role::TextWarn),
        ];
        for (label, count, role) in counts.into_iter().filter(|(_, count, _)| *count > 0) {
            summary.push((" \u{b7} ".to_owned(), Role::TextDim));
            summary.push((format!("{count} {label}"), role));
        }
        Some(summary)
    }
}

impl RowHooks for ContainerView {
    fn sort_by(&mut self, tab: usize, sort: qd_kit::Sort, _: &mut Context) -> bool {
        if tab == CONTAINERS {
            self.sort_column = Some(sort.column);
        }
        false
    }
}

impl FilterHooks for ContainerView {
    fn filter(&self, tab: usize) -> Option<String> {
        (tab == CONTAINERS).then(|| self.filter.as_ref().map(|(text, _)| text.clone()).unwrap_or_default())
    }

    fn set_filter(&mut self, text: &str, _: &mut Context) -> Result<(), InputError> {
        let filter = ContainerRow::compile_filter(&[text.to_owned()], &qd_kit::now())?;
        self.filter = Some((text.trim().to_owned(), filter)).filter(|(text, _)| !text.is_empty());
        self.version += 1;
        Ok(())
    }

    fn complete_filter(&self, text: &str, _: &Context) -> Vec<Choice> {
        FilterPrompt::complete(text, &ContainerRow::schema(), self.snapshot.rows.iter().cloned())
    }

    fn filter_help(&self, tab: usize) -> &'static str {
        if tab != CONTAINERS {
            return FilterPrompt::HELP;
        }
        "word, state:running, failing:true, project:shop, sort:-cpu \u{b7} Tab completes"
    }
}

impl OverviewHooks for ContainerView {
    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context) -> Option<TableAreas> {
        self.draw_preview(canvas, area, cx)
    }

    fn notices(&self) -> Vec<String> {
        self.snapshot.notices.clone()
    }

    fn banners(&self) -> Vec<Line> {
        let snapshot = &self.snapshot;
        // Without rows, these are the text of the empty table.
        if self.tab != CONTAINERS {
            let list = &self.lists[self.tab];
            let problems = snapshot
                .errors
                .iter()
                .chain(list.problems())
                .filter(|_| list.has_rows(self.tab));
            return problems.map(|text| line(text, Role::TextWarn)).collect();
        }
        if snapshot.rows.is_empty() {
            return Vec::new();
        }
        let errors = snapshot.errors.iter().map(|error| line(error, Role::TextError));
        let mut banners = Vec::from_iter(errors);
        let unmeasured = self.count(|row| row.container.is_active() && row.usage.cpu.is_none());
        if self.needs_all_samples() && unmeasured > 0 {
            let containers = format::plural(unmeasured, "container");
            let text = format!("the order or filter is incomplete: no usage yet for {containers}");
            banners.insert(0, line(text, Role::TextWarn));
        }
        banners
    }
}

impl SessionHooks for ContainerView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.root_view().lifecycle();

    /// Records a change when it ends, also if the user has gone to another tab.
    fn poll_events(&mut self, cx: &mut Context) {
        self.collect_replies(cx);
    }

    fn resize(&mut self, size: Size) {
        self.height = size.rows;
    }

    fn reveal(&mut self, record: &Record, cx: &mut Context) -> Result<(), Refused> {
        let Some(id) = record.get("container_id").map(ToString::to_string) else {
            return Ok(());
        };
        if self.count(|row| row.container.id == id) == 0 {
            return Err(Refused("the container has been removed".to_owned()));
        }
        cx.show_tab(CONTAINERS);
        if cx.rows().iter().all(|row| row.key != id) {
            cx.set_filter("");
        }
        cx.select(id);
        cx.open_detail();
        Ok(())
    }
}

impl RootViewHooks for ContainerView {
    fn is_restricted(&self) -> bool {
        self.snapshot.rows.is_empty() || (self.snapshot.errors.iter()).any(|error| error.contains("permission denied"))
    }

    fn root_view_changed(&mut self, _: &mut Context) -> Result<(), Refused> {
        self.handle.restart();
        Ok(())
    }
}

impl Lifecycle for ContainerView {
    fn upgrade_blocker(&self) -> Option<String> {
        (self.removal.as_ref()).map(|_| "the containers pane is removing resources".to_owned())
    }
}
