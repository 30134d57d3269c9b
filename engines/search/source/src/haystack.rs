//! Searchable inputs. A haystack is one named text, and a source is a set of haystacks.

use std::{
    fmt,
    io::{self, Read},
    path::PathBuf,
    sync::Arc,
};

use crate::{query::CompiledQuery, token::Token, work::Work};

/// The kind of a source, which determines its label and the actions on a match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Files on disk.
    Files,
    /// Terminal scrollback.
    Scrollback,
    /// Logs that are open in panes.
    Logs,
    /// Commands that were run.
    History,
    /// Bodies of captured requests and responses.
    Bodies,
    /// Keys and values of a store.
    Keys,
    /// Past sessions in the flight recorder.
    Recorded,
}

impl Kind {
    /// Returns the kind's label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Files => "file",
            Self::Scrollback => "scrollback",
            Self::Logs => "log",
            Self::History => "history",
            Self::Bodies => "body",
            Self::Keys => "key",
            Self::Recorded => "past",
        }
    }
}

/// One text that can be searched.
pub trait Haystack: Send + Sync {
    /// Returns its ID within the source. For a file, this is the path relative to the root.
    fn id(&self) -> &[u8];

    /// Opens it at a byte offset. An offset past the end gives an empty reader.
    /// Fails if it no longer exists or is unreadable.
    fn open(&self, at: u64) -> io::Result<Box<dyn Read + Send>>;
}

/// The parameters of a search in one source.
#[derive(Debug, Clone, Copy)]
pub struct Scope<'a> {
    /// The query.
    pub query: &'a CompiledQuery,
    /// The IDs of the only haystacks that can match, or `None` for all.
    pub only: Option<&'a [Vec<u8>]>,
    /// The cancellation token, to check before each haystack.
    pub token: &'a Token,
}

/// A set of haystacks.
pub trait Source: Send + Sync {
    /// Returns the source's kind.
    fn kind(&self) -> Kind;

    /// Passes every haystack to a visitor of `work`, on any number of threads, until the token is cancelled. Errors go
    /// to [`Work::fault`].
    fn search(&self, scope: Scope<'_>, work: &Work<'_>);

    /// Looks up a haystack by its ID.
    fn again(&self, id: &[u8]) -> Option<Arc<dyn Haystack>>;

    /// Returns the display name for an ID.
    fn title(&self, id: &[u8]) -> String {
        String::from_utf8_lossy(id).into_owned()
    }

    /// Maps a haystack's line number (from 1) to the line number in its origin, for navigation.
    fn number(&self, _id: &[u8], line: u64) -> u64 {
        line
    }

    /// Returns the directory whose files it searches. Replacements are undone only from the same one.
    fn root(&self) -> Option<PathBuf> {
        None
    }

    /// Returns the haystack's path, if it is a file.
    fn path(&self, _id: &[u8]) -> Option<PathBuf> {
        None
    }
}

impl fmt::Debug for dyn Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind().as_str())
    }
}
