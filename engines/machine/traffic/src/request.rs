//! One request of any protocol, from either source.

use std::time::Duration;

use qd_core::Timestamp;
use qd_probe_http::{ObservedFlow, ObservedOperation, Role};
use qd_probe_protocols::{Operation, Outcome, Protocol};
use qd_proxy_policy::{Class, GrpcCode};
use qd_proxy_telemetry::Flow;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{FoldPath, Meanwhile};

/// The status of a failed request whose log entry has none.
pub(crate) const LOGGED_ERROR: &str = "logged error";
const MAX_SHAPE_BYTES: usize = 1024;
/// A user starts to notice a request of this length, and most are well below it.
const MIN_SLOW_LATENCY: Duration = Duration::from_millis(50);
/// The replies with which a healthy server rejects a client's request. PostgreSQL's are classes of SQLSTATE.
const POSTGRES_REJECTIONS: [&str; 4] = ["22", "23", "28", "P0"];
const MYSQL_REJECTIONS: [&str; 6] = ["1045", "1048", "1062", "1451", "1452", "1644"];
const REDIS_FAULTS: [&str; 8] = [
    "OOM",
    "MISCONF",
    "READONLY",
    "LOADING",
    "BUSY",
    "CLUSTERDOWN",
    "MASTERDOWN",
    "NOREPLICAS",
];

/// A request and its response. Its texts are not redacted, except for services' secrets in a gRPC status.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Request {
    /// The [own name](crate::ServiceInfo::own_name) of the service that received or sent it.
    pub service: String,
    /// The name that is shown for that service.
    #[serde(default)]
    pub display_name: String,
    /// The summary. IDs in the shape of an HTTP request are folded.
    pub operation: Operation,
    /// The HTTP messages, as far as the source has them.
    #[serde(serialize_with = "encode_flow", deserialize_with = "decode_flow")]
    pub flow: Option<Box<Flow>>,
    /// Whether the service sent it.
    pub is_outgoing: bool,
    /// The service's process.
    pub pid: Option<u32>,
    /// The client's address.
    pub client: Option<String>,
    /// The server's address.
    pub server: Option<String>,
    /// The size of the response, or of its body for HTTP.
    pub size: Option<u64>,
    /// The access log that has it, unless the probe saw it.
    pub log: Option<String>,
    /// The name of the local service that sent it, if the probe saw that end too.
    #[serde(default)]
    pub caller: Option<String>,
    /// The calls that its service made during it, if it [is slow](Request::is_slow) and the probe saw it. A cumulative
    /// measurement has none.
    #[serde(default)]
    pub meanwhile: Option<Box<Meanwhile>>,
}

fn encode_flow<S: Serializer>(flow: &Option<Box<Flow>>, serializer: S) -> Result<S::Ok, S::Error> {
    let observed = |flow: &Flow| ObservedFlow {
        flow: flow.clone(),
        ..ObservedFlow::default()
    };
    flow.as_deref()
        .map(|flow| observed(flow).encode())
        .serialize(serializer)
}

fn decode_flow<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<Flow>>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?;
    Ok(text.and_then(|text| Some(Box::new(ObservedFlow::decode(&text)?.flow))))
}

/// Redacts the secrets of services in a gRPC status, which is often the message of an exception.
///
/// Other redaction is left to the front. That lacks these values if the root helper runs the engine.
fn without_service_secrets(mut flow: Flow) -> Flow {
    let response = &mut flow.response;
    for (name, value) in response.headers.iter_mut().chain(&mut response.trailers) {
        if name.eq_ignore_ascii_case("grpc-message") {
            *value = qd_redact::replace(value, &qd_redact::find_known_values(value));
        }
    }
    flow
}

impl Request {
    pub(crate) fn from_probe(observed: ObservedOperation) -> Self {
        let mut operation = observed.operation;
        let size = match &observed.flow {
            Some(it) => {
                let is_events = it
                    .flow
                    .response
                    .header("content-type")
                    .is_some_and(|it| it.starts_with(b"text/event-stream"));
                operation.waits_by_design |= is_events || it.flow.status == Some(101);
                it.observation.has_size().then_some(it.flow.response.size)
            }
            None => operation.duration.map(|_| operation.response_bytes),
        };
        Self {
            operation,
            flow: observed.flow.map(|it| Box::new(without_service_secrets(it.flow))),
            is_outgoing: observed.role == Role::Client,
            pid: Some(observed.pid),
            client: observed.client.map(|it| it.to_string()),
            server: observed.server.map(|it| it.to_string()),
            size,
            ..Self::default()
        }
    }

