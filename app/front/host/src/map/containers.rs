//! The calls of containers. A sample lacks their connections, and they address each other by name.

use std::{collections::BTreeSet, net::SocketAddr};

use qd_diagnosis::{Endpoint, Entity, EntityKind};
use qd_host_model::Container;
use qd_inspect::sockets::tcp_connections;
use qd_services::{Service, Services, settings::network_namespace};

fn containers(services: &Services) -> impl Iterator<Item = (&Entity, &Container)> {
    let used = services.iter().filter(|service| service.is_used());
    used.filter_map(|service| Some((&service.entity, service.container.as_deref()?)))
}

/// Reads the servers to which a container with a network of its own is connected.
pub(super) fn read_servers(service: &Service) -> BTreeSet<SocketAddr> {
    let mut servers = BTreeSet::new();
    let main = service.main().filter(|_| service.entity.kind == EntityKind::Container);
    let Some(pid) = main
        .map(|main| main.id.pid)
        .filter(|pid| network_namespace(*pid).is_some())
    else {
        return servers;
    };
    let own_ports = service.ports();
    tcp_connections(Some(pid), &mut |socket| {
        let Some((local, peer)) = socket.local.zip(socket.peer) else {
            return;
        };
        let ip = peer.ip().to_canonical();
        // Its listeners may be hidden. A client's port is then still known by being the higher one.
        let is_outgoing = !own_ports.contains(&local.port()) && peer.port() < local.port();
        if is_outgoing && !ip.is_loopback() {
            servers.insert(SocketAddr::new(ip, peer.port()));
        }
    });
    servers
}

/// Returns the container that a client reaches at an address or under a name. One that runs comes first.
pub(super) fn server_at<'a>(client: &Entity, endpoint: &Endpoint, services: &'a Services) -> Option<&'a Entity> {
    let client = services
        .by_entity(client)
        .and_then(|service| service.container.as_deref());
    let is_server = |server: &Container| match endpoint {
        Endpoint::Tcp(address, _) => server.addresses.iter().any(|(ip, _)| *ip == address.ip()),
        Endpoint::Name(name, _) => {
            let mut names = [&server.name].into_iter().chain(&server.service).chain(&server.aliases);
            names.any(|own| own == name) && client.is_some_and(|client| client.is_peer(server))
        }
        _ => false,
    };
    let servers = containers(services).filter(|(_, server)| is_server(server));
    let (entity, _) = servers.min_by_key(|(_, server)| !server.is_running())?;
    Some(entity)
}

/// Returns each container with each one that Compose starts before it.
pub(super) fn dependencies(services: &Services) -> Vec<(&Entity, &Entity)> {
    let mut pairs = Vec::new();
    for (caller, client) in containers(services).filter(|(_, client)| !client.is_one_off) {
        let is_needed = |server: &Container| {
            let is_named = server
                .service
                .as_ref()
                .is_some_and(|name| client.depends_on.contains(name));
            is_named && client.shares_project(server) && !server.is_one_off
        };
        let servers = containers(services).filter(|(_, server)| is_needed(server));
        pairs.extend(servers.map(|(callee, _)| (caller, callee)));
    }
    pairs
}
