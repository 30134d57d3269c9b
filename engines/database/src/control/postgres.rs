//! Signals a PostgreSQL backend in the statement that checks its stamp.

use super::{EndRequest, Ending};
use crate::{DatabaseError, Result, connection::Client, reader::stamps::StampExpressions};

/// Returns whether the backend matched the request and was signalled.
pub(super) fn send(client: &mut Client, stamps: &StampExpressions, request: &EndRequest) -> Result<bool> {
    let rows = client.execute_unchecked(&statement(stamps, request)?)?;
    Ok(rows.iter().any(|row| row.is_on("signalled")))
}

/// The function is in the select list, which is evaluated only for a row that has passed all conditions. As one more
/// condition it could be evaluated first, and for every backend.
pub(super) fn statement(stamps: &StampExpressions, request: &EndRequest) -> Result<String> {
    let function = match request.ending {
        Ending::Cancel => "pg_cancel_backend",
        Ending::Terminate => "pg_terminate_backend",
    };
    let mut sql = format!(
        "SELECT {function}(pid) AS signalled FROM pg_stat_activity WHERE pid = {} AND pid <> pg_backend_pid()",
        request.id
    );
    for (expression, value) in request.conditions(stamps) {
        // The stamps are numbers, so no text of a token or a reply becomes part of the statement.
        sql += &match value.map(str::parse::<i64>) {
            Some(Ok(microseconds)) => format!(" AND ({expression}) = '{microseconds}'"),
            Some(Err(_)) => return Err(DatabaseError::InvalidReply),
            None => format!(" AND ({expression}) IS NULL"),
        };
    }
    Ok(sql)
}
