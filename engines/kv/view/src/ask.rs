//! What is asked of a cluster, and what it answers.

use qd_core::{Receiver, Timestamp};
use qd_kv_model::{NodeId, RegionId};

use crate::{Action, Verb, Writes};

/// Which keys are meant, where a cluster has two kinds that never meet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum Keyspace {
    /// Those of transactions, with their versions. The keys of etcd are such.
    #[default]
    Versioned,
    /// Raw ones.
    Raw,
}

/// Something that is asked. The answer's kind is said with each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// A page of keys and folders: [`Answer::Page`].
    List(List),
    /// A key with its whole value: [`Answer::Entry`].
    Get {
        /// Which kind of key.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// As it was at a revision or timestamp; the newest without.
        at: Option<u64>,
    },
    /// A key's versions, the newest first: [`Answer::History`].
    History {
        /// Which kind of key.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// The most versions that are wanted.
        limit: usize,
    },
    /// Write a key, if it still is as expected: [`Answer::Written`], or [`AskError::Changed`].
    Put {
        /// Which kind of key.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// Its new value.
        value: Vec<u8>,
        /// What must be there now.
        expect: Expect,
    },
    /// Delete a key, if it still is as expected: [`Answer::Written`], or [`AskError::Changed`].
    Delete {
        /// Which kind of key.
        space: Keyspace,
        /// The key.
        key: Vec<u8>,
        /// What must be there now.
        expect: Expect,
    },
    /// Hear of every change below a prefix from now on: [`Answer::Watching`].
    Watch {
        /// Which kind of keys.
        space: Keyspace,
        /// How the keys begin.
        prefix: Vec<u8>,
    },
    /// The end of a replica's log, the newest entry last: [`Answer::Log`].
    Log {
        /// The node whose log is meant.
        node: NodeId,
        /// The region.
        region: RegionId,
        /// The most entries that are wanted.
        limit: usize,
    },
    /// Change the cluster: [`Answer::Done`].
    Act(Action),
    /// Let this pane write, or only look: [`Answer::Done`].
    AllowWrites(Writes),
}

impl Command {
    /// Its kind; none for what is always possible.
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

/// Which keys are wanted. [`Listing`](crate::Listing) does what it says on top of a plain scan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct List {
    /// Which kind of keys.
    pub space: Keyspace,
    /// How they begin.
    pub prefix: Vec<u8>,
    /// Keys that go on behind the prefix beyond this byte are one folder; without it there are no folders.
    pub delimiter: Option<u8>,
    /// Only keys from this one on; empty for the first page, then [`Page::next`].
    pub from: Vec<u8>,
    /// The most rows that are wanted, at least one.
    pub limit: usize,
    /// As it was at a revision or timestamp; the newest without.
    pub at: Option<u64>,
}

/// What must be at a key for it to be written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expect {
    /// Whatever is there goes.
    Anything,
    /// Nothing.
    Absent,
    /// What was read: the same revision or timestamp where the backend has them, else the same value.
    Same(Box<Entry>),
}

impl Expect {
    /// For backends that compare values: nothing to compare, or the value that must be there, `None` for no value.
    ///
    /// # Errors
    /// When only a part of the value was read.
    pub fn value(self) -> Result<Option<Option<Vec<u8>>>, AskError> {
        match self {
            Self::Anything => Ok(None),
            Self::Absent => Ok(Some(None)),
            Self::Same(e) if e.is_whole() => Ok(Some(Some(e.value))),
            Self::Same(_) => Err(AskError::Refused(
                "read the whole value before it is changed".to_owned(),
            )),
        }
    }
}

/// What comes back.
pub type Reply = Result<Answer, AskError>;

/// An answer.
#[derive(Debug)]
pub enum Answer {
    /// Keys and folders.
    Page(Page),
    /// A key, if there is one.
    Entry(Option<Entry>),
    /// Versions, the newest first.
    History(Vec<Version>),
    /// It is durable, under this revision or timestamp; zero where there is none.
    Written(u64),
    /// What changes from now on.
    Watching(Watching),
    /// Entries of a log, the newest last.
    Log(Vec<LogLine>),
    /// It is done; one sentence that says what came of it.
    Done(String),
}

/// Why something was not done.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// It makes no sense now, or is not allowed; one sentence.
    #[error("{0}")]
    Refused(String),
    /// The key is not as expected; as it is now.
    #[error("the key has changed meanwhile")]
    Changed(Option<Box<Entry>>),
    /// Nobody could do it, and nothing was done; one sentence.
    #[error("{0}")]
    Unavailable(String),
    /// Whether it was done is not known; one sentence.
    #[error("{0}; whether it was done is not known")]
    Unknown(String),
}

/// Rows of one page, in the order of keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The rows.
    pub rows: Vec<Row>,
    /// Where the next page begins; nothing when this is the last.
    pub next: Option<Vec<u8>>,
    /// The revision or timestamp at which it was read; zero where there is none.
    pub at: u64,
}

/// A row of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Row {
    /// Keys with a common beginning, which ends with the delimiter.
    Folder(Vec<u8>),
    /// A key. Its value may be cut; [`Entry::size`] says how long it is.
    Key(Entry),
}

impl Row {
    /// The key, or how the folder's keys begin.
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Folder(prefix) => prefix,
            Self::Key(entry) => &entry.key,
        }
    }
}

/// A key with what is known of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Entry {
    /// The key.
    pub key: Vec<u8>,
    /// The value, or its beginning.
    pub value: Vec<u8>,
    /// How long the value is, in bytes; nothing where it was not read.
    pub size: Option<u64>,
    /// The revision or commit timestamp that wrote it; zero where there is none.
    pub modified: u64,
    /// The revision that made the key after it was not there, where that is known.
    pub created: Option<u64>,
    /// How many times it was written since then, where that is known.
    pub version: Option<u64>,
    /// The lease it goes with.
    pub lease: Option<u64>,
}

impl Entry {
    /// A key with the first `most` bytes of its value.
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

    /// Whether the value is all there.
    pub fn is_whole(&self) -> bool {
        self.size == Some(self.value.len() as u64)
    }
}

/// What one write did to a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The revision or commit timestamp.
    pub modified: u64,
    /// The timestamp at which its transaction began, where there is one.
    pub start: Option<u64>,
    /// What it did.
    pub kind: VersionKind,
    /// When, where a revision tells.
    pub when: Option<Timestamp>,
}

/// What a write did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionKind {
    /// It put this.
    Put(Vec<u8>),
    /// It deleted the key.
    Delete,
    /// It was taken back.
    Rollback,
    /// It only held the key.
    Lock,
}

/// Changes as they come.
#[derive(Debug)]
pub struct Watching {
    /// The changes. Dropping it ends the watch. When too many wait, the oldest are lost and counted.
    pub changes: Receiver<Change>,
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// When it was heard of.
    pub when: Timestamp,
    /// The key as it is now, or nothing when it was deleted.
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
    /// Its length, in bytes.
    pub size: u64,
    /// What it does, in words: "put users/7 (120 B)".
    pub text: String,
}
