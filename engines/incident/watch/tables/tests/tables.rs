//! Rows, order, filters and JSON of the tables.
#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use proptest::prelude::*;
use qd_core::{Filter, Severity, TimeContext, Timestamp};
use qd_host_model::{
    Cgroup, Cpu, CpuTimes, Culprit, Finding, HostState, Memory, Process, ProcessId, ProcessInfo, ProcessIo, Sample,
    Socket,
};
use qd_watch_tables::{Item, Query, Row, Scope, Sort, Table, TableKind};
use serde_json::json;

fn process(pid: u32, ppid: u32, name: &str, cgroup: &str) -> Process {
    Process {
        id: ProcessId { pid, start_ticks: 0 },
        ppid,
        state: 'S',
        threads: 1,
        rss: u64::from(pid) << 20,
        info: Arc::new(ProcessInfo {
            name: name.to_owned(),
            cgroup: Some(cgroup.into()),
            ..ProcessInfo::default()
        }),
        ..Process::default()
    }
}

/// Returns a state in which `worker` uses half a CPU, and only its I/O is readable.
fn state() -> Arc<HostState> {
    let sample = |seconds: u64| {
        let worker = Process {
            cpu_time: Duration::from_millis(seconds * 500),
            io: Some(ProcessIo {
                write_bytes: seconds * 4096,
                ..ProcessIo::default()
            }),
            ..process(3, 2, "worker", "/web/pool")
        };
        let processes = [
            process(1, 0, "init", "/"),
            process(2, 1, "server", "/web"),
            worker,
            process(4, 1, "cron", "/webhook"),
        ];
        let times = |user| CpuTimes {
            user: user * seconds,
            idle: (100 - user) * seconds,
            ..CpuTimes::default()
        };
        let cgroup = |path: &str| Cgroup {
            path: path.into(),
            ..Cgroup::default()
        };
        Arc::new(Sample {
            time: Timestamp(0).after(Duration::from_secs(seconds)),
            uptime: Duration::from_secs(seconds),
            processes: processes.map(Arc::new).into(),
            cgroups: ["/", "/web", "/web-2", "/web/pool"].map(cgroup).map(Arc::new).into(),
            cpu: Some(Cpu {
                total: times(25),
                cores: vec![times(50), times(0)],
                ..Cpu::default()
            }),
            memory: Some(Memory {
                total: 1000,
                available: 250,
                ..Memory::default()
            }),
            ..Sample::default()
        })
    };
    let finding = Finding {
        rule: "cpu-hog".to_owned(),
        severity: Severity::Warn,
        evidence: vec!["It is busy.".to_owned()],
        culprit: Some(Culprit {
            pid: Some(3),
            name: "worker".to_owned(),
            process: None,
        }),
        since: Timestamp(2_000_000_000),
        began_earlier: true,
        ..Finding::default()
    };
    Arc::new(HostState {
        sample: sample(12),
        previous: Some(sample(10)),
        findings: vec![Arc::new(finding)],
    })
}

fn filtered(kind: TableKind, text: &str) -> Query {
    Query {
        filter: Filter::new(text, &kind.schema(), &TimeContext::utc(Timestamp(0))).unwrap(),
        ..Query::default()
    }
}

fn names(kind: TableKind, query: &Query) -> Vec<String> {
    let table = Table::new(kind, &state(), query);
    table.rows().map(|row| row.text(&kind.columns()[0])).collect()
}

fn processes(filter: &str) -> Vec<String> {
    names(TableKind::Processes, &filtered(TableKind::Processes, filter))
}

#[test]
fn processes_are_ordered_by_cpu_and_filtered_with_units() {
    assert_eq!(processes(""), ["worker", "cron", "server", "init"]);
    assert_eq!(processes("memory:>2MiB"), ["worker", "cron"]);
    assert_eq!(processes("rss_bytes:<=1048576"), ["init"]);
    assert_eq!(processes("write:>=4KiB cpu:50"), ["worker"]);
    assert_eq!(processes("sort:name limit:2"), ["cron", "init"]);
    assert_eq!(processes("serv"), ["server"]);
    assert_eq!(processes("limit:0"), [""; 0]);
}

#[test]
fn unknown_values_sort_last_in_either_direction() {
    for text in ["write", "+write", "-write"] {
        let query = Query {
            sort: vec![Sort::parse(TableKind::Processes, text).unwrap()],
            ..Query::default()
        };
        assert_eq!(names(TableKind::Processes, &query)[0], "worker", "{text}");
    }
    let error = Sort::parse(TableKind::Processes, "-cpus").unwrap_err().to_string();
    assert!(error.starts_with("unknown field `cpus` in processes: expected name, pid"));
}

