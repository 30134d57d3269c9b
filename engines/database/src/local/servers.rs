//! Finds the servers among the processes of a sample, and the sockets through which each is reached.

use std::{
    collections::{BTreeSet, HashSet},
    path::Path,
    sync::Arc,
};

use qd_diagnosis::{Endpoint, EntityKind};
use qd_host_model::{Process, Protocol, Sample, Socket};
use qd_inspect::{ProcessDir, sockets};
use qd_services::{ContainerNames, Service, ServiceFinder};

use super::{finder, names::ServiceNames, resolver::socket_inodes, take_sample, test_root};
use crate::{
    connection::{LocalServer, TcpListener, split_socket_path},
    model::Product,
};

/// The names of the servers' processes.
const PROGRAMS: [(&str, Product); 5] = [
    ("postgres", Product::Postgres),
    ("postmaster", Product::Postgres),
    ("pgbouncer", Product::PgBouncer),
    ("mysqld", Product::MySql),
    ("mariadbd", Product::MariaDb),
];
/// The start of the title of each of PostgreSQL's children. They keep it if the postmaster is killed.
const BACKEND_TITLE: &str = "postgres: ";

fn product_by_name(name: &str) -> Option<Product> {
    let (_, product) = PROGRAMS.iter().find(|(program, _)| *program == name)?;
    Some(*product)
}

/// Returns the kind of server that a process belongs to, by its name alone. It does no I/O.
pub fn product_of(process: &Process) -> Option<Product> {
    product_by_name(&process.info.name)
}

/// Returns whether a process is a server, and none of a server's children.
fn is_server(sample: &Sample, process: &Process) -> bool {
    let parent = sample.process_by_pid(process.ppid);
    let is_child = parent.is_some_and(|parent| parent.info.name == process.info.name);
    let title = process.info.command.iter().flatten().next();
    let is_backend = title.is_some_and(|title| title.starts_with(BACKEND_TITLE));
    product_of(process).is_some() && !is_child && !is_backend
}

/// Returns the servers that run here, each kind in the order of its ports. It takes a sample of the machine.
pub fn find_servers() -> Vec<LocalServer> {
    scan().into_iter().map(|(server, _)| server).collect()
}

/// Returns the servers of a sample, as [`find_servers`] does.
pub fn servers_in(finder: &ServiceFinder<'_>) -> Vec<LocalServer> {
    listed_servers(finder).into_iter().map(|(server, _)| server).collect()
}

/// Returns the servers that run here, with their services.
pub(super) fn scan() -> Vec<(LocalServer, Service)> {
    // Many machines have no database, and reading the names costs far less than a sample.
    let is_database = |pid| product_by_name(ProcessDir::new(pid).text("comm").trim_end()).is_some();
    if !qd_inspect::pids().into_iter().any(is_database) {
        return Vec::new();
    }
    let mut names = ContainerNames::default();
    let sample = take_sample(&mut names);
    listed_servers(&finder(&sample, &names))
}

fn listed_servers(finder: &ServiceFinder<'_>) -> Vec<(LocalServer, Service)> {
    let mut servers = servers_with_services(finder);
    if let Some(root) = test_root() {
        servers.retain(|(server, _)| {
            let directory = ProcessDir::new(server.pid).cwd();
            directory.is_some_and(|directory| Path::new(&directory).starts_with(&root))
        });
    }
    servers
}

pub(super) fn servers_with_services(finder: &ServiceFinder<'_>) -> Vec<(LocalServer, Service)> {
    let names = ServiceNames::new(finder);
    let mut servers = Vec::new();
    for process in finder
        .other_processes()
        .filter(|process| is_server(finder.sample(), process))
    {
        if let Some(service) = names.services().by_pid(process.id.pid) {
            servers.push((local_server(finder, &names, service, process), service.clone()));
        }
    }
    // The order of the variants puts PostgreSQL before its pooler.
    servers.sort_by_key(|(server, _)| (server.product as u8, port_of(server), server.pid));
    // One container or unit may run several. The first keeps its name.
    let mut taken = HashSet::new();
    for (server, _) in &mut servers {
        if !taken.insert(server.service.clone()) {
            server.service = port_name(server).unwrap_or_else(|| format!("pid:{}", server.pid));
        }
    }
    servers
}

