//! The addresses that ssh connects to. They stand in for those that a host does not send.

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_ssh::Connection;

use super::{Host, HostError};
use crate::HostState;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of the last attempt to connect.
#[derive(Default)]
pub(crate) struct Route {
    hostname: String,
    needs_lookup: bool,
    addresses: Vec<IpAddr>,
    is_unreachable: bool,
}

impl Route {
    pub(super) fn start(&mut self, connection: &Connection) {
        if self.hostname != connection.hostname() {
            connection.hostname().clone_into(&mut self.hostname);
            self.addresses = Vec::from_iter(self.hostname.parse().ok());
            // Behind a proxy, the name may mean another machine than it does here.
            self.needs_lookup = self.addresses.is_empty() && connection.is_direct();
        }
        self.is_unreachable = false;
    }

    /// Returns the addresses. A name is looked up once.
    pub(crate) async fn addresses(route: &Mutex<Self>) -> Vec<IpAddr> {
        if std::mem::take(&mut route.lock().needs_lookup) {
            let name = route.lock().hostname.clone();
            if let Ok(Ok(found)) = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((name, 0))).await {
                route.lock().addresses = found.map(|it| it.ip()).collect();
            }
        }
        route.lock().addresses.clone()
    }

    /// Notes a failed login. A host that refuses the connection is running.
    pub(super) fn fail(&mut self, error: &HostError) {
        self.is_unreachable = match error {
            HostError::Link(cause) => cause != "Connection refused",
            _ => matches!(error, HostError::Timeout(..)),
        };
    }
}

impl Host {
    /// Returns its state after a request has failed, with what links it to the failing calls of other hosts.
    pub fn down_state(&self, reason: String) -> HostState {
        let (mut state, route) = (HostState::new(Arc::clone(&self.target)).down(reason), self.route.lock());
        (state.ssh_addresses, state.is_unreachable) = (route.addresses.clone(), route.is_unreachable);
        state
    }
}
