//! The pane's state, and its tabs as the kit sees them.

use std::{cell::Cell, collections::HashSet, sync::Arc, time::Instant};

use qd_core::Handle;
use qd_database::{
    DatabaseError,
    connection::Target,
    error::Reading,
    model::{Product, Snapshot},
    monitor::View as MonitorView,
};
use qd_kit::{
    ActionSpec, Context, Detail, Line, Row, Tab, View, ViewHooks, format,
    guard::Access,
    service::ServiceRef,
    verbs::{SelectedService, ServiceVerb},
};

use super::{
    KIND,
    actions::Action,
    alerts::Alerts,
    batch::Batch,
    commands::PendingCommand,
    detail,
    item::Item,
    lists,
    marks::MarkedSessions,
    problems,
    queue::LockQueues,
    sessions::{self, SessionRows},
};
use crate::source::{ServerData, Source};

pub(super) const SESSIONS: usize = 0;
/// On PgBouncer, which has no statements, this tab lists the pools.
pub(super) const STATEMENTS: usize = 1;
pub(super) const REPLICATION: usize = 2;
pub(super) const TABLES: usize = 3;
pub(super) const DATABASES: usize = 4;

/// The verbs of a service that the pane leaves out. Beside a session, "restart" would read as restarting the server.
const OMITTED_VERBS: [ServiceVerb; 9] = [
    ServiceVerb::Logs,
    ServiceVerb::Why,
    ServiceVerb::Files,
    ServiceVerb::Edit,
    ServiceVerb::Revert,
    ServiceVerb::Rollback,
    ServiceVerb::Test,
    ServiceVerb::Restart,
    ServiceVerb::Reload,
];

/// The cursor of the Sessions tab.
#[derive(Default)]
pub(super) struct SessionCursor {
    /// The key of its row, or of the row to which the pane has just sent it.
    key: Option<String>,
    /// The ID of its session.
    pub(super) session: Option<u64>,
    /// Whether the user has moved it. Until then, it goes to each new blocker.
    has_moved: bool,
    /// The blocker that the last sample had.
    blocker: Option<u64>,
    /// The sessions of the last ending.
    pub(super) ended: HashSet<u64>,
    /// Whether the user has chosen no row since that ending.
    pub(super) needs_pick: bool,
}

pub(super) struct DatabaseView {
    pub(super) source: Source,
    /// The option `url`, which has the TLS settings and no password.
    pub(super) url: Option<String>,
    pub(super) data: ServerData,
    pub(super) queues: LockQueues,
    pub(super) tabs: [Tab; 5],
    pub(super) product: Product,
    /// Changes whenever the rows or the details do.
    pub(super) version: u64,
    pub(super) cursor: SessionCursor,
    /// The keys of the groups of sessions that the user has unfolded.
    pub(super) unfolded: HashSet<Arc<str>>,
    /// The database whose tables are listed (default: that of the connection).
    pub(super) database: Option<String>,
    /// The databases of the last reading of the tables, which outlast one that fails.
    pub(super) databases: Vec<String>,
    pub(super) shows_literals: bool,
    /// Whether the kit's copy of the screen may have literals or a plan.
    pub(super) has_drawn_literals: Cell<bool>,
    /// Whether the pane was last drawn with room for only a few hints.
    pub(super) is_narrow: Cell<bool>,
    pub(super) marked: MarkedSessions,
    pub(super) pending: Option<PendingCommand>,
    pub(super) batch: Option<Batch>,
    /// Whether the page of the latest deadlock is requested, and not yet shown.
    pub(super) awaits_deadlock: bool,
    pub(super) alerts: Option<Alerts>,
    pub(super) updated_at: Instant,
}

fn tabs(product: Product) -> [Tab; 5] {
    let mut sessions = Tab::table("Sessions", &[]);
    sessions.set_columns(sessions::columns(product));
    let second = match product {
        Product::PgBouncer => Tab::table("Pools", lists::POOL_COLUMNS),
        _ => Tab::table("Statements", lists::STATEMENT_COLUMNS),
    };
    [
        sessions,
        second,
        Tab::table("Replication", lists::LINK_COLUMNS),
        Tab::table("Tables", lists::TABLE_COLUMNS),
        Tab::table("databases", lists::DATABASE_COLUMNS).panel(),
    ]
}

