//! The rows of the Sessions tab: a folded tree, or one row for each session while it is filtered or sorted.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use qd_core::filter::FieldType::{Keyword, Number, Text};
use qd_database::model::{IdleCount, Product, Session};
use qd_kit::{Column, Row};
use qd_ui::Role;

use super::{
    item::{Group, Item, SessionRef, cell_text, seconds_text},
    marks::MarkedSessions,
    queue::{LockQueues, QueueRole},
};

pub(super) const STATEMENT_COLUMN: usize = 8;

const IDLE_KEY: &str = "idle";
/// A deeper queue is indented no further, so that it leaves room for the statements.
const MAX_INDENT: usize = 3;
/// The servers' own shells, whose names do not tell their users apart.
const SHELLS: [&str; 3] = ["psql", "mysql", "mariadb"];
const FOLDED: &str = "\u{25b8}";
const UNFOLDED: &str = "\u{2212}";

pub(super) fn columns(product: Product) -> Vec<Column> {
    let (id, alias) = match product {
        Product::Postgres => ("pid", "id"),
        Product::PgBouncer | Product::MySql | Product::MariaDb => ("id", "pid"),
    };
    let states = &["active", "waiting", "idle", "idle in transaction"];
    vec![
        Column::new(id, 6, Number, "the session's ID").alias(alias),
        Column::new("client", 13, Text, "the service or host that has opened it")
            .alias("service")
            .up_to(32),
        Column::new("user", 9, Keyword, "its user")
            .up_to(20)
            .from_table_width(110),
        Column::new("database", 9, Keyword, "its database")
            .alias("db")
            .up_to(20)
            .from_table_width(110),
        Column::new(
            "state",
            20,
            Keyword,
            "active, waiting for a lock, idle or idle in transaction",
        )
        .values(states)
        .up_to(36),
        Column::new("wait", 14, Text, "its wait event or thread state")
            .up_to(32)
            .from_table_width(130),
        Column::new("for", 4, Number, "the seconds for which it has been active or idle").alias("seconds"),
        Column::new("xact", 5, Number, "the seconds for which its transaction has been open")
            .alias("transaction_seconds")
            .from_table_width(96),
        Column::new("statement", 25, Text, "its statement, or else its last one").up_to(u16::MAX),
    ]
}

pub(super) fn row_key(session: &Session) -> String {
    session.id.to_string()
}

fn state_text(session: &Session) -> String {
    match session.progress.as_ref().filter(|_| session.lock().is_none()) {
        Some(progress) => match progress.fraction {
            Some(fraction) => format!("{:.0}% {}", fraction * 100.0, progress.phase),
            None => progress.phase.clone(),
        },
        None => session.state_label(),
    }
}

fn client_text(session: &Session) -> String {
    match session.client_name() {
        name if SHELLS.contains(&name) && !session.user.is_empty() => format!("{name} ({})", session.user),
        name => name.to_owned(),
    }
}

