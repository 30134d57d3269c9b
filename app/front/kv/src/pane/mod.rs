//! The KV pane: a cluster's nodes, keys, regions, leases and events.
//!
//! It is the same for every backend. It shows the engine's [`ClusterStatus`], which also decides what is available.

mod actions;
mod browse;
mod choice;
mod clients;
mod connection;
mod detail;
mod errors;
mod health;
mod hooks;
mod options;
mod overview;
mod requests;
mod rows;
mod tree;
mod usage;
pub(crate) mod value;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::{Handle, Timestamp, Wake, WakeGuard, WatchCell};
use qd_kit::{
    ActionSpec, Canvas, Choice, Column, Context, Detail, DialogHooks, Edited, FilterHooks, FilterPrompt, Form,
    InputError, Line, OverviewHooks, Row, RowHooks, Tab, TableAreas, TimeHooks, View, ViewHooks, format, guard::Access,
    line, verbs::SelectedService,
};
use qd_kv_view::{Backend, CanWrite, Cluster, ClusterStatus, CommandError, Keyspace, MAX_LEASES, Observations, Writes};
use qd_mux::PaneSpec;
use qd_pane::{OpenContext, Pane, PaneKind, Refused, TimeMode, change::ChangeLog, option};
use qd_tty::Rect;
use qd_ui::Role;

use actions::Action;
pub(crate) use actions::label as action_label;
use connection::{Connector, Observer};
use health::Assessment;
pub(crate) use health::reclaim_question;
pub(crate) use options::flag;
use rows::Item;
pub(crate) use rows::role_text;
pub(crate) use value::key_text;

use crate::{
    engine::StoreEngine,
    local::{self, LocalService},
    recording, verdict,
};

pub(crate) const KIND: PaneKind = {
    let mut kind = PaneKind::threaded("kv", "a replicated key-value store: nodes, regions and keys", open);
    kind.options = Some(&[
        "allow",
        "anonymous",
        "ca",
        "cert",
        "data",
        "db",
        "delimiter",
        "etcd",
        "key",
        "listen",
        "local-certs",
        "master",
        "memory-limit",
        "nodes",
        "password-env",
        "password-file",
        "pd",
        "prefix",
        recording::OPTION,
        "redis",
        "send-login-to",
        "server-name",
        "service",
        "user",
        "write",
    ]);
    kind.templates = options::TEMPLATES;
    kind.needs_unique_name = true;
    kind.time_mode = TimeMode::Follows;
    kind.time_mode_override = |spec| spec.args.contains_key("redis").then_some(TimeMode::Recorded);
    kind.has_handover_state = true;
    kind.check_config = Some(options::check_upgrade);
    kind.uses_root_view = true;
    kind.inlet = Some(qd_core::inlet::InletKind::Keys);
    kind.attach_options = &["etcd", "pd", "redis"];
    kind.choice.subject = "a store";
    kind.choice.none_found = "No etcd, TiKV, Redis, PostgreSQL or MySQL was found on this machine.";
    kind.choice.sample = "start 3 nodes in this session";
    kind.choice.contents = choice::contents;
    kind.choice.forms = &[
        ("other etcd\u{2026}", "etcd"),
        ("other TiKV\u{2026}", "tikv"),
        ("other Redis\u{2026}", "redis"),
        ("PostgreSQL or MySQL\u{2026}", "db"),
    ];
    kind.choice.configured = options::configured_target;
    kind
};

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

const CLUSTER: usize = 0;
const KEYS: usize = 1;
const REGIONS: usize = 2;
/// etcd has one region, so its errors take that tab.
const ERRORS: usize = REGIONS;
const LEASES: usize = 3;
const EVENTS: usize = 4;
const USAGE: usize = 5;
const TABS: &[Tab] = &tabs(Tab::table("Regions", rows::REGION_COLUMNS));
const ETCD_TABS: &[Tab] = &tabs(Tab::table("Errors", errors::COLUMNS));

const fn tabs(third: Tab) -> [Tab; 6] {
    [
        Tab::table("Cluster", rows::NODE_COLUMNS),
        Tab::table("Keys", rows::KEY_COLUMNS),
        third,
        Tab::table("Leases", rows::LEASE_COLUMNS),
        Tab::table("Events", rows::EVENT_COLUMNS).following(),
        Tab::table("Usage", usage::COLUMNS),
    ]
}

