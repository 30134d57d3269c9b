//! Measures the symptom with GETs that the API server passes on to the Service in question.

use std::{ops::RangeInclusive, time::Duration};

use qd_core::{HumanDuration, Timestamp};
use qd_diagnosis::{Coverage, Harm, Symptom, Text, text};
use qd_kube_client::{Error as ClientError, percent_encode};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::{
    StepStatus,
    entry::Entry,
    graph::Graph,
    reader::{Query, Reader},
};
use crate::{
    ObjectName, age,
    discovery::{array, text},
    findings::{text::brief, values_at},
};

/// Several replicas share the requests, and the first one may meet a cold cache.
const FRONT_PAGE_REQUESTS: u32 = 3;
/// Outlasts the usual 5 s after which a program gives up on its upstream, and then logs why.
const TIMEOUT: Duration = Duration::from_secs(8);
/// No further request starts after this time.
const MAX_REPEAT_TIME: Duration = Duration::from_secs(2);
/// The kubelet allows a probe this long by default.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(1);
/// The time before the deadline that is left for the objects and logs.
const RESERVED_TIME: Duration = Duration::from_secs(4);
/// The starts of the API server's own messages when it cannot pass a request on.
const PROXY_ERRORS: [&str; 3] = [
    "error trying to reach service",
    "no endpoints available",
    "no service port",
];

/// The port of a Service that may be sent a GET.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Target {
    service: ObjectName,
    scheme: &'static str,
    /// The API server finds a port by its name, or by its number if it has none.
    port: String,
    path: String,
    /// Whether the user has given the path, so that it ought to exist.
    is_path_named: bool,
    /// The path that the kubelet requests on the same port.
    health_path: Option<String>,
}

/// Returns the `httpGet` of the probe that requests the port to which a Service's port forwards.
fn http_probe<'a>(spec: &'a Value, port: &Value) -> Option<&'a Value> {
    let number = |reference: &Value| {
        let declared = values_at(spec, "containers.ports");
        let named = declared
            .iter()
            .find(|own| reference.is_string() && own["name"] == *reference);
        named.map_or(reference, |own| &own["containerPort"]).as_u64()
    };
    let target = number(&port["targetPort"])?;
    let fields = ["containers.readinessProbe.httpGet", "containers.livenessProbe.httpGet"];
    let mut probes = fields.into_iter().flat_map(|field| values_at(spec, field));
    probes.find(|probe| number(&probe["port"]) == Some(target))
}

/// Returns the scheme of a Service's port, if that evidently serves the application over HTTP.
fn scheme(port: &Value, probe: Option<&Value>) -> Option<&'static str> {
    let label = port["appProtocol"].as_str().unwrap_or(text(&port["name"]));
    let words = Vec::from_iter(label.split('-').chain(text(&port["name"]).split('-')));
    let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(word));
    // A page of metrics loads although the application fails.
    if has(&["metrics", "admin", "health", "grpc"]) || !matches!(text(&port["protocol"]), "" | "TCP") {
        return None;
    }
    match probe {
        Some(probe) if probe["scheme"] == "HTTPS" => Some("https"),
        Some(_) => Some("http"),
        None if has(&["https"]) => Some("https"),
        None => (has(&["http"]) || port["port"] == 80).then_some("http"),
    }
}

/// Returns whether a path stays below the Service's proxy. One with `..` could reach any API with the user's rights.
fn is_contained(path: &str) -> bool {
    let plain = path.split('?').next().unwrap_or_default().to_ascii_lowercase();
    let plain = plain.replace("%2e", ".").replace("%2f", "/");
    path.starts_with('/') && !plain.split('/').any(|segment| segment == "..")
}

