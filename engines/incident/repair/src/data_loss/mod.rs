//! Judges whether a restart loses data, by comparing the running server with what it would start from.

mod declared;
mod redis_config;
mod redis_rules;
mod runtime_change;
mod store;

use std::fmt;

use qd_core::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::store::Store;
use crate::{
    CommandLine, ManagedService, Plan, Verb,
    helper::{self, Request},
};

/// The data that a restart loses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Amount {
    /// All keys, with the memory that they take.
    Keys(u64, Bytes),
    /// The writes since the last snapshot.
    Changes(u64),
    /// The part of the data that exceeds a limit.
    Memory(Bytes),
    /// The catalogue's words, such as `all its keys`, if the data cannot be counted.
    Described(String),
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys(1, _) => write!(f, "its one key"),
            Self::Keys(count, memory) => write!(f, "all its {count} keys ({memory})"),
            Self::Changes(1) => write!(f, "its last write"),
            Self::Changes(count) => write!(f, "its last {count} writes"),
            Self::Memory(memory) => write!(f, "about {memory} of keys"),
            Self::Described(words) => f.write_str(words),
        }
    }
}

/// The reason for a loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Cause {
    /// The program never stores its data.
    #[error("it keeps that only in memory")]
    InMemory,
    /// The server has been changed while it ran.
    #[error("its configuration files do not have them")]
    NotInFiles,
    /// The server has this setting.
    #[error("with `{0}`, it stores nothing on disk when it stops")]
    NotStored(String),
    /// Redis ignores its snapshot once the append-only file is turned on.
    #[error("with `appendonly yes` it starts from an append-only file, and the running server writes none")]
    NoAppendOnlyFile,
    /// The file that the server writes is gone from its directory.
    #[error("{0} has been deleted")]
    Deleted(String),
    /// The configuration names another file than the server writes.
    #[error("it writes {current}, but would start from {next}")]
    OtherFile {
        /// The path that the running server writes.
        current: String,
        /// The path in the configuration.
        next: String,
    },
    /// Its last write to the disk has failed.
    #[error("it cannot write {0}")]
    WriteFails(String),
    /// The configuration makes it a replica of this server.
    #[error("it would copy the data of {0} over its own")]
    BecomesReplica(String),
    /// The configuration has a lower limit on memory.
    #[error("it would evict keys down to the `maxmemory` of {0}")]
    Evicts(Bytes),
    /// The configuration has fewer databases than the data.
    #[error("it has keys in database {0}, and would not start with fewer `databases`")]
    TooFewDatabases(u64),
    /// The container is replaced, and this directory with it.
    #[error("the container is replaced, and {0} is in no volume that lasts")]
    NoVolume(String),
}

/// A change to the running server that makes its restart lose nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remedy {
    /// Redis writes an append-only file.
    WriteAppendOnlyFile,
    /// Redis writes its append-only file anew.
    RewriteAppendOnlyFile,
    /// Redis writes a snapshot, and another when it stops.
    WriteSnapshot,
}

impl Remedy {
    /// Returns the commands that are sent to the server.
    #[must_use]
    pub fn commands(self) -> &'static [&'static [&'static str]] {
        match self {
            Self::WriteAppendOnlyFile => &[&["CONFIG", "SET", "appendonly", "yes"]],
            Self::RewriteAppendOnlyFile => &[&["BGREWRITEAOF"]],
            // Any save point makes it save at its shutdown too, with the writes that follow this snapshot.
            Self::WriteSnapshot => &[&["CONFIG", "SET", "save", "3600 1"], &["BGSAVE", "SCHEDULE"]],
        }
    }
}

/// Data that a restart would lose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// How much is lost.
    pub amount: Amount,
    /// Why it is lost.
    pub cause: Cause,
    /// The safe way, if qd can take it.
    pub remedy: Option<Remedy>,
}

/// The effect of a restart on a server's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataReport {
    /// The loss that was found.
    pub loss: Option<Loss>,
    /// The reason why the server or its configuration could not be read. A loss may then have been missed.
    pub unknown: Option<String>,
    /// The names of the settings that the running server has and its configuration lacks.
    pub dropped_settings: Vec<String>,
}

/// The reason why a remedy has not worked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("cannot save its data: {0}")]
pub struct SaveError(String);

/// A check of what a restart does to a server's data.
pub struct DataCheck {
    /// The result.
    pub report: DataReport,
    store: Option<Store>,
    /// The helper under sudo, if this user could not read the server.
    root_command: Option<CommandLine>,
}

impl ManagedService {
    /// Checks what a plan does to its data. `announce` is called before sudo may ask for a password.
    pub fn check_data(&self, plan: &Plan, announce: impl Fn(&CommandLine)) -> DataCheck {
        let mut check = DataCheck {
            report: DataReport::default(),
            store: None,
            root_command: None,
        };
        let change = self.program().and_then(|program| program.runtime_change.as_ref());
        if let Some(loss) = change.and_then(|change| runtime_change::find_loss(self, change, plan.verb, &announce)) {
            check.report.loss = Some(loss);
            return check;
        }
        // A service that is down has lost its data already.
        let is_stopped_by_plan = plan.verb == Verb::Restart && self.service.main().is_some();
        let Some(program) = self.program().filter(|_| is_stopped_by_plan) else {
            return check;
        };
        let Some(store) = Store::from_service(self, program, plan) else {
            check.report = program
                .volatile
                .iter()
                .map(|data| declared::judge(self, data))
                .next()
                .unwrap_or_default();
            return check;
        };
        check.report = store.judge();
        if check.report.unknown.is_some() && store.needs_root() {
            let command = helper::command(&self.machine.executable, true);
            announce(&command);
            if let Ok(report) = helper::call(&command, &Request::JudgeLoss(store.clone()), None) {
                check.report = report;
                check.root_command = Some(command);
            }
        }
        check.store = Some(store);
        check
    }
}

impl DataCheck {
    /// Applies the remedy, and waits until a new check finds no loss.
    pub fn save(&self) -> Result<(), SaveError> {
        let unsupported = || SaveError("qd knows no way for this program".to_owned());
        let store = self.store.as_ref().ok_or_else(unsupported)?;
        match &self.root_command {
            None => store.save(),
            Some(command) => helper::call(command, &Request::Save(store.clone()), None)
                .unwrap_or_else(|error| Err(SaveError(error.to_string()))),
        }
    }
}
