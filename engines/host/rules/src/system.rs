//! Pressure stalls, blocked processes and systemd units.

use qd_host_model::{Pressure, Pressures, Process, Unit};

use crate::{
    activity::Step,
    disks::blame_io,
    observation::{Context, Observation, dominant, label},
    table::{BLOCKED_PROCESS, CPU_PRESSURE, CRASH_LOOP, IO_PRESSURE, MEMORY_PRESSURE, Rule, UNIT_FAILED},
};

pub(crate) fn observe(context: &Context<'_>, found: &mut Vec<Observation>) {
    if let Some(mut observation) = pressure(context, &CPU_PRESSURE, "a CPU", |all| all.cpu) {
        let rates = || context.activities.iter().map(|it| (it, it.rate(Step::all_cpu)));
        if let Some((top, rate)) = dominant(rates(), 0.0) {
            observation.note(format!(
                "{} uses the most: {:.0} % of a CPU.",
                label(&top.process),
                100.0 * rate
            ));
            if rate >= 0.5 && dominant(rates(), 0.6).is_some() {
                observation.blame(&top.process);
            }
        }
        found.push(observation);
    }
    found.extend(pressure(context, &MEMORY_PRESSURE, "memory", |all| all.memory));
    if let Some(mut observation) = pressure(context, &IO_PRESSURE, "storage", |all| all.io) {
        blame_io(context, &mut observation, 0.0);
        found.push(observation);
    }
    blocked(context, found);
    for unit in context.sample.units.iter() {
        let observation = failed_unit(unit).or_else(|| restarting_unit(unit, found));
        found.extend(observation);
    }
}

fn pressure(
    context: &Context<'_>,
    rule: &'static Rule,
    resource: &str,
    select: fn(&Pressures) -> Option<Pressure>,
) -> Option<Observation> {
    let stalled = context.interval.pressure(select)?;
    let average = select(&context.sample.pressure)?.some;
    let subject = rule.name.trim_end_matches("-pressure");
    if !context.exceeds(rule, subject, stalled) {
        return None;
    }
    let summary = format!("Tasks wait for {resource} {stalled:.0} % of the time");
    let mut observation = Observation::new(rule, subject, summary);
    let (avg10, avg60) = (average.avg10, average.avg60);
    observation.note(format!(
        "PSI `some` averages {avg10:.0} % over 10 s and {avg60:.0} % over a minute."
    ));
    let previous = context.interval.previous?;
    if previous.uptime.as_secs_f64() <= context.first_time && f64::from(avg10) < rule.threshold {
        // The average shows that the stall is not older than the first sample, so the whole onset time applies.
        observation.started = Some(context.now);
    }
    Some(observation)
}

/// Reports the processes that are in state D and have not run since the previous sample.
fn blocked(context: &Context<'_>, found: &mut Vec<Observation>) {
    let Some(previous) = context.interval.previous else {
        return;
    };
    let mut stuck: Vec<_> = context
        .sample
        .processes
        .iter()
        .filter(|process| process.state == 'D' && !process.info.is_kernel_thread)
        .filter(|process| {
            previous.process(process.id).is_some_and(|old| {
                let counters = |it: &Process| (it.state, it.cpu_time, it.io, it.major_faults);
                counters(old) == counters(process)
            })
        })
        .collect();
    // One row covers the processes that wait in the same place, and it follows the oldest of them.
    stuck.sort_by_key(|process| (&process.wait_channel, process.id.start_ticks));
    for group in stuck.chunk_by(|a, b| a.wait_channel == b.wait_channel) {
        let oldest = group[0];
        let summary = match group.len() {
            1 => "A process is stuck in uninterruptible sleep".to_owned(),
            count => format!("{count} processes are stuck in uninterruptible sleep"),
        };
        let mut observation = Observation::for_process(&BLOCKED_PROCESS, oldest, summary);
        observation.note(match &oldest.wait_channel {
            Some(channel) => format!("{} is in state D and waits in {channel}.", label(oldest)),
            None => format!("{} is in state D and does not run.", label(oldest)),
        });
        found.push(observation);
    }
}

fn unit_observation(rule: &'static Rule, unit: &Unit, summary: String) -> Observation {
    let mut observation = Observation::new(rule, &unit.name, summary);
    observation.unit = Some(unit.name.clone());
    observation.cgroup.clone_from(&unit.cgroup);
    let result = unit.result.as_deref().unwrap_or("unknown");
    observation.note(match &unit.description {
        Some(description) => format!("The result of {} ({description}) is {result}.", unit.name),
        None => format!("The result of {} is {result}.", unit.name),
    });
    if let Some(restarts) = unit.restarts.filter(|restarts| *restarts > 0) {
        observation.note(format!("Automatic restarts: {restarts}."));
    }
    observation
}

fn failed_unit(unit: &Unit) -> Option<Observation> {
    (unit.active_state.as_deref() == Some("failed")).then(|| {
        let mut observation = unit_observation(&UNIT_FAILED, unit, format!("{} has failed", unit.name));
        observation.started = unit.changed_at.map(|time| time.as_secs_f64());
        observation.is_start_exact = unit.changed_at.is_some();
        observation
    })
}

/// Reports a crash loop from systemd's count, unless the exits of its process already show it.
fn restarting_unit(unit: &Unit, found: &[Observation]) -> Option<Observation> {
    let restarts = unit
        .restarts
        .filter(|count| f64::from(*count) >= CRASH_LOOP.threshold)?;
    let is_failing = unit.sub_state.as_deref()?.starts_with("auto-restart") && unit.result.as_deref()? != "success";
    let is_reported = |it: &Observation| std::ptr::eq(it.rule, &CRASH_LOOP) && it.unit.as_ref() == Some(&unit.name);
    if !is_failing || found.iter().any(is_reported) {
        return None;
    }
    let summary = format!("Crash loop: {} restarted {restarts} times", unit.name);
    let mut observation = unit_observation(&CRASH_LOOP, unit, summary);
    observation.started = unit.changed_at.map(|time| time.as_secs_f64());
    Some(observation)
}
