//! A blocking client for all four products.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::runtime::{Builder, Runtime};

use super::{
    ConnectOptions, Gate, Login, Sent, Target,
    dial::{Dialer, Link},
    permit,
};
use crate::{DatabaseError, Result, model::ServerInfo, row::Row};

/// The time for a login or a reply. It exceeds the server's own limit on a statement, whose error is more precise.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// One read-only session, named `qd`. Its methods block, so async code must call them on a blocking thread.
///
/// Dropping it logs out without blocking, on any thread.
pub struct Client {
    /// `None` once a reply was abandoned, whose rest would be taken for the next one.
    link: Option<Link>,
    executor: Executor,
    server: ServerInfo,
    target: Target,
    gate: Option<Arc<dyn Gate>>,
}

impl Client {
    /// Logs in, and limits the time and the rights of the session's statements.
    pub fn connect(target: &Target, options: &ConnectOptions) -> Result<Self> {
        let login = match target {
            Target::Local(server) => Login::for_local(server)?,
            Target::Named(login) => login.clone(),
        };
        let executor = Executor::new()?;
        let dialer = Dialer::new(target, &login, &executor, options.gate.as_deref());
        let (link, server) = dialer.connect(options.database.as_deref())?;
        let limits = link.limits(&server);
        let mut client = Self {
            link: Some(link),
            executor,
            server,
            target: target.clone(),
            gate: options.gate.clone(),
        };
        if let Some(limits) = limits {
            client.request(Request::Query(&limits))?;
        }
        Ok(client)
    }

    /// Returns the server as it described itself at the login.
    pub fn server(&self) -> &ServerInfo {
        &self.server
    }

    /// Runs a fixed statement that reads, or a `SHOW` command of PgBouncer's console, in one round trip.
    pub fn query(&mut self, sql: &'static str) -> Result<Vec<Row>> {
        self.request(Request::Query(sql))
    }

    /// Runs a fixed statement in which `$1`, `$2` and so on stand for `values`, as quoted string literals.
    pub(crate) fn query_with(&mut self, sql: &'static str, values: &[&str]) -> Result<Vec<Row>> {
        let link = self.link.as_ref().ok_or_else(connection_lost)?;
        let literals = Vec::from_iter(values.iter().map(|value| link.literal(value)));
        self.request(Request::Query(&substitute(sql, &literals)?))
    }

    /// Runs one statement that was put together at run time. It has the same limits, and cannot write either.
    ///
    /// PostgreSQL would run a second statement, so there a semicolon is refused anywhere but at the end.
    pub(crate) fn execute_unchecked(&mut self, sql: &str) -> Result<Vec<Row>> {
        let sql = sql.trim_end().trim_end_matches(';');
        if matches!(self.link, Some(Link::Postgres(_))) && sql.contains(';') {
            return Err(DatabaseError::Unsupported(
                "unsupported statement: it contains a semicolon, and may be several statements".to_owned(),
            ));
        }
        self.request(Request::Query(sql))
    }

    /// Changes the session's database. PostgreSQL needs a new connection, and keeps the old one if that fails.
    pub fn use_database(&mut self, name: &str) -> Result<()> {
        match self.link.as_ref().ok_or_else(connection_lost)? {
            Link::MySql(_) => {
                self.request(Request::UseDatabase(name))?;
                name.clone_into(&mut self.server.database);
            }
            Link::Postgres(_) if self.server.database == name => {}
            Link::Postgres(_) => *self = self.connect_to(name)?,
        }
        Ok(())
    }

    /// Opens another session with the same login, in one of the server's databases.
    pub(crate) fn connect_to(&self, database: &str) -> Result<Self> {
        let options = ConnectOptions {
            database: Some(database.to_owned()),
            gate: self.gate.clone(),
        };
        Self::connect(&self.target, &options)
    }

    /// Returns the database that the user's URL or variables name.
    pub(crate) fn named_database(&self) -> Option<&str> {
        match &self.target {
            Target::Named(login) => login.database(),
            Target::Local(_) => None,
        }
    }

    /// Returns whether the connection is closed. A statement that the server refuses does not close it.
    pub fn is_broken(&self) -> bool {
        self.link.is_none()
    }

    /// Logs out. [`Self::connect_to`] still works afterwards.
    pub(crate) fn close(&mut self) {
        if let Some(link) = self.link.take() {
            link.log_out();
        }
    }

    fn request(&mut self, request: Request<'_>) -> Result<Vec<Row>> {
        let link = self.link.as_mut().ok_or_else(connection_lost)?;
        let gate = self.gate.as_deref();
        permit(gate, Sent::Statement)?;
        match self.executor.run(gate, REPLY_TIMEOUT, link.request(request)) {
            Ok(reply) => reply,
            Err(error) => {
                self.link = None;
                Err(error)
            }
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.close();
    }
}

/// A command that the server replies to.
#[derive(Clone, Copy)]
pub(super) enum Request<'a> {
    Query(&'a str),
    /// MySQL's `COM_INIT_DB`, whose name is not parsed as SQL.
    UseDatabase(&'a str),
}

/// A reply that was read to its end: the rows, or the server's error. The connection is still usable.
pub(super) type Reply = Result<Vec<Row>>;

pub(super) fn connection_lost() -> DatabaseError {
    DatabaseError::Io("the connection was closed".to_owned())
}

/// Replaces each `$N` outside of the statement's own string literals.
fn substitute(sql: &str, literals: &[String]) -> Result<String> {
    let mut result = String::with_capacity(sql.len());
    let mut parts = sql.split('$');
    let first = parts.next().unwrap_or_default();
    let mut quotes = first.matches('\'').count();
    result.push_str(first);
    for part in parts {
        let rest = part.trim_start_matches(|next: char| next.is_ascii_digit());
        match part[..part.len() - rest.len()].parse::<usize>() {
            Ok(number) if quotes.is_multiple_of(2) => {
                let literal = number.checked_sub(1).and_then(|index| literals.get(index));
                let literal = literal.ok_or_else(|| DatabaseError::Unsupported(format!("no value for ${number}")))?;
                result.extend([literal, rest]);
            }
            _ => result.extend(["$", part]),
        }
        quotes += part.matches('\'').count();
    }
    Ok(result)
}

/// A runtime on the calling thread. Unlike a plain one, it may be dropped inside another runtime.
pub(super) struct Executor(Option<Runtime>);

impl Executor {
    fn new() -> Result<Self> {
        Ok(Self(Some(
            Builder::new_current_thread().enable_io().enable_time().build()?,
        )))
    }

    /// Runs `work` until `timeout` or the gate's deadline, whichever comes first.
    pub(super) fn run<T>(
        &self,
        gate: Option<&dyn Gate>,
        timeout: Duration,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let own = Instant::now() + timeout;
        let deadline = gate.and_then(Gate::deadline).map_or(own, |limit| limit.min(own));
        let runtime = self.0.as_ref().ok_or_else(connection_lost)?;
        let result = runtime.block_on(async { tokio::time::timeout_at(deadline.into(), work).await });
        result.unwrap_or(Err(DatabaseError::TimedOut))
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        // This also leaves behind a name lookup that hangs.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_once_and_not_inside_literals() {
        let literals = ["'$2'".to_owned(), "'b'".to_owned()];
        assert_eq!(
            substitute("SELECT $1, '$1 it''s $', $2::int, x$y, $1", &literals).unwrap(),
            "SELECT '$2', '$1 it''s $', 'b'::int, x$y, '$2'"
        );
        assert_eq!(
            substitute("$12", &literals).unwrap_err().to_string(),
            "no value for $12"
        );
    }
}