    /// Folds the IDs in an HTTP path, and bounds the shape's length.
    pub(crate) fn fold(&mut self, fold_path: FoldPath) {
        let Some(shape) = &mut self.operation.shape else { return };
        if matches!(self.operation.protocol, Protocol::Http1 | Protocol::Http2)
            && let Some((method, path)) = shape.split_once(' ')
        {
            *shape = format!("{method} {}", fold_path(path));
        }
        shape.truncate(shape.floor_char_boundary(MAX_SHAPE_BYTES));
    }

    /// Returns the shape, or in parentheses why it is unknown.
    #[must_use]
    pub fn shape(&self) -> String {
        match (&self.operation.shape, self.operation.undecoded) {
            (Some(shape), _) => shape.clone(),
            (None, Some(reason)) => format!("({reason})"),
            (None, None) => "(not decoded)".to_owned(),
        }
    }

    /// Returns whether it is known to have failed.
    #[must_use]
    pub fn is_failed(&self) -> bool {
        self.operation.outcome == Outcome::Failed
    }

    /// Returns whether the service received it and took at least 50 ms, without waiting by design.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        !self.is_outgoing && self.latency() >= Some(MIN_SLOW_LATENCY)
    }

    pub(crate) fn end(&self) -> Timestamp {
        self.operation.start.after(self.operation.duration.unwrap_or_default())
    }

    pub(crate) fn latency(&self) -> Option<Duration> {
        self.operation.duration.filter(|_| !self.operation.waits_by_design)
    }

    /// Returns whether it failed in a way that a healthy service does not cause, unlike a duplicate key or a redirection.
    pub(crate) fn is_fault(&self) -> bool {
        let code = self
            .operation
            .status
            .as_deref()
            .and_then(|it| it.split(' ').next())
            .unwrap_or_default();
        self.is_failed()
            && match self.operation.protocol {
                Protocol::Grpc => GrpcCode::of_name(code).is_some_and(|it| it.class() == Class::Failure),
                Protocol::Redis => REDIS_FAULTS.contains(&code),
                _ if self.operation.status.as_deref() == Some(LOGGED_ERROR) => true,
                // A close without a code may be a client that left, or a monitor's check of the port.
                _ if !code.contains(|c: char| c.is_ascii_digit()) => false,
                Protocol::Postgres => !POSTGRES_REJECTIONS.iter().any(|class| code.starts_with(class)),
                Protocol::Mysql => !MYSQL_REJECTIONS.contains(&code),
                _ => code.starts_with('5') && !["501", "505"].contains(&code),
            }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn request(protocol: Protocol, error: Option<&str>, millis: u64) -> Request {
        let mut operation = Operation::new(protocol, Timestamp(0));
        operation.outcome = error.map_or(Outcome::Succeeded, |_| Outcome::Failed);
        (operation.status, operation.duration) = (error.map(str::to_owned), Some(Duration::from_millis(millis)));
        Request {
            operation,
            ..Request::default()
        }
    }

    #[test]
    fn a_rejected_request_is_no_fault_of_the_service() {
        for (protocol, rejection, fault) in [
            (Protocol::Http1, "501", "502"),
            (Protocol::Grpc, "NOT_FOUND", "UNAVAILABLE"),
            (Protocol::Postgres, "23505 unique_violation", "53100 disk_full"),
            (Protocol::Mysql, "1062", "1040"),
            (Protocol::Redis, "MOVED", "OOM"),
        ] {
            assert!(!request(protocol, Some(rejection), 1).is_fault(), "{rejection}");
            assert!(request(protocol, Some(fault), 1).is_fault(), "{fault}");
        }
    }

    #[test]
    fn a_grpc_status_loses_the_secrets_of_services() {
        let mut secrets = qd_redact::SecretValues::default();
        secrets.add_variable("DB_PASSWORD=Vt8xQ2mZ#r5Kp");
        secrets.install();
        let mut flow = Flow::default();
        flow.response.trailers = vec![("grpc-message".to_owned(), b"bad%20port%20Vt8xQ2mZ".to_vec())];
        let trailers = without_service_secrets(flow).response.trailers;
        assert_eq!(trailers[0].1, b"bad%20port%20[redacted]");
    }
}