/// Counts sessions by their state. `more_idle` are those that a past sample has only counted.
pub(super) fn state_counts<'a>(sessions: impl Iterator<Item = &'a Session> + Clone, more_idle: usize) -> String {
    let count = |state| sessions.clone().filter(|session| session.state_name() == state).count();
    let counts = [
        (count("waiting"), "waiting"),
        (count("active"), "active"),
        (count("idle") + more_idle, "idle"),
        (count("idle in transaction"), "in a transaction"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    Vec::from_iter(counts.map(|(count, state)| format!("{count} {state}"))).join(", ")
}

fn is_idle(session: &Session) -> bool {
    !session.is_active && !session.is_idle_in_transaction()
}

fn indentation(depth: usize) -> String {
    match depth.min(MAX_INDENT) {
        0 => String::new(),
        depth => format!("{}\u{2514} ", " ".repeat(depth - 1)),
    }
}

fn mark(role: QueueRole) -> (&'static str, Role) {
    match role {
        QueueRole::Blocker => ("\u{2717} ", Role::TextError),
        QueueRole::Holder => ("! ", Role::TextWarn),
        QueueRole::Suspect => ("? ", Role::TextWarn),
        QueueRole::Waiter => ("", Role::Text),
    }
}

/// Appends the cells from the user to the statement.
fn with_activity(row: Row<Item>, session: &Session, statement: &str) -> Row<Item> {
    let state_role = match session.state_name() {
        "waiting" | "idle in transaction" => Role::TextWarn,
        "idle" => Role::TextDim,
        _ => Role::Text,
    };
    // An idle session only ever waits for its client.
    let wait = if session.is_active { &session.wait } else { "" };
    row.text(&session.user)
        .text(&session.database)
        .cell(state_text(session), session.state_name())
        .accent(state_role)
        .text(wait)
        .value(Some(session.seconds), seconds_text)
        .value(session.transaction_seconds, seconds_text)
        .cell(cell_text(statement), session.statement.as_str())
}

/// Returns the row that counts idle sessions. `prefix` fills its first cell, and `client` its second.
fn idle_row(key: &str, item: Item, prefix: &str, client: String, text: String) -> Row<Item> {
    Row::new(key, item)
        .role(Role::TextDim)
        .text(prefix)
        .text(client)
        .text("")
        .text("")
        .cell("", "idle")
        .text("")
        .cell("", None::<f64>)
        .cell("", None::<f64>)
        .text(text)
}

/// Returns the number of sessions of each client, the largest first.
pub(super) fn count_clients<'a>(sessions: impl Iterator<Item = &'a Session>) -> Vec<IdleCount> {
    let mut counts = BTreeMap::<&str, u32>::new();
    for session in sessions {
        *counts.entry(session.client_name()).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts.into_iter().map(|(client, count)| IdleCount {
        client: client.to_owned(),
        count,
    }));
    counts.sort_by_key(|entry| Reverse(entry.count));
    counts
}

fn idle_summary_row(item: Item, prefix: &str, counts: &[IdleCount]) -> Row<Item> {
    let total: u32 = counts.iter().map(|entry| entry.count).sum();
    let clients = Vec::from_iter(counts.iter().map(|entry| format!("{} {}", entry.client, entry.count)));
    idle_row(
        IDLE_KEY,
        item,
        prefix,
        format!("{total} idle"),
        cell_text(&clients.join(", ")),
    )
}

/// Returns the key that the equal waiters behind one session share.
fn waiters_key(parent: Option<u64>, session: &Session) -> String {
    let mut hasher = DefaultHasher::new();
    let client = (session.client_name(), &session.user, &session.database);
    (parent, client, session.state_label(), &session.statement).hash(&mut hasher);
    format!("waiters {:x}", hasher.finish())
}

/// A place in the tree, which is one session or several equal waiters.
struct Branch {
    depth: usize,
    role: QueueRole,
    /// The key of its group. A session that others wait for has none.
    key: Option<Arc<str>>,
    indexes: Vec<usize>,
}

/// The inputs of the rows.
pub(super) struct SessionRows<'a> {
    pub(super) queues: &'a LockQueues,
    /// The idle sessions that a past sample has only counted.
    pub(super) idle_counts: &'a [IdleCount],
    /// The keys of the groups that the user has unfolded.
    pub(super) unfolded: &'a HashSet<Arc<str>>,
    /// The session under the cursor. It keeps a row beside its folded group, or the cursor would land on another.
    pub(super) selected: Option<u64>,
    pub(super) marked: &'a MarkedSessions,
    pub(super) shows_literals: bool,
}