#[test]
fn a_filtered_tree_keeps_the_ancestors() {
    let tree = |kind, text| {
        let query = Query {
            is_tree: true,
            ..filtered(kind, text)
        };
        names(kind, &query)
    };
    assert_eq!(
        tree(TableKind::Processes, ""),
        ["init", "  server", "    worker", "  cron"]
    );
    assert_eq!(tree(TableKind::Processes, "worker"), ["init", "  server", "    worker"]);
    assert_eq!(tree(TableKind::Cgroups, ""), ["/", "  web", "    pool", "  web-2"]);
}

#[test]
fn a_cgroup_contains_its_descendants_but_not_its_namesakes() {
    let members = |path: &str| {
        let query = Query {
            scope: Some(Scope::Cgroup(path.into())),
            ..Query::default()
        };
        names(TableKind::Processes, &query)
    };
    assert_eq!(members("/web"), ["worker", "server"]);
    assert_eq!(members("/").len(), 4);
}

#[test]
fn a_socket_is_not_attributed_to_a_process_that_reused_the_pid() {
    let socket = |start_ticks| Socket {
        owner: Some(ProcessId { pid: 2, start_ticks }),
        ..Socket::default()
    };
    let sample = Sample {
        sockets: Arc::new(vec![socket(0), socket(9)]),
        ..(*state().sample).clone()
    };
    let state = Arc::new(HostState {
        sample: Arc::new(sample),
        ..HostState::default()
    });
    let rows = Table::new(TableKind::Sockets, &state, &Query::default()).to_json();
    assert_eq!(
        [&rows[0]["process"], &rows[1]["process"]],
        [&json!("server"), &json!(null)]
    );
}

#[test]
fn json_has_base_units_and_null_where_text_has_a_dash() {
    let table = Table::new(TableKind::Processes, &state(), &Query::default());
    let (rows, write) = (table.to_json(), "write_bytes_per_second");
    assert_eq!(rows[0]["cpu_percent"], 50.0);
    assert_eq!(rows[0]["cpu_seconds"], 6.0);
    assert_eq!(rows[0]["rss_bytes"], 3 << 20);
    assert_eq!([&rows[0][write], &rows[1][write]], [&json!(4096), &json!(null)]);
    assert_eq!(table.row(1).unwrap().named_text("write"), "-");

    let system = Table::new(TableKind::System, &state(), &Query::default()).to_json();
    let percent = |name: &str| {
        let mut rows = system.as_array().unwrap().iter();
        rows.find(|row| row["resource"] == name).unwrap()["percent"].as_f64()
    };
    let percents = ["cpu", "cpu0", "cpu1", "memory", "swap", "io_pressure"].map(percent);
    assert_eq!(percents, [Some(25.0), Some(50.0), Some(0.0), Some(75.0), None, None]);
}

#[test]
fn a_finding_has_its_culprit_and_start() {
    let table = Table::new(TableKind::Findings, &state(), &Query::default());
    let (json, row) = (&table.to_json()[0], table.row(0).unwrap());
    assert_eq!(
        [&json["culprit_pid"], &json["culprit_name"]],
        [&json!(3), &json!("worker")]
    );
    assert_eq!(json["since"], "1970-01-01T00:00:02Z");
    assert_eq!(json["evidence"], json!(["It is busy."]));
    assert_eq!(
        [row.named_text("culprit"), row.named_text("for")],
        ["worker (3)", "\u{2265}10s"]
    );
    let count = |text| Table::new(TableKind::Findings, &state(), &filtered(TableKind::Findings, text)).len();
    let counts = ["severity:>=warn", "severity:error", "since:5s", "since:15s pid:3"].map(count);
    assert_eq!(counts, [1, 0, 0, 1]);
}

#[test]
fn an_exited_process_has_no_rates() {
    let mut table = Table::new(TableKind::Processes, &state(), &Query::default());
    let mut exited = process(3, 1, "old", "/");
    exited.id.start_ticks = 1100;
    table.insert(99, Item::Process(Arc::new(exited)));
    let row = table.row(4).unwrap();
    assert_eq!([row.named_text("state"), row.named_text("cpu")], ["gone", "-"]);
}

#[test]
fn a_process_that_was_never_sampled_has_no_figures() {
    let item = Item::Process(Arc::new(Process::default()));
    let state = state();
    let row = Row::new(TableKind::Processes, &state, &item);
    for name in ["memory", "virtual", "threads", "cpu", "cpu_time", "system_time", "nice"] {
        assert_eq!(row.named_text(name), "-", "{name}");
        assert!(row.to_json()[TableKind::Processes.column(name).unwrap().key].is_null());
    }
}

#[test]
fn every_row_is_found_by_its_key() {
    let socket = |(cookie, inode)| Socket {
        cookie,
        inode,
        ..Socket::default()
    };
    let sample = Arc::new(Sample {
        sockets: Arc::new([(7, 1), (7, 2), (u64::MAX, 0)].map(socket).into()),
        ..(*state().sample).clone()
    });
    let state = Arc::new(HostState {
        sample,
        ..(*state()).clone()
    });
    for kind in TableKind::ALL {
        let table = Table::new(kind, &state, &Query::default());
        for (index, row) in table.rows().enumerate() {
            assert_eq!(table.position(&row.item.key()), Some(index), "{kind:?}");
        }
        assert_eq!(table.position("3 99"), None);
    }
}

