//! The calls of containers. A sample lacks their connections, and they address each other by name.

use std::{collections::BTreeSet, net::SocketAddr};

use qd_diagnosis::{Endpoint, Entity, EntityKind};
use qd_host_model::Container;
use qd_inspect::sockets::tcp_connections;
use qd_services::{Service, Services, settings::network_namespace};

/// The variables by which a program is usually given its own port.
const PORT_VARIABLES: [&str; 5] = ["PORT", "HTTP_PORT", "LISTEN_PORT", "SERVER_PORT", "APP_PORT"];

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
        let Some((local, peer)) = socket.local.zip(socket.canonical_peer()) else {
            return;
        };
        // Its listeners may be hidden. A client's port is then still known by being the higher one.
        let is_outgoing = !own_ports.contains(&local.port()) && peer.port() < local.port();
        if is_outgoing && !peer.ip().is_loopback() {
            servers.insert(peer);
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
        Endpoint::Name(name, _) => client.is_some_and(|client| client.resolves_to(name, server)),
        _ => false,
    };
    let servers = containers(services).filter(|(_, server)| is_server(server));
    let (entity, _) = servers.min_by_key(|(_, server)| !server.is_running())?;
    Some(entity)
}

/// Returns whether a container is set up to listen on an address of the host.
fn claims(container: &Container, address: SocketAddr) -> bool {
    let port = address.port();
    if container.networks == ["host"] {
        let value = Container::fingerprint(&port.to_string());
        let has_variable = PORT_VARIABLES
            .iter()
            .any(|name| container.variables.get(*name) == Some(&value));
        return has_variable || container.exposed_ports.contains(&port);
    }
    let mut published = container.published_ports.iter().map(|(outer, _)| outer);
    published.any(|outer| outer.port() == port && (outer.ip().is_unspecified() || outer.ip() == address.ip()))
}

/// Returns the only container that is set up to listen on a local address, whether it runs or has failed.
pub(super) fn server_on_host<'a>(local: &Endpoint, services: &'a Services) -> Option<&'a Entity> {
    let Endpoint::Tcp(address, None) = local else {
        return None;
    };
    let mut servers = containers(services).filter(|(_, container)| claims(container, *address));
    let (entity, _) = servers.next()?;
    servers.next().is_none().then_some(entity)
}

/// Returns each container with each one that Compose starts before it.
pub(super) fn dependencies(services: &Services) -> Vec<(&Entity, &Entity)> {
    let mut pairs = Vec::new();
    for (caller, client) in containers(services).filter(|(_, client)| !client.is_one_off) {
        let servers = containers(services).filter(|(_, server)| client.needs(server) && !server.is_one_off);
        pairs.extend(servers.map(|(callee, _)| (caller, callee)));
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_claims_its_published_port_or_its_own_in_the_hosts_network() {
        let claimed =
            |container: &Container| [80, 5432, 8100].map(|port| claims(container, ([127, 0, 0, 1], port).into()));
        let mut container = Container::default();
        for (name, value) in [("PORT", "80"), ("DB_PORT", "5432")] {
            container
                .variables
                .insert(name.to_owned(), Container::fingerprint(value));
        }
        container.published_ports = vec![(([0, 0, 0, 0], 8100).into(), 80)];
        assert_eq!(claimed(&container), [false, false, true]);
        container.networks = vec!["host".to_owned()];
        assert_eq!(claimed(&container), [true, false, false]);
    }
}
