//! Units, supervisors and configuration under a replaced root.

use std::{fs, os::unix::fs::symlink, path::Path};

use qd_diagnosis::{Endpoint, Entity, EntityKind};
use qd_host_model::details::SampleDetails;
use qd_inspect::Root;
use qd_services::{Service, ServiceFinder, select};

use crate::machine::Machine;

/// Above the kernel's limit, so that no real process has it.
const PID: u32 = 5_000_000;
const FILES: [(&str, &str); 10] = [
    (
        "etc/systemd/system/shop.service",
        "[Service]\nExecStart=/usr/bin/shop --config /etc/shop.conf\nStateDirectory=shop",
    ),
    ("etc/shop.conf", "port = 8080\ndatabase = postgres://localhost/shop"),
    (
        "etc/systemd/system/api.socket",
        "[Socket]\nListenStream=9000\nService=backend.service",
    ),
    (
        "etc/supervisord.conf",
        "[program:mailer]\ncommand=/usr/bin/mailer --port 2525\n\
         [program:blog]\ncommand=node server.js\n[program:wiki]\ncommand=node server.js",
    ),
    ("proc/5000011/environ", "SUPERVISOR_PROCESS_NAME=blog\0"),
    ("proc/5000012/environ", "SUPERVISOR_PROCESS_NAME=wiki\0"),
    ("etc/redis/redis.conf", "port 6380\ndir /srv/cache"),
    (
        "usr/lib/systemd/system/shop-old.service",
        "[Service]\nExecStart=/usr/bin/old --port 7070",
    ),
    ("run/systemd/system/.keep", ""),
    ("lib/systemd/.keep", ""),
];

/// Makes [`FILES`] the file system of this process and of [`PID`].
fn install_root() {
    Root::install(|| {
        let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("services-root");
        let _absent = fs::remove_dir_all(&root);
        for (path, text) in FILES {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        }
        fs::create_dir(root.join("usr/local")).unwrap();
        symlink("shop.service", root.join("etc/systemd/system/store.service")).unwrap();
        for pid in [std::process::id(), PID] {
            let process = root.join(format!("proc/{pid}"));
            fs::create_dir_all(&process).unwrap();
            symlink(&root, process.join("root")).unwrap();
            symlink("/srv/cache", process.join("cwd")).unwrap();
        }
        Root::replaced_by(root)
    });
}

fn addresses(endpoints: &[Endpoint]) -> Vec<String> {
    endpoints.iter().map(Endpoint::to_string).collect()
}

#[test]
fn a_dead_unit_has_its_settings() {
    install_root();
    let shop = Service::new(Entity::new(EntityKind::Unit, "shop.service"));
    let settings = shop.read_settings(&Machine::default().sample);
    assert_eq!(addresses(&settings.listeners), ["[::]:8080"]);
    assert_eq!(addresses(&settings.upstreams), ["127.0.0.1:5432"]);
    assert_eq!(settings.data_directories, ["/var/lib/shop"]);
    let files = Vec::from_iter(settings.files.iter().map(|file| file.path.as_str()));
    assert_eq!(files, ["/etc/systemd/system/shop.service", "/etc/shop.conf"]);
}

#[test]
fn a_known_server_has_the_catalogues_configuration() {
    install_root();
    let mut machine = Machine::default();
    machine
        .run(PID, 1, "redis-server")
        .listen(6380)
        .run(PID + 1, PID, "redis-server");
    let services = ServiceFinder::new(&machine.sample).list();
    assert_eq!(services[0].program().unwrap().name, "redis");
    let settings = services[0].read_settings(&machine.sample);
    assert_eq!(addresses(&settings.listeners), ["[::]:6380"]);
    assert_eq!(settings.data_directories, ["/srv/cache"]);
    let [instance] = &services[0].read_instances(&machine.sample)[..] else {
        panic!("a worker is an instance");
    };
    assert_eq!(
        (instance.directory.as_deref(), instance.listeners.len()),
        (Some("/srv/cache"), 1)
    );
}

