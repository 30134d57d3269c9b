//! CPU hogs, throttling and steal.

use std::collections::BTreeMap;

use qd_core::Severity;
use qd_diagnosis::text;
use qd_host_model::{Cgroup, CpuTimes, Process};

use crate::{
    activity::{Activity, Run, Step, WINDOW},
    context::Context,
    observation::{Observation, dominant, seconds},
    processes::{label, start_time},
    table::{CPU_HOG, CPU_STEAL, CPU_THROTTLED},
    victims,
};

/// The busy share, in percent of all CPUs, from which a hog cannot get a whole CPU.
pub(crate) const SATURATED_PERCENT: f64 = 90.0;
/// The least that a hog uses on a saturated machine, in CPUs: about a third.
const MIN_CONTENDED_RATE: f64 = 0.3;
/// The rate of a hog that shares its CPU with one other.
const SHARED_RATE: f64 = 0.45;
/// Processes that use less, in CPUs, are not examined.
const MIN_RATE: f64 = 0.03;
/// A cgroup that runs in fewer periods per second is nearly idle, whatever share of them is throttled.
const MIN_PERIOD_RATE: f64 = 0.9;
/// The share of all CPUs from which a hog is blamed for a server that waits.
const MIN_HARMFUL_SHARE: f64 = 0.4;

pub(crate) fn observe(context: &Context<'_>, found: &mut Vec<Observation>) {
    hogs(context, found);
    let cgroups = context.sample.cgroups.iter();
    found.extend(cgroups.filter_map(|cgroup| throttled(context, cgroup)));
    found.extend(steal(context));
}

/// A busy process. Rates are in CPUs.
struct Consumer<'a> {
    activity: &'a Activity,
    run: Run,
    is_through_children: bool,
}

impl<'a> Consumer<'a> {
    fn new(activity: &'a Activity) -> Option<Self> {
        let rate = activity.rate(Step::all_cpu);
        if rate < MIN_RATE {
            return None;
        }
        let is_through_children = activity.rate(|step| step.children_cpu) > rate / 4.0;
        let run = if is_through_children {
            // A child's time arrives at once when it ends, so one interval proves nothing.
            let run = activity.run(WINDOW, Step::all_cpu, |step| {
                step.all_cpu() >= rate / 4.0 * step.seconds
            });
            let has_three_steps = activity.steps.len() >= 3 && run.seconds >= WINDOW;
            has_three_steps
                .then_some(run)
                .or_else(|| activity.bursts(|step| step.children_cpu, 0.5))?
        } else {
            let latest = activity.run(0.0, |step| step.cpu, |_| true).rate;
            let floor = (0.6 * latest).max(MIN_RATE);
            activity.run(WINDOW, |step| step.cpu, |step| step.cpu >= floor * step.seconds)
        };
        Some(Self {
            activity,
            run,
            is_through_children,
        })
    }

    /// Returns whether its own figures show that it is limited by the CPUs. A server with many threads and a few busy
    /// CPUs is not.
    fn is_pegged(&self, cpus: f64) -> bool {
        let (rate, full) = (self.run.rate, CPU_HOG.threshold / 100.0);
        if self.is_through_children {
            // Starting and waiting for children leaves gaps, and parallel jobs are a hog only if they fill the machine.
            return (0.7..1.3).contains(&rate) || rate >= 0.7 * cpus;
        }
        let has_one_spinning_thread = (0.92..1.04).contains(&rate);
        has_one_spinning_thread
            || rate >= full * f64::from(self.activity.process.threads.max(1))
            || rate >= full.max(0.7 * cpus)
    }

    /// Returns whether it would use more if other processes left it room.
    fn is_contending(&self, cpus: f64) -> bool {
        // The state shows only whether the main thread runs, and not the other threads or the children.
        let floor = match (self.is_through_children, self.activity.process.threads) {
            (true, _) => 0.35,
            (false, 2..) => (cpus / 4.0).max(0.5),
            (false, _) => f64::INFINITY,
        };
        self.run.is_always_runnable || self.run.rate >= floor
    }
}

fn hogs(context: &Context<'_>, found: &mut Vec<Observation>) {
    let cpus = f64::from(context.sample.machine.cpus.max(1));
    let busy = context
        .interval
        .cpu_percent(|times| times.busy().saturating_add(times.steal));
    let is_saturated = busy.is_some_and(|busy| busy >= SATURATED_PERCENT);
    let mature = context.activities.iter().filter(|it| it.is_mature(context.now));
    let mut families: BTreeMap<String, Vec<Consumer<'_>>> = BTreeMap::new();
    let mut highest = 0.0_f64;
    for consumer in mature.filter_map(Consumer::new) {
        highest = highest.max(consumer.run.rate);
        if consumer.activity.is_reportable(context.now) {
            families.entry(consumer.activity.family()).or_default().push(consumer);
        }
    }
    for (key, mut members) in families {
        let total: f64 = members.iter().map(|member| member.run.rate).sum();
        let is_active = context.tracker.is_active(&CPU_HOG, &key);
        let floor = if is_saturated {
            // Hogs get similar shares. A process that is far below the highest one is waiting for that one.
            (0.6 * highest)
                .clamp(MIN_CONTENDED_RATE, SHARED_RATE)
                .max(0.4 * highest)
        } else {
            CPU_HOG.threshold / 100.0
        };
        let are_contending = members.iter().all(|member| member.is_contending(cpus));
        let are_spinning = members.iter().all(|member| member.run.is_always_runnable);
        let is_hog = members.iter().any(|member| member.is_pegged(cpus))
            || total >= floor && (are_spinning || is_saturated && are_contending)
            || is_active && (100.0 * total >= CPU_HOG.release || are_contending);
        members.sort_by(|a, b| b.run.rate.total_cmp(&a.run.rate));
        if let Some(top) = members.first().filter(|_| is_hog) {
            let mut observation = describe_hog(context, top, members.len(), total);
            observation.condition.key = key;
            observation.involved = members.iter().map(|it| it.activity.process.id.pid).collect();
            if total >= MIN_HARMFUL_SHARE * cpus
                && let Some(victim) = victims::waiting_for_cpu(context, &observation)
                && top.activity.process.nice <= victim.process.nice
            {
                victim.escalate(&mut observation);
            }
            found.push(observation);
        }
    }
}

