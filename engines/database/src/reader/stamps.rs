//! The SQL expressions that compute a [`SessionStamp`](crate::model::SessionStamp).
//!
//! Each gives text or NULL, and none depends on the session's time zone or date style. The statement that ends a
//! session compares the same expressions.

/// The expressions of one kind of server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StampExpressions {
    /// Identifies the session among those that have had its ID.
    pub session: &'static str,
    /// Identifies its open transaction. It is NULL without one.
    pub transaction: &'static str,
    /// Identifies its running statement. It is NULL without one.
    pub statement: &'static str,
}

macro_rules! postgres_stamp {
    (session) => {
        "(date_part('epoch', backend_start) * 1e6)::bigint::text"
    };
    (transaction) => {
        "(date_part('epoch', xact_start) * 1e6)::bigint::text"
    };
    (statement) => {
        "CASE WHEN state IN ('active', 'fastpath function call') \
         THEN (date_part('epoch', query_start) * 1e6)::bigint::text END"
    };
}

macro_rules! mysql_stamp {
    // Connection IDs are unique only until the server restarts.
    (session) => {
        "CONCAT(@qd_server, '/', host, '/', user)"
    };
    // The start counts whole seconds, and the ID is not unique before the first write.
    (transaction) => {
        "CONCAT(trx_started, '/', trx_id)"
    };
    (query_id) => {
        "IF(command = 'Sleep', NULL, CONCAT(query_id))"
    };
    (start) => {
        "IF(command = 'Sleep', NULL, CONCAT(UNIX_TIMESTAMP() - time))"
    };
}

pub(super) use mysql_stamp;
pub(super) use postgres_stamp;

/// Microseconds since the epoch, from the columns of `pg_stat_activity`.
pub const POSTGRES: StampExpressions = StampExpressions {
    session: postgres_stamp!(session),
    transaction: postgres_stamp!(transaction),
    statement: postgres_stamp!(statement),
};

/// The tables whose columns the expressions for MySQL and MariaDB use.
///
/// Those work only on a [`Reader`](super::Reader)'s connection, where `@qd_server` has the server's ID and start.
/// InnoDB refreshes its table only if that has not been read for 100 ms.
pub const MYSQL_TABLES: &str =
    "information_schema.PROCESSLIST LEFT JOIN information_schema.INNODB_TRX ON trx_mysql_thread_id = id";

/// MariaDB's. The statement's stamp is the ID that `KILL QUERY ID` takes.
pub const MARIADB: StampExpressions = StampExpressions {
    session: mysql_stamp!(session),
    transaction: mysql_stamp!(transaction),
    statement: mysql_stamp!(query_id),
};

/// MySQL's, with the statement's event in the Performance Schema.
pub const MYSQL: StampExpressions = StampExpressions {
    statement: "(SELECT CONCAT(MAX(event_id)) FROM performance_schema.events_statements_current \
        JOIN performance_schema.threads USING (thread_id) \
        WHERE processlist_id = id AND nesting_event_level = 0 AND end_event_id IS NULL)",
    ..MARIADB
};

/// MySQL's for a login that cannot read statement events, with the second in which the statement started.
///
/// That is rarely off by one, so that an unchanged statement appears to have changed.
pub const MYSQL_WITHOUT_EVENTS: StampExpressions = StampExpressions {
    statement: mysql_stamp!(start),
    ..MARIADB
};