fn value<T>(reading: &Reading<T>) -> Option<&T> {
    match reading {
        Reading::Read(_, value) => Some(value),
        Reading::Pending | Reading::Failed(_) => None,
    }
}

/// Returns whether there is a value, or else the error.
fn outcome<T>(reading: &Reading<T>) -> Result<bool, &DatabaseError> {
    match reading {
        Reading::Read(..) => Ok(true),
        Reading::Pending => Ok(false),
        Reading::Failed(error) => Err(error),
    }
}

impl DatabaseView {
    pub(super) fn new(source: Source, database: Option<String>, reports_incidents: bool) -> Self {
        let product = source.target().map(Target::product).unwrap_or_default();
        Self {
            alerts: reports_incidents.then(Alerts::default),
            source,
            url: None,
            data: ServerData::default(),
            queues: LockQueues::default(),
            tabs: tabs(product),
            product,
            version: 0,
            cursor: SessionCursor::default(),
            unfolded: HashSet::new(),
            database,
            databases: Vec::new(),
            shows_literals: false,
            has_drawn_literals: Cell::new(false),
            is_narrow: Cell::new(false),
            marked: MarkedSessions::default(),
            pending: None,
            batch: None,
            awaits_deadlock: false,
            updated_at: Instant::now(),
        }
    }

    pub(super) fn snapshot(&self) -> &Snapshot {
        &self.data.snapshot
    }

    /// Returns whether a tab has been read, or else the error.
    fn outcome(&self, tab: usize) -> Result<bool, &DatabaseError> {
        let snapshot = self.snapshot();
        match tab {
            SESSIONS => outcome(&snapshot.sessions),
            STATEMENTS if self.product == Product::PgBouncer => outcome(&snapshot.pools),
            STATEMENTS => outcome(&snapshot.statements),
            REPLICATION => outcome(&snapshot.replication),
            TABLES => outcome(&snapshot.tables),
            _ => Ok(true),
        }
    }

    pub(super) fn error(&self, tab: usize) -> Option<&DatabaseError> {
        self.outcome(tab).err()
    }

    /// Returns the database of the listed tables. Panes on one server share their reading, so another may have chosen it.
    pub(super) fn tables_database(&self) -> Option<&str> {
        let read = value(&self.snapshot().tables).map(|tables| tables.database.as_deref());
        read.unwrap_or(self.database.as_deref())
    }

    /// Takes the snapshot at the time cursor.
    pub(super) fn receive(&mut self, cx: &Context<Self>) {
        let time = cx.time();
        if time != self.source.time() {
            self.source.set_time(time);
            self.cursor.has_moved = false;
        }
        let previous = std::mem::replace(&mut self.data, self.source.data());
        let snapshot = Arc::clone(&self.data.snapshot);
        if Arc::ptr_eq(&previous.snapshot, &snapshot) {
            return;
        }
        self.version += 1;
        let sessions = value(&snapshot.sessions).cloned().unwrap_or_default();
        self.marked.retain(&sessions);
        self.queues = LockQueues::new(sessions, &snapshot.verdict);
        if let Some(server) = snapshot.server.as_ref().filter(|server| server.product != self.product) {
            self.product = server.product;
            self.tabs = tabs(server.product);
        }
        if let Some(tables) = value(&snapshot.tables) {
            self.databases.clone_from(&tables.databases);
        }
    }

    /// Moves the cursor to the blocker, if there is one.
    pub(super) fn go_to_blocker(&mut self, cx: &mut Context<Self>) {
        if let Some(blocker) = self.queues.blocker() {
            let key = sessions::row_key(blocker);
            cx.show_tab(SESSIONS);
            cx.select(&key);
            self.cursor.key = Some(key);
            self.cursor.has_moved = false;
        }
    }

    fn follow_new_blocker(&mut self, cx: &mut Context<Self>) {
        let is_busy = cx.has_dialog() || cx.is_detail_open();
        if cx.tab() != SESSIONS || is_busy {
            return;
        }
        let blocker = self.queues.blocker().map(|session| session.id);
        let is_new = std::mem::replace(&mut self.cursor.blocker, blocker) != blocker;
        if is_new && !self.cursor.has_moved {
            self.go_to_blocker(cx);
        }
    }