struct KvView {
    cluster: Arc<dyn Cluster>,
    etcd: Option<qd_kv_external::etcd::Attachment>,
    health: WatchCell<Assessment>,
    /// The result of a repair in progress.
    reclaim: Option<tokio::sync::oneshot::Receiver<Result<String, CommandError>>>,
    usage: Option<usage::UsageScan>,
    runtime: tokio::runtime::Handle,
    is_embedded: bool,
    /// Whether the Errors tab replaces the Regions tab.
    has_errors_tab: bool,
    /// Whether values may reach the recording: those of the session's own store, and others on request.
    records_values: bool,
    handover_scope: Option<String>,
    wake: Wake,
    observer_guard: WakeGuard,
    connector: Connector,
    /// The user whose password is being typed.
    typed_user: String,
    /// Added to the versions of the verdicts.
    version_base: u64,
    service: Option<LocalService>,
    changes: ChangeLog,
    history: overview::LoadHistory,
    /// Increases with every change of the keys or the details that is not part of the cluster's status.
    version: u64,
    requests: Vec<requests::Request>,
    space: Keyspace,
    /// The byte that ends a folder's name.
    delimiter: u8,
    is_tree: bool,
    tree: tree::KeyTree,
    /// When outdated folders were last requested.
    refreshed: Option<Instant>,
    scan: Option<browse::KeyScan>,
    detail: detail::DetailState,
    watch: Option<detail::Watch>,
    /// The write that reverts the last one.
    undo: Option<requests::Write>,
    searched: hooks::SearchedKeys,
    /// A key to open as soon as it is listed.
    key_to_open: Option<Vec<u8>>,
}

fn open(context: &OpenContext<'_>, spec: &PaneSpec) -> Result<Box<dyn Pane + Send>, Refused> {
    if spec.args.contains_key("redis") {
        return crate::redis::pane::open(context, spec);
    }
    let delimiter = options::delimiter(spec)?;
    let records_values = recording::records_values(spec)? || options::is_embedded(spec);
    let connector = Connector::new(context, spec);
    let engine = if !options::is_embedded(spec) {
        options::attach(&connector)?
    } else if local::is_anonymous(spec)? {
        return Err("`anonymous` needs `etcd`, `pd` or `redis`".into());
    } else {
        options::start_embedded(context, spec)?
    };
    let Observer { health, history, guard } = Observer::start(&engine, &context.wake);
    let StoreEngine { cluster, etcd, .. } = engine;
    let wants_regions = option(spec, "view").is_some_and(|name| name.eq_ignore_ascii_case("regions"));
    let mut view = KvView {
        has_errors_tab: etcd.is_some() && !wants_regions,
        cluster: Arc::clone(&cluster),
        etcd,
        health,
        reclaim: None,
        usage: None,
        runtime: context.runtime.clone(),
        is_embedded: options::is_embedded(spec),
        records_values,
        handover_scope: qd_os::handover::scope(),
        wake: Arc::clone(&context.wake),
        observer_guard: guard,
        connector,
        typed_user: String::new(),
        version_base: 0,
        service: LocalService::from_spec(spec)?,
        changes: ChangeLog::new(context),
        history,
        version: 0,
        requests: Vec::new(),
        space: Keyspace::default(),
        delimiter,
        is_tree: true,
        tree: tree::KeyTree::default(),
        refreshed: None,
        scan: None,
        detail: detail::DetailState::default(),
        watch: None,
        undo: None,
        searched: hooks::SearchedKeys::default(),
        key_to_open: None,
    };
    view.browse(value::parse_key(option(spec, "prefix").unwrap_or_default()));
    let pane = context.pane(view, spec)?;
    pane.view.connector.publish(cluster);
    Ok(Box::new(pane))
}

fn nodes_up(status: &ClusterStatus, seen: &Observations) -> String {
    let up = status.nodes.iter().filter(|node| node.state.votes()).count();
    match status.nodes.iter().filter(|node| seen.is_unknown(node)).count() {
        _ if status.nodes.is_empty() => String::new(),
        0 if !status.regions.is_empty() => format!("{up}/{} up", status.nodes.len()),
        _ if up == 0 || status.regions.is_empty() => "state unknown".to_owned(),
        unknown => format!("{up} up, {unknown} unknown"),
    }
}

