//! Units, with a script in place of `systemctl`.

use std::{fs, time::Duration};

use qd_host_sampler::{Sampler, SamplerConfig};

use crate::fixture::{Fixture, has_notice, sample_until};

/// Prints the file that is named after its verb, and logs its arguments.
const SYSTEMCTL: &str = "#!/bin/sh\ncd \"${0%/*}\"\necho \"$*\" >>calls\nexec cat \"$3\"\n";

fn sampler(machine: &Fixture, script: &str) -> Sampler {
    // A file that this process had open for writing could be busy in a child that another test is starting.
    machine.write("script", script);
    let install = std::process::Command::new("install")
        .arg(machine.path("script"))
        .arg(machine.path("systemctl"))
        .status();
    assert!(install.unwrap().success());
    Sampler::new(SamplerConfig {
        systemctl: Some(machine.path("systemctl")),
        ..machine.config()
    })
}

#[test]
fn states_are_joined_with_cgroups_and_queried_seldom() {
    let machine = Fixture::new();
    machine.write(
        "proc/self/mountinfo",
        "30 1 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n",
    );
    machine.write("sys/fs/cgroup/system.slice/web.service/workers/pids.current", "1\n");
    machine.write(
        "list-units",
        "-.mount        loaded active   mounted       Root Mount\n\
         * data.mount   loaded failed   failed        /data\n\
         job.service    loaded inactive dead    start Nightly job\n\
         web.service    loaded active   running       Web server\n",
    );
    machine.write(
        "show",
        "Result=exit-code\nId=data.mount\nDescription=/data\nActiveState=failed\nSubState=failed\n\
         StateChangeTimestampMonotonic=7000000\n\n\
         Result=success\nNRestarts=3\nId=web.service\nDescription=Web = server\nActiveState=active\nSubState=running\n\
         StateChangeTimestampMonotonic=9000000\n",
    );
    let mut sampler = sampler(&machine, SYSTEMCTL);
    let units = sample_until(&mut sampler, |sample| {
        (sample.units.len() > 1).then(|| sample.units.clone())
    });

    let [data, job, web] = &units[..] else {
        panic!("{units:?}")
    };
    assert_eq!(
        (data.active_state.as_deref(), data.result.as_deref(), data.restarts),
        (Some("failed"), Some("exit-code"), None)
    );
    assert_eq!(data.changed_at, Some(Duration::from_secs(7)));
    assert_eq!(
        (job.description.as_deref(), job.sub_state.as_deref()),
        (Some("Nightly job"), Some("dead"))
    );
    assert_eq!(
        (web.cgroup.as_deref(), web.restarts),
        (Some("/system.slice/web.service"), Some(3))
    );
    assert_eq!(web.description.as_deref(), Some("Web = server"));

    fs::remove_file(machine.path("calls")).unwrap();
    for _ in 0..60 {
        assert_eq!(sampler.sample().units, units);
        sampler.wait_for_workers(Duration::from_secs(60));
    }
    let calls = fs::read_to_string(machine.path("calls")).unwrap();
    assert!(
        calls.matches("list-units").count() <= 3 && !calls.contains("web.service"),
        "{calls}"
    );
}

#[test]
fn a_systemctl_that_fails_or_hangs_is_reported() {
    for (script, reason) in [
        ("#!/bin/sh\nexit 1\n", "exit status: 1"),
        ("#!/bin/sh\nexec sleep 600\n", "timed out"),
    ] {
        let machine = Fixture::new();
        sample_until(&mut sampler(&machine, script), |sample| {
            has_notice(sample, reason).then_some(())
        });
    }
}

#[test]
fn the_failed_command_is_found_whatever_its_arguments_contain() {
    let machine = Fixture::new();
    machine.write("list-units", "a.service loaded failed failed A\n");
    machine.write(
        "show",
        "Id=a.service\nResult=signal\nActiveState=failed\nSubState=failed\n\
         ExecStartPre={ path=/bin/rm ; argv[]=rm x ; ignore_errors=yes ; code=exited ; status=1 }\n\
         ExecStartPre={ path=/bin/sh ; argv[]=sh ; status=9 ; ignore_errors=no ; code=exited ; status=0 }\n\
         ExecStart={ path=/opt/my app ; argv[]=app ; ignore_errors=no ; code=dumped ; status=6/ABRT }\n",
    );
    let mut sampler = sampler(&machine, SYSTEMCTL);
    sample_until(&mut sampler, |sample| sample.units.first().cloned());
    let failure = sampler.details().units["a.service"].failure.clone().unwrap();
    assert_eq!(
        (&*failure.setting, &*failure.program, failure.status, failure.is_signal),
        ("ExecStart", "/opt/my app", 6, true)
    );
}

#[test]
fn only_inactive_services_that_are_expected_to_run_count_as_stopped() {
    let machine = Fixture::new();
    let units = [
        (
            "db",
            "Type=notify\nExecMainExitTimestampMonotonic=7\nRestartUSec=1min 500ms\nExecStart={ path=/bin/db ; }",
        ),
        ("enabled", "Type=simple\nUnitFileState=enabled"),
        ("job", "Type=oneshot\nUnitFileState=enabled"),
        ("lazy", "Type=simple\nUnitFileState=enabled\nTriggeredBy=lazy.socket"),
        (
            "skipped",
            "Type=simple\nUnitFileState=enabled\nConditionResult=no\nConditionTimestampMonotonic=1",
        ),
        ("unused", "Type=simple\nUnitFileState=disabled"),
    ];
    let listing = units
        .map(|(name, _)| format!("{name}.service loaded inactive dead A\n"))
        .concat();
    machine.write(
        "list-units",
        format!("{listing}web.service loaded active running Web\n"),
    );
    machine.write(
        "show",
        units
            .map(|(name, rest)| format!("Id={name}.service\nActiveState=inactive\n{rest}\n"))
            .join("\n"),
    );
    let mut sampler = sampler(&machine, SYSTEMCTL);
    let first = sample_until(&mut sampler, |sample| sample.units.first().cloned());
    assert_eq!(first.name, "web.service");
    let stopped = &sampler.details().units;
    assert_eq!(Vec::from_iter(stopped.keys()), ["db.service", "enabled.service"]);
    assert_eq!(stopped["db.service"].restart_delay, Some(Duration::from_millis(60_500)));
}

#[test]
fn an_unloaded_service_is_found_by_its_link_and_dated_by_the_journal() {
    let machine = Fixture::new();
    for name in ["db@main", "template@"] {
        machine.write(format!("run/systemd/generator/db.service.wants/{name}.service"), "");
    }
    machine.write("list-units", "web.service loaded active running Web\n");
    machine.write(
        "show",
        "Id=db@main.service\nActiveState=inactive\nType=forking\nUnitFileState=enabled-runtime\n",
    );
    let entries = [(5, "db@main"), (7, "db@main"), (9, "other")];
    let entries = entries.map(|(time, name)| format!("__MONOTONIC_TIMESTAMP={time}\nUNIT={name}.service\n\n"));
    machine.write("--output=export", entries.concat());
    std::os::unix::fs::symlink("systemctl", machine.path("journalctl")).unwrap();
    let mut sampler = sampler(&machine, &SYSTEMCTL.replace("cat", "cat --"));
    sample_until(&mut sampler, |sample| sample.units.first().cloned());
    assert_eq!(
        sampler.details().units["db@main.service"].ended_at,
        Some(Duration::from_micros(7))
    );
    assert!(!fs::read_to_string(machine.path("calls")).unwrap().contains("template"));
}
