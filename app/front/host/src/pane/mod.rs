//! The host pane: the machine's problems, processes, disks, sockets, cgroups, units, services and changes, live or
//! in the past.

mod actions;
mod changes;
mod charts;
mod dashboard;
mod detail;
mod grid;
mod hooks;
mod links;
mod live;
mod logs;
mod overview;
mod problems;
mod rows;
mod service_files;
mod services;
pub(crate) mod source;
mod verbs;
mod verdict;
mod view;
mod vitals;
mod why;

use std::{
    cell::{OnceCell, RefCell},
    sync::Arc,
};

use qd_core::{Timestamp, Wake};
use qd_diagnosis::Assessment;
use qd_host_model::{Change, Edge, HostSnapshot, HostState};
use qd_kit::{Field, FieldKind, Tab};
use qd_mux::PaneSpec;
use qd_pane::{Fronts, OpenContext, Pane, PaneKind, PaneTemplate, Refused, TimeMode, culprit_log::CulpritLog, option};
use qd_tty::Size;
use qd_watch::HostFacts;
use qd_watch_tables::{Item, Table, TableKind};

use rows::List;
use source::HostSource;

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("host", "this machine: its problems, processes, disks and sockets", open);
    kind.options = Some(&[qd_pane::incident::OPTION]);
    kind.templates = &[PaneTemplate {
        name: "host",
        description: "this machine's problems, processes, disks, sockets and services",
        fields: &[
            Field::new(
                "view",
                FieldKind::Choice(VIEWS),
                "The tab to start on, such as processes (default: findings)",
            ),
            Field::new(
                "filter",
                FieldKind::Text,
                "Show only matching rows of that tab, such as user:www-data cpu:>10 (default: all rows)",
            ),
        ],
    }];
    kind.time_mode = TimeMode::Follows;
    kind.history = Some(qd_watch::history::STREAM);
    kind.facts = Some(qd_facts::HOST_STREAM);
    kind.uses_root_view = true;
    kind
};

const VIEWS: &[&str] = &[
    "findings",
    "processes",
    "system",
    "disks",
    "network",
    "cgroups",
    "units",
    "services",
    "changes",
];

const FINDINGS: usize = 0;
const PROCESSES: usize = 1;
const SYSTEM: usize = 2;
const DISKS: usize = 3;
const NETWORK: usize = 4;
const CGROUPS: usize = 5;
const UNITS: usize = 6;
const SERVICES: usize = 7;
const DEVICES: usize = 8;
const INTERFACES: usize = 9;
/// The ninth tab, since panels have no number. It follows [`TABS`] and has no [`List`].
const CHANGES: usize = 10;

/// The tabs and panels. Their columns are set when their rows are known.
const TABS: [(Tab, TableKind); 10] = [
    (Tab::table("Findings", &[]), TableKind::Findings),
    (Tab::table("Processes", &[]), TableKind::Processes),
    (Tab::table("System", &[]), TableKind::System),
    (Tab::table("Disks", &[]), TableKind::Filesystems),
    (Tab::table("Network", &[]), TableKind::Sockets),
    (Tab::table("Cgroups", &[]), TableKind::Cgroups),
    (Tab::table("Units", &[]), TableKind::Units),
    (Tab::table("Services", &[]), TableKind::Services),
    (Tab::table("Block devices", &[]).panel(), TableKind::Disks),
    (Tab::table("Interfaces", &[]).panel(), TableKind::Interfaces),
];

/// A lower pane has no room for a table and its details, or for a status line that is not needed.
const MIN_FULL_HEIGHT: u16 = 12;

type Context = qd_kit::Context<HostView>;

/// The subject of a row.
#[derive(Clone)]
enum Selection {
    Item(Item),
    Change(Change),
}

fn selected_item(cx: &Context) -> Option<&Item> {
    match cx.selected()? {
        Selection::Item(item) => Some(item),
        Selection::Change(_) => None,
    }
}

