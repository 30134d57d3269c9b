//! Processes.

use qd_core::Bytes;
use qd_host_model::{Interval, Process};

use super::whole_seconds;
use crate::{Column, column::byte_rate, command_line};

#[rustfmt::skip]
pub(crate) const PROCESSES: &[Column] = &[
    column!("name", "name", Name, "the program's name", |Process(p), _| p.info.display_name()).width(15),
    column!("pid", "pid", Id, "the process ID", |Process(p), _| p.id.pid),
    column!("cpu", "cpu_percent", Percent, "CPU use; 100 is one CPU",
        |Process(p), i| running(p, i).and_then(|p| i.process_cpu(p))),
    column!("memory", "rss_bytes", Bytes, "resident memory", |Process(p), _| sampled(p, Bytes(p.rss))),
    column!("read/s", "read_bytes_per_second", Bytes, "bytes read from storage per second",
        |Process(p), i| byte_rate(rate(p, i, |p| Some(p.io?.read_bytes)))).wide(),
    column!("write/s", "write_bytes_per_second", Bytes, "bytes written to storage per second",
        |Process(p), i| byte_rate(rate(p, i, |p| Some(p.io?.write_bytes)))),
    column!("threads", "threads", Number, "the number of threads", |Process(p), _| sampled(p, p.threads)).wide(),
    column!("fds", "fds", Number, "open file descriptors", |Process(p), _| p.fds).width(6).wide(),
    column!("age", "age_seconds", Duration, "the time since it started",
        |Process(p), i| running(p, i).map(|p| whole_seconds(i.current.uptime.saturating_sub(p.id.since_boot()))))
        .wide(),
    column!("state", "state", Name, "R running, S sleeping, D uninterruptible, Z zombie, T stopped, I idle",
        |Process(p), i| running(p, i).map_or_else(|| "gone".to_owned(), |p| p.state.to_string())).width(5),
    column!("user", "user", Name, "the effective user", |Process(p), _| user(p)).width(8),
    column!("command", "command", Text, "the command line", |Process(p), _| command_line(p)),
    column!("ppid", "ppid", Id, "the parent's pid", |Process(p), _| p.ppid).detail(),
    column!("uid", "uid", Id, "the effective user's ID", |Process(p), _| p.info.uid).detail(),
    column!("started", "started", Time, "when it started", |Process(p), i| i.current.start_time(p.id)).detail(),
    column!("start_ticks", "start_ticks", Id, "its start in hundredths of a second since boot",
        |Process(p), _| p.id.start_ticks).detail(),
    column!("cpu_time", "cpu_seconds", Duration, "CPU time since it started", |Process(p), _| sampled(p, p.cpu_time))
        .detail(),
    column!("system_time", "system_seconds", Duration, "the part of it in kernel mode",
        |Process(p), _| sampled(p, p.system_time)).detail(),
    column!("nice", "nice", Number, "the nice value", |Process(p), _| sampled(p, p.nice)).detail(),
    column!("virtual", "virtual_bytes", Bytes, "the size of its address space",
        |Process(p), _| sampled(p, Bytes(p.virtual_size))).detail(),
    column!("swap", "swap_bytes", Bytes, "memory that is swapped out", |Process(p), _| p.swap.map(Bytes)).detail(),
    column!("faults/s", "major_faults_per_second", Number, "page faults that needed I/O, per second",
        |Process(p), i| rate(p, i, |p| Some(p.major_faults))).detail(),
    column!("read_total", "read_bytes", Bytes, "bytes read from storage",
        |Process(p), _| p.io.map(|io| Bytes(io.read_bytes))).detail(),
    column!("write_total", "write_bytes", Bytes, "bytes written to storage",
        |Process(p), _| p.io.map(|io| Bytes(io.write_bytes))).detail(),
    column!("fd_limit", "fd_limit", Number, "the soft limit on open files", |Process(p), _| p.info.fd_limit).detail(),
    column!("wchan", "wait_channel", Name, "the kernel function that it waits in",
        |Process(p), _| p.wait_channel.clone()).detail(),
    column!("cgroup", "cgroup", Text, "its cgroup", |Process(p), _| p.info.cgroup.clone()).detail(),
    column!("container", "container_id", Name, "the short ID of its container",
        |Process(p), _| p.info.container_id().map(qd_host_model::short_container_id)).detail(),
    column!("unit", "unit", Name, "its systemd unit", |Process(p), _| p.info.unit.as_deref()).detail(),
    column!("kernel", "kernel_thread", Bool, "whether it is a kernel thread", |Process(p), _| p.info.is_kernel_thread)
        .detail(),
];

/// Returns the process as the current sample has it.
fn running<'a>(process: &Process, interval: &Interval<'a>) -> Option<&'a Process> {
    interval.current.process(process.id).map(|process| &**process)
}

/// Returns a figure, unless the process ended before it was sampled.
fn sampled<T>(process: &Process, figure: T) -> Option<T> {
    (process.threads > 0).then_some(figure)
}

fn rate(process: &Process, interval: &Interval<'_>, counter: fn(&Process) -> Option<u64>) -> Option<f64> {
    interval.process_rate(running(process, interval)?, counter)
}

fn user(process: &Process) -> Option<String> {
    let info = &process.info;
    info.user.clone().or_else(|| info.uid.map(|uid| uid.to_string()))
}