impl Target {
    /// Chooses the Service that was named, or one that leads only to the named workload. `path` is that of a URL.
    pub(super) fn choose(graph: &Graph, entry: &Entry, path: Option<&str>) -> Option<Self> {
        let node = graph.nodes.first()?;
        let spec = graph.spec(&node.ready_pods().next()?.workload);
        let namespace = graph.namespaces.get(&node.name.namespace)?;
        let mut services = [&node.name].into_iter().chain(&node.fronts);
        services.find_map(|name| {
            let service = graph.service(name)?;
            let mut ready = namespace.pods_behind(service).filter(|pod| pod.is_ready).peekable();
            if ready.peek().is_none() || !ready.all(|pod| node.has(&pod.name)) {
                return None;
            }
            let field = if *name == node.name { "port" } else { "targetPort" };
            let ports = array(&service["spec"]["ports"]).iter();
            let mut ports = ports.filter(|port| entry.port.is_none_or(|named| port[field] == named));
            ports.find_map(|port| {
                let probe = http_probe(spec, port);
                let is_url_for_http = path.is_some() && port["port"] != 443;
                let health_path = probe.map(|probe| text(&probe["path"]).to_owned());
                Some(Self {
                    service: name.clone(),
                    scheme: scheme(port, probe).or(is_url_for_http.then_some("http"))?,
                    port: port["name"]
                        .as_str()
                        .map_or_else(|| port["port"].to_string(), str::to_owned),
                    path: Some(path.unwrap_or("/")).filter(|path| is_contained(path))?.to_owned(),
                    is_path_named: path.is_some_and(|path| path != "/"),
                    health_path: health_path.filter(|path| is_contained(path)),
                })
            })
        })
    }

    /// Returns the request as it is shown, without its query.
    fn label(&self) -> Text {
        let path = brief(self.path.split('?').next().unwrap_or_default());
        text!("GET {} to {}", path, self.service.to_string())
    }

    /// Sends one GET, unless the observer forbids it.
    async fn send(&self, reader: &Reader<'_>, path: &str, deadline: Instant) -> Option<Response> {
        let ObjectName { namespace, name, .. } = &self.service;
        if !reader.permit(&format!("{} in {namespace}", self.service)) {
            return None;
        }
        let [namespace, name, port] = [namespace, name, &self.port].map(|part| percent_encode(part));
        let scheme = self.scheme;
        let url = format!("/api/v1/namespaces/{namespace}/services/{scheme}:{name}:{port}/proxy{path}");
        let (start, started) = (Instant::now(), age::now());
        let result = timeout_at(deadline, reader.client.probe(&url)).await;
        Some(Response {
            outcome: result.map_or(Outcome::Silent, Outcome::from_result),
            time: start.elapsed().saturating_sub(reader.round_trip()),
            span: started..=age::now(),
        })
    }
}

#[derive(Debug, Clone, PartialEq)]
enum Outcome {
    /// A status below 400.
    Served,
    /// The application's status, and the start of its body.
    Status(u16, String),
    /// The pod's address refuses connections.
    Refused(String),
    /// The API server got no response from the pod, for this reason.
    Broken(String),
    Silent,
    /// The user may not use the proxy.
    Forbidden,
    /// The way to the API server failed.
    Unsent(String),
}

impl Outcome {
    fn from_result(result: Result<(), ClientError>) -> Self {
        let is_proxy_error = |message: &str| PROXY_ERRORS.iter().any(|start| message.starts_with(start));
        match result {
            Ok(()) | Err(ClientError::Api { code: ..400, .. }) => Self::Served,
            Err(ClientError::Api { message, .. }) if is_proxy_error(&message) => {
                if message.ends_with("connection refused") {
                    Self::Refused(brief(&message))
                } else {
                    Self::Broken(brief(&message))
                }
            }
            Err(ClientError::Api { code, message }) => Self::Status(code, message),
            Err(ClientError::Forbidden(message)) if message.contains("services/proxy") => Self::Forbidden,
            Err(ClientError::Forbidden(message)) => Self::Status(403, message),
            Err(ClientError::NotFound(message)) => Self::Status(404, message),
            Err(ClientError::Conflict(message)) => Self::Status(409, message),
            Err(ClientError::Unauthorized(_)) => Self::Status(401, String::new()),
            Err(error) => Self::Unsent(brief(&error.to_string())),
        }
    }
}