struct HostView {
    fronts: Fronts,
    source: HostSource,
    reports_incidents: bool,
    snapshot: Arc<HostSnapshot>,
    /// The changes at the time of the snapshot, newest first.
    changes: Arc<[Change]>,
    facts: HostFacts,
    assessment: Assessment,
    /// Whether the live snapshot is too old for a verdict.
    is_stale: bool,
    /// The time cursor that the source was given.
    at: Option<Timestamp>,
    tabs: Vec<Tab>,
    /// The rows of each tab.
    lists: Vec<List>,
    size: Size,
    wake: Wake,
    /// Increases with every change of the snapshot, a query or the live details.
    version: u64,
    overview: RefCell<overview::OverviewCache>,
    dashboard: dashboard::DashboardCache,
    services: OnceCell<Table>,
    files_request: Option<service_files::FilesRequest>,
    change_diff: crate::files::ChangeDiffRequest,
    requests: live::Requests,
    logs: logs::LogLookups,
    /// The finding to select once the state at its time is loaded.
    revealed: Option<hooks::FindingRecord>,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    // The names of the command line's tables are accepted too.
    let (alias, panel) = match option(spec, "view") {
        Some("filesystems") => (Some("disks"), None),
        Some("sockets") => (Some("network"), None),
        Some("interfaces") => (Some("network"), Some(INTERFACES)),
        _ => (None, None),
    };
    let mut options = spec.clone();
    options
        .args
        .extend(alias.map(|name| ("view".to_owned(), name.to_owned())));
    let panel_filter = panel.and_then(|_| options.args.remove("filter"));

    let reports_incidents = qd_pane::incident::are_reported(spec)?;
    let source = HostSource::open(context)?;
    let with_columns = |(mut tab, kind): (Tab, TableKind)| {
        tab.set_columns(rows::columns(kind, None));
        tab
    };
    let view = HostView {
        fronts: context.fronts,
        snapshot: Arc::default(),
        changes: Arc::default(),
        facts: HostFacts::default(),
        assessment: Assessment::default(),
        is_stale: false,
        source,
        reports_incidents,
        at: None,
        tabs: TABS
            .into_iter()
            .map(with_columns)
            .chain([changes::tab(&[], Timestamp::default())])
            .collect(),
        lists: TABS.into_iter().map(|(_, kind)| List::new(kind)).collect(),
        size: context.size,
        wake: Arc::clone(&context.wake),
        version: 0,
        overview: RefCell::default(),
        dashboard: dashboard::DashboardCache::default(),
        services: OnceCell::new(),
        files_request: None,
        change_diff: crate::files::ChangeDiffRequest::default(),
        requests: live::Requests::default(),
        logs: logs::LogLookups::new(CulpritLog::shared(context)?),
        revealed: None,
    };
    let mut pane = context.pane(view, &options)?;
    if let Some(panel) = panel {
        pane.cx.show_tab(panel);
        pane.set_filter(&panel_filter.unwrap_or_default())
            .map_err(|error| Refused(format!("invalid `filter` option: {error}")))?;
    }
    // The selection stays on the first row until the user moves it.
    (0..TABS.len()).for_each(|tab| pane.cx.follow(tab));
    Ok(Box::new(pane))
}

impl HostView {
    fn state(&self) -> Option<&Arc<HostState>> {
        self.snapshot.state.as_ref()
    }

    /// Returns the connections of the listed services.
    fn service_edges(&self, state: &Arc<HostState>) -> Vec<Edge> {
        self.lists[SERVICES]
            .rows(state)
            .table
            .select_edges(self.facts.edges(state))
    }

    /// Returns why nothing may touch the running machine now.
    fn live_blocker(&self) -> Option<&'static str> {
        match (self.source.engine(), self.at) {
            (None, _) => Some("this is a replay"),
            (_, Some(_)) => Some("the pane shows the past; press t, then l for the present"),
            _ => None,
        }
    }

    fn is_small(&self) -> bool {
        self.size.rows < MIN_FULL_HEIGHT
    }

    /// Returns a tab's list for changing its query. The selection returns to the first row.
    fn change_list(&mut self, tab: usize, cx: &mut Context) -> &mut List {
        self.version += 1;
        self.logs.switched = None;
        cx.follow(tab);
        let list = &mut self.lists[tab];
        list.kept = None;
        list.invalidate();
        list
    }
}
