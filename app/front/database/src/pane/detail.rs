//! The details of a row.

use qd_core::Bytes;
use qd_database::model::{IdleCount, LinkKind, Pool, ReplicationLink, Session, StatementLoad, TableStats};
use qd_kit::{Detail, Line, field, format, line};
use qd_pane::view::known_fields;
use qd_ui::Role;

use super::{
    item::{Group, Item, SessionRef, cell_text, seconds_text},
    lists::{OTHER_STATEMENTS, kind_name},
    sessions::count_clients,
};
use crate::cli::growth_text;

const MAX_LISTED_SESSIONS: usize = 20;

pub(super) fn describe(item: &Item, shows_literals: bool) -> Detail {
    match item {
        Item::Session(shown) => session_detail(shown, shows_literals),
        Item::Group(group) => group_detail(group),
        Item::IdleCounts(counts) => Detail::new("idle sessions", count_lines(counts)),
        Item::Statement(load) => statement_detail(load),
        Item::Link(link) => link_detail(link),
        Item::Table(table) => table_detail(table),
        Item::Pool(pool) => pool_detail(pool),
        Item::Database(name) => Detail::new(name, Vec::new()),
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

/// Returns the lines of a statement, and a blank one.
fn statement_lines(text: &str) -> Vec<Line> {
    let mut lines = Vec::from_iter(text.lines().map(|row| line(row.replace('\t', "    "), Role::TextInfo)));
    lines.extend((!lines.is_empty()).then(Line::new));
    lines
}

fn one_line(session: &Session, shows_literals: bool) -> String {
    let state = session.state_label();
    let age = seconds_text(session.seconds);
    let text = format!("{} {}, {state}, {age}", session.id, session.client_name());
    let literals = session.literal_text.as_deref().filter(|_| shows_literals);
    match literals.unwrap_or(session.statement.as_str()) {
        "" => text,
        statement => format!("{text}: {}", cell_text(statement)),
    }
}

/// Returns the first entries of a list under one label.
fn list_lines(label: &str, entries: impl ExactSizeIterator<Item = String>) -> Vec<Line> {
    let hidden = entries.len().saturating_sub(MAX_LISTED_SESSIONS);
    let more = (hidden > 0).then(|| format!("and {hidden} more"));
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    let entries = entries.take(MAX_LISTED_SESSIONS).chain(more);
    labels.zip(entries).map(|(label, text)| field(label, text)).collect()
}

fn transaction_text(session: &Session) -> Option<String> {
    let age = seconds_text(session.transaction_seconds?);
    let changes = match (session.rows_modified, session.has_written) {
        (Some(rows), _) => format!(", has changed {}", format::plural(rows, "row")),
        (None, Some(true)) => ", has written".to_owned(),
        (None, Some(false)) => ", has not written".to_owned(),
        (None, None) => String::new(),
    };
    Some(format!("open for {age}{changes}"))
}

fn session_detail(shown: &SessionRef, shows_literals: bool) -> Detail {
    let session = shown.session();
    let literals = session.literal_text.as_deref().filter(|_| shows_literals);
    let mut lines = statement_lines(literals.unwrap_or(session.statement.as_str()));
    let progress = session.progress.as_ref().map(|progress| match progress.fraction {
        Some(fraction) => format!("{}, {:.0}%", progress.phase, fraction * 100.0),
        None => progress.phase.clone(),
    });
    let wait = non_empty(&session.wait).map(|wait| match session.lock() {
        Some(lock) => format!("{wait} ({lock})"),
        None => wait,
    });
    let state = format!("{} for {}", session.state_label(), seconds_text(session.seconds));
    lines.extend(known_fields([
        ("state", Some(state)),
        ("wait", wait),
        ("progress", progress),
        ("transaction", transaction_text(session)),
    ]));

    let blocker_text = |id: &u64| match shown.all.iter().find(|other| other.id == *id) {
        Some(blocker) => one_line(blocker, shows_literals),
        None if *id == 0 => "a prepared transaction".to_owned(),
        None => format!("{id}, which is not listed"),
    };
    lines.extend(list_lines("blocked by", session.blockers.iter().map(blocker_text)));
    let waiters = Vec::from_iter(shown.all.iter().filter(|other| other.blockers.contains(&session.id)));
    let waiters = waiters.into_iter().map(|waiter| one_line(waiter, shows_literals));
    lines.extend(list_lines("blocks", waiters));

    let process = session.origin.as_ref().and_then(|origin| origin.process.as_ref());
    lines.extend(known_fields([
        ("client", Some(session.client_name().to_owned())),
        ("process", process.map(ToString::to_string)),
        ("application", session.application().map(str::to_owned)),
        ("address", non_empty(&session.client.address)),
        ("user", non_empty(&session.user)),
        ("database", non_empty(&session.database)),
    ]));
    let subject = if session.is_active || session.statement.is_empty() {
        ""
    } else {
        ", with its last statement"
    };
    Detail::new(format!("session {}{subject}", session.id), lines)
}

fn count_lines(counts: &[IdleCount]) -> Vec<Line> {
    let count_line = |entry: &IdleCount| line(format!("{:>5}  {}", entry.count, entry.client), Role::Text);
    counts.iter().map(count_line).collect()
}

fn group_detail(group: &Group) -> Detail {
    let title = format::plural(group.indexes.len() as u64, "session");
    let Some(first) = group.sessions().next().filter(|session| session.is_active) else {
        return Detail::new(format!("{title}, idle"), count_lines(&count_clients(group.sessions())));
    };
    let mut lines = statement_lines(first.statement.as_str());
    lines.extend(known_fields([
        ("state", Some(first.state_label())),
        ("wait", non_empty(&first.wait)),
        ("client", Some(first.client_name().to_owned())),
    ]));
    let sessions = group.indexes.iter().map(|index| &group.all[*index]);
    let entries = sessions.map(|session| format!("{}, for {}", session.id, seconds_text(session.seconds)));
    lines.extend(list_lines("sessions", entries));
    Detail::new(title, lines)
}

fn statement_detail(load: &StatementLoad) -> Detail {
    let text = non_empty(load.statement.as_str());
    let mut lines = statement_lines(text.as_deref().unwrap_or(OTHER_STATEMENTS));
    lines.extend(known_fields([
        ("load", Some(format!("{:.2} sessions run it on average", load.load))),
        ("calls/s", load.calls_per_second.map(format::rate)),
        ("mean", load.mean_seconds.map(seconds_text)),
        ("rows/call", load.rows_per_call.map(format::rate)),
        ("wait", load.wait.clone()),
        ("client", load.client.clone()),
        ("database", non_empty(&load.database)),
    ]));
    Detail::new("statement", lines)
}

fn pool_detail(pool: &Pool) -> Detail {
    let longest_wait = seconds_text(pool.wait_seconds);
    let lines = known_fields([
        ("state", pool.is_paused.then(|| "paused".to_owned())),
        ("mode", non_empty(&pool.mode)),
        (
            "waiting",
            Some(format!("{}, for up to {longest_wait}", pool.waiting_clients)),
        ),
        ("clients", Some(format!("{} that do not wait", pool.active_clients))),
        (
            "servers",
            Some(format!("{} busy, {} free", pool.active_servers, pool.idle_servers)),
        ),
        ("size", pool.size.map(format::grouped)),
    ]);
    Detail::new(format!("pool {}/{}", pool.database, pool.user), lines.collect())
}

fn link_detail(link: &ReplicationLink) -> Detail {
    // A slot and the archiver need not have a lag in time.
    let unknown_lag = matches!(link.kind, LinkKind::Source | LinkKind::Replica).then(|| "unknown".to_owned());
    let lines = known_fields([
        ("error", link.error.clone()),
        ("state", non_empty(&link.state)),
        ("lag", link.lag_seconds.map(seconds_text).or(unknown_lag)),
        ("behind", link.lag_bytes.map(|bytes| Bytes(bytes).to_string())),
    ]);
    Detail::new(format!("{} {}", kind_name(link.kind), link.name), lines.collect())
}

fn table_detail(table: &TableStats) -> Detail {
    let remark = if table.is_locked {
        ", estimated because the table is locked"
    } else {
        ", with its indexes"
    };
    let vacuum_age = table.vacuum_age_seconds.map(seconds_text);
    let lines = known_fields([
        ("size", table.bytes.map(|bytes| format!("{}{remark}", Bytes(bytes)))),
        ("growth", table.growth_bytes_per_second.map(growth_text)),
        ("rows", table.live_rows.map(format::grouped)),
        ("dead rows", table.dead_rows.map(format::grouped)),
        ("scans", table.scans.map(format::grouped)),
        ("index scans", table.index_scans.map(format::grouped)),
        ("last vacuum", vacuum_age.map(|age| format!("{age} ago"))),
    ]);
    Detail::new(format!("{}.{}", table.schema, table.name), lines.collect())
}