#[derive(Debug, Clone)]
struct Response {
    outcome: Outcome,
    /// Its time without the way to the API server.
    time: Duration,
    span: RangeInclusive<Timestamp>,
}

/// The state of the requests to the entry.
#[derive(Debug, Clone, Default)]
pub(super) struct Traffic {
    pub(super) symptom: Option<Symptom>,
    /// Whether requests are known to succeed.
    pub(super) is_serving: bool,
    /// The API server's message, if a ready pod has refused its connection.
    pub(super) refusal: Option<String>,
    /// The start of the body of a failed response, redacted.
    pub(super) error_page: Option<String>,
    /// The reason why the GETs show nothing.
    pub(super) obstacle: Option<Coverage>,
}

/// Returns whether a failure without a response is the application's. The control plane may have no way to the pods.
async fn is_reachable(reader: &Reader<'_>, target: &Target, responses: &[Response]) -> bool {
    let has_status = |response: &Response| matches!(response.outcome, Outcome::Served | Outcome::Status(..));
    if responses.iter().any(has_status) {
        return true;
    }
    match (responses.last().map(|response| &response.outcome), &target.health_path) {
        // Some network plugins reject what a policy denies.
        (Some(Outcome::Refused(_)), _) => {
            let policies = Query::new("networkpolicy", &target.service.namespace).metadata_only();
            reader.list(policies).await.is_ok_and(|policies| policies.is_empty())
        }
        (Some(Outcome::Silent | Outcome::Broken(_)), Some(path)) => {
            let deadline = Instant::now() + CONTROL_TIMEOUT + reader.round_trip();
            let control = target.send(reader, path, deadline.min(reader.deadline)).await;
            control.is_some_and(|response| has_status(&response))
        }
        _ => false,
    }
}

/// Sends the GETs, and judges their responses. `requested` is their number if the user has given one.
pub(super) async fn measure(reader: &Reader<'_>, target: &Target, requested: Option<u32>) -> Traffic {
    let limit = requested.unwrap_or(if target.path == "/" { FRONT_PAGE_REQUESTS } else { 1 }) as usize;
    let start = Instant::now();
    let available = reader.deadline.saturating_duration_since(start);
    let deadline = start + TIMEOUT.min(available.saturating_sub(RESERVED_TIME).max(available / 2));
    let mut responses = Vec::new();
    while responses.len() < limit && start.elapsed() < MAX_REPEAT_TIME && Instant::now() < deadline {
        let Some(response) = target.send(reader, &target.path, deadline).await else {
            break;
        };
        let is_final = matches!(response.outcome, Outcome::Forbidden | Outcome::Status(..500, _));
        responses.push(response);
        if is_final {
            break;
        }
    }
    let traffic = judge(target, &responses, is_reachable(reader, target, &responses).await);
    match &traffic.symptom {
        Some(symptom) => reader.step(StepStatus::Failed, symptom.text.clone()),
        None if traffic.is_serving => reader.step(StepStatus::Passed, text!("{} succeeds", target.label())),
        None => {}
    }
    traffic
}

