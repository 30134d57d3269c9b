//! Parses `opensearch://[USER@]HOST[:PORT]/[PREFIX/]INDEX[?OPTION=VALUE&…]`, and the same with `elasticsearch://`.
//!
//! No error repeats a part of the text, because a misplaced password could be anywhere in it.

use std::{
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use http::uri::Authority;
use qd_core::parse_duration;

use crate::Error;

const SCHEMES: [&str; 2] = ["elasticsearch", "opensearch"];
const DEFAULT_PORT: u16 = 9200;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_LATENESS: Duration = Duration::from_secs(60);
/// The options whose values are paths.
const FILE_OPTIONS: [&str; 5] = ["password-file", "api-key-file", "ca", "cert", "key"];
const OTHER_OPTIONS: &str = "password-env, api-key-env, user, tls, time-field, limit, late, timeout";

/// The place from which a password or key is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SecretSource {
    File(PathBuf),
    Variable(String),
}

/// Indices on a server, with the settings for reading them. It never holds a secret.
#[derive(Debug, Clone, Default)]
pub struct Location {
    scheme: String,
    /// The host and port, as written.
    pub(crate) authority: String,
    /// The host, without the brackets of an IPv6 address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The path of the API behind a reverse proxy. It is empty or starts with a slash.
    pub(crate) prefix: String,
    /// Names and patterns, separated by commas.
    pub(crate) index: String,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<SecretSource>,
    pub(crate) api_key: Option<SecretSource>,
    tls: Option<bool>,
    pub(crate) ca: Option<PathBuf>,
    pub(crate) cert: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) time_field: Option<String>,
    /// The number of documents to read, or 0 for all.
    pub(crate) limit: Option<u64>,
    /// How far behind the newest document a new one may be while following.
    pub(crate) lateness: Duration,
    /// The time that the server may spend on one search.
    pub(crate) timeout: Duration,
}

fn invalid(reason: &str) -> Error {
    Error::Location(reason.to_owned())
}

fn decode(text: &str) -> String {
    String::from_utf8_lossy(&qd_os::text::percent_decode(text.as_bytes())).into_owned()
}

/// Returns whether a segment of the path can only be a name. `_doc/_search`, for example, would create a document.
fn is_name(segment: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.*,:+".contains(c);
    segment.chars().all(is_allowed) && !segment.starts_with('_') && !matches!(segment, "" | "." | "..")
}

impl Location {
    /// Returns whether a text has one of the two schemes.
    pub fn has_scheme(text: &str) -> bool {
        text.split_once("://")
            .is_some_and(|(scheme, _)| SCHEMES.iter().any(|known| scheme.eq_ignore_ascii_case(known)))
    }

    /// Returns a location's text with its relative paths resolved against `base`.
    pub fn with_absolute_paths(text: &str, base: &Path) -> String {
        let Some((address, options)) = text.split_once('?') else {
            return text.to_owned();
        };
        let base = base.to_string_lossy();
        let base = base.replace('%', "%25").replace('&', "%26").replace('\n', "%0A");
        let resolve = |option: &str| match option.split_once('=') {
            Some((name, path)) if FILE_OPTIONS.contains(&name) && !decode(path).starts_with('/') => {
                format!("{name}={}/{path}", base.trim_end_matches('/'))
            }
            _ => option.to_owned(),
        };
        format!(
            "{address}?{}",
            Vec::from_iter(options.split('&').map(resolve)).join("&")
        )
    }

    /// Returns the location without its user and options.
    pub fn name(&self) -> String {
        format!("{}://{}{}/{}", self.scheme, self.authority, self.prefix, self.index)
    }

    /// Returns whether to use TLS. A login is sent without it only after `tls=off`.
    pub(crate) fn uses_tls(&self) -> bool {
        let has_login = self.password.is_some() || self.api_key.is_some();
        self.tls.unwrap_or(has_login || self.has_tls_files())
    }

    fn has_tls_files(&self) -> bool {
        self.ca.is_some() || self.cert.is_some()
    }

    fn set_server(&mut self, text: &str) -> Result<(), Error> {
        let malformed = || invalid("expected HOST or HOST:PORT after the scheme");
        let authority: Authority = text.parse().map_err(|_| malformed())?;
        self.port = match text.get(authority.host().len()..) {
            _ if authority.host().is_empty() => return Err(malformed()),
            Some("") => DEFAULT_PORT,
            _ => authority.port_u16().ok_or_else(malformed)?,
        };
        authority.host().trim_matches(['[', ']']).clone_into(&mut self.host);
        text.clone_into(&mut self.authority);
        Ok(())
    }

