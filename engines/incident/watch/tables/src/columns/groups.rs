//! Cgroups and systemd units.

use qd_core::Bytes;
use qd_host_model::{Cgroup, Interval, Pressure, Unit};

use super::whole_seconds;
use crate::{Column, column::byte_rate};

#[rustfmt::skip]
pub(crate) const CGROUPS: &[Column] = &[
    column!("cgroup", "path", Text, "the path", |Cgroup(c), _| c.path.clone()).width(20),
    column!("cpu", "cpu_percent", Percent, "CPU use; 100 is one CPU", |Cgroup(c), i| i.cgroup_cpu(c)),
    column!("quota", "cpu_limit_percent", Percent, "the CPU quota; 100 is one CPU",
        |Cgroup(c), _| c.cpu_limit.map(|cpus| cpus * 100.0)).wide(),
    column!("throttled", "throttled_percent", Percent, "the share of periods in which it used up its quota",
        |Cgroup(c), i| i.cgroup_throttled(c)),
    column!("memory", "memory_bytes", Bytes, "charged memory, with the page cache", |Cgroup(c), _| c.memory.map(Bytes)),
    column!("working_set", "working_set_bytes", Bytes, "charged memory without the page cache of files",
        |Cgroup(c), _| c.working_set.map(Bytes)).wide(),
    column!("max", "memory_limit_bytes", Bytes, "the limit on memory", |Cgroup(c), _| c.memory_limit.map(Bytes)),
    column!("ooms", "oom_kills", Number, "processes that the OOM killer ended", |Cgroup(c), _| c.oom_kills).width(4),
    column!("tasks", "tasks", Number, "the number of threads", |Cgroup(c), _| c.tasks),
    column!("read/s", "read_bytes_per_second", Bytes, "bytes read per second",
        |Cgroup(c), i| byte_rate(i.cgroup_rate(c, |c| c.read_bytes))).wide(),
    column!("write/s", "write_bytes_per_second", Bytes, "bytes written per second",
        |Cgroup(c), i| byte_rate(i.cgroup_rate(c, |c| c.write_bytes))).wide(),
    column!("task_limit", "task_limit", Number, "the limit on threads", |Cgroup(c), _| c.task_limit).detail(),
    column!("cpu_time", "cpu_seconds", Duration, "CPU time since it was created", |Cgroup(c), _| c.cpu_time).detail(),
    column!("cpu_psi", "cpu_pressure_percent", Percent, "the share of 10 s in which a task waited for a CPU",
        |Cgroup(c), _| average(c.pressure.cpu)).detail(),
    column!("memory_psi", "memory_pressure_percent", Percent, "the share of 10 s in which a task waited for memory",
        |Cgroup(c), _| average(c.pressure.memory)).detail(),
    column!("io_psi", "io_pressure_percent", Percent, "the share of 10 s in which a task waited for I/O",
        |Cgroup(c), _| average(c.pressure.io)).detail(),
];

#[rustfmt::skip]
pub(crate) const UNITS: &[Column] = &[
    column!("unit", "name", Name, "the unit's name", |Unit(u), _| u.name.as_str()).width(20),
    column!("active", "active_state", Name, "active, failed and so on", |Unit(u), _| u.active_state.as_deref()),
    column!("sub", "sub_state", Name, "running, auto-restart and so on", |Unit(u), _| u.sub_state.as_deref()),
    column!("cpu", "cpu_percent", Percent, "CPU use; 100 is one CPU",
        |Unit(u), i| cgroup(u, i).and_then(|c| i.cgroup_cpu(c))),
    column!("memory", "memory_bytes", Bytes, "charged memory, with the page cache",
        |Unit(u), i| cgroup(u, i).and_then(|c| c.memory).map(Bytes)),
    column!("restarts", "restarts", Number, "automatic restarts", |Unit(u), _| u.restarts),
    column!("tasks", "tasks", Number, "the number of threads", |Unit(u), i| cgroup(u, i).and_then(|c| c.tasks)).wide(),
    column!("for", "state_seconds", Duration, "the time since its state changed",
        |Unit(u), i| u.changed_at.map(|at| whole_seconds(i.current.uptime.saturating_sub(at)))).wide(),
    column!("result", "result", Name, "how it last ended", |Unit(u), _| u.result.as_deref()).wide(),
    column!("description", "description", Text, "the description", |Unit(u), _| u.description.as_deref()).wide(),
    column!("failed", "failed", Bool, "whether it has failed",
        |Unit(u), _| u.active_state.as_ref().map(|state| state == "failed")).detail(),
    column!("cgroup", "cgroup", Text, "its cgroup", |Unit(u), _| u.cgroup.clone()).detail(),
];

fn average(pressure: Option<Pressure>) -> Option<f32> {
    Some(pressure?.some.avg10)
}

fn cgroup<'a>(unit: &Unit, interval: &Interval<'a>) -> Option<&'a Cgroup> {
    Some(interval.current.cgroup(unit.cgroup.as_ref()?)?)
}
