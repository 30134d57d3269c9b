//! Finds the PostgreSQL, PgBouncer, MySQL and MariaDB servers that a database pane can open.

use qd_catalog::Catalog;
use qd_database::{
    connection::LocalServer,
    local::{product_of, servers_in},
    model::Product,
};
use qd_host_model::{Sample, Socket};
use qd_pane::{
    choice::{Launch, Target},
    view::pane_spec,
};

use super::{finder, process_text};

/// The kind of the database pane.
pub(crate) const DATABASE_KIND: &str = "db";

/// Returns the rows for the list of stores.
pub(super) fn rows(sample: &Sample) -> Vec<Target> {
    if sample.processes.iter().all(|process| product_of(process).is_none()) {
        return Vec::new();
    }
    // The pane does the same when it looks for the server, and must arrive at the same names.
    let mut sample = sample.clone();
    qd_host_sampler::infer_owners(&mut sample);
    let servers = servers_in(&finder(&sample));
    servers.iter().map(|server| row(server, &sample)).collect()
}

fn row(server: &LocalServer, sample: &Sample) -> Target {
    let (product, effect) = match server.product {
        Product::Postgres => ("PostgreSQL", "show its sessions and locks"),
        Product::PgBouncer => ("PgBouncer", "show its pools and clients"),
        Product::MySql => ("MySQL", "show its sessions and locks"),
        Product::MariaDb => ("MariaDB", "show its sessions and locks"),
    };
    let launch = Launch::Pane(Box::new(pane_spec(DATABASE_KIND, &[("service", &server.service)])));
    let mut target = Target::new(&server.name, &location(server), effect, launch);
    target.facts.push(("server", product.to_owned()));
    let process = sample.process_by_pid(server.pid);
    target
        .facts
        .extend(process.map(|process| ("process", process_text(process))));
    target
}

/// Returns a text that no other server has, because the list shows one row for each location.
fn location(server: &LocalServer) -> String {
    match (&server.tcp, server.socket_paths.first()) {
        (Some(tcp), _) if tcp.namespace.is_none() => tcp.address.to_string(),
        // The addresses and paths in a container are its own.
        _ if server.service.starts_with("container:") => server.service.clone(),
        (None, Some(path)) => path.clone(),
        _ => format!("pid {}", server.pid),
    }
}

/// Returns whether a listener whose owner is hidden has the default port of a database that its user runs.
pub(crate) fn is_hidden_database(listener: &Socket, sample: &Sample) -> bool {
    let is_hidden = listener.owner.is_none() && listener.uid.is_some() && listener.namespace.is_none();
    let Some(local) = listener.local.filter(|_| is_hidden) else {
        return false;
    };
    let of_user = sample
        .processes
        .iter()
        .filter(|process| process.info.uid == listener.uid);
    let databases = of_user.filter(|process| product_of(process).is_some());
    let mut programs = databases.filter_map(|process| Catalog::current().by_executable(&process.info.name));
    programs.any(|program| program.ports.contains(&local.port()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use qd_database::connection::TcpListener;
    use qd_host_model::{Process, ProcessInfo};

    use super::*;

    #[test]
    fn servers_with_one_address_in_two_containers_get_a_row_each() {
        let in_container = |name: &str, namespace| LocalServer {
            service: format!("container:{name}"),
            tcp: Some(TcpListener {
                address: ([127, 0, 0, 1], 5432).into(),
                namespace: Some(namespace),
                is_own: true,
            }),
            ..LocalServer::default()
        };
        let rows = [in_container("shop", 1), in_container("blog", 2)].map(|server| row(&server, &Sample::default()));
        assert_ne!(rows[0].location, rows[1].location);
        let pane = pane_spec("db", &[("service", "container:blog")]);
        assert_eq!(rows[1].launch, Launch::Pane(Box::new(pane)));
    }

    #[test]
    fn a_hidden_port_needs_the_user_and_the_default_port_of_a_database() {
        let info = ProcessInfo {
            name: "postgres".to_owned(),
            uid: Some(105),
            ..ProcessInfo::default()
        };
        let process = Process {
            info: Arc::new(info),
            ..Process::default()
        };
        let sample = Sample {
            processes: vec![Arc::new(process)],
            ..Sample::default()
        };
        for (port, uid, expected) in [(5432, 105, true), (5432, 0, false), (6379, 105, false)] {
            let listener = Socket {
                local: Some(([127, 0, 0, 1], port).into()),
                uid: Some(uid),
                ..Socket::default()
            };
            assert_eq!(is_hidden_database(&listener, &sample), expected, "{port} {uid}");
        }
    }
}
