//! `qd db sessions`: the tree of locks, and PgBouncer's pools.

use std::collections::{BTreeMap, HashSet};

use qd_command::{Cli, EXIT_INCOMPLETE, Failure, output};
use qd_database::{
    control::{EndRequest, Ending},
    local::Origins,
    model::{Pool, Session},
    verdict::lock_tree,
};
use serde_json::{Value, json};

use super::{args::SessionsArgs, cannot_read, cell, connect, print_table, text_cell, time_text};

const VIEW: &str = "sessions";
/// A deeper chain is not indented further, so that the other columns stay on the screen.
const MAX_INDENT: usize = 6;

/// A session with its depth in the tree of locks.
type TreeRow<'a> = (usize, &'a Session);

pub(super) fn print(cli: &Cli, args: &SessionsArgs) -> Result<(), Failure> {
    let has_filter = !args.list.filter.text()?.is_empty();
    let target = args.list.server.target()?;
    let mut reader = connect(&target, VIEW)?;
    let mut sessions = reader.sessions().map_err(|error| cannot_read(&target, VIEW, &error))?;
    let time = qd_kit::now().at.to_string();
    let pools = reader.pools();
    Origins::new(&target).fill(&mut sessions);

    let to_json = |(_, session): &TreeRow<'_>| session_json(session, pools, args.literals);
    let filter_fields = |row: &TreeRow<'_>| with_field(to_json(row), "pid", row.1.id);
    let mut rows = args.list.filter.select(ordered_rows(&sessions), filter_fields)?;
    if args.list.json {
        rows.iter()
            .for_each(|row| output::print_json(&with_field(to_json(row), "time", time.as_str())));
    } else {
        if !pools.is_empty() {
            output::print_data(&(pool_table(pools) + "\n"));
        }
        if has_filter {
            // A filter separates waiters from their blockers.
            rows.iter_mut().for_each(|(depth, _)| *depth = 0);
        }
        let folds_idle = !args.all && !has_filter;
        let blockers = sessions.iter().flat_map(|session| &session.blockers);
        let blockers = HashSet::<_>::from_iter(blockers);
        let is_folded =
            |(_, session): &mut TreeRow<'_>| folds_idle && is_idle(session) && !blockers.contains(&session.id);
        let idle = Vec::from_iter(rows.extract_if(.., is_folded).map(|(_, session)| session));
        print_rows(&rows, &idle, args.literals, cli.ascii, has_filter);
    }

    let gaps = reader.gaps();
    gaps.iter()
        .for_each(|gap| output::print_stderr(&gap.sentence(&target.name())));
    Failure::check_status(if gaps.iter().any(|gap| gap.is_essential) {
        EXIT_INCOMPLETE
    } else {
        0
    })
}

fn with_field(mut json: Value, name: &str, value: impl Into<Value>) -> Value {
    json[name] = value.into();
    json
}

/// Returns the trees of locks, and then the active sessions, the open transactions and the rest, each the oldest first.
fn ordered_rows(sessions: &[Session]) -> Vec<TreeRow<'_>> {
    let tree = lock_tree(sessions);
    let in_tree = HashSet::<_>::from_iter(tree.iter().map(|(_, index)| *index));
    let others = sessions
        .iter()
        .enumerate()
        .filter(|(index, _)| !in_tree.contains(index));
    let mut others = Vec::from_iter(others.map(|(_, session)| (0, session)));
    let rank = |session: &Session| (session.is_active, session.is_idle_in_transaction());
    others.sort_by(|(_, first), (_, second)| {
        let by_state = rank(second).cmp(&rank(first));
        by_state.then(second.seconds.total_cmp(&first.seconds))
    });
    let tree = tree.into_iter().map(|(depth, index)| (depth, &sessions[index]));
    tree.chain(others).collect()
}

