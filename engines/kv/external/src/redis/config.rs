//! Addresses, logins and TLS settings.

use std::{fmt, net::IpAddr, path::PathBuf, sync::Arc};

use tokio_rustls::rustls::ClientConfig;

use crate::redis::error::{Error, Result};

const DEFAULT_PORT: u16 = 6379;

pub(crate) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The address of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// A host and a port.
    Tcp(String, u16),
    /// A unix socket.
    Unix(PathBuf),
}

impl Address {
    /// Parses `HOST`, `HOST:PORT`, `[IPV6]:PORT` or `PORT`. An empty host, as in `$UNSET:6379`, is invalid.
    #[must_use]
    pub fn parse_tcp(text: &str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            _ if text.ends_with(']') || text.parse::<IpAddr>().is_ok() => (text, DEFAULT_PORT),
            Some((host, port)) => (host, port.parse().ok()?),
            None if text.bytes().all(|byte| byte.is_ascii_digit()) => ("127.0.0.1", text.parse().ok()?),
            None => (text, DEFAULT_PORT),
        };
        Self::tcp(host, port)
    }

    fn tcp(host: &str, port: u16) -> Option<Self> {
        let host = host.trim_matches(['[', ']']);
        let is_name = host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        let is_valid = port != 0 && (1..256).contains(&host.len()) && (is_name || host.parse::<IpAddr>().is_ok());
        is_valid.then(|| Self::Tcp(host.to_owned(), port))
    }

    /// Returns the address of a peer that this node names. A remote node's loopback is its own machine, not ours.
    pub(crate) fn peer(&self, host: &str, port: &str) -> Option<Self> {
        let host = match self {
            Self::Tcp(own, _) if host.is_empty() || is_loopback(host) && !is_loopback(own) => own,
            _ => host,
        };
        Self::tcp(host, port.parse().ok()?)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path) => path.display().fmt(f),
        }
    }
}

impl serde::Serialize for Address {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Credentials. They have no `Debug`, so that they reach no log.
#[derive(Clone, Default)]
pub struct Login {
    /// The ACL user (default: `default`).
    pub user: Option<String>,
    /// Its password.
    pub password: Option<String>,
}

/// TLS settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// The CA certificates (default: the system's).
    pub ca: Option<PathBuf>,
    /// The client's certificate.
    pub cert: Option<PathBuf>,
    /// The key of `cert`.
    pub key: Option<PathBuf>,
    /// The name to send and verify instead of each node's host.
    pub server_name: Option<String>,
}

impl TlsConfig {
    pub(crate) fn load(&self) -> Result<Arc<ClientConfig>> {
        let load = || -> Result<_, Box<dyn std::error::Error>> {
            let ca = self.ca.as_deref().map(qd_tls::read_certificates).transpose()?;
            let builder = qd_tls::client_builder()?.with_root_certificates(qd_tls::roots(ca)?);
            Ok(match (&self.cert, &self.key) {
                (Some(cert), Some(key)) => {
                    builder.with_client_auth_cert(qd_tls::read_certificates(cert)?, qd_tls::read_key(key)?)?
                }
                (None, None) => builder.with_no_client_auth(),
                _ => return Err("`cert` and `key` must be set together".into()),
            })
        };
        load().map(Arc::new).map_err(|error| Error::Tls(error.to_string()))
    }
}

/// The settings of a [`Client`](crate::redis::Client).
#[derive(Clone)]
pub struct Config {
    /// The node from which the others are discovered.
    pub address: Address,
    /// The database that the user named, or 0.
    pub db: u32,
    /// The login for the named node, and for those to which the deployment sends its clients.
    pub login: Login,
    /// Further addresses that get the logins if they are discovered.
    pub send_login_to: Vec<Address>,
    /// The login for a Sentinel that rejects `login`.
    pub sentinel_login: Login,
    /// The only one of a Sentinel's masters to show.
    pub master: Option<String>,
    /// Enables TLS.
    pub tls: Option<TlsConfig>,
}

impl Config {
    /// Parses `HOST[:PORT]`, a socket's path, or `redis[s]://[[USER:]PASSWORD@]HOST[:PORT][/DB]` as redis-cli does.
    pub fn parse(text: &str) -> Result<Self> {
        // The text may contain a password, so it is not repeated.
        let expected = "invalid Redis address: expected HOST[:PORT], a socket's path or redis[s]://HOST[:PORT][/DB]";
        Self::try_parse(text).ok_or_else(|| Error::Invalid(expected.to_owned()))
    }

    fn try_parse(text: &str) -> Option<Self> {
        let at = |address| Self {
            address,
            db: 0,
            login: Login::default(),
            send_login_to: Vec::new(),
            sentinel_login: Login::default(),
            master: None,
            tls: None,
        };
        let is_path = text.starts_with(['/', '.']) || text.ends_with(".sock");
        let (scheme, rest) = (text.split_once("://")).unwrap_or((if is_path { "unix" } else { "redis" }, text));
        let tls = match scheme {
            "unix" | "redis+unix" if !rest.contains('?') && (is_path && rest == text || rest.starts_with('/')) => {
                return Some(at(Address::Unix(rest.into())));
            }
            "redis" | "valkey" => None,
            "rediss" | "valkeys" => Some(TlsConfig::default()),
            _ => return None,
        };
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let [user, password] = [user, password].map(|part| {
            (!part.is_empty()).then(|| String::from_utf8_lossy(&qd_os::text::percent_decode(part.as_bytes())).into())
        });
        let (host, db) = rest.split_once('/').unwrap_or((rest, ""));
        Some(Self {
            db: if db.is_empty() { 0 } else { db.parse().ok()? },
            login: Login { user, password },
            tls,
            ..at(Address::parse_tcp(host)?)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_defaults() {
        for (text, address) in [
            ("cache", "cache:6379"),
            ("7000", "127.0.0.1:7000"),
            ("::1", "[::1]:6379"),
            ("valkey://[::1]:7/", "[::1]:7"),
            ("unix:///run/r", "/run/r"),
            ("r.sock", "r.sock"),
        ] {
            assert_eq!(Config::parse(text).unwrap().address.to_string(), address);
        }
    }

    #[test]
    fn url_has_login_database_and_tls() {
        let config = Config::parse("rediss://ops:a%2Fb@c@cache:1/3").unwrap();
        assert_eq!(config.login.user.as_deref(), Some("ops"));
        assert_eq!(config.login.password.as_deref(), Some("a/b@c"));
        assert_eq!((config.db, config.tls.is_some()), (3, true));
    }

    #[test]
    fn invalid_address_is_not_repeated() {
        for text in [
            "",
            "a:0",
            "a:",
            ":6379",
            "redis://:pw1@:6379",
            "a:1,b:2",
            "http://:pw1@a",
            "redis://:pw1@a/x",
            "unix:///a?pass=pw1",
            "unix://:pw1@/a.sock",
        ] {
            assert!(!Config::parse(text).err().unwrap().to_string().contains("pw1"));
        }
    }

    #[test]
    fn loopback_of_a_remote_node_is_not_this_machine() {
        let peer = |own, host| Some(Address::parse_tcp(own)?.peer(host, "7")?.to_string());
        assert_eq!(peer("cache", "127.0.0.1").unwrap(), "cache:7");
        assert_eq!(peer("localhost", "127.0.0.2").unwrap(), "127.0.0.2:7");
        assert_eq!(peer("cache", "/run/other.sock"), None);
    }
}