/// Returns the server that runs in the place of an earlier one, which may have been restarted.
///
/// Another server of the same kind never stands in for it.
pub fn find_again(earlier: &LocalServer) -> Option<LocalServer> {
    successor(earlier, find_servers())
}

fn successor(earlier: &LocalServer, mut servers: Vec<LocalServer>) -> Option<LocalServer> {
    let is_container = |server: &LocalServer| server.service.starts_with("container:");
    let is_same = |server: &LocalServer| {
        // A restart keeps the name of a unit, container or port. That of a program passes to any other of its kind.
        let name = &server.service;
        let is_lasting_name = is_container(server) || name.ends_with(".service") || name.starts_with("port ");
        let shares_socket = server
            .socket_paths
            .iter()
            .any(|path| earlier.socket_paths.contains(path));
        // Each container has its own files.
        let has_same_files = !is_container(server) && !is_container(earlier);
        *name == earlier.service && is_lasting_name || shares_socket && has_same_files
    };
    servers.retain(|server| server.product == earlier.product && (server.pid == earlier.pid || is_same(server)));
    let server = servers.into_iter().min_by_key(|server| server.pid != earlier.pid)?;
    Some(LocalServer {
        // Any user can start a server on a port that has become free.
        may_use_credentials: earlier.may_use_credentials && server.uid == earlier.uid,
        ..server
    })
}

/// Returns the server that a process of a service is, which may also be a Redis. `None` means that it has no such pid.
///
/// The product of a process that is no database has no meaning.
pub fn describe_process(finder: &ServiceFinder<'_>, service: &Service, pid: u32) -> Option<LocalServer> {
    let process = service.processes.iter().find(|process| process.id.pid == pid)?;
    Some(local_server(finder, &ServiceNames::new(finder), service, process))
}

fn local_server(
    finder: &ServiceFinder<'_>,
    names: &ServiceNames<'_, '_>,
    service: &Service,
    process: &Arc<Process>,
) -> LocalServer {
    let listeners = listeners(finder, service, process);
    let tcp = tcp_listener(finder, &listeners);
    let mut server = LocalServer {
        product: read_product(process),
        service: String::new(),
        name: service.name().to_owned(),
        pid: process.id.pid,
        uid: process.info.uid,
        socket_paths: socket_paths(finder, process, &listeners, tcp.as_ref()),
        tcp,
        may_use_credentials: false,
    };
    server.socket_paths = server.unix_sockets().into_iter().map(str::to_owned).collect();
    // A program's port still selects it after a restart, and after a second one has started.
    let by_port = port_name(&server).filter(|_| service.entity.kind == EntityKind::Program);
    server.service = by_port.unwrap_or_else(|| names.reference(process));
    server
}

/// Returns the kind of a server. MariaDB is also started through a link named `mysqld`.
fn read_product(process: &Process) -> Product {
    let executable = ProcessDir::new(process.id.pid).executable().unwrap_or_default();
    match product_of(process).unwrap_or_default() {
        Product::MySql if executable.contains("/mariadbd") => Product::MariaDb,
        product => product,
    }
}

/// Returns a server's lowest TCP port, or else the one in the name of PostgreSQL's unix socket.
pub(super) fn port_of(server: &LocalServer) -> Option<u16> {
    let of_socket = || server.socket_paths.iter().find_map(|path| port_in_path(path));
    server.tcp.as_ref().map(|tcp| tcp.address.port()).or_else(of_socket)
}

fn port_in_path(path: &str) -> Option<u16> {
    split_socket_path(path).map(|(_, port)| port)
}

/// Returns `port N`, if that port of this network namespace leads to the server.
fn port_name(server: &LocalServer) -> Option<String> {
    let tcp = server
        .tcp
        .as_ref()
        .filter(|tcp| tcp.is_own && tcp.namespace.is_none())?;
    Some(format!("port {}", tcp.address.port()))
}

