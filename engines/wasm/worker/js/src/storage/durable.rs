//! The databases of one Worker's Durable Objects.
//!
//! Unlike KV and D1, they have one owner at a time, and a commit is synced to the disk.

use std::{
    fs::{File, TryLockError},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use rusqlite::{
    Connection, ErrorCode,
    hooks::{AuthAction, AuthContext, Authorization},
};

use crate::storage::{
    Budget, Error, QueryResult, Value,
    d1::{self, Failure, ResultMeter},
    file::{self, Format},
    math, sandbox,
    script::Script,
};

/// Databases beyond this number are closed, unless they are in a transaction. Each has three file descriptors.
const MAX_OPEN_DATABASES: usize = 32;
/// The prefix of the runtime's tables, which a Worker's SQL cannot use.
const RESERVED_PREFIX: &[u8] = b"_cf_";
const TRANSACTION_MESSAGE: &str = "To execute a transaction, please use the state.storage.transaction() or \
    state.storage.transactionSync() APIs instead of the SQL BEGIN TRANSACTION or SAVEPOINT statements.";

const OBJECT_FORMAT: Format = Format {
    directory: "",
    application_id: *b"qddo",
    schema: "CREATE TABLE _cf_KV (key TEXT PRIMARY KEY, value BLOB) WITHOUT ROWID;
             CREATE TABLE _cf_METADATA (key TEXT PRIMARY KEY, value) WITHOUT ROWID",
};

const SCHEDULE_FORMAT: Format = Format {
    directory: "",
    application_id: *b"qdal",
    schema: "CREATE TABLE alarms (class TEXT, id TEXT, name TEXT, due REAL, scheduled REAL, attempts INTEGER,
                                  PRIMARY KEY (class, id)) WITHOUT ROWID;
             CREATE INDEX alarms_by_time ON alarms (due)",
};

/// The name of a database in an [`ObjectStore`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectKey {
    /// The storage of one object.
    Object {
        /// The name under which its class is stored.
        class: String,
        /// Its ID.
        id: String,
    },
    /// The times at which to check the objects for alarms.
    Schedule,
}

/// The author and the purpose of SQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// A Worker's own SQL, which runs in the sandbox.
    Worker,
    /// A query of the runtime. It has no rows if the database does not exist.
    Read,
    /// A change by the runtime. If it fails, the transaction is lost, because the Worker may not check the result.
    Write,
}

/// The exclusive owner of a Worker's Durable Object data. Dropping it rolls back open transactions.
pub struct ObjectStore {
    dir: PathBuf,
    /// The most recently used is last.
    open: Vec<(ObjectKey, ObjectDatabase)>,
    lock: File,
}

impl ObjectStore {
    /// Returns the directory of a Worker's objects below the state directory `dir`.
    pub fn directory(dir: &Path, worker: &str) -> PathBuf {
        dir.join("durable").join(file::escape(worker))
    }

    /// Returns the directory of a class below [`ObjectStore::directory`].
    pub fn class_directory(dir: &Path, class: &str) -> PathBuf {
        dir.join(file::escape(class))
    }

    /// Takes over a directory, and creates it if necessary. Returns `None` while it has another owner.
    pub fn try_lock(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join("owner.lock");
        let failed = |error: std::io::Error| Error::Open {
            path: path.clone(),
            reason: error.to_string(),
        };
        qd_os::private::create_dir_all(dir).map_err(failed)?;
        let lock = qd_os::private::options().write(true).create(true).open(&path);
        let lock = lock.map_err(failed)?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(ObjectStore {
                dir: dir.to_owned(),
                open: Vec::new(),
                lock,
            })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }

