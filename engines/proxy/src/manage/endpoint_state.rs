//! Passes discovered, drained and unhealthy endpoints to the next server during an upgrade.

use std::time::Duration;

use qd_os::handover;
use serde::{Deserialize, Serialize};

use crate::{
    manage::proxy::{Drain, Proxy},
    manage::{engine::DiscoveredEndpoints, listener_state::PlanError, snapshot::EndpointView},
    plan::{Address, Plan},
};

/// How long a new proxy waits for the first health check of endpoints that were down, and how often it polls.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_millis(2500);
const FIRST_CHECK_POLL: Duration = Duration::from_millis(10);
const STATE_NAME: &str = "proxy endpoints";

/// Knowledge of endpoints that is not in the plan. Without it, the next server's first requests would go astray.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EndpointState {
    discovered: Vec<DiscoveredCluster>,
    drained: Vec<String>,
    down: Vec<String>,
}

impl EndpointState {
    pub(crate) fn save(scope: &str, proxy: &Proxy, discovered: &[DiscoveredEndpoints]) -> std::io::Result<()> {
        let endpoints = proxy.snapshot().endpoints;
        let discovered = discovered.iter().map(|found| DiscoveredCluster {
            cluster: found.cluster.clone(),
            endpoints: found
                .endpoints
                .iter()
                .map(|(at, weight)| (at.to_string(), *weight))
                .collect(),
        });
        let state = Self {
            discovered: discovered.collect(),
            drained: endpoints.iter().filter(|e| e.draining).map(endpoint_key).collect(),
            down: endpoints
                .iter()
                .filter(|e| e.health == "down")
                .map(endpoint_key)
                .collect(),
        };
        handover::save_state(scope, STATE_NAME, &serde_json::to_vec(&state)?)
    }

    pub(crate) fn take(scope: &str) -> Option<Self> {
        serde_json::from_slice(&handover::take_state(scope, STATE_NAME)?).ok()
    }

    pub(crate) fn discovered(&self) -> Vec<DiscoveredEndpoints> {
        let parse = |(address, weight): &(String, u32)| Some((Address::parse(address)?, *weight));
        let convert = |saved: &DiscoveredCluster| DiscoveredEndpoints {
            cluster: saved.cluster.clone(),
            endpoints: saved.endpoints.iter().filter_map(parse).collect(),
        };
        self.discovered.iter().map(convert).collect()
    }

    /// Takes drained and unhealthy endpoints out of service before any listener opens. Blocks the thread.
    pub(crate) fn restore(&self, proxy: &Proxy, plan: &Plan) -> Result<(), PlanError> {
        if self.drained.is_empty() && self.down.is_empty() {
            return Ok(());
        }
        proxy.apply(&Plan {
            listeners: Vec::new(),
            admin: None,
            ..plan.clone()
        })?;
        for endpoint in proxy.snapshot().endpoints {
            if self.drained.contains(&endpoint_key(&endpoint)) {
                proxy.drain_endpoint(endpoint.id, Drain::Begin);
            }
        }
        let start = std::time::Instant::now();
        let is_unconfirmed = |e: &EndpointView| e.health != "down" && self.down.contains(&endpoint_key(e));
        while start.elapsed() < FIRST_CHECK_TIMEOUT && proxy.snapshot().endpoints.iter().any(is_unconfirmed) {
            std::thread::sleep(FIRST_CHECK_POLL);
        }
        Ok(())
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct DiscoveredCluster {
    cluster: Option<String>,
    /// Addresses with their weights.
    endpoints: Vec<(String, u32)>,
}

fn endpoint_key(endpoint: &EndpointView) -> String {
    format!("{} {}", endpoint.cluster, endpoint.address)
}