    fn monitor_view(&self, tab: usize) -> MonitorView {
        match tab {
            _ if self.source.is_past() => MonitorView::Sessions,
            _ if self.awaits_deadlock => MonitorView::Deadlock,
            STATEMENTS if self.product != Product::PgBouncer => MonitorView::Statements,
            REPLICATION => MonitorView::Replication,
            TABLES => MonitorView::Tables {
                database: self.database.clone(),
            },
            _ => MonitorView::Sessions,
        }
    }

    pub(super) fn session_rows(&self) -> SessionRows<'_> {
        SessionRows {
            queues: &self.queues,
            idle_counts: &self.snapshot().idle,
            unfolded: &self.unfolded,
            selected: self.cursor.session,
            marked: &self.marked,
            shows_literals: self.shows_literals,
        }
    }

    /// Returns the client's service for a session, and otherwise the server's own.
    pub(super) fn row_service(&self, cx: &Context<Self>) -> Option<SelectedService> {
        if let Some(session) = cx.selected().and_then(Item::typical_session) {
            let origin = session.origin.as_ref()?;
            // The label after the service's name belongs to this one connection.
            let name = origin.name.split(" (").next().unwrap_or_default();
            return Some(SelectedService::new(ServiceRef::Local(origin.service.clone()?)).with_name(name));
        }
        let Target::Local(server) = self.source.target()? else {
            return None;
        };
        Some(SelectedService::new(ServiceRef::Local(server.service.clone())).with_name(&server.name))
    }

    /// Returns the verdict in a few words, with its mark.
    pub(super) fn verdict_text(&self) -> String {
        let verdict = &self.snapshot().verdict;
        let headline = match verdict.headline.as_str() {
            "" if self.data.notice.is_some() => "no sample",
            "" if self.source.is_past() => "loading",
            "" => "connecting",
            headline => headline,
        };
        format!("{} {headline}", problems::mark(verdict.health).0)
    }
}

impl View for DatabaseView {
    type Item = Item;
    type Action = Action;
    const KIND: &'static str = KIND.name;
    const HOOKS: ViewHooks<Self> = super::view_hooks::HOOKS;

    fn title(&self, cx: &Context<Self>) -> String {
        let title = format!("store \u{25b8} {}", self.source.name());
        match self.tables_database() {
            Some(database) if cx.main_tab() == TABLES => format!("{title} \u{25b8} {database}"),
            _ => title,
        }
    }

    fn tabs(&self) -> &[Tab] {
        &self.tabs
    }

    fn actions(&self, cx: &Context<Self>) -> Vec<ActionSpec<Action>> {
        self.list_actions(cx)
    }

    fn access(&self, action: &Action) -> Option<Access> {
        Some(action.access())
    }

    fn perform(&mut self, action: Action, cx: &mut Context<Self>) -> Result<(), String> {
        self.run_action(action, cx)
    }

    fn engine(&self) -> Option<&dyn Handle> {
        self.source.engine().filter(|_| !self.source.is_past())
    }

    fn update(&mut self, cx: &mut Context<Self>) {
        self.updated_at = Instant::now();
        self.receive(cx);
        self.poll_deadlock(cx);
        self.source.show(self.monitor_view(cx.main_tab()));
        self.follow_new_blocker(cx);
        self.poll_command(cx);
        self.poll_batch(cx);
    }

    fn selected_service(&self, cx: &Context<Self>) -> Option<SelectedService> {
        let service = OMITTED_VERBS
            .into_iter()
            .fold(self.row_service(cx)?, SelectedService::without);
        Some(if self.has_few_hints(cx) {
            service.with_own_key(ServiceVerb::OpenTab, "")
        } else {
            service
        })
    }

    fn back(&mut self, cx: &mut Context<Self>) -> bool {
        if self.batch.as_mut().is_some_and(Batch::stop) {
            return true;
        }
        let has_marks = cx.tab() == SESSIONS && !self.marked.is_empty();
        if has_marks {
            self.clear_marks();
        }
        has_marks
    }