    /// Runs SQL and returns the result of its last statement, which takes the parameters.
    ///
    /// The first change starts a transaction, which stays open until [`ObjectStore::commit`]. After
    /// [`Error::TransactionLost`], the earlier changes of that transaction are gone too.
    pub fn query(
        &mut self,
        key: &ObjectKey,
        access: Access,
        sql: &str,
        params: &[Value],
        budget: Budget,
    ) -> Result<QueryResult, Error> {
        let database = match self.take(key) {
            Some(database) => database,
            None => match self.connect(key, access, budget) {
                Ok(Some(database)) => database,
                Ok(None) => return Ok(QueryResult::default()),
                Err(error) if access == Access::Write => return Err(Error::TransactionLost(error.to_string())),
                Err(error) => return Err(error),
            },
        };
        let result = database.query(access, sql, params, budget);
        if !matches!(result, Err(Error::TransactionLost(_))) {
            self.open.push((key.clone(), database));
        }
        result
    }

    /// Makes the changes to a database durable, or else rolls them back.
    pub fn commit(&mut self, key: &ObjectKey) -> Result<(), Error> {
        let Some(database) = self.take(key) else { return Ok(()) };
        if !database.connection.is_autocommit() {
            database.run_trusted("COMMIT")?;
        }
        self.open.push((key.clone(), database));
        Ok(())
    }

    /// Closes a database and rolls back its open transaction.
    pub fn close(&mut self, key: &ObjectKey) {
        self.take(key);
    }

    /// Closes all databases, but stays their owner.
    pub fn close_all(&mut self) {
        self.open.clear();
    }

    fn take(&mut self, key: &ObjectKey) -> Option<ObjectDatabase> {
        let index = self.open.iter().rposition(|(open, _)| open == key)?;
        Some(self.open.remove(index).1)
    }

    fn connect(&mut self, key: &ObjectKey, access: Access, budget: Budget) -> Result<Option<ObjectDatabase>, Error> {
        let (dir, name, format) = match key {
            ObjectKey::Object { class, id } => (Self::class_directory(&self.dir, class), id.as_str(), &OBJECT_FORMAT),
            ObjectKey::Schedule => (self.dir.clone(), "alarms", &SCHEDULE_FORMAT),
        };
        let path = dir.join(file::escape(name) + ".sqlite");
        if access == Access::Read && matches!(path.try_exists(), Ok(false)) {
            return Ok(None);
        }
        while self.open.len() >= MAX_OPEN_DATABASES
            && let Some(index) = self.open.iter().position(|(_, open)| open.connection.is_autocommit())
        {
            self.open.remove(index);
        }
        Ok(Some(ObjectDatabase::new(file::open(&dir, name, format)?, budget)?))
    }
}

impl Drop for ObjectStore {
    fn drop(&mut self) {
        self.close_all();
        // Closing the file would not release the lock while a child process that is starting has a copy of it.
        let _ = self.lock.unlock();
    }
}

/// The state that a connection shares with its hooks.
#[derive(Default)]
struct HookState {
    is_trusted: AtomicBool,
    has_denied_transaction: AtomicBool,
    /// SQLite's memory at the start of the query.
    heap: AtomicUsize,
}

struct ObjectDatabase {
    connection: Connection,
    hooks: Arc<HookState>,
}

