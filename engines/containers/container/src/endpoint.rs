//! The address of a source of containers.

use std::{fmt, path::PathBuf, str::FromStr};

use crate::daemonless::Store;

use crate::{Error, SshAddress, cri};

/// A source of containers. Its text form holds everything that another process needs to connect.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// The store of `qd container run`: `local` or `local://DIR`.
    Local(PathBuf),
    /// A daemon's socket: `unix://PATH` or an absolute path.
    Unix(PathBuf),
    /// A daemon on the network: `tcp://HOST[:PORT]`, `http://…` or `https://…[?certs=DIR][&insecure]`.
    Tcp {
        /// `HOST:PORT`.
        address: String,
        /// `None` for plain HTTP.
        tls: Option<TlsConfig>,
    },
    /// A daemon on another host: `ssh://[USER@]HOST[:PORT][/SOCKET]`.
    Ssh(SshAddress),
    /// The socket of a runtime of Kubernetes: `cri://PATH`, or a socket named `containerd.sock` or `crio.sock`.
    Cri(PathBuf),
}

/// The TLS settings of an [`Endpoint`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TlsConfig {
    /// A directory with `ca.pem`, `cert.pem` and `key.pem`, each of which is optional.
    pub(crate) certs: Option<PathBuf>,
    pub(crate) skips_verification: bool,
}

impl Endpoint {
    /// Parses an endpoint. `tls` applies to the scheme `tcp`, which does not determine it.
    pub(crate) fn parse(text: &str, tls: Option<TlsConfig>) -> Result<Self, Error> {
        let invalid = |reason: &str| {
            let text = qd_redact::Redactor::configured().text(text);
            Error::Invalid(format!("invalid endpoint `{text}`: {reason}"))
        };
        let tcp = |host: &str, tls: Option<TlsConfig>| {
            let host = host.trim_end_matches('/');
            let authority = hyper::http::uri::Authority::from_str(host).ok();
            let authority = authority.filter(|parsed| !parsed.host().is_empty() && !host.contains('@'));
            let address = match authority {
                Some(parsed) if parsed.port_u16().is_some() => host.to_owned(),
                Some(parsed) if parsed.host() == host => format!("{host}:{}", if tls.is_some() { 2376 } else { 2375 }),
                _ => return Err(invalid("expected HOST:PORT after the scheme")),
            };
            Ok(Self::Tcp { address, tls })
        };
        match text.split_once("://").unwrap_or(("", text)) {
            _ if text.contains(char::is_control) => Err(invalid("it contains a control character")),
            ("", "local") => Store::default_dir()
                .map(Self::Local)
                .ok_or_else(|| invalid("HOME is not set")),
            ("local", dir) if dir.starts_with('/') => Ok(Self::Local(dir.into())),
            ("cri", path) if path.starts_with('/') => Ok(Self::Cri(path.into())),
            ("" | "unix", path) if path.starts_with('/') && cri::sockets::has_runtime_name(path.as_ref()) => {
                Ok(Self::Cri(path.into()))
            }
            ("" | "unix", path) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            ("tcp", host) => tcp(host, tls),
            ("http", host) => tcp(host, None),
            ("https", rest) => {
                let (host, query) = rest.split_once('?').unwrap_or((rest, ""));
                let mut config = TlsConfig {
                    certs: None,
                    skips_verification: false,
                };
                for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
                    match parameter.strip_prefix("certs=") {
                        Some(dir) if dir.starts_with('/') => config.certs = Some(dir.into()),
                        None if parameter == "insecure" => config.skips_verification = true,
                        _ => return Err(invalid("expected the parameters certs=/DIR and insecure")),
                    }
                }
                tcp(host, Some(config))
            }
            ("ssh", rest) => SshAddress::parse(rest)
                .map(Self::Ssh)
                .map_err(|error| invalid(&error.to_string())),
            _ => Err(invalid(
                "expected unix:///PATH, tcp://HOST:PORT, https://HOST:PORT, ssh://HOST, cri:///PATH or local",
            )),
        }
    }
}

impl FromStr for Endpoint {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::parse(text, None)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(dir) => write!(f, "local://{}", dir.display()),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Cri(path) => write!(f, "cri://{}", path.display()),
            Self::Ssh(address) => address.fmt(f),
            Self::Tcp { address, tls: None } => write!(f, "http://{address}"),
            Self::Tcp {
                address,
                tls: Some(tls),
            } => {
                let certs = tls.certs.iter().map(|dir| format!("certs={}", dir.display()));
                let query = Vec::from_iter(certs.chain(tls.skips_verification.then(|| "insecure".to_owned())));
                let separator = if query.is_empty() { "" } else { "?" };
                write!(f, "https://{address}{separator}{}", query.join("&"))
            }
        }
    }
}
