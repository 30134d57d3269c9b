//! Parses Linkerd's annotations for retries, timeouts and failure accrual, with the syntax and defaults of its policy
//! controller. As there, one invalid value voids its whole group.

use std::ops::RangeInclusive;
use std::time::Duration;

use qd_proxy_policy::{BackoffConfig, BreakerConfig, RateConfig, breaker::WINDOW};
use qd_tree::{ConfigError, Node, NodeValue};

use super::{Manifest, unsupported};
use crate::policy::MAX_ATTEMPTS;

const RETRY_HTTP: &str = "retry.linkerd.io/http";
const RETRY_GRPC: &str = "retry.linkerd.io/grpc";
const RETRY_LIMIT: &str = "retry.linkerd.io/limit";
const RETRY_TIMEOUT: &str = "retry.linkerd.io/timeout";
const REQUEST_TIMEOUT: &str = "timeout.linkerd.io/request";
const RESPONSE_TIMEOUT: &str = "timeout.linkerd.io/response";
const IDLE_TIMEOUT: &str = "timeout.linkerd.io/idle";
const ACCRUAL: &str = "balancer.linkerd.io/failure-accrual";
const MAX_FAILURES: &str = "balancer.linkerd.io/failure-accrual-consecutive-max-failures";
const MIN_PENALTY: &str = "balancer.linkerd.io/failure-accrual-consecutive-min-penalty";
const MAX_PENALTY: &str = "balancer.linkerd.io/failure-accrual-consecutive-max-penalty";
const JITTER: &str = "balancer.linkerd.io/failure-accrual-consecutive-jitter-ratio";
const RATE_THRESHOLD: &str = "balancer.alpha.linkerd.io/failure-accrual-success-rate-threshold";
const RATE_WINDOW: &str = "balancer.alpha.linkerd.io/failure-accrual-success-rate-window";
const RATE_MIN_REQUESTS: &str = "balancer.alpha.linkerd.io/failure-accrual-success-rate-min-requests";

const RULE_KEYS: [&str; 5] = [
    RETRY_LIMIT,
    RETRY_TIMEOUT,
    REQUEST_TIMEOUT,
    RESPONSE_TIMEOUT,
    IDLE_TIMEOUT,
];
const CONSECUTIVE_KEYS: [&str; 4] = [MAX_FAILURES, MIN_PENALTY, MAX_PENALTY, JITTER];
const RATE_KEYS: [&str; 3] = [RATE_THRESHOLD, RATE_WINDOW, RATE_MIN_REQUESTS];

const GRPC_CONDITIONS: [&str; 5] = [
    "cancelled",
    "deadline-exceeded",
    "internal",
    "resource-exhausted",
    "unavailable",
];

/// The `retry.linkerd.io` annotations for one protocol.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Retries {
    pub(super) limit: u32,
    pub(super) timeout: Option<Duration>,
    /// Entries for `retry.codes` or `retry.grpcCodes`.
    pub(super) conditions: Vec<String>,
}

/// The `timeout.linkerd.io` annotations. Zero means no timeout, but still overrides a Service's.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Timeouts {
    pub(super) request: Option<Duration>,
    pub(super) response: Option<Duration>,
    pub(super) idle: Option<Duration>,
}

/// The valid annotations of a route or Service.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Annotations {
    pub(super) http_retries: Option<Retries>,
    pub(super) grpc_retries: Option<Retries>,
    pub(super) timeouts: Timeouts,
    pub(super) accrual: Option<BreakerConfig>,
}

impl Annotations {
    /// Parses a manifest's annotations, and warns about each one that is not applied.
    pub(super) fn parse(manifest: &Manifest, warnings: &mut Vec<ConfigError>) -> Annotations {
        let kind = manifest.kind.as_str();
        let mut parser = Parser { manifest, warnings };
        let mut parsed = Annotations::default();
        let mut known = Vec::new();
        if matches!(kind, "Service" | "HTTPRoute") {
            known.push(RETRY_HTTP);
            parsed.http_retries = parser.group("retry", Parser::http_retries);
        }
        if matches!(kind, "Service" | "GRPCRoute") {
            known.push(RETRY_GRPC);
            parsed.grpc_retries = parser.group("retry", Parser::grpc_retries);
        }
        if matches!(kind, "Service" | "HTTPRoute" | "GRPCRoute") {
            known.extend(RULE_KEYS);
            parsed.timeouts = parser.group("timeout", Parser::timeouts);
        }
        if kind == "Service" {
            known.extend([ACCRUAL].into_iter().chain(CONSECUTIVE_KEYS).chain(RATE_KEYS));
            parsed.accrual = parser.group("failure accrual", Parser::accrual);
        }
        unsupported::annotations(manifest, &known, warnings);
        parsed
    }

