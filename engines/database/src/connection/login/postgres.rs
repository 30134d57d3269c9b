//! Applies libpq's parameters, its `PG*` variables and its files.

use std::path::{Path, PathBuf};

use tokio_postgres::config::ChannelBinding;

use super::{
    CONSOLE, Environment, Login, LoginError, Password, ServerAddress, is_host_of, is_same_host, is_same_path, pgpass,
    settings::Settings,
};
use crate::{
    connection::{
        LocalServer,
        tls::{TlsMode, TlsSettings},
    },
    model::Product,
};

/// The database that every cluster has for tools.
pub(super) const MAINTENANCE_DATABASE: &str = "postgres";
const DEFAULT_PORT: u16 = 5432;
/// The directories of the socket in the distributions' builds and in PostgreSQL's own.
const SOCKET_DIRECTORIES: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// The parameters that are applied, with their variables.
const APPLIED: [(&str, &str); 13] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("user", "PGUSER"),
    ("dbname", "PGDATABASE"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("options", "PGOPTIONS"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
];

/// The parameters that are refused, with their variables and the values that describe what qd does anyway.
const REFUSED: [(&str, &str, &[&str]); 14] = [
    ("service", "PGSERVICE", &[]),
    ("hostaddr", "PGHOSTADDR", &[]),
    ("require_auth", "PGREQUIREAUTH", &[]),
    ("requirepeer", "PGREQUIREPEER", &[]),
    ("requiressl", "PGREQUIRESSL", &["0"]),
    ("sslcrl", "PGSSLCRL", &[]),
    ("sslcrldir", "PGSSLCRLDIR", &[]),
    ("sslcertmode", "PGSSLCERTMODE", &["allow"]),
    ("sslnegotiation", "PGSSLNEGOTIATION", &["postgres"]),
    ("sslsni", "PGSSLSNI", &["1"]),
    (
        "ssl_min_protocol_version",
        "PGSSLMINPROTOCOLVERSION",
        &["TLSv1", "TLSv1.1", "TLSv1.2"],
    ),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", &["TLSv1.3"]),
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"]),
    (
        "target_session_attrs",
        "PGTARGETSESSIONATTRS",
        &["any", "prefer-standby"],
    ),
];

/// The parameters of an application's URL that restrict nothing. The last four are Prisma's.
const IRRELEVANT: [&str; 14] = [
    "application_name",
    "fallback_application_name",
    "client_encoding",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_count",
    "tcp_user_timeout",
    "load_balance_hosts",
    "sslcompression",
    "schema",
    "pgbouncer",
    "connection_limit",
    "pool_timeout",
];

/// Splits the path of a PostgreSQL socket into the values of `host` and `port`.
pub(crate) fn split_socket_path(path: &str) -> Option<(&str, u16)> {
    let (directory, port) = path.rsplit_once("/.s.PGSQL.")?;
    Some((directory, port.parse().ok()?))
}

fn socket_path(directory: &str, port: u16) -> PathBuf {
    Path::new(directory).join(format!(".s.PGSQL.{port}"))
}

fn variables(environment: &dyn Environment) -> Settings {
    let refused = REFUSED.map(|(name, variable, _)| (name, variable));
    Settings::from_variables(APPLIED.into_iter().chain(refused), environment)
}

/// Completes the settings of a URL.
pub(super) fn named(mut settings: Settings, environment: &dyn Environment) -> Result<Login, LoginError> {
    let mut defaults = variables(environment);
    if let Some((named, usual)) = settings.get("host").zip(defaults.get("host"))
        && !is_same_host(named, usual)
    {
        // That password is for the server in `PGHOST`.
        defaults.take("password");
    }
    settings.complete(defaults);

    let port = settings.take_port()?.unwrap_or(DEFAULT_PORT);
    let host = settings.take_host()?.unwrap_or_else(|| {
        let mut directories = SOCKET_DIRECTORIES.into_iter();
        let found = directories.find(|directory| environment.exists(&socket_path(directory, port)));
        found.unwrap_or(SOCKET_DIRECTORIES[0]).to_owned()
    });
    let address = if host.starts_with('/') {
        ServerAddress::Unix(socket_path(&host, port))
    } else {
        let host = host.clone();
        ServerAddress::Tcp { host, port }
    };
    let mut login = Login::new(Product::Postgres, address, environment.account().unwrap_or_default());
    let is_host = |entry: &str| {
        if host.starts_with('/') {
            entry == "localhost" || is_same_path(entry, &host)
        } else {
            entry.eq_ignore_ascii_case(&host)
        }
    };
    apply(&mut login, settings, is_host, port, environment)?;
    if login.database() == Some(CONSOLE) {
        login.product = Product::PgBouncer;
    }
    Ok(login)
}

/// Adds the variables and `.pgpass` entries that are meant for a local server.
pub(super) fn complete_local(
    default: Login,
    server: &LocalServer,
    environment: &dyn Environment,
) -> Result<Login, LoginError> {
    let sockets = Vec::from_iter(server.unix_sockets().into_iter().filter_map(split_socket_path));
    let tcp_port = server.tcp.map(|listener| listener.address.port());
    let port = tcp_port.or(sockets.first().map(|(_, port)| *port)).unwrap_or_default();
    let is_host = |host: &str| {
        let is_own_directory = sockets.iter().any(|(directory, _)| is_same_path(directory, host));
        is_host_of(server, host) && (is_own_directory || !host.starts_with('/'))
    };

    let mut settings = variables(environment);
    let has_other_host = settings.take_text("host").is_some_and(|host| !is_host(&host));
    let has_other_port = settings.take_text("port").is_some_and(|text| text != port.to_string());
    let has_own_address = settings.get("service").or(settings.get("hostaddr")).is_some();
    if has_other_host || has_other_port || has_own_address {
        settings.retain(|name| name == "passfile");
    }
    let is_console = server.product == Product::PgBouncer;
    if is_console {
        settings.take("dbname");
    }
    let mut login = default.clone();
    apply(&mut login, settings, is_host, port, environment)?;
    // The console admits only its own user without a password, and `PGUSER` is usually an application's.
    if is_console && login.password(Some(CONSOLE)).is_none() {
        login.user = default.user;
    }
    Ok(login)
}

/// Applies all but the address. `is_host` and `port` select the lines of `.pgpass`.
fn apply(
    login: &mut Login,
    mut settings: Settings,
    is_host: impl Fn(&str) -> bool,
    port: u16,
    environment: &dyn Environment,
) -> Result<(), LoginError> {
    if let Some(user) = settings.take_text("user") {
        login.user = user;
    }
    login.database = settings.take_text("dbname").or(login.database.take());
    login.options = settings.take_text("options");
    login.connect_timeout = settings.take_timeout("connect_timeout")?;
    let binding = settings.take_with("channel_binding", "disable, prefer or require", |value| match value {
        "disable" => Some(ChannelBinding::Disable),
        "prefer" => Some(ChannelBinding::Prefer),
        "require" => Some(ChannelBinding::Require),
        _ => None,
    })?;
    login.channel_binding = binding.unwrap_or(ChannelBinding::Prefer);
    login.tls = take_tls(&mut settings, environment)?;

    let password_file = settings.take_text("passfile").map(|path| environment.expand(&path));
    if let Some(text) = settings.take_text("password") {
        login.passwords = vec![Password { database: None, text }];
    } else if let Some(path) = password_file.or_else(|| environment.in_home(".pgpass"))
        && let Some(file) = environment.file(&path)?
    {
        // libpq has the same rule.
        if file.mode & 0o077 == 0 {
            login.passwords = pgpass::find(&file, is_host, port, &login.user);
        } else {
            login.exposed_password_file = Some(path);
        }
    }

    for (name, _, accepted) in REFUSED {
        if settings.get(name).is_some_and(|value| accepted.contains(&value)) {
            settings.take(name);
        }
    }
    settings.retain(|name| !IRRELEVANT.contains(&name));
    settings.finish()
}

fn take_tls(settings: &mut Settings, environment: &dyn Environment) -> Result<TlsSettings, LoginError> {
    let mut mode = settings.take_tls_mode("sslmode", "disable, allow, prefer, require, verify-ca or verify-full")?;
    let is_required = settings.take_flag("ssl")? == Some(true);
    if is_required {
        mode = mode.map(|mode| mode.max(TlsMode::Require));
    }
    let uses_system_roots = settings.get("sslrootcert") == Some("system");
    let mut take_file = |name, default| match settings.take_text(name) {
        Some(path) => Some(environment.expand(&path)),
        None => environment.in_home(default).filter(|path| environment.exists(path)),
    };
    let ca = take_file("sslrootcert", ".postgresql/root.crt").filter(|_| !uses_system_roots);
    let certificate = take_file("sslcert", ".postgresql/postgresql.crt");
    let key = take_file("sslkey", ".postgresql/postgresql.key");

    // Anyone can get a certificate from a public CA, so only its name proves anything.
    if uses_system_roots && *mode.get_or_insert(TlsMode::VerifyFull) != TlsMode::VerifyFull {
        return Err(LoginError::Invalid {
            setting: "sslmode".to_owned(),
            expected: "verify-full with sslrootcert=system",
        });
    }
    if mode == Some(TlsMode::VerifyCa) && ca.is_none() {
        return Err(LoginError::Invalid {
            setting: "sslrootcert".to_owned(),
            expected: "a file with sslmode=verify-ca",
        });
    }
    if let Some(path) = environment.in_home(".postgresql/root.crl")
        && ca.is_some()
        && environment.exists(&path)
    {
        let reason = "revocation lists are unsupported".to_owned();
        return Err(LoginError::File { path, reason });
    }
    Ok(TlsSettings {
        mode,
        is_required,
        ca,
        certificate,
        key,
    })
}