/// Returns a server's listeners. Where owners are hidden, they are those of a user that runs nothing else.
fn listeners<'a>(finder: &ServiceFinder<'a>, service: &Service, server: &Process) -> Vec<&'a Socket> {
    let uid = server.info.uid;
    let members = HashSet::<u32>::from_iter(service.processes.iter().map(|process| process.id.pid));
    let mut same_user = finder.other_processes().filter(|process| process.info.uid == uid);
    let is_alone = uid.is_some_and(|uid| uid != 0) && same_user.all(|process| members.contains(&process.id.pid));
    let is_own = |socket: &&Socket| match socket.owner {
        Some(owner) => owner.pid == server.id.pid,
        None => is_alone && socket.uid == uid,
    };
    finder.listeners().filter(is_own).collect()
}

/// Returns the listener with the lowest port.
fn tcp_listener(finder: &ServiceFinder<'_>, listeners: &[&Socket]) -> Option<TcpListener> {
    let ports = listeners.iter().filter(|socket| socket.protocol == Protocol::Tcp);
    let listener = ports.min_by_key(|socket| socket.local.map(|local| (local.port(), local.is_ipv6())))?;
    let bound = TcpListener {
        address: listener.local?,
        namespace: listener.namespace,
        is_own: true,
    };
    let address = bound.destination();
    let accepting = finder.listener(&Endpoint::Tcp(address, listener.namespace));
    Some(TcpListener {
        address,
        is_own: accepting.is_none_or(|other| (other.owner, other.uid) == (listener.owner, listener.uid)),
        ..bound
    })
}