impl View for KvView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = "kv";
    const HOOKS: ViewHooks<Self> = ViewHooks::NONE.rows().filter().time().overview().dialog();

    fn title(&self, cx: &Context<Self>) -> String {
        let status = self.cluster.picture();
        let nodes = format::plural(status.nodes.len() as u64, "node");
        let mut title = match status.backend {
            _ if status.name.is_empty() => "kv".to_owned(),
            Backend::Embedded => format!("kv \u{25b8} {nodes} in this session"),
            other => format!("kv \u{25b8} {} {}", other.name(), status.name),
        };
        if cx.tab() == KEYS && !self.tree.root.is_empty() {
            title += &format!(" \u{25b8} {}", value::key_text(&self.tree.root));
        }
        title
    }

    fn tabs(&self) -> &[Tab] {
        if self.has_errors_tab { ETCD_TABS } else { TABS }
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        self.list_actions(cx)
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(action.access())
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        Ok(self.run_action(action, cx)?)
    }

    fn selected_service(&self, cx: &Context<Self>) -> Option<SelectedService> {
        let (service, status) = (self.service.as_ref()?, self.cluster.picture());
        // The other members of a cluster may be other services, or on other machines.
        let first = status.nodes.first().map(|node| &node.address);
        let has_one_address = status
            .nodes
            .iter()
            .all(|node| !node.address.is_empty() && Some(&node.address) == first);
        let is_ambiguous = matches!(cx.selected(), Some(Item::Node(_))) && status.nodes.len() > 1 && !has_one_address;
        let reason = is_ambiguous.then_some("this row may be another member; select the service on its map");
        Some(service.selection().read_only(reason))
    }

    fn engine(&self) -> Option<&dyn Handle> {
        Some(&*self.cluster)
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        self.reload_stale_detail(cx);
        self.receive_responses(cx);
        self.receive_changes();
        if cx.tab() == KEYS && self.cluster.state().is_running() {
            self.refresh_folders(cx);
            self.open_listed_key(cx);
        }
        if cx.tab() == USAGE && self.usage.is_none() && !self.cluster.picture().regions.is_empty() {
            self.scan_usage();
        }
        if cx.tab() == CLUSTER && self.history.is_active() {
            cx.redraw_in(Duration::from_secs(1));
        }
        self.finish_reclaim(cx);
        self.schedule_follow_up(cx);
    }

    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        let has_prefix = cx.tab() == KEYS && self.scan.is_none() && !self.tree.root.is_empty();
        if has_prefix {
            self.browse(Vec::new());
        }
        has_prefix
    }

    fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        let status = self.cluster.picture();
        match tab {
            CLUSTER => status
                .nodes
                .iter()
                .map(|node| rows::node(node, &status, &self.health.load().seen))
                .collect(),
            USAGE => self.usage.iter().flat_map(usage::UsageScan::rows).collect(),
            KEYS => self.key_rows(),
            ERRORS if self.has_errors_tab => errors::rows(&status, &self.health.load().seen),
            REGIONS => Vec::from_iter(status.regions.iter().map(|region| rows::region(region, &status))),
            LEASES => {
                let locks = status.locks.iter().map(rows::lock);
                locks.chain(status.leases.iter().map(rows::lease)).collect()
            }
            _ => rows::events(&status),
        }
    }

    fn rows_version(&self, tab: usize) -> Option<u64> {
        Some(match tab {
            KEYS => self.version,
            USAGE => self.version + self.usage.as_ref().map_or(0, usage::UsageScan::version),
            _ => self.version_base + self.health.version(),
        })
    }

    fn selection_changed(&mut self, cx: &mut Context<Self>) {
        if let Some(Item::More(prefix)) = cx.selected() {
            self.request_page(prefix, false);
        }
        self.load_detail(cx);
    }

    fn empty_text(&self, tab: usize) -> String {
        let text = match (tab, &self.scan) {
            (CLUSTER, _) => "loading the cluster's members",
            (KEYS, Some(scan)) => {
                let state = if scan.next.is_some() { " so far" } else { "" };
                let total = format::grouped(scan.scanned);
                return format!("0 of {total} match the filter{state} \u{b7} Esc clears it");
            }
            (KEYS, None) if self.tree.root.is_empty() => "no keys \u{b7} + creates one",
            (KEYS, None) => "no keys with this prefix \u{b7} Esc shows all",
            (ERRORS, _) if self.has_errors_tab => errors::empty_text(&self.cluster.picture(), &self.health.load().seen),
            (REGIONS, _) if self.cluster.picture().nodes.iter().all(|node| !node.state.votes()) => {
                "no node is reachable"
            }
            (REGIONS, _) => "loading the regions",
            (USAGE, _) => "no keys were read",
            (LEASES, _) if let Some(error) = &self.health.load().seen.lease_error => {
                return format!("cannot list the leases: {}", error.replace(char::is_control, " "));
            }
            (LEASES, _) => "no leases or locks",
            _ => overview::NO_EVENTS,
        };
        text.to_owned()
    }

    fn detail(&self, width: u16, cx: &Context<Self>) -> Option<Detail> {
        self.build_detail(width, cx)
    }

    fn detail_version(&self, cx: &Context<Self>) -> Option<u64> {
        Some(match cx.tab() {
            KEYS => self.version,
            _ => self.version + self.health.version(),
        })
    }

    fn row_filter(&self, cx: &Context<Self>) -> Option<String> {
        let (field, column) = [
            ("state", 1),
            ("type", 2),
            if self.has_errors_tab {
                ("error", 0)
            } else {
                ("leader", 2)
            },
            ("kind", 1),
            ("event", 1),
            ("prefix", 0),
        ][cx.tab()];
        let value = Some(cx.selected_row()?.cell_text(column)).filter(|value| !value.is_empty())?;
        Some(format!("{field}:{}", format::filter_value(value)))
    }

    fn status(&self, cx: &Context<Self>) -> String {
        let health = self.health.load();
        let mut up = nodes_up(&self.cluster.picture(), &health.seen);
        if cx.is_compact() {
            let writes = (self.cluster.picture().writes == Writes::On).then(|| "writes on".to_owned());
            let parts = [verdict::marked_label(&health.verdict), up].into_iter().chain(writes);
            up = Vec::from_iter(parts.filter(|part| !part.is_empty())).join(" \u{b7} ");
        } else if health.verdict.can_write >= CanWrite::Partly {
            up = format!("{} \u{b7} {up}", verdict::label(&health.verdict));
        }
        let Some(scan) = self.scan.as_ref().filter(|_| cx.tab() == KEYS) else {
            return up;
        };
        let filter = format::filter_status(&scan.text, cx.rows().len() as u64, scan.scanned);
        format!("{filter} \u{b7} {up}")
    }

    fn summary(&self, cx: &Context<Self>) -> Option<Line> {
        let (status, tab) = (self.cluster.picture(), cx.tab());
        if tab == CLUSTER && cx.is_compact() {
            return None;
        }
        // The first tab shows this in its verdict.
        if tab != CLUSTER && self.health.load().seen.is_disk_hung {
            return Some(line("the store's directory does not respond", Role::TextError));
        }
        let scan = self.scan.as_ref().filter(|_| tab == KEYS);
        if let Some(usage) = self.usage.as_ref().filter(|_| tab == USAGE) {
            return Some(usage.summary());
        }
        if let Some(scan) = scan.filter(|scan| scan.is_truncated) {
            let scanned = format::count(scan.scanned);
            let text = format!("search stopped after {scanned} keys; more may match");
            return Some(line(text, Role::TextWarn));
        }
        if tab == LEASES && status.leases.len() >= MAX_LEASES {
            let text = format!("only the first {MAX_LEASES} leases are listed");
            return Some(line(text, Role::TextWarn));
        }
        let keys: Option<u64> = status.regions.iter().map(|region| region.keys).sum();
        let is_etcd = status.backend == Backend::Etcd;
        let clock = if is_etcd { "revision" } else { "timestamp" };
        let parts = [
            scan.filter(|scan| scan.next.is_some())
                .map(|scan| format!("{} keys scanned", format::count(scan.scanned))),
            (status.writes == Writes::Off).then(|| "read-only; W enables writes".to_owned()),
            keys.filter(|_| !status.regions.is_empty())
                .map(|keys| format::plural(keys, "key")),
            status
                .newest
                .map(|newest| format!("{clock} {}", value::revision_text(newest))),
            status
                .oldest
                .map(|oldest| format!("history since {}", value::revision_text(oldest))),
        ];
        let latencies = status.latency.iter().filter(|_| tab == CLUSTER);
        let latencies = latencies.map(|latency| format!("{} p99 {}", latency.name, format::duration(latency.p99)));
        let parts = Vec::from_iter(parts.into_iter().flatten().chain(latencies));
        Some(line(parts.join(" \u{b7} "), Role::TextDim))
    }
}

