//! Memory leaks, cgroup limits, low memory and swapping.

use std::sync::Arc;

use qd_core::{Bytes, Severity};
use qd_diagnosis::text;
use qd_host_model::{Cgroup, Process, Sample};

use crate::{
    activity::Activity,
    context::Context,
    growth::{Growth, Series, Trend, is_harmful},
    limits::is_recent,
    observation::{MIB, Observation, bytes, dominant, percent, seconds},
    processes::{cgroups_of, label, process_key},
    table::{LOW_MEMORY, MEMORY_LEAK, MEMORY_LIMIT, MEMORY_PRESSURE, SWAPPING},
};

/// The memory that a process may have had right after its start.
const BASE_MEMORY: f64 = 32.0 * MIB;
/// A younger process is starting up, in seconds. The shorter time applies to linear growth, which is rare in a start-up.
const STARTUP_TIME: f64 = 8.0;
const LINEAR_STARTUP_TIME: f64 = 3.8;
/// Growth that exhausts the memory within this many seconds is reported whatever its cause.
const IMMINENT: f64 = 30.0;
/// Growth that reaches a cgroup's limit within this many seconds is reported even if it is slow.
const SOON: f64 = 300.0;
const MIN_SLOW_GAIN: f64 = 64.0 * MIB;
/// More available memory is never low, however large the machine is.
const AMPLE_MEMORY: u64 = 4 << 30;

pub(crate) fn observe(context: &Context<'_>, growth: &mut Growth, found: &mut Vec<Observation>) {
    growth.update(
        context,
        |process, details| {
            let resident = details.anonymous_memory.get(&process.id).unwrap_or(&process.rss);
            Some(resident.saturating_add(process.swap.unwrap_or(0)))
        },
        |sample, process| Budget::find(sample, process).map_or(0.0, |budget| budget.used as f64),
    );
    found.extend(growth.iter().filter_map(|series| leak(context, series)));
    let cgroups = context.sample.cgroups.iter();
    found.extend(cgroups.filter_map(|cgroup| throttled(context, cgroup).or_else(|| near_limit(context, cgroup))));
    found.extend(low_memory(context));
    found.extend(swapping(context));
}

/// The memory limit that a process would reach first.
struct Budget<'a> {
    /// `None` for the machine.
    cgroup: Option<&'a Cgroup>,
    used: u64,
    limit: u64,
}

impl<'a> Budget<'a> {
    fn find(sample: &'a Sample, process: &Process) -> Option<Self> {
        let parent = |path: &&'_ str| path.rfind('/').filter(|_| path.len() > 1);
        let paths = cgroups_of(process)
            .flat_map(|path| std::iter::successors(Some(path), |path| Some(&path[..parent(path)?.max(1)])));
        let cgroups = paths.filter_map(|path| {
            let cgroup = sample.cgroup(path)?;
            Some(Self {
                cgroup: Some(cgroup),
                used: cgroup.working_set?,
                limit: cgroup.memory_limit?,
            })
        });
        let machine = sample.memory.map(|memory| Self {
            cgroup: None,
            used: memory.total.saturating_sub(memory.available),
            limit: memory.total,
        });
        cgroups.chain(machine).min_by_key(Self::free)
    }

    fn free(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }
}

/// Returns whether the growth is of allocated memory. Reading a mapped file raises only the resident size.
fn is_allocation(trend: &Trend) -> bool {
    let (start, end) = (trend.start, trend.end);
    (end.address_space - start.address_space).max(end.unreclaimable - start.unreclaimable) >= trend.gain() / 2.0
}

