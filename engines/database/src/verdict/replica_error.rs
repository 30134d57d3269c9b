//! Finds the table, key and log position in the error that has stopped a MySQL replica.
//!
//! The message quotes rows and statements without escaping them. Each pattern is therefore anchored where only the
//! server writes, or must match exactly once.

use crate::row::{Row, quoted};

const DUPLICATE_ENTRY: &str = "1062";
/// The start of the message of a replica with parallel workers, which lacks the worker's own error.
pub(crate) const COORDINATOR_PREFIX: &str = "Coordinator stopped because there were error(s) in the worker(s). \
    The most recent failure being: ";

/// Returns the parts that are known, as in `table shop.t, key PRIMARY, event ending at binlog.000001:1745`.
pub(crate) fn locate_sql_error(source: &Row) -> Option<String> {
    let message = source.text("last_sql_error");
    let (worker_position, error) = split_worker(message.strip_prefix(COORDINATOR_PREFIX).unwrap_or(message));
    let table = table(error);
    // Only the error of a row event ends with the server's own words.
    let position = worker_position.or_else(|| position(table.and(error.rsplit_once("; the event's "))?.1));
    let key = key(error).filter(|_| source.text("last_sql_errno") == DUPLICATE_ENTRY);
    let parts = [
        table.map(|name| format!("table {}", quoted(name))),
        key.map(|name| format!("key {}", quoted(name))),
        position.map(|position| format!("event ending at {position}")),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn plain_name(text: &str) -> Option<&str> {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "_$.-".contains(c));
    (is_plain && !text.is_empty()).then_some(text)
}

/// Splits `Worker 1 failed executing transaction 'GTID' at POSITION; ERROR` into its last two parts.
fn split_worker(message: &str) -> (Option<String>, &str) {
    let Some((_, rest)) = message
        .strip_prefix("Worker ")
        .and_then(|rest| rest.split_once("' at "))
    else {
        return (None, message);
    };
    let (place, error) = rest.split_once("; ").unwrap_or((rest, ""));
    (place.split(". ").next().and_then(position), error)
}

/// Parses `source log FILE, end_log_pos N`.
fn position(text: &str) -> Option<String> {
    let rest = text.strip_prefix("source log ").or(text.strip_prefix("master log "))?;
    let (file, offset) = rest.split_once(", end_log_pos ")?;
    Some(format!("{}:{}", quoted(plain_name(file)?), offset.parse::<u64>().ok()?))
}

fn table(error: &str) -> Option<&str> {
    let (event, rest) = error
        .strip_prefix("Could not execute ")?
        .split_once(" event on table ")?;
    plain_name(event).and(plain_name(rest.split_once(';')?.0))
}

fn key(error: &str) -> Option<&str> {
    let [_, rest] = Vec::from_iter(error.split("' for key '"))[..] else {
        return None;
    };
    plain_name(rest.split_once('\'')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARIADB: &str = "Could not execute Write_rows_v1 event on table shop.t; Duplicate entry 'plum' for key \
        'PRIMARY', Error_code: 1062; handler error HA_ERR_FOUND_DUPP_KEY; the event's master log binlog.000001, \
        end_log_pos 1745";
    const WORKER: &str =
        "Worker 1 failed executing transaction 'ANONYMOUS' at source log binlog.000001, end_log_pos 2091";

    fn locate(message: &str) -> String {
        locate_sql_error(&Row::from_iter([
            ("last_sql_errno", "1062"),
            ("last_sql_error", message),
        ]))
        .unwrap_or_default()
    }

    #[test]
    fn real_messages_give_the_table_key_and_position() {
        assert_eq!(
            locate(MARIADB),
            "table shop.t, key PRIMARY, event ending at binlog.000001:1745"
        );
        assert_eq!(
            locate(&format!(
                "{COORDINATOR_PREFIX}{WORKER}. See error log and/or performance_schema"
            )),
            "event ending at binlog.000001:2091"
        );
        let error = "Could not execute Write_rows event on table shop.t; Duplicate entry '1' for key 't.PRIMARY', \
            Error_code: 1062; handler error HA_ERR_FOUND_DUPP_KEY; the event's source log binlog.000001, end_log_pos 2091";
        assert_eq!(
            locate(&format!("{WORKER}; {error}")),
            "table shop.t, key t.PRIMARY, event ending at binlog.000001:2091"
        );
    }

    #[test]
    fn a_value_that_imitates_the_message_is_not_shown() {
        let value = "' for key 'plum' event on table plum; the event's master log plum, end_log_pos 7";
        assert_eq!(
            locate(&MARIADB.replace("plum", value)),
            "table shop.t, event ending at binlog.000001:1745"
        );
        assert_eq!(
            locate(&format!(
                "Error 'Duplicate entry '1' for key 'a'' on query. Query: '{value}"
            )),
            ""
        );
    }
}