impl ObjectDatabase {
    fn new(mut connection: Connection, budget: Budget) -> rusqlite::Result<Self> {
        sandbox::configure(&connection)?;
        math::register(&connection)?;
        connection.pragma_update(None, "synchronous", "FULL")?;
        let hooks = Arc::new(HookState::default());
        let state = Arc::clone(&hooks);
        let is_exhausted = move || budget(sandbox::heap_bytes().saturating_sub(state.heap.load(Relaxed)));
        connection.progress_handler(sandbox::INSTRUCTIONS_PER_CHECK, Some(is_exhausted))?;
        let state = Arc::clone(&hooks);
        connection.authorizer(Some(move |context: AuthContext<'_>| match context.action {
            _ if state.is_trusted.load(Relaxed) => Authorization::Allow,
            AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => {
                state.has_denied_transaction.store(true, Relaxed);
                Authorization::Deny
            }
            action if sandbox::is_allowed(&context) && !is_reserved(action) => Authorization::Allow,
            _ => Authorization::Deny,
        }))?;
        Ok(ObjectDatabase { connection, hooks })
    }

    fn run_trusted(&self, sql: &str) -> rusqlite::Result<()> {
        let was_trusted = self.hooks.is_trusted.swap(true, Relaxed);
        let result = self.connection.execute_batch(sql);
        self.hooks.is_trusted.store(was_trusted, Relaxed);
        result
    }

    fn query(&self, access: Access, sql: &str, params: &[Value], budget: Budget) -> Result<QueryResult, Error> {
        self.hooks.is_trusted.store(access != Access::Worker, Relaxed);
        self.hooks.heap.store(sandbox::heap_bytes(), Relaxed);
        let had_transaction = !self.connection.is_autocommit();
        self.statements(access, sql, params, budget).map_err(|failure| {
            let (code, error) = match failure {
                _ if self.hooks.has_denied_transaction.swap(false, Relaxed) => {
                    (None, Error::Sql(TRANSACTION_MESSAGE.to_owned()))
                }
                Failure::Sqlite(error) => (error.sqlite_error_code(), error.into()),
                Failure::Other(error) => (None, error),
            };
            // SQLite rolls back the whole transaction after some errors, and for `ON CONFLICT ROLLBACK`.
            let is_rolled_back = had_transaction && self.connection.is_autocommit();
            if is_rolled_back || (access == Access::Write && code != Some(ErrorCode::TooBig)) {
                Error::TransactionLost(error.to_string())
            } else {
                error
            }
        })
    }

    fn statements(&self, access: Access, sql: &str, params: &[Value], budget: Budget) -> Result<QueryResult, Failure> {
        if sql.contains('\0') {
            return Err(d1::refused("invalid SQL: it contains a NUL byte"));
        }
        let script = Script::parse(sql);
        let (mut batch, mut meter) = (script.statements(&self.connection), ResultMeter { budget, bytes: 0 });
        let (mut last, mut bound) = (None, 0);
        while let Some(mut statement) = batch.prepare_next()? {
            bound = statement.parameter_count();
            // A statement with parameters must be the last, which is checked before it runs.
            if bound > 0 && !matches!(batch.prepare_next(), Ok(None)) {
                return Err(d1::refused(d1::EARLY_PARAMETERS));
            } else if bound > 0 && bound != params.len() {
                return Err(d1::refused(d1::WRONG_COUNT));
            }
            if self.connection.is_autocommit() && (access == Access::Write || !statement.readonly()) {
                self.run_trusted("BEGIN")?;
            }
            let changes = self.connection.total_changes();
            let mut result = d1::query(&mut statement, &params[..bound], &mut meter)?;
            result.meta.changes = self.connection.total_changes() - changes;
            last = Some(result);
        }
        match last {
            None => Err(d1::refused("SQL code did not contain a statement.")),
            Some(_) if bound != params.len() => Err(d1::refused(d1::WRONG_COUNT)),
            Some(result) => Ok(result),
        }
    }
}

/// Returns whether an action concerns a table of the runtime.
fn is_reserved(action: AuthAction<'_>) -> bool {
    use AuthAction::*;
    match action {
        Read { table_name, .. }
        | Insert { table_name }
        | Update { table_name, .. }
        | Delete { table_name }
        | CreateTable { table_name }
        | CreateVtable { table_name, .. }
        | CreateView { view_name: table_name }
        | CreateIndex { table_name, .. }
        | CreateTrigger { table_name, .. }
        | AlterTable { table_name, .. }
        | DropTable { table_name } => table_name
            .as_bytes()
            .get(..RESERVED_PREFIX.len())
            .is_some_and(|prefix| prefix.eq_ignore_ascii_case(RESERVED_PREFIX)),
        _ => false,
    }
}
