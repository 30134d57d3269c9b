//! Finds the service behind a local address, also if it is down or has moved. It reads /proc and configuration files.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
};

use qd_diagnosis::{Detail, Endpoint, Entity, EntityKind, ListenerState};
use qd_host_model::{Protocol, Socket};

use crate::{
    ServiceFinder, bound_endpoint,
    finder::is_bound,
    settings::{Launch, configured_server, declared_services, network_namespace},
};

impl<'a> ServiceFinder<'a> {
    /// Returns an endpoint in the network namespace that has its address, or `None` if it is on another machine.
    ///
    /// It needs the facts for the machine's addresses, and reads /proc for those of containers.
    #[must_use]
    pub fn localize(&self, endpoint: &Endpoint) -> Option<Endpoint> {
        let &Endpoint::Tcp(address, namespace) = endpoint else {
            return matches!(endpoint, Endpoint::Unix(_)).then(|| endpoint.clone());
        };
        let ip = address.ip().to_canonical();
        let homes = self.namespaces_with(ip);
        if ip.is_loopback() || ip.is_unspecified() || homes.contains(&namespace) {
            return Some(endpoint.clone());
        }
        homes.first().map(|home| Endpoint::Tcp(address, *home))
    }

    fn namespaces_with(&self, ip: IpAddr) -> Vec<Option<u64>> {
        let stated = self.facts().filter_map(|fact| match &fact.detail {
            Detail::Address(address) if address.ips.contains(&ip) => Some(address.namespace),
            _ => None,
        });
        let owners = self
            .containers
            .iter()
            .filter(|container| container.addresses.iter().any(|(own, _)| *own == ip));
        stated
            .chain(owners.filter_map(|container| container.pid).map(network_namespace))
            .collect()
    }

    /// Returns the listening TCP and unix sockets, and then the bound UDP sockets.
    pub fn listeners(&self) -> impl Iterator<Item = &'a Socket> + use<'a> {
        self.sample.sockets.iter().filter(|socket| is_bound(socket))
    }

