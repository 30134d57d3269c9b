//! Tests of the scenes that a series of samples gives.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use qd_core::{Severity, Timestamp};
use qd_diagnosis::{Condition, Detail, Fact, Rule, Window};
use qd_host_model::{HostState, Process, ProcessId, ProcessInfo, Sample, Socket, SocketState};
use qd_kit::service::ServiceRef;
use qd_pane::companions::Role;
use qd_services::{
    ServiceFinder,
    map::{Health, Node, Queue},
};
use qd_watch::{
    HostFacts,
    map::{Input, Survey, Tracker},
};

use super::{is_name, new_tracker, presentation::SceneView, stores::StoreSlot};
use crate::discovery::store_pane;

const TICKS_PER_SECOND: u64 = 100;

/// A machine whose processes start at the time of its sample.
#[derive(Default)]
struct Machine {
    sample: Sample,
    seconds: u64,
    /// The measurements of an attached store pane.
    queue: Option<fn(&str) -> Option<Queue>>,
    facts: HostFacts,
}

impl Machine {
    fn wait(&mut self, seconds: u64) {
        self.seconds += seconds;
        self.sample.time = Timestamp::default().after(Duration::from_secs(self.seconds));
    }

    /// Starts a server. Add processes in the order of their pids.
    fn start(&mut self, pid: u32, ppid: u32, command: &str, port: u16) {
        let command = Vec::from_iter(command.split(' ').map(str::to_owned));
        let id = ProcessId {
            pid,
            start_ticks: self.seconds * TICKS_PER_SECOND,
        };
        let info = ProcessInfo {
            name: command[0].clone(),
            command: Some(command),
            ..ProcessInfo::default()
        };
        self.sample.processes.push(Arc::new(Process {
            id,
            ppid,
            info: Arc::new(info),
            state: 'S',
            ..Process::default()
        }));
        Arc::make_mut(&mut self.sample.sockets).push(Socket {
            state: SocketState::Listen,
            local: Some(([127, 0, 0, 1], port).into()),
            owner: Some(id),
            ..Socket::default()
        });
    }

    /// Starts a program that listens nowhere, and connects it to a port.
    fn start_client(&mut self, pid: u32, command: &str, port: u16) {
        self.start(pid, 1, command, 0);
        Arc::make_mut(&mut self.sample.sockets).pop();
        self.connect(pid, port);
    }

    fn connect(&mut self, pid: u32, port: u16) {
        let owner = self.sample.process_by_pid(pid).map(|process| process.id);
        Arc::make_mut(&mut self.sample.sockets).push(Socket {
            state: SocketState::Established,
            local: Some(([127, 0, 0, 1], 40_000 + pid as u16).into()),
            peer: Some(([127, 0, 0, 1], port).into()),
            owner,
            ..Socket::default()
        });
    }

    fn close_connections(&mut self) {
        Arc::make_mut(&mut self.sample.sockets).retain(|socket| socket.state == SocketState::Listen);
    }

    fn stop(&mut self, pid: u32) {
        self.close_connections();
        self.sample.processes.retain(|process| process.id.pid != pid);
        Arc::make_mut(&mut self.sample.sockets).retain(|socket| socket.owner.is_none_or(|owner| owner.pid != pid));
    }

    /// States that sessions of the server with this pid wait for a lock.
    fn lock(&mut self, pid: u32) {
        let entity = ServiceFinder::new(&self.sample).entity_of(self.sample.process_by_pid(pid).unwrap());
        let condition = Condition {
            rule: Rule::LockWait,
            severity: Severity::Error,
            ..Condition::default()
        };
        let fact = Fact::new(entity, self.sample.time, Detail::Condition(condition.into()));
        self.facts = HostFacts::new(Arc::new(Window {
            end: self.sample.time,
            facts: vec![fact.into()],
            ..Window::default()
        }));
    }

    fn scene(&self, tracker: &mut Tracker) -> SceneView {
        let state = HostState {
            sample: Arc::new(self.sample.clone()),
            ..HostState::default()
        };
        let mut survey = Survey::default();
        survey.has_searched = true;
        let input = Input {
            state: &state,
            facts: &self.facts,
            survey: &survey,
            measured: &BTreeMap::new(),
            containers: &[],
            is_live: true,
            is_stale: false,
            is_name,
            store_pane,
            queue: self.queue.unwrap_or(|_| None),
        };
        SceneView::new(tracker.update(&input), &input)
    }
}

/// Returns a machine on which nginx calls the shop, and the shop calls Redis.
fn shop() -> Machine {
    let mut machine = Machine::default();
    machine.start(10, 1, "nginx", 80);
    machine.start(20, 1, "redis-server", 6379);
    machine.start(30, 1, "python3 shop.py", 8080);
    machine.start(40, 1, "python3 mailer.py", 2525);
    machine.connect(10, 8080);
    machine.connect(30, 6379);
    machine.wait(100);
    machine
}

