//! The pane of the pods and other resources of a Kubernetes cluster.

mod actions;
mod confirm;
mod delete;
mod detail;
mod drain;
mod embed;
mod operate;
mod rows;
mod sheet;

use std::{cell::Cell, sync::Arc, time::Duration};

use qd_core::{Handle, Policy, supervise::PendingReply};
use qd_kit::{
    ActionSpec, BodyHooks, Canvas, Choice, Cursor, Detail, DialogHooks, Field, FieldKind, FilterHooks, FilterPrompt,
    Focus, InputError, Line, OverviewHooks, Row, RowHooks, RowSource, Scroll, Tab, TableAreas, View, ViewHooks, format,
    guard::Access,
    line,
    verbs::{SelectedService, ServiceVerb},
};
use qd_kube::{
    Command, Error, KubeConfig, KubeEngine, ObjectName, ObjectRef, Outage, Reply, RowHealth, Scope, Snapshot, Target,
    UsageState,
};
use qd_kube_client::{ClientConfig, ClusterRef, Error as ClientError};
use qd_mux::PaneSpec;
use qd_pane::{
    Fronts, OpenContext, Pane, PaneKind, PaneTemplate, Refused, SessionHooks, SessionLinks, base_dir,
    capability::Lifecycle,
    option,
    view::{EngineGuard, no_match_text, refused},
};
use qd_tty::{Rect, Size};
use qd_ui::Role;

use crate::{restarts::RestartLog, verbs};
use actions::{Action, PendingCommand};
use detail::DetailLoader;
use drain::DrainProgress;
pub(crate) use embed::Connection;
use rows::{Item, ObjectList};
use sheet::{Sheet, SheetKind};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("kube", "the pods and other resources of a Kubernetes cluster", open);
    kind.options = Some(&[
        "context",
        "incidents",
        "kubeconfig",
        "namespace",
        "read-only",
        "resource",
        "selector",
    ]);
    kind.templates = &[PaneTemplate {
        name: "kubernetes",
        description: "show the pods, logs and events of a Kubernetes cluster",
        fields: &[
            Field::new(
                "resource",
                FieldKind::Text,
                "Resource type, for example deployments or svc (default: pods)",
            ),
            Field::new(
                "namespace",
                FieldKind::Text,
                "A namespace, or all (default: the context's)",
            ),
            Field::new("selector", FieldKind::Text, "Label selector, for example app=web"),
            Field::new(
                "context",
                FieldKind::Text,
                "Kubeconfig context (default: the current one)",
            ),
            Field::new(
                "kubeconfig",
                FieldKind::Path,
                "Kubeconfig file (default: $KUBECONFIG, else ~/.kube/config)",
            ),
            Field::new(
                "read-only",
                FieldKind::Choice(&["false", "true"]),
                "Refuse every change, shell and port-forward",
            ),
        ],
    }];

    kind
};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which ages and countdowns are redrawn.
const TICK: Duration = Duration::from_secs(1);

/// From this width, the kit draws the details beside the table, which keeps this percentage.
const SIDE_BY_SIDE: (u16, u32) = (140, 45);

const OBJECTS: usize = 0;
const KINDS: usize = 1;
const NAMESPACES: usize = 2;

pub(crate) type KubePane = qd_kit::ResourcePane<KubeView>;
type Context = qd_kit::Context<KubeView>;

/// A table that Esc returns to.
struct Position {
    target: Target,
    filter: String,
    key: Option<String>,
}

pub(crate) struct KubeView {
    fronts: Fronts,
    /// The settings that the pane was opened with. The snapshot has the current context.
    client: ClientConfig,
    /// The cluster of the last table of this context.
    cluster: Option<ClusterRef>,
    handle: EngineGuard<KubeEngine>,
    is_read_only: bool,
    snapshot: Arc<Snapshot>,
    tabs: [Tab; 4],
    list: ObjectList,
    details: DetailLoader,
    history: Vec<Position>,
    /// The reply to a change of the table. Snapshots are ignored until it arrives.
    switching: Option<PendingReply<Result<Reply, Error>>>,
    pending: Vec<PendingCommand>,
    /// Replaces the table of objects, whose tab then has no columns.
    sheet: Option<Sheet>,
    /// Whether the kit's copy of the last screen may hold a Secret's values.
    has_drawn_secret: Cell<bool>,
    drain: Option<DrainProgress>,
    width: u16,
    deletions: delete::Deletions,
    /// The objects of the open question, while it waits for the plan of their deletion.
    unplanned: Vec<ObjectRef>,
    /// The workload whose restart is planned as soon as its table has been loaded.
    requested_restart: Option<ObjectName>,
    pub(crate) restarts: RestartLog,
    /// The tab at the last change of the selection.
    last_tab: usize,
    version: u64,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    Ok(Box::new(open_resources(context, spec)?))
}

