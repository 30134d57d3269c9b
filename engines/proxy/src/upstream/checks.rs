//! Runs active health checks: HTTP GET, `grpc.health.v1.Health/Check` or a TCP connect.
//!
//! [`qd_proxy_policy::Health`] evaluates the results. Each check opens its own connection outside the pool limit, so a
//! full pool does not look like a dead endpoint. Checks use the data path's client instead of hyper, so that they
//! test the same connection set-up (TLS, protocol, preamble) that requests get.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use qd_proxy_policy::{Health, health::HealthChange};
use qd_proxy_wire::{Framing, KnownHeader, RequestHead, Version};
use tokio::time::timeout;

use crate::{
    plan::{Address, CheckKind, HealthCheck},
    state::cluster::{Cluster, Endpoint},
    state::shared::Shared,
    upstream::client::{ClientResponse, ask_within, reach_own},
    upstream::connect::WantedProtocol,
};

#[derive(Debug)]
pub(crate) struct CheckState {
    plan: HealthCheck,
    pub(crate) health: Health,
    /// A check is in flight.
    busy: bool,
}

/// Bounds of the wait between scheduling passes.
const MIN_WAIT: Duration = Duration::from_millis(5);
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Starts the checks that are due. Returns the time until the next pass, if any cluster has checks.
pub(crate) fn begin(shared: &Arc<Shared>) -> Option<Duration> {
    let now = shared.clock.mono();
    let mut next = None;
    for cluster in shared.clusters.load().values() {
        for endpoint in cluster.members.iter().map(|m| &m.endpoint) {
            let mut checked = endpoint.health.lock();
            let Some(plan) = &cluster.plan.health else {
                if checked.take().is_some() {
                    endpoint.set_healthy(true);
                }
                continue;
            };
            let known = checked.as_ref().is_some_and(|c| c.plan == *plan);
            if !known {
                endpoint.set_healthy(true);
                *checked = None;
            }
            let checked = checked.get_or_insert_with(|| CheckState {
                plan: plan.clone(),
                health: Health::new(plan.config, now),
                busy: false,
            });
            let wait = match checked.busy {
                true => MAX_WAIT,
                false => checked.health.next().since(now),
            };
            next = Some(next.unwrap_or(MAX_WAIT).min(wait.max(MIN_WAIT)));
            if checked.busy || !wait.is_zero() {
                continue;
            }
            checked.busy = true;
            tokio::spawn(check(
                Arc::clone(shared),
                Arc::clone(cluster),
                Arc::clone(endpoint),
                plan.clone(),
            ));
        }
    }
    next
}

async fn check(shared: Arc<Shared>, cluster: Arc<Cluster>, endpoint: Arc<Endpoint>, plan: HealthCheck) {
    let result = ask(&cluster, &endpoint, &plan).await;
    let now = shared.clock.mono();
    // A separate RNG avoids locking a worker's.
    let mut rng = qd_proxy_policy::Rng::new(rand::random());
    let turn = {
        let mut checked = endpoint.health.lock();
        // The plan may have changed meanwhile.
        let Some(checked) = checked.as_mut().filter(|c| c.plan == plan) else {
            return;
        };
        checked.busy = false;
        let turn = checked.health.record(result, now, &mut rng);
        if turn == Some(HealthChange::Down) {
            let why = checked.health.last_error().unwrap_or_default();
            tracing::warn!(
                target: "qd_proxy::checks",
                cluster = &*cluster.name,
                endpoint = &*endpoint.name,
                "endpoint is unhealthy: {why}"
            );
        }
        turn
    };
    shared.changed.notify_one();
    match turn {
        Some(HealthChange::Up) => {
            tracing::info!(
                target: "qd_proxy::checks",
                cluster = &*cluster.name,
                endpoint = &*endpoint.name,
                "endpoint is healthy again"
            );
            endpoint.breaker.lock().close();
            endpoint.set_healthy(true);
        }
        Some(HealthChange::Down) => endpoint.set_healthy(false),
        None => {}
    }
}

fn host(address: &Address) -> String {
    match address {
        Address::Tcp(..) => address.to_string(),
        Address::Unix(_) | Address::Worker(_) => "localhost".to_owned(),
    }
}

