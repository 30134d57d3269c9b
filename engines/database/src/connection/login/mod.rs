//! The address and credentials of a server, by the conventions of its own client.

mod environment;
mod mysql;
mod option_file;
mod pgpass;
mod postgres;
mod settings;
#[cfg(test)]
mod tests;
mod url;

use std::{
    fmt,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use qd_inspect::ProcessDir;
use tokio_postgres::config::ChannelBinding;

#[cfg(test)]
pub(super) use self::environment::Recorded;
pub(super) use self::environment::{Environment, Process};
pub(crate) use self::postgres::split_socket_path;
use super::{
    Identity, LocalServer, is_mysql,
    tls::{TlsMode, TlsSettings},
};
use crate::{DatabaseError, model::Product};

/// The database that is PgBouncer's console, and the user that may enter it through the unix socket.
const CONSOLE: &str = "pgbouncer";
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');

/// An invalid or unsupported URL, variable or file. It never contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The URL has another scheme, or none.
    #[error("invalid URL: expected postgres://, postgresql://, mysql:// or mariadb://")]
    Scheme,
    /// The URL is malformed. The text is the cause.
    #[error("invalid URL: {0}")]
    Url(&'static str),
    /// A setting has an invalid value.
    #[error("invalid {setting}: expected {expected}")]
    Invalid {
        /// The setting, and where it was found.
        setting: String,
        /// The valid values.
        expected: &'static str,
    },
    /// A setting that qd cannot apply. Ignoring it might weaken the login, or lead to another server.
    #[error("unsupported setting {0}")]
    Unsupported(String),
    /// A file cannot be used.
    #[error("cannot use {}: {reason}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        reason: String,
    },
}

impl From<LoginError> for DatabaseError {
    fn from(error: LoginError) -> Self {
        Self::Settings(error.to_string())
    }
}

/// The place where a named server listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerAddress {
    /// A TCP port.
    Tcp {
        /// A name, or an IP address without brackets.
        host: String,
        /// The port.
        port: u16,
    },
    /// The path of a unix socket.
    Unix(PathBuf),
}

impl ServerAddress {
    /// Returns the host, which is `localhost` for a unix socket.
    pub fn host(&self) -> &str {
        match self {
            Self::Tcp { host, .. } => host,
            Self::Unix(_) => "localhost",
        }
    }

    /// Returns whether it is a unix socket, `localhost` or a loopback address.
    pub fn is_local(&self) -> bool {
        is_local_host(self.host())
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { host, port } if host.contains(':') => write!(formatter, "[{host}]:{port}"),
            Self::Tcp { host, port } => write!(formatter, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(formatter),
        }
    }
}

/// A password, for one database or for all.
#[derive(Clone, PartialEq)]
struct Password {
    database: Option<String>,
    text: String,
}

/// The source of the RSA key that protects a MySQL password on a connection without TLS.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum PublicKey {
    File(PathBuf),
    FromServer,
}

/// A server that the user named, with the credentials and TLS settings for it.
///
/// It is displayed as a URL without the password and the settings.
#[derive(Clone, PartialEq)]
pub struct Login {
    product: Product,
    address: ServerAddress,
    user: String,
    database: Option<String>,
    /// The first that fits a database is used.
    passwords: Vec<Password>,
    /// A `.pgpass` that was not read, because others have access to it.
    exposed_password_file: Option<PathBuf>,
    pub(super) tls: TlsSettings,
    pub(super) connect_timeout: Option<Duration>,
    /// PostgreSQL's `channel_binding`.
    pub(super) channel_binding: ChannelBinding,
    /// PostgreSQL's `options`.
    pub(super) options: Option<String>,
    pub(super) public_key: Option<PublicKey>,
    /// MySQL's `enable-cleartext-plugin`.
    pub(super) allows_cleartext: bool,
}

impl Login {
    /// Parses a URL, and completes it from `PG*` and `.pgpass`, or from `MYSQL_*` and `.my.cnf`.
    pub fn parse(url: &str) -> Result<Self, LoginError> {
        Self::parse_in(url, &Process)
    }

    /// Returns the server that `PGHOST` names, if that or another variable for a host is set.
    pub fn from_environment() -> Option<Result<Self, LoginError>> {
        let mut names = ["PGHOST", "PGHOSTADDR", "PGSERVICE"].into_iter();
        let names_host = names.any(|name| Process.variable(name).is_some());
        names_host.then(|| Self::parse("postgres://"))
    }

