//! The items behind the pane's rows. Each holds the sample that its row shows, whatever has arrived since.

use std::{sync::Arc, time::Duration};

use qd_database::{
    model::{IdleCount, Pool, ReplicationLink, Session, StatementLoad, TableStats},
    statement::Statement,
};
use qd_kit::format;
use qd_pane::view::age_text;

/// The bytes of a statement that a cell gets, which is more than any screen has room for.
const MAX_CELL_BYTES: usize = 300;

/// One session of a sample.
#[derive(Clone)]
pub(super) struct SessionRef {
    pub(super) all: Arc<Vec<Session>>,
    pub(super) index: usize,
    /// The key of the unfolded group that lists it.
    pub(super) group: Option<Arc<str>>,
}

impl SessionRef {
    pub(super) fn session(&self) -> &Session {
        &self.all[self.index]
    }
}

/// Sessions of a sample that share one row.
#[derive(Clone)]
pub(super) struct Group {
    pub(super) key: Arc<str>,
    pub(super) all: Arc<Vec<Session>>,
    pub(super) indexes: Arc<[usize]>,
    /// Whether its sessions have rows of their own below it.
    pub(super) is_unfolded: bool,
}

impl Group {
    pub(super) fn sessions(&self) -> impl Iterator<Item = &Session> {
        self.indexes.iter().map(|index| &self.all[*index])
    }
}

#[derive(Clone)]
pub(super) enum Item {
    Session(SessionRef),
    Group(Group),
    /// The idle sessions of the past, of which only the numbers are stored.
    IdleCounts(Vec<IdleCount>),
    Pool(Pool),
    Statement(StatementLoad),
    Link(ReplicationLink),
    Table(TableStats),
    Database(String),
}

impl Item {
    /// Returns the sessions that its row stands for.
    pub(super) fn sessions(&self) -> Vec<SessionRef> {
        match self {
            Self::Session(shown) => vec![shown.clone()],
            Self::Group(group) => Vec::from_iter(group.indexes.iter().map(|index| SessionRef {
                all: Arc::clone(&group.all),
                index: *index,
                group: None,
            })),
            _ => Vec::new(),
        }
    }

    /// Returns the session, or the first one of a group of equal waiters.
    pub(super) fn typical_session(&self) -> Option<&Session> {
        match self {
            Self::Session(shown) => Some(shown.session()),
            Self::Group(group) => group.sessions().next().filter(|session| session.is_active),
            _ => None,
        }
    }

    /// Returns its statement without literals, if it has one.
    pub(super) fn statement(&self) -> Option<&Statement> {
        let statement = match self {
            Self::Statement(load) => &load.statement,
            _ => &self.typical_session()?.statement,
        };
        (!statement.is_empty()).then_some(statement)
    }
}

/// Formats seconds in at most six characters, with a fraction only below one second.
pub(super) fn seconds_text(seconds: f64) -> String {
    match Duration::try_from_secs_f64(seconds).unwrap_or_default() {
        Duration::ZERO => "0s".to_owned(),
        duration if duration.as_secs() == 0 => format::duration(duration),
        duration => age_text(duration),
    }
}

/// Returns the start of a statement as one line.
pub(super) fn cell_text(statement: &str) -> String {
    let start = &statement[..statement.floor_char_boundary(MAX_CELL_BYTES)];
    let mut text = Vec::from_iter(start.split_whitespace()).join(" ");
    if start.len() < statement.len() {
        text.push('\u{2026}');
    }
    text
}