#[test]
fn dead_units_aliases_and_supervised_programs_can_be_selected() {
    install_root();
    let machine = Machine::default();
    let services = ServiceFinder::new(&machine.sample).read_all(&SampleDetails::default());
    for (name, expected) in [
        ("shop", "shop.service"),
        ("store", "shop.service"),
        ("mailer", "mailer"),
    ] {
        let chosen = select(name, services.iter()).unwrap();
        assert_eq!(
            Vec::from_iter(chosen.iter().map(|service| service.entity.name.as_str())),
            [expected]
        );
    }
}

#[test]
fn a_port_leads_to_the_service_that_is_set_up_for_it() {
    install_root();
    let mut machine = Machine::default();
    machine.run(1, 0, "systemd").listen(9000);
    let finder = ServiceFinder::new(&machine.sample);
    // A package's unit that was never set up does not count.
    for (port, expected) in [
        (8080, Some("shop.service")),
        (2525, Some("mailer")),
        (9000, Some("backend.service")),
        (7070, None),
    ] {
        let found = finder.read_server_at(&Endpoint::Tcp(([127, 0, 0, 1], port).into(), None), |_| None);
        assert_eq!(found.map(|entity| entity.name).as_deref(), expected, "{port}");
    }
}

/// Returns a machine whose supervisord runs `node server.js` with these offsets from [`PID`], and these applications.
fn supervising(children: &[(u32, Option<&str>)]) -> Machine {
    install_root();
    let mut machine = Machine::default();
    machine.run(PID + 10, 1, "supervisord");
    for (pid, application) in children {
        machine.run(PID + pid, PID + 10, "node server.js");
        machine.listen(3000 + *pid as u16).last_info().application = application.map(Into::into);
    }
    machine
}

#[test]
fn applications_with_one_command_and_parent_are_separate_services() {
    let machine = supervising(&[(11, Some("blog")), (12, Some("wiki")), (13, Some("wiki"))]);
    let finder = ServiceFinder::new(&machine.sample);
    for services in [finder.list(), finder.read_all(&SampleDetails::default())] {
        for (name, ports) in [("blog", &[3011][..]), ("wiki", &[3012, 3013])] {
            let [service] = select(name, services.iter()).unwrap()[..] else {
                panic!("{name} is several services");
            };
            assert_eq!((service.name(), &service.ports()[..]), (name, ports));
            assert_eq!(finder.service(&service.entity).ports(), ports);
            assert!(!service.may_mix_applications(&machine.sample));
        }
    }
}

#[test]
fn a_directory_names_only_a_program_whose_command_does_not() {
    for (command, expected) in [
        ("node server.js", ["blog", "wiki"]),
        ("python3 shop.py", ["shop", "shop"]),
    ] {
        let mut machine = Machine::default();
        for (pid, directory) in [(11, "/blog"), (12, "/wiki")] {
            machine.run(PID + pid, 1, command);
            machine.listen(3000 + pid as u16).last_info().application = Some(directory.into());
        }
        let services = ServiceFinder::new(&machine.sample).list();
        let mut names = Vec::from_iter(services.iter().map(|service| service.name()));
        names.sort_unstable();
        assert_eq!(names, expected);
    }
}

#[test]
fn a_supervised_program_keeps_its_name_while_its_twin_is_down() {
    let machine = supervising(&[(12, None)]);
    let services = ServiceFinder::new(&machine.sample).read_all(&SampleDetails::default());
    for (name, processes) in [("blog", 0), ("wiki", 1)] {
        let service = select(name, services.iter()).unwrap()[0];
        assert_eq!((service.name(), service.processes.len()), (name, processes));
    }
}

#[test]
fn a_hidden_process_may_belong_to_any_program_with_its_command() {
    let machine = supervising(&[(14, None)]);
    let services = ServiceFinder::new(&machine.sample).read_all(&SampleDetails::default());
    for name in ["blog", "wiki"] {
        let service = select(name, services.iter()).unwrap()[0];
        assert!(service.may_mix_applications(&machine.sample), "{name}");
    }
}
