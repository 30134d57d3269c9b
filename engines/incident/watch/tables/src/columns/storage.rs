//! Block devices and file systems.

use std::collections::BTreeMap;

use qd_core::Bytes;
use qd_host_model::{Filesystem, FilesystemUsage, Interval};

use super::whole_seconds;
use crate::{Column, Item, column::byte_rate};

#[rustfmt::skip]
pub(crate) const DISKS: &[Column] = &[
    column!("disk", "name", Name, "the device's name", |Disk(d), _| d.name.as_str()),
    column!("busy", "busy_percent", Percent, "the share of time with requests in flight", |Disk(d), i| i.disk_busy(d)),
    column!("latency", "latency_seconds", Duration, "the mean duration of a request", |Disk(d), i| i.disk_latency(d)),
    column!("read/s", "read_bytes_per_second", Bytes, "bytes read per second",
        |Disk(d), i| byte_rate(i.disk_rate(d, |d| d.read_bytes))),
    column!("write/s", "write_bytes_per_second", Bytes, "bytes written per second",
        |Disk(d), i| byte_rate(i.disk_rate(d, |d| d.write_bytes))),
    column!("reads/s", "reads_per_second", Number, "reads per second", |Disk(d), i| i.disk_rate(d, |d| d.reads)),
    column!("writes/s", "writes_per_second", Number, "writes per second", |Disk(d), i| i.disk_rate(d, |d| d.writes)),
    column!("queue", "in_flight", Number, "requests in flight", |Disk(d), _| d.in_flight),
    column!("read_total", "read_bytes", Bytes, "bytes read since boot", |Disk(d), _| Bytes(d.read_bytes)).wide(),
    column!("write_total", "write_bytes", Bytes, "bytes written since boot", |Disk(d), _| Bytes(d.write_bytes)).wide(),
    column!("stacked", "stacked", Bool, "whether it passes its I/O to other devices", |Disk(d), _| d.is_stacked)
        .detail(),
];

#[rustfmt::skip]
pub(crate) const FILESYSTEMS: &[Column] = &[
    column!("mount", "mount_point", Name, "the mount point", |Filesystem(f), _| f.mount_point.as_str()).width(14),
    column!("use", "used_percent", Percent, "the share of space in use, as in df",
        |Filesystem(f), _| f.usage.and_then(|u| u.used_percent())).shown_as(rounded_up),
    column!("size", "size_bytes", Bytes, "the capacity", |Filesystem(f), _| size(f, |u| u.size)),
    column!("used", "used_bytes", Bytes, "the space in use", |Filesystem(f), _| size(f, |u| u.used)).wide(),
    column!("free", "available_bytes", Bytes, "the space that users other than root can fill",
        |Filesystem(f), _| size(f, |u| u.available)),
    column!("inodes", "inodes_percent", Percent, "the share of inodes in use",
        |Filesystem(f), _| f.usage.and_then(|u| u.inodes_percent())),
    column!("deleted", "deleted_bytes", Bytes, "the space of deleted files that were found open",
        |Filesystem(f), i| deleted(f, i)).wide(),
    column!("type", "type", Name, "the type", |Filesystem(f), _| f.kind.as_str()).width(8),
    column!("state", "state", Name, "rw, ro, stale while it does not respond, or unknown",
        |Filesystem(f), _| state(f)).width(7),
    column!("source", "source", Text, "the device or remote path", |Filesystem(f), _| f.source.as_str()),
    column!("inodes_total", "inodes_total", Number, "the number of inodes",
        |Filesystem(f), _| f.usage.and_then(|u| u.inodes)).detail(),
    column!("inodes_free", "inodes_free", Number, "unused inodes",
        |Filesystem(f), _| f.usage.and_then(|u| u.inodes_free)).detail(),
    column!("unresponsive", "unresponsive_seconds", Duration, "for how long it has not responded",
        |Filesystem(f), _| f.unresponsive_for.map(whole_seconds)).detail(),
];

/// Rounds up, as `df` does.
fn rounded_up(item: &Item, _: &Interval<'_>) -> Option<String> {
    let Item::Filesystem(filesystem) = item else {
        return None;
    };
    Some(format!("{}%", filesystem.usage?.used_percent()?.ceil()))
}

fn size(filesystem: &Filesystem, field: fn(FilesystemUsage) -> u64) -> Option<Bytes> {
    filesystem.usage.map(field).map(Bytes)
}

fn state(filesystem: &Filesystem) -> &'static str {
    match filesystem.unresponsive_for {
        Some(_) => "stale",
        None if filesystem.usage.is_none() => "unknown",
        None if filesystem.is_read_only => "ro",
        None => "rw",
    }
}

/// Counts a file once, however many descriptors hold it. Finding none does not prove that there is none.
fn deleted(filesystem: &Filesystem, interval: &Interval<'_>) -> Option<Bytes> {
    let files = interval.current.deleted_files.iter();
    let files = files.filter(|file| file.device == filesystem.device);
    let sizes: BTreeMap<_, _> = files.map(|file| (file.inode, file.size)).collect();
    sizes.into_values().reduce(u64::saturating_add).map(Bytes)
}
