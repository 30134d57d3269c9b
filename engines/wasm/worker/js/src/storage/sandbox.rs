//! The restrictions on a user's SQL: D1's limits, the permitted statements, and the budget.

use std::sync::{Arc, OnceLock};

use rusqlite::{
    Connection,
    config::DbConfig,
    hooks::{AuthAction, AuthContext, Authorization, TransactionOperation},
    limits::Limit,
};

use crate::storage::Error;

const LIMITS: [(Limit, i32); 9] = [
    (Limit::SQLITE_LIMIT_LENGTH, 2_200_000),
    (Limit::SQLITE_LIMIT_SQL_LENGTH, 100_000),
    (Limit::SQLITE_LIMIT_COLUMN, 100),
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 100),
    (Limit::SQLITE_LIMIT_VDBE_OP, 250_000),
    (Limit::SQLITE_LIMIT_ATTACHED, 0),
    (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 50),
    (Limit::SQLITE_LIMIT_VARIABLE_NUMBER, 100),
    (Limit::SQLITE_LIMIT_TRIGGER_DEPTH, 10),
];

/// D1's 10 GB, in pages of 4 KiB.
const MAX_PAGES: i64 = 10_000_000_000 / 4096;

/// The limit for all connections of the process, as in the log viewer. SQLite checks a [`Budget`] only in loops, so
/// this is what stops a statement that builds thousands of large values without one.
const MAX_HEAP_BYTES: i64 = 1 << 30;

pub(crate) const INSTRUCTIONS_PER_CHECK: i32 = 1000;

const PRAGMAS: &str = "case_sensitive_like defer_foreign_keys foreign_key_check foreign_key_list foreign_keys \
    ignore_check_constraints index_info index_list index_xinfo legacy_alter_table optimize quick_check \
    recursive_triggers reverse_unordered_selects table_info table_list table_xinfo";

/// FTS5, R*Tree and the statistics of a query need these.
const READ_ONLY_PRAGMAS: &str = "data_version page_count page_size schema_version";

const TRANSACTION_MESSAGE: &str =
    "BEGIN, COMMIT, ROLLBACK and SAVEPOINT are unsupported: use batch() for a transaction";

/// A check that stops a transaction by returning true, because the caller is out of CPU time or memory.
///
/// It is called often on the calling thread, with the bytes of the results so far or of SQLite's working memory.
pub type Budget = fn(bytes: usize) -> bool;

/// The author of the SQL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Worker,
    /// A file or command. As in wrangler, the `BEGIN` and `COMMIT` of a dump are ignored.
    Script,
}

#[derive(Clone, Copy)]
enum Violation {
    Budget,
    Transaction,
}

/// Applies the limits that last for the life of a connection.
pub(crate) fn configure(connection: &Connection) -> rusqlite::Result<()> {
    for (limit, value) in LIMITS {
        connection.set_limit(limit, value)?;
    }
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    connection.pragma_update(None, "foreign_keys", true)?;
    connection.pragma_update(None, "max_page_count", MAX_PAGES)?;
    connection.pragma_update(None, "hard_heap_limit", MAX_HEAP_BYTES)
}

/// A connection that runs a user's SQL until it is dropped.
pub(crate) struct Sandbox<'a> {
    pub(crate) connection: &'a mut Connection,
    violation: Arc<OnceLock<Violation>>,
}

impl<'a> Sandbox<'a> {
    pub(crate) fn enter(connection: &'a mut Connection, source: Source, budget: Budget) -> rusqlite::Result<Self> {
        let (sandbox, heap) = (
            Sandbox {
                connection,
                violation: Arc::default(),
            },
            heap_bytes(),
        );
        let violation = Arc::clone(&sandbox.violation);
        let is_exhausted = move || {
            let is_over = budget(heap_bytes().saturating_sub(heap));
            if is_over {
                violation.get_or_init(|| Violation::Budget);
            }
            is_over
        };
        sandbox
            .connection
            .progress_handler(INSTRUCTIONS_PER_CHECK, Some(is_exhausted))?;
        let violation = Arc::clone(&sandbox.violation);
        sandbox
            .connection
            .authorizer(Some(move |context: AuthContext<'_>| match context.action {
                // `COMMIT` is the unknown operation.
                AuthAction::Transaction {
                    operation: TransactionOperation::Begin | TransactionOperation::Unknown,
                } if source == Source::Script => Authorization::Ignore,
                AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => {
                    violation.get_or_init(|| Violation::Transaction);
                    Authorization::Deny
                }
                _ if is_allowed(&context) => Authorization::Allow,
                _ => Authorization::Deny,
            }))?;
        Ok(sandbox)
    }

    /// Returns the value of a read-only pragma.
    pub(crate) fn pragma(&self, name: &str) -> rusqlite::Result<i64> {
        self.connection.pragma_query_value(None, name, |row| row.get(0))
    }

    /// Returns the reason for which the sandbox stopped a statement.
    pub(crate) fn violation(&self) -> Option<Error> {
        Some(match self.violation.get()? {
            Violation::Budget => Error::OverBudget,
            Violation::Transaction => Error::Sql(TRANSACTION_MESSAGE.to_owned()),
        })
    }
}

impl Drop for Sandbox<'_> {
    fn drop(&mut self) {
        // These fail only for a borrowed handle.
        let _ = self.connection.progress_handler(0, None::<fn() -> bool>);
        let _ = self.connection.authorizer(None::<fn(AuthContext<'_>) -> Authorization>);
    }
}

pub(crate) fn is_allowed(context: &AuthContext<'_>) -> bool {
    use AuthAction::*;
    let is_in = |list: &str, name: &str| list.split(' ').any(|item| item.eq_ignore_ascii_case(name));
    match context.action {
        Pragma {
            pragma_name,
            pragma_value,
        } => is_in(PRAGMAS, pragma_name) || (pragma_value.is_none() && is_in(READ_ONLY_PRAGMAS, pragma_name)),
        Function { function_name } => !is_in("load_extension fts3_tokenizer", function_name),
        // `ALTER TABLE` reads and updates the schema of temporary tables too.
        Read { .. } | Update { .. } | Select | Recursive => true,
        _ if context.database_name == Some("temp") => false,
        CreateVtable { module_name, .. } => is_in("fts5 fts5vocab rtree rtree_i32", module_name),
        Insert { .. } | Delete { .. } | AlterTable { .. } | Reindex { .. } | Analyze { .. } => true,
        CreateIndex { .. } | CreateTable { .. } | CreateTrigger { .. } | CreateView { .. } => true,
        DropIndex { .. } | DropTable { .. } | DropTrigger { .. } | DropView { .. } | DropVtable { .. } => true,
        _ => false,
    }
}

/// Returns the memory of all connections, because SQLite has no figure for one.
#[allow(unsafe_code)]
pub(crate) fn heap_bytes() -> usize {
    // SAFETY: The function has no arguments and reads a counter under SQLite's own mutex, which no hook holds.
    unsafe { rusqlite::ffi::sqlite3_memory_used() }.try_into().unwrap_or(0)
}