fn describe_hog(context: &Context<'_>, top: &Consumer<'_>, count: usize, total: f64) -> Observation {
    let process = &top.activity.process;
    let (own, total) = (100.0 * top.run.rate, 100.0 * total);
    let summary = match count {
        1 if top.is_through_children => text!("{subject} uses {} % of a CPU in short-lived children", total),
        1 => text!("{subject} uses {} % of a CPU", total),
        _ => text!("{subject} uses {} % of a CPU in {} processes", total, count),
    };
    let mut observation = Observation::for_process(&CPU_HOG, process, summary);
    if top.is_through_children {
        observation.note(format!("{} and its children use {own:.0} % of a CPU.", label(process)));
        observation.started = Some(top.activity.run_start(context.now, top.run, Step::all_cpu));
    } else {
        observation.note(format!(
            "{} uses {own:.0} % of a CPU, and has used {} since it started {} ago.",
            label(process),
            seconds(process.cpu_time.as_secs_f64()),
            seconds(context.age(process)),
        ));
        observation.started = Some(top.activity.run_start(context.now, top.run, |step| step.cpu));
    }
    if let Some(busy) = context.interval.cpu_percent(CpuTimes::busy) {
        let cpus = context.sample.machine.cpus;
        observation.note(format!("The machine is {busy:.0} % busy (CPUs: {cpus})."));
    }
    observation
}

/// Returns whether a process is known to have no peers that wait for it. The connections of containers and of hidden
/// processes are unknown.
fn is_batch_job(context: &Context<'_>, process: &Process) -> bool {
    let mut sockets = context.sample.sockets.iter();
    process.io.is_some() && process.info.container_id().is_none() && !sockets.any(|it| it.owner == Some(process.id))
}

fn throttled(context: &Context<'_>, cgroup: &Cgroup) -> Option<Observation> {
    let counters = cgroup.throttling.filter(|counters| counters.throttled_periods > 0)?;
    let interval = context.interval;
    let share = interval.cgroup_throttled(cgroup)?;
    let period_rate = interval.cgroup_rate(cgroup, |cgroup| Some(cgroup.throttling?.periods))?;
    if period_rate < MIN_PERIOD_RATE || !context.exceeds(&CPU_THROTTLED, &cgroup.path, share) {
        return None;
    }
    let summary = text!("{subject} is CPU-throttled in {} % of periods", share);
    let mut observation = Observation::for_cgroup(&CPU_THROTTLED, cgroup, summary);
    observation.note(match cgroup.cpu_limit {
        Some(limit) => format!("{} has a quota of {:.0} % of a CPU.", cgroup.path, 100.0 * limit),
        None => format!("{} has a CPU quota.", cgroup.path),
    });
    observation.note(format!(
        "It was throttled in {} of {} periods, for {} in all.",
        counters.throttled_periods,
        counters.periods,
        seconds(counters.throttled_time.as_secs_f64()),
    ));

    let mut members = context.members(cgroup).peekable();
    if members.peek().is_some() && members.all(|member| is_batch_job(context, member)) {
        observation.condition.severity = Severity::Info;
    }

    let active = context
        .members(cgroup)
        .filter_map(|member| context.activities.get(member));
    let mut consumers: Vec<_> = active.map(|it| (it, it.rate(Step::all_cpu))).collect();
    observation.involved = consumers.iter().map(|(it, _)| it.process.id.pid).collect();
    // A short-lived process is the culprit only if no parent in the cgroup accounts for it.
    let is_lasting = |(it, rate): &(&Activity, f64)| {
        it.is_mature(context.now) && *rate >= 0.2 * cgroup.cpu_limit.unwrap_or_default()
    };
    if consumers.iter().any(is_lasting) {
        consumers.retain(is_lasting);
    }
    if let Some((top, rate)) = dominant(consumers.into_iter(), 0.1) {
        let process = &top.process;
        observation.blame(process);
        observation.note(format!(
            "{} uses the most: {:.0} % of a CPU.",
            label(process),
            100.0 * rate
        ));
        // Counters that show no unthrottled past date the start. Too few periods would make the rate inexact.
        let lifetime_share = 100.0 * counters.throttled_periods as f64 / counters.periods.max(1) as f64;
        if lifetime_share >= 0.8 * share && interval.seconds() >= Some(0.5) {
            let duration = counters.throttled_periods as f64 / (period_rate * share / 100.0);
            let by_counters = (context.now - duration).max(start_time(process));
            let run = top.run(WINDOW, Step::all_cpu, |_| true);
            observation.started = Some(by_counters.max(top.run_start(context.now, run, Step::all_cpu)));
        }
    }
    Some(observation)
}

fn steal(context: &Context<'_>) -> Option<Observation> {
    let steal = context.interval.cpu_percent(|times| times.steal)?;
    context.exceeds(&CPU_STEAL, "cpu", steal).then(|| {
        let summary = text!("The hypervisor takes {} % of the CPU time", steal);
        let mut observation = Observation::new(&CPU_STEAL, "cpu", summary);
        let cpus = context.sample.machine.cpus;
        observation.note(format!(
            "Steal time is {steal:.0} % of the machine's time (CPUs: {cpus})."
        ));
        observation
    })
}