    fn set_option(&mut self, name: &str, value: String) -> Result<(), Error> {
        let duration = || {
            let parsed = parse_duration(&value).ok().filter(|duration| !duration.is_zero());
            parsed.ok_or_else(|| Error::Location(format!("`{name}` must be a duration such as 90s")))
        };
        match name {
            "password" | "pass" | "api-key" | "api_key" | "apikey" | "token" => return Err(Error::SecretInLocation),
            "user" if value.contains(':') => return Err(Error::SecretInLocation),
            "user" => self.user = Some(value),
            "password-file" | "password-env" if self.password.is_some() => {
                return Err(invalid("set either `password-file` or `password-env`"));
            }
            "api-key-file" | "api-key-env" if self.api_key.is_some() => {
                return Err(invalid("set either `api-key-file` or `api-key-env`"));
            }
            "password-file" => self.password = Some(SecretSource::File(value.into())),
            "password-env" => self.password = Some(SecretSource::Variable(value)),
            "api-key-file" => self.api_key = Some(SecretSource::File(value.into())),
            "api-key-env" => self.api_key = Some(SecretSource::Variable(value)),
            "tls" => {
                self.tls = Some(match value.as_str() {
                    "on" | "true" => true,
                    "off" | "false" => false,
                    _ => return Err(invalid("`tls` must be on or off")),
                });
            }
            "ca" => self.ca = Some(value.into()),
            "cert" => self.cert = Some(value.into()),
            "key" => self.key = Some(value.into()),
            "time-field" if value.chars().all(|c| c.is_ascii_alphanumeric() || "@_.-".contains(c)) => {
                self.time_field = Some(value);
            }
            "time-field" => return Err(invalid("`time-field` must be the name of one field")),
            "limit" => {
                self.limit = Some(
                    value
                        .parse()
                        .map_err(|_| invalid("`limit` must be a number, or 0 for all"))?,
                )
            }
            "late" => self.lateness = duration()?,
            "timeout" => self.timeout = duration()?,
            _ => {
                let files = FILE_OPTIONS.join(", ");
                return Err(Error::Location(format!(
                    "unknown option: expected {files}, {OTHER_OPTIONS}"
                )));
            }
        }
        Ok(())
    }

    fn check_combination(&self) -> Result<(), Error> {
        Err(invalid(if self.user.is_some() != self.password.is_some() {
            "a login needs both a user and `password-file` or `password-env`"
        } else if self.password.is_some() && self.api_key.is_some() {
            "set either a password or an API key"
        } else if self.cert.is_some() != self.key.is_some() {
            "a client certificate needs both `cert` and `key`"
        } else if self.has_tls_files() && !self.uses_tls() {
            "`ca` and `cert` cannot be used with `tls=off`"
        } else {
            return Ok(());
        }))
    }
}

impl FromStr for Location {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let parts = text.split_once("://").filter(|_| Location::has_scheme(text));
        let (scheme, rest) = parts.ok_or_else(|| invalid("expected opensearch:// or elasticsearch://"))?;
        let (address, options) = rest.split_once('?').unwrap_or((rest, ""));
        let (user, address) = match address.rsplit_once('@') {
            // A password may contain a slash, so this comes before the path is split off.
            Some((user, _)) if decode(user).contains([':', '/']) => return Err(Error::SecretInLocation),
            Some((user, address)) => (Some(decode(user)), address),
            None => (None, address),
        };
        let (server, path) = address.split_once('/').unwrap_or((address, ""));
        let path = path.trim_end_matches('/');
        if !path.split('/').all(is_name) {
            return Err(invalid(
                "expected an index after the host, as in opensearch://HOST:9200/logs-*",
            ));
        }
        let (prefix, index) = match path.rsplit_once('/') {
            Some((prefix, index)) => (format!("/{prefix}"), index),
            None => (String::new(), path),
        };
        let mut location = Location {
            scheme: scheme.to_ascii_lowercase(),
            prefix,
            index: index.to_owned(),
            user,
            lateness: DEFAULT_LATENESS,
            timeout: DEFAULT_TIMEOUT,
            ..Location::default()
        };
        location.set_server(server)?;
        for option in options.split('&').filter(|option| !option.is_empty()) {
            let pair = option.split_once('=').filter(|(_, value)| !value.is_empty());
            let (name, value) = pair.ok_or_else(|| invalid("expected OPTION=VALUE after `?`"))?;
            location.set_option(name, decode(value))?;
        }
        location.check_combination()?;
        Ok(location)
    }
}
