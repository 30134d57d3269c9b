//! Descriptor leaks and limits, task limits, and the kernel's tables.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use qd_core::Severity;
use qd_diagnosis::text;
use qd_host_model::{Cgroup, Process, Usage, details::EventCount};

use crate::{
    context::Context,
    growth::{Growth, Series, Trend, is_harmful},
    observation::{Observation, dominant, is_within, percent, seconds},
    processes::{label, process_key},
    table::{DESCRIPTOR_LEAK, DESCRIPTOR_LIMIT, KERNEL_TABLE, TASK_LIMIT},
};

/// The descriptors that a process may have had right after its start.
const BASE_DESCRIPTORS: f64 = 16.0;
/// Growth that reaches the limit within this many seconds needs no further evidence.
const IMMINENT: f64 = 30.0;
const MIN_SLOW_GAIN: f64 = 100.0;
/// Sandboxes set lower limits on descriptors and tasks, which they mean to use up.
const MIN_LIMIT: u64 = 8;
/// The seconds for which an event of a cgroup counts as current.
const EVENT_RETENTION: f64 = 10.0;

/// Returns whether a counter rose within [`EVENT_RETENTION`].
pub(crate) fn is_recent(context: &Context<'_>, count: EventCount) -> bool {
    count
        .increased_at
        .is_some_and(|time| context.now - time.as_secs_f64() <= EVENT_RETENTION)
}

pub(crate) fn observe(context: &Context<'_>, growth: &mut Growth, found: &mut Vec<Observation>) {
    growth.update(context, |process, _| process.fds.map(u64::from), |_, _| 0.0);
    found.extend(growth.iter().filter_map(|series| leak(context, series)));
    let sample = context.sample;
    found.extend(sample.processes.iter().filter_map(|it| near_limit(context, it)));
    found.extend(
        sample
            .cgroups
            .iter()
            .filter_map(|it| refused_tasks(context, it).or_else(|| task_limit(context, it))),
    );
    tables(context, found);
}

/// Returns the seconds until a process reaches its limit.
fn remaining(process: &Process, trend: &Trend) -> Option<f64> {
    Some((process.info.fd_limit? as f64 - trend.end.value).max(0.0) / trend.rate())
}

/// Connections come and go at random, so a few seconds of growth need further evidence.
fn is_leak(process: &Process, trend: &Trend) -> bool {
    trend.rate() >= DESCRIPTOR_LEAK.threshold
        && (trend.is_long()
            || trend.is_lifelong(process, BASE_DESCRIPTORS) && (trend.is_linear() || trend.gain() >= 10.0)
            || trend.is_linear() && trend.rate() >= 4.5
            || remaining(process, trend).is_some_and(|remaining| remaining <= IMMINENT))
}

fn leak(context: &Context<'_>, series: &Series) -> Option<Observation> {
    let process = &series.process;
    let continuing = || {
        let trend = series.latest_trend()?;
        let is_growing = trend.rate() >= DESCRIPTOR_LEAK.release;
        (is_growing && context.tracker.is_active(&DESCRIPTOR_LEAK, &process_key(process))).then_some(trend)
    };
    let trend = series
        .steady_trends()
        .find(|trend| is_leak(process, trend))
        .or_else(continuing)
        .or_else(|| series.slow_trend(MIN_SLOW_GAIN))?;

    let (open, rate) = (process.fds?, trend.rate());
    let started = series.start(&trend, BASE_DESCRIPTORS);
    let share = process.info.fd_limit.map_or(0.0, |limit| percent(open.into(), limit));
    let is_harmful = is_harmful(
        context.now - started,
        share,
        remaining(process, &trend).unwrap_or(f64::INFINITY),
    );
    let title = if is_harmful {
        "has a descriptor leak"
    } else {
        "gains descriptors"
    };
    let summary = if rate >= 0.95 {
        text!("{subject} {}: {} open, {} more each second", title, open, rate)
    } else {
        text!("{subject} {}: {} open, {} more each minute", title, open, 60.0 * rate)
    };
    let mut observation = Observation::for_process(&DESCRIPTOR_LEAK, process, summary);
    if is_harmful {
        observation.condition.severity = Severity::Warn;
    }
    observation.started = Some(started);
    observation.is_certain = true;
    observation.note(format!(
        "{} went from {} to {} open descriptors in {}.",
        label(process),
        trend.start.value,
        trend.end.value,
        seconds(trend.seconds()),
    ));
    if let (Some(limit), Some(remaining)) = (process.info.fd_limit, remaining(process, &trend)) {
        observation.note(format!(
            "At this rate it reaches its limit of {limit} in {}.",
            seconds(remaining)
        ));
    }
    Some(observation)
}

fn near_limit(context: &Context<'_>, process: &Arc<Process>) -> Option<Observation> {
    let open = u64::from(process.fds?);
    let limit = process.info.fd_limit.filter(|limit| *limit >= MIN_LIMIT)?;
    let share = percent(open, limit);
    if share < DESCRIPTOR_LIMIT.release || !context.exceeds(&DESCRIPTOR_LIMIT, &process_key(process), share) {
        return None;
    }
    // A child that is about to run another program has a copy of its parent's descriptors.
    if context.age(process) < 0.5 {
        return None;
    }
    let summary = text!("{subject} runs out of descriptors: {} of {} open", open, limit);
    let mut observation = Observation::for_process(&DESCRIPTOR_LIMIT, process, summary);
    observation.escalate_if(share >= 98.0);
    observation.note(format!(
        "{} uses {share:.0} % of its soft limit on open files (RLIMIT_NOFILE).",
        label(process),
    ));
    Some(observation)
}