fn calls(scene: &SceneView) -> Vec<String> {
    let name = |id: &str| scene.graph.node(id).unwrap().name.clone();
    let edges = scene.graph.edges.iter();
    let mut calls = Vec::from_iter(edges.map(|edge| format!("{} > {}", name(&edge.caller), name(&edge.callee))));
    calls.sort();
    calls.dedup();
    calls
}

fn centre(scene: &SceneView) -> &Node {
    scene.graph.node(&scene.graph.centre).unwrap()
}

const CALLS: [&str; 2] = ["nginx > shop", "shop > redis-server"];

#[test]
fn a_map_has_the_callers_and_callees_and_claims_no_health_without_requests() {
    let scene = shop().scene(&mut new_tracker(":8080"));
    assert_eq!(calls(&scene), CALLS);
    assert_eq!(scene.name, "shop");
    assert_eq!((centre(&scene).health, centre(&scene).rate), (Health::Unknown, None));
    assert_eq!(scene.graph.headline.as_ref().unwrap().health, Health::Unknown);
    let panes = &scene.members[&scene.graph.centre].panes;
    assert_eq!(panes[&Role::Logs].args["service"], "shop");
    assert_eq!(panes[&Role::Store].args["redis"], "127.0.0.1:6379");
    assert_eq!(panes[&Role::Store].args["anonymous"], "true");
}

#[test]
fn a_short_connection_stays_for_a_quarter_of_an_hour() {
    let mut machine = shop();
    let mut tracker = new_tracker("shop");
    machine.scene(&mut tracker);
    machine.close_connections();
    machine.wait(14 * 60);
    assert_eq!(calls(&machine.scene(&mut tracker)), CALLS);
    machine.wait(60);
    assert_eq!(calls(&machine.scene(&mut tracker)), [""; 0]);
}

#[test]
fn a_dead_service_keeps_its_place_and_panes_until_its_next_run_takes_them() {
    let mut machine = shop();
    let mut tracker = new_tracker("shop");
    let panes = |scene: &SceneView| scene.members[&scene.graph.centre].panes.clone();
    let running = machine.scene(&mut tracker);

    machine.stop(30);
    machine.wait(5);
    let dead = machine.scene(&mut tracker);
    assert_eq!(centre(&dead).state, "not running");
    assert_eq!(calls(&dead), CALLS);
    assert_eq!(panes(&dead), panes(&running));

    machine.start(50, 7, "python3 shop.py --debug", 8080);
    let restarted = machine.scene(&mut tracker);
    assert_eq!(centre(&restarted).state, ":8080");
    assert_eq!(calls(&restarted), CALLS);
    assert_eq!(panes(&restarted), panes(&running));
}

#[test]
fn another_instance_never_stands_in_for_a_dead_one() {
    let mut machine = shop();
    machine.start(50, 1, "python3 shop.py --port 8081", 8081);
    machine.wait(100);
    let mut tracker = new_tracker("pid:30");
    machine.scene(&mut tracker);
    machine.stop(30);
    let scene = machine.scene(&mut tracker);
    assert_eq!(centre(&scene).state, "not running");
    let selected = scene.members[&scene.graph.centre].service.as_ref().unwrap();
    assert_eq!(selected.service(), Some(&ServiceRef::Local("port 8080".to_owned())));
}

#[test]
fn an_unknown_or_ambiguous_name_gets_the_names_that_work() {
    let headline = |name: &str| shop().scene(&mut new_tracker(name)).graph.headline.unwrap().text;
    assert_eq!(
        headline("cart"),
        "service `cart` not found. Its map appears when it starts. Running here: mailer, nginx, redis-server, shop."
    );
    assert_eq!(
        headline("python3"),
        "`python3` is ambiguous: use pid:30 (shop) or pid:40 (mailer)"
    );
}

#[test]
fn a_worker_that_closes_a_client_socket_is_not_down() {
    let mut machine = Machine::default();
    machine.start(10, 1, "python3 sender.py", 50_000);
    let socket = &mut Arc::make_mut(&mut machine.sample.sockets)[0];
    (socket.protocol, socket.state) = (qd_host_model::Protocol::Udp, SocketState::Established);
    let mut tracker = new_tracker("pid:10");
    machine.scene(&mut tracker);
    machine.close_connections();
    machine.wait(1);
    assert_eq!(centre(&machine.scene(&mut tracker)).state, "running");
}

fn sharers(scene: &SceneView) -> Vec<&str> {
    let sharers = scene.graph.sharers.iter();
    sharers
        .map(|sharer| scene.graph.node(&sharer.id).unwrap().name.as_str())
        .collect()
}

#[test]
fn workers_and_replicas_of_a_store_are_on_the_map_and_tools_are_not() {
    let mut machine = shop();
    machine.start(50, 1, "python3 shop.py --port 8081", 8081);
    machine.connect(50, 6379);
    machine.start_client(51, "python3 resize.py", 6379);
    machine.start_client(52, "redis-cli", 6379);
    machine.start_client(53, "qd kv --redis :6379", 6379);
    machine.start(54, 1, "redis_exporter", 9121);
    machine.connect(54, 6379);
    // The mailer is no store, so its other client has nothing to do with the shop.
    machine.connect(30, 2525);
    machine.start_client(55, "python3 newsletter.py", 2525);
    let mut tracker = new_tracker(":8080");
    assert_eq!(sharers(&machine.scene(&mut tracker)), ["shop"]);

    machine.wait(100);
    let scene = machine.scene(&mut tracker);
    assert_eq!(sharers(&scene), ["resize", "shop"]);
    assert!(calls(&scene).contains(&"resize > redis-server".to_owned()));
    let panes = &scene.members[&scene.graph.sharers[0].id].panes;
    assert_eq!(panes[&Role::Logs].args["service"], "resize");
    assert_eq!(panes[&Role::Store].args["redis"], "127.0.0.1:6379");
}