fn is_leak(context: &Context<'_>, process: &Process, trend: &Trend) -> bool {
    if trend.gain() < MIB / 2.0 || !is_allocation(trend) {
        return false;
    }
    let budget = Budget::find(context.sample, process);
    let remaining = budget
        .as_ref()
        .map_or(f64::INFINITY, |it| it.free() as f64 / trend.rate());
    if remaining <= IMMINENT {
        return true;
    }
    // A process that computes or reads as it grows is usually loading something.
    let cpu_rate = (trend.end.cpu - trend.start.cpu) / trend.seconds();
    let is_loading = |activity: &Activity| {
        let is_starved = cpu_rate >= 0.1
            && activity
                .run(trend.seconds(), |step| step.cpu, |_| true)
                .is_always_runnable;
        is_starved || !activity.is_reportable(context.now) || activity.rate(|step| step.read) >= trend.rate() / 2.0
    };
    if cpu_rate >= 0.5 || context.activities.get(process).is_some_and(is_loading) {
        return false;
    }
    let is_lifelong = trend.is_lifelong(process, BASE_MEMORY);
    if remaining <= SOON && budget.is_some_and(|budget| budget.cgroup.is_some()) {
        return is_lifelong || trend.is_linear() || trend.is_long();
    }
    // The thresholds are inexact, so that a leak of exactly that rate is found.
    let relative_rate = 1.1 * trend.rate() / (MEMORY_LEAK.threshold * MIB);
    let startup_time = if trend.is_linear() {
        LINEAR_STARTUP_TIME
    } else {
        STARTUP_TIME
    };
    context.age(process) >= startup_time
        && relative_rate >= 1.0
        && (is_lifelong || trend.is_long() || trend.is_linear() && relative_rate >= 4.0)
}

fn leak(context: &Context<'_>, series: &Series) -> Option<Observation> {
    let process = &series.process;
    let continuing = || {
        let trend = series.latest_trend()?;
        let is_growing = trend.rate() >= MEMORY_LEAK.release * MIB;
        (is_growing && context.tracker.is_active(&MEMORY_LEAK, &process_key(process))).then_some(trend)
    };
    let trend = series
        .steady_trends()
        .find(|trend| is_leak(context, process, trend))
        .or_else(continuing)
        .or_else(|| series.slow_trend(MIN_SLOW_GAIN).filter(is_allocation))?;

    let started = series.start(&trend, BASE_MEMORY);
    let budget = Budget::find(context.sample, process);
    let share = budget.as_ref().map_or(0.0, |it| percent(it.used, it.limit));
    let remaining = budget
        .as_ref()
        .map_or(f64::INFINITY, |it| it.free() as f64 / trend.rate());
    let is_harmful = is_harmful(context.now - started, share, remaining);
    let title = if is_harmful {
        "has a memory leak"
    } else {
        "gains memory"
    };
    let summary = text!(
        "{subject} {}: {}, growing by {}/s",
        title,
        Bytes(process.rss),
        bytes(trend.rate())
    );
    let mut observation = Observation::for_process(&MEMORY_LEAK, process, summary);
    if is_harmful {
        observation.condition.severity = Severity::Warn;
        observation.escalate_if(remaining <= IMMINENT);
    }
    observation.started = Some(started);
    observation.is_certain = true;
    observation.note(format!(
        "The private memory of {} grew from {} to {} in {}.",
        label(process),
        bytes(trend.start.value),
        bytes(trend.end.value),
        seconds(trend.seconds()),
    ));
    if let Some(budget) = budget {
        observation.note(format!(
            "{} uses {} of {}, and at this rate runs out in {}.",
            budget.cgroup.map_or("The machine", |cgroup| &cgroup.path),
            Bytes(budget.used),
            Bytes(budget.limit),
            seconds(remaining),
        ));
        if let Some(cgroup) = budget.cgroup {
            observation.cgroup = Some(Arc::clone(&cgroup.path));
        }
    }
    Some(observation)
}

/// Blames the largest process if it holds a substantial part of the memory in use.
fn blame_largest<'a>(observation: &mut Observation, processes: impl Iterator<Item = &'a Arc<Process>>, used: u64) {
    if let Some(largest) = processes.max_by_key(|process| process.rss) {
        observation.note(format!(
            "The largest process is {} with {}.",
            label(largest),
            Bytes(largest.rss)
        ));
        if percent(largest.rss, used) >= 30.0 {
            observation.blame(largest);
        }
    }
}

