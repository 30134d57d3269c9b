//! Connections to PostgreSQL, PgBouncer, MySQL and MariaDB.
//!
//! A [`Target`] is either a server that runs here, whose socket is checked against its process, or one that the user
//! named. A [`Client`] logs in to it, and bounds the time and size of each reply.

mod client;
mod command;
mod dial;
mod local;
mod login;
mod mysql;
mod postgres;
mod socket;
#[cfg(test)]
mod tests;
mod tls;

use std::{sync::Arc, time::Instant};

pub use client::Client;
pub use command::ClientCommand;
pub use local::{Identity, LocalServer, TcpListener, open_local};
pub(crate) use login::split_socket_path;
pub use login::{Login, LoginError, ServerAddress};

use crate::{DatabaseError, Result, model::Product};

/// The name that servers list for qd's own session.
pub const APPLICATION_NAME: &str = "qd";

/// The limit on the bytes of one reply. 5,000 sessions with 2 KiB statements need a third of it.
const MAX_REPLY_BYTES: usize = 32 << 20;
/// The limit on the cells of one reply, each of which takes far more memory than it takes bytes on the wire.
const MAX_CELLS: usize = 400_000;

/// A server to connect to.
#[derive(Debug, Clone, PartialEq)]
pub enum Target {
    /// A server that runs on this machine.
    Local(LocalServer),
    /// A server that the user named by a URL or by variables.
    Named(Login),
}

impl Target {
    /// Returns the name to show. It contains no secret.
    pub fn name(&self) -> String {
        match self {
            Self::Local(server) => server.name.clone(),
            Self::Named(login) => login.name(),
        }
    }

    /// Returns whether the user has named or chosen it, so that their passwords apply.
    pub fn may_use_credentials(&self) -> bool {
        match self {
            Self::Local(server) => server.may_use_credentials,
            Self::Named(_) => true,
        }
    }

    /// Returns the expected kind of server. [`Client::server`] has the kind that the server reports.
    pub fn product(&self) -> Product {
        match self {
            Self::Local(server) => server.product,
            Self::Named(login) => login.product(),
        }
    }
}

/// The kind of traffic that a [`Gate`] permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sent {
    /// A connection, with its login and logout.
    Connection,
    /// One statement.
    Statement,
}

/// A caller's control over all that is sent to a server.
pub trait Gate: Send + Sync {
    /// Permits and counts one connection or statement, just before it is sent.
    fn permit(&self, sent: Sent) -> Result<()>;
    /// Returns the time after which nothing is sent or awaited.
    fn deadline(&self) -> Option<Instant>;
}

/// The options of one connection.
#[derive(Clone, Default)]
pub struct ConnectOptions {
    /// The database, in place of the target's own.
    pub database: Option<String>,
    /// The caller's limits.
    pub gate: Option<Arc<dyn Gate>>,
}

/// Fails if the gate's deadline has passed, or if it refuses.
fn permit(gate: Option<&dyn Gate>, sent: Sent) -> Result<()> {
    let Some(gate) = gate else {
        return Ok(());
    };
    if gate.deadline().is_some_and(|deadline| Instant::now() >= deadline) {
        return Err(DatabaseError::TimedOut);
    }
    gate.permit(sent)
}

fn is_mysql(product: Product) -> bool {
    matches!(product, Product::MySql | Product::MariaDb)
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