fn print_rows(rows: &[TreeRow<'_>], idle: &[&Session], has_literals: bool, is_ascii: bool, has_filter: bool) {
    if !rows.is_empty() || idle.is_empty() {
        let header = [
            "ID",
            "CLIENT",
            "USER",
            "DATABASE",
            "STATE",
            "FOR",
            "TRANSACTION",
            "STATEMENT",
        ];
        let cells = Vec::from_iter(rows.iter().map(|row| session_cells(*row, has_literals, is_ascii)));
        let if_empty = if has_filter {
            "no session matches"
        } else {
            "no client is connected"
        };
        print_table(&header, &cells, 5..7, if_empty);
    }
    if !idle.is_empty() {
        output::print_data(&(qd_os::text::escape_line(&idle_summary(idle)) + "\n"));
    }
}

fn is_idle(session: &Session) -> bool {
    session.state_label() == "idle"
}

fn statement_text(session: &Session, has_literals: bool) -> String {
    match session.literal_text.as_ref().filter(|_| has_literals) {
        Some(text) => text.to_string(),
        None => session.statement.display(usize::MAX),
    }
}

pub(crate) fn session_json(session: &Session, pools: &[Pool], has_literals: bool) -> Value {
    let known = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let mut json = json!({
        "id": session.id,
        "user": known(&session.user),
        "database": known(&session.database),
        "client": session.client_name(),
        "application": session.application(),
        "service": session.origin.as_ref().and_then(|origin| origin.service.as_ref()),
        "address": known(&session.client.address),
        "state": session.state_name(),
        "state_text": session.state_label(),
        "wait": known(&session.wait),
        "seconds": session.seconds,
        "transaction_seconds": session.transaction_seconds,
        "statement": known(&statement_text(session, has_literals)),
        "blockers": session.blockers,
        "progress": session.progress,
        "token": EndRequest::from_session(Ending::Terminate, session).token(),
    });
    let is_own = |pool: &&Pool| pool.database == session.database && pool.user == session.user;
    if let Some(pool) = pools.iter().find(is_own) {
        json["pool"] = json!(pool);
    }
    json
}

fn session_cells((depth, session): TreeRow<'_>, has_literals: bool, is_ascii: bool) -> Vec<String> {
    let branch = match depth.min(MAX_INDENT) {
        0 => String::new(),
        depth => "  ".repeat(depth - 1) + if is_ascii { "`- " } else { "\u{2514} " },
    };
    let mut state = session.state_label();
    if let Some(progress) = &session.progress {
        state += &format!(", {}", progress.phase);
        state.extend(progress.fraction.map(|fraction| format!(" {:.0} %", fraction * 100.0)));
    }
    // Without the tree, or for a prepared transaction, only this names the blocker.
    if let Some(blocker) = session.blockers.first().filter(|_| depth == 0) {
        state += &match blocker {
            0 => ", behind a prepared transaction".to_owned(),
            id => format!(", behind {id}"),
        };
    }
    vec![
        format!("{branch}{}", session.id),
        session.client_name().to_owned(),
        text_cell(&session.user),
        text_cell(&session.database),
        state,
        time_text(session.seconds),
        cell(session.transaction_seconds, time_text),
        text_cell(&statement_text(session, has_literals)),
    ]
}

/// Returns a line such as `3 idle: shop 2, receipts 1`.
fn idle_summary(idle: &[&Session]) -> String {
    let mut counts = BTreeMap::new();
    for session in idle {
        *counts.entry(session.client_name()).or_insert(0_usize) += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let parts = Vec::from_iter(
        counts
            .iter()
            .map(|(name, count)| format!("{} {count}", text_cell(name))),
    );
    format!("{} idle: {} (--all lists them)", idle.len(), parts.join(", "))
}

fn pool_table(pools: &[Pool]) -> String {
    let header = [
        "POOL",
        "USER",
        "MODE",
        "CLIENTS",
        "WAITING",
        "SERVERS",
        "FREE",
        "SIZE",
        "LONGEST WAIT",
    ];
    let rows = Vec::from_iter(pools.iter().map(|pool| {
        let paused = if pool.is_paused { " (paused)" } else { "" };
        vec![
            format!("{}{paused}", pool.database),
            text_cell(&pool.user),
            text_cell(&pool.mode),
            pool.active_clients.to_string(),
            pool.waiting_clients.to_string(),
            pool.active_servers.to_string(),
            pool.idle_servers.to_string(),
            cell(pool.size, |size| size.to_string()),
            time_text(pool.wait_seconds),
        ]
    }));
    output::table(&header, &rows, 3..9)
}

#[cfg(test)]
mod tests {
    use qd_database::model::{ClientAddress, Progress};

    use super::*;

    fn client(label: &str) -> Session {
        Session {
            id: 7,
            client: ClientAddress {
                label: label.to_owned(),
                ..ClientAddress::default()
            },
            ..Session::default()
        }
    }

    #[test]
    fn literals_are_printed_only_on_request() {
        let session = Session {
            literal_text: Some("select 'plum'".into()),
            ..client("shop")
        };
        for has_literals in [false, true] {
            let json = session_json(&session, &[], has_literals).to_string();
            let text = session_cells((0, &session), has_literals, false).concat();
            assert_eq!([json.contains("plum"), text.contains("plum")], [has_literals; 2]);
        }
    }

    #[test]
    fn a_user_is_not_called_an_application() {
        for (has_application, expected) in [(false, Value::Null), (true, json!("shop"))] {
            let session = Session {
                user: "shop".to_owned(),
                has_application,
                ..client("shop")
            };
            assert_eq!(session_json(&session, &[], false)["application"], expected);
        }
    }

    #[test]
    fn blockers_come_first_and_idle_sessions_last() {
        let session = |id, is_active, blockers: &[u64]| Session {
            id,
            is_active,
            blockers: blockers.to_vec(),
            wait: if blockers.is_empty() { "" } else { "Lock:tuple" }.to_owned(),
            ..Session::default()
        };
        let sessions = [
            session(1, false, &[]),
            session(2, true, &[]),
            session(3, true, &[4]),
            session(4, false, &[]),
        ];
        let order = Vec::from_iter(
            ordered_rows(&sessions)
                .iter()
                .map(|(depth, session)| (*depth, session.id)),
        );
        assert_eq!(order, [(0, 4), (1, 3), (0, 2), (0, 1)]);
    }

    #[test]
    fn a_waiter_is_indented_or_else_names_its_blocker() {
        let waiter = Session {
            wait: "Lock:relation".to_owned(),
            locked_object: Some("orders".to_owned()),
            blockers: vec![4],
            ..client("shop")
        };
        let [nested, alone] = [2, 0].map(|depth| session_cells((depth, &waiter), false, false));
        assert_eq!([&nested[0], &nested[4]], ["  \u{2514} 7", "waits for orders"]);
        assert_eq!([&alone[0], &alone[4]], ["7", "waits for orders, behind 4"]);
        assert!(session_cells((1, &waiter), false, true).concat().is_ascii());
    }

    #[test]
    fn a_filter_finds_the_waiting_sessions_as_in_the_pane() {
        let waiter = Session {
            is_active: true,
            wait: "Lock:tuple".to_owned(),
            ..client("shop")
        };
        let filter = qd_command::filter::FilterArgs {
            filter: vec!["state:waiting".to_owned()],
            ..Default::default()
        };
        let found = filter.select(vec![client("report"), waiter.clone()], |session| {
            session_json(session, &[], false)
        });
        assert_eq!(found.unwrap(), [waiter]);
    }

    #[test]
    fn the_state_has_the_progress_of_maintenance() {
        let vacuum = Session {
            is_active: true,
            progress: Some(Progress {
                phase: "scanning heap".to_owned(),
                fraction: Some(0.25),
            }),
            ..client("")
        };
        assert_eq!(
            session_cells((0, &vacuum), false, false)[4],
            "active, scanning heap 25 %"
        );
    }

    #[test]
    fn idle_sessions_are_counted_by_client() {
        let sessions = ["receipts", "shop", "shop"].map(client);
        assert_eq!(
            idle_summary(&sessions.each_ref()),
            "3 idle: shop 2, receipts 1 (--all lists them)"
        );
    }
}