    /// Returns the socket that accepts the connections to an endpoint, if it is on this machine. See [`Self::localize`].
    #[must_use]
    pub fn listener(&self, endpoint: &Endpoint) -> Option<&'a Socket> {
        let local = self.localize(endpoint)?;
        let accepting = self.listeners().filter(|socket| bound_endpoint(socket).accepts(&local));
        accepting.min_by_key(|socket| (socket.protocol == Protocol::Udp, bound_endpoint(socket) != local))
    }

    /// Returns the service that listens on a local endpoint, or else the one that did or should. It reads files.
    ///
    /// `announced_by` returns the program whose log announces the endpoint. It is called only if the settings show none.
    pub fn read_server_at(
        &self,
        endpoint: &Endpoint,
        announced_by: impl FnOnce(&Endpoint) -> Option<Entity>,
    ) -> Option<Entity> {
        let local = &self.localize(endpoint)?;
        if let Some(container) = self.publisher(local, true) {
            return Some(container);
        } else if let Some(socket) = self.listener(local) {
            return self.holder(socket, local);
        }
        // Observations come before settings, and those before guesses.
        self.former_listener(local)
            .or_else(|| self.owner(self.listener_on_same_port(local)?))
            .or_else(|| self.publisher(local, false))
            .or_else(|| self.configured(local))
            .or_else(|| self.owner_of_similar_socket(local))
            .or_else(|| announced_by(local))
            .or_else(|| self.uncalled_server(local))
    }

    pub(crate) fn owner(&self, socket: &Socket) -> Option<Entity> {
        Some(self.entity_of(self.sample.process(socket.owner?)?))
    }

    fn holder(&self, socket: &Socket, endpoint: &Endpoint) -> Option<Entity> {
        if socket.owner.is_some_and(|owner| owner.pid != 1) {
            return self.owner(socket);
        }
        // The owner is hidden, or is systemd on behalf of a service.
        let of_user = self
            .other_processes()
            .filter(|process| socket.uid.is_some() && process.info.uid == socket.uid);
        match self.configured(endpoint) {
            Some(unit) if unit.name.ends_with(".socket") => Some(self.activated_by(unit)),
            Some(entity) if self.service(&entity).main().is_some() => Some(entity),
            _ => self
                .owner(socket)
                .or_else(|| sole(of_user.map(|process| self.entity_of(process)))),
        }
    }

    /// Returns the service that a socket unit starts, unless it starts one for each connection.
    fn activated_by(&self, socket: Entity) -> Entity {
        let launch = Launch::from_unit(self.sample, &socket.name);
        if matches!(launch.value("Accept"), Some("yes" | "true" | "on" | "1")) {
            return socket;
        }
        let unit = launch
            .value("Service")
            .map_or_else(|| socket.name.replace(".socket", ".service"), str::to_owned);
        Entity::new(EntityKind::Unit, unit)
    }

    fn configured(&self, endpoint: &Endpoint) -> Option<Entity> {
        let entity = configured_server(self.sample, endpoint)?;
        let declared = declared_services(self.sample)
            .into_iter()
            .find(|(own, _)| *own == entity);
        let running = declared.and_then(|(_, processes)| Some(self.entity_of(processes.first()?)));
        Some(running.unwrap_or(entity))
    }

    /// Returns the latest container that publishes an address of the host, or has the address itself.
    fn publisher(&self, endpoint: &Endpoint, must_run: bool) -> Option<Entity> {
        let Endpoint::Tcp(wanted, namespace) = endpoint else {
            return None;
        };
        let is_wanted = |own: SocketAddr| {
            let has_ip = own.ip().is_unspecified() || wanted.ip().is_unspecified() || own.ip() == wanted.ip();
            namespace.is_none() && own.port() == wanted.port() && has_ip
        };
        let candidates = self
            .containers
            .iter()
            .filter(|container| container.is_running() || !must_run);
        candidates
            .filter(|container| {
                container.published_ports.iter().any(|(address, _)| is_wanted(*address))
                    || container.addresses.iter().any(|(ip, _)| *ip == wanted.ip())
            })
            .max_by_key(|container| container.lifecycle.ended_at.unwrap_or(container.created_at))
            .map(|container| container.entity())
    }

    /// Returns the service that closed a listener on the endpoint last.
    pub(crate) fn former_listener(&self, endpoint: &Endpoint) -> Option<Entity> {
        self.facts().rev().find_map(|fact| match &fact.detail {
            Detail::Listens(own) if own.state == ListenerState::Closed && own.endpoint.accepts(endpoint) => {
                Some(fact.entity.clone())
            }
            _ => None,
        })
    }

    fn listener_on_same_port(&self, endpoint: &Endpoint) -> Option<&'a Socket> {
        let Endpoint::Tcp(wanted, namespace) = endpoint else {
            return None;
        };
        let mut tcp = self
            .listeners()
            .filter(|socket| socket.protocol == Protocol::Tcp && socket.namespace == *namespace);
        tcp.find(|socket| socket.local.is_some_and(|own| own.port() == wanted.port()))
    }

    /// Returns the only service with a socket whose name differs just in its version or directory.
    fn owner_of_similar_socket(&self, endpoint: &Endpoint) -> Option<Entity> {
        let Endpoint::Unix(wanted) = endpoint else { return None };
        let stem = |path: &str| {
            let name = Path::new(path).file_name()?.to_str()?;
            Some(name.replace(|letter: char| !letter.is_alphabetic(), ""))
        };
        let similar = self
            .listeners()
            .filter(|socket| socket.path.as_deref().is_some_and(|own| stem(own) == stem(wanted)));
        sole(similar.filter_map(|socket| self.owner(socket)))
    }
}

/// Returns the first entity, unless another one differs from it.
pub(crate) fn sole(mut entities: impl Iterator<Item = Entity>) -> Option<Entity> {
    entities.next().filter(|first| entities.all(|other| other == *first))
}