fn judge(target: &Target, responses: &[Response], is_reachable: bool) -> Traffic {
    let failure = |response: &Response| match &response.outcome {
        // The client has no credentials, and an API need not have a front page.
        Outcome::Status(status @ (500 | 502..=504 | 506..), _) => Some(text!("answers {}", u32::from(*status))),
        Outcome::Status(404, _) if target.is_path_named => Some(text!("answers 404")),
        Outcome::Refused(_) if is_reachable => Some(text!("is refused")),
        Outcome::Broken(_) if is_reachable => Some(text!("gets no response")),
        _ => None,
    };
    let is_slow = |response: &&Response| {
        let has_reached_pod = match response.outcome {
            Outcome::Served | Outcome::Status(..) => true,
            Outcome::Silent => is_reachable,
            _ => false,
        };
        has_reached_pod && response.time >= Symptom::SLOW
    };
    let symptom = |harm, result: Text, typical: &Response, affected: &[&Response]| {
        let mut text = text!("{} {}", target.label(), result);
        if affected.len() < responses.len() {
            text = text!("{} in {} of {} tries", text, affected.len(), responses.len());
        }
        Symptom {
            harm,
            text,
            status: match typical.outcome {
                Outcome::Status(status, _) => Some(status),
                _ => None,
            },
            time: typical.time,
            requests: affected.iter().map(|response| response.span.clone()).collect(),
            ..Symptom::default()
        }
    };
    let mut traffic = Traffic::default();
    let failed = Vec::from_iter(responses.iter().filter(|response| failure(response).is_some()));
    if let Some(last) = failed.last() {
        traffic.symptom = failure(last).map(|result| symptom(Harm::Failure, result, last, &failed));
        match &last.outcome {
            Outcome::Refused(message) => traffic.refusal = Some(message.clone()),
            // The client cuts a long body, and a secret that is cut might not be recognised.
            Outcome::Status(_, body) if !body.starts_with('<') && body.chars().count() < 200 => {
                traffic.error_page = Some(brief(body)).filter(|page| !page.is_empty());
            }
            _ => {}
        }
        return traffic;
    }
    traffic.is_serving = responses.iter().any(|response| response.outcome == Outcome::Served);
    let slow = Vec::from_iter(responses.iter().filter(is_slow));
    // One request may have met a cold cache or a brief pause.
    if let Some(last) = slow.last().filter(|_| 2 * slow.len() > responses.len()) {
        let result = match last.outcome {
            Outcome::Silent => text!("gets no response in {}", HumanDuration(last.time)),
            _ => text!("takes {}", HumanDuration(last.time)),
        };
        traffic.symptom = Some(symptom(Harm::Delay, result, last, &slow));
    } else {
        traffic.obstacle = responses.last().and_then(|response| obstacle(target, response));
    }
    traffic
}

fn obstacle(target: &Target, response: &Response) -> Option<Coverage> {
    let label = target.label();
    let hidden = |reason| Some(Coverage::hidden("requests", reason));
    match &response.outcome {
        Outcome::Served => None,
        Outcome::Status(status, _) => {
            let reason = text!(
                "{} answers {}, which shows neither success nor failure",
                label,
                u32::from(*status)
            );
            Some(Coverage::partial("requests", reason).with_remedy(text!("give qd why a URL that fails")))
        }
        Outcome::Forbidden => Some(super::reader::missing_permission(
            "get",
            "services/proxy",
            &target.service.namespace,
        )),
        Outcome::Silent => hidden(text!(
            "{} got no response in {}, but the API server may have no way to the pods",
            label,
            HumanDuration(response.time)
        )),
        Outcome::Refused(message) | Outcome::Broken(message) | Outcome::Unsent(message) => {
            hidden(text!("The API server could not pass on {}: {}", label, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_evident_http_port_of_the_application_has_a_scheme() {
        let probe = json!({"path": "/up"});
        for (port, probe, expected) in [
            (json!({"port": 80}), None, Some("http")),
            (json!({"port": 8443, "name": "https"}), None, Some("https")),
            (json!({"port": 3000}), Some(&probe), Some("http")),
            (json!({"port": 6379}), None, None),
            (json!({"port": 80, "appProtocol": "grpc"}), None, None),
            (json!({"port": 9090, "name": "http-metrics"}), Some(&probe), None),
        ] {
            assert_eq!(scheme(&port, probe), expected, "{port}");
        }
    }

    #[test]
    fn a_path_cannot_leave_the_proxy() {
        assert!(is_contained("/a/b..c?next=../d"));
        for path in ["/../secrets", "/a/%2E%2e%2f", "a"] {
            assert!(!is_contained(path), "{path}");
        }
    }
}
