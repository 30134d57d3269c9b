//! Reads the Performance Schema's digests, which MariaDB collects only if it is configured to.

use super::counters::CounterSet;
use crate::{Result, connection::Client, row::Row};

/// `ER_DBACCESS_DENIED_ERROR`, `ER_TABLEACCESS_DENIED_ERROR` and `ER_NO_SUCH_TABLE`.
const UNAVAILABLE_CODES: [&str; 3] = ["1044", "1142", "1146"];

const CONSUMERS: &str = "SELECT name FROM performance_schema.setup_consumers \
    WHERE name IN ('global_instrumentation', 'statements_digest') AND enabled = 'YES' AND @@performance_schema";

/// The row without a digest counts the statements for which the table had no capacity.
const COUNTERS: &str = "SELECT digest AS id, schema_name AS db, first_seen AS since, count_star AS calls, \
    sum_timer_wait / 1e12 AS seconds, sum_rows_sent + 0e0 + sum_rows_affected AS `rows` \
    FROM performance_schema.events_statements_summary_by_digest ORDER BY sum_timer_wait DESC LIMIT 10000";

const TEXTS: &str = "SELECT digest AS id, LEFT(digest_text, 2048) AS query \
    FROM performance_schema.events_statements_summary_by_digest WHERE FIND_IN_SET(digest, $1) LIMIT 10000";

/// Returns the counters, unless the server does not collect them or this login may not read them.
pub(super) fn counters(client: &mut Client) -> Result<Option<CounterSet>> {
    let rows = client.query(CONSUMERS).and_then(|enabled| {
        let is_collecting = enabled.len() == 2;
        is_collecting.then(|| client.query(COUNTERS)).transpose()
    });
    match rows {
        Err(error) if UNAVAILABLE_CODES.contains(&error.code()) => Ok(None),
        // A restart empties the table, which `since` shows.
        other => Ok(other?.map(|rows| CounterSet::from_rows("", &rows))),
    }
}

/// Returns `id` and `query` of these statements.
pub(super) fn texts(client: &mut Client, digests: &[&str]) -> Result<Vec<Row>> {
    client.query_with(TEXTS, &[&digests.join(",")])
}
