//! The lines that are shown before a session's work is ended.

use super::{Ending, waiters};
use crate::{
    model::Session,
    row::{duration, quoted},
};

const MAX_STATEMENT_CHARS: usize = 300;

/// Returns the session's client, state and statement, and the effect of ending it. The lines have no literals.
pub fn describe(ending: Ending, session: &Session, all: &[Session]) -> Vec<String> {
    let mut lines = vec![
        format!("Client: {}", client(session)),
        format!("State: {} for {}", session.state_label(), duration(session.seconds)),
    ];
    if !session.statement.is_empty() {
        let label = if session.is_active {
            "Statement"
        } else {
            "Last statement"
        };
        lines.push(format!("{label}: {}", session.statement.display(MAX_STATEMENT_CHARS)));
    }
    lines.extend(match waiters(session.id, all).len() {
        0 => None,
        1 => Some("1 session waits behind it.".to_owned()),
        count => Some(format!("{count} sessions wait behind it.")),
    });
    lines.push(effect(ending, session));
    lines
}

fn client(session: &Session) -> String {
    let name = session
        .origin
        .as_ref()
        .map_or(&session.client.label, |origin| &origin.name);
    let parts = [("", name), ("user ", &session.user), ("database ", &session.database)];
    let known = parts.into_iter().filter(|(_, value)| !value.is_empty());
    match Vec::from_iter(known.map(|(label, value)| format!("{label}{}", quoted(value)))).join(", ") {
        text if text.is_empty() => "the server itself".to_owned(),
        text => text,
    }
}

fn effect(ending: Ending, session: &Session) -> String {
    if session.waits_for_standby() {
        let action = match ending {
            Ending::Cancel => "Its wait ends.",
            Ending::Terminate => "Its connection is closed.",
        };
        return format!(
            "{action} It has already committed, so nothing is rolled back. The standby may lack that commit."
        );
    }
    if ending == Ending::Cancel {
        // Only PostgreSQL has backends. MySQL rolls back just the statement.
        let may_lose_writes = session.client.backend.is_some() && session.has_written != Some(false);
        let loss = if may_lose_writes {
            " Inside BEGIN, the transaction's earlier writes are lost too, unless a savepoint keeps them."
        } else {
            ""
        };
        return format!(
            "The statement fails and is rolled back.{loss} The client stays connected, and its transaction may keep \
             its locks."
        );
    }
    let Some(seconds) = session.transaction_seconds else {
        let rest = if session.is_active {
            "Its statement fails."
        } else {
            "No open transaction is visible."
        };
        return format!("Its connection is closed. {rest}");
    };
    let loss = match (session.rows_modified, session.has_written) {
        (Some(1), _) => ", which undoes 1 changed row".to_owned(),
        (Some(rows @ 2..), _) => format!(", which undoes {rows} changed rows"),
        (None, Some(true)) => ", which undoes all that it has written".to_owned(),
        (Some(0), _) | (None, Some(false)) => "; it has changed no rows so far".to_owned(),
        (None, None) => ", with any changes that it has made".to_owned(),
    };
    format!(
        "Its connection is closed, and its transaction of {} is rolled back{loss}.",
        duration(seconds)
    )
}

#[cfg(test)]
mod tests {
    use qd_inspect::sql::Dialect;

    use super::*;
    use crate::{model::Origin, statement::Statement};

    #[test]
    fn the_question_names_the_client_the_waiters_and_the_loss_without_literals() {
        let sql = "update orders set note = 'plum4711'";
        let blocker = Session {
            id: 1,
            user: "app".to_owned(),
            database: "shop".to_owned(),
            origin: Some(Origin {
                name: "report".to_owned(),
                ..Origin::default()
            }),
            statement: Statement::new(sql, Dialect::Postgres),
            literal_text: Some(sql.to_owned()),
            seconds: 60.0,
            transaction_seconds: Some(360.0),
            rows_modified: Some(12),
            ..Session::default()
        };
        let waiter = |id, blocker| Session {
            id,
            blockers: vec![blocker],
            ..Session::default()
        };
        assert_eq!(
            describe(Ending::Terminate, &blocker, &[waiter(2, 1), waiter(3, 2)]),
            [
                "Client: report, user app, database shop",
                "State: idle in transaction for 1m",
                "Last statement: update orders set note = ?",
                "2 sessions wait behind it.",
                "Its connection is closed, and its transaction of 6m is rolled back, which undoes 12 changed rows.",
            ]
        );
    }

    #[test]
    fn unknown_changes_are_not_called_none() {
        let loss = |has_written| {
            let session = Session {
                transaction_seconds: Some(5.0),
                has_written,
                ..Session::default()
            };
            effect(Ending::Terminate, &session)
        };
        assert!(loss(None).ends_with("with any changes that it has made."));
        assert!(loss(Some(false)).ends_with("it has changed no rows so far."));
        assert!(loss(Some(true)).ends_with("undoes all that it has written."));
    }

    #[test]
    fn a_commit_stays_and_a_cancel_loses_earlier_writes_only_on_postgres() {
        let mut session = Session {
            is_active: true,
            transaction_seconds: Some(5.0),
            has_written: Some(true),
            ..Session::default()
        };
        assert!(!effect(Ending::Cancel, &session).contains("earlier writes"));
        session.client.backend = Some(7);
        assert!(effect(Ending::Cancel, &session).contains("earlier writes are lost"));
        "IPC:SyncRep".clone_into(&mut session.wait);
        for ending in [Ending::Cancel, Ending::Terminate] {
            assert!(effect(ending, &session).contains("nothing is rolled back"));
        }
    }
}
