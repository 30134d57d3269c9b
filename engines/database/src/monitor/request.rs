//! The views and commands that panes request from a monitor.

use serde::{Deserialize, Serialize};

use crate::{
    Result,
    control::{EndReport, EndRequest},
    model::Session,
};

/// The view that a pane shows. The sessions are sampled whichever it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum View {
    /// The sessions, or PgBouncer's pools.
    #[default]
    Sessions,
    /// The heaviest statements.
    Statements,
    /// The replication.
    Replication,
    /// The latest deadlock.
    Deadlock,
    /// The tables.
    Tables {
        /// The database (default: that of the connection).
        database: Option<String>,
    },
}

/// A user's command.
#[derive(Debug)]
pub enum Command {
    /// Cancels or terminates a session.
    End(EndRequest),
    /// Returns the plan of a session's statement.
    Explain(Box<Session>),
}

/// The reply to a [`Command`].
#[derive(Debug)]
pub enum Reply {
    /// The result of [`Command::End`].
    Ended(Result<EndReport>),
    /// The result of [`Command::Explain`]. Its lines may contain literals.
    Plan(Result<Vec<String>>),
    /// Nothing was done, because the server is read through the root helper, which runs neither command.
    NeedsSudo,
}
