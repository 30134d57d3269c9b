//! The `auth` table of HTTP sinks and servers.

use std::fmt;

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderValue, header::AUTHORIZATION};
use qd_pipeline_config::{ConfigError, Node, carry};
use serde::{Deserialize, Deserializer};

/// How requests are authorized.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Auth {
    /// RFC 7617.
    Basic { user: String, password: String },
    /// RFC 6750.
    Bearer(String),
    /// A literal header value.
    Custom(String),
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Auth::Basic { .. } => "Auth::Basic(…)",
            Auth::Bearer(_) => "Auth::Bearer(…)",
            Auth::Custom(_) => "Auth::Custom(…)",
        })
    }
}

impl Auth {
    /// Returns the value of the `Authorization` header. Fails if it contains control characters.
    pub(crate) fn header(&self) -> Result<HeaderValue, ConfigError> {
        let text = match self {
            Auth::Basic { user, password } => {
                format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
            }
            Auth::Bearer(token) => format!("Bearer {token}"),
            Auth::Custom(value) => value.clone(),
        };
        let mut value = HeaderValue::try_from(text)
            .map_err(|_| ConfigError::new("a token or header value must not have control characters"))?;
        value.set_sensitive(true);
        Ok(value)
    }

    /// Whether a request carries these credentials. The comparison is constant-time for values of equal length.
    pub(crate) fn authorizes(&self, headers: &HeaderMap) -> bool {
        let (Ok(right), Some(given)) = (self.header(), headers.get(AUTHORIZATION)) else {
            return false;
        };
        let (right, given) = (right.as_bytes(), given.as_bytes());
        right.len() == given.len() && right.iter().zip(given).fold(0, |d, (a, b)| d | (a ^ b)) == 0
    }
}

impl<'de> Deserialize<'de> for Auth {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Basic {
            #[serde(alias = "username")]
            user: String,
            password: String,
            #[serde(rename = "strategy")]
            _strategy: String,
        }
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Bearer {
            token: String,
            #[serde(rename = "strategy")]
            _strategy: String,
        }
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Custom {
            value: String,
            #[serde(rename = "strategy")]
            _strategy: String,
        }
        let node = Node::deserialize(deserializer)?;
        let read = || {
            let strategy = node
                .get("strategy")
                .ok_or_else(|| ConfigError::new("missing key `strategy`").at(node.span))?;
            let auth = match strategy.as_str().unwrap_or_default() {
                "basic" => qd_pipeline_config::decode(&node).map(|b: Basic| Auth::Basic {
                    user: b.user,
                    password: b.password,
                })?,
                "bearer" => qd_pipeline_config::decode(&node).map(|b: Bearer| Auth::Bearer(b.token))?,
                "custom" => qd_pipeline_config::decode(&node).map(|c: Custom| Auth::Custom(c.value))?,
                "aws" => {
                    return Err(ConfigError::new("the strategy `aws` is not supported").at(strategy.span));
                }
                other => {
                    return Err(ConfigError::new(format!(
                        "unknown value `{other}`, expected one of `basic`, `bearer`, `custom`"
                    ))
                    .suggest(qd_pipeline_config::nearest(other, ["basic", "bearer", "custom"]))
                    .at(strategy.span));
                }
            };
            auth.header().map_err(|e| e.at(node.span))?;
            Ok(auth)
        };
        read().map_err(carry)
    }
}
