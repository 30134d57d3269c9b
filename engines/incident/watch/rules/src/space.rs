//! Full and read-only file systems, exhausted inodes and deleted files.

mod filling;

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use qd_core::{Bytes, Severity};
use qd_diagnosis::text;
use qd_host_model::{DeletedFile, Filesystem, FilesystemUsage, Process, ProcessId, details::ReadOnlyCause};

use crate::{
    context::Context,
    fill::{FillHistory, Resource, open_bytes},
    observation::{MIB, Observation, percent},
    processes::label,
    table::{DELETED_FILE, DISK_FULL, INODES_FULL, READ_ONLY_MOUNT},
};

/// Smaller file systems are placeholders and mounted secrets.
const MIN_SIZE: u64 = 64 * 1024;
/// The share of a small file system, in percent, from which deleted files matter whatever their size.
const DELETED_PERCENT: f64 = 10.0;
/// The size from which they matter on any file system. Smaller ones are usually temporary files.
const LARGE_DELETED_SIZE: u64 = 1 << 30;
/// The seconds for which a remount is reported. One that lasts is taken to be intended.
const REMOUNT_TIME: f64 = 600.0;

/// How each file system was filled, by device.
#[derive(Debug, Default)]
pub(crate) struct SpaceRules {
    histories: BTreeMap<(u64, Resource), FillHistory>,
}

impl SpaceRules {
    pub(crate) fn observe(&mut self, context: &Context<'_>, found: &mut Vec<Observation>) {
        let sample = context.sample;
        let deleted = deleted_by_holder(context);
        let mut histories = BTreeMap::new();
        for filesystem in sample.filesystems.iter().filter(|it| !it.is_read_only) {
            let Some(usage) = filesystem.usage.filter(|usage| usage.size >= MIN_SIZE) else {
                continue;
            };
            for resource in [Resource::Space, Resource::Inodes] {
                let key = (filesystem.device, resource);
                let mut history = self.histories.remove(&key).unwrap_or_default();
                history.update(context, filesystem, resource);
                if let Some(mut observation) = nearly_full(context, filesystem, &usage, resource) {
                    let holders = deleted.iter().filter(|it| it.device == filesystem.device);
                    let holder = holders.max_by_key(|holder| holder.size);
                    let holder = holder.filter(|it| resource == Resource::Space && it.size >= usage.used / 4);
                    if let Some(holder) = holder {
                        observation.blame(holder.process);
                        let (name, size) = (label(holder.process), Bytes(holder.size));
                        observation.note(format!("{name} holds {size} in deleted files."));
                    } else {
                        history.blame(context, filesystem, resource, &mut observation);
                    }
                    found.push(observation);
                } else {
                    history.release();
                    found.extend(filling::observe(context, filesystem, resource, &history));
                }
                histories.insert(key, history);
            }
        }
        self.histories = histories;
        found.extend(sample.filesystems.iter().filter_map(|it| read_only(context, it)));
        found.extend(deleted.iter().filter_map(|holder| deleted_files(context, holder)));
    }
}

fn nearly_full(
    context: &Context<'_>,
    filesystem: &Filesystem,
    usage: &FilesystemUsage,
    resource: Resource,
) -> Option<Observation> {
    let mount = &filesystem.mount_point;
    let (rule, share) = match resource {
        Resource::Space => (&DISK_FULL, usage.used_percent()?),
        Resource::Inodes => (&INODES_FULL, usage.inodes_percent()?),
    };
    // Mount namespaces can have different file systems at one path.
    let key = filesystem.device.to_string();
    if !context.exceeds(rule, &key, share) {
        return None;
    }
    let summary = match resource {
        // `df` rounds up.
        Resource::Space => text!("{} is {} % full", mount, share.ceil()),
        Resource::Inodes => text!("{} has used {} % of its inodes", mount, share.ceil()),
    };
    let mut observation = Observation::new(rule, mount, summary);
    observation.condition.key = key;
    observation.escalate_if(share > 99.0);
    note_capacity(context, filesystem, resource, &mut observation);
    if let Some(trend) = filling::trend(context, filesystem, resource).filter(|it| !it.remaining.is_zero()) {
        observation.note(text!("{}.", filling::forecast(mount, resource, trend)));
    }
    Some(observation)
}

fn note_capacity(context: &Context<'_>, filesystem: &Filesystem, resource: Resource, observation: &mut Observation) {
    let usage = filesystem.usage.unwrap_or_default();
    let figures = match (resource, usage.inodes_free.zip(usage.inodes)) {
        (Resource::Inodes, Some((free, total))) => format!("{free} of {total} inodes free"),
        _ => format!("{} of {} available", Bytes(usage.available), Bytes(usage.size)),
    };
    observation.note(format!("{} ({}) has {figures}.", filesystem.source, filesystem.kind));
    note_namespace(context, filesystem, observation);
}