/// Parses the option `read-only`, which `qd --read-only` implies.
pub(crate) fn is_read_only(spec: &PaneSpec) -> Result<bool, Refused> {
    let value = option(spec, "read-only").unwrap_or("false");
    let invalid = |_| Refused(format!("invalid `read-only` value `{value}`: expected true or false"));
    Ok(value.parse::<bool>().map_err(invalid)? || qd_kit::guard::is_read_only())
}

/// Starts the engine. The companions in a workload's tab record no events, since each would repeat those of the others.
fn start_engine(
    context: &OpenContext<'_>,
    spec: &PaneSpec,
    config: KubeConfig,
) -> Result<EngineGuard<KubeEngine>, Refused> {
    if qd_pane::companions::Role::from_spec(spec).is_none() {
        return EngineGuard::start(context, config, Policy::default(), SHUTDOWN_TIMEOUT);
    }
    let handle = context
        .supervisor
        .start(context.outlet.source().clone(), config, Policy::default());
    Ok(EngineGuard::new(
        handle.map_err(refused)?,
        Arc::clone(&context.wake),
        SHUTDOWN_TIMEOUT,
    ))
}

/// Opens the tables of objects, kinds, namespaces and contexts.
pub(crate) fn open_resources(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<KubePane, Refused> {
    let text = |key| option(spec, key).map(str::to_owned);
    let read_only = is_read_only(spec)?;
    let kubeconfig = option(spec, "kubeconfig").map(|file| base_dir(spec).join(file));
    let target = Target {
        resource: text("resource").unwrap_or_else(|| "pods".to_owned()),
        scope: Scope::parse(option(spec, "namespace").unwrap_or_default()).map_err(refused)?,
        selector: text("selector").unwrap_or_default(),
        ..Target::default()
    };
    let client = ClientConfig {
        kubeconfig,
        context: text("context"),
        in_cluster: false,
    };
    let config = KubeConfig {
        client: client.clone(),
        target,
        read_only,
    };
    let view = KubeView {
        fronts: context.fronts,
        client,
        cluster: None,
        handle: start_engine(context, spec, config)?,
        is_read_only: read_only,
        snapshot: Arc::default(),
        tabs: [
            Tab::table("Objects", rows::NO_COLUMNS),
            Tab::table("Kinds", rows::KIND_COLUMNS),
            Tab::table("Namespaces", rows::NAME_COLUMNS),
            Tab::table("Contexts", rows::NAME_COLUMNS),
        ],
        list: ObjectList::default(),
        details: DetailLoader::default(),
        history: Vec::new(),
        switching: None,
        pending: Vec::new(),
        sheet: None,
        has_drawn_secret: Cell::new(false),
        drain: None,
        width: 0,
        deletions: delete::Deletions::default(),
        unplanned: Vec::new(),
        requested_restart: None,
        restarts: RestartLog::new(context),
        last_tab: OBJECTS,
        version: 0,
    };
    let mut pane = context.pane(view, spec)?;
    pane.cx.detail.is_wrapped = true;
    Ok(pane)
}

/// Returns the countdown to the next attempt, and the key that helps.
fn advice(outage: &Outage) -> String {
    let wait = |at: qd_core::Timestamp| at.since(qd_kit::now().at).as_secs_f64().ceil();
    let retry = match outage.retry_at.map(wait) {
        Some(seconds) if seconds > 0.0 => format!("retrying in {seconds} s"),
        Some(_) => "retrying".to_owned(),
        None => "r retries".to_owned(),
    };
    let key = match &outage.error {
        Error::Client(ClientError::Credentials(_) | ClientError::Unauthorized(_)) => "I logs in, r reconnects",
        Error::Client(ClientError::Forbidden(_)) => "3 picks another namespace",
        Error::Client(ClientError::Config(_)) => "4 picks a context",
        Error::UnknownResource { .. } => "2 lists the kinds",
        _ => return retry,
    };
    format!("{retry} \u{b7} {key}")
}

impl KubeView {
    fn selected_object(&self, cx: &Context) -> Option<(ObjectRef, Arc<qd_kube::Row>)> {
        let Some(Item::Object(row)) = cx.selected() else {
            return None;
        };
        Some((self.list.table.as_ref()?.object(row), Arc::clone(row)))
    }

    /// Sends a command that replaces the table, and empties the table so that no key acts on the old rows.
    fn switch(&mut self, command: Command, cx: &mut Context) -> Result<(), Refused> {
        self.switching = Some(self.handle.request(command)?);
        self.list = ObjectList::default();
        self.close_sheet(cx);
        cx.show_tab(OBJECTS);
        cx.reset_table();
        cx.close_detail();
        Ok(())
    }

    fn use_snapshot(&mut self, snapshot: Arc<Snapshot>, cx: &mut Context) {
        let old = std::mem::replace(&mut self.snapshot, snapshot);
        let (new, list) = (&self.snapshot, &mut self.list);
        let is_first = list.table.is_none();
        self.cluster.take_if(|_| old.context != new.context);
        if let Some(table) = &new.table
            && self.cluster.as_ref() != Some(table.cluster())
        {
            self.cluster = Some(table.cluster().clone());
            list.marked.clear();
        }
        (list.table, list.is_stale) = (new.table.clone(), new.outage.is_some());
        // The filter can be checked only now that its fields are known.
        if is_first && let Err(error) = list.set_filter(&list.filter_text.clone()) {
            cx.error(format!("invalid filter: {error}"));
            let _always_valid = list.set_filter("");
        }
        list.sync();
        self.version += u64::from(new.table.is_none() || is_first || !Arc::ptr_eq(&old.catalog, &new.catalog));
    }

    fn fit_columns(&mut self, cx: &Context) {
        let is_split = cx.is_detail_open() && self.width >= SIDE_BY_SIDE.0;
        let width = u32::from(self.width) * if is_split { SIDE_BY_SIDE.1 } else { 100 } / 100;
        let columns = self.list.fit_columns(width as u16);
        self.tabs[OBJECTS].set_columns(if self.sheet.is_some() { Vec::new() } else { columns });
    }

    /// Returns why there are no CPU and memory figures, unless the cluster has none and the user has not asked.
    fn usage_note(&self) -> Option<String> {
        let filter = &self.list.filter_text;
        let mut words = filter.split(|c: char| !c.is_ascii_alphanumeric());
        let is_wanted = words.any(|word| matches!(word, "cpu" | "mem"));
        match self.list.table.as_ref()?.usage_state() {
            UsageState::Failed(ClientError::Forbidden(_)) => Some("no permission for metrics".to_owned()),
            UsageState::Failed(error) => Some(format!("no metrics: {error}")),
            UsageState::Absent if is_wanted => Some("no metrics from metrics.k8s.io".to_owned()),
            _ => None,
        }
    }

    fn empty_objects_text(&self) -> String {
        let (snapshot, target) = (&self.snapshot, &self.snapshot.target);
        let Some(table) = &self.list.table else {
            return match &snapshot.outage {
                Some(outage) => format!("{}\n{}", outage.error, advice(outage)),
                None => format!("loading {}\u{2026}", target.resource),
            };
        };
        let (name, namespace) = (&table.resource.name, target.scope.name());
        let namespaces = snapshot.catalog.namespaces.as_ref();
        let is_missing = namespaces.is_some_and(|all| all.iter().all(|known| known != namespace));
        if !table.rows.is_empty() {
            no_match_text(table.rows.len() as u64)
        } else if !target.selector.is_empty() {
            format!("no {name} have the labels {} \u{b7} = changes them", target.selector)
        } else if namespace.is_empty() || !table.resource.is_namespaced {
            format!("no {name}")
        } else if is_missing {
            format!("namespace {namespace} not found \u{b7} 3 picks another")
        } else {
            format!("no {name} in namespace {namespace} \u{b7} 3 picks another")
        }
    }
}

impl View for KubeView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "kube";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().overview().dialog().body();

    fn title(&self, _: &Context) -> String {
        let (snapshot, target) = (&self.snapshot, &self.snapshot.target);
        let Some(context) = &snapshot.context else {
            return "kube".to_owned();
        };
        let resource = snapshot.table.as_ref().map(|table| &table.resource);
        let scope = match &target.scope {
            Scope::All => "all",
            scope => scope.name(),
        };
        let has_scope = target.node.is_none() && resource.is_none_or(|resource| resource.is_namespaced);
        let has_selector = target.owner.is_none() || target.node.is_some();
        let parts = [
            "kube",
            context,
            if has_scope { scope } else { "" },
            target.owner.as_deref().unwrap_or_default(),
            resource.map_or(&target.resource, |resource| &resource.name),
            if has_selector { &target.selector } else { "" },
        ];
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" \u{25b8} ")
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context) -> Vec<ActionSpec<Action>> {
        self.action_specs(cx)
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(action.access())
    }

    fn perform(&mut self, action: Action, cx: &mut Context) -> Result<(), String> {
        self.end_question(cx);
        Ok(self.run_action(action, cx)?)
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.handle)
    }

    fn update(&mut self, cx: &mut Context) {
        self.collect_replies(cx);
        self.deletions.advance(&self.handle, cx);
        self.switching.take_if(|reply| reply.try_take().is_some());
        let (snapshot, now) = (self.handle.snapshot(), qd_kit::now().at);
        let is_new_second = std::mem::replace(&mut self.list.now, now).0 / 1_000_000_000 != now.0 / 1_000_000_000;
        if self.switching.is_none() && !Arc::ptr_eq(&snapshot, &self.snapshot) {
            self.use_snapshot(snapshot, cx);
        } else if is_new_second && self.list.has_age_filter() {
            self.list.sync();
        }
        self.selection_changed(cx);
        self.plan_requested_restart(cx);
        self.update_drain();
        self.fit_columns(cx);
        if self.drain.is_some()
            || !self.list.shown().is_empty()
            || !self.list.filter_text.is_empty()
            || self.snapshot.outage.is_some()
        {
            cx.redraw_in(TICK);
        }
    }

    fn selection_changed(&mut self, cx: &mut Context) {
        if cx.tab() != OBJECTS && self.sheet.is_some() {
            self.close_sheet(cx);
        }
        if let Some((object, row)) = self.selected_object(cx).filter(|_| cx.is_detail_open()) {
            self.details.update(&self.handle, object, &row);
        }
        if std::mem::replace(&mut self.last_tab, cx.tab()) != cx.tab() && matches!(cx.tab(), KINDS | NAMESPACES) {
            let _ignored_while_busy = self.handle.call(Command::Discover);
        }
    }

    fn selected_service(&self, cx: &Context) -> Option<SelectedService> {
        let (object, row) = self.selected_object(cx).filter(|_| self.sheet.is_none())?;
        let workload = if object.resource.has_rollouts() {
            object.object_name()
        } else {
            row.workload()?
        };
        let selection = verbs::selection(&workload, self.list.table.as_ref()?.cluster(), self.is_read_only);
        Some(selection.with_own_key(ServiceVerb::Logs, "l"))
    }

    fn back(&mut self, cx: &mut Context) -> bool {
        if self.drain.take_if(|drain| !drain.is_running()).is_some() {
            return true;
        }
        if cx.tab() != OBJECTS || !self.list.filter_text.is_empty() {
            return false;
        }
        if !std::mem::take(&mut self.list.marked).is_empty() {
            return true;
        }
        let Some(position) = self.history.pop() else {
            return false;
        };
        match self.switch(Command::Show(position.target), cx) {
            Ok(()) => {
                position.key.into_iter().for_each(|key| cx.select(key));
                cx.set_filter(position.filter);
            }
            Err(error) => cx.error(error),
        }
        true
    }

    fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        match tab {
            KINDS => rows::kinds(&self.snapshot),
            NAMESPACES => rows::namespaces(&self.snapshot),
            _ => rows::contexts(&self.snapshot),
        }
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn empty_text(&self, tab: usize) -> String {
        match (tab, &self.snapshot.outage) {
            (OBJECTS, _) => self.empty_objects_text(),
            (_, Some(outage)) => outage.error.to_string(),
            (KINDS, None) => "no kinds have been discovered yet \u{b7} r retries".to_owned(),
            _ => "there is no kubeconfig with contexts".to_owned(),
        }
    }

    fn detail(&self, _: u16, cx: &Context) -> Option<Detail> {
        if let Some((object, _)) = self.selected_object(cx) {
            return Some(self.details.detail(&object, cx.detail.section));
        }
        let lines = vec![line("Enter uses it", Role::TextDim)];
        Some(Detail::new(&cx.selected_row()?.key, lines))
    }

    fn detail_version(&self, _: &Context) -> Option<u64> {
        Some(self.details.version)
    }

    fn row_filter(&self, cx: &Context) -> Option<String> {
        let (table, (_, row)) = (self.list.table.as_ref()?, self.selected_object(cx)?);
        let is_state = |column: &qd_kube::Column| ["status", "type"].contains(&&*column.field);
        let index = table.columns.iter().position(is_state)?;
        let value = format::filter_value(&row.text(index, self.list.now));
        Some(format!("{}:{value}", table.columns[index].field))
    }

    fn status(&self, cx: &Context) -> String {
        let (list, total) = (&self.list, self.list.table.as_ref().map_or(0, |table| table.rows.len()));
        let is_filtered = cx.tab() == OBJECTS && !list.filter_text.is_empty();
        // A pane that is folded in a stack shows only its title and this.
        let table = list.table.as_ref().filter(|_| cx.is_compact());
        let failing = table.map_or(0, |table| table.count(RowHealth::Failing));
        let parts = [
            (failing > 0).then(|| format!("{failing} of {total} failing")),
            is_filtered.then(|| format::filter_status(&list.filter_text, list.shown().len() as u64, total as u64)),
            (!list.marked.is_empty()).then(|| format!("{} marked", list.marked.len())),
            self.is_read_only.then(|| "read-only".to_owned()),
            (list.is_stale && list.table.is_some()).then(|| "stale".to_owned()),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" \u{b7} ")
    }

    fn summary(&self, cx: &Context) -> Option<Line> {
        let (snapshot, catalog) = (&self.snapshot, &self.snapshot.catalog);
        Some(match (cx.tab(), &self.list.table) {
            (OBJECTS, Some(table)) if self.sheet.is_none() => {
                let resource = &table.resource;
                let noun = if table.rows.len() == 1 {
                    resource.kind.to_lowercase()
                } else {
                    resource.name.clone()
                };
                let total = format::grouped(table.rows.len() as u64);
                let mut summary = line(format!("{total} {noun}"), Role::TextDim);
                let warning = if resource.name == "events" {
                    "of type Warning"
                } else {
                    "not ready"
                };
                for (health, label, role) in [
                    (RowHealth::Failing, "failing (F shows them)", Role::TextError),
                    (RowHealth::Warning, warning, Role::TextWarn),
                ] {
                    let count = table.count(health) as u64;
                    summary.extend((count > 0).then(|| (format!(" \u{b7} {} {label}", format::grouped(count)), role)));
                }
                if snapshot.lacks_events {
                    summary.push((" \u{b7} no permission for events".to_owned(), Role::TextDim));
                }
                summary.extend(self.usage_note().map(|note| (format!(" \u{b7} {note}"), Role::TextDim)));
                summary
            }
            (KINDS, _) if !catalog.failed_groups.is_empty() => line(
                format!("unavailable APIs: {}", catalog.failed_groups.join(", ")),
                Role::TextWarn,
            ),
            (NAMESPACES, _) if catalog.namespaces.is_none() => {
                line("cannot list namespaces \u{b7} g n takes a name", Role::TextWarn)
            }
            _ => Vec::new(),
        })
    }
}