async fn ask(cluster: &Cluster, endpoint: &Arc<Endpoint>, plan: &HealthCheck) -> Result<(), String> {
    let time = plan.config.timeout;
    let mut head = RequestHead::default();
    head.version = Version::Http11;
    head.scheme = qd_proxy_wire::rules::scheme(cluster.tls.is_some());
    head.fields.push(b"host", host(&endpoint.address).as_bytes());
    head.fields.push(b"user-agent", b"quarterdeck-health-check");
    match plan.kind {
        CheckKind::Tcp => match timeout(time, reach_own(cluster, endpoint, WantedProtocol::Opaque)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(fault)) => Err(fault.to_string()),
            Err(_) => Err("connect timed out".to_owned()),
        },
        CheckKind::Http => {
            head.set_method(b"GET");
            head.set_target(plan.path.as_bytes());
            let asked = ask_within(time, cluster, endpoint, &head, Framing::None, Bytes::new()).await;
            match asked.map_err(|fault| fault.to_string())?.status {
                200..=399 => Ok(()),
                status => Err(format!("GET {} returned {status}", plan.path)),
            }
        }
        CheckKind::Grpc => {
            head.set_method(b"POST");
            head.set_target(b"/grpc.health.v1.Health/Check");
            head.fields.push(b"content-type", b"application/grpc");
            head.fields.push(b"te", b"trailers");
            let body = grpc_request(&plan.path);
            let framing = Framing::Length(body.len() as u64);
            head.fields.push(b"content-length", body.len().to_string().as_bytes());
            let asked = ask_within(time, cluster, endpoint, &head, framing, Bytes::from(body)).await;
            serving(&asked.map_err(|fault| fault.to_string())?)
        }
    }
}

/// Encodes `HealthCheckRequest { service = 1 }` as a gRPC message.
fn grpc_request(service: &str) -> Vec<u8> {
    let service = service.get(..service.len().min(127)).unwrap_or_default();
    let mut message = Vec::new();
    if !service.is_empty() {
        message.extend_from_slice(&[0x0a, u8::try_from(service.len()).unwrap_or(0)]);
        message.extend_from_slice(service.as_bytes());
    }
    let mut framed = vec![0];
    framed.extend_from_slice(&u32::try_from(message.len()).unwrap_or(0).to_be_bytes());
    framed.extend_from_slice(&message);
    framed
}

/// Checks that `HealthCheckResponse { status = 1 }` is SERVING.
fn serving(answer: &ClientResponse) -> Result<(), String> {
    if answer.status != 200 {
        return Err(format!("HTTP status {}", answer.status));
    }
    let code = answer.trailers.as_ref().and_then(|t| t.first(KnownHeader::GrpcStatus));
    let code = code.or_else(|| answer.fields.first(KnownHeader::GrpcStatus));
    match code {
        Some(b"0") => {}
        Some(code) => return Err(format!("gRPC status {}", String::from_utf8_lossy(code))),
        None => return Err("missing gRPC status".to_owned()),
    }
    let status = match answer.body.get(5..) {
        Some([0x08, status, ..]) => *status,
        // A field that is left out is 0.
        _ => 0,
    };
    match status {
        1 => Ok(()),
        2 => Err("health status NOT_SERVING".to_owned()),
        3 => Err("health status SERVICE_UNKNOWN".to_owned()),
        _ => Err("health status UNKNOWN".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use qd_proxy_wire::Fields;

    #[test]
    fn the_question_is_a_message_of_grpc() {
        assert_eq!(grpc_request(""), [0, 0, 0, 0, 0]);
        assert_eq!(grpc_request("ab"), [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
    }

    #[test]
    fn only_serving_is_well() {
        let answer = |body: &[u8], code: Option<&[u8]>| {
            let mut trailers = Box::new(Fields::new());
            if let Some(code) = code {
                trailers.push(b"grpc-status", code);
            }
            ClientResponse {
                status: 200,
                fields: Fields::new(),
                body: body.to_vec(),
                trailers: Some(trailers),
            }
        };
        assert_eq!(serving(&answer(&[0, 0, 0, 0, 2, 8, 1], Some(b"0"))), Ok(()));
        assert!(serving(&answer(&[0, 0, 0, 0, 2, 8, 2], Some(b"0"))).is_err());
        assert!(serving(&answer(&[0, 0, 0, 0, 0], Some(b"0"))).is_err());
        assert!(serving(&answer(&[0, 0, 0, 0, 2, 8, 1], Some(b"5"))).is_err());
        assert!(serving(&answer(&[0, 0, 0, 0, 2, 8, 1], None)).is_err());
    }
}