impl RowHooks for KvView {
    fn is_sortable(&self, tab: usize) -> bool {
        tab != KEYS || !self.shows_folders()
    }
}

impl FilterHooks for KvView {
    fn filter(&self, tab: usize) -> Option<String> {
        (tab == KEYS).then(|| self.scan.as_ref().map(|scan| scan.text.clone()).unwrap_or_default())
    }

    fn ignores_filter_order(&self) -> bool {
        true
    }

    fn set_filter(&mut self, text: &str, _: &mut Context<Self>) -> Result<(), InputError> {
        self.scan = browse::KeyScan::from_filter(text)?;
        self.restart_scan();
        Ok(())
    }

    fn complete_filter(&self, text: &str, cx: &Context<Self>) -> Vec<Choice> {
        let loaded = self.tree_rows();
        let rows = cx.rows().iter().chain(&loaded).map(|row| row.fields(rows::KEY_COLUMNS));
        FilterPrompt::complete(text, &Column::schema(rows::KEY_COLUMNS), rows)
    }
}

impl TimeHooks for KvView {
    fn time_changed(&mut self, at: Option<Timestamp>, cx: &mut Context<Self>) {
        let Some(at) = at else { return cx.follow(EVENTS) };
        cx.show_tab(EVENTS);
        let rows = self.rows(EVENTS);
        if let Some(row) = rows.iter().rfind(|row| row.time <= Some(at)).or(rows.first()) {
            cx.select(&row.key);
        }
    }
}

