//! Finds the local service behind the selected request or endpoint, for the verbs of services.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::Wake;
use qd_flows::selected_flow;
use qd_kit::{service::ServiceRef, verbs::SelectedService};
use qd_os::blocking::BlockingCall;
use qd_pane::Fronts;
use qd_services_view::{DiagnosedServices, selection_at};

use super::{Context, rows::Item};

/// A program that restarts gets another pid.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(3);

/// The service at one address. It is looked up on another thread, since that groups all processes.
pub(super) struct BackendLookup {
    host: Option<&'static DiagnosedServices>,
    wake: Wake,
    call: Option<BlockingCall<(SocketAddr, Option<SelectedService>)>>,
    /// The address of the last look-up, and its start.
    requested: Option<(SocketAddr, Instant)>,
    found: Option<(SocketAddr, Option<SelectedService>)>,
}

fn parse_address(text: &str) -> Option<SocketAddr> {
    match text.strip_prefix("localhost:") {
        Some(port) => Some((Ipv4Addr::LOCALHOST, port.parse().ok()?).into()),
        None => text.parse().ok(),
    }
}

fn selected_address(cx: &Context) -> Option<SocketAddr> {
    match cx.selected()? {
        Item::Endpoint(endpoint) => parse_address(&endpoint.address),
        _ => parse_address(&selected_flow(cx)?.record().endpoint),
    }
}

impl BackendLookup {
    pub(super) fn new(fronts: Fronts, wake: Wake) -> Self {
        Self {
            host: fronts.extensions::<DiagnosedServices>().next(),
            wake,
            call: None,
            requested: None,
            found: None,
        }
    }

    pub(super) fn update(&mut self, cx: &Context) {
        if let Some(found) = self.call.as_ref().and_then(BlockingCall::try_take) {
            (self.found, self.call) = (Some(found), None);
        }
        // While the list follows new requests, their endpoints may alternate with every draw.
        let (Some(host), Some(address), None) = (self.host, selected_address(cx), &self.call) else {
            return;
        };
        let is_fresh = |(last, at): (SocketAddr, Instant)| {
            at.elapsed() < LOOKUP_INTERVAL && (last == address || cx.is_following(cx.tab()))
        };
        if self.requested.is_some_and(is_fresh) {
            return;
        }
        self.requested = Some((address, Instant::now()));
        let find = move || {
            let found = (host.latest)().and_then(|services| selection_at(&services, address));
            (address, found)
        };
        let wake = Arc::clone(&self.wake);
        self.call = BlockingCall::start(find, move |_| wake()).ok();
    }

    /// Returns the service of the selected row. An address of another machine has none.
    pub(super) fn selected_service(&self, cx: &Context) -> Option<SelectedService> {
        let address = selected_address(cx)?;
        if let Some((_, Some(service))) = self.found.as_ref().filter(|(found, _)| *found == address) {
            return Some(service.clone());
        }
        // A container may use the same port inside, so a port alone must not select what is changed.
        let by_port = SelectedService::new(ServiceRef::Local(format!("port {}", address.port())));
        let by_port = by_port.read_only(Some("no service is known to listen there"));
        address.ip().is_loopback().then_some(by_port)
    }
}
