//! File systems that will run out of space or inodes.

use qd_core::{Bytes, Severity};
use qd_diagnosis::{Text, text};
use qd_host_model::{Filesystem, details::FillTrend};

use crate::{
    context::Context,
    fill::{FillHistory, Resource},
    growth::HIGH_USE_PERCENT,
    observation::{Observation, bytes, seconds},
    processes::label,
    table::DISK_FILLING,
};

/// Most copies and backups end in time. A warning needs a rise of this many seconds, and extrapolates it by at most
/// this factor.
const MIN_DURATION: f64 = 8.0;
const MAX_EXTRAPOLATION: f64 = 12.0;
/// A rise that is spread over several files may level off when the oldest is removed, so it needs this many seconds.
const ROTATION_TIME: f64 = 30.0;
/// The remaining seconds that are a warning however little is used, and those that are an error.
const SOON: f64 = 120.0;
const IMMINENT: f64 = 30.0;

pub(super) fn trend(context: &Context<'_>, filesystem: &Filesystem, resource: Resource) -> Option<FillTrend> {
    let trends = match resource {
        Resource::Space => &context.evidence.details.space_trends,
        Resource::Inodes => &context.evidence.details.inode_trends,
    };
    trends.get(&filesystem.device).copied()
}

/// Formats the rate and the time that is left.
pub(super) fn forecast(mount: &str, resource: Resource, trend: FillTrend) -> Text {
    let remaining = seconds(trend.remaining.as_secs_f64());
    match resource {
        Resource::Space => text!("{} fills at {}/s: full in {}", mount, bytes(trend.rate), remaining),
        Resource::Inodes => text!(
            "{} gains {} files a minute: out of inodes in {}",
            mount,
            60.0 * trend.rate,
            remaining
        ),
    }
}

pub(super) fn observe(
    context: &Context<'_>,
    filesystem: &Filesystem,
    resource: Resource,
    history: &FillHistory,
) -> Option<Observation> {
    let (trend, usage) = (trend(context, filesystem, resource)?, filesystem.usage?);
    // One row covers both resources, and it is about the one that runs out first.
    let first = [Resource::Space, Resource::Inodes]
        .into_iter()
        .filter_map(|it| Some((self::trend(context, filesystem, it)?.remaining, it)))
        .min()?;
    if first.1 != resource {
        return None;
    }
    let mount = &filesystem.mount_point;
    let mut observation = Observation::new(&DISK_FILLING, mount, forecast(mount, resource, trend));
    observation.condition.key = filesystem.device.to_string();
    observation.started = Some(trend.since.as_secs_f64());
    let (duration, remaining) = (context.now - trend.since.as_secs_f64(), trend.remaining.as_secs_f64());
    let files = match resource {
        Resource::Space => &context.evidence.details.growing_files,
        Resource::Inodes => &context.evidence.details.growing_directories,
    };
    let file = files
        .get(&filesystem.device)
        .filter(|file| file.rate >= trend.rate / 3.0);
    let may_rotate =
        resource == Resource::Space && file.is_none_or(|file| (file.size as f64) < 0.8 * trend.rate * duration);
    let min_duration = if may_rotate { ROTATION_TIME } else { MIN_DURATION };
    let is_close = remaining <= SOON || resource.percent(&usage)? >= HIGH_USE_PERCENT;
    if is_close && duration >= min_duration && remaining <= MAX_EXTRAPOLATION * duration {
        observation.condition.severity = Severity::Warn;
        observation.escalate_if(remaining <= IMMINENT);
    }
    super::note_capacity(context, filesystem, resource, &mut observation);

    // Of the processes that share a descriptor, the one that writes or runs the most uses it.
    let writers = file.iter().flat_map(|file| &file.writers);
    let writer = writers
        .filter_map(|id| context.sample.process(*id))
        .max_by_key(|process| {
            let activity = context.activities.get(process);
            activity.map(|it| {
                (
                    it.rate(|step| step.written) as u64,
                    it.rate(|step| 1e6 * step.all_cpu()) as u64,
                )
            })
        });
    if let Some(file) = file {
        let name = writer.map_or("A short-lived process".to_owned(), |writer| label(writer));
        let (path, rate) = (&file.path, bytes(file.rate));
        observation.note(match resource {
            Resource::Inodes => format!("{name} creates {:.0} files a minute in {path}.", 60.0 * file.rate),
            Resource::Space if path.ends_with('/') => format!("{name} writes {rate}/s to new files in {path}."),
            Resource::Space => format!(
                "{name} writes to {path} ({}), which grows by {rate}/s.",
                Bytes(file.size)
            ),
        });
    }
    if let Some(writer) = writer {
        observation.blame(writer);
    } else if let Some(writer) = history.current_contributor(context.now) {
        observation.blame(writer);
        observation.note(format!(
            "{} is the probable cause: the use rises while it works.",
            label(writer)
        ));
    }
    Some(observation)
}