impl RowHooks for KubeView {
    fn sort_by(&mut self, tab: usize, sort: qd_kit::Sort, cx: &mut Context) -> bool {
        if tab == OBJECTS {
            let is_reversal = self.list.sort_column() == Some(sort.column);
            self.list.sort = if is_reversal {
                Some(sort)
            } else {
                self.list.initial_sort(sort.column)
            };
            self.list.sync();
            cx.mark_sort(tab, self.list.sort);
        }
        tab == OBJECTS
    }

    fn row_source(&self, tab: usize) -> Option<&dyn RowSource<Item>> {
        (tab == OBJECTS).then_some(&self.list as _)
    }
}

impl FilterHooks for KubeView {
    fn filter(&self, tab: usize) -> Option<String> {
        (tab == OBJECTS && self.sheet.is_none()).then(|| self.list.filter_text.clone())
    }

    fn set_filter(&mut self, text: &str, _: &mut Context) -> Result<(), InputError> {
        self.list.set_filter(text)
    }

    fn complete_filter(&self, text: &str, _: &Context) -> Vec<Choice> {
        let Some(table) = &self.list.table else {
            return Vec::new();
        };
        let rows = table.rows.iter().map(|row| table.fields(row, self.list.now));
        FilterPrompt::complete(text, &table.schema(), rows)
    }

