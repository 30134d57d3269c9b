//! Heavy writers, slow disks and unresponsive mounts.

use std::{collections::BTreeMap, time::Duration};

use qd_core::{HumanDuration, Severity};
use qd_diagnosis::text;
use qd_host_model::Disk;

use crate::{
    activity::{Activity, Run, Step, WINDOW},
    context::Context,
    observation::{MIB, Observation, bytes, dominant, seconds},
    processes::label,
    table::{DISK_LATENCY, HEAVY_WRITER, MOUNT_UNRESPONSIVE},
    victims,
};

/// The share of time, in percent, from which a disk with requests is saturated.
const SATURATED_PERCENT: f64 = 80.0;
/// The rate from which a writer is heavy if it saturates a disk or is made to wait.
const SATURATING_RATE: f64 = 2.0 * MIB;

pub(crate) fn observe(context: &Context<'_>, found: &mut Vec<Observation>) {
    heavy_writers(context, found);
    let slow = |is_stacked: bool| {
        let disks = context.sample.disks.iter().filter(|disk| disk.is_stacked == is_stacked);
        disks.filter_map(|disk| slow_disk(context, disk)).collect::<Vec<_>>()
    };
    // A slow device makes everything that is stacked on it slow.
    let devices = slow(false);
    found.extend(if devices.is_empty() { slow(true) } else { devices });

    for filesystem in &context.sample.filesystems {
        let waited = filesystem.unresponsive_for.unwrap_or_default().as_secs_f64();
        if waited >= MOUNT_UNRESPONSIVE.threshold {
            let mount = &filesystem.mount_point;
            let mut observation = Observation::new(&MOUNT_UNRESPONSIVE, mount, text!("{} does not respond", mount));
            let started = context.now - waited;
            // The first sample starts its requests just after it has read the time.
            let has_never_responded = filesystem.usage.is_none() && started <= context.first_time + 0.5;
            observation.started = Some(if has_never_responded {
                context.first_time
            } else {
                started
            });
            let (source, kind) = (&filesystem.source, &filesystem.kind);
            observation.note(format!(
                "statfs on {source} ({kind}) has not returned for {}.",
                seconds(waited)
            ));
            found.push(observation);
        }
    }
}

/// Returns the current run of writes of a process. Buffered writes alternate with waits for writeback.
fn writes(activity: &Activity) -> Option<Run> {
    let written = |step: &Step| step.written;
    if activity.steps.iter().all(|step| step.written < MIB / 4.0) {
        return None;
    }
    let floor = activity.rate(written) / 8.0;
    let run = activity.run(WINDOW, written, |step| {
        step.written > floor * step.seconds || step.state == 'D'
    });
    let bursts = activity.bursts(written, HEAVY_WRITER.threshold * MIB);
    bursts.filter(|_| run.seconds < WINDOW).or(Some(run))
}

