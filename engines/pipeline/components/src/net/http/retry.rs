//! Decides from a response's status whether to retry, split or reject a request.

use std::time::SystemTime;

use http::{StatusCode, header::RETRY_AFTER};
use qd_core::retry::parse_retry_after;
use qd_pipeline_config::{ConfigError, Node, carry};
use serde::{Deserialize, Deserializer};

use super::{Acknowledgement, HttpResponse};
use crate::net::request::Verdict;

/// The `retry_strategy` table.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum RetryStrategy {
    /// Never retries.
    None,
    /// Authentication failures, overload, server errors, and a destination that does not exist.
    #[default]
    Default,
    /// Every unsuccessful status.
    All,
    /// The listed statuses.
    Custom(Vec<u16>),
}

impl<'de> Deserialize<'de> for RetryStrategy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Table {
            r#type: String,
            status_codes: Option<Vec<u16>>,
        }
        let node = Node::deserialize(deserializer)?;
        let read = || {
            let table: Table = qd_pipeline_config::decode(&node)?;
            Ok(match (table.r#type.as_str(), table.status_codes) {
                ("none", _) => RetryStrategy::None,
                ("default", _) => RetryStrategy::Default,
                ("all", _) => RetryStrategy::All,
                ("custom", Some(codes)) => RetryStrategy::Custom(codes),
                ("custom", None) => return Err(ConfigError::new("missing key `status_codes`").at(node.span)),
                (other, _) => {
                    return Err(ConfigError::new(format!(
                        "unknown value `{other}`, expected one of `none`, `default`, `all`, `custom`"
                    ))
                    .suggest(qd_pipeline_config::nearest(other, ["none", "default", "all", "custom"]))
                    .at(node.get("type").and_then(|n| n.span)));
                }
            })
        };
        read().map_err(carry)
    }
}

impl RetryStrategy {
    fn again(&self, status: StatusCode) -> bool {
        match self {
            RetryStrategy::None => false,
            RetryStrategy::Default => {
                matches!(status.as_u16(), 401..=403 | 407 | 408 | 421 | 423 | 425 | 429 | 500 | 502..)
            }
            RetryStrategy::All => true,
            RetryStrategy::Custom(codes) => codes.contains(&status.as_u16()),
        }
    }

    /// Classifies a response. 413 splits the request under every strategy. A 2xx other than the `expected` one counts as
    /// no response, because the request may never have reached the receiver.
    pub(crate) fn verdict(&self, answer: &HttpResponse, expected: Acknowledgement) -> Verdict {
        let status = answer.status;
        if status.is_success() {
            let verdict = expected.verdict(answer);
            return verdict.unwrap_or_else(|| self.no_response(answer.unacknowledged()));
        }
        let why = answer.summary();
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            return Verdict::TooLarge(why);
        }
        match self.again(status) {
            true => Verdict::Retry {
                why,
                after: answer
                    .headers
                    .get(RETRY_AFTER)
                    .and_then(|value| parse_retry_after(value.as_bytes(), SystemTime::now())),
                overloaded: true,
            },
            false if matches!(status.as_u16(), 400 | 409 | 422) && *self != RetryStrategy::None => {
                Verdict::Invalid(why)
            }
            false if *self == RetryStrategy::Default => Verdict::BadDestination(why),
            false => Verdict::Refused(why),
        }
    }

    /// Classifies a request that got no response.
    pub(crate) fn no_response(&self, why: String) -> Verdict {
        match self {
            RetryStrategy::None => Verdict::Refused(why),
            _ => Verdict::unreachable(why),
        }
    }
}

/// Classifies a response or a failure with the default strategy, for a receiver that acknowledges without content.
pub(crate) fn standard(answer: Result<HttpResponse, String>) -> Verdict {
    match answer {
        Ok(answer) => RetryStrategy::Default.verdict(&answer, Acknowledgement::Empty),
        Err(why) => Verdict::unreachable(why),
    }
}
