//! The model of a service as rows, JSON and details.

use std::{collections::HashMap, sync::Arc};

use qd_services::{Peer, Server, Service, Services, Work};
use serde_json::{Value, json};

use crate::Item;

/// The services behind the rows of a table.
#[derive(Debug)]
pub(crate) struct ServiceRows {
    services: Services,
    /// The position of each row's service, by [`Item::key`].
    positions: HashMap<String, usize>,
    is_diagnosed: bool,
}

impl ServiceRows {
    /// Returns the rows too: those of recognised servers first, and then by port.
    pub(crate) fn new(services: Services, is_diagnosed: bool) -> (Self, Vec<Item>) {
        let mut servers = Vec::new();
        for (position, service) in services.iter().enumerate() {
            let placeholder = service.servers.is_empty().then(|| placeholder_server(service));
            let own = service.servers.iter().cloned().chain(placeholder);
            servers.extend(own.map(|server| (server, position)));
        }
        servers.sort_by_cached_key(|(server, _)| (server.kind, server.ports().first().copied(), server.process));
        let mut positions = HashMap::new();
        let mut items = Vec::new();
        for (server, position) in servers {
            let item = Item::Service(Arc::new(server));
            positions.insert(item.key(), position);
            items.push(item);
        }
        let rows = Self {
            services,
            positions,
            is_diagnosed,
        };
        (rows, items)
    }

    pub(crate) fn get(&self, item: &Item) -> Option<ListedService<'_>> {
        Some(ListedService {
            service: self.services.get(*self.positions.get(&item.key())?)?,
            is_diagnosed: self.is_diagnosed,
        })
    }
}

/// Returns the item of a service that is dead or does not listen.
fn placeholder_server(service: &Service) -> Server {
    let main = service.main();
    Server {
        process: main.map(|main| main.id),
        name: Some(
            main.map_or(service.entity.name.as_str(), |main| main.info.display_name())
                .to_owned(),
        ),
        ..Server::default()
    }
}

/// A service in a table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListedService<'a> {
    pub(crate) service: &'a Service,
    /// Whether its problem is known. A recording of an older qd has no facts.
    is_diagnosed: bool,
}

impl ListedService<'_> {
    pub(crate) fn is_failing(&self) -> Option<bool> {
        self.is_diagnosed.then(|| self.service.is_failing())
    }
}

pub(crate) fn error_percent(work: &Work) -> Option<f64> {
    work.failure_share().map(|share| 100.0 * share.value)
}

fn peer_json(peer: &Peer) -> Value {
    json!({
        "name": peer.name,
        "address": peer.endpoint.as_ref().map(ToString::to_string),
        "failure": peer.failure.map(|failure| failure.as_str()),
    })
}

/// Returns the JSON fields of a service that are no columns.
pub(crate) fn json_fields(service: &Service) -> [(&'static str, Value); 4] {
    [
        ("other_names", json!(service.other_names())),
        (
            "rate_is_minimum",
            json!(service.work.rate.map(|_| service.work.is_rate_minimum)),
        ),
        ("callers", service.callers.iter().map(peer_json).collect()),
        ("upstreams", service.upstreams.iter().map(peer_json).collect()),
    ]
}

pub(crate) fn peer_text(peer: &Peer, with_address: bool) -> String {
    let address = peer.endpoint.as_ref().map(ToString::to_string);
    let address = address.filter(|address| with_address && *address != peer.name);
    let address = address.map(|address| format!(" at {address}")).unwrap_or_default();
    let failure = peer
        .failure
        .map(|failure| format!(": {}", failure.as_str()))
        .unwrap_or_default();
    format!("{}{address}{failure}", peer.name)
}