impl SessionRows<'_> {
    /// Returns the lock queues, then the other sessions that work or hold a transaction, then the idle ones as one row.
    pub(super) fn folded(&self) -> Vec<Row<Item>> {
        let mut rows = Vec::new();
        for branch in self.branches() {
            self.push_branch(branch, &mut rows);
        }
        let (idle, busy): (Vec<_>, Vec<_>) = self
            .unqueued()
            .into_iter()
            .partition(|index| is_idle(self.session(*index)));
        rows.extend(busy.into_iter().map(|index| self.row(index, ("", Role::Text), None)));
        let is_unfolded = self.unfolded.contains(IDLE_KEY);
        if !is_unfolded {
            let selected = self.find_selected(&idle);
            rows.extend(selected.map(|index| self.row(index, ("", Role::TextDim), None)));
        }
        if !idle.is_empty() {
            let group = self.group(IDLE_KEY.into(), idle);
            let counts = count_clients(group.sessions());
            let prefix = if is_unfolded { UNFOLDED } else { FOLDED };
            rows.push(idle_summary_row(Item::Group(group.clone()), prefix, &counts));
            self.push_members(&group, "  ", &mut rows);
        }
        if !self.idle_counts.is_empty() {
            let item = Item::IdleCounts(self.idle_counts.to_vec());
            rows.push(idle_summary_row(item, "", self.idle_counts));
        }
        self.with_marks(rows)
    }

    /// Returns one row for each session, in the same order.
    pub(super) fn flat(&self) -> Vec<Row<Item>> {
        let queued = self.queues.entries.iter();
        let mut rows = Vec::from_iter(queued.map(|entry| self.row(entry.index, mark(entry.role), None)));
        let others = self.unqueued().into_iter();
        rows.extend(others.map(|index| self.row(index, ("", Role::Text), None)));
        rows.extend(self.idle_counts.iter().map(|entry| {
            let key = format!("{IDLE_KEY} {}", entry.client);
            let item = Item::IdleCounts(vec![entry.clone()]);
            idle_row(&key, item, "", entry.client.clone(), format!("{} idle", entry.count))
        }));
        self.with_marks(rows)
    }

    fn with_marks(&self, mut rows: Vec<Row<Item>>) -> Vec<Row<Item>> {
        for row in &mut rows {
            row.is_marked = match &row.item {
                Item::Session(shown) => self.marked.contains(shown.session()),
                Item::Group(group) => group.sessions().any(|session| self.marked.contains(session)),
                _ => false,
            };
        }
        rows
    }

    fn session(&self, index: usize) -> &Session {
        &self.queues.sessions[index]
    }

    fn branches(&self) -> Vec<Branch> {
        let mut branches = Vec::<Branch>::new();
        let mut positions = HashMap::<Arc<str>, usize>::new();
        let mut ancestors = Vec::new();
        for entry in &self.queues.entries {
            let session = self.session(entry.index);
            ancestors.truncate(entry.depth);
            let is_foldable = entry.role == QueueRole::Waiter && !entry.has_waiters;
            let key = is_foldable.then(|| Arc::<str>::from(waiters_key(ancestors.last().copied(), session)));
            ancestors.push(session.id);
            if let Some(position) = key.as_ref().and_then(|key| positions.get(key)) {
                branches[*position].indexes.push(entry.index);
                continue;
            }
            positions.extend(key.clone().map(|key| (key, branches.len())));
            branches.push(Branch {
                depth: entry.depth,
                role: entry.role,
                key,
                indexes: vec![entry.index],
            });
        }
        branches
    }

    /// Returns the sessions outside the queues: active ones, then open transactions, each with the oldest first, and
    /// then the idle ones by client.
    fn unqueued(&self) -> Vec<usize> {
        let queued = HashSet::<usize>::from_iter(self.queues.entries.iter().map(|entry| entry.index));
        let mut indexes = Vec::from_iter((0..self.queues.sessions.len()).filter(|index| !queued.contains(index)));
        indexes.sort_by_cached_key(|index| {
            let session = self.session(*index);
            let client = is_idle(session).then(|| session.client_name());
            let millis = if client.is_some() { 0.0 } else { session.seconds * 1e3 };
            (!session.is_active, client, Reverse(millis as u64), session.id)
        });
        indexes
    }

    fn find_selected(&self, indexes: &[usize]) -> Option<usize> {
        let is_selected = |index: &usize| Some(self.session(*index).id) == self.selected;
        indexes.iter().copied().find(is_selected)
    }

    fn push_branch(&self, branch: Branch, rows: &mut Vec<Row<Item>>) {
        let (mark, role) = mark(branch.role);
        let prefix = indentation(branch.depth) + mark;
        let Some(key) = branch.key.filter(|_| branch.indexes.len() > 1) else {
            rows.extend(
                branch
                    .indexes
                    .iter()
                    .map(|index| self.row(*index, (&prefix, role), None)),
            );
            return;
        };
        let group = self.group(key, branch.indexes);
        let selected = self.find_selected(&group.indexes).filter(|_| !group.is_unfolded);
        rows.extend(selected.map(|index| self.row(index, (&prefix, role), None)));
        let Some(longest) = group
            .sessions()
            .max_by(|left, right| left.seconds.total_cmp(&right.seconds))
        else {
            return;
        };
        let row = Row::new(&*group.key, Item::Group(group.clone()))
            .text(format!("{prefix}{}", if group.is_unfolded { UNFOLDED } else { FOLDED }))
            .text(format!("{} \u{d7} {}", group.indexes.len(), client_text(longest)));
        rows.push(with_activity(row, longest, longest.statement.as_str()));
        self.push_members(&group, &" ".repeat(qd_ui::width(&prefix)), rows);
    }

    fn group(&self, key: Arc<str>, indexes: Vec<usize>) -> Group {
        Group {
            is_unfolded: self.unfolded.contains(&key),
            key,
            all: Arc::clone(&self.queues.sessions),
            indexes: indexes.into(),
        }
    }

    fn push_members(&self, group: &Group, prefix: &str, rows: &mut Vec<Row<Item>>) {
        let members = group.indexes.iter().filter(|_| group.is_unfolded);
        rows.extend(members.map(|index| self.row(*index, (prefix, Role::Text), Some(Arc::clone(&group.key)))));
    }

    fn row(&self, index: usize, (prefix, role): (&str, Role), group: Option<Arc<str>>) -> Row<Item> {
        let session = self.session(index);
        let all = Arc::clone(&self.queues.sessions);
        let row = Row::new(row_key(session), Item::Session(SessionRef { all, index, group }))
            .role(if is_idle(session) { Role::TextDim } else { Role::Text })
            .cell(format!("{prefix}{}", session.id), session.id)
            .accent(role)
            .cell(client_text(session), session.client_name());
        let literals = session.literal_text.as_deref().filter(|_| self.shows_literals);
        with_activity(row, session, literals.unwrap_or(session.statement.as_str()))
    }
}
