//! The grouping of processes and sockets.

use std::sync::Arc;

use qd_diagnosis::{Endpoint, Lifecycle, RunState};
use qd_host_model::{Container, Unit};
use qd_services::{Service, ServiceFinder};

use crate::machine::Machine;

fn local(port: u16) -> Endpoint {
    Endpoint::Tcp(([127, 0, 0, 1], port).into(), None)
}

#[test]
fn workers_and_helpers_belong_to_their_server() {
    let mut machine = Machine::default();
    machine
        .run(10, 1, "/bin/sh /usr/bin/start-mail")
        .in_unit("mail.service");
    machine.run(11, 10, "master").in_unit("mail.service").listen(25);
    machine.run(12, 11, "qmgr").in_unit("mail.service");
    machine
        .run(20, 1, "nginx")
        .listen(80)
        .run(21, 20, "nginx")
        .run(30, 1, "vim");
    let services = ServiceFinder::new(&machine.sample).list();
    assert_eq!(Vec::from_iter(services.iter().map(Service::name)), ["nginx", "mail"]);
    for (pid, name) in [(10, Some("mail")), (12, Some("mail")), (21, Some("nginx")), (30, None)] {
        assert_eq!(services.by_pid(pid).map(Service::name), name, "{pid}");
    }
    assert_eq!(services.by_endpoint(&local(25)).unwrap().main().unwrap().id.pid, 11);
}

#[test]
fn a_supervisors_child_is_a_service_of_its_own() {
    let mut machine = Machine::default();
    machine
        .run(10, 1, "supervisord")
        .in_unit("supervisor.service")
        .listen(9001);
    machine
        .run(11, 10, "python3 shop.py")
        .in_unit("supervisor.service")
        .listen(8080);
    let services = ServiceFinder::new(&machine.sample).list();
    let rows = Vec::from_iter(services.iter().map(|service| (service.name(), service.ports())));
    assert_eq!(rows, [("shop", vec![8080]), ("supervisor", vec![9001])]);
    assert_eq!(services[0].entity.name, "shop.py");
}

#[test]
fn failed_units_and_hidden_ports_are_listed() {
    let mut machine = Machine::default();
    machine.add_listener(5432, None);
    machine.sample.units = Arc::new(vec![Unit {
        name: "shop.service".to_owned(),
        active_state: Some("failed".to_owned()),
        ..Unit::default()
    }]);
    let services = ServiceFinder::new(&machine.sample).list();
    assert_eq!(
        Vec::from_iter(services.iter().map(Service::name)),
        ["shop", "port 5432"]
    );
    assert_eq!(services[0].work.backlog, None);
}

#[test]
fn a_published_port_belongs_to_its_container_and_not_to_the_relay() {
    let id = "ab".repeat(32);
    let mut machine = Machine::default();
    machine
        .run(10, 1, "docker-proxy")
        .listen(8080)
        .run(20, 1, "node index.js")
        .in_container(&id);
    let containers = [Arc::new(Container {
        id: id.clone(),
        name: "shop".to_owned(),
        lifecycle: Lifecycle {
            state: RunState::Running,
            ..Lifecycle::default()
        },
        published_ports: vec![(([0, 0, 0, 0], 8080).into(), 80)],
        ..Container::default()
    })];
    let finder = ServiceFinder::new(&machine.sample).with_container_names(|_| Some("shop".to_owned()));
    let services = finder.with_containers(&containers).list();
    let service = services.by_endpoint(&local(8080)).unwrap();
    assert_eq!((service.name(), service.has_pid(20)), ("shop", true));
}