fn heavy_writers(context: &Context<'_>, found: &mut Vec<Observation>) {
    let mut families: BTreeMap<String, Vec<(&Activity, Run)>> = BTreeMap::new();
    for activity in context.activities.iter().filter(|it| it.is_reportable(context.now)) {
        if let Some(run) = writes(activity).filter(|run| run.rate > 0.0) {
            families.entry(activity.family()).or_default().push((activity, run));
        }
    }
    if families.is_empty() {
        return;
    }
    let all_writes: f64 = context.activities.iter().map(|it| it.rate(|step| step.written)).sum();
    let interval = context.interval;
    let disks = context.sample.disks.iter();
    let busiest = dominant(disks.filter_map(|disk| Some((disk, interval.disk_busy(disk)?))), 0.0);
    let is_saturated = busiest.is_some_and(|(_, busy)| busy >= SATURATED_PERCENT)
        || interval.pressure(|pressure| pressure.io) >= Some(SATURATED_PERCENT / 2.0);

    for (key, members) in families {
        let total: f64 = members.iter().map(|(_, run)| run.rate).sum();
        let Some((top, run)) = members.iter().max_by(|a, b| a.1.rate.total_cmp(&b.1.rate)) else {
            continue;
        };
        let is_always_waiting = top.steps.iter().take(3).filter(|step| step.state == 'D').count() == 3;
        let saturates = total >= SATURATING_RATE && (is_always_waiting || is_saturated && total >= all_writes / 2.0);
        if !saturates && !context.exceeds(&HEAVY_WRITER, &key, total / MIB) {
            continue;
        }
        let process = &top.process;
        let summary = match members.len() {
            1 => text!("{subject} writes {}/s to disk", bytes(total)),
            count => text!("{subject} writes {}/s to disk in {} processes", bytes(total), count),
        };
        let mut observation = Observation::for_process(&HEAVY_WRITER, process, summary);
        observation.condition.key = key;
        observation.involved = members.iter().map(|(it, _)| it.process.id.pid).collect();
        let is_through_children = top.rate(|step| step.children_cpu) > top.rate(|step| step.cpu);
        // One burst can match the lifetime average by chance.
        observation.started = Some(if run.seconds >= WINDOW {
            top.run_start(context.now, *run, |step| step.written)
        } else {
            context.now - run.seconds
        });
        observation.note(format!(
            "{} writes {}/s{}, and has written {} since it started {} ago.",
            label(process),
            bytes(run.rate),
            if is_through_children {
                " through short-lived children"
            } else {
                ""
            },
            bytes(Step::lifetime(process).written),
            seconds(context.age(process)),
        ));
        if let Some((disk, busy)) = busiest {
            let rate = interval.disk_rate(disk, |disk| disk.write_bytes).unwrap_or_default();
            let name = &disk.name;
            observation.note(format!(
                "The busiest disk, {name}, is {busy:.0} % busy and writes {}/s.",
                bytes(rate)
            ));
        }
        if let Some(memory) = context.sample.memory {
            observation.note(format!("{} waits for writeback.", bytes(memory.dirty as f64)));
        }
        victims::escalate_for_storage(context, &mut observation);
        found.push(observation);
    }
}

fn slow_disk(context: &Context<'_>, disk: &Disk) -> Option<Observation> {
    let interval = context.interval;
    let name = &disk.name;
    let requests = interval.disk_rate(disk, |disk| disk.reads.saturating_add(disk.writes))?;
    let mut observation = if requests > 0.0 {
        let latency = interval.disk_latency(disk)?.as_secs_f64() * 1000.0;
        if !context.exceeds(&DISK_LATENCY, name, latency) {
            return None;
        }
        let latency = HumanDuration(Duration::from_millis(latency as u64));
        Observation::new(
            &DISK_LATENCY,
            name,
            text!("Disk {} is slow: {} per request", name, latency),
        )
    } else {
        let earlier = interval.previous?.disks.iter().find(|old| old.name == *name)?;
        if disk.in_flight == 0 || earlier.in_flight == 0 {
            return None;
        }
        Observation::new(&DISK_LATENCY, name, text!("Disk {} completes no requests", name))
    };
    let transferred = interval.disk_rate(disk, |disk| disk.read_bytes.saturating_add(disk.write_bytes))?;
    observation.note(format!(
        "It completes {requests:.0} requests and {} per second, with {} in flight.",
        bytes(transferred),
        disk.in_flight,
    ));
    blame_io(context, &mut observation, transferred / 2.0);
    // Requests queue up on a sound disk too when it is given a lot to transfer.
    if transferred >= HEAVY_WRITER.threshold * MIB {
        observation.condition.severity = Severity::Info;
    }
    victims::escalate_for_storage(context, &mut observation);
    Some(observation)
}

/// Blames the process that does most of the machine's I/O, if that is at least `min_rate` bytes per second.
pub(crate) fn blame_io(context: &Context<'_>, observation: &mut Observation, min_rate: f64) {
    let rates = context.activities.iter();
    let rates = rates.map(|activity| (activity, activity.rate(|step| step.read + step.written)));
    if let Some((top, rate)) = dominant(rates, 0.6).filter(|(_, rate)| *rate >= min_rate.max(MIB)) {
        observation.blame(&top.process);
        observation.note(format!(
            "{} reads and writes the most: {}/s.",
            label(&top.process),
            bytes(rate)
        ));
    }
}