/// Reports a cgroup that is held at `memory.high`. Dropping page cache there is harmless unless tasks wait for it.
fn throttled(context: &Context<'_>, cgroup: &Cgroup) -> Option<Observation> {
    let details = context.evidence.details.cgroups.get(&cgroup.path)?;
    let (high, used) = (details.memory_high?, cgroup.working_set?);
    let stalled = cgroup.pressure.memory.map(|it| f64::from(it.some.avg10));
    let is_reached = percent(cgroup.memory?, high) >= MEMORY_LIMIT.release && is_recent(context, details.high_events);
    let is_short =
        context.exceeds(&MEMORY_LIMIT, &cgroup.path, percent(used, high)) || stalled >= Some(MEMORY_PRESSURE.threshold);
    if used <= high && !(is_reached && is_short) {
        return None;
    }
    let summary = text!("{subject} is throttled at its memory limit (memory.high)");
    let mut observation = Observation::for_cgroup(&MEMORY_LIMIT, cgroup, summary);
    observation.note(format!(
        "{} uses {} without the page cache, and was throttled {} times at {} (MemoryHigh=).",
        cgroup.path,
        Bytes(used),
        details.high_events.total,
        Bytes(high)
    ));
    if let Some(stalled) = stalled {
        observation.note(format!("Its tasks wait for memory {stalled:.0} % of the time."));
    }
    observation.involved = context.members(cgroup).map(|member| member.id.pid).collect();
    blame_largest(&mut observation, context.members(cgroup), used);
    Some(observation)
}

fn near_limit(context: &Context<'_>, cgroup: &Cgroup) -> Option<Observation> {
    let (limit, used) = (cgroup.memory_limit?, cgroup.working_set?);
    let share = percent(used, limit);
    if !context.exceeds(&MEMORY_LIMIT, &cgroup.path, share) {
        return None;
    }
    let summary = text!("{subject} is at {} % of its memory limit", share);
    let mut observation = Observation::for_cgroup(&MEMORY_LIMIT, cgroup, summary);
    observation.note(format!(
        "{} uses {} of {}, without the page cache.",
        cgroup.path,
        Bytes(used),
        Bytes(limit),
    ));
    blame_largest(&mut observation, context.members(cgroup), used);
    Some(observation)
}

fn low_memory(context: &Context<'_>) -> Option<Observation> {
    let memory = context.sample.memory?;
    let used = memory.total.saturating_sub(memory.available);
    if memory.available >= AMPLE_MEMORY || !context.exceeds(&LOW_MEMORY, "memory", percent(used, memory.total)) {
        return None;
    }
    let (available, total) = (Bytes(memory.available), Bytes(memory.total));
    let summary = text!("Low memory: {} of {} available", available, total);
    let mut observation = Observation::new(&LOW_MEMORY, "memory", summary);
    observation.note(format!(
        "Shared memory and tmpfs hold {}, and the kernel's slabs {}.",
        Bytes(memory.shared),
        Bytes(memory.slab),
    ));
    blame_largest(&mut observation, context.sample.processes.iter(), used);
    Some(observation)
}

fn swapping(context: &Context<'_>) -> Option<Observation> {
    let memory = context.sample.memory?;
    let read = context.interval.rate(|sample| sample.memory?.swapped_in)?;
    let written = context.interval.rate(|sample| sample.memory?.swapped_out)?;
    if !context.exceeds(&SWAPPING, "swap", (read + written) / MIB) {
        return None;
    }
    let summary = text!("Swapping: {}/s in, {}/s out", bytes(read), bytes(written));
    let mut observation = Observation::new(&SWAPPING, "swap", summary);
    observation.note(format!(
        "{} of {} of swap is in use, and {} of memory is available.",
        Bytes(memory.swap_total.saturating_sub(memory.swap_free)),
        Bytes(memory.swap_total),
        Bytes(memory.available),
    ));
    let sizes = context.sample.processes.iter();
    let sizes = sizes.map(|process| (process, process.rss as f64 + process.swap.unwrap_or(0) as f64));
    if let Some((largest, size)) = dominant(sizes, 0.5) {
        observation.note(format!("{} holds {} of memory and swap.", label(largest), bytes(size)));
        observation.blame(largest);
    }
    Some(observation)
}
