//! Applies the options of the `mysql` and `mariadb` clients, their variables and `.my.cnf`.

use std::path::Path;

use super::{
    Environment, Login, LoginError, Password, PublicKey, ServerAddress, is_host_of, is_same_host, is_same_path,
    option_file, settings::Settings,
};
use crate::{
    connection::{
        LocalServer,
        tls::{TlsMode, TlsSettings},
    },
    model::Product,
};

const DEFAULT_PORT: u16 = 3306;
/// The socket in Debian's builds, in Red Hat's, and in MySQL's own.
const SOCKETS: [&str; 3] = [
    "/run/mysqld/mysqld.sock",
    "/var/lib/mysql/mysql.sock",
    "/tmp/mysql.sock",
];

const VARIABLES: [(&str, &str); 5] = [
    ("host", "MYSQL_HOST"),
    ("port", "MYSQL_TCP_PORT"),
    ("socket", "MYSQL_UNIX_PORT"),
    ("password", "MYSQL_PWD"),
    ("enable-cleartext-plugin", "LIBMYSQL_ENABLE_CLEARTEXT_PLUGIN"),
];

/// The options of a file that decide where and how to connect, besides all that start with `ssl` or `tls`. Its other
/// options, such as `prompt`, are for the interactive client.
const CONNECTION_OPTIONS: [&str; 14] = [
    "host",
    "port",
    "socket",
    "protocol",
    "user",
    "password",
    "database",
    "connect-timeout",
    "get-server-public-key",
    "server-public-key-path",
    "enable-cleartext-plugin",
    "bind-address",
    "dns-srv-name",
    "network-namespace",
];

/// The parameters of an application's URL that restrict nothing.
const IRRELEVANT: [&str; 5] = [
    "charset",
    "collation",
    "characterencoding",
    "parsetime",
    "servertimezone",
];

/// Returns the client's name for an option, given that of a file, of libpq or of a driver.
pub(super) fn option_name(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let own = match name.as_str() {
        "sslmode" => "ssl-mode",
        "sslrootcert" | "sslca" => "ssl-ca",
        "sslcert" => "ssl-cert",
        "sslkey" => "ssl-key",
        "unix-socket" => "socket",
        "pass" => "password",
        "allowpublickeyretrieval" => "get-server-public-key",
        _ => return name,
    };
    own.to_owned()
}

fn read_option_file(environment: &dyn Environment) -> Result<Settings, LoginError> {
    let Some(path) = environment.in_home(".my.cnf") else {
        return Ok(Settings::default());
    };
    let mut settings = option_file::read(&path, environment)?;
    settings.retain(|name| CONNECTION_OPTIONS.contains(&name) || name.starts_with("ssl") || name.starts_with("tls"));
    Ok(settings)
}

/// Completes the settings of a URL.
pub(super) fn named(product: Product, url: Settings, environment: &dyn Environment) -> Result<Login, LoginError> {
    let mut settings = url.clone();
    for defaults in [
        read_option_file(environment)?,
        Settings::from_variables(VARIABLES, environment),
    ] {
        if !is_for_another_server(&defaults, &settings) {
            add_defaults(&mut settings, defaults);
        }
    }
    let address = take_address(&mut settings, &url, environment)?;
    let login = Login::new(product, address, environment.account().unwrap_or_default());
    apply(login, settings, environment)
}

/// Returns whether `defaults` name a host that is not the one in `chosen`, or another port of that host.
fn is_for_another_server(defaults: &Settings, chosen: &Settings) -> bool {
    let Some(usual_host) = defaults.get("host") else {
        return false;
    };
    let has_other_host =
        (chosen.get("host").or(chosen.get("socket"))).is_some_and(|host| !is_same_host(host, usual_host));
    let ports = chosen.get("port").zip(defaults.get("port"));
    has_other_host || ports.is_some_and(|(port, usual_port)| port != usual_port)
}

fn add_defaults(settings: &mut Settings, mut defaults: Settings) {
    let users = settings.get("user").zip(defaults.get("user"));
    if users.is_some_and(|(user, usual_user)| user != usual_user) {
        defaults.take("password");
    }
    if settings.get("ssl-mode").is_some() {
        defaults.retain(|name| !["ssl", "ssl-verify-server-cert"].contains(&name));
    }
    settings.complete(defaults);
}