impl OverviewHooks for KvView {
    fn metrics(&self, cx: &Context<Self>) -> Vec<String> {
        let status = self.cluster.picture();
        let writes = self.history.charted_writes().filter(|_| cx.main_tab() == CLUSTER);
        let writes = writes.or_else(|| overview::total_load(&status, |load| load.writes));
        let writes = writes.map(|rate| format!("{} writes/s", format::rate(rate)));
        writes
            .into_iter()
            .chain([nodes_up(&status, &self.health.load().seen)])
            .collect()
    }

    fn draw_around_table(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context<Self>) -> Option<TableAreas> {
        (cx.tab() == CLUSTER && !cx.is_detail_open()).then(|| {
            let (status, health) = (self.cluster.picture(), self.health.load());
            let overview = |size| overview::lines(&status, &health.seen, size);
            let charts = if status.regions.is_empty() || cx.is_compact() {
                Vec::new()
            } else {
                self.history.charts(status.backend)
            };
            verdict::draw_dashboard(
                canvas,
                area,
                (health.program, &health.head(&status)),
                cx.rows().len(),
                &overview,
                &charts,
            )
        })
    }
}

impl DialogHooks for KvView {
    fn submit(&mut self, action: &Action, text: &str, cx: &mut Context<Self>) -> Result<(), InputError> {
        let Action::Prompt(input) = action else { return Ok(()) };
        Ok(self.submit_input(*input, text, cx).map_err(String::from)?)
    }

    fn submit_form(&mut self, _: &Action, form: &Form, _: &mut Context<Self>) -> Result<(), String> {
        Ok(self.use_certificates(form)?)
    }

    fn edited(&mut self, action: Action, edited: Edited, cx: &mut Context<Self>) -> Result<(), String> {
        if let Action::Write(write) = action {
            write.confirm_edit(edited, cx);
        }
        Ok(())
    }
}

impl Drop for KvView {
    fn drop(&mut self) {
        // Dropping the future does not cancel the shutdown.
        drop(self.cluster.shutdown(SHUTDOWN_TIMEOUT));
    }
}