    fn filter_help(&self, tab: usize) -> &'static str {
        if tab == OBJECTS {
            "word, restarts:>0, age:<5m, ready:<1, health:failing \u{b7} Tab completes"
        } else {
            FilterPrompt::HELP
        }
    }
}

impl OverviewHooks for KubeView {
    fn banners(&self) -> Vec<Line> {
        let mut banners = Vec::from_iter(self.drain.as_ref().map(DrainProgress::banner));
        let Some(outage) = self.snapshot.outage.as_ref().filter(|_| self.snapshot.table.is_some()) else {
            return banners;
        };
        let age = qd_kube::format_age(self.list.now.since(outage.since));
        banners.extend([
            line(format!("stale for {age} \u{b7} {}", advice(outage)), Role::TextWarn),
            line(outage.error.to_string(), Role::TextError),
        ]);
        banners
    }

    fn draw_around_table(&self, _: &mut Canvas<'_>, _: Rect, _: &Context) -> Option<TableAreas> {
        // Every draw of a table or sheet starts here.
        self.has_drawn_secret
            .set(self.sheet.as_ref().is_some_and(|sheet| sheet.kind == SheetKind::Secret));
        None
    }
}

impl DialogHooks for KubeView {
    fn cancel(&mut self, _: &Action, cx: &mut Context) {
        self.end_question(cx);
        if self
            .sheet
            .as_ref()
            .is_some_and(|sheet| sheet.kind == SheetKind::DrainPlan)
        {
            self.close_sheet(cx);
        }
    }

    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context) -> Result<(), InputError> {
        let Action::Ask(question) = action else { return Ok(()) };
        Ok(self.answer(question, text.trim(), cx).map_err(String::from)?)
    }

    fn complete(&self, action: &Action, text: &str) -> Vec<Choice> {
        let Action::Ask(question) = action else {
            return Vec::new();
        };
        self.completions(question, text)
    }
}