fn take_address(
    settings: &mut Settings,
    url: &Settings,
    environment: &dyn Environment,
) -> Result<ServerAddress, LoginError> {
    let host = settings.take_host()?.unwrap_or_else(|| "localhost".to_owned());
    let port = settings.take_port()?.unwrap_or(DEFAULT_PORT);
    let configured = settings.take_text("socket");
    let wants_socket = settings.take_with("protocol", "TCP or SOCKET", |protocol| {
        match protocol.to_ascii_lowercase().as_str() {
            "tcp" => Some(false),
            "socket" => Some(true),
            _ => None,
        }
    })?;
    if host.starts_with('/') {
        return Ok(ServerAddress::Unix(host.into()));
    }
    let found = SOCKETS.into_iter().find(|path| environment.exists(Path::new(path)));
    let socket = configured.as_deref().or(found);
    // To the client `localhost` means the socket, unless it is given a port.
    let implies_socket = host == "localhost" && url.get("port").is_none() && socket.is_some();
    let uses_socket = url.get("socket").is_some() || wants_socket.unwrap_or(implies_socket);
    if !uses_socket {
        return Ok(ServerAddress::Tcp { host, port });
    }
    if !is_same_host(&host, "localhost") {
        return Err(LoginError::Invalid {
            setting: "host".to_owned(),
            expected: "localhost with a unix socket",
        });
    }
    Ok(ServerAddress::Unix(environment.expand(socket.unwrap_or(SOCKETS[0]))))
}

/// Adds the variables and options that are meant for a local server.
pub(super) fn complete_local(
    login: Login,
    server: &LocalServer,
    environment: &dyn Environment,
) -> Result<Login, LoginError> {
    let mut settings = Settings::default();
    let file = read_option_file(environment)?;
    // A file without a host is for this machine's server, and not for one in a container.
    if is_for_local_server(&file, server) && !server.is_isolated() {
        settings = file;
    }
    let variables = Settings::from_variables(VARIABLES, environment);
    if is_for_local_server(&variables, server) {
        add_defaults(&mut settings, variables);
    }
    settings.retain(|name| !["host", "port", "socket", "protocol"].contains(&name));
    apply(login, settings, environment)
}

/// Returns whether the client would reach a local server with these settings, as far as they have an address.
fn is_for_local_server(settings: &Settings, server: &LocalServer) -> bool {
    let host = settings.get("host");
    if host.is_some_and(|host| !is_host_of(server, host)) {
        return false;
    }
    match settings.get("socket") {
        Some(socket) if host.is_none_or(|host| host == "localhost") => {
            server.socket_paths.iter().any(|path| is_same_path(path, socket))
        }
        _ => settings.get("port").is_none_or(|port| match server.tcp {
            Some(listener) => port.parse() == Ok(listener.address.port()),
            None => host.is_none_or(|host| host == "localhost"),
        }),
    }
}

/// Applies all but the address.
fn apply(mut login: Login, mut settings: Settings, environment: &dyn Environment) -> Result<Login, LoginError> {
    if let Some(user) = settings.take_text("user") {
        login.user = user;
    }
    let password = settings.take_text("password");
    login.passwords = Vec::from_iter(password.map(|text| Password { database: None, text }));
    login.database = settings.take_text("database");
    login.connect_timeout = settings.take_timeout("connect-timeout")?;
    login.allows_cleartext = settings.take_flag("enable-cleartext-plugin")? == Some(true);
    let may_request_key = settings.take_flag("get-server-public-key")? == Some(true);
    login.public_key = match settings.take_text("server-public-key-path") {
        Some(path) => Some(PublicKey::File(environment.expand(&path))),
        None => may_request_key.then_some(PublicKey::FromServer),
    };
    login.tls = take_tls(&mut settings, environment)?;
    settings.retain(|name| !IRRELEVANT.contains(&name));
    settings.finish()?;
    Ok(login)
}

fn take_tls(settings: &mut Settings, environment: &dyn Environment) -> Result<TlsSettings, LoginError> {
    let chosen = settings.take_tls_mode(
        "ssl-mode",
        "DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY",
    )?;
    // These two are MariaDB's.
    let is_enabled = settings.take_flag("ssl")?;
    let verifies = settings.take_flag("ssl-verify-server-cert")?;
    let [ca, certificate, key] =
        ["ssl-ca", "ssl-cert", "ssl-key"].map(|name| settings.take_text(name).map(|path| environment.expand(&path)));

    let mode = match (chosen, verifies, is_enabled) {
        (_, Some(true), _) => Some(TlsMode::VerifyFull),
        (Some(mode), ..) => Some(mode),
        (None, _, Some(false)) => Some(TlsMode::Disable),
        // To MySQL's client, a CA implies this mode.
        (None, ..) if ca.is_some() => Some(TlsMode::VerifyCa),
        (None, Some(false), _) => Some(TlsMode::Prefer),
        (None, None, _) => None,
    };
    let is_required = is_enabled == Some(true);
    let weakest = if is_required {
        TlsMode::Require
    } else {
        TlsMode::Disable
    };
    if mode == Some(TlsMode::VerifyCa) && ca.is_none() {
        return Err(LoginError::Invalid {
            setting: "ssl-ca".to_owned(),
            expected: "a file with ssl-mode=VERIFY_CA",
        });
    }
    // qd offers both of these versions, and no others.
    if let Some(versions) = settings.take("tls-version")
        && !["TLSv1.2", "TLSv1.3"]
            .iter()
            .all(|version| versions.value.contains(version))
    {
        return Err(versions.unsupported());
    }
    Ok(TlsSettings {
        mode: mode.map(|mode| mode.max(weakest)),
        is_required,
        ca,
        certificate,
        key,
    })
}