#[test]
fn column_names_are_unambiguous() {
    for kind in TableKind::ALL {
        for column in kind.columns() {
            for name in [column.field(), column.key].into_iter().filter(|name| !name.is_empty()) {
                assert_eq!(kind.column(name).unwrap().label, column.label, "{kind:?} {name}");
                assert!(name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'_')), "{name}");
            }
        }
        assert!(kind.default_order().iter().all(|name| kind.column(name).is_some()));
    }
}

proptest! {
    #[test]
    fn a_tree_lists_every_process_once_whatever_the_parents(parents in prop::collection::vec(0u32..12, 0..12)) {
        let processes = (1..).zip(&parents).map(|(pid, ppid)| Arc::new(process(pid, *ppid, "p", "/")));
        let sample = Arc::new(Sample { processes: processes.collect(), ..Sample::default() });
        let state = Arc::new(HostState { sample, ..HostState::default() });
        let table = Table::new(TableKind::Processes, &state, &Query { is_tree: true, ..Query::default() });
        let keys: BTreeSet<_> = table.rows().map(|row| row.item.key()).collect();
        prop_assert_eq!((table.len(), keys.len()), (parents.len(), parents.len()));
    }
}

#[test]
fn names_longer_than_the_kernels_limit_are_found() {
    let programs: [(&str, &[&str]); 7] = [
        (
            "payment-service",
            &["/opt/payment-service-2/payment-service", "payment-service.conf"],
        ),
        ("payment-service", &["/my apps/payment-service-worker"]),
        ("payment-service", &["/bin/sh", "-e", "./payment-service-backup"]),
        ("payment-service", &["payment-service-worker: idle /srv/queue"]),
        ("order-export-se", &["another title"]),
        ("vi", &["vi", "payment-service-worker"]),
        ("rechnungen-pro\u{fffd}", &["rechnungen-pro\u{df}e"]),
    ];
    let processes = programs.into_iter().zip(1..).map(|((name, command), pid)| {
        let mut process = process(pid, 0, name, "/");
        Arc::make_mut(&mut process.info).command = Some(command.iter().map(|word| (*word).to_owned()).collect());
        Arc::new(process)
    });
    let mut state = state();
    Arc::make_mut(&mut Arc::make_mut(&mut state).sample).processes = processes.collect();
    let (kind, now) = (TableKind::Processes, TimeContext::utc(Timestamp(0)));
    for (text, expected) in [
        ("name:payment-service-worker", &[2, 4][..]),
        ("name:*-backup", &[3]),
        ("name:payment-service", &[1, 2, 3, 4]),
        ("name:/^payment-service$/", &[1]),
        ("name:order-export-service", &[5]),
        ("name:order-export-serv*", &[5]),
        ("order-export-service", &[5]),
        ("name:order-export", &[]),
        ("name:!=order-export-service -name:payment-service", &[6, 7]),
        ("name:*\u{df}e", &[7]),
    ] {
        let filter = Filter::checked(&format!("{text} sort:pid"), &kind.schema(), &now).unwrap();
        let table = Table::new(
            kind,
            &state,
            &Query {
                filter,
                ..Query::default()
            },
        );
        let pids = Vec::from_iter(table.rows().map(|row| row.item.process_id().unwrap().pid));
        assert_eq!(pids, expected, "{text}");
    }
}

#[test]
fn a_service_is_selected_by_its_name_its_script_and_its_program() {
    let mut server = process(7, 0, "python3", "/");
    Arc::make_mut(&mut server.info).command = Some(vec!["python3".to_owned(), "shop.py".to_owned()]);
    let listener = qd_host_model::Socket {
        protocol: qd_host_model::Protocol::Tcp,
        state: qd_host_model::SocketState::Listen,
        local: Some(([127, 0, 0, 1], 8080).into()),
        owner: Some(server.id),
        ..Default::default()
    };
    let mut state = state();
    let sample = Arc::make_mut(&mut Arc::make_mut(&mut state).sample);
    sample.processes = vec![Arc::new(server)];
    sample.sockets = Arc::new(vec![listener]);
    sample.units = Arc::default();
    let kind = TableKind::Services;
    for text in ["service:shop", "shop.py", "python3", "name:python3", "pid:7"] {
        let query = Query {
            filter: Filter::checked(text, &kind.schema(), &TimeContext::utc(Timestamp(0))).unwrap(),
            ..Query::default()
        };
        let row = Table::new(kind, &state, &query).to_json()[0].clone();
        assert!(row["service"] == "shop" && row["name"] == "python3", "{text}: {row}");
        // Without facts, neither is known.
        assert!(row["failing"].is_null() && row["error_percent"].is_null(), "{row}");
    }
}