    pub(super) fn retries(&self, is_grpc: bool) -> Option<&Retries> {
        if is_grpc {
            self.grpc_retries.as_ref()
        } else {
            self.http_retries.as_ref()
        }
    }
}

struct Parser<'a> {
    manifest: &'a Manifest,
    warnings: &'a mut Vec<ConfigError>,
}

impl<'a> Parser<'a> {
    /// Parses a group of annotations. Returns its default, with a warning, if one of them is invalid.
    fn group<T: Default>(&mut self, name: &str, parse: fn(&mut Self) -> Result<T, ConfigError>) -> T {
        parse(self).unwrap_or_else(|mut error| {
            error.message = format!("{}; its {name} annotations are ignored", error.message);
            self.warnings.push(error);
            T::default()
        })
    }

    fn node(&self, key: &str) -> Option<&'a Node> {
        self.manifest.metadata.annotations.as_ref()?.get(key)
    }

    fn invalid(&self, key: &str, expected: &str) -> ConfigError {
        let message = format!("invalid `{key}` of {}: expected {expected}", self.manifest);
        ConfigError::new(message).at(self.node(key).and_then(|node| node.span))
    }

    /// Adds a warning if the manifest has the annotation.
    fn warn(&mut self, key: &str, message: &str) {
        if let Some(node) = self.node(key) {
            let message = format!("`{key}` of {}: {message}", self.manifest);
            self.warnings.push(ConfigError::new(message).at(node.span));
        }
    }

    fn value<T>(&self, key: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, ConfigError> {
        let parsed = match self.node(key).map(|node| &node.value) {
            None => return Ok(None),
            Some(NodeValue::String(text)) => parse(text.trim()),
            Some(NodeValue::Int(number)) => parse(&number.to_string()),
            Some(NodeValue::Float(number)) => parse(&number.to_string()),
            Some(_) => None,
        };
        parsed.map(Some).ok_or_else(|| self.invalid(key, expected))
    }

    fn duration(&self, key: &str) -> Result<Option<Duration>, ConfigError> {
        self.value(key, "a whole number with the unit ms, s, m, h or d", parse_duration)
    }

    fn count(&self, key: &str) -> Result<Option<u32>, ConfigError> {
        self.value(key, "a whole number", |text| text.parse().ok())
    }

    fn ratio(&self, key: &str, max: f64) -> Result<Option<f64>, ConfigError> {
        self.value(key, &format!("a number from 0 to {max}"), |text| {
            text.parse::<f64>().ok().filter(|ratio| (0.0..=max).contains(ratio))
        })
    }

    fn http_retries(&mut self) -> Result<Option<Retries>, ConfigError> {
        let expected = "a comma-separated list such as `429,500-504`, `5xx` or `gateway-error`";
        let ranges: Option<Vec<RangeInclusive<u16>>> = self.value(RETRY_HTTP, expected, |text| {
            text.split(',').map(parse_statuses).collect()
        })?;
        if ranges.iter().flatten().any(|range| *range.start() < 400) {
            self.warn(RETRY_HTTP, "statuses below 400 are unsupported and not retried");
        }
        self.retries(ranges.map(|ranges| {
            let errors = ranges.iter().filter(|range| *range.end() >= 400);
            errors
                .map(|range| format!("{}-{}", (*range.start()).max(400), range.end()))
                .collect()
        }))
    }

    fn grpc_retries(&mut self) -> Result<Option<Retries>, ConfigError> {
        let expected = format!("a comma-separated list of {}", GRPC_CONDITIONS.join(", "));
        let condition =
            |name: &str| Some(name.to_ascii_lowercase()).filter(|name| GRPC_CONDITIONS.contains(&name.as_str()));
        let conditions = self.value(RETRY_GRPC, &expected, |text| text.split(',').map(condition).collect())?;
        self.retries(conditions)
    }

    fn retries(&mut self, conditions: Option<Vec<String>>) -> Result<Option<Retries>, ConfigError> {
        // Linkerd reads zero as unset, so a limit of 0 still allows the default of one retry.
        let limit = self.count(RETRY_LIMIT)?.filter(|limit| *limit != 0);
        let timeout = self.duration(RETRY_TIMEOUT)?.filter(|timeout| !timeout.is_zero());
        if limit > Some(MAX_ATTEMPTS) {
            let message = format!("more than {MAX_ATTEMPTS} retries are unsupported, so that is the limit");
            self.warn(RETRY_LIMIT, &message);
        }
        let is_set = limit.is_some() || timeout.is_some() || conditions.is_some();
        Ok(is_set.then(|| Retries {
            limit: limit.unwrap_or(1).min(MAX_ATTEMPTS),
            timeout,
            conditions: conditions.unwrap_or_default(),
        }))
    }

    fn timeouts(&mut self) -> Result<Timeouts, ConfigError> {
        Ok(Timeouts {
            request: self.duration(REQUEST_TIMEOUT)?,
            response: self.duration(RESPONSE_TIMEOUT)?,
            idle: self.duration(IDLE_TIMEOUT)?,
        })
    }

    fn accrual(&mut self) -> Result<Option<BreakerConfig>, ConfigError> {
        let is_unified = self.value(ACCRUAL, "`consecutive` or `unified`", |mode| match mode {
            "consecutive" => Some(false),
            "unified" => Some(true),
            _ => None,
        })?;
        if is_unified != Some(true) {
            for key in RATE_KEYS {
                self.warn(key, &format!("it has no effect without `{ACCRUAL}: unified`"));
            }
        }
        let Some(is_unified) = is_unified else {
            for key in CONSECUTIVE_KEYS {
                self.warn(key, &format!("it has no effect without `{ACCRUAL}`"));
            }
            return Ok(None);
        };
        // The proxy's defaults are Linkerd's.
        let default = BreakerConfig::default();
        Ok(Some(BreakerConfig {
            consecutive: self.count(MAX_FAILURES)?.or(default.consecutive),
            backoff: self.backoff()?,
            rate: is_unified.then(|| self.success_rate()).transpose()?,
        }))
    }

    fn backoff(&mut self) -> Result<BackoffConfig, ConfigError> {
        let default = BackoffConfig::default();
        let min = self.duration(MIN_PENALTY)?.unwrap_or(default.min);
        let max = self.duration(MAX_PENALTY)?.unwrap_or(default.max);
        let jitter = self.ratio(JITTER, 100.0)?.unwrap_or(default.jitter);
        if max.is_zero() {
            return Err(self.invalid(MAX_PENALTY, "more than 0"));
        }
        if min > max {
            return Err(match self.node(MIN_PENALTY) {
                Some(_) => self.invalid(MIN_PENALTY, &format!("at most the maximum penalty, {max:?}")),
                None => self.invalid(MAX_PENALTY, &format!("at least the minimum penalty, {min:?}")),
            });
        }
        if jitter > 1.0 {
            self.warn(JITTER, "a ratio above 1 is unsupported, so 1 is used");
        }
        let jitter = jitter.min(1.0);
        Ok(BackoffConfig { min, max, jitter })
    }

    fn success_rate(&mut self) -> Result<RateConfig, ConfigError> {
        let window = self.duration(RATE_WINDOW)?;
        if window.is_some_and(|window| window != Duration::from_secs(WINDOW as u64)) {
            self.warn(
                RATE_WINDOW,
                &format!("it is unsupported, and the window is always {WINDOW}s"),
            );
        }
        let default = RateConfig::default();
        Ok(RateConfig {
            threshold: self.ratio(RATE_THRESHOLD, 1.0)?.unwrap_or(default.threshold),
            min_requests: self.count(RATE_MIN_REQUESTS)?.map_or(default.min_requests, u64::from),
        })
    }
}

/// Parses a duration in Linkerd's syntax, which has no fractions and only one unit: `1500ms`, not `1.5s` or `1s500ms`.
fn parse_duration(text: &str) -> Option<Duration> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
    let is_valid = matches!(unit, "" | "ms" | "s" | "m" | "h" | "d");
    qd_core::parse_duration(text).ok().filter(|_| is_valid)
}

fn parse_statuses(condition: &str) -> Option<RangeInclusive<u16>> {
    match condition.to_ascii_lowercase().as_str() {
        "5xx" => Some(500..=599),
        "gateway-error" => Some(502..=504),
        range => {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let first: u16 = first.parse().ok()?;
            let last: u16 = last.parse().ok()?;
            (first >= 100 && (first..=599).contains(&last)).then_some(first..=last)
        }
    }
}