fn note_namespace(context: &Context<'_>, filesystem: &Filesystem, observation: &mut Observation) {
    if let Some(process) = filesystem.seen_from.and_then(|id| context.sample.process(id)) {
        observation.note(format!("It is mounted in the mount namespace of {}.", label(process)));
    }
}

fn read_only(context: &Context<'_>, filesystem: &Filesystem) -> Option<Observation> {
    let cause = *context.evidence.details.read_only.get(&filesystem.device)?;
    let reason = match cause {
        ReadOnlyCause::Failed => "is mounted for writing but refuses writes, as it does after a disk error",
        ReadOnlyCause::WritableInFstab => "is read-only, although /etc/fstab lists it as writable",
        ReadOnlyCause::Remounted(time) if context.now - time.as_secs_f64() <= REMOUNT_TIME => "was remounted read-only",
        _ => return None,
    };
    let mount = &filesystem.mount_point;
    let mut observation = Observation::new(&READ_ONLY_MOUNT, mount, text!("{} has become read-only", mount));
    observation.escalate_if(cause == ReadOnlyCause::Failed);
    observation.note(format!("{} ({}) {reason}.", filesystem.source, filesystem.kind));
    note_namespace(context, filesystem, &mut observation);
    observation.involved = filesystem.writers.iter().map(|(id, ..)| id.pid).collect();
    if let Some((process, _, sentence)) = open_bytes(context.sample, filesystem).filter(|(_, size, _)| *size > 0.0) {
        observation.blame(process);
        observation.note(sentence);
    }
    Some(observation)
}

/// The deleted files that one process holds on one file system.
struct Holder<'a> {
    process: &'a Arc<Process>,
    device: u64,
    size: u64,
    count: usize,
    largest: &'a DeletedFile,
}

/// Counts each file once, for the oldest process that has it open. Its children have usually inherited it.
fn deleted_by_holder<'a>(context: &Context<'a>) -> Vec<Holder<'a>> {
    let sample = context.sample;

    let files = sample.deleted_files.iter();
    let mut files: Vec<_> = files
        .filter_map(|file| Some((file, sample.process(file.process)?)))
        .collect();
    files.sort_by_key(|(file, _)| (file.process.start_ticks, file.process.pid));
    let mut seen = HashSet::new();
    let mut holders: BTreeMap<(ProcessId, u64), Holder<'a>> = BTreeMap::new();
    for (file, process) in files
        .into_iter()
        .filter(|(file, _)| seen.insert((file.device, file.inode)))
    {
        let holder = holders.entry((file.process, file.device)).or_insert(Holder {
            process,
            device: file.device,
            size: 0,
            count: 0,
            largest: file,
        });
        holder.size = holder.size.saturating_add(file.size);
        holder.count += 1;
        if file.size > holder.largest.size {
            holder.largest = file;
        }
    }
    holders.into_values().collect()
}

fn deleted_files(context: &Context<'_>, holder: &Holder<'_>) -> Option<Observation> {
    let size = holder.size as f64 / MIB;
    if size < 0.5 {
        return None;
    }
    let filesystem = context.sample.filesystems.iter().find(|it| it.device == holder.device);
    let usage = filesystem.and_then(|filesystem| filesystem.usage);
    let is_large_share = usage.is_some_and(|usage| percent(holder.size, usage.size) >= DELETED_PERCENT);
    let key = format!("{:?} {}", holder.process.id, holder.device);
    if !is_large_share && !context.exceeds(&DELETED_FILE, &key, size) {
        return None;
    }
    let mut summary = match holder.count {
        1 => text!("{subject} holds a deleted file of {}", Bytes(holder.size)),
        count => text!("{subject} holds {} deleted files of {}", count, Bytes(holder.size)),
    };
    if let Some(filesystem) = filesystem {
        summary = text!("{} on {}", summary, &filesystem.mount_point);
    }
    if let Some(share) = usage
        .and_then(|it| it.used_percent())
        .filter(|it| *it >= DISK_FULL.threshold)
    {
        summary = text!("{}, which is {} % full", summary, share.ceil());
    }
    let file = holder.largest;
    let mut observation = Observation::for_process(&DELETED_FILE, holder.process, summary);
    observation.condition.key = key;
    if is_large_share || holder.size >= LARGE_DELETED_SIZE {
        observation.condition.severity = Severity::Warn;
    }
    observation.subject.clone_from(&file.path);
    observation.note(format!(
        "{} has {} ({}) open as descriptor {}.",
        label(holder.process),
        file.path,
        Bytes(file.size),
        file.fd,
    ));
    Some(observation)
}
