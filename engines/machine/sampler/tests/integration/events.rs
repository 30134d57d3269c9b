//! Exits of the test's own children, by each method.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::{
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_host_model::{Process, ProcessExit, ProcessId, ProcessInfo, Sample};
use qd_host_sampler::events::{EventWatcher, ExitMethod};

fn sample(watcher: &mut EventWatcher, processes: &[&Arc<Process>]) -> Sample {
    let mut sample = Sample {
        uptime: Duration::from_secs(10),
        processes: processes.iter().copied().cloned().collect(),
        ..Sample::default()
    };
    watcher.complete(&mut sample);
    sample
}

/// Runs a script until its exit is reported with its command. A busy machine can use up the budget for that.
fn exit_of(watcher: &mut EventWatcher, script: &str) -> ProcessExit {
    let deadline = Instant::now() + Duration::from_secs(120);
    let mut pids = Vec::new();
    while Instant::now() < deadline {
        let mut child = Command::new("sh").args(["-c", script]).spawn().unwrap();
        pids.push(child.id());
        child.wait().unwrap();
        let has_command = |exit: &ProcessExit| {
            let command = exit.process.as_ref().and_then(|process| process.info.command.as_ref());
            command.is_some_and(|command| command == &["sh", "-c", script])
        };
        let mut exits = sample(watcher, &[]).exits.into_iter();
        if let Some(exit) = exits.find(|exit| pids.contains(&exit.pid) && has_command(exit)) {
            return exit;
        }
    }
    panic!("no exit of `{script}` was reported");
}

fn check_method(method: ExitMethod) {
    let mut watcher = EventWatcher::start(method);
    if watcher.exit_method() != Some(method) {
        return qd_test_support::skip(format_args!("{method:?} is unavailable here"));
    }
    let exit = exit_of(&mut watcher, "sleep 0.2; exit 3");
    assert_eq!((exit.code, exit.signal), (Some(3), None));
    assert_eq!(
        (exit.name.as_deref(), exit.ppid),
        (Some("sh"), Some(std::process::id()))
    );
    assert!(
        exit.lifetime >= Some(Duration::from_millis(150)) && !exit.is_fork,
        "{exit:?}"
    );
    let exit = exit_of(&mut watcher, "sleep 0.2; kill -KILL $$");
    assert_eq!((exit.code, exit.signal), (None, Some(9)));
}

#[test]
fn the_connector_reports_status_name_and_parent() {
    check_method(ExitMethod::Connector);
}

#[test]
fn pidfds_report_status_name_and_parent() {
    check_method(ExitMethod::Pidfd);
}

#[test]
fn samples_show_a_replaced_command_but_not_sleeps_or_workers() {
    let process = |pid, ppid, name: &str| {
        Arc::new(Process {
            id: ProcessId { pid, start_ticks: 900 },
            ppid,
            info: Arc::new(ProcessInfo {
                name: name.to_owned(),
                command: Some(vec![name.to_owned()]),
                ..ProcessInfo::default()
            }),
            ..Process::default()
        })
    };
    let mut watcher = EventWatcher::start(ExitMethod::Samples);
    let parent = process(5, 1, "supervisor");
    let mut exits = |first: u32, names: &[&str]| {
        let children = Vec::from_iter((first..).zip(names).map(|(pid, name)| process(pid, 5, name)));
        let processes = Vec::from_iter([&parent].into_iter().chain(&children));
        Vec::from_iter(
            sample(&mut watcher, &processes)
                .exits
                .iter()
                .map(|exit| (exit.pid, exit.code)),
        )
    };
    assert_eq!(exits(10, &["app", "sleep", "supervisor", "pool", "pool", "job"]), []);
    assert_eq!(exits(20, &["app", "sleep", "supervisor", "pool", "pool"]), [(10, None)]);
}
