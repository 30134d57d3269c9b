//! The settings of both clients. They hold secrets, so they do not implement `Debug`.

use std::{collections::BTreeMap, time::Duration};

use http::{HeaderMap, HeaderName, HeaderValue, Uri};

/// An invalid setting. The message never contains a credential.
#[derive(Debug, thiserror::Error)]
#[error("invalid {0}: {1}")]
pub struct ConfigError(String, String);

pub(crate) fn invalid(setting: &str, cause: impl ToString) -> ConfigError {
    ConfigError(setting.to_owned(), cause.to_string())
}

/// The settings of a Turborepo remote cache.
#[derive(Clone, Default)]
pub struct HttpCacheConfig {
    /// The server's URL, without `/v8/artifacts`.
    pub api: String,
    /// The bearer token.
    pub token: Option<String>,
    /// The team's slug.
    pub team_slug: Option<String>,
    /// The team's ID, which signatures cover.
    pub team_id: Option<String>,
    /// The key that signs and verifies artifacts.
    pub signature_key: Option<Vec<u8>>,
    /// The longest time without progress in a transfer (default: 30 s). Zero means no limit.
    pub timeout: Option<Duration>,
}

/// The settings of a Remote Execution API server.
#[derive(Clone, Default)]
pub struct ReapiConfig {
    /// The platform properties of every action.
    pub properties: BTreeMap<String, String>,
    /// Whether a server without remote execution is an error. Otherwise it serves as a cache.
    pub requires_execution: bool,
    /// Whether commands run on this machine, even if the server could run them.
    pub is_cache_only: bool,
    /// Whether the results of local commands stay out of the action cache.
    pub is_read_only: bool,
    /// Whether commands run even if the action cache has their results.
    pub skips_cache: bool,
    settings: BTreeMap<String, String>,
}

impl ReapiConfig {
    /// Replaces the addresses of all services. Here `grpc://` means no TLS, as in Bazel.
    pub fn set_address(&mut self, address: &str) {
        self.settings.retain(|key, _| !key.ends_with("address"));
        let address = address.replacen("grpc://", "http://", 1);
        self.settings.insert("address".into(), address);
    }

    /// Applies one key of `[buck2_re_client]`. The caller expands the variables in its value.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigError> {
        if matches!(key, "tls" | "capabilities") && !matches!(value, "true" | "false") {
            return Err(invalid(key, "expected true or false"));
        }
        self.settings.insert(key.to_owned(), value.to_owned());
        Ok(())
    }

    pub(crate) fn is_enabled(&self, key: &str) -> bool {
        self.settings.get(key).is_none_or(|value| value != "false")
    }

    pub(crate) fn get(&self, key: &str) -> Option<String> {
        self.settings.get(key).cloned()
    }

    /// Returns the HTTP origin of the service whose address is in `key`.
    pub(crate) fn origin(&self, key: &str) -> Result<Uri, ConfigError> {
        let address = self.get(key).or(self.get("address"));
        let address = address.ok_or_else(|| invalid(key, "not set in [buck2_re_client]"))?;
        let malformed = || invalid("executor address", "expected grpc://HOST:PORT or grpcs://HOST:PORT");
        let (scheme, host) = address.split_once("://").unwrap_or(("grpc", &address));
        let host = host.trim_matches('/');
        let scheme = match scheme {
            _ if host.contains(['@', '/', '?', '#', '$']) => return Err(malformed()),
            "grpc" | "dns" if !self.is_enabled("tls") => "http",
            "grpc" | "dns" | "grpcs" | "https" => "https",
            "http" => "http",
            _ => return Err(malformed()),
        };
        let url = reqwest::Url::parse(&format!("{scheme}://{host}")).map_err(|_| malformed())?;
        url.as_str().parse().map_err(|_| malformed())
    }

    pub(crate) fn headers(&self) -> Result<HeaderMap, ConfigError> {
        let parse = |pair: &str| {
            let (name, value) = pair.split_once(':')?;
            let mut value = HeaderValue::from_str(value.trim()).ok()?;
            value.set_sensitive(true);
            Some((name.trim().parse::<HeaderName>().ok()?, value))
        };
        let text = self.get("http_headers").unwrap_or_default();
        let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
        let headers: Option<_> = pairs.map(parse).collect();
        headers.ok_or_else(|| invalid("http_headers", "expected NAME: VALUE, separated by commas"))
    }
}