    /// Checks a URL, and returns it without its password, so that it can be stored.
    pub fn url_without_password(url: &str) -> Result<String, LoginError> {
        url::parse(url).map(|_| url::without_password(url))
    }

    /// Returns its own URL, which has what variables and files have added, with the other parameters of the typed one.
    pub fn url_with_options_of(&self, typed: &str) -> String {
        url::with_parameters(&self.to_string(), &url::options(typed))
    }

    /// Returns a URL with this login's TLS settings, for a process that has other variables and another directory.
    ///
    /// A mode that the user has not chosen is left out, since it depends on whether that process has a password.
    pub fn url_with_tls_settings(&self, url: &str) -> String {
        let tls = &self.tls;
        let is_postgres = !is_mysql(self.product);
        let (mode, [mode_name, ca_name, certificate_name, key_name]) = if is_postgres {
            (
                tls.mode.map(TlsMode::as_postgres),
                ["sslmode", "sslrootcert", "sslcert", "sslkey"],
            )
        } else {
            (
                tls.mode.map(TlsMode::as_mysql),
                ["ssl-mode", "ssl-ca", "ssl-cert", "ssl-key"],
            )
        };
        // Without it, `~/.postgresql/root.crt` would apply.
        let system_roots = (is_postgres && tls.mode == Some(TlsMode::VerifyFull)).then(|| "system".to_owned());
        let requires_binding = self.channel_binding == ChannelBinding::Require;
        let parameters = [
            (mode_name, mode.map(str::to_owned)),
            (ca_name, tls.ca.as_deref().map(encode_absolute_path).or(system_roots)),
            (certificate_name, tls.certificate.as_deref().map(encode_absolute_path)),
            (key_name, tls.key.as_deref().map(encode_absolute_path)),
            ("channel_binding", requires_binding.then(|| "require".to_owned())),
        ];
        let set = parameters.into_iter().filter_map(|(name, value)| Some((name, value?)));
        url::with_parameters(url, &Vec::from_iter(set))
    }

    /// Replaces its passwords with one that the user has typed.
    #[must_use]
    pub fn with_password(mut self, password: &str) -> Self {
        self.passwords = vec![Password {
            database: None,
            text: password.to_owned(),
        }];
        self
    }

    /// Returns the expected kind of server.
    pub fn product(&self) -> Product {
        self.product
    }

    /// Returns the place where the server listens.
    pub fn address(&self) -> &ServerAddress {
        &self.address
    }

    /// Returns the user to log in as.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Returns the database, if one was named.
    pub fn database(&self) -> Option<&str> {
        self.database.as_deref()
    }

    pub(super) fn parse_in(url: &str, environment: &dyn Environment) -> Result<Self, LoginError> {
        let (product, settings) = url::parse(url)?;
        if is_mysql(product) {
            mysql::named(product, settings, environment)
        } else {
            postgres::named(settings, environment)
        }
    }

    /// Returns the login for a local server. It has a password only if the user has named or chosen that server.
    pub(super) fn for_local(server: &LocalServer) -> Result<Self, LoginError> {
        Self::for_local_in(server, default_user(server), &Process)
    }

    fn for_local_in(server: &LocalServer, user: String, environment: &dyn Environment) -> Result<Self, LoginError> {
        // The address serves only as the name in a certificate. `open_local` chooses the socket.
        let address = ServerAddress::Tcp {
            host: "localhost".to_owned(),
            port: server.tcp.map_or(0, |listener| listener.address.port()),
        };
        let mut login = Self::new(server.product, address, user);
        if server.product == Product::PgBouncer {
            login.database = Some(CONSOLE.to_owned());
        }
        if !server.may_use_credentials {
            login.tls.mode = Some(TlsMode::Disable);
            if server.product == Product::Postgres {
                login.database = Some(postgres::MAINTENANCE_DATABASE.to_owned());
            }
            return Ok(login);
        }
        if is_mysql(server.product) {
            mysql::complete_local(login, server, environment)
        } else {
            postgres::complete_local(login, server, environment)
        }
    }

    fn new(product: Product, address: ServerAddress, user: String) -> Self {
        Self {
            product,
            address,
            user,
            database: None,
            passwords: Vec::new(),
            exposed_password_file: None,
            tls: TlsSettings::default(),
            connect_timeout: None,
            channel_binding: ChannelBinding::Prefer,
            options: None,
            public_key: None,
            allows_cleartext: false,
        }
    }