/// Returns the paths of a server's unix sockets.
fn socket_paths(
    finder: &ServiceFinder<'_>,
    server: &Process,
    listeners: &[&Socket],
    tcp: Option<&TcpListener>,
) -> Vec<String> {
    let mut paths = BTreeSet::from_iter(listeners.iter().filter_map(|socket| socket.path.clone()));
    // The sample has no unix sockets of other network namespaces.
    let inodes = socket_inodes(server.id.pid, None);
    if !inodes.is_empty() {
        let all = sockets::unix_sockets(&ProcessDir::new(server.id.pid)).unwrap_or_default();
        let owned = all.into_iter().filter(|socket| inodes.contains(&socket.inode));
        paths.extend(owned.filter_map(|socket| socket.path));
    }
    // PostgreSQL and PgBouncer often share a user. The names of their hidden sockets still have their ports.
    if let Some(tcp) = tcp.filter(|tcp| tcp.namespace.is_none()) {
        let is_hidden = |socket: &&Socket| socket.owner.is_none() && socket.uid.is_some();
        let hidden = finder.listeners().filter(is_hidden);
        let of_user = hidden.filter(|socket| socket.uid == server.info.uid);
        let named = of_user.filter_map(|socket| socket.path.clone());
        paths.extend(named.filter(|path| port_in_path(path) == Some(tcp.address.port())));
    }
    Vec::from_iter(paths)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::fixture::{BASE_PID, Machine};

    fn servers(machine: &Machine) -> Vec<LocalServer> {
        machine.servers().into_iter().map(|(server, _)| server).collect()
    }

    #[test]
    fn each_server_is_listed_once_under_a_name_that_selects_it() {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "pgbouncer").listen(10, "127.0.0.1:6432");
        machine.spawn(20, 1, "postgres -D /b").listen(20, "0.0.0.0:5433");
        machine.spawn(21, 20, "postgres");
        machine.spawn(30, 1, "postgres -D /a").listen(30, "[::]:5432");
        machine.spawn(40, 1, "mariadbd").listen(40, "/run/my.sock");
        machine.spawn(50, 1, "redis-server").listen(50, "127.0.0.1:6379");
        let found = servers(&machine);
        let names = Vec::from_iter(found.iter().map(|server| server.service.as_str()));
        assert_eq!(names, ["port 5432", "port 5433", "port 6432", "mariadbd"]);
        let address = |index: usize| found[index].tcp.as_ref().unwrap().address.to_string();
        assert_eq!([address(0), address(1)], ["[::1]:5432", "127.0.0.1:5433"]);
        assert!(found.iter().all(|server| !server.may_use_credentials));
    }

    #[test]
    fn a_backend_without_its_postmaster_is_no_server() {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "postgres");
        machine.info(10).command = Some(vec!["postgres: web shop [local] idle".to_owned()]);
        assert!(servers(&machine).is_empty());
    }

    #[test]
    fn a_port_at_which_another_process_accepts_is_not_the_servers() {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "postgres").listen(10, "0.0.0.0:5432");
        machine.spawn(20, 1, "socat").listen(20, "127.0.0.1:5432");
        let server = servers(&machine).remove(0);
        assert!(!server.tcp.unwrap().is_own);
        assert_eq!(server.service, "postgres");
    }

    #[test]
    fn hidden_sockets_belong_to_a_server_only_if_its_user_runs_nothing_else() {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "mysqld");
        for address in [
            "/run/mysqlx.sock",
            "/tmp/mysql.sock",
            "@abstract",
            "127.0.0.1:33060",
            "127.0.0.1:3306",
        ] {
            machine.listen(10, address).hide_last_socket();
        }
        let server = servers(&machine).remove(0);
        assert_eq!(server.socket_paths, ["/tmp/mysql.sock", "/run/mysqlx.sock"]);
        assert_eq!(port_of(&server), Some(3306));

        machine.spawn(20, 1, "backup");
        let server = servers(&machine).remove(0);
        assert!(server.socket_paths.is_empty() && server.tcp.is_none());
    }

    #[test]
    fn a_hidden_socket_is_found_by_the_port_in_its_name() {
        let mut machine = Machine::default();
        machine.spawn(10, 1, "postgres").listen(10, "127.0.0.1:5432");
        machine.spawn(20, 1, "pgbouncer").listen(20, "127.0.0.1:6432");
        machine.listen(10, "/run/.s.PGSQL.5432").hide_last_socket();
        machine.listen(20, "/run/.s.PGSQL.6432").hide_last_socket();
        let paths = Vec::from_iter(servers(&machine).into_iter().map(|server| server.socket_paths));
        assert_eq!(paths, [["/run/.s.PGSQL.5432"], ["/run/.s.PGSQL.6432"]]);
    }

    #[test]
    fn two_servers_of_one_container_get_different_names() {
        let mut machine = Machine::default();
        for (pid, program) in [(10, "pgbouncer"), (20, "postgres")] {
            machine.spawn(pid, 1, program);
            machine.info(pid).cgroup = Some(format!("/system.slice/docker-{}.scope", "ab".repeat(32)).into());
        }
        let names = Vec::from_iter(servers(&machine).into_iter().map(|server| server.service));
        assert_eq!(
            names,
            ["container:abababababab".to_owned(), format!("pid:{}", BASE_PID + 10)]
        );
    }

    #[test]
    fn only_the_server_at_the_same_socket_succeeds_one_that_has_ended() {
        let server_at = |pid: u32, address: &str| {
            let mut machine = Machine::default();
            machine.spawn(pid, 1, "postgres").listen(pid, address);
            servers(&machine).remove(0)
        };
        for (address, other) in [
            ("/a/.s.PGSQL.5432", "/b/.s.PGSQL.5432"),
            ("127.0.0.1:5432", "127.0.0.1:5433"),
        ] {
            let mut earlier = server_at(10, address);
            earlier.may_use_credentials = true;
            assert!(successor(&earlier, vec![server_at(20, other)]).is_none());
            let restarted = successor(&earlier, vec![server_at(20, other), server_at(30, address)]).unwrap();
            assert_eq!((restarted.pid, restarted.may_use_credentials), (BASE_PID + 30, true));

            let mut of_other_user = server_at(30, address);
            of_other_user.uid = Some(1);
            assert!(!successor(&earlier, vec![of_other_user]).unwrap().may_use_credentials);
        }
    }
}