#[test]
fn a_store_on_another_machine_is_known_by_its_port() {
    let mut machine = shop();
    machine.connect(30, 5432);
    machine.start_client(50, "python3 reports.py", 5432);
    for socket in Arc::make_mut(&mut machine.sample.sockets) {
        if let Some(peer) = socket.peer.as_mut().filter(|peer| peer.port() == 5432) {
            peer.set_ip([192, 0, 2, 7].into());
        }
    }
    machine.wait(5);
    let scene = machine.scene(&mut new_tracker("shop"));
    assert!(calls(&scene).contains(&"reports > 192.0.2.7:5432".to_owned()));
}

#[test]
fn many_workers_are_folded_and_hide_no_other_program() {
    let mut machine = shop();
    for pid in 50..60 {
        machine.start_client(pid, &format!("python3 crawl.py {pid}"), 6379);
    }
    machine.start_client(60, "python3 resize.py", 6379);
    machine.wait(5);
    let scene = machine.scene(&mut new_tracker("shop"));
    assert_eq!(sharers(&scene), ["crawl", "resize", "crawl", "8 others"]);
    let rest = &scene.members[&scene.graph.sharers[3].id];
    assert_eq!(rest.fields[1].1, "crawl (8)");
    assert!(rest.panes.contains_key(&Role::Store));
}

#[test]
fn a_store_has_a_queue_only_while_a_pane_measures_it() {
    let lengths = |machine: &Machine| {
        let nodes = machine.scene(&mut new_tracker("shop")).graph.nodes.into_iter();
        Vec::from_iter(nodes.filter_map(|node| Some((node.name, node.queue?.length))))
    };
    let mut machine = shop();
    assert_eq!(lengths(&machine), []);
    machine.queue = Some(|address| {
        (address == "127.0.0.1:6379").then(|| Queue {
            name: "celery".to_owned(),
            length: 120,
            trend: None,
        })
    });
    assert_eq!(lengths(&machine), [("redis-server".to_owned(), 120)]);
}

/// Returns a machine on which the shop calls Redis, and PostgreSQL through PgBouncer.
fn shop_with_database() -> Machine {
    let mut machine = shop();
    machine.start(50, 1, "pgbouncer", 6432);
    machine.start(60, 1, "postgres", 5432);
    machine.connect(30, 6432);
    machine.connect(50, 5432);
    machine.wait(100);
    machine
}

/// Selects the centre of a map, and returns the name of the store that its tab shows.
fn shown_store(machine: &Machine, name: &str, slot: &mut StoreSlot) -> String {
    let scene = machine.scene(&mut new_tracker(name));
    let stores = &scene.members[&scene.graph.centre].stores;
    slot.update(&scene.graph.centre, stores);
    slot.shown(stores).unwrap().name.clone()
}

#[test]
fn a_locked_database_takes_the_place_of_a_healthy_store() {
    let mut machine = shop_with_database();
    machine.lock(60);
    let scene = machine.scene(&mut new_tracker("shop"));
    let shop = &scene.members[&scene.graph.centre];
    let pane = &shop.panes[&Role::Store];
    assert_eq!((pane.kind.as_str(), shop.most_relevant), ("db", Some(Role::Store)));
    assert_eq!(pane.args, qd_pane::choice::options(&[("service", "postgres")]));
    // A store that is selected shows itself.
    for name in ["redis-server", "pgbouncer"] {
        assert_eq!(shown_store(&machine, name, &mut StoreSlot::default()), name);
    }
}

#[test]
fn the_store_changes_on_request_or_when_another_begins_to_fail() {
    let mut machine = shop_with_database();
    let mut slot = StoreSlot::default();
    let show_next = |machine: &Machine, slot: &mut StoreSlot| {
        let scene = machine.scene(&mut new_tracker("shop"));
        slot.show_next(&scene.members[&scene.graph.centre].stores);
        shown_store(machine, "shop", slot)
    };
    assert_eq!(shown_store(&machine, "shop", &mut slot), "pgbouncer");
    assert_eq!(show_next(&machine, &mut slot), "redis-server");

    machine.lock(60);
    assert_eq!(shown_store(&machine, "shop", &mut slot), "postgres");
    let cycle = [(); 3].map(|()| show_next(&machine, &mut slot));
    assert_eq!(cycle, ["pgbouncer", "redis-server", "postgres"]);

    machine.facts = HostFacts::default();
    assert_eq!(shown_store(&machine, "shop", &mut slot), "postgres");
}
