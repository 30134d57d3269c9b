//! The Gateway API's CORS filter.

use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// A policy for cross-origin requests. In each list, `*` stands for everything.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Cors {
    /// Origins such as `https://app.example` and `https://*.example:8443`.
    #[serde(deserialize_with = "origins")]
    pub allow_origins: Vec<String>,
    /// Whether requests may carry cookies and other credentials.
    pub allow_credentials: bool,
    /// Methods in addition to GET, HEAD and POST.
    #[serde(deserialize_with = "tokens")]
    pub allow_methods: Vec<String>,
    /// Request headers in addition to the safelisted ones.
    #[serde(deserialize_with = "tokens")]
    pub allow_headers: Vec<String>,
    /// Response headers that scripts may read.
    #[serde(deserialize_with = "tokens")]
    pub expose_headers: Vec<String>,
    /// Seconds for which a browser may cache a preflight response. The default is 5.
    pub max_age: u32,
}

impl Default for Cors {
    fn default() -> Self {
        Cors {
            allow_origins: Vec::new(),
            allow_credentials: false,
            allow_methods: Vec::new(),
            allow_headers: Vec::new(),
            expose_headers: Vec::new(),
            max_age: 5,
        }
    }
}

impl Cors {
    /// Returns whether the value of an `Origin` header is allowed.
    pub fn allows(&self, origin: &str) -> bool {
        let origin = origin.to_ascii_lowercase();
        let parsed = split_origin(&origin).filter(|(_, host, _)| !host.contains('*'));
        self.allow_origins
            .iter()
            .any(|pattern| match (split_origin(pattern), parsed) {
                (Some((scheme, pattern, port)), Some((own_scheme, host, own_port))) => {
                    let matches_host = pattern
                        .strip_prefix('*')
                        .map_or(pattern == host, |suffix| host.ends_with(suffix));
                    matches_host && (scheme, port) == (own_scheme, own_port)
                }
                _ => pattern == "*",
            })
    }
}

/// Returns the scheme, host and port.
fn split_origin(origin: &str) -> Option<(&str, &str, u16)> {
    let (scheme, authority) = origin.split_once("://")?;
    let default_port = match scheme {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
        _ => (authority, default_port),
    };
    let name = host.strip_prefix("*.").unwrap_or(host);
    let is_name = !name.is_empty()
        && name
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-_.:[]".contains(&b));
    (is_name || host == "*").then_some((scheme, host, port))
}

fn origins<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let check = |origin: String| {
        let origin = origin.to_ascii_lowercase();
        if origin == "*" || split_origin(&origin).is_some() {
            return Ok(origin);
        }
        Err(D::Error::custom(format!(
            "invalid origin `{origin}`: expected `*` or SCHEME://HOST[:PORT], without a path"
        )))
    };
    Vec::deserialize(deserializer)?.into_iter().map(check).collect()
}

fn tokens<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let list = Vec::<String>::deserialize(deserializer)?;
    let is_token = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&b))
    };
    match list.iter().find(|name| !is_token(name)) {
        Some(name) => Err(D::Error::custom(format!("invalid method or header name `{name}`"))),
        None => Ok(list),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_matches_by_scheme_host_and_port() {
        let cors = Cors {
            allow_origins: vec!["https://*.bar.com".into(), "http://app.example:80".into()],
            ..Cors::default()
        };
        for origin in ["https://a.bar.com", "https://a.B.bar.com:443", "http://app.example"] {
            assert!(cors.allows(origin), "{origin}");
        }
        for origin in [
            "https://bar.com",
            "https://xbar.com",
            "http://a.bar.com",
            "https://a.bar.com:8443",
            "https://x.com/.bar.com",
            "null",
        ] {
            assert!(!cors.allows(origin), "{origin}");
        }
    }
}