impl BodyHooks for KubeView {
    fn draw_body(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, _: &mut Context) -> Cursor {
        self.sheet.as_mut()?.draw(canvas, area, focus);
        None
    }

    fn scroll_body(&mut self, scroll: Scroll, _: &mut Context) {
        if let Some(sheet) = &mut self.sheet {
            sheet.view.scroll(scroll);
        }
    }
}

impl SessionHooks for KubeView {
    const LINKS: SessionLinks<Self> = SessionLinks::NONE.lifecycle();

    fn resize(&mut self, size: Size) {
        self.width = size.cols;
    }

    fn poll_events(&mut self, cx: &mut Context) {
        // A restart is recorded when it happens, even if the user has gone to another tab.
        if self.pending.iter().any(PendingCommand::is_restart) {
            self.collect_replies(cx);
        }
    }

    /// Keeps a Secret's values out of dumps, previews and screen events.
    fn text(&self, _: bool, _: &Context) -> Option<String> {
        self.has_drawn_secret
            .get()
            .then(|| sheet::SECRET_PLACEHOLDER.to_owned())
    }
}

impl Lifecycle for KubeView {
    fn upgrade_blocker(&self) -> Option<String> {
        let drain = self.drain.as_ref().filter(|drain| drain.is_evicting())?;
        Some(format!("the drain of {} would be cancelled", drain.node.label()))
    }
}
