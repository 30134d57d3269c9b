//! One reading of a server's sessions.

use std::sync::Arc;

use crate::{
    DatabaseError, Result,
    model::{ClientAddress, Pool, Session},
    row::Row,
    statement::{Dialect, StatementCache},
    verdict::quote_error,
};

/// The limit on the listed sessions, which the activity statements repeat. The idle ones are left out first.
pub(crate) const MAX_SESSIONS: usize = 20_000;

/// Something that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// Its name, such as `replication status`.
    pub subject: &'static str,
    /// The reason, as one redacted line.
    pub reason: String,
    /// Whether it could hide a fault. Any other gap only leaves one unexplained.
    pub is_essential: bool,
}

impl Gap {
    /// Creates the gap that an error leaves.
    pub fn from_error(subject: &'static str, error: &DatabaseError) -> Self {
        Self::new(subject, quote_error(error))
    }

    pub(super) fn new(subject: &'static str, reason: String) -> Self {
        Self {
            subject,
            reason,
            is_essential: false,
        }
    }

    pub(super) fn essential(mut self) -> Self {
        self.is_essential = true;
        self
    }

    /// Returns the sentence about the server that is shown as `name`.
    pub fn sentence(&self, name: &str) -> String {
        format!("Cannot read the {} of {name}: {}", self.subject, self.reason)
    }
}

#[derive(Debug, Default)]
pub(super) struct Sample {
    pub(super) sessions: Vec<Session>,
    pub(super) pools: Vec<Pool>,
    /// The connections, with qd's own and those that are not listed.
    pub(super) used: u64,
    pub(super) gaps: Vec<Gap>,
}

impl Sample {
    /// Returns the rows of a statement that the sessions can do without. Only the server's refusal is a mere gap.
    pub(super) fn optional(&mut self, subject: &'static str, result: Result<Vec<Row>>) -> Result<Vec<Row>> {
        match result {
            Err(error @ DatabaseError::Refused { .. }) => {
                self.gaps.push(Gap::from_error(subject, &error));
                Ok(Vec::new())
            }
            result => result,
        }
    }

    /// Notes that only [`MAX_SESSIONS`] of the server's `used` connections are listed.
    pub(super) fn mark_truncated(&mut self, used: u64) {
        self.used = used;
        let reason = format!("only {MAX_SESSIONS} of {used} are listed");
        self.gaps.push(Gap::new("other sessions", reason).essential());
    }
}

/// The samples that the rules judge.
#[derive(Clone, Copy)]
pub(crate) struct Samples<'a> {
    /// The sessions of each sample, the oldest first.
    pub(crate) all: &'a [Arc<Vec<Session>>],
    /// Whether they are a sliding window.
    pub(crate) is_live: bool,
}

impl<'a> Samples<'a> {
    pub(crate) fn iter(self) -> impl DoubleEndedIterator<Item = &'a [Session]> + Clone {
        self.all.iter().map(|sessions| sessions.as_slice())
    }

    /// Returns each sighting of a session.
    pub(crate) fn sightings(self) -> impl Iterator<Item = &'a Session> + Clone {
        self.iter().flatten()
    }

    /// Returns the samples in which a fault must show. In a sliding window, the others only prove that it lasts.
    pub(crate) fn current(self) -> Self {
        let start = if self.is_live {
            self.all.len().saturating_sub(1)
        } else {
            0
        };
        Self {
            all: &self.all[start..],
            ..self
        }
    }

    pub(crate) fn latest(self) -> &'a [Session] {
        self.iter().next_back().unwrap_or_default()
    }
}

/// Reads the columns that the activity statements of both dialects have.
pub(super) fn session(row: &Row) -> Session {
    let user = row.text("login");
    let application = row.text("application");
    let mut session = Session {
        id: row.text("id").parse().unwrap_or_default(),
        user: user.to_owned(),
        database: row.text("db").to_owned(),
        client: ClientAddress {
            address: row.text("address").to_owned(),
            label: if application.is_empty() { user } else { application }.to_owned(),
            ..ClientAddress::default()
        },
        has_application: !application.is_empty(),
        is_active: row.is_on("active"),
        seconds: row.number("seconds").max(0.0),
        last_seconds: row.text("last_seconds").parse().ok(),
        transaction_seconds: row.text("transaction_seconds").parse().ok(),
        wait: row.text("wait").to_owned(),
        ..Session::default()
    };
    row.text("session_stamp").clone_into(&mut session.stamp.session);
    session.stamp.statement = row.get("statement_stamp").map(str::to_owned);
    session
}

pub(super) fn set_statement(session: &mut Session, sql: String, dialect: Dialect, statements: &mut StatementCache) {
    session.statement = statements.fold(&sql, dialect);
    session.literal_text = Some(sql).filter(|sql| !sql.is_empty());
}

/// Returns the part of some work that is done. The servers' totals are estimates, which the work can exceed.
pub(super) fn fraction(ratio: f64) -> Option<f64> {
    ratio.is_finite().then(|| ratio.clamp(0.0, 1.0))
}