/// Blames the process whose threads and children are most of the tasks.
fn blame_tasks<'a>(
    context: &Context<'a>,
    observation: &mut Observation,
    processes: impl Iterator<Item = &'a Arc<Process>>,
    used: u64,
) {
    let mut counts: BTreeMap<u32, u64> = BTreeMap::new();
    for process in processes.filter(|process| !process.info.is_kernel_thread) {
        *counts.entry(process.id.pid).or_default() += u64::from(process.threads);
        *counts.entry(process.ppid).or_default() += 1;
    }
    // Init adopts every orphan.
    counts.remove(&1);
    let top = counts.into_iter().max_by_key(|(_, count)| *count);
    if let Some((pid, count)) = top.filter(|(_, count)| *count >= used / 2)
        && let Some(process) = context.sample.process_by_pid(pid)
    {
        observation.blame(process);
        observation.note(format!("{} has {count} threads and children.", label(process)));
    }
}

/// Reports the innermost cgroup in which forks fail, even if it is below its limit whenever it is sampled.
fn refused_tasks<'a>(context: &Context<'a>, cgroup: &'a Cgroup) -> Option<Observation> {
    let all = &context.evidence.details.cgroups;
    let refused = all.get(&cgroup.path)?.refused_tasks;
    let is_still_full = refused.total > 0 && cgroup.task_limit.is_some() && cgroup.tasks >= cgroup.task_limit;
    let mut below = all
        .iter()
        .filter(|(path, _)| **path != cgroup.path && is_within(path, &cgroup.path));
    if !(is_still_full || is_recent(context, refused)) || below.any(|(_, it)| is_recent(context, it.refused_tasks)) {
        return None;
    }
    let summary = text!("{subject} cannot start processes or threads: task limit reached");
    let mut observation = Observation::for_cgroup(&TASK_LIMIT, cgroup, summary);
    observation.condition.severity = Severity::Error;
    observation.is_certain = true;
    observation.note(format!(
        "Calls of fork or clone that failed with EAGAIN (pids.events): {}.",
        refused.total
    ));
    // Cgroup v1 counts a failure where it happened, and the limit may be an ancestor's.
    let enclosing = context
        .sample
        .cgroups
        .iter()
        .filter(|it| is_within(&cgroup.path, &it.path));
    let limits = enclosing.filter_map(|it| Some((&it.path, it.tasks?, it.task_limit?)));
    if let Some((path, tasks, limit)) = limits.min_by_key(|(_, tasks, limit)| limit.saturating_sub(*tasks)) {
        observation.note(format!("{path} has {tasks} of {limit} allowed tasks (pids.max)."));
    }
    observation.involved = context.members(cgroup).map(|member| member.id.pid).collect();
    if let Some(main) = context
        .members(cgroup)
        .max_by_key(|it| (it.threads, Reverse(it.id.start_ticks)))
    {
        observation.blame(main);
    }
    if cgroup.tasks >= Some(MIN_LIMIT) {
        blame_tasks(context, &mut observation, context.members(cgroup), cgroup.tasks?);
    }
    Some(observation)
}

fn task_limit<'a>(context: &Context<'a>, cgroup: &'a Cgroup) -> Option<Observation> {
    let (limit, tasks) = (cgroup.task_limit.filter(|limit| *limit >= MIN_LIMIT)?, cgroup.tasks?);
    if !context.exceeds(&TASK_LIMIT, &cgroup.path, percent(tasks, limit)) {
        return None;
    }
    let summary = text!("{subject} has {} of {} allowed tasks", tasks, limit);
    let mut observation = Observation::for_cgroup(&TASK_LIMIT, cgroup, summary);
    observation.escalate_if(tasks >= limit);
    observation.note(format!(
        "At {limit} processes and threads in {}, fork fails with EAGAIN.",
        cgroup.path
    ));
    blame_tasks(context, &mut observation, context.members(cgroup), tasks);
    Some(observation)
}

fn tables(context: &Context<'_>, found: &mut Vec<Observation>) {
    let sample = context.sample;
    let nearly_full = |name: &str, setting: &str, usage: Option<Usage>| {
        let Usage { used, limit } = usage.filter(|usage| usage.limit > 0)?;
        let share = percent(used, limit);
        context.exceeds(&KERNEL_TABLE, name, share).then(|| {
            let summary = text!("The kernel's {} table is {} % full", name, share);
            let mut observation = Observation::new(&KERNEL_TABLE, name, summary);
            observation.note(format!("{used} of {limit} entries are in use ({setting})."));
            (observation, used)
        })
    };
    if let Some((mut observation, used)) = nearly_full("file", "fs.file-max", sample.tables.files) {
        let counts = sample.processes.iter().filter_map(|it| Some((it, f64::from(it.fds?))));
        if let Some((process, count)) = dominant(counts, 0.0).filter(|(_, count)| *count >= used as f64 / 2.0) {
            observation.blame(process);
            observation.note(format!("{} has {count} open descriptors.", label(process)));
        }
        found.push(observation);
    }
    if let Some((mut observation, used)) =
        nearly_full("thread", "kernel.pid_max, kernel.threads-max", sample.tables.threads)
    {
        blame_tasks(context, &mut observation, sample.processes.iter(), used);
        found.push(observation);
    }
    let conntrack = nearly_full("conntrack", "net.netfilter.nf_conntrack_max", sample.tables.conntrack);
    found.extend(conntrack.map(|(observation, _)| observation));
}
