//! Finds the address at which a service's tab may attach to a store without being asked.
//!
//! An address is used only if it is known to lead to that service. The same port may be another server's here.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use qd_database::local::product_of;
use qd_diagnosis::EntityKind;
use qd_host_model::{Container, Process, Protocol, Sample, SocketState};
use qd_pane::choice::Launch;
use qd_services::{Server, Service, ServiceKind};
use qd_watch::map::StorePane;

use super::{DATABASE_KIND, REDIS_PROGRAMS, is_hidden_database};

const REDIS_PORT: u16 = 6379;
const CLUSTER_PORT: u16 = 2379;

/// The option of a KV pane that takes a store's address, and that address.
type StoreAddress = (&'static str, String);

/// Returns the pane that attaches to a service, if that is a store within reach. It does no I/O.
pub(crate) fn store_pane(service: &Service, sample: &Sample) -> Option<StorePane> {
    if let Some(options) = kv_options(service, sample) {
        return Some(StorePane { kind: "kv", options });
    }
    let is_database = service.processes.iter().any(|process| product_of(process).is_some())
        || service
            .listeners
            .iter()
            .any(|socket| is_hidden_database(socket, sample));
    // The pane finds the server's sockets itself, and checks that they are its own.
    is_database.then(|| StorePane {
        kind: DATABASE_KIND,
        options: qd_pane::choice::options(&[("service", &qd_repair::exact_name(service))]),
    })
}

fn kv_options(service: &Service, sample: &Sample) -> Option<BTreeMap<String, String>> {
    let is_container = service.entity.kind == EntityKind::Container;
    let shares_network = (service.container.as_ref()).is_some_and(|container| container.networks == ["host"]);
    let (option, address) = if is_container && !shares_network {
        container_address(service, sample)?
    } else {
        host_address(service, sample)?
    };
    let name = if is_container {
        format!("container:{}", service.entity.name)
    } else {
        service.name().to_owned()
    };
    let mut options = qd_pane::choice::options(&[(option, &address), ("service", &name), ("anonymous", "true")]);
    options.extend(memory_limit(service, sample).map(|bytes| ("memory-limit".to_owned(), bytes.to_string())));
    Some(options)
}

/// Returns the lowest limit of the service's cgroup, its ancestors and its container.
fn memory_limit(service: &Service, sample: &Sample) -> Option<u64> {
    let own = service.main().and_then(|main| main.info.cgroup.as_deref());
    let paths = std::iter::successors(own, |path| Some(path.rsplit_once('/')?.0));
    let limits = paths.filter_map(|path| sample.cgroup(path)?.memory_limit);
    let of_container = service.container.as_ref().and_then(|container| container.memory_limit);
    limits.chain(of_container).filter(|bytes| *bytes > 0).min()
}

fn redis_process(service: &Service) -> Option<&Process> {
    let mut processes = service.processes.iter().map(|process| &**process);
    processes.find(|process| REDIS_PROGRAMS.contains(&process.info.name.as_str()))
}

/// Returns the port in a title such as `redis-server *:6379`.
fn title_port(process: &Process) -> Option<u16> {
    let words = process.info.command.as_deref()?.iter().flat_map(|word| word.split(' '));
    let mut ports = words.filter_map(|word| word.rsplit_once(':')?.1.parse().ok());
    ports.find(|port| *port != 0)
}

fn url_port(url: &str) -> Option<u16> {
    url.trim_end_matches('/').rsplit_once(':')?.1.parse().ok()
}

fn loopback_if_unspecified(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

/// Returns the address of a port that a process of another user listens on in this network namespace. Without root,
/// only the socket's user is known.
fn hidden_listener(process: &Process, port: u16, sample: &Sample) -> Option<SocketAddr> {
    let candidates = sample.sockets.iter().filter(|socket| {
        let is_listener = socket.protocol == Protocol::Tcp && socket.state == SocketState::Listen;
        let is_hidden = socket.owner.is_none() && socket.namespace.is_none();
        is_listener && is_hidden && socket.uid.is_some() && socket.uid == process.info.uid
    });
    let addresses = candidates.filter_map(|socket| socket.local);
    let own = addresses.filter(|address| address.port() == port);
    own.map(loopback_if_unspecified).min()
}

fn host_address(service: &Service, sample: &Sample) -> Option<StoreAddress> {
    let of_server = |server: &Server| {
        if server.listeners.iter().any(|socket| socket.namespace.is_some()) {
            return None;
        }
        let option = match server.kind {
            ServiceKind::Etcd => "etcd",
            ServiceKind::Pd | ServiceKind::Tikv => "pd",
            _ => {
                let Launch::Options(mut options) = super::redis(service.name(), server, sample)?.launch else {
                    return None;
                };
                return Some(("redis", options.remove("redis")?));
            }
        };
        let endpoint = server.endpoint.clone()?;
        // Flags alone do not show in which network namespace their address is.
        if server.listeners.is_empty() {
            hidden_listener(sample.process(server.process?)?, url_port(&endpoint)?, sample)?;
        }
        Some((option, endpoint))
    };
    service.servers.iter().find_map(of_server).or_else(|| {
        let process = redis_process(service)?;
        let address = hidden_listener(process, title_port(process)?, sample)?;
        Some(("redis", address.to_string()))
    })
}

fn container_address(service: &Service, sample: &Sample) -> Option<StoreAddress> {
    let container = service.container.as_ref().filter(|container| container.is_running())?;
    // The network of a rootless runtime is not routed here, and root's containers may have the same addresses.
    let runtime = container.pid.and_then(|pid| sample.process_by_pid(pid));
    let runtime = runtime.and_then(|first| sample.process_by_pid(first.ppid));
    let is_routed = runtime.is_some_and(|runtime| runtime.info.uid == Some(0));
    if let Some(process) = redis_process(service) {
        let port = title_port(process).unwrap_or(REDIS_PORT);
        return Some(("redis", outer_address(container, port, is_routed)?.to_string()));
    }
    service.servers.iter().find_map(|server| {
        let option = match server.kind {
            ServiceKind::Etcd => "etcd",
            ServiceKind::Pd => "pd",
            _ => return None,
        };
        let url = server.endpoint.as_deref().unwrap_or_default();
        let scheme = if url.starts_with("https:") { "https" } else { "http" };
        let address = outer_address(container, url_port(url).unwrap_or(CLUSTER_PORT), is_routed)?;
        Some((option, format!("{scheme}://{address}")))
    })
}

/// Returns the address on the host of a port inside a container, or else the container's own address.
fn outer_address(container: &Container, port: u16, is_routed: bool) -> Option<SocketAddr> {
    let published = container.published_ports.iter().filter(|(_, inner)| *inner == port);
    let published = published.map(|(outer, _)| loopback_if_unspecified(*outer)).min();
    let own = container.addresses.iter().map(|(ip, _)| SocketAddr::new(*ip, port));
    published.or_else(|| own.min().filter(|_| is_routed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_containers_port_is_never_taken_for_the_hosts() {
        let mut container = Container::default();
        let address = |container: &Container, is_routed| {
            outer_address(container, REDIS_PORT, is_routed).map(|address| address.to_string())
        };
        assert_eq!(address(&container, true), None);
        container.addresses = vec![([172, 18, 0, 2].into(), 16)];
        container.published_ports = vec![("0.0.0.0:6379".parse().unwrap(), 80)];
        assert_eq!(address(&container, true).as_deref(), Some("172.18.0.2:6379"));
        assert_eq!(address(&container, false), None);
        let published = ["[::]:7000", "0.0.0.0:7000"].map(|outer| (outer.parse().unwrap(), REDIS_PORT));
        container.published_ports.extend(published);
        assert_eq!(address(&container, false).as_deref(), Some("127.0.0.1:7000"));
    }
}
