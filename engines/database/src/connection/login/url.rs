//! Splits a connection URL into settings.
//!
//! libpq's URLs are not those of the `url` crate: a user or a port may come without a host, `#` and `+` are ordinary
//! characters, and the host may be an encoded directory.

use percent_encoding::percent_decode_str;
use url::Host;

use super::{LoginError, mysql, settings::Settings};
use crate::{connection::is_mysql, model::Product};

/// The advice for a URL whose password may have spilled into its other parts, which therefore must not be shown.
const UNENCODED: LoginError = LoginError::Url("write `/`, `?` and `@` in a name or password as `%2F`, `%3F` and `%40`");

/// Returns the product, and the settings by the names that its client uses.
pub(super) fn parse(url: &str) -> Result<(Product, Settings), LoginError> {
    let (scheme, rest) = url.trim().split_once("://").ok_or(LoginError::Scheme)?;
    // SQLAlchemy appends its driver, as in `postgresql+psycopg`.
    let product = match scheme.to_ascii_lowercase().split('+').next() {
        Some("postgres" | "postgresql") => Product::Postgres,
        Some("mysql") => Product::MySql,
        Some("mariadb") => Product::MariaDb,
        _ => return Err(LoginError::Scheme),
    };
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (account, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = account.split_once(':').unwrap_or((account, ""));
    let may_have_spilled = account.is_empty() && address.contains(':') && query.contains('@');
    if database.contains('@') || may_have_spilled {
        return Err(UNENCODED);
    }
    let (host, port) = split_address(address)?;

    let database_name = if is_mysql(product) { "database" } else { "dbname" };
    let mut pairs = vec![
        ("user".to_owned(), decode(user)?),
        ("password".to_owned(), decode(password)?),
        ("host".to_owned(), host),
        ("port".to_owned(), port.to_owned()),
        (database_name.to_owned(), decode(database)?),
    ];
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) =
            (parameter.split_once('=')).ok_or(LoginError::Url("expected NAME=VALUE after `?` and `&`"))?;
        if name.contains('@') {
            return Err(UNENCODED);
        }
        pairs.push((decode(name)?, decode(value)?));
    }
    let mut settings = Settings::default();
    for (name, value) in pairs {
        let label = format!("{name} in the URL");
        let name = if is_mysql(product) {
            mysql::option_name(&name)
        } else {
            name
        };
        settings.set(&name, value, label);
    }
    Ok((product, settings))
}

/// Returns a URL that [`parse`] accepts without its passwords, and with all of its other settings.
pub(super) fn without_password(url: &str) -> String {
    let (scheme, rest) = url.trim().split_once("://").unwrap_or_default();
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut public = match rest.rsplit_once('@') {
        Some((account, place)) => format!("{scheme}://{}@{place}", account.split(':').next().unwrap_or_default()),
        None => format!("{scheme}://{rest}"),
    };
    let is_public = |parameter: &&str| {
        let name = parameter.split_once('=').and_then(|(name, _)| decode(name).ok());
        name.is_some_and(|name| !mysql::option_name(&name).ends_with("password"))
    };
    for (index, parameter) in query.split('&').filter(is_public).enumerate() {
        public.extend([if index == 0 { "?" } else { "&" }, parameter]);
    }
    public
}

/// Returns the encoded parameters of a URL that do not select its server, user or database.
pub(super) fn options(url: &str) -> Vec<(&str, String)> {
    const SELECTORS: [&str; 7] = ["host", "port", "socket", "protocol", "user", "dbname", "database"];
    let query = url.split_once('?').map_or("", |(_, query)| query);
    let pairs = query.split('&').filter_map(|parameter| parameter.split_once('='));
    let options = pairs.filter(|(name, _)| !SELECTORS.contains(&mysql::option_name(name).as_str()));
    options.map(|(name, value)| (name, value.to_owned())).collect()
}

/// Returns a URL with these encoded parameters, in place of its own ones of the same meaning.
pub(super) fn with_parameters(url: &str, added: &[(&str, String)]) -> String {
    let (start, query) = url.split_once('?').unwrap_or((url, ""));
    let is_kept = |parameter: &&str| {
        let name = parameter.split_once('=').map(|(name, _)| mysql::option_name(name));
        name.is_some_and(|name| added.iter().all(|(own, _)| mysql::option_name(own) != name))
    };
    let mut parameters = Vec::from_iter(query.split('&').filter(is_kept).map(str::to_owned));
    parameters.extend(added.iter().map(|(name, value)| format!("{name}={value}")));
    if parameters.is_empty() {
        return start.to_owned();
    }
    format!("{start}?{}", parameters.join("&"))
}

/// Returns the decoded host and the port. Either may be empty.
fn split_address(address: &str) -> Result<(String, &str), LoginError> {
    if address.contains(',') {
        return Err(LoginError::Url("expected one host; lists are unsupported"));
    }
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    let host = decode(host)?;
    if host.is_empty() || host.starts_with('/') {
        return Ok((host, port));
    }
    match Host::parse(&host) {
        Ok(Host::Ipv6(ip)) => Ok((ip.to_string(), port)),
        Ok(host) => Ok((host.to_string(), port)),
        Err(_) => Err(LoginError::Url("expected a host name, or an IPv6 address in brackets")),
    }
}

fn decode(text: &str) -> Result<String, LoginError> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) if !text.contains('\0') => Ok(text.into_owned()),
        _ => Err(LoginError::Url(
            "a `%` escape is NUL or not UTF-8; write `%` itself as `%25`",
        )),
    }
}
