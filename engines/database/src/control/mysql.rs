//! Checks a MySQL or MariaDB session's stamp, and sends the `KILL`.
//!
//! `KILL` takes no condition, so a window remains after the check:
//!
//! - MariaDB's cancel has none, because it names the statement by an ID that is never reused.
//! - MariaDB's terminate follows the check in one compound statement, a few microseconds later.
//! - On MySQL, both follow the check one round trip later. It has compound statements only in stored programs.
//!
//! The ID cannot pass to another session in that time, since that takes a restart, which also ends this connection. But
//! the session can start its next transaction or statement. InnoDB's list of transactions adds to the window: it is
//! refreshed only if nothing has read it for 100 ms, so another monitor can keep it that stale, or longer.

use super::{EndRequest, Ending, POLL_INTERVAL};
use crate::{
    DatabaseError, Result,
    connection::Client,
    model::Product,
    reader::stamps::{MYSQL_TABLES, StampExpressions},
};

/// `ER_NO_SUCH_THREAD`, MariaDB's `ER_NO_SUCH_QUERY`, and `ER_SIGNAL_EXCEPTION` from the compound statement.
const MISMATCH_CODES: [&str; 3] = ["1094", "1957", "1644"];

/// Returns whether the session matched the request and was killed.
pub(super) fn send(client: &mut Client, stamps: &StampExpressions, request: &EndRequest) -> Result<bool> {
    // The caller has just read InnoDB's list.
    std::thread::sleep(POLL_INTERVAL);
    let check = check_statement(stamps, request);
    let kill = if client.server().product == Product::MariaDb {
        compound_statement(&check, request)?
    } else if client.execute_unchecked(&check)?.is_empty() {
        return Ok(false);
    } else {
        match request.ending {
            Ending::Cancel => format!("KILL QUERY {}", request.id),
            Ending::Terminate => format!("KILL CONNECTION {}", request.id),
        }
    };
    match client.execute_unchecked(&kill) {
        Err(error) if MISMATCH_CODES.contains(&error.code()) => Ok(false),
        other => other.map(|_| true),
    }
}

/// Returns the query that has a row only while the session matches.
pub(super) fn check_statement(stamps: &StampExpressions, request: &EndRequest) -> String {
    let mut sql = format!(
        "SELECT id FROM {MYSQL_TABLES} WHERE id = {} AND id <> CONNECTION_ID()",
        request.id
    );
    for (expression, value) in request.conditions(stamps) {
        // A stamp has the user's name. In hexadecimal it needs no escaping, and is compared without a collation.
        sql += &match value {
            Some(text) => format!(" AND CAST({expression} AS BINARY) = X'{}'", hex::encode(text)),
            None => format!(" AND ({expression}) IS NULL"),
        };
    }
    sql
}

pub(super) fn compound_statement(check: &str, request: &EndRequest) -> Result<String> {
    let kill = match request.ending {
        Ending::Terminate => format!("KILL CONNECTION {}", request.id),
        Ending::Cancel => {
            let query_id = request.stamp.statement.as_deref().and_then(|id| id.parse::<u64>().ok());
            format!("KILL QUERY ID {}", query_id.ok_or(DatabaseError::InvalidReply)?)
        }
    };
    Ok(format!(
        "BEGIN NOT ATOMIC IF EXISTS ({check}) THEN {kill}; ELSE SIGNAL SQLSTATE '45000'; END IF; END"
    ))
}
