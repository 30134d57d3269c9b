//! Finds a way in: the socket, the use of TLS and the database.

use futures::FutureExt;
use tokio::task::coop::unconstrained;

use super::{
    Gate, Identity, Login, Sent, Target,
    client::{Executor, REPLY_TIMEOUT, Reply, Request},
    is_mysql,
    mysql::{self, MySqlLink},
    open_local, permit,
    postgres::{self, PostgresLink},
    socket::{self, Peer, Socket},
    tls::TlsMode,
};
use crate::{DatabaseError, Result, model::ServerInfo};

/// The SQLSTATE of a login that `pg_hba.conf` or peer authentication rejects. A wrong password has another.
const INVALID_AUTHORIZATION: &str = "28000";
/// The SQLSTATEs that may concern only one database: it is missing, closed to the role, or not in `pg_hba.conf`.
/// The last is PgBouncer's for all of its errors.
const DATABASE_REFUSALS: [&str; 4] = ["3D000", "42501", INVALID_AUTHORIZATION, "08P01"];

/// A connection that has logged in.
pub(super) enum Link {
    Postgres(Box<PostgresLink>),
    MySql(MySqlLink),
}

impl Link {
    /// Sends a request and reads its reply. After an error, the connection must not be used again.
    pub(super) async fn request(&mut self, request: Request<'_>) -> Result<Reply> {
        match (self, request) {
            (Self::MySql(link), request) => link.request(request).await,
            (Self::Postgres(link), Request::Query(sql)) => link.query(sql).await,
            (Self::Postgres(_), Request::UseDatabase(_)) => Ok(Err(DatabaseError::Unsupported(
                "a PostgreSQL session cannot change its database".to_owned(),
            ))),
        }
    }

    /// Returns the statement that sets the session's limits, unless they are set in another way.
    pub(super) fn limits(&self, server: &ServerInfo) -> Option<String> {
        matches!(self, Self::MySql(_)).then(|| mysql::limits(server))
    }

    /// Quotes a value as a string literal.
    pub(super) fn literal(&self, value: &str) -> String {
        match self {
            Self::Postgres(_) => postgres::literal(value),
            Self::MySql(_) => mysql::literal(value),
        }
    }

    /// Sends the logout, without which the server logs an aborted connection. It fits the socket's buffer.
    pub(super) fn log_out(self) {
        let logout = async {
            match self {
                Self::Postgres(link) => link.log_out().await,
                Self::MySql(link) => link.log_out().await,
            }
        };
        unconstrained(logout).now_or_never();
    }
}

/// The facts of one login attempt that both protocols need.
pub(super) struct Attempt<'a> {
    pub(super) login: &'a Login,
    pub(super) database: Option<&'a str>,
    pub(super) password: Option<&'a str>,
    pub(super) peer: Peer,
    pub(super) tls: TlsMode,
    /// Whether the peer is known to be the server itself, and not a pooler.
    pub(super) is_direct: bool,
}

/// The search for a way in, which remembers the alternatives that it has moved on to.
pub(super) struct Dialer<'a> {
    target: &'a Target,
    login: &'a Login,
    executor: &'a Executor,
    gate: Option<&'a dyn Gate>,
    /// The number of a local server's unix sockets to pass over.
    socket_index: usize,
    /// Whether to do without TLS where it is only preferred.
    omits_optional_tls: bool,
    /// The TLS mode of the latest attempt.
    latest_tls: TlsMode,
}

impl<'a> Dialer<'a> {
    pub(super) fn new(
        target: &'a Target,
        login: &'a Login,
        executor: &'a Executor,
        gate: Option<&'a dyn Gate>,
    ) -> Self {
        Self {
            target,
            login,
            executor,
            gate,
            socket_index: 0,
            omits_optional_tls: false,
            latest_tls: TlsMode::Disable,
        }
    }

    /// Logs in to `database`, or else to the login's own.
    pub(super) fn connect(mut self, database: Option<&str>) -> Result<(Link, ServerInfo)> {
        let login = self.login;
        let chosen = database.or(login.database());
        if chosen.is_some() || is_mysql(login.product()) {
            return self.enter(chosen);
        }
        let usual = login.default_database();
        match self.enter(Some(usual)) {
            // A role that may not enter `postgres` often owns a database of its name, which is psql's default.
            Err(error) if DATABASE_REFUSALS.contains(&error.code()) && usual != login.user() => {
                self.enter(Some(login.user())).map_err(|_| error)
            }
            result => result,
        }
    }

    fn enter(&mut self, database: Option<&str>) -> Result<(Link, ServerInfo)> {
        loop {
            match self.attempt(database) {
                Err(error) if self.choose_alternative(&error, database) => {}
                result => return result,
            }
        }
    }

    /// Moves on to another way in that may avoid `error`. Each is chosen at most once.
    fn choose_alternative(&mut self, error: &DatabaseError, database: Option<&str>) -> bool {
        if matches!(error, DatabaseError::Tls(_)) {
            let is_optional = self.latest_tls == TlsMode::Prefer && !self.login.tls.has_files();
            self.omits_optional_tls = is_optional;
            return is_optional;
        }
        let Target::Local(server) = self.target else {
            return false;
        };
        let sockets = server.unix_sockets().len();
        let has_tcp = server.tcp.is_some_and(|listener| listener.is_own);
        if self.socket_index > 0 || sockets == 0 {
            return false;
        }
        let (is_worth_trying, next) = if is_mysql(server.product) {
            // Only its greeting identifies a socket of the X protocol that was given another name.
            (*error == DatabaseError::InvalidReply && (sockets > 1 || has_tcp), 1)
        } else {
            // Distributions set up peer authentication on the unix socket, and passwords on TCP.
            let may_use_tcp = has_tcp && self.login.password(database).is_some();
            (may_use_tcp && error.code() == INVALID_AUTHORIZATION, sockets)
        };
        if is_worth_trying {
            self.socket_index = next;
        }
        is_worth_trying
    }

    fn attempt(&mut self, database: Option<&str>) -> Result<(Link, ServerInfo)> {
        let login = self.login;
        let timeout = login.connect_timeout.unwrap_or(REPLY_TIMEOUT);
        let (descriptor, peer) = match self.target {
            Target::Local(server) => {
                let identity = if is_mysql(server.product) {
                    Identity::Caller
                } else {
                    Identity::Owner
                };
                let descriptor = open_local(server, identity, self.socket_index, self.gate)?;
                let peer = Peer::from_local(&descriptor)?;
                (descriptor, peer)
            }
            Target::Named(_) => {
                permit(self.gate, Sent::Connection)?;
                let opening = socket::open(login.address(), timeout);
                self.executor.run(self.gate, timeout, opening)?
            }
        };
        let password = login.password(database);
        self.latest_tls = match login.tls_mode(peer, password.is_some()) {
            TlsMode::Prefer if self.omits_optional_tls => TlsMode::Disable,
            mode => mode,
        };
        let attempt = Attempt {
            login,
            database,
            password,
            peer,
            tls: self.latest_tls,
            is_direct: matches!(self.target, Target::Local(_)),
        };
        self.executor.run(self.gate, timeout, async {
            let socket = Socket::new(descriptor, peer)?;
            if is_mysql(login.product()) {
                let (link, server) = MySqlLink::log_in(socket, &attempt).await?;
                Ok((Link::MySql(link), server))
            } else {
                let (link, server) = PostgresLink::log_in(socket, &attempt).await?;
                Ok((Link::Postgres(Box::new(link)), server))
            }
        })
    }
}
