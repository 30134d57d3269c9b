//! Commands to a cluster, and their responses.

use qd_core::{Receiver, Timestamp};
use qd_kv_model::{NodeId, RegionId};

use crate::{Action, Verb, Writes};

/// One of a cluster's two separate key spaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Keyspace {
    /// Transactional keys, which have versions. All etcd keys are in this space.
    #[default]
    Versioned,
    /// Raw keys.
    Raw,
}

/// A request to a cluster. Each variant names its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Lists a page of keys and folders: [`Answer::Page`].
    List(List),
    /// Reads a key with its whole value: [`Answer::Entry`].
    Get {
        /// The key space.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// The revision or timestamp to read at (default: the latest).
        at: Option<u64>,
    },
    /// Lists a key's versions, newest first: [`Answer::History`].
    History {
        /// The key space.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// The maximum number of versions.
        limit: usize,
    },
    /// Writes a key if it matches `expect`: [`Answer::Written`], or [`CommandError::Changed`].
    Put {
        /// The key space.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// Its new value.
        value: Vec<u8>,
        /// The precondition.
        expect: Expect,
    },
    /// Deletes a key if it matches `expect`: [`Answer::Written`], or [`CommandError::Changed`].
    Delete {
        /// The key space.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// The precondition.
        expect: Expect,
    },
    /// Subscribes to changes under a prefix: [`Answer::Watching`].
    Watch {
        /// The key space.
        space: Keyspace,
        /// The key prefix.
        prefix: Vec<u8>,
    },
    /// Reads the tail of a replica's Raft log, oldest first: [`Answer::Log`].
    Log {
        /// The replica's node.
        node: NodeId,
        /// The region.
        region: RegionId,
        /// The maximum number of entries.
        limit: usize,
    },
    /// Runs an administrative action: [`Answer::Done`].
    Act(Action),
    /// Enables or disables writes in this pane: [`Answer::Done`].
    AllowWrites(Writes),
}

impl Command {
    /// Returns the command's kind, or `None` if it is always allowed.
    pub const fn verb(&self) -> Option<Verb> {
        Some(match self {
            Self::List(_) => Verb::List,
            Self::Get { .. } => Verb::Get,
            Self::History { .. } => Verb::History,
            Self::Put { .. } => Verb::Put,
            Self::Delete { .. } => Verb::Delete,
            Self::Watch { .. } => Verb::Watch,
            Self::Log { .. } => Verb::Log,
            Self::Act(action) => action.verb(),
            Self::AllowWrites(_) => return None,
        })
    }
}

/// A request for one page of keys. [`Listing`](crate::Listing) implements it on top of range scans.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct List {
    /// The key space.
    pub space: Keyspace,
    /// The key prefix.
    pub prefix: Vec<u8>,
    /// Groups keys into folders at the first occurrence of this byte after the prefix.
    pub delimiter: Option<u8>,
    /// The first key to include: empty for the first page, then [`Page::next`].
    pub from: Vec<u8>,
    /// The maximum number of rows, at least one.
    pub limit: usize,
    /// The revision or timestamp to read at (default: the latest).
    pub at: Option<u64>,
}

/// The precondition of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expect {
    /// None: any current value is overwritten.
    Anything,
    /// The key must not exist.
    Absent,
    /// The key must be unchanged: by revision or timestamp if the backend has them, otherwise by value.
    Same(Box<Entry>),
}

impl Expect {
    /// Returns the value to compare with: `None` for no comparison, `Some(None)` if the key must not exist.
    /// Fails if the entry's value is truncated.
    pub fn value(self) -> Result<Option<Option<Vec<u8>>>, CommandError> {
        match self {
            Self::Anything => Ok(None),
            Self::Absent => Ok(Some(None)),
            Self::Same(e) if e.is_whole() => Ok(Some(Some(e.value))),
            Self::Same(_) => Err(CommandError::Refused(
                "read the whole value before changing it".to_owned(),
            )),
        }
    }
}

/// The result of a command.
pub type Reply = Result<Answer, CommandError>;

