//! Creation and opening of the SQLite files.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rusqlite::{Connection, ErrorCode, OpenFlags, TransactionBehavior};

use crate::storage::Error;

/// How long a writer waits for another.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
const BUSY_RETRY_INTERVAL: Duration = Duration::from_millis(10);
const FORMAT_VERSION: i32 = 1;

/// Closing any descriptor of a file releases all of the process's locks on it, including SQLite's. So no thread may
/// open a database while another still has the descriptor with which it created the file.
static CREATION: Mutex<()> = Mutex::new(());

/// A kind of file.
pub(crate) struct Format {
    pub(crate) directory: &'static str,
    pub(crate) application_id: [u8; 4],
    /// The statements that initialise a new file.
    pub(crate) schema: &'static str,
}

/// Returns a name that is safe as one component of a path.
pub(crate) fn escape(id: &str) -> String {
    String::from_iter(id.bytes().map(|byte| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    }))
}

/// Opens the file for `id`, and creates it if necessary.
pub(crate) fn open(dir: &Path, id: &str, format: &Format) -> Result<Connection, Error> {
    // The leading `./` keeps SQLite from reading a relative path as a `file:` URI.
    let dir = Path::new(".").join(dir).join(format.directory);
    let path = dir.join(escape(id) + ".sqlite");
    let failed = |reason: String| Error::Open {
        path: path.clone(),
        reason,
    };
    create(&dir, &path).map_err(|error| failed(error.to_string()))?;
    let start = Instant::now();
    let (connection, application_id, version) = loop {
        match connect(&path, format) {
            // SQLite does not wait for the lock that the switch to WAL mode needs.
            Err(error) if is_busy(&error) && start.elapsed() < BUSY_TIMEOUT => std::thread::sleep(BUSY_RETRY_INTERVAL),
            result => break result.map_err(|error| failed(error.to_string()))?,
        }
    };
    if application_id.to_be_bytes() != format.application_id {
        return Err(failed("the file was created by another program".to_owned()));
    }
    if version != FORMAT_VERSION {
        return Err(failed(format!(
            "unsupported format version {version}: expected {FORMAT_VERSION}"
        )));
    }
    Ok(connection)
}

pub(crate) fn is_busy(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy)
}

/// Creates a private empty file. SQLite gives the WAL the same mode.
fn create(dir: &Path, path: &Path) -> io::Result<()> {
    qd_os::private::create_dir_all(dir)?;
    let _guard = CREATION.lock();
    match qd_os::private::options().write(true).create_new(true).open(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Returns a connection with the file's application ID and format version. Only an empty database is modified.
fn connect(path: &Path, format: &Format) -> rusqlite::Result<(Connection, i32, i32)> {
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut connection = Connection::open_with_flags(path, flags)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    let pragma = |connection: &Connection, name| connection.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
    let is_empty =
        |db: &Connection| pragma(db, "application_id").and_then(|id| Ok(id == 0 && pragma(db, "schema_version")? == 0));
    if is_empty(&connection)? {
        connection.pragma_update(None, "journal_mode", "wal")?;
        let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        if is_empty(&transaction)? {
            transaction.pragma_update(None, "application_id", i32::from_be_bytes(format.application_id))?;
            transaction.pragma_update(None, "user_version", FORMAT_VERSION)?;
            transaction.execute_batch(format.schema)?;
        }
        transaction.commit()?;
    }
    connection.execute_batch("PRAGMA synchronous = NORMAL; PRAGMA journal_size_limit = 8388608")?;
    let (application_id, version) = (
        pragma(&connection, "application_id")?,
        pragma(&connection, "user_version")?,
    );
    Ok((connection, application_id, version))
}
