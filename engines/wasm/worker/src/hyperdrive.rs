//! Hyperdrive bindings, which stand for their local connection strings. No message here may contain one.

use percent_encoding::percent_decode_str;
use qd_tree::{ConfigError, Node, Spanned};
use serde::Deserialize;
use serde_json::{Value, json};
use url::{Position, Url};

use crate::{LoadError, Settings, dotenv::Secrets};

/// The starts of the variables that override a binding's string, in wrangler's order of precedence.
const VARIABLE_PREFIXES: [&str; 2] = [
    "CLOUDFLARE_HYPERDRIVE_LOCAL_CONNECTION_STRING_",
    "WRANGLER_HYPERDRIVE_LOCAL_CONNECTION_STRING_",
];
const DEFAULT_PORTS: [(&str, u16); 3] = [("postgres", 5432), ("postgresql", 5432), ("mysql", 3306)];

#[derive(Deserialize)]
pub(crate) struct HyperdriveConfig {
    pub(crate) binding: Spanned<String>,
    #[serde(rename = "localConnectionString")]
    connection_string: Option<String>,
    #[serde(default)]
    remote: bool,
    #[serde(skip)]
    pub(crate) position: Option<crate::Position>,
}

#[derive(Debug, thiserror::Error)]
enum HyperdriveError {
    #[error("`remote` is unsupported")]
    Remote,
    #[error("it has no database: add `localConnectionString`, or set {0} in .dev.vars")]
    Missing(String),
    #[error("{0} is unsupported in the process's environment: set it in .dev.vars instead")]
    InEnvironment(String),
    #[error("invalid connection string: expected postgres://USER:PASSWORD@HOST:PORT/DATABASE, or mysql://")]
    Invalid,
}

/// A binding with a valid connection string.
pub(crate) struct Hyperdrive {
    pub(crate) binding: String,
    /// The properties that the Worker sees.
    pub(crate) fields: Value,
    /// The texts that contain the password.
    pub(crate) secrets: Vec<String>,
}

/// Fails if `hyperdrive` is invalid. The decoder's own message would quote a connection string in the wrong place.
pub(crate) fn check_shape(selected: &Node) -> Result<(), ConfigError> {
    match selected.get("hyperdrive").map(qd_tree::decode::<Vec<HyperdriveConfig>>) {
        Some(Err(error)) => {
            let message =
                "invalid `hyperdrive`: expected an array of tables with `binding` and `localConnectionString`";
            Err(ConfigError::new(message).at(error.span))
        }
        _ => Ok(()),
    }
}

impl HyperdriveConfig {
    /// Selects and parses the connection string. The host's variables come first, and then the project's secrets.
    pub(crate) fn resolve(&self, settings: &Settings, secrets: &Secrets) -> Result<Hyperdrive, LoadError> {
        let database = self.select(settings, secrets).and_then(|text| self.parse(text));
        database.map_err(|error| {
            let message = format!("cannot bind `{}` in `hyperdrive`: {error}", self.binding);
            LoadError::new(message, self.position.clone())
        })
    }

    fn select<'a>(&'a self, settings: &'a Settings, secrets: &'a Secrets) -> Result<&'a str, HyperdriveError> {
        if self.remote {
            return Err(HyperdriveError::Remote);
        }
        let names = VARIABLE_PREFIXES.map(|prefix| format!("{prefix}{}", self.binding));
        let from_host = names.iter().filter_map(|name| settings.vars.get(name));
        let mut overrides = from_host.chain(names.iter().filter_map(|name| secrets.get(name)));
        if let Some(text) = overrides.find(|text| !text.is_empty()) {
            return Ok(text);
        }
        // wrangler would use this variable, so the string in the file may name another database than the user expects.
        let is_set = |name: &&String| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        if let Some(name) = names.iter().find(is_set) {
            return Err(HyperdriveError::InEnvironment(name.clone()));
        }
        let text = self.connection_string.as_deref();
        text.ok_or_else(|| HyperdriveError::Missing(names[0].clone()))
    }

    fn parse(&self, text: &str) -> Result<Hyperdrive, HyperdriveError> {
        let url = Url::parse(text).map_err(|_| HyperdriveError::Invalid)?;
        let default_port = DEFAULT_PORTS.iter().find(|(scheme, _)| *scheme == url.scheme());
        let (Some(host), Some((_, default_port))) = (url.host_str(), default_port) else {
            return Err(HyperdriveError::Invalid);
        };
        // A `/` or `#` that is not percent-encoded has split the password, so its parts would not be redacted.
        if url.username().is_empty() && url[Position::BeforePath..].contains('@') {
            return Err(HyperdriveError::Invalid);
        }
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let in_query = url.query_pairs().find(|(key, _)| key == "password");
        let in_query = in_query.map(|(_, password)| password.into_owned());
        let password = url.password().map(decode).or(in_query).unwrap_or_default();
        let mut secrets = Vec::new();
        if !password.is_empty() {
            // A short password is too common a text to be redacted alone, but not as a part of these.
            secrets.extend([text, url.as_str()].map(str::to_owned));
            secrets.extend(url.password().map(|_| url[..Position::AfterPassword].to_owned()));
            secrets.extend(url.password().map(str::to_owned));
            secrets.push(password.clone());
        }
        let fields = json!({
            "connectionString": url.as_str(),
            "host": host.trim_matches(['[', ']']),
            "port": url.port().unwrap_or(*default_port),
            "user": decode(url.username()),
            "password": password,
            "database": decode(url.path().trim_start_matches('/')),
        });
        Ok(Hyperdrive {
            binding: self.binding.value.clone(),
            fields,
            secrets,
        })
    }
}