    /// Returns the address, followed by the database if one was named.
    pub(super) fn name(&self) -> String {
        match (&self.address, &self.database) {
            (ServerAddress::Tcp { .. }, Some(database)) => format!("{}/{database}", self.address),
            _ => self.address.to_string(),
        }
    }

    pub(super) fn password(&self, database: Option<&str>) -> Option<&str> {
        let mut passwords = self.passwords.iter();
        let password = passwords.find(|entry| entry.database.is_none() || entry.database.as_deref() == database)?;
        Some(password.text.as_str()).filter(|text| !text.is_empty())
    }

    /// Returns the PostgreSQL database for a login that names none. That is `postgres`, unless `.pgpass` has
    /// passwords only for other databases.
    pub(super) fn default_database(&self) -> &str {
        let usual = postgres::MAINTENANCE_DATABASE;
        let listed = self.passwords.first().and_then(|entry| entry.database.as_deref());
        listed.filter(|_| self.password(Some(usual)).is_none()).unwrap_or(usual)
    }

    /// Returns the error for a server that asks for a password which this login lacks.
    pub(super) fn missing_password(&self) -> DatabaseError {
        match &self.exposed_password_file {
            Some(path) => DatabaseError::Settings(format!(
                "it requires a password, and {0} is ignored because others have access to it; run chmod 600 {0}",
                path.display()
            )),
            None => DatabaseError::PasswordRequired,
        }
    }
}

impl fmt::Display for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.product {
            Product::Postgres | Product::PgBouncer => "postgres",
            Product::MySql => "mysql",
            Product::MariaDb => "mariadb",
        };
        let user = utf8_percent_encode(&self.user, RESERVED);
        let database = utf8_percent_encode(self.database().unwrap_or_default(), RESERVED);
        let ServerAddress::Unix(path) = &self.address else {
            return write!(formatter, "{scheme}://{user}@{}/{database}", self.address);
        };
        let path = path.to_string_lossy();
        write!(formatter, "{scheme}://{user}@/{database}?")?;
        match split_socket_path(&path).filter(|_| !is_mysql(self.product)) {
            Some((directory, port)) => {
                let directory = utf8_percent_encode(directory, RESERVED_IN_PATH);
                write!(formatter, "host={directory}&port={port}")
            }
            None => write!(formatter, "socket={}", utf8_percent_encode(&path, RESERVED_IN_PATH)),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Login({self})")
    }
}

fn encode_absolute_path(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    utf8_percent_encode(&path.to_string_lossy(), RESERVED_IN_PATH).to_string()
}

/// Returns the user that a local server admits without a password.
fn default_user(server: &LocalServer) -> String {
    match server.product {
        Product::PgBouncer => CONSOLE.to_owned(),
        Product::MySql | Product::MariaDb => Identity::Caller.name(server).unwrap_or_default(),
        Product::Postgres => {
            // The official image names its superuser in `POSTGRES_USER`.
            let configured = if qd_root::is_root() {
                ProcessDir::new(server.pid).variable("POSTGRES_USER")
            } else {
                Process.variable("PGUSER")
            };
            let user = configured.or_else(|| Identity::Owner.name(server));
            user.unwrap_or_else(|| "postgres".to_owned())
        }
    }
}

/// Returns whether a host setting means this machine: a socket's directory, `localhost` or a loopback address.
fn is_local_host(host: &str) -> bool {
    let is_loopback = host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
    is_loopback || host.starts_with('/') || host.eq_ignore_ascii_case("localhost")
}

fn is_same_host(first: &str, second: &str) -> bool {
    first.eq_ignore_ascii_case(second) || (is_local_host(first) && is_local_host(second))
}

/// Compares the paths of sockets. `/var/run` is a link to `/run`.
fn is_same_path(first: &str, second: &str) -> bool {
    fn normalize(path: &str) -> &str {
        let short = path.strip_prefix("/var").filter(|rest| rest.starts_with("/run/"));
        short.unwrap_or(path).trim_end_matches('/')
    }
    normalize(first) == normalize(second)
}

/// Returns whether a host setting leads to the network namespace and an address of a local server.
fn is_host_of(server: &LocalServer, host: &str) -> bool {
    let is_bound_address = server
        .tcp
        .is_some_and(|listener| host.parse() == Ok(listener.address.ip()));
    !server.is_isolated() && (is_local_host(host) || is_bound_address)
}