    fn rows(&self, tab: usize) -> Vec<Row<Item>> {
        let snapshot = self.snapshot();
        match tab {
            SESSIONS => self.session_rows().folded(),
            STATEMENTS if self.product == Product::PgBouncer => {
                let pools = value(&snapshot.pools).into_iter().flatten();
                pools.map(lists::pool_row).collect()
            }
            STATEMENTS if let Some(statements) = value(&snapshot.statements) => {
                statements.rows.iter().map(lists::statement_row).collect()
            }
            REPLICATION if let Some(replication) = value(&snapshot.replication) => {
                replication.links.iter().map(lists::link_row).collect()
            }
            TABLES if let Some(tables) = value(&snapshot.tables) => tables.rows.iter().map(lists::table_row).collect(),
            DATABASES => self.databases.iter().map(|name| lists::database_row(name)).collect(),
            _ => Vec::new(),
        }
    }

    fn rows_version(&self, _: usize) -> Option<u64> {
        Some(self.version)
    }

    fn selection_changed(&mut self, cx: &mut Context<Self>) {
        if cx.tab() != SESSIONS {
            return;
        }
        let key = cx.selected_row().map(|row| row.key.clone());
        let previous = std::mem::replace(&mut self.cursor.key, key);
        // The cursor also changes rows when its own has gone.
        let is_still_listed = cx.rows().iter().any(|row| Some(&row.key) == previous.as_ref());
        self.cursor.has_moved |= is_still_listed && previous != self.cursor.key;
        let was_ended = self.cursor.session.is_some_and(|id| self.cursor.ended.contains(&id));
        if is_still_listed {
            let is_pick = previous != self.cursor.key || cx.is_detail_open();
            self.cursor.needs_pick &= !is_pick;
        } else if was_ended {
            self.cursor.needs_pick = true;
            cx.close_detail();
        }
        self.cursor.session = match cx.selected() {
            Some(Item::Session(shown)) => Some(shown.session().id),
            _ => None,
        };
    }

    fn empty_text(&self, tab: usize) -> String {
        let text = match (self.outcome(tab), tab) {
            (Err(error), _) => return format!("cannot read them: {error}"),
            _ if let Some(notice) = &self.data.notice => notice,
            (Ok(false), REPLICATION | TABLES) if self.source.is_past() => "This view is not kept for the past.",
            (Ok(false), SESSIONS) if !self.source.is_past() => "connecting",
            (Ok(false), _) => "loading",
            (Ok(true), SESSIONS) => "No client is connected, apart from qd.",
            (Ok(true), STATEMENTS) if self.product == Product::PgBouncer => "It has no pools yet.",
            (Ok(true), STATEMENTS) => "No statement was seen in this period.",
            (Ok(true), REPLICATION) => "The server reports no replica, source, slot or archiver.",
            (Ok(true), TABLES) => "This database has no tables that this login can see. B chooses another.",
            (Ok(true), _) => "The server has named no database.",
        };
        text.to_owned()
    }

    fn detail(&self, _: u16, cx: &Context<Self>) -> Option<Detail> {
        Some(detail::describe(cx.selected()?, self.shows_literals))
    }

    fn detail_version(&self, _: &Context<Self>) -> Option<u64> {
        Some(self.version)
    }

    fn row_filter(&self, cx: &Context<Self>) -> Option<String> {
        let (name, value) = match cx.selected()? {
            Item::Statement(load) => ("database", load.database.as_str()),
            Item::Pool(pool) => ("database", pool.database.as_str()),
            Item::Link(link) => ("kind", lists::kind_name(link.kind)),
            Item::Table(table) => ("table", table.schema.as_str()),
            Item::Database(name) => ("database", name.as_str()),
            item => match item.typical_session() {
                Some(session) => ("client", session.client_name()),
                None => ("state", "idle"),
            },
        };
        Some(format!("{name}:{}", format::filter_value(value)))
    }

    fn status(&self, _: &Context<Self>) -> String {
        let parts = [self.verdict_text()].into_iter().chain(self.connections_text());
        Vec::from_iter(parts).join(" \u{b7} ")
    }

    fn summary(&self, cx: &Context<Self>) -> Option<Line> {
        let is_bare = cx.is_compact() && cx.main_tab() == SESSIONS;
        (!is_bare).then(|| self.summary_line(cx))
    }
}