/// A successful response.
#[derive(Debug)]
pub enum Answer {
    /// Keys and folders.
    Page(Page),
    /// A key, if there is one.
    Entry(Option<Entry>),
    /// Versions, the newest first.
    History(Vec<Version>),
    /// The write is durable at this revision or timestamp (zero if there is none).
    Written(u64),
    /// A stream of changes.
    Watching(ChangeStream),
    /// Entries of a log, the newest last.
    Log(Vec<LogLine>),
    /// The action succeeded, with a message for the user.
    Done(String),
}

/// An error from a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The command is invalid or not allowed.
    #[error("{0}")]
    Refused(String),
    /// The precondition failed. Contains the current entry.
    #[error("the key has changed since it was read")]
    Changed(Option<Box<Entry>>),
    /// The cluster is unavailable, and the command had no effect.
    #[error("{0}")]
    Unavailable(String),
    /// The outcome is unknown.
    #[error("{0}; the outcome is unknown")]
    Unknown(String),
}

/// Rows of one page, in the order of keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The rows.
    pub rows: Vec<Row>,
    /// The start of the next page, or `None` on the last page.
    pub next: Option<Vec<u8>>,
    /// The revision or timestamp at which it was read; zero where there is none.
    pub at: u64,
}

/// A row of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Row {
    /// A common key prefix that ends with the delimiter.
    Folder(Vec<u8>),
    /// A key. Its value may be truncated; [`Entry::size`] has the full length.
    Key(Entry),
}

impl Row {
    /// Returns the key, or the folder's prefix.
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Folder(prefix) => prefix,
            Self::Key(entry) => &entry.key,
        }
    }
}

/// A key with its value and metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Entry {
    /// The key.
    pub key: Vec<u8>,
    /// The value, possibly truncated.
    pub value: Vec<u8>,
    /// The value's full length in bytes, or `None` if it was not read.
    pub size: Option<u64>,
    /// The revision or commit timestamp that wrote it; zero where there is none.
    pub modified: u64,
    /// The revision that created the key, if known.
    pub created: Option<u64>,
    /// The number of writes since its creation, if known.
    pub version: Option<u64>,
    /// The attached lease.
    pub lease: Option<u64>,
}

impl Entry {
    /// Creates an entry whose value is truncated to `most` bytes.
    pub fn cut(key: Vec<u8>, mut value: Vec<u8>, modified: u64, most: usize) -> Self {
        let size = Some(value.len() as u64);
        value.truncate(most);
        Self {
            key,
            value,
            size,
            modified,
            ..Self::default()
        }
    }

    /// Returns whether the value is complete.
    pub fn is_whole(&self) -> bool {
        self.size == Some(self.value.len() as u64)
    }
}

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The revision or commit timestamp.
    pub modified: u64,
    /// The timestamp at which its transaction began, where there is one.
    pub start: Option<u64>,
    /// The kind of write.
    pub kind: VersionKind,
    /// The wall-clock time, if the backend provides it.
    pub when: Option<Timestamp>,
}

/// The kind of a version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionKind {
    /// A write of this value.
    Put(Vec<u8>),
    /// A deletion.
    Delete,
    /// A rolled-back transaction.
    Rollback,
    /// A lock that did not change the key.
    Lock,
}

/// A live stream of changes.
#[derive(Debug)]
pub struct ChangeStream {
    /// Dropping the receiver ends the watch. On overflow the oldest changes are dropped and counted.
    pub changes: Receiver<Change>,
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The time it was received.
    pub when: Timestamp,
    /// The new entry, or `None` for a deletion.
    pub now: Option<Entry>,
    /// The key.
    pub key: Vec<u8>,
    /// The revision or timestamp.
    pub modified: u64,
}

impl Change {
    /// Returns a message about the watch itself, such as a gap, that takes its place among the changes.
    pub fn notice(when: Timestamp, text: &str) -> Change {
        let now = Some(Entry {
            value: text.into(),
            ..Entry::default()
        });
        Change {
            when,
            now,
            key: Vec::new(),
            modified: u64::MAX,
        }
    }

    /// Returns the text if this is a [notice](Change::notice) and no change.
    pub fn notice_text(&self) -> Option<&str> {
        std::str::from_utf8(&self.now.as_ref().filter(|_| self.modified == u64::MAX)?.value).ok()
    }
}

/// An entry of a Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// Its size in bytes.
    pub size: u64,
    /// A description, such as "put users/7 (120 B)".
    pub text: String,
}
